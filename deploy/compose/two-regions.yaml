# Two regions on one machine, each a cluster with one controller and three brokers: east in the network dc1, and west in dc2. The router
# puts WAN_RTT_MS (150) between them, and the link dr mirrors all topics and groups of east. See docs/operations/compose.md.

x-node: &node
  image: ${IMAGE:-seawall:local}
  build:
    context: ../..
    dockerfile: deploy/Dockerfile
    args:
      BASE: ${BASE:-debian:bookworm-slim}
      BUILDER: ${BUILDER:-rust:1.100-bookworm}
  # Not "unless-stopped": that would start a broker again which `seawall broker shutdown` has stopped.
  restart: on-failure
  # Longer than a broker takes to move its leaderships.
  stop_grace_period: 60s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-dc: &dc
  driver: bridge
  driver_opts:
    # The gateway address .1 is the router's, not the bridge's: every packet that leaves the data centre passes it.
    com.docker.network.bridge.inhibit_ipv4: "true"
    com.docker.network.bridge.enable_ip_masquerade: "false"
    # Or Docker 28 and later drop what comes from another network, though it comes by way of the router. Earlier ones do not mind.
    com.docker.network.bridge.gateway_mode_ipv4: routed

x-init: &init
  image: ${IMAGE:-seawall:local}
  # New volumes belong to root; formatting does not happen as root.
  user: "0:0"
  entrypoint: ["/bin/sh", "-euc"]
  command:
    - |
      chown seawall:seawall /var/lib/seawall/*
      exec setpriv --reuid=seawall --regid=seawall --clear-groups seawall format cluster --record=/var/lib/seawall/record/cluster \
        --controller="/etc/seawall/$$REGION-controller-1.toml" --broker="/etc/seawall/$$REGION-broker-1.toml" \
        --broker="/etc/seawall/$$REGION-broker-2.toml" --broker="/etc/seawall/$$REGION-broker-3.toml"
  network_mode: none
  read_only: true
  cap_drop: [ALL]
  cap_add: [CHOWN, SETUID, SETGID]
  security_opt: ["no-new-privileges:true"]
  healthcheck: {disable: true}

x-client: &client
  image: ${IMAGE:-seawall:local}
  stop_grace_period: 0s
  depends_on:
    wan: {condition: service_started}
  environment:
    SEAWALL_BOOTSTRAP: 198.18.1.21:9092,198.18.1.22:9092,198.18.1.23:9092
    WEST: 198.18.2.21:9092,198.18.2.22:9092,198.18.2.23:9092
  healthcheck: {disable: true}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  east-init:
    <<: *init
    environment: {REGION: east}
    volumes:
      - ./nodes-2regions:/etc/seawall:ro
      - east-record:/var/lib/seawall/record
      - east-controller-1:/var/lib/seawall/controller-1
      - east-broker-1:/var/lib/seawall/broker-1
      - east-broker-2:/var/lib/seawall/broker-2
      - east-broker-3:/var/lib/seawall/broker-3

  east-controller-1:
    <<: *node
    command: ["controller", "--config", "/etc/seawall/east-controller-1.toml"]
    depends_on:
      east-init: {condition: service_completed_successfully}
      wan: {condition: service_started}
    networks: {dc1: {ipv4_address: 198.18.1.11}}
    volumes: ["./nodes-2regions:/etc/seawall:ro", "east-controller-1:/var/lib/seawall/controller-1"]

  east-broker-1:
    <<: *node
    command: ["broker", "--config", "/etc/seawall/east-broker-1.toml"]
    depends_on: [east-controller-1]
    networks: {dc1: {ipv4_address: 198.18.1.21}}
    volumes: ["./nodes-2regions:/etc/seawall:ro", "east-broker-1:/var/lib/seawall/broker-1"]

  east-broker-2:
    <<: *node
    command: ["broker", "--config", "/etc/seawall/east-broker-2.toml"]
    depends_on: [east-controller-1]
    networks: {dc1: {ipv4_address: 198.18.1.22}}
    volumes: ["./nodes-2regions:/etc/seawall:ro", "east-broker-2:/var/lib/seawall/broker-2"]

  east-broker-3:
    <<: *node
    command: ["broker", "--config", "/etc/seawall/east-broker-3.toml"]
    depends_on: [east-controller-1]
    networks: {dc1: {ipv4_address: 198.18.1.23}}
    volumes: ["./nodes-2regions:/etc/seawall:ro", "east-broker-3:/var/lib/seawall/broker-3"]

  west-init:
    <<: *init
    environment: {REGION: west}
    volumes:
      - ./nodes-2regions:/etc/seawall:ro
      - west-record:/var/lib/seawall/record
      - west-controller-1:/var/lib/seawall/controller-1
      - west-broker-1:/var/lib/seawall/broker-1
      - west-broker-2:/var/lib/seawall/broker-2
      - west-broker-3:/var/lib/seawall/broker-3

  west-controller-1:
    <<: *node
    command: ["controller", "--config", "/etc/seawall/west-controller-1.toml"]
    depends_on:
      west-init: {condition: service_completed_successfully}
      wan: {condition: service_started}
    networks: {dc2: {ipv4_address: 198.18.2.11}}
    volumes: ["./nodes-2regions:/etc/seawall:ro", "west-controller-1:/var/lib/seawall/controller-1"]

  west-broker-1:
    <<: *node
    command: ["broker", "--config", "/etc/seawall/west-broker-1.toml"]
    depends_on: [west-controller-1]
    networks: {dc2: {ipv4_address: 198.18.2.21}}
    volumes: ["./nodes-2regions:/etc/seawall:ro", "west-broker-1:/var/lib/seawall/broker-1"]

  west-broker-2:
    <<: *node
    command: ["broker", "--config", "/etc/seawall/west-broker-2.toml"]
    depends_on: [west-controller-1]
    networks: {dc2: {ipv4_address: 198.18.2.22}}
    volumes: ["./nodes-2regions:/etc/seawall:ro", "west-broker-2:/var/lib/seawall/broker-2"]

  west-broker-3:
    <<: *node
    command: ["broker", "--config", "/etc/seawall/west-broker-3.toml"]
    depends_on: [west-controller-1]
    networks: {dc2: {ipv4_address: 198.18.2.23}}
    volumes: ["./nodes-2regions:/etc/seawall:ro", "west-broker-3:/var/lib/seawall/broker-3"]

  # Every network's gateway. What it drops, nobody is told of.
  wan:
    image: ${WAN_IMAGE:-seawall-wan:local}
    build:
      context: ../docker
      dockerfile: wan.Dockerfile
      args:
        BASE: ${BASE:-debian:bookworm-slim}
    command: ["wan", "up", "${WAN_RTT_MS:-150}", "dc1", "dc2"]
    restart: unless-stopped
    stop_grace_period: 2s
    cap_drop: [ALL]
    cap_add: [NET_ADMIN]
    # Delayed packets pass through a TUN device, and come back from it with another network's address.
    devices: ["/dev/net/tun:/dev/net/tun"]
    sysctls:
      net.ipv4.ip_forward: "1"
      net.ipv4.conf.all.rp_filter: "0"
      net.ipv4.conf.default.rp_filter: "0"
    networks:
      clients: {ipv4_address: 198.18.0.2}
      dc1: {ipv4_address: 198.18.1.2}
      dc2: {ipv4_address: 198.18.2.2}

  # Creates the link unless there is one, and ends. West is new then, so it has no producers whose ids could clash.
  link:
    <<: *client
    entrypoint: ["/bin/sh", "-euc"]
    command:
      - |
        until seawall link describe dr -b "$$WEST" \
          || seawall link create dr --peer east --topics '*' --groups '*' --transactional-ids '*' --allow-same-producer-ids -b "$$WEST"; do
          sleep 1
        done
    networks: {clients: {ipv4_address: 198.18.0.11}}

  # Where applications are: a network of their own, close to both regions. Commands go to east, or with -b 198.18.2.21:9092 to west.
  client:
    <<: *client
    entrypoint: ["sleep", "infinity"]
    restart: unless-stopped
    networks: {clients: {ipv4_address: 198.18.0.10}}

networks:
  clients:
    <<: *dc
    ipam: {config: [{subnet: 198.18.0.0/24, gateway: 198.18.0.1}]}
  dc1:
    <<: *dc
    ipam: {config: [{subnet: 198.18.1.0/24, gateway: 198.18.1.1}]}
  dc2:
    <<: *dc
    ipam: {config: [{subnet: 198.18.2.0/24, gateway: 198.18.2.1}]}

volumes:
  east-record:
  east-controller-1:
  east-broker-1:
  east-broker-2:
  east-broker-3:
  west-record:
  west-controller-1:
  west-broker-1:
  west-broker-2:
  west-broker-3:

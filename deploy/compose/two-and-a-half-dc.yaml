# Two data centres and a small third site on one machine. dc1 has the controllers and brokers 1 and 3, dc2 those numbered 2 and 4, and
# dc3 only controller 5. The networks, the router and the commands are those of three-dc.yaml; see docs/operations/compose.md.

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
  depends_on:
    init: {condition: service_completed_successfully}
    wan: {condition: service_started}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# A broker that stops asks the controllers to move its leaderships: they stop after it.
x-broker: &broker
  <<: *node
  depends_on:
    init: {condition: service_completed_successfully}
    wan: {condition: service_started}
    controller-1: {condition: service_started}
    controller-2: {condition: service_started}
    controller-3: {condition: service_started}
    controller-4: {condition: service_started}
    controller-5: {condition: service_started}

x-dc: &dc
  driver: bridge
  driver_opts:
    # The gateway address .1 is the router's, not the bridge's: every packet that leaves the data centre passes it.
    com.docker.network.bridge.inhibit_ipv4: "true"
    com.docker.network.bridge.enable_ip_masquerade: "false"
    # Or Docker 28 and later drop what comes from another network, though it comes by way of the router. Earlier ones do not mind.
    com.docker.network.bridge.gateway_mode_ipv4: routed

services:
  init:
    image: ${IMAGE:-seawall:local}
    # New volumes belong to root; formatting does not happen as root.
    user: "0:0"
    entrypoint: ["/bin/sh", "-euc"]
    command:
      - |
        chown seawall:seawall /var/lib/seawall/*
        exec setpriv --reuid=seawall --regid=seawall --clear-groups seawall format cluster "$$@" $${REPLACE:+--replace=$$REPLACE}
      - init
      - --record=/var/lib/seawall/record/cluster
      - --controller=/etc/seawall/controller-1.toml
      - --controller=/etc/seawall/controller-2.toml
      - --controller=/etc/seawall/controller-3.toml
      - --controller=/etc/seawall/controller-4.toml
      - --controller=/etc/seawall/controller-5.toml
      - --broker=/etc/seawall/broker-1.toml
      - --broker=/etc/seawall/broker-2.toml
      - --broker=/etc/seawall/broker-3.toml
      - --broker=/etc/seawall/broker-4.toml
    # A node whose volume is lost for good: REPLACE=broker-2 docker-compose ... up -d
    environment:
      REPLACE: ${REPLACE:-}
    network_mode: none
    read_only: true
    cap_drop: [ALL]
    cap_add: [CHOWN, SETUID, SETGID]
    security_opt: ["no-new-privileges:true"]
    healthcheck: {disable: true}
    volumes:
      - ./nodes-2.5dc:/etc/seawall:ro
      - record:/var/lib/seawall/record
      - controller-1:/var/lib/seawall/controller-1
      - controller-2:/var/lib/seawall/controller-2
      - controller-3:/var/lib/seawall/controller-3
      - controller-4:/var/lib/seawall/controller-4
      - controller-5:/var/lib/seawall/controller-5
      - broker-1:/var/lib/seawall/broker-1
      - broker-2:/var/lib/seawall/broker-2
      - broker-3:/var/lib/seawall/broker-3
      - broker-4:/var/lib/seawall/broker-4

  controller-1:
    <<: *node
    command: ["controller", "--config", "/etc/seawall/controller-1.toml"]
    networks: {dc1: {ipv4_address: 198.18.1.11}}
    volumes: ["./nodes-2.5dc:/etc/seawall:ro", "controller-1:/var/lib/seawall/controller-1"]

  controller-3:
    <<: *node
    command: ["controller", "--config", "/etc/seawall/controller-3.toml"]
    networks: {dc1: {ipv4_address: 198.18.1.12}}
    volumes: ["./nodes-2.5dc:/etc/seawall:ro", "controller-3:/var/lib/seawall/controller-3"]

  broker-1:
    <<: *broker
    command: ["broker", "--config", "/etc/seawall/broker-1.toml"]
    networks: {dc1: {ipv4_address: 198.18.1.21}}
    volumes: ["./nodes-2.5dc:/etc/seawall:ro", "broker-1:/var/lib/seawall/broker-1"]

  broker-3:
    <<: *broker
    command: ["broker", "--config", "/etc/seawall/broker-3.toml"]
    networks: {dc1: {ipv4_address: 198.18.1.22}}
    volumes: ["./nodes-2.5dc:/etc/seawall:ro", "broker-3:/var/lib/seawall/broker-3"]

  controller-2:
    <<: *node
    command: ["controller", "--config", "/etc/seawall/controller-2.toml"]
    networks: {dc2: {ipv4_address: 198.18.2.11}}
    volumes: ["./nodes-2.5dc:/etc/seawall:ro", "controller-2:/var/lib/seawall/controller-2"]

  controller-4:
    <<: *node
    command: ["controller", "--config", "/etc/seawall/controller-4.toml"]
    networks: {dc2: {ipv4_address: 198.18.2.12}}
    volumes: ["./nodes-2.5dc:/etc/seawall:ro", "controller-4:/var/lib/seawall/controller-4"]

  broker-2:
    <<: *broker
    command: ["broker", "--config", "/etc/seawall/broker-2.toml"]
    networks: {dc2: {ipv4_address: 198.18.2.21}}
    volumes: ["./nodes-2.5dc:/etc/seawall:ro", "broker-2:/var/lib/seawall/broker-2"]

  broker-4:
    <<: *broker
    command: ["broker", "--config", "/etc/seawall/broker-4.toml"]
    networks: {dc2: {ipv4_address: 198.18.2.22}}
    volumes: ["./nodes-2.5dc:/etc/seawall:ro", "broker-4:/var/lib/seawall/broker-4"]

  controller-5:
    <<: *node
    command: ["controller", "--config", "/etc/seawall/controller-5.toml"]
    networks: {dc3: {ipv4_address: 198.18.3.11}}
    volumes: ["./nodes-2.5dc:/etc/seawall:ro", "controller-5:/var/lib/seawall/controller-5"]

  # Every network's gateway. What it drops, nobody is told of.
  wan:
    image: ${WAN_IMAGE:-seawall-wan:local}
    build:
      context: ../docker
      dockerfile: wan.Dockerfile
      args:
        BASE: ${BASE:-debian:bookworm-slim}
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
      dc3: {ipv4_address: 198.18.3.2}

  # The load balancer at which applications find the brokers.
  bootstrap:
    image: ${WAN_IMAGE:-seawall-wan:local}
    command: ["haproxy", "-db", "-n", "1000", "-f", "/etc/haproxy/haproxy.cfg"]
    user: haproxy
    restart: unless-stopped
    stop_grace_period: 0s
    depends_on:
      wan: {condition: service_started}
    environment:
      LAYOUT: 2.5dc
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    volumes: ["./haproxy.cfg:/etc/haproxy/haproxy.cfg:ro"]
    networks: {clients: {ipv4_address: 198.18.0.5}}

  # Where applications are: a network of their own, behind the router.
  client:
    image: ${IMAGE:-seawall:local}
    entrypoint: ["sleep", "infinity"]
    restart: unless-stopped
    stop_grace_period: 0s
    depends_on:
      wan: {condition: service_started}
    environment:
      SEAWALL_BOOTSTRAP: 198.18.1.21:9092,198.18.2.21:9092,198.18.1.22:9092,198.18.2.22:9092
    healthcheck: {disable: true}
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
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
  dc3:
    <<: *dc
    ipam: {config: [{subnet: 198.18.3.0/24, gateway: 198.18.3.1}]}

volumes:
  record:
  controller-1:
  controller-2:
  controller-3:
  controller-4:
  controller-5:
  broker-1:
  broker-2:
  broker-3:
  broker-4:

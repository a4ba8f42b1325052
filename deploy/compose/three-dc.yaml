# Three data centres on one machine: a controller and a broker in each, every data centre a network of its own (dcN is
# 198.18.N.0/24), joined by a router (`wan`) that can delay or cut any link, and HAProxy for bootstrap at 198.18.0.5:9092.
# Works with docker-compose 1.29 and with the compose plugin.
#
#   up      docker-compose -f deploy/compose/three-dc.yaml up -d
#   use     docker-compose -f deploy/compose/three-dc.yaml exec client seawall cluster status
#   lose    docker-compose -f deploy/compose/three-dc.yaml kill controller-2 broker-2       (its machines stop)
#           docker-compose -f deploy/compose/three-dc.yaml exec wan wan cut dc2             (its network is cut)
#   heal    docker-compose -f deploy/compose/three-dc.yaml start controller-2 broker-2
#           docker-compose -f deploy/compose/three-dc.yaml exec wan wan heal dc2
#
# `init` formats every volume once. A volume that is empty although it was formatted is refused, and nothing starts, until
# REPLACE=NODE gives its data up.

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
      - --broker=/etc/seawall/broker-1.toml
      - --broker=/etc/seawall/broker-2.toml
      - --broker=/etc/seawall/broker-3.toml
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
      - ./nodes:/etc/seawall:ro
      - record:/var/lib/seawall/record
      - controller-1:/var/lib/seawall/controller-1
      - controller-2:/var/lib/seawall/controller-2
      - controller-3:/var/lib/seawall/controller-3
      - broker-1:/var/lib/seawall/broker-1
      - broker-2:/var/lib/seawall/broker-2
      - broker-3:/var/lib/seawall/broker-3

  controller-1:
    <<: *node
    command: ["controller", "--config", "/etc/seawall/controller-1.toml"]
    networks: {dc1: {ipv4_address: 198.18.1.11}}
    volumes: ["./nodes:/etc/seawall:ro", "controller-1:/var/lib/seawall/controller-1"]

  broker-1:
    <<: *broker
    command: ["broker", "--config", "/etc/seawall/broker-1.toml"]
    networks: {dc1: {ipv4_address: 198.18.1.21}}
    volumes: ["./nodes:/etc/seawall:ro", "broker-1:/var/lib/seawall/broker-1"]

  controller-2:
    <<: *node
    command: ["controller", "--config", "/etc/seawall/controller-2.toml"]
    networks: {dc2: {ipv4_address: 198.18.2.11}}
    volumes: ["./nodes:/etc/seawall:ro", "controller-2:/var/lib/seawall/controller-2"]

  broker-2:
    <<: *broker
    command: ["broker", "--config", "/etc/seawall/broker-2.toml"]
    networks: {dc2: {ipv4_address: 198.18.2.21}}
    volumes: ["./nodes:/etc/seawall:ro", "broker-2:/var/lib/seawall/broker-2"]

  controller-3:
    <<: *node
    command: ["controller", "--config", "/etc/seawall/controller-3.toml"]
    networks: {dc3: {ipv4_address: 198.18.3.11}}
    volumes: ["./nodes:/etc/seawall:ro", "controller-3:/var/lib/seawall/controller-3"]

  broker-3:
    <<: *broker
    command: ["broker", "--config", "/etc/seawall/broker-3.toml"]
    networks: {dc3: {ipv4_address: 198.18.3.21}}
    volumes: ["./nodes:/etc/seawall:ro", "broker-3:/var/lib/seawall/broker-3"]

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
      LAYOUT: 3dc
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
      SEAWALL_BOOTSTRAP: 198.18.1.21:9092,198.18.2.21:9092,198.18.3.21:9092
    healthcheck: {disable: true}
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    networks: {clients: {ipv4_address: 198.18.0.10}}

  # `--profile observe`: http://127.0.0.1:9090 and http://127.0.0.1:3000.
  prometheus:
    profiles: [observe]
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v2.55.1}
    command: ["--config.file=/etc/prometheus/prometheus.yaml", "--storage.tsdb.path=/prometheus"]
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["../prometheus:/etc/prometheus:ro", "prometheus:/prometheus"]
    networks:
      admin: {}
      dc1: {ipv4_address: 198.18.1.31}
      dc2: {ipv4_address: 198.18.2.31}
      dc3: {ipv4_address: 198.18.3.31}

  grafana:
    profiles: [observe]
    image: ${GRAFANA_IMAGE:-grafana/grafana:11.3.0}
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
    restart: unless-stopped
    ports: ["127.0.0.1:3000:3000"]
    volumes: ["../grafana/provisioning:/etc/grafana/provisioning:ro", "../grafana/dashboards:/var/lib/grafana/dashboards:ro"]
    networks: [admin]

networks:
  # For people with a browser. Its name comes first in the alphabet: Docker publishes ports on that network.
  admin:
    ipam: {config: [{subnet: 198.18.9.0/24}]}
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
  broker-1:
  broker-2:
  broker-3:
  prometheus:

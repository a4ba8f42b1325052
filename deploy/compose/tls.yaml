# Mutual TLS on every connection of three-dc.yaml, with an authority of its own:
#
#   export COMPOSE_FILE=deploy/compose/three-dc.yaml:deploy/compose/tls.yaml
#   docker-compose up -d
#
# `certificates` makes the authority once, and every certificate anew with each `up`; running nodes take new ones as they are.
# Each node sees its own key only, and nobody but `certificates` that of the authority. A cluster that runs without TLS
# changes as a whole: `docker-compose down` keeps its data, then `up` with both files. The client's certificate is the nodes'
# authority's: an operator's. Applications would have an authority of their own (docs/operations/certificates.md).

services:
  # It gives the volumes below /var/lib/seawall to the user of the nodes.
  init:
    volumes:
      - tls-ca:/var/lib/seawall/tls-ca
      - tls-client:/var/lib/seawall/tls-client
      - tls-controller-1:/var/lib/seawall/tls-controller-1
      - tls-broker-1:/var/lib/seawall/tls-broker-1
      - tls-controller-2:/var/lib/seawall/tls-controller-2
      - tls-broker-2:/var/lib/seawall/tls-broker-2
      - tls-controller-3:/var/lib/seawall/tls-controller-3
      - tls-broker-3:/var/lib/seawall/tls-broker-3

  certificates:
    image: ${IMAGE:-seawall:local}
    entrypoint: ["/bin/sh", "-euc"]
    command:
      - |
        cd /var/lib/seawall
        [ -f tls-ca/ca.pem ] || seawall cert ca --out tls-ca
        for dc in 1 2 3; do
          for node in controller-$$dc:198.18.$$dc.11 broker-$$dc:198.18.$$dc.21; do
            name=$${node%%:*}
            cp tls-ca/ca.pem tls-$$name
            seawall cert node --ca tls-ca --data-dir $$name --host $${node#*:} --host 198.18.0.5 --out tls-$$name --force
          done
        done
        cp tls-ca/ca.pem tls-client
        seawall cert client --ca tls-ca --out tls-client --force
    depends_on:
      init: {condition: service_completed_successfully}
    network_mode: none
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    healthcheck: {disable: true}
    volumes:
      - tls-ca:/var/lib/seawall/tls-ca
      - tls-client:/var/lib/seawall/tls-client
      - tls-controller-1:/var/lib/seawall/tls-controller-1
      - tls-broker-1:/var/lib/seawall/tls-broker-1
      - tls-controller-2:/var/lib/seawall/tls-controller-2
      - tls-broker-2:/var/lib/seawall/tls-broker-2
      - tls-controller-3:/var/lib/seawall/tls-controller-3
      - tls-broker-3:/var/lib/seawall/tls-broker-3
      - controller-1:/var/lib/seawall/controller-1
      - broker-1:/var/lib/seawall/broker-1
      - controller-2:/var/lib/seawall/controller-2
      - broker-2:/var/lib/seawall/broker-2
      - controller-3:/var/lib/seawall/controller-3
      - broker-3:/var/lib/seawall/broker-3

  controller-1:
    depends_on: {certificates: {condition: service_completed_successfully}}
    volumes: ["tls-controller-1:/tls:ro"]
    environment:
      SEAWALL_TLS_CA: /tls/ca.pem
      SEAWALL_TLS_CERT: /tls/controller-1.pem
      SEAWALL_TLS_KEY: /tls/controller-1.key

  broker-1:
    depends_on: {certificates: {condition: service_completed_successfully}}
    volumes: ["tls-broker-1:/tls:ro"]
    environment:
      SEAWALL_TLS_CA: /tls/ca.pem
      SEAWALL_TLS_CERT: /tls/broker-1.pem
      SEAWALL_TLS_KEY: /tls/broker-1.key
      SEAWALL_CLIENT_TLS_CERT: /tls/broker-1.pem
      SEAWALL_CLIENT_TLS_KEY: /tls/broker-1.key
      SEAWALL_CLIENT_TLS_CA: /tls/ca.pem
      SEAWALL_CLIENT_TLS_CLIENT_AUTH: required

  controller-2:
    depends_on: {certificates: {condition: service_completed_successfully}}
    volumes: ["tls-controller-2:/tls:ro"]
    environment:
      SEAWALL_TLS_CA: /tls/ca.pem
      SEAWALL_TLS_CERT: /tls/controller-2.pem
      SEAWALL_TLS_KEY: /tls/controller-2.key

  broker-2:
    depends_on: {certificates: {condition: service_completed_successfully}}
    volumes: ["tls-broker-2:/tls:ro"]
    environment:
      SEAWALL_TLS_CA: /tls/ca.pem
      SEAWALL_TLS_CERT: /tls/broker-2.pem
      SEAWALL_TLS_KEY: /tls/broker-2.key
      SEAWALL_CLIENT_TLS_CERT: /tls/broker-2.pem
      SEAWALL_CLIENT_TLS_KEY: /tls/broker-2.key
      SEAWALL_CLIENT_TLS_CA: /tls/ca.pem
      SEAWALL_CLIENT_TLS_CLIENT_AUTH: required

  controller-3:
    depends_on: {certificates: {condition: service_completed_successfully}}
    volumes: ["tls-controller-3:/tls:ro"]
    environment:
      SEAWALL_TLS_CA: /tls/ca.pem
      SEAWALL_TLS_CERT: /tls/controller-3.pem
      SEAWALL_TLS_KEY: /tls/controller-3.key

  broker-3:
    depends_on: {certificates: {condition: service_completed_successfully}}
    volumes: ["tls-broker-3:/tls:ro"]
    environment:
      SEAWALL_TLS_CA: /tls/ca.pem
      SEAWALL_TLS_CERT: /tls/broker-3.pem
      SEAWALL_TLS_KEY: /tls/broker-3.key
      SEAWALL_CLIENT_TLS_CERT: /tls/broker-3.pem
      SEAWALL_CLIENT_TLS_KEY: /tls/broker-3.key
      SEAWALL_CLIENT_TLS_CA: /tls/ca.pem
      SEAWALL_CLIENT_TLS_CLIENT_AUTH: required

  client:
    depends_on: {certificates: {condition: service_completed_successfully}}
    volumes: ["tls-client:/tls:ro"]
    environment:
      SEAWALL_BOOTSTRAP_TLS_CA: /tls/ca.pem
      SEAWALL_BOOTSTRAP_TLS_CERT: /tls/client.pem
      SEAWALL_BOOTSTRAP_TLS_KEY: /tls/client.key

volumes:
  tls-ca:
  tls-client:
  tls-controller-1:
  tls-broker-1:
  tls-controller-2:
  tls-broker-2:
  tls-controller-3:
  tls-broker-3:

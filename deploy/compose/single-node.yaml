# A single node for development (docs/operations/single-node.md):
#
#   docker compose -f deploy/compose/single-node.yaml up
#
# Programs on this machine connect to localhost:9092, and other services of this file to seawall:19092.
services:
  seawall:
    image: ${IMAGE:-seawall:local}
    ports:
      - "127.0.0.1:9092:9092"
    environment:
      KAFKA_LISTENERS: HOST://:9092,DOCKER://:19092
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9092,DOCKER://seawall:19092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,DOCKER:PLAINTEXT
      KAFKA_NUM_PARTITIONS: "3"
    volumes:
      - single-node:/var/lib/seawall
    healthcheck:
      test: ["CMD", "seawall", "healthcheck"]
      interval: 2s

volumes:
  single-node:

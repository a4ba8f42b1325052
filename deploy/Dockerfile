# The image of every role. It does not run as root. Without arguments it is a single node (docs/operations/single-node.md).
#
#   docker build -f deploy/Dockerfile -t seawall:local .
#
# BASE     what the image stands on: Debian 12 or a distribution with the same or a newer C library.
# BUILDER  what the binary is made with. A context that holds a file `seawall-prebuilt` needs no toolchain: the file is
#          taken as it is (deploy/docker/build-local.sh does that where no registry can be reached).
ARG BASE=debian:bookworm-slim
ARG BUILDER=rust:1.100-bookworm

FROM ${BUILDER} AS build
# So that what this stage leaves behind can be found and removed.
LABEL seawall.stage=build
WORKDIR /src
COPY . .
RUN if [ -f seawall-prebuilt ]; then install -m 0755 seawall-prebuilt /seawall; \
    else cargo build --locked --release && install -m 0755 target/release/seawall /seawall; fi

FROM ${BASE}
# Brokers check the issuer of tokens against this file, unless oauth.keys.ca names another.
RUN [ -s /etc/ssl/certs/ca-certificates.crt ] \
    || { apt-get update -q && apt-get install -q -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*; }
# The numbers are part of the interface: volumes belong to them. A new volume gets the owner of the folder that it is mounted on,
# so the folders that Kafka's images use are here, too.
RUN groupadd --system --gid 10001 seawall \
    && useradd --system --uid 10001 --gid 10001 --home-dir /var/lib/seawall --shell /usr/sbin/nologin seawall \
    && install -d -o seawall -g seawall -m 0755 /var/lib/seawall /etc/seawall \
        /var/lib/kafka /var/lib/kafka/data /bitnami /bitnami/kafka /tmp/kafka-logs /tmp/kraft-combined-logs
COPY --from=build /src/deploy/docker/entrypoint /usr/local/bin/seawall-entrypoint
COPY --from=build /src/deploy/docker/run-as-kafka /etc/kafka/docker/run
# The scripts that Testcontainers calls in Confluent's image. It also appends Kafka's commands to two of them, which must not run.
RUN install -d -o seawall -g seawall /etc/confluent/docker && cd /etc/confluent/docker \
    && ln -s /etc/kafka/docker/run run && ln -s /etc/kafka/docker/run launch && touch bash-config \
    && printf '#!/bin/sh\nexit 0\n' | tee configure > ensure && chmod 0755 configure ensure && chown seawall: configure ensure
COPY --from=build /seawall /usr/local/bin/seawall
# `seawall standalone` then listens on all addresses, and keeps its data in /var/lib/seawall.
ENV SEAWALL_CONTAINER=true
# Transparent huge pages would make the allocator keep much more memory.
ENV _RJEM_MALLOC_CONF=thp:never
USER 10001:10001
# Mount a volume at the node's `data.dir`, below here; nothing else is written, the root may be read-only.
WORKDIR /var/lib/seawall
# Clients, controllers, brokers among each other, HTTP (metrics and probes).
EXPOSE 9092 9093 9094 9100
# A broker moves its leaderships before it ends.
STOPSIGNAL SIGTERM
# Whether the process lives: who restarts containers by this must not restart a broker that waits for controllers.
HEALTHCHECK --interval=5s --timeout=4s --start-period=30s --retries=3 CMD ["seawall", "healthcheck", "http://127.0.0.1:9100/healthz"]
ENTRYPOINT ["seawall-entrypoint"]
CMD ["/etc/kafka/docker/run"]

# The network of the clusters in deploy/compose: the router between the data centres with its command `wan`, and HAProxy.
ARG BASE=debian:bookworm-slim
FROM ${BASE}
RUN { command -v ip && command -v python3 && command -v haproxy; } >/dev/null \
    || { apt-get update && apt-get install -y --no-install-recommends iproute2 python3 haproxy && rm -rf /var/lib/apt/lists/*; }
COPY wan /usr/local/bin/wan
CMD ["wan", "up"]

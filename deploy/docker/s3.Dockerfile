# MinIO for deploy/compose/backup.yaml where no registry can be reached. build-local.sh puts the program into the context.
ARG BASE=debian:bookworm-slim
FROM ${BASE}
COPY minio /usr/local/bin/minio

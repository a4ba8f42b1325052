# A single node that can back up to an S3 server, MinIO (docs/operations/compose.md). The passwords are for trying it out.
# The node's data goes with its container. The bucket and the key file are in volumes of their own, and stay.
services:
  s3:
    image: ${S3_IMAGE:-quay.io/minio/minio:RELEASE.2025-01-20T14-49-07Z}
    entrypoint: ["/bin/sh", "-euc"]
    # With a single drive, a folder at the top is a bucket.
    command: ["mkdir -p /data/backups && exec minio server --quiet --address :9000 /data"]
    environment:
      MINIO_ROOT_USER: seawall
      MINIO_ROOT_PASSWORD: a-secret-for-trying
      MINIO_BROWSER: "off"
      MINIO_CALLHOME_ENABLE: "off"
      MINIO_UPDATE: "off"
    volumes: ["bucket:/data"]

  # Makes the key unless there is one, and ends.
  key:
    image: ${IMAGE:-seawall:local}
    entrypoint: ["/bin/sh", "-euc"]
    command: ["[ -f /etc/seawall/backup.key ] || seawall backup keygen /etc/seawall/backup.key"]
    network_mode: none
    healthcheck: {disable: true}
    volumes: ["key:/etc/seawall"]

  seawall:
    image: ${IMAGE:-seawall:local}
    build:
      context: ../..
      dockerfile: deploy/Dockerfile
    depends_on:
      key: {condition: service_completed_successfully}
      s3: {condition: service_started}
    environment:
      SEAWALL_BOOTSTRAP: localhost:9092
      SEAWALL_STORE_FAR_URL: s3://backups
      SEAWALL_STORE_FAR_ENDPOINT: http://s3:9000
      SEAWALL_STORE_FAR_ACCESS_KEY_ID: seawall
      SEAWALL_STORE_FAR_SECRET_KEY: a-secret-for-trying
      SEAWALL_STORE_FAR_KEY_FILE: /etc/seawall/backup.key
    volumes: ["key:/etc/seawall:ro"]

volumes:
  bucket:
  key:

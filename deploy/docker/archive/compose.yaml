# One container with a NameServer, a Proxy and a broker, and MinIO as the bucket of its archive. Start them with:
#
#   docker compose -f deploy/docker/archive/compose.yaml up --build --wait
#
# Access control is off and MinIO has a well-known password, so the ports are published on loopback only.
name: mqcontainer-archive

services:
  rocketmq:
    build:
      context: ../../..
      dockerfile: deploy/docker/Dockerfile
    command: [mqcontainer, --config, /etc/mqcontainer/container.toml]
    environment:
      AWS_ACCESS_KEY_ID: &user mqcontainer
      AWS_SECRET_ACCESS_KEY: &password ${MINIO_PASSWORD:-example-password}
    restart: unless-stopped
    # A graceful shutdown waits for the disks for up to 75 seconds.
    stop_grace_period: 90s
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    volumes:
      - ./container.toml:/etc/mqcontainer/container.toml:ro
      - store:/home/rocketmq/store
    ports:
      - 127.0.0.1:9876:19876   # the NameServer's port for clients on the host
      - 127.0.0.1:10911:10911  # broker
      - 127.0.0.1:8081:8081    # gRPC
      - 127.0.0.1:5557:5557    # status page and metrics

  minio:
    image: ${MINIO_IMAGE:-minio/minio:RELEASE.2025-09-07T16-13-09Z}
    # MinIO serves each top-level directory as a bucket.
    entrypoint: [sh, -c, mkdir -p /data/archive && exec minio server /data]
    environment:
      MINIO_ROOT_USER: *user
      MINIO_ROOT_PASSWORD: *password
      MINIO_BROWSER: "off"
      MINIO_UPDATE: "off"
    restart: unless-stopped
    cap_drop: [ALL]
    volumes:
      - bucket:/data

volumes:
  store:
  bucket:

# One container with a NameServer, a Proxy and a broker, and SeaweedFS as the bucket of its archive. Start them with:
#
#   docker compose -f deploy/docker/archive/compose.yaml up --build --wait
#
# Clients need no credentials and SeaweedFS has a well-known password, so the ports are published on loopback only.
name: mqcontainer-archive

services:
  rocketmq:
    build:
      context: ../../..
      dockerfile: deploy/docker/Dockerfile
    command: [mqcontainer, --config, /etc/mqcontainer/container.toml]
    environment:
      # Docker's own networks, from which the host's clients also appear to come.
      MQCONTAINER_TRUSTED_NETWORKS: ${MQCONTAINER_TRUSTED_NETWORKS:-172.16.0.0/12}
      AWS_ACCESS_KEY_ID: &user mqcontainer
      AWS_SECRET_ACCESS_KEY: &password ${BUCKET_PASSWORD:-${MINIO_PASSWORD:-example-password}}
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

  # SeaweedFS creates the bucket with its first object.
  seaweedfs:
    image: ${SEAWEEDFS_IMAGE:-chrislusf/seaweedfs:4.18}
    entrypoint: [weed, -logtostderr, server]
    command:
      - -dir=/data
      # Only the S3 service checks credentials, so the others stay on loopback.
      - -ip=127.0.0.1
      - -s3
      - -s3.ip.bind=0.0.0.0
      - -s3.port.iceberg=0
      - -master.telemetry=false
      - -master.volumeSizeLimitMB=1024
      - -volume.max=100
    environment:
      AWS_ACCESS_KEY_ID: *user
      AWS_SECRET_ACCESS_KEY: *password
    restart: unless-stopped
    cap_drop: [ALL]
    # The image's /data may belong to another user.
    cap_add: [DAC_OVERRIDE]
    volumes:
      - seaweedfs:/data

volumes:
  store:
  seaweedfs:

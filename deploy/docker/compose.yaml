# One container with a NameServer, a Proxy and a broker. Start it with:
#
#   docker compose -f deploy/docker/compose.yaml up --build --wait
#
# Clients need no credentials, so the ports are published on loopback only.
name: mqcontainer

services:
  rocketmq:
    build:
      context: ../..
      dockerfile: deploy/docker/Dockerfile
    environment:
      # Docker's own networks, from which the host's clients also appear to come.
      MQCONTAINER_TRUSTED_NETWORKS: ${MQCONTAINER_TRUSTED_NETWORKS:-172.16.0.0/12}
    restart: unless-stopped
    # A graceful shutdown waits for the disks for up to 75 seconds.
    stop_grace_period: 90s
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    volumes:
      - store:/home/rocketmq/store
    ports:
      - 127.0.0.1:9876:19876   # the NameServer's port for clients on the host
      - 127.0.0.1:10911:10911  # broker
      - 127.0.0.1:8081:8081    # gRPC
      - 127.0.0.1:5557:5557    # status page and metrics

volumes:
  store:

# Three containers with automatic failover, and Prometheus and Grafana to watch them. Start them with:
#
#   docker compose -f deploy/docker/failover/compose.yaml up --build --wait
#
# Each container runs a replica of broker-a, a NameServer, a Controller and a Proxy. Clients need no credentials, so the
# ports are published on loopback only.
name: mqcontainer-failover

x-node: &node
  build:
    context: ../../..
    dockerfile: deploy/docker/Dockerfile
  command: [mqcontainer, --config, /etc/mqcontainer/container.toml]
  environment:
    # Docker's own networks, from which the host's clients also appear to come.
    MQCONTAINER_TRUSTED_NETWORKS: ${MQCONTAINER_TRUSTED_NETWORKS:-172.16.0.0/12}
  restart: unless-stopped
  # A graceful shutdown waits for the disks for up to 75 seconds.
  stop_grace_period: 90s
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]

services:
  node0:
    <<: *node
    hostname: node0
    volumes:
      - ./cluster.toml:/etc/mqcontainer/container.toml:ro
      - store0:/home/rocketmq/store
    ports:
      - 127.0.0.1:9876:19876   # the NameServer's port for clients on the host
      - 127.0.0.1:10911:10911  # broker
      - 127.0.0.1:8081:8081    # gRPC
      - 127.0.0.1:5557:5557    # status page and metrics

  node1:
    <<: *node
    hostname: node1
    volumes:
      - ./cluster.toml:/etc/mqcontainer/container.toml:ro
      - store1:/home/rocketmq/store
    ports:
      - 127.0.0.1:9877:19876
      - 127.0.0.1:10921:10911
      - 127.0.0.1:8082:8081
      - 127.0.0.1:5558:5557

  node2:
    <<: *node
    hostname: node2
    volumes:
      - ./cluster.toml:/etc/mqcontainer/container.toml:ro
      - store2:/home/rocketmq/store
    ports:
      - 127.0.0.1:9878:19876
      - 127.0.0.1:10931:10911
      - 127.0.0.1:8083:8081
      - 127.0.0.1:5559:5557

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../../../examples/prometheus/alerts.yml:/etc/prometheus/alerts.yml:ro
      - prometheus:/prometheus
    ports:
      - 127.0.0.1:9090:9090

  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    environment:
      # Visitors can view the dashboard, and nobody can log in.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/mqcontainer.json
    volumes:
      - ./grafana-datasource.yml:/etc/grafana/provisioning/datasources/prometheus.yml:ro
      - ./grafana-dashboards.yml:/etc/grafana/provisioning/dashboards/mqcontainer.yml:ro
      - ../../grafana:/etc/grafana/dashboards:ro
    ports:
      - 127.0.0.1:3000:3000

volumes:
  store0:
  store1:
  store2:
  prometheus:

# Scrapes mqcontainer. Run it with: prometheus --config.file=examples/prometheus/prometheus.yml
global:
  scrape_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: mqcontainer
    static_configs:
      # The `listen` address in the [http] table of each container. With several clusters, give each its own list of
      # targets, and a label such as `labels: {service: staging}`.
      - targets: ["127.0.0.1:5557"]

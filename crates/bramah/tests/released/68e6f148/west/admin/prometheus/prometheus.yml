# Prometheus finds the other files beside this one. Its token gives access to no data.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: bramah
    scheme: https
    tls_config:
      ca_file: ca.pem
    authorization:
      credentials_file: prometheus.token
    static_configs:
      - targets: ["127.0.0.1:9701"]

# Scrapes a cell of three replicas. Replace the addresses by those for clients of your replicas.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: bramah
    # If the replicas speak TLS:
    # scheme: https
    # tls_config: { ca_file: /etc/prometheus/ca.pem }
    # If they have `require_identity`. The principal of the token needs no rights.
    # authorization: { credentials_file: /etc/prometheus/bramah.token }
    static_configs:
      - targets:
          - 10.0.0.1:7501
          - 10.0.0.2:7501
          - 10.0.0.3:7501

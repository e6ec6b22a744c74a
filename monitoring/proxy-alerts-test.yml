# Shows that each alert fires for the broken proxy, and none for the healthy one.
rule_files:
  - proxy-alerts.yml

evaluation_interval: 1m

tests:
  - interval: 1m
    input_series:
      - series: 'bramah_proxy_certificates_expiring{instance="broken"}'
        values: '1+0x30'
      - series: 'bramah_proxy_certificates_missing{instance="broken"}'
        values: '1+0x30'
      - series: 'bramah_proxy_stale_seconds{instance="broken"}'
        values: '90+0x30'
      - series: 'bramah_proxy_certificates_expiring{instance="healthy"}'
        values: '0+0x30'
      - series: 'bramah_proxy_certificates_missing{instance="healthy"}'
        values: '0+0x30'
      - series: 'bramah_proxy_stale_seconds{instance="healthy"}'
        values: '2+0x30'
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - labels: '{instance="broken"}'
            value: 3

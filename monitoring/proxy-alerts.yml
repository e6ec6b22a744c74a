# Alerts for proxies, whose --admin address Prometheus scrapes.
groups:
  - name: bramah-proxy
    rules:
      - alert: BramahProxyCertificateExpiring
        expr: bramah_proxy_certificates_expiring > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} presents {{ $value }} certificates that should have been renewed"
          runbook: docs/proxy.md#when-an-order-fails

      - alert: BramahProxyCertificateMissing
        expr: bramah_proxy_certificates_missing > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has no certificate for {{ $value }} hosts"
          runbook: docs/proxy.md#when-an-order-fails

      - alert: BramahProxyOutOfDate
        expr: >-
          bramah_proxy_stale_seconds > 60 or bramah_proxy_table_invalid > 0
          or bramah_proxy_tls_failing > 0 or bramah_proxy_state_failing > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot update its routes, certificates or state folder; see its log"
          runbook: docs/proxy.md#monitoring

# Five replicas with everything that a cell in production uses.
image: { repository: registry.example/bramah, tag: "1", pullPolicy: Always }
imagePullSecrets: [{ name: registry }]
commonLabels: { team: platform }
podLabels: { tier: storage }
podAnnotations: { example.com/note: "1" }
cell: west
replicas: 5
bootstrap: false
extraEnv: [{ name: BRAMAH_AUDIT_FILE, value: /audit/audit.log }]
extraEnvFrom: [{ configMapRef: { name: settings } }]
extraVolumes: [{ name: audit, emptyDir: {} }]
extraVolumeMounts: [{ name: audit, mountPath: /audit }]
persistence: { storageClass: fast, size: 50Gi }
resources: { limits: { memory: 4Gi } }
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{ matchExpressions: [{ key: disk, operator: In, values: [ssd] }] }]
topologySpreadConstraints:
  - topologyKey: rack
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector: { matchLabels: { tier: storage } }
nodeSelector: { kubernetes.io/os: linux }
tolerations: [{ key: dedicated, operator: Exists }]
serviceAccountName: default
service: { type: NodePort, annotations: { example.com/note: "1" } }
networkPolicy:
  clientsFrom: [{ namespaceSelector: { matchLabels: { team: platform } } }]
  extraIngress: [{ ports: [{ port: 5353, protocol: UDP }] }]
tls:
  certManager: { enabled: true, extraDnsNames: [bramah.example], extraIpAddresses: [192.0.2.1] }
tokens: { existingSecret: token-keys }
consul: { enabled: true, datacenter: west, checkNetworks: [192.0.2.0/24, "2001:db8::/32"] }
backup:
  to: s3://backups/west
  every: 6h
  keep: 28
  s3: { endpoint: "https://storage.example:9000", region: west, existingSecret: s3, caSecret: s3-ca }
  verify: { enabled: true, timeZone: Etc/UTC }
monitoring:
  podMonitor: { enabled: true, labels: { release: prometheus } }
  prometheusRule: { enabled: true, labels: { release: prometheus }, disabled: [BramahSlowDisk] }

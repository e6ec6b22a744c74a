# docs/kubernetes.md explains how these values work together. values.schema.json refuses unknown ones.

image:
  # Build the image with `docker build`, and push it to a registry that the cluster can reach.
  repository: bramah
  # Empty: the version of the chart's program.
  tag: ""
  # Such as sha256:…; it takes precedence over the tag.
  digest: ""
  # Empty: the default of Kubernetes.
  pullPolicy: ""
# Such as [{name: registry}].
imagePullSecrets: []

# Replaces "bramah" in names and labels.
nameOverride: ""
# Replaces the name of the StatefulSet, with which all other names begin. The members are known by it, so it must stay.
fullnameOverride: ""
# Labels for all objects.
commonLabels: {}

# The name of the cell. It cannot change later.
cell: main
# 1, 3 or 5. Only a restore can change it later.
replicas: 3
# Replicas with empty volumes found a cell if there is none, and are otherwise repaired by the others.
bootstrap: true

# The `leader_priority` of each replica, such as [2, 2, 0]. Empty: all have the same.
leaderPriorities: []

# Any other setting of docs/settings.md, such as [{name: BRAMAH_LOG_FORMAT, value: json}].
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []

# Kubernetes does not let these change while the StatefulSet exists.
persistence:
  # The claims are called NAME-POD. With another name, a restore leaves the old volumes untouched.
  name: data
  # Empty: the default class. Choose disks that sync within 10 ms.
  storageClass: ""
  size: 10Gi

# There is no limit for the CPU, because a replica that is slowed down misses heartbeats. Allow memory for twice the
# data.
resources:
  requests:
    cpu: 250m
    memory: 512Mi

# required: each replica needs a node of its own. preferred: replicas may share a node, as in a cluster for tests.
podAntiAffinity: required
# A podAntiAffinity in here replaces the one above.
affinity: {}
# Empty: the replicas are spread over the zones where that is possible.
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""
# An existing account. The pods get no token of it, because they do not call the API of Kubernetes.
serviceAccountName: ""
podLabels: {}
podAnnotations: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: ["ALL"]

# How long a replica may take to read its data, or to restore a backup, before Kubernetes starts it again.
startupSeconds: 3600
# Keep it above the setting `stop_timeout`.
terminationGracePeriodSeconds: 30

updates:
  # RollingUpdate: Kubernetes replaces one pod after the other. OnDelete: a pod is only replaced when you delete it.
  strategy: RollingUpdate
  # Admission policies that pause a rolling update while a replica is down. They belong to no namespace, so creating
  # them needs rights for the whole cluster. Without those, set this to false and the strategy to OnDelete.
  guard: true
  # How long a replaced pod must be ready before the update continues.
  minReadySeconds: 10

# The service for clients, NAME-clients.
service:
  type: ClusterIP
  annotations: {}

podDisruptionBudget:
  # Maintenance of nodes stops one replica at a time. updates.guard needs it, too.
  enabled: true

networkPolicy:
  # Only replicas may reach the peer port.
  enabled: true
  # Who may reach the client port and Consul's API, as in `from` of a NetworkPolicy. Include Prometheus.
  # Empty: everybody.
  clientsFrom: []
  # Further rules, for ports that extraEnv opens.
  extraIngress: []

# TLS is on if there is an existing secret, or if cert-manager is enabled.
tls:
  # A secret with tls.crt, tls.key and ca.crt. All replicas share the certificate.
  existingSecret: ""
  certManager:
    enabled: false
    # An issuer that signs any name and fills in ca.crt, such as {kind: ClusterIssuer, name: internal}.
    # Empty: the chart creates an authority for this cell.
    issuerRef: {}
    duration: 2160h
    # Further names and addresses at which clients reach the cell.
    extraDnsNames: []
    extraIpAddresses: []
  # The name by which replicas recognise each other's certificates. Empty: member.CELL.bramah.
  memberName: ""
  # Only while a running cell moves to TLS.
  acceptPlainText: false

tokens:
  # A secret in which each entry is a key that verifies tokens. Entries can be added and removed without a restart.
  existingSecret: ""

consul:
  # Serves Consul's API on port 8500 of the service for clients.
  enabled: false
  datacenter: dc1
  # Networks that health checks may reach besides the address that registered them, such as that of the pods.
  checkNetworks: []

# For each source of a mirror, a secret with any of token, ca.pem, client.pem and client.key, as in {east: east-access}.
mirrorCredentials: {}

backup:
  # s3://BUCKET/PREFIX, or /backups for the existing claim. Empty: no backups.
  to: ""
  every: 24h
  keep: 7
  # A claim that is mounted at /backups. With more than one replica, it needs the access mode ReadWriteMany.
  existingClaim: ""
  # A restore from a bucket uses these values, too.
  s3:
    # Empty: that of Amazon.
    endpoint: ""
    # Empty: us-east-1.
    region: ""
    # A secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and for temporary keys AWS_SESSION_TOKEN.
    existingSecret: ""
    # Instead, the entry of that secret with a credentials file of AWS. Renewed keys then need no restart.
    credentialsFileKey: ""
    # A secret whose ca.crt is the private authority of the object store.
    caSecret: ""
  # A CronJob that runs `bramah snapshot verify`, and fails if the backups cannot be restored.
  verify:
    enabled: false
    schedule: "17 3 * * *"
    # Empty: the time zone of the controller manager.
    timeZone: ""
    activeDeadlineSeconds: 3600
    # The limit of the temporary folder into which it restores. Empty: persistence.size.
    scratchSize: ""
    # Empty: those of a replica with twice the memory, because it holds two states.
    resources: {}

# Only replicas with empty volumes restore. Remove these values afterwards.
restore:
  # s3://BUCKET/PREFIX, or /backups for backup.existingClaim; either may be followed by /NAME.backup.
  from: ""
  # A time such as 2026-12-22T10:00:00Z, revision:N, etcd:N or entry:N. Empty: as late as possible.
  until: ""
  # 16 hexadecimal digits, in quotes. It is only needed if the source is ambiguous.
  history: ""
  # How long no lock is granted, such as 0s if the old cell has been down for two minutes. Empty: two minutes.
  lock_delay: ""
  # Empty: those of backup.s3.
  endpoint: ""
  region: ""

# Both need the Prometheus Operator.
monitoring:
  podMonitor:
    enabled: false
    # Labels by which your Prometheus selects it.
    labels: {}
    interval: 15s
  # The alerts cover all cells that a Prometheus scrapes, so enable them in one release only.
  prometheusRule:
    enabled: false
    labels: {}
    # Names of alerts to leave out.
    disabled: []

# false: pods are selected without the name of the release, as in packaging/kubernetes/bramah.yaml. This lets a release
# take over a cell that was installed from that file. It cannot change while the StatefulSet exists.
selectByInstance: true
# Renders packaging/kubernetes/bramah.yaml, which names neither a release nor a namespace.
plainManifest: false

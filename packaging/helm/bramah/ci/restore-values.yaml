# A restore into new volumes, with an existing certificate and with keys that are renewed.
fullnameOverride: cell
persistence: { name: restored }
tls: { existingSecret: certificate, acceptPlainText: true }
backup:
  s3: { existingSecret: s3, credentialsFileKey: keys }
restore:
  from: s3://backups/west
  until: 2026-12-22T10:00:00Z
  history: "0123456789012345"
  lock_delay: 0s
  endpoint: https://store.example:9000
mirrorCredentials:
  east: east-access
leaderPriorities: [2, 1, 0]

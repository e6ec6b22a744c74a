# One replica with backups in a folder, and without the optional objects.
replicas: 1
podAntiAffinity: preferred
podDisruptionBudget: { enabled: false }
networkPolicy: { enabled: false }
updates: { strategy: OnDelete, guard: false }
backup:
  to: /backups
  existingClaim: backups
  verify: { enabled: true }

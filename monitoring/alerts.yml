# Alerts for a cell. docs/monitoring.md says for each what it means and what to do.
#
# Give each cell a job of its own, or add the label `cell` to its targets.
groups:
  - name: bramah
    rules:
      - alert: BramahReplicaDown
        expr: up{job=~"bramah.*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The replica at {{ $labels.instance }} does not answer"
          runbook: docs/monitoring.md#bramahreplicadown

      - alert: BramahNoLeader
        # If no replica answers, there is nothing but `up`.
        expr: >-
          (max by (job, cell) (bramah_raft_has_leader) or max by (job, cell) (up{job=~"bramah.*"})) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The cell {{ $labels.job }} has no leader and answers nobody"
          runbook: docs/monitoring.md#bramahnoleader

      - alert: BramahPeerLinkDown
        # Only links to replicas that run: BramahReplicaDown reports the others once. `up` supplies the target's own
        # `cell` label, which may be absent, while `bramah_build_info` always has one.
        expr: >-
          bramah_peer_link_up == 0 and on (job, cell, peer)
          label_replace(up * on (job, instance) group_left (replica) bramah_build_info, "peer", "$1", "replica", "(.+)")
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The replica at {{ $labels.instance }} cannot reach replica {{ $labels.peer }}, which is running"
          runbook: docs/monitoring.md#bramahpeerlinkdown

      - alert: BramahMemberUnreachable
        # For a member that is no target of Prometheus. While a target is down, BramahReplicaDown fires instead.
        expr: >-
          max by (job, cell, peer) (bramah_peer_link_up) == 0
          unless on (job, cell, peer)
          label_replace(up * on (job, instance) group_left (replica) bramah_build_info, "peer", "$1", "replica", "(.+)")
          unless on (job, cell) up == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "No replica of {{ $labels.job }} reaches replica {{ $labels.peer }}"
          runbook: docs/monitoring.md#bramahmemberunreachable

      - alert: BramahReplicaTrouble
        expr: bramah_trouble == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The replica at {{ $labels.instance }} reports a problem"
          runbook: docs/monitoring.md#bramahreplicatrouble

      - alert: BramahLeaderChanges
        expr: increase(bramah_raft_leader_changes_total[15m]) > 3
        labels:
          severity: warning
        annotations:
          summary: "The replica at {{ $labels.instance }} saw {{ $value | humanize }} leaders in 15 minutes"
          runbook: docs/monitoring.md#bramahleaderchanges

      - alert: BramahReplicaBehind
        # What other replicas have committed now may be newer than the last scrape of this one.
        expr: >-
          max by (job, cell) (bramah_raft_committed_index offset 2m)
          - on (job, cell) group_right () bramah_raft_applied_index > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The replica at {{ $labels.instance }} lacks {{ $value | humanize }} log entries that are two minutes old"
          runbook: docs/monitoring.md#bramahreplicabehind

      - alert: BramahSlowDisk
        expr: histogram_quantile(0.99, rate(bramah_disk_sync_duration_seconds_bucket[5m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} needs {{ $value | humanizeDuration }} for a sync"
          runbook: docs/monitoring.md#bramahslowdisk

      - alert: BramahDiskSpaceLow
        expr: bramah_disk_free_bytes < 268435456 + 2 * bramah_snapshot_size_bytes
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} has only {{ $value | humanize1024 }}B free"
          runbook: docs/monitoring.md#bramahdiskspacelow

      - alert: BramahKeyspaceNearlyFull
        expr: bramah_keyspace_size_bytes > 0.8 * bramah_keyspace_quota_bytes
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The keyspace at {{ $labels.instance }} has more than 80 % of its quota"
          runbook: docs/monitoring.md#bramahkeyspacenearlyfull

      - alert: BramahRoomRunsOut
        expr: bramah_warnings{about=~"memory|quota|history"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is running out of {{ $labels.about }}"
          runbook: docs/monitoring.md#bramahroomrunsout

      - alert: BramahRequestsFail
        # KeepAlives also succeed if the disk is full, and in a quiet cell they are nearly all requests.
        expr: >-
          sum by (job, cell)
          (rate(bramah_requests_total{kind!="keep_alive", outcome=~"overloaded|unavailable|deadline|error"}[5m]))
          / sum by (job, cell) (rate(bramah_requests_total{kind!="keep_alive"}[5m])) > 0.05
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.job }} fail"
          runbook: docs/monitoring.md#bramahrequestsfail

      - alert: BramahSlowWrites
        expr: >-
          histogram_quantile(0.99, sum by (job, cell, le)
          (rate(bramah_request_duration_seconds_bucket{kind="write"}[5m]))) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "One in a hundred writes to {{ $labels.job }} takes {{ $value | humanizeDuration }} or longer"
          runbook: docs/monitoring.md#bramahslowwrites

      - alert: BramahManyConnections
        expr: bramah_client_connections > 0.8 * bramah_client_connections_max
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The replica at {{ $labels.instance }} has {{ $value | humanize }} client connections"
          runbook: docs/monitoring.md#bramahmanyconnections

      - alert: BramahWatchesMissEvents
        expr: increase(bramah_watch_gaps_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "Clients of {{ $labels.instance }} read their events too slowly, and missed some"
          runbook: docs/monitoring.md#bramahwatchesmissevents

      - alert: BramahQuotaNearlyFull
        expr: bramah_quotas_nearly_full > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} of the quotas at {{ $labels.instance }} are full or nearly so"
          runbook: docs/monitoring.md#bramahquotanearlyfull

      - alert: BramahClientCredentialExpires
        expr: bramah_client_credential_expiry_timestamp_seconds - time() < 30 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A client of {{ $labels.instance }} uses a token or certificate that expires soon"
          runbook: docs/monitoring.md#bramahclientcredentialexpires

      - alert: BramahTokenKeyProblem
        expr: bramah_warnings{about="token_key"} > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has no token key, or cannot read the file of one"
          runbook: docs/monitoring.md#bramahtokenkeyproblem

      - alert: BramahCertificateExpires
        expr: bramah_warnings{about="certificate"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires soon or has expired"
          runbook: docs/monitoring.md#bramahcertificateexpires

      - alert: BramahBackupFailed
        expr: bramah_warnings{about="backup"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} warns about its backups"
          runbook: docs/monitoring.md#bramahbackupfailed

      - alert: BramahBackupTooOld
        expr: bramah_backup_age_seconds > bramah_backup_interval_seconds + 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The newest backup that {{ $labels.instance }} knows of is overdue by more than an hour"
          runbook: docs/monitoring.md#bramahbackuptooold

      - alert: BramahArchiveBehind
        expr: bramah_archive_lag_seconds > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The log archive is {{ $value | humanizeDuration }} behind, as {{ $labels.instance }} sees it"
          runbook: docs/monitoring.md#bramaharchivebehind

      - alert: BramahRestoreReachShort
        expr: bramah_restore_reach_seconds and on (instance) bramah_warnings{about="retention"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A restore reaches back only {{ $value | humanizeDuration }}: enlarge the disk of {{ $labels.instance }}, or move the backups"
          runbook: docs/monitoring.md#bramahrestorereachshort

      - alert: BramahMirrorBehind
        expr: bramah_mirror_age_seconds > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A mirror of the cell {{ $labels.source }} is {{ $value | humanizeDuration }} old, as {{ $labels.instance }} sees it"
          runbook: docs/monitoring.md#bramahmirrorbehind

      - alert: BramahMirrorStopped
        expr: bramah_mirrors{state="stopped"} > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A mirror of the cell {{ $labels.source }} has stopped, as {{ $labels.instance }} sees it"
          runbook: docs/monitoring.md#bramahmirrorstopped

      - alert: BramahLocksWithheld
        # Longer than the usual two minutes after a restore or a promotion.
        expr: bramah_lock_embargoes > 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} withholds locks after a {{ $labels.cause }}"
          runbook: docs/monitoring.md#bramahlockswithheld

      - alert: BramahMirrorNeedsAttention
        expr: bramah_warnings{about="mirror"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} warns about a mirror or another cell"
          runbook: docs/monitoring.md#bramahmirrorneedsattention

      - alert: BramahTwoCells
        expr: bramah_warnings{about="other_cell"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is in contact with another cell of the same name"
          runbook: docs/monitoring.md#bramahtwocells

      - alert: BramahMountUnfinished
        expr: bramah_mounts{state="closed"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has a mount that was only partly added or removed"
          runbook: docs/monitoring.md#bramahmountunfinished

      - alert: BramahTaskPanicked
        expr: bramah_warnings{about="panic"} > 0
        labels:
          severity: warning
        annotations:
          summary: "A task of {{ $labels.instance }} has panicked"
          runbook: docs/monitoring.md#bramahtaskpanicked

      - alert: BramahRepeatedRepairs
        expr: bramah_repairs_total - min_over_time(bramah_repairs_total[1d]) >= 2
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has repaired its data folder {{ $value }} times in a day"
          runbook: docs/monitoring.md#bramahrepeatedrepairs

      - alert: BramahMembersNeedAttention
        expr: bramah_warnings{about="members"} > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} reports a missing vote, a missing or unusable spare, or a clone"
          runbook: docs/monitoring.md#bramahmembersneedattention

      - alert: BramahVoterReplaced
        expr: max by (job, cell) (bramah_replacements_total) > max by (job, cell) (bramah_replacements_total offset 30m)
        labels:
          severity: warning
        annotations:
          summary: "A spare has replaced a dead voter of {{ $labels.job }}"
          runbook: docs/monitoring.md#bramahvoterreplaced

      - alert: BramahAuditLogIncomplete
        expr: bramah_warnings{about="audit_log"} > 0
        labels:
          severity: warning
        annotations:
          summary: "The audit log of {{ $labels.instance }} cannot be written, or records of it were lost"
          runbook: docs/monitoring.md#bramahauditlogincomplete

      - alert: BramahUpgradeUnfinished
        expr: bramah_supported_version > bramah_cell_version
        for: 1d
        labels:
          severity: info
        annotations:
          summary: "The cell of {{ $labels.instance }} still works at an old version"
          runbook: docs/monitoring.md#bramahupgradeunfinished

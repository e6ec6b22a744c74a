# Shows that each alert fires when it should, and none in a healthy cell: `promtool test rules alerts-test.yml`.
rule_files:
  - alerts.yml

evaluation_interval: 1m

tests:
  - name: everything is wrong
    interval: 1m
    input_series:
      - series: 'bramah_mirror_age_seconds{job="bramah", instance="a", source="east"}'
        values: '0+60x60'
      - series: 'bramah_mirrors{job="bramah", instance="a", source="east", state="stopped"}'
        values: '1+0x60'
      - series: 'up{job="bramah", instance="c"}'
        values: '0+0x60'
      - series: 'bramah_raft_has_leader{job="bramah", instance="a"}'
        values: '0+0x60'
      - series: 'bramah_trouble{job="bramah", instance="a"}'
        values: '1+0x60'
      - series: 'bramah_raft_leader_changes_total{job="bramah", instance="a"}'
        values: '0+1x60'
      - series: 'bramah_raft_committed_index{job="bramah", instance="a"}'
        values: '5000+0x60'
      - series: 'bramah_raft_applied_index{job="bramah", instance="b"}'
        values: '7+0x60'
      - series: 'bramah_disk_sync_duration_seconds_bucket{job="bramah", instance="a", le="0.05"}'
        values: '0+0x60'
      - series: 'bramah_disk_sync_duration_seconds_bucket{job="bramah", instance="a", le="0.1"}'
        values: '0+60x60'
      - series: 'bramah_disk_sync_duration_seconds_bucket{job="bramah", instance="a", le="+Inf"}'
        values: '0+60x60'
      - series: 'bramah_disk_free_bytes{job="bramah", instance="a"}'
        values: '1000+0x60'
      - series: 'bramah_snapshot_size_bytes{job="bramah", instance="a"}'
        values: '1000+0x60'
      - series: 'bramah_requests_total{job="bramah", instance="a", kind="write", outcome="unavailable"}'
        values: '0+60x60'
      - series: 'bramah_requests_total{job="bramah", instance="a", kind="write", outcome="ok"}'
        values: '0+60x60'
      - series: 'bramah_requests_total{job="bramah", instance="a", kind="keep_alive", outcome="ok"}'
        values: '0+6000x60'
      - series: 'bramah_request_duration_seconds_bucket{job="bramah", instance="a", kind="write", le="0.5"}'
        values: '0+0x60'
      - series: 'bramah_request_duration_seconds_bucket{job="bramah", instance="a", kind="write", le="1"}'
        values: '0+60x60'
      - series: 'bramah_request_duration_seconds_bucket{job="bramah", instance="a", kind="write", le="+Inf"}'
        values: '0+60x60'
      - series: 'bramah_client_connections{job="bramah", instance="a"}'
        values: '90+0x60'
      - series: 'bramah_client_connections_max{job="bramah", instance="a"}'
        values: '100+0x60'
      - series: 'bramah_keyspace_size_bytes{job="bramah", instance="a"}'
        values: '810+0x60'
      - series: 'bramah_keyspace_quota_bytes{job="bramah", instance="a"}'
        values: '1000+0x60'
      - series: 'bramah_watch_gaps_total{job="bramah", instance="a"}'
        values: '0+1x60'
      - series: 'bramah_quotas_nearly_full{job="bramah", instance="a"}'
        values: '1+0x60'
      - series: 'bramah_client_credential_expiry_timestamp_seconds{job="bramah", instance="a"}'
        values: '86400+0x60'
      - series: 'bramah_warnings{job="bramah", instance="a", about="token_key"}'
        values: '1+0x60'
      - series: 'bramah_warnings{job="bramah", instance="a", about="certificate"}'
        values: '1+0x60'
      - series: 'bramah_warnings{job="bramah", instance="a", about="backup"}'
        values: '1+0x60'
      - series: 'bramah_warnings{job="bramah", instance="a", about="audit_log"}'
        values: '1+0x60'
      - series: 'bramah_lock_embargoes{job="bramah", instance="a", cause="fail_over"}'
        values: '1+0x60'
      - series: 'bramah_warnings{job="bramah", instance="a", about="mirror"}'
        values: '1+0x60'
      - series: 'bramah_warnings{job="bramah", instance="a", about="other_cell"}'
        values: '1+0x60'
      - series: 'bramah_mounts{job="bramah", instance="a", state="closed"}'
        values: '1+0x60'
      - series: 'bramah_warnings{job="bramah", instance="a", about="history"}'
        values: '1+0x60'
      - series: 'bramah_warnings{job="bramah", instance="a", about="panic"}'
        values: '1+0x60'
      - series: 'bramah_warnings{job="bramah", instance="a", about="members"}'
        values: '1+0x60'
      - series: 'bramah_replacements_total{job="bramah", instance="a"}'
        values: '0+0x40 1+0x20'
      - series: 'bramah_repairs_total{job="bramah", instance="a"}'
        values: '3+0x10 4+0x10 5+0x40'
      - series: 'bramah_backup_interval_seconds{job="bramah", instance="a"}'
        values: '3600+0x60'
      - series: 'bramah_backup_age_seconds{job="bramah", instance="a"}'
        values: '7200+60x60'
      - series: 'bramah_archive_lag_seconds{job="bramah", instance="a"}'
        values: '0+60x60'
      - series: 'bramah_restore_reach_seconds{job="bramah", instance="a"}'
        values: '7200+60x60'
      - series: 'bramah_warnings{job="bramah", instance="a", about="retention"}'
        values: '1+0x60'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - labels: '{alertname="BramahReplicaDown"}'
            value: 1
          - labels: '{alertname="BramahNoLeader"}'
            value: 1
          - labels: '{alertname="BramahReplicaTrouble"}'
            value: 1
          - labels: '{alertname="BramahLeaderChanges"}'
            value: 1
          - labels: '{alertname="BramahReplicaBehind"}'
            value: 1
          - labels: '{alertname="BramahSlowDisk"}'
            value: 1
          - labels: '{alertname="BramahDiskSpaceLow"}'
            value: 1
          - labels: '{alertname="BramahKeyspaceNearlyFull"}'
            value: 1
          - labels: '{alertname="BramahRequestsFail"}'
            value: 1
          - labels: '{alertname="BramahSlowWrites"}'
            value: 1
          - labels: '{alertname="BramahManyConnections"}'
            value: 1
          - labels: '{alertname="BramahWatchesMissEvents"}'
            value: 1
          - labels: '{alertname="BramahQuotaNearlyFull"}'
            value: 1
          - labels: '{alertname="BramahClientCredentialExpires"}'
            value: 1
          - labels: '{alertname="BramahTokenKeyProblem"}'
            value: 1
          - labels: '{alertname="BramahCertificateExpires"}'
            value: 1
          - labels: '{alertname="BramahBackupFailed"}'
            value: 1
          - labels: '{alertname="BramahBackupTooOld"}'
            value: 1
          - labels: '{alertname="BramahArchiveBehind"}'
            value: 1
          - labels: '{alertname="BramahRestoreReachShort"}'
            value: 1
          - labels: '{alertname="BramahMountUnfinished"}'
            value: 1
          - labels: '{alertname="BramahMirrorBehind"}'
            value: 1
          - labels: '{alertname="BramahMirrorStopped"}'
            value: 1
          - labels: '{alertname="BramahRoomRunsOut"}'
            value: 1
          - labels: '{alertname="BramahLocksWithheld"}'
            value: 1
          - labels: '{alertname="BramahMirrorNeedsAttention"}'
            value: 1
          - labels: '{alertname="BramahTwoCells"}'
            value: 1
          - labels: '{alertname="BramahTaskPanicked"}'
            value: 1
          - labels: '{alertname="BramahRepeatedRepairs"}'
            value: 1
          - labels: '{alertname="BramahMembersNeedAttention"}'
            value: 1
          - labels: '{alertname="BramahVoterReplaced"}'
            value: 1
          - labels: '{alertname="BramahAuditLogIncomplete"}'
            value: 1

  - name: all replicas are down
    interval: 1m
    input_series:
      - series: 'up{job="bramah", instance="a"}'
        values: '0+0x60'
      - series: 'up{job="bramah", instance="b"}'
        values: '0+0x60'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - labels: '{alertname="BramahReplicaDown"}'
            value: 2
          - labels: '{alertname="BramahNoLeader"}'
            value: 1

  - name: a link stays down, another one comes back, and a third leads to a replica that is down
    interval: 1m
    input_series:
      - series: 'up{job="bramah", instance="a"}'
        values: '1+0x60'
      - series: 'up{job="bramah", instance="b"}'
        values: '1+0x60'
      - series: 'up{job="bramah", instance="c"}'
        values: '0+0x60'
      - series: 'bramah_build_info{job="bramah", instance="a", cell="west", replica="1"}'
        values: '1+0x60'
      - series: 'bramah_build_info{job="bramah", instance="b", cell="west", replica="2"}'
        values: '1+0x60'
      - series: 'bramah_peer_link_up{job="bramah", instance="a", peer="2"}'
        values: '0+0x60'
      - series: 'bramah_peer_link_up{job="bramah", instance="a", peer="3"}'
        values: '0+0x60'
      - series: 'bramah_peer_link_up{job="bramah", instance="b", peer="1"}'
        values: '1+0x48 0 0 1+0x9'
    promql_expr_test:
      - expr: count by (alertname, instance, peer) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - labels: '{alertname="BramahPeerLinkDown", instance="a", peer="2"}'
            value: 1
          - labels: '{alertname="BramahReplicaDown", instance="c"}'
            value: 1

  - name: a member that is no target has died
    interval: 1m
    input_series:
      - series: 'up{job="bramah", instance="a"}'
        values: '1+0x60'
      - series: 'bramah_peer_link_up{job="bramah", instance="a", peer="2"}'
        values: '1+0x60'
      - series: 'bramah_peer_link_up{job="bramah", instance="a", peer="4"}'
        values: '0+0x60'
    promql_expr_test:
      - expr: count by (alertname, peer) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - labels: '{alertname="BramahMemberUnreachable", peer="4"}'
            value: 1

  - name: an upgrade was forgotten
    interval: 1m
    input_series:
      - series: 'bramah_supported_version{job="bramah", instance="a"}'
        values: '2+0x1600'
      - series: 'bramah_cell_version{job="bramah", instance="a"}'
        values: '1+0x1600'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25h
        exp_samples:
          - labels: '{alertname="BramahUpgradeUnfinished"}'
            value: 1

  - name: a healthy cell
    interval: 1m
    input_series:
      - series: 'up{job="bramah", instance="a"}'
        values: '1+0x60'
      - series: 'bramah_raft_has_leader{job="bramah", instance="a"}'
        values: '1+0x60'
      - series: 'bramah_trouble{job="bramah", instance="a"}'
        values: '0+0x60'
      - series: 'bramah_raft_leader_changes_total{job="bramah", instance="a"}'
        values: '1+0x60'
      - series: 'bramah_raft_committed_index{job="bramah", instance="a"}'
        values: '0+500x60'
      - series: 'bramah_raft_applied_index{job="bramah", instance="a"}'
        values: '0+500x60'
      - series: 'bramah_disk_sync_duration_seconds_bucket{job="bramah", instance="a", le="0.01"}'
        values: '0+60x60'
      - series: 'bramah_disk_sync_duration_seconds_bucket{job="bramah", instance="a", le="+Inf"}'
        values: '0+60x60'
      - series: 'bramah_disk_free_bytes{job="bramah", instance="a"}'
        values: '9000000000+0x60'
      - series: 'bramah_snapshot_size_bytes{job="bramah", instance="a"}'
        values: '1000000+0x60'
      - series: 'bramah_requests_total{job="bramah", instance="a", kind="write", outcome="refused"}'
        values: '0+60x60'
      - series: 'bramah_requests_total{job="bramah", instance="a", kind="write", outcome="unavailable"}'
        values: '0+1x60'
      - series: 'bramah_request_duration_seconds_bucket{job="bramah", instance="a", kind="write", le="0.01"}'
        values: '0+60x60'
      - series: 'bramah_request_duration_seconds_bucket{job="bramah", instance="a", kind="write", le="+Inf"}'
        values: '0+60x60'
      - series: 'bramah_client_connections{job="bramah", instance="a"}'
        values: '10+0x60'
      - series: 'bramah_client_connections_max{job="bramah", instance="a"}'
        values: '100+0x60'
      - series: 'bramah_keyspace_size_bytes{job="bramah", instance="a"}'
        values: '790+0x60'
      - series: 'bramah_keyspace_quota_bytes{job="bramah", instance="a"}'
        values: '1000+0x60'
      - series: 'bramah_watch_gaps_total{job="bramah", instance="a"}'
        values: '3+0x60'
      - series: 'bramah_repairs_total{job="bramah", instance="a"}'
        values: '3+0x10 4+0x50'
      - series: 'bramah_warnings{job="bramah", instance="a", about="certificate"}'
        values: '0+0x60'
      - series: 'bramah_warnings{job="bramah", instance="a", about="backup"}'
        values: '0+0x60'
      - series: 'bramah_warnings{job="bramah", instance="a", about="audit_log"}'
        values: '0+0x60'
      - series: 'bramah_backup_interval_seconds{job="bramah", instance="a"}'
        values: '3600+0x60'
      - series: 'bramah_backup_age_seconds{job="bramah", instance="a"}'
        values: '0+60x60'
      - series: 'bramah_archive_lag_seconds{job="bramah", instance="a"}'
        values: '6+0x60'
      - series: 'bramah_mirror_age_seconds{job="bramah", instance="a", source="east"}'
        values: '1+0x60'
      - series: 'bramah_mirrors{job="bramah", instance="a", source="east", state="stopped"}'
        values: '0+0x60'
      - series: 'bramah_supported_version{job="bramah", instance="a"}'
        values: '2+0x60'
      - series: 'bramah_cell_version{job="bramah", instance="a"}'
        values: '2+0x60'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS)
        eval_time: 50m
        exp_samples: []

# Prometheus alert rules for Rallypoint; docs/operations/monitoring.md explains them. The members must be scraped with the label
# job="rallypoint", and with a label `cluster` if there are several clusters.
#
# Each expression ends with its threshold. All members export the same series about jobs, so no rule adds them up.
# Each aggregation keeps the label `namespace`, by which Alertmanager routes on Kubernetes.
groups:
  - name: rallypoint-cluster
    rules:
      - alert: RallypointNoLeader
        expr: etcd_server_has_leader{job="rallypoint"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Member {{ $labels.instance }} has no leader."
          description: Check the other members and the peer port. `rallypoint doctor` works without a leader.

      - alert: RallypointTwoClusters
        expr: max by (cluster, namespace) (rallypoint_rival_cluster{job="rallypoint"}) == 1
        labels: {severity: critical}
        annotations:
          summary: A cluster and its recovered successor both take writes.
          description: Each gets writes that the other lacks. Run `rallypoint status`, which shows the command that retires one.

      - alert: RallypointScrapeFails
        expr: up{job="rallypoint"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot read the metrics of {{ $labels.instance }}."
          description: Start the member. If it runs, check the user and the certificates of Prometheus.

      - alert: RallypointMemberUnreachable
        expr: max by (cluster, namespace) (rallypoint_members{job="rallypoint"} - 1 - etcd_network_active_peers{job="rallypoint"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A member cannot reach {{ $value }} of the others."
          description: Run `rallypoint doctor`, which names them. Start or replace them before another one fails.

      - alert: RallypointSizeDiffers
        expr: max by (cluster, namespace) (abs(rallypoint_wanted_voters{job="rallypoint"} - rallypoint_voters{job="rallypoint"})) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The number of voters differs by {{ $value }} from the size that a member wants."
          description: Run `rallypoint doctor`, which compares the members' size files. Start the members that are missing.

      - alert: RallypointFrequentElections
        expr: max by (cluster, namespace) (increase(etcd_server_leader_changes_seen_total{job="rallypoint"}[15m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The leader changes often.
          description: Check disks, CPU quotas and the network.

      - alert: RallypointWritesFail
        expr: increase(etcd_server_proposals_failed_total{job="rallypoint"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Writes time out at {{ $labels.instance }}."
          description: Run `rallypoint doctor`, and check the load and the timeouts of the clients.

      - alert: RallypointOverloaded
        expr: avg_over_time(rallypoint_overloaded{job="rallypoint"}[5m]) > 0.5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Clients write more at {{ $labels.instance }} than the cluster can apply."
          description: Run `rallypoint doctor`, which names the busiest writer.

      - alert: RallypointSlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="rallypoint"}[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One in a hundred syncs of {{ $labels.instance }} takes {{ $value | humanizeDuration }} or longer."
          description: Move the data directory to a faster disk.

      - alert: RallypointDiskSpaceLow
        expr: rallypoint_disk_free_bytes{job="rallypoint"} / rallypoint_disk_size_bytes{job="rallypoint"} < 0.2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free."
          description: Free or add disk space.

      # A member needs room for a snapshot that it receives, as a file and as a second database. The last term is
      # larger than the reserve at which members refuse growth.
      - alert: RallypointDiskAlmostFull
        expr: >-
          rallypoint_disk_free_bytes{job="rallypoint"} - 2 * etcd_mvcc_db_total_size_in_bytes{job="rallypoint"}
          - clamp_max(0.15 * rallypoint_disk_size_bytes{job="rallypoint"}, 2 ^ 30) < 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is almost full."
          description: Free or add disk space now, before writes are refused.

      - alert: RallypointQuotaAlmostFull
        expr: >-
          max by (cluster, namespace) (etcd_mvcc_db_total_size_in_use_in_bytes{job="rallypoint"}
          / (etcd_server_quota_backend_bytes{job="rallypoint"} > 0)) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The keys use {{ $value | humanizePercentage }} of the quota."
          description: Compact, delete keys, or raise --quota-backend-bytes. The console shows what takes the space.

      - alert: RallypointQuotaFull
        expr: max by (cluster, namespace) (rallypoint_alarm{job="rallypoint", type="NOSPACE"}) == 1
        labels: {severity: critical}
        annotations:
          summary: The quota or a disk is full, so puts and lease grants fail.
          description: Run `rallypoint doctor`, which says what is full. Compact, delete keys, or raise --quota-backend-bytes. See docs/operations/full-disk.md.

      - alert: RallypointPrefixQuotaAlmostFull
        expr: >-
          max by (cluster, namespace, prefix, resource) (rallypoint_quota_used{job="rallypoint"}
          / (rallypoint_quota_limit{job="rallypoint"} > 0)) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.prefix }} uses {{ $value | humanizePercentage }} of its quota for {{ $labels.resource }}."
          description: Delete data under the prefix and compact, or raise the quota. See docs/operations/quotas.md.

      - alert: RallypointCapacityAlmostFull
        expr: >-
          max by (cluster, namespace, resource) (rallypoint_capacity_used{job="rallypoint", resource!="v3_bytes"}
          / rallypoint_capacity_limit{job="rallypoint"}) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster uses {{ $value | humanizePercentage }} of its limit for {{ $labels.resource }}."
          description: Run `rallypoint quota list`, and delete data. See docs/operations/quotas.md.

      - alert: RallypointCorrupt
        expr: max by (cluster, namespace) (rallypoint_alarm{job="rallypoint", type="CORRUPT"}) == 1
        labels: {severity: critical}
        annotations:
          summary: The members' states differ, and no majority agrees.
          description: Save a snapshot of each member and report the fault.

      - alert: RallypointReleasesDisagree
        expr: max by (cluster, namespace) (rallypoint_state_differs{job="rallypoint"}) == 1
        labels: {severity: warning}
        annotations:
          summary: Members of different releases have different data.
          description: Save a backup and finish the upgrade.

      - alert: RallypointConnectionsRefused
        expr: increase(rallypoint_http_connections_refused_total{job="rallypoint"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.instance }} refuses connections."
          description: Raise `ulimit -n` or --max-client-connections, or spread the clients over the members.

      - alert: RallypointTlsHandshakesFail
        expr: increase(rallypoint_tls_failures_total{job="rallypoint"}[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "TLS handshakes with {{ $labels.instance }} fail."
          description: Check for expired certificates. The member's log has the cause.

      # cert-manager renews a certificate of 90 days when 30 are left.
      - alert: RallypointCertificateExpiresSoon
        expr: (rallypoint_certificate_expiry_timestamp_seconds{job="rallypoint"} - time()) / 86400 < 21
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of the {{ $labels.use }} of {{ $labels.instance }} has less than 21 days left."
          description: Replace the file with a renewed certificate. The member reloads it by itself. See docs/operations/tls.md.

      - alert: RallypointCertificateExpiresNow
        expr: (rallypoint_certificate_expiry_timestamp_seconds{job="rallypoint"} - time()) / 86400 < 2
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The certificate of the {{ $labels.use }} of {{ $labels.instance }} expires within two days, or has expired."
          description: Replace the file with a renewed certificate, because new connections fail without one. See docs/operations/tls.md.

      - alert: RallypointDataCheckLate
        expr: (time() - rallypoint_state_checked_timestamp_seconds{job="rallypoint"}) / 86400 > 2
        labels: {severity: warning}
        annotations:
          summary: "The daily check of the stored data of {{ $labels.instance }} does not finish."
          description: The member's log says why.

      - alert: RallypointBackupLate
        expr: min by (cluster, namespace) (rallypoint_backup_age_seconds{job="rallypoint"} / rallypoint_backup_interval_seconds{job="rallypoint"}) > 2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: No member has a backup from the last two intervals.
          description: The members' logs say why scheduled backups fail.

  - name: rallypoint-jobs
    rules:
      - alert: RallypointJobCrashLoop
        expr: max by (cluster, namespace, run) (rallypoint_job_needs_attention{job="rallypoint", status="failing"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Job {{ $labels.run }} is in a crash loop."
          description: The console and `rallypoint job show` have the exception. Fix its cause, or cancel the job.

      - alert: RallypointJobFailed
        expr: max by (cluster, namespace, run) (rallypoint_job_needs_attention{job="rallypoint", status="failed"}) == 1
        labels: {severity: warning}
        annotations:
          summary: "Job {{ $labels.run }} has failed."
          description: The console and `rallypoint job show` have the cause. The alert ends after an hour, or when the job is launched again.

      - alert: RallypointJobWaits
        expr: max by (cluster, namespace, run) (rallypoint_job_state{job="rallypoint", state=~"forming|restarting"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Job {{ $labels.run }} has waited for its nodes for 15 minutes."
          description: The console and `rallypoint job show` say what it waits for.

      - alert: RallypointJobStalled
        expr: min by (cluster, namespace, run) (rallypoint_job_stalled{job="rallypoint"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Workers of job {{ $labels.run }} have made no step for much longer than usual."
          description: The console and `rallypoint job show` name the workers that stand still.

      - alert: RallypointJobRestartsOften
        expr: max by (cluster, namespace, run) (increase(rallypoint_job_restarts_total{job="rallypoint"}[1h])) > 3.5
        labels: {severity: warning}
        annotations:
          summary: "Job {{ $labels.run }} has restarted more than three times in an hour."
          description: The console names the cause of each restart, and the nodes that also broke other jobs.

      - alert: RallypointJobSlow
        expr: max by (cluster, namespace, run) (rallypoint_job_slow{job="rallypoint"}) == 1
        for: 15m
        labels: {severity: info}
        annotations:
          summary: "Job {{ $labels.run }} has a straggler, or runs at less than half of its usual rate."
          description: The console and `rallypoint job show` compare the rates, or name the straggler.

      - alert: RallypointJobLowGoodput
        expr: max by (cluster, namespace, run) (rallypoint_job_goodput_ratio{job="rallypoint"}) < 0.8
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "At most {{ $value | humanizePercentage }} of the time of job {{ $labels.run }} was useful."
          description: The console splits the lost time. If most of it is repeated steps, save checkpoints more often. If it is pauses, check the data loader, checkpoints and evaluations.

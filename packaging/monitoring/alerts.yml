# Alert rules for Prometheus. They take one scrape job for one cluster.
groups:
  - name: muster
    rules:
      - alert: MusterCriticalIssue
        expr: max by (job, kind) (muster_issues{severity="critical"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The cluster has an issue of the kind {{ $labels.kind }}"
          description: "muster status tells what it is, and the command that mends it."
      - alert: MusterIssue
        expr: max by (job, kind) (muster_issues{severity="warning"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The cluster has an issue of the kind {{ $labels.kind }}"
          description: "muster status tells what it is, and the command that mends it."
      - alert: MusterAgentDown
        expr: up == 0 and on (job, instance) last_over_time(muster_build_info[1d])
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The agent at {{ $labels.instance }} does not answer"
          description: "Look at systemctl status muster on that host."
      - alert: MusterWritesRefused
        expr: muster_registry_writable == 0 and on (job, instance) muster_bootstrap_state{state="completed"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses writes"
          description: "muster status names the missing voters or the full disk."
      - alert: MusterDiskFull
        expr: muster_registry_disk_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no room for the log"
          description: "Free room in its data folder; it goes on by itself."
      - alert: MusterHalted
        expr: muster_registry_halted == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The registry stands still on {{ $labels.instance }}"
          description: "muster status on that host says why."
      - alert: MusterQuarantined
        expr: muster_registry_quarantined == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The damaged copy on {{ $labels.instance }} is still not replaced"
          description: "Its log says why: journalctl -u muster."
      - alert: MusterStaleReads
        expr: muster_registry_age_seconds > 10
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} serves an old copy"
          description: "Check its network to the voters; muster members shows whom it hears."
      - alert: MusterClusterSplit
        expr: max by (job) (muster_cluster_split) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The cluster lives twice"
          description: "Choose a side, and run muster cluster yield on the other."
      - alert: MusterHostFailed
        expr: max by (job) (muster_members_failed) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A host has failed"
          description: "muster members names it; bring it back, replace it or remove it."
      - alert: MusterLeaderFlapping
        expr: max by (job) (changes(muster_registry_term[15m])) > 3
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The leader changes again and again"
          description: "Look for a slow disk or network among the voters."
      - alert: MusterSlowDisk
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(muster_store_fsync_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} syncs slowly"
          description: "Take other load off that disk, or move the data folder."
      - alert: MusterSlowCommits
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(muster_registry_commit_duration_seconds_bucket{outcome="done"}[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Writes through {{ $labels.instance }} are slow"
          description: "Look at the disks of the voters and the round trips between them."
      - alert: MusterOverloaded
        expr: muster_event_loop_delay_seconds > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The agent at {{ $labels.instance }} gets too little processor time"
          description: "Take load off that host."
      - alert: MusterInternalErrors
        expr: sum by (job, instance) (increase(muster_http_requests_total{status="500"}[10m])) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} answers with status 500"
          description: "Look for the incident in its log, and report it."
      - alert: MusterClockOff
        expr: max by (job, host) (muster_peer_clock_alarm) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.host }} differs from that of another host"
          description: "Synchronise the clocks."
      - alert: MusterCertificateExpires
        expr: muster_api_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within a week"
          description: "Replace it, then run systemctl reload muster."
      - alert: MusterBackupOld
        expr: time() - muster_backup_last_success_timestamp_seconds > 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has had no complete backup of the registry for a day"
          description: "muster status on that host says why."
      - alert: MusterDatabaseDown
        expr: muster_database_up == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A copy of the database {{ $labels.database }} on {{ $labels.instance }} does not answer"
          description: "muster databases says why."
      - alert: MusterDatabaseWithoutMaster
        expr: max by (job, database) (muster_database_up{database!=""}) unless max by (job, database) (muster_database_takes_writes) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No copy of the database {{ $labels.database }} takes writes"
          description: "muster databases says why."
      - alert: MusterDatabaseBackupLate
        expr: max by (job, replicaset) (muster_database_backup_late) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The replica set {{ $labels.replicaset }} has no recent backup"
          description: "muster databases backups says why."
      - alert: MusterInstancesFailed
        expr: max by (job, state) (muster_instances{state=~"failed|host_down"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Instances are not as they are wanted ({{ $labels.state }})"
          description: "muster instances names them."
      - alert: MusterServiceDown
        expr: muster_service_up == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The service {{ $labels.name }} on {{ $labels.instance }} fails its check"
          description: "muster services shows what the check said."

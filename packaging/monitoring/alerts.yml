# Alert rules for Prometheus. They assume one scrape job per cluster.
groups:
  - name: muster
    rules:
      # Marks the scrape jobs of muster. A dead cluster exports nothing, so the mark renews itself while its job has targets.
      - record: job:muster:scraped
        expr: group by (job) (muster_build_info or up{job="muster"} or (last_over_time(job:muster:scraped[7d]) and on (job) up))
      # A host that has left the cluster may still respond, and does not count.
      - alert: MusterClusterDown
        expr: job:muster:scraped and on (job) up == 0 unless on (job) (up == 1 unless on (job, instance) muster_bootstrap_state{state="completed"} == 0)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No host of the cluster {{ $labels.job }} is responding"
          description: "Check the hosts' power and network, and the errors on Prometheus's page of targets. If the cluster is gone on purpose, remove its scrape job."
      - alert: MusterCriticalIssue
        expr: max by (job, kind) (muster_issues{severity="critical"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The cluster has an issue of kind {{ $labels.kind }}"
          description: "Run `muster status` to see the issue and the command that fixes it."
      - alert: MusterIssue
        expr: max by (job, kind) (muster_issues{severity="warning"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The cluster has an issue of kind {{ $labels.kind }}"
          description: "Run `muster status` to see the issue and the command that fixes it."
      - alert: MusterAgentDown
        expr: up == 0 and on (job, instance) last_over_time(muster_build_info[1d])
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The agent at {{ $labels.instance }} is not responding"
          description: "Run `systemctl status muster` on that host."
      - alert: MusterWritesRefused
        expr: muster_registry_writable == 0 and on (job, instance) muster_bootstrap_state{state="completed"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses registry writes"
          description: "Run `muster status` to see which voters are missing or which disk is full."
      - alert: MusterDiskFull
        expr: muster_registry_disk_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no free space for the registry log"
          description: "Free up space in the agent's data directory. The agent then resumes automatically."
      - alert: MusterHalted
        expr: muster_registry_halted == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The registry is halted on {{ $labels.instance }}"
          description: "Run `muster status` on that host to see the cause."
      - alert: MusterQuarantined
        expr: muster_registry_quarantined == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The damaged copy of the registry on {{ $labels.instance }} has not been replaced yet"
          description: "Run `journalctl -u muster` on that host to see the cause."
      - alert: MusterStaleReads
        expr: muster_registry_age_seconds > 10
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} serves a stale copy of the registry"
          description: "Check the network between that host and the voters. Run `muster members` there to see which hosts are reachable."
      - alert: MusterClusterSplit
        expr: max by (job) (muster_cluster_split) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Split brain: two incarnations of the cluster are running"
          description: "Choose the side to keep, then run `muster cluster yield` on the other side."
      - alert: MusterHostFailed
        expr: max by (job) (muster_members_failed) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A host has failed"
          description: "Run `muster members` to find the failed host, then restart, replace or remove it."
      - alert: MusterLeaderFlapping
        expr: max by (job) (changes(muster_registry_term[15m])) > 3
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The cluster leader is flapping"
          description: "Check the voters for a slow disk or network."
      - alert: MusterSlowDisk
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(muster_store_fsync_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Disk fsync is slow on {{ $labels.instance }}"
          description: "Reduce other load on that disk, or move the agent's data directory."
      - alert: MusterSlowCommits
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(muster_registry_commit_duration_seconds_bucket{outcome="done"}[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Registry writes through {{ $labels.instance }} are slow"
          description: "Check the voters' disks and the network latency between the voters."
      - alert: MusterOverloaded
        expr: muster_event_loop_delay_seconds > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The agent at {{ $labels.instance }} gets too little CPU time"
          description: "Reduce the load on that host."
      - alert: MusterInternalErrors
        expr: sum by (job, instance) (increase(muster_http_requests_total{status="500"}[10m])) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is returning HTTP 500 errors"
          description: "Find the incident in the agent's log, and report it as a bug."
      - alert: MusterClockOff
        expr: max by (job, host) (muster_peer_clock_alarm) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.host }} differs from that of another host"
          description: "Synchronize the hosts' clocks, for example with NTP."
      - alert: MusterCertificateExpires
        expr: muster_api_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within a week"
          description: "Replace the API certificate, then run `systemctl reload muster`."
      - alert: MusterBackupOld
        expr: time() - muster_backup_last_success_timestamp_seconds > 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has had no complete backup of the registry for a day"
          description: "Run `muster status` on that host to see the cause."
      - alert: MusterDatabaseDown
        expr: muster_database_up == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The replica of database {{ $labels.database }} on {{ $labels.instance }} is not responding"
          description: "Run `muster databases` to see the cause."
      - alert: MusterDatabaseWithoutMaster
        expr: max by (job, database) (muster_database_up{database!=""}) unless max by (job, database) (muster_database_takes_writes) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Database {{ $labels.database }} has no writable primary"
          description: "Run `muster databases` to see the cause."
      - alert: MusterDatabaseBackupLate
        expr: max by (job, replicaset) (muster_database_backup_late) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The replica set {{ $labels.replicaset }} has no recent backup"
          description: "Run `muster databases backups` to see the cause."
      - alert: MusterInstancesFailed
        expr: max by (job, state) (muster_instances{state=~"failed|host_down"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Instances are not in their desired state ({{ $labels.state }})"
          description: "Run `muster instances` to see which instances are affected."
      # A resync is no issue in `muster status`, so MusterIssue does not notice one that never ends.
      - alert: MusterVolumeResyncSlow
        expr: max by (job) (muster_volumes{state="syncing"}) > 0
        for: 20m
        labels: { severity: warning }
        annotations:
          summary: "Volumes have had only one current copy for 20 minutes"
          description: "Run `muster volumes` to see which replicas are behind, and how far their resyncs are."
      - alert: MusterServiceDown
        expr: muster_service_up == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The service {{ $labels.name }} on {{ $labels.instance }} is failing its health check"
          description: "Run `muster services` to see the output of the health check."

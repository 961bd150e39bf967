# Alert rules for Prometheus: `rule_files: [alerts.yaml]`. Scrape every master, so metrics survive a failover.
groups:
  - name: titan
    rules:
      - alert: TitanWithoutLeader
        expr: sum(titan_raft_is_leader) < 1 or absent(titan_raft_is_leader)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader and cannot start jobs or accept writes.
          remedy: A quorum of masters must be running and connected. See `titan doctor`.
      - alert: TitanMasterDown
        expr: max(titan_raft_peers_up) + 1 < max(titan_raft_voters)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A master is down; fault tolerance is reduced.
          remedy: Start it with its data, or replace it (docs/operate/deployment.md).
      - alert: TitanRunsFail
        # increase() misses the value that a series starts with. The second term finds new series,
        # the third those that reappear after a master has restarted.
        expr: |
          max by (pipeline) (
            increase(titan_runs_ended_total{state="FAILED"}[1h]) > 0
            or (titan_runs_ended_total{state="FAILED"} unless titan_runs_ended_total offset 1h)
            or max_over_time((
              (titan_runs_ended_total{state="FAILED"} unless titan_runs_ended_total offset 1m)
                and on (instance) titan_raft_term offset 1m
            )[1h:1m])
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.pipeline }}: runs are failing."
          remedy: "`titan runs --pipeline {{ $labels.pipeline }} --state FAILED`, then `titan logs`."
      - alert: TitanJobsWait
        expr: |
          max(titan_jobs{state="PENDING"}) > 0
            and on () (max(titan_slots{state="busy"}) + max(titan_slots{state="free"})) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Jobs are pending and no worker is online.
          remedy: "`titan workers`, and `titan why JOB` for one of them."
      - alert: TitanAttemptsAreLost
        expr: |
          max(
            (titan_attempts_revoked_total{cause="lost"} unless titan_attempts_revoked_total offset 15m)
            or increase(titan_attempts_revoked_total{cause="lost"}[15m])
          ) > 10
        labels: {severity: warning}
        annotations:
          summary: Workers are being lost and their jobs rescheduled.
          remedy: "`titan workers` shows which are lost. Check their memory and network."
      - alert: TitanCommitsAreSlow
        expr: histogram_quantile(0.95, sum by (le) (rate(titan_commit_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p95 commit latency is above 500 ms.
          remedy: "`titan doctor` on the masters shows slow disks and networks."
      - alert: TitanStorageBudgetNearlyUsed
        expr: max by (namespace, resource) (titan_storage_used_bytes / titan_storage_budget_bytes) > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.namespace `The cluster` }} uses over 80% of its {{ $labels.resource }} budget."
          remedy: "`titan cluster storage` shows what uses it."
      - alert: TitanTriggersFail
        expr: max(titan_triggers_failing) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A trigger cannot receive events or start runs.
          remedy: "`titan doctor` shows the trigger and its error."
      - alert: TitanChannelsFail
        expr: max(titan_channels_failing) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Notifications are not being delivered.
          remedy: "`titan doctor` shows the channel and its error."
      - alert: TitanObjectStorageFails
        expr: max(titan_object_stores_failing) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Object storage is unavailable.
          remedy: "`titan cluster storage locations` reports the error."
      - alert: TitanBackupsFail
        expr: |
          max by (to) (titan_backup_failures) > 0
            or time() - max by (to) (titan_backup_next_seconds) > 7200
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Backups to {{ $labels.to }} are failing or overdue."
          remedy: "`titan cluster backups get` reports the error."

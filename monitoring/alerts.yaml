# Alert rules for Prometheus: `rule_files: [alerts.yaml]`. Scrape every master, so that one is always asked.
groups:
  - name: titan
    rules:
      - alert: TitanWithoutLeader
        expr: sum(titan_raft_is_leader) < 1 or absent(titan_raft_is_leader)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No master leads, so nothing starts and nothing is accepted.
          remedy: A majority of the masters has to run and to reach one another. See `titan doctor`.
      - alert: TitanMasterDown
        expr: max(titan_raft_peers_up) + 1 < max(titan_raft_voters)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A master is down; the cluster survives one fewer failure than it should.
          remedy: Start it with its data, or replace it (docs/operations.md).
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
          summary: "{{ $labels.pipeline }}: runs fail."
          remedy: "`titan runs --name {{ $labels.pipeline }} --state FAILED`, then `titan logs`."
      - alert: TitanJobsWait
        expr: |
          max(titan_jobs{state="PENDING"}) > 0
            and on () (max(titan_slots{state="busy"}) + max(titan_slots{state="free"})) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Jobs wait and no worker is online.
          remedy: "`titan workers`, and `titan why JOB` for one of them."
      - alert: TitanAttemptsAreLost
        expr: |
          max(
            (titan_attempts_revoked_total{cause="lost"} unless titan_attempts_revoked_total offset 15m)
            or increase(titan_attempts_revoked_total{cause="lost"}[15m])
          ) > 10
        labels: {severity: warning}
        annotations:
          summary: Workers disappear with their jobs, which start again elsewhere.
          remedy: "`titan workers` shows which are lost. Look at their memory and network."
      - alert: TitanCommitsAreSlow
        expr: histogram_quantile(0.95, sum by (le) (rate(titan_commit_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The leader needs more than half a second for a change.
          remedy: "`titan doctor` on the masters shows slow disks and networks."
      - alert: TitanStorageBudgetNearlyUsed
        expr: max by (namespace, resource) (titan_storage_used_bytes / titan_storage_budget_bytes) > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.namespace `The cluster` }} uses over 80% of its {{ $labels.resource }} budget."
          remedy: "`titan storage` shows what uses it."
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
      - alert: TitanBackupsFail
        expr: |
          max by (to) (titan_backup_failures) > 0
            or time() - max by (to) (titan_backup_next_seconds) > 7200
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "No backup arrives in {{ $labels.to }}."
          remedy: "`titan cluster backups show` says why."

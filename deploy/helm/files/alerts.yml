# Alert rules for Prometheus, for one cluster. Durations fit the default settings; raise them with longer leases.
# `keep_firing_for` needs Prometheus 2.42. It bridges the election of a Raft leader, which measures again from zero.
groups:
  - name: tenure
    rules:
      - alert: TenureAllNodesDown
        expr: absent(tenure_raft_leader)
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Prometheus receives metrics from no coordinator."
          next: Run `tenure cluster`. Start the nodes, or fix the scrape configuration.
      - alert: TenureNodeDown
        expr: max by (node_id) (tenure_node_unreachable) > 0
        for: 2m
        keep_firing_for: 2m
        labels: {severity: page}
        annotations:
          summary: "The Raft leader cannot reach node {{ $labels.node_id }}."
          next: Run `tenure cluster`, then start or replace the node.
      - alert: TenureNoRaftLeader
        expr: sum(tenure_raft_leader) < 1
        for: 10s
        labels: {severity: page}
        annotations:
          summary: No coordinator leads. No partition can move, and only continuing members keep processing.
          next: Run `tenure cluster` and start the nodes that are down.
      - alert: TenureNodeWithoutMajority
        expr: tenure_majority == 0
        for: 30s
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot reach a majority of the nodes."
          next: Check its network and the other nodes.
      - alert: TenurePartitionsUnowned
        expr: max by (group) (tenure_group_unowned_partitions) > 0 and max by (group) (tenure_group_members) > 0
        for: 1m
        keep_firing_for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.group }} have no owner."
          next: Run `tenure why {{ $labels.group }}`, which names the cause and the next step.
      - alert: TenurePartitionsStalled
        expr: max by (group) (tenure_group_stalled_partitions) > 0
        for: 1m
        keep_firing_for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.group }} are owned and do not advance."
          next: Run `tenure why {{ $labels.group }}`, and check the handler that it names.
      # A group without members pages if records are known to wait, or in the hour after its last member.
      # The maximum over time bridges the election of a Raft leader, which measures again from zero.
      - alert: TenureNoProgress
        expr: >-
          max by (group) (max_over_time(tenure_group_no_progress_seconds[30s])) > 30
          and (max by (group) (max_over_time(tenure_group_members[1h])) > 0 or max by (group) (tenure_group_lag_records) > 0)
        for: 1m
        keep_firing_for: 2m
        labels: {severity: page}
        annotations:
          summary: "A partition of {{ $labels.group }} has committed nothing for {{ $value | humanizeDuration }}."
          next: Run `tenure why {{ $labels.group }}`, which names the cause and the next step.
      - alert: TenureUnfencedWrites
        expr: max by (group) (max_over_time(tenure_group_unfenced_attempts[10m])) > 0
        labels: {severity: page}
        annotations:
          summary: "A handler of {{ $labels.group }} ended its transaction, so rows may have committed outside the fence."
          next: Run `tenure why {{ $labels.group }}`, which names the record, and check it for duplicate effects.
      - alert: TenureDeadLetters
        expr: max by (group) (max_over_time(tenure_group_dead_letters_per_minute[10m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "Records of {{ $labels.group }} became dead letters, up to {{ $value }} per minute."
          next: Run `tenure describe {{ $labels.group }}`, which shows the last reason.
      - alert: TenureLettersStored
        expr: max by (group) (last_over_time(tenure_group_stored_letters[10m])) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "About {{ $value }} dead letters of {{ $labels.group }} wait."
          next: Run `tenure letters list {{ $labels.group }}`, and retry or discard them.
      - alert: TenureLettersExpiring
        expr: min by (group) (last_over_time(tenure_group_stored_letters_expiry_seconds[2m])) < 86400
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "Kafka may remove a dead letter of {{ $labels.group }} in {{ $value | humanizeDuration }}."
          next: Run `tenure letters list {{ $labels.group }}`, and retry or discard the letters, or raise the topic's retention.
      - alert: TenureLettersRemoved
        expr: max by (group) (last_over_time(tenure_group_removed_letters[10m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "Kafka has removed up to {{ $value }} open dead letters of {{ $labels.group }}."
          next: Run `tenure why {{ $labels.group }}`.
      - alert: TenureDeadLetterFlood
        expr: max by (group) (tenure_group_dead_letters_per_minute) >= 100
        for: 2m
        keep_firing_for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} records of {{ $labels.group }} become dead letters per minute."
          next: Run `tenure why {{ $labels.group }}`, which shows the last reason.
      - alert: TenureDeferralFlood
        expr: >-
          max by (group) (tenure_group_deferrals_per_minute) >= 100
          and max by (group) (tenure_group_deferrals_per_minute) >= 2 * max by (group) (tenure_group_handled_per_minute)
        for: 2m
        keep_firing_for: 2m
        labels: {severity: page}
        annotations:
          summary: "Handlers of {{ $labels.group }} defer {{ $value }} records per minute, and handle few or none."
          next: Run `tenure why {{ $labels.group }}`, which shows the last reason.
      - alert: TenureRowsOverdue
        expr: max by (group) (tenure_group_outbox_rows{state="overdue"}) > 0 or max by (group) (tenure_group_deferred_rows{state="overdue"}) > 0
        for: 2m
        keep_firing_for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} outbox or deferred rows of {{ $labels.group }} are overdue."
          next: Run `tenure why {{ $labels.group }}`, which shows the last error.
      - alert: TenureNodeProblem
        expr: max by (node_id, problem) (tenure_node_problem{problem!~"access_rejected|certificate_expiring"}) > 0
        for: 2m
        keep_firing_for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "Node {{ $labels.node_id }}: {{ $labels.problem }}."
          next: Run `tenure cluster`, which names the cause and the next step.
      # Without the label `problem`, so that a change of the problem does not restart the timer.
      - alert: TenureGroupProblem
        expr: max by (group) (tenure_group_problem) > 0
        for: 2m
        keep_firing_for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.group }} has a problem."
          next: Run `tenure why {{ $labels.group }}`, which names the cause and the next step.
      - alert: TenureMemberFailing
        # The range covers the retests between two drains.
        expr: max by (group) (max_over_time(tenure_group_failing_members[5m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "A member of {{ $labels.group }} does clearly worse than others. If it is new, its rollout has halted."
          next: Run `tenure why {{ $labels.group }}`, which names the member and its labels.
      - alert: TenureGroupHalted
        expr: max by (group) (tenure_group_halted) > 0
        keep_firing_for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.group }} was halted and waits for an operator."
          next: Check `tenure describe {{ $labels.group }}`, then `tenure resume {{ $labels.group }} --reason TEXT`.
      - alert: TenureGroupBehind
        expr: max by (group) (tenure_group_lag_seconds) > 300
        for: 5m
        keep_firing_for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.group }} is {{ $value | humanizeDuration }} behind."
          next: Run `tenure partitions {{ $labels.group }}` to see where, and `tenure why {{ $labels.group }}`.
      - alert: TenureLagOld
        expr: max by (group) (tenure_group_lag_age_seconds) > 60
        for: 5m
        keep_firing_for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "The lag of {{ $labels.group }} is {{ $value | humanizeDuration }} old."
          next: Check the log of `tenure report-lag`, or start it.
      - alert: TenureCommitsSlow
        expr: histogram_quantile(0.99, sum by (le) (rate(tenure_call_duration_seconds_bucket{method="Offsets/Commit"}[5m]))) > 0.25
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: One commit of offsets in a hundred takes longer than {{ $value }} s.
          next: Check the disks of the coordinators and the network between them.
      - alert: TenureDiskNearlyFull
        expr: tenure_disk_free_bytes < 2e9
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B left."
          next: Free space for its data directory.
      - alert: TenureGroupEmpty
        expr: max by (group) (tenure_group_members) == 0 and max by (group) (max_over_time(tenure_group_members[1h])) > 0 and max by (group) (tenure_group_unowned_partitions) > 0
        for: 5m
        keep_firing_for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "All members of {{ $labels.group }} are gone."
          next: Start its consumers, or pause the group if they were stopped on purpose.
      - alert: TenureSinkWritesFenced
        expr: sum by (group) (increase(tenure_group_fenced_sink_writes_total[10m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "A sink refused writes by a stale owner in {{ $labels.group }}."
          next: Find the member in the ownership timeline of the web UI, and check why it outlived its lease.
      - alert: TenureCommitsFenced
        expr: sum by (group) (increase(tenure_group_fenced_commits_total[10m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "The coordinator refused offset commits by a stale owner in {{ $labels.group }}."
          next: Find the member in the ownership timeline of the web UI, and check unfenced sinks for duplicates.
      - alert: TenureLeasesExpiring
        expr: sum by (group) (increase(tenure_group_expired_leases_total[15m])) > 3
        labels: {severity: ticket}
        annotations:
          summary: "Leases in {{ $labels.group }} keep expiring."
          next: Run `tenure history {{ $labels.group }}`, and check those members for crashes, pauses and network faults.
      - alert: TenureFrequentMoves
        expr: sum by (group) (increase(tenure_group_moves_total[15m])) > 3 * max by (group) (tenure_group_partitions)
        for: 20m
        labels: {severity: ticket}
        annotations:
          summary: "The partitions of {{ $labels.group }} keep changing owners."
          next: Run `tenure history {{ $labels.group }}` to see why their grants end.
      - alert: TenureMovesSlow
        expr: histogram_quantile(0.9, sum by (le) (rate(tenure_move_duration_seconds_bucket[15m]))) > 10
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "One move in ten takes longer than {{ $value | humanizeDuration }}."
          next: Run `tenure why`, and check how long handlers take to stop and sinks to register an epoch.
      - alert: TenureCertificateExpiring
        expr: tenure_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          next: Issue a new certificate. The node reloads it automatically.
      - alert: TenureAccessFileRejected
        expr: tenure_access_errors > 0
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} found errors in its access or TLS files, so a change may not be in effect."
          next: Run `tenure cluster` as an admin, and correct the file that it names.
      - alert: TenureBackupOld
        expr: time() - max(tenure_last_backup_timestamp_seconds) > 26 * 3600
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "The last backup is {{ $value | humanizeDuration }} old."
          next: Check the job that runs `tenure cluster backup`.
      - alert: TenureNoBackup
        expr: max(tenure_nodes) unless max(tenure_last_backup_timestamp_seconds)
        for: 26h
        labels: {severity: ticket}
        annotations:
          summary: "No node has ever sent a backup."
          next: Schedule `tenure cluster backup`.

# Input for `promtool test rules`. Unless noted, no alert fires at minute 30, and exactly one at minute 60.
rule_files: [../../../docs/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - name: all nodes down
    interval: 1m
    input_series:
      - {series: 'tenure_raft_leader{instance="a"}', values: 1x30 stale}
      - {series: 'tenure_raft_leader{instance="b"}', values: 0x30 stale}
      - {series: 'tenure_raft_leader{instance="c"}', values: 0x30 stale}
    promql_expr_test:
      - &silent
        expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: []
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureAllNodesDown"}', value: 1}]}

  - name: one node down
    interval: 1m
    input_series:
      - &leader {series: 'tenure_raft_leader{instance="a"}', values: 1x1700}
      - {series: 'tenure_raft_leader{instance="b"}', values: 0x60}
      - {series: 'tenure_raft_leader{instance="c"}', values: 0x30 stale}
      - {series: 'tenure_node_unreachable{node_id="2"}', values: 0x29 1 0x30}
      - {series: 'tenure_node_unreachable{node_id="3"}', values: 0x30 1x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureNodeDown"}', value: 1}]}

  - name: no leader
    interval: 1m
    input_series:
      - {series: 'tenure_raft_leader{instance="a"}', values: 1x30 0x30}
      - {series: 'tenure_raft_leader{instance="b"}', values: 0x60}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureNoRaftLeader"}', value: 1}]}

  - name: isolated node
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_majority', values: 1x30 0x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureNodeWithoutMajority"}', value: 1}]}

  - name: unowned partitions
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_members{group="billing"}', values: 2x60}
      - {series: 'tenure_group_unowned_partitions{group="billing"}', values: 0x30 3x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenurePartitionsUnowned"}', value: 1}]}

  - name: stalled partitions
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_stalled_partitions{group="billing"}', values: 0x30 1x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenurePartitionsStalled"}', value: 1}]}

  - name: page that outlasts a change of the leader at minute 31, and ends after its fault
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_stalled_partitions{group="billing",instance="a"}', values: 1x30 stale}
      - {series: 'tenure_group_stalled_partitions{group="billing",instance="b"}', values: _x32 0 1x10 0x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 31m, exp_samples: &stalled [{labels: '{alertname="TenurePartitionsStalled"}', value: 1}]}
      - {expr: *firing, eval_time: 32m, exp_samples: *stalled}
      - {expr: *firing, eval_time: 33m, exp_samples: *stalled}
      - {expr: *firing, eval_time: 50m, exp_samples: []}

  - name: growing lag
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_problem{group="billing",problem=""}', values: 0x30 stale}
      - {series: 'tenure_group_problem{group="billing",problem="lagging"}', values: _x31 1x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureGroupProblem"}', value: 1}]}

  - name: problem that changes every minute
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_problem{group="billing",problem="stalled"}', values: _x31 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale}
      - {series: 'tenure_group_problem{group="billing",problem="lagging"}', values: _x31 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureGroupProblem"}', value: 1}]}

  - name: no progress, beside a group that was abandoned long ago
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_members{group="billing"}', values: 2x60}
      - {series: 'tenure_group_no_progress_seconds{group="billing"}', values: 0x30 60+60x30}
      - {series: 'tenure_group_members{group="old"}', values: 0x60}
      - {series: 'tenure_group_no_progress_seconds{group="old"}', values: 90000+60x60}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureNoProgress"}', value: 1}]}

  - name: records that arrive for a group without members
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_members{group="billing"}', values: 0x60}
      - {series: 'tenure_group_no_progress_seconds{group="billing"}', values: 0x30 60+60x30}
      - {series: 'tenure_group_lag_records{group="billing"}', values: 0x30 5x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureNoProgress"}', value: 1}]}

  - name: one unfenced attempt, whose process then exits
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_unfenced_attempts{group="billing"}', values: 0x55 1 0x4}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureUnfencedWrites"}', value: 1}]}

  - name: one dead letter
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_dead_letters_per_minute{group="billing"}', values: 0x55 1 0x4}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureDeadLetters"}', value: 1}]}

  - name: stored letters, whose count is missing during an election
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_stored_letters{group="billing"}', values: 0x40 20x16 stale _x2}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureLettersStored"}', value: 1}]}

  - name: letters in a topic, which near their retention and are then removed
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_stored_letters_expiry_seconds{group="billing"}', values: 88800-60x60}
      - {series: 'tenure_group_removed_letters{group="billing"}', values: 0x50 3x10}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureLettersExpiring"}', value: 1}, {labels: '{alertname="TenureLettersRemoved"}', value: 1}]}

  - name: flood of dead letters
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_dead_letters_per_minute{group="billing"}', values: 0x30 3600x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureDeadLetterFlood"}', value: 1}, {labels: '{alertname="TenureDeadLetters"}', value: 1}]}

  - name: deferrals, at first of each record once and then of all
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_deferrals_per_minute{group="billing"}', values: 1200x60}
      - {series: 'tenure_group_handled_per_minute{group="billing"}', values: 1200x30 0x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureDeferralFlood"}', value: 1}]}

  - name: overdue outbox rows
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_outbox_rows{group="billing",state="pending"}', values: 9x60}
      - {series: 'tenure_group_outbox_rows{group="billing",state="overdue"}', values: 0x30 9x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureRowsOverdue"}', value: 1}]}

  - name: revocation that missed a node
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_node_problem{node_id="3",problem="access_differs"}', values: _x31 1x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureNodeProblem"}', value: 1}]}

  - name: failing member
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_failing_members{group="billing"}', values: 0x30 1x28 0x1}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureMemberFailing"}', value: 1}]}

  - name: halted group
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_halted{group="billing"}', values: 0x30 1x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureGroupHalted"}', value: 1}]}

  - name: old unread records
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_lag_seconds{group="billing"}', values: 20x30 900x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureGroupBehind"}', value: 1}]}

  - name: stopped lag reporter
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_lag_age_seconds{group="billing"}', values: 10x30 70+60x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureLagOld"}', value: 1}]}

  - name: slow commits
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_call_duration_seconds_bucket{method="Offsets/Commit",le="0.25"}', values: 0+100x30 3000+50x30}
      - {series: 'tenure_call_duration_seconds_bucket{method="Offsets/Commit",le="1"}', values: 0+100x60}
      - {series: 'tenure_call_duration_seconds_bucket{method="Offsets/Commit",le="+Inf"}', values: 0+100x60}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureCommitsSlow"}', value: 1}]}

  - name: full disk
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_disk_free_bytes', values: 50e9x30 1e9x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureDiskNearlyFull"}', value: 1}]}

  - name: all members gone
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_members{group="billing"}', values: 2x30 0x30}
      - {series: 'tenure_group_unowned_partitions{group="billing"}', values: 0x30 4x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureGroupEmpty"}', value: 1}]}

  - name: one refused sink write
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_fenced_sink_writes_total{group="billing"}', values: 7x55 8x5}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureSinkWritesFenced"}', value: 1}]}

  - name: one refused commit
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_fenced_commits_total{group="billing"}', values: 0x55 1x5}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureCommitsFenced"}', value: 1}]}

  - name: one expired lease, then many
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_expired_leases_total{group="billing"}', values: 0x24 1x5 2+1x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureLeasesExpiring"}', value: 1}]}

  - name: one deployment, then constant moves
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_group_partitions{group="billing"}', values: 10x60}
      - {series: 'tenure_group_moves_total{group="billing"}', values: 0x19 40x10 50+10x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureFrequentMoves"}', value: 1}]}

  - name: slow moves
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_move_duration_seconds_bucket{le="10"}', values: 0+5x30 150x30}
      - {series: 'tenure_move_duration_seconds_bucket{le="30"}', values: 0+5x60}
      - {series: 'tenure_move_duration_seconds_bucket{le="+Inf"}', values: 0+5x60}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureMovesSlow"}', value: 1}]}

  - name: certificate that expires after 14 days and 45 minutes
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_certificate_expiry_timestamp_seconds', values: 1212300x60}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureCertificateExpiring"}', value: 1}]}

  - name: rejected access file
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_access_errors', values: 0x30 1x30}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureAccessFileRejected"}', value: 1}]}

  - name: backup that is 26 hours old at minute 40
    interval: 1m
    input_series:
      - *leader
      - {series: 'tenure_last_backup_timestamp_seconds{instance="a"}', values: -91200x60}
      - {series: 'tenure_last_backup_timestamp_seconds{instance="b"}', values: -900000x60}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="TenureBackupOld"}', value: 1}]}

  - name: first backup after 27 hours
    interval: 1m
    input_series:
      - *leader
      - {series: tenure_nodes, values: 3x1700}
      - {series: tenure_last_backup_timestamp_seconds, values: _x1620 97200x80}
    promql_expr_test:
      - *silent
      - {expr: *firing, eval_time: 1600m, exp_samples: [{labels: '{alertname="TenureNoBackup"}', value: 1}]}
      - {expr: *firing, eval_time: 1640m, exp_samples: []}

# For promtool. The queries of deploy/service/keda.yaml are recorded as `known` and `complete`.
rule_files: [rules.yml]
tests:
  - interval: 1m
    # By minute: all is known; a partition is unknown; the report is old; nothing is known.
    input_series:
      - {series: 'tenure_group_lag_records{group="billing",pod="a"}', values: 0 7 7 stale}
      - {series: 'tenure_group_lag_unknown_partitions{group="billing",pod="a"}', values: 0 1 0 stale}
      - {series: 'tenure_group_lag_age_seconds{group="billing",pod="a"}', values: 2 2 90 stale}
      - {series: 'tenure_group_lag_records{group="other",pod="a"}', values: 9 9 9 9}
      - {series: 'tenure_group_lag_unknown_partitions{group="other",pod="a"}', values: 0 0 0 0}
      - {series: 'tenure_group_lag_age_seconds{group="other",pod="a"}', values: 2 2 2 2}
    promql_expr_test:
      - {eval_time: 0m, expr: complete, exp_samples: [{labels: complete, value: 0}]}
      - {eval_time: 1m, expr: known, exp_samples: [{labels: known, value: 7}]}
      - {eval_time: 1m, expr: complete, exp_samples: []}
      - {eval_time: 2m, expr: complete, exp_samples: []}
      - {eval_time: 3m, expr: known or complete, exp_samples: []}

# Prometheus rules for the metrics of a service's own processes. Use them together with docs/monitoring/alerts.yml.
groups:
  - name: tenure-service
    rules:
      - alert: TenureServiceNotReady
        expr: tenure_consumer_ready == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.group }} has no valid lease, was replaced while cut off, or its login is refused."
          next: Run `tenure cluster`, and check the log and network of that process.
      - alert: TenureServiceWithoutCoordinator
        expr: tenure_consumer_unconfirmed_seconds > 60 and tenure_consumer_ready == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has no coordinator, so the partitions of {{ $labels.group }} cannot move."
          next: Run `tenure cluster`, and check the network of that process. Do not restart it.
      - alert: TenureServiceSinkOutage
        expr: sum by (group) (increase(tenure_consumer_sink_outages_total[2m])) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.group }} repeatedly fails to write to its database."
          next: Run `tenure why {{ $labels.group }}`, which shows the database's error.
      - alert: TenureServiceHandlerFailing
        expr: sum by (group) (increase(tenure_consumer_handler_failures_total[2m])) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "Handlers of {{ $labels.group }} keep failing."
          next: Run `tenure why {{ $labels.group }}`, which shows the error and the offset.
      - alert: TenureServiceDeadLetters
        expr: sum by (group) (increase(tenure_consumer_dead_letters_total[15m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.group }} has stored new dead letters."
          next: Read their reasons in `tenure_dead_letter`, fix the cause, then retry or delete them.

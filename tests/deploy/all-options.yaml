# Values under which every template of the chart renders something.
image: tenure:1
settings: |
  [raft]
  snapshot_log_mib = 32
httpHosts: [tenure.example]
tls: {source: certManager}
clients:
  billing: {role: member, groups: [billing, "invoices-*"]}
revoked: [client/former]
storage: {className: fast}
pod:
  nodeSelector: {pool: system}
backup: {claim: tenure-backup}
lagReporter: {secret: kafka}
monitoring: {serviceMonitor: true, alerts: true, dashboard: true, labels: {release: prometheus}}

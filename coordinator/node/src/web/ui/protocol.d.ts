// The fields of proto/tenure/v1 that the UI reads, as the JSON gateway writes them.

export interface Partition {
  topic_id: string;
  index: number;
}

export interface Label {
  name: string;
  value: string;
}

export interface Lag {
  records: number;
  waiting_ms?: number;
  age_ms: number;
  unknown: number;
}

export interface Diagnosis {
  problem: string;
  cause: string;
  next: string;
  passes: boolean;
  partition: string;
  skip_offset?: number;
  cause_lines: string[];
  next_lines: string[];
}

export interface DeadLetters {
  count: number;
  last_minute: number;
  last_record: string;
  last_reason: string;
  last_ago_ms: number;
}

export interface StoredLetters {
  count: number;
  has_more: boolean;
  age_ms: number;
  is_upper_bound: boolean;
  expires_in_ms?: number;
}

export interface TopicInfo {
  topic: string;
  partition_count: number;
  lag?: Lag;
}

export interface NodeProblem {
  kind: string;
  node: number;
  message: string;
  next: string;
}

export interface GroupSummary {
  group: string;
  members: number;
  partitions: number;
  unowned: number;
  revoking: number;
  paused: number;
  not_advancing?: number;
  keeps_skipped_records?: boolean;
  stored_letters?: StoredLetters;
  health: string;
  dead_letters?: DeadLetters;
  lag?: Lag;
  diagnosis?: Diagnosis;
}

export interface MemberInfo {
  member: string;
  instance_id: string;
  client: string;
  topics: string[];
  ttl_ms: number;
  draining: boolean;
  owned: number;
  joined_at_unix_ms: number;
  lease_remaining_ms?: number;
  labels: { labels: Label[] };
  dead_letters?: DeadLetters;
  lag?: Lag;
  diagnosis?: Diagnosis;
  handler_us?: number;
  rollout?: MemberRollout;
}

export interface MemberRollout {
  is_new: boolean;
  halt: string;
  records: number;
  failures: number;
  setbacks: number;
  last_error: string;
}

export interface PartitionInfo {
  partition: Partition;
  topic: string;
  state: string;
  member: string;
  epoch: number;
  committed?: number;
  finished_count: number;
  position?: number;
  end_offset?: number;
  since_unix_ms: number;
  cause: string;
  error?: string;
  health: string;
  pinned: boolean;
  paused: boolean;
  replaced: boolean;
  lag?: Lag;
  diagnosis?: Diagnosis;
  offset_reset?: {
    request_id: string;
    asked_revision: number;
    actor: string;
    reason: string;
    done: boolean;
    kept: boolean;
    cleared_count: number;
    to: { at?: number; past?: number };
    found?: { from?: number; to: number };
  };
}

export interface Intent {
  kind: "pin" | "pause" | "freeze" | "drain" | "cordon" | "cap" | "fence";
  partition?: Partition;
  topic: string;
  member: string;
  instance_id: string;
  label?: Label;
  actor: string;
  reason: string;
  ends_in_ms?: number;
  most: number;
  yields_to: string;
}

export interface GroupOverview {
  summary: GroupSummary;
  members: MemberInfo[];
  topics: TopicInfo[];
  intents: Intent[];
  revision: number;
}

export interface Operated {
  action: string;
  actor: string;
  reason: string;
  subject: string;
  target: string;
}

export interface Grant {
  member: string;
  epoch: number;
  granted_unix_ms: number;
  first_offset?: number;
  next_offset?: number;
  resumed?: Operated;
  end?: { time_unix_ms: number; cause: string; operated?: Operated; finding?: Finding };
}

export interface FoundPartition {
  info: PartitionInfo;
  grants: Grant[];
  known_from_unix_ms: number;
}

export interface PartitionPage {
  partitions: FoundPartition[];
  total: number;
}

export interface Sample {
  time_unix_ms: number;
  lag_records?: number;
  records_per_second?: number;
  partial: boolean;
}

export interface StaleWrite {
  time_unix_ms: number;
  partition: Partition;
  topic: string;
  member: string;
  epoch: number;
  current_epoch: number;
  by_sink: boolean;
}

export interface GroupActivity {
  group: string;
  samples: Sample[];
  members: { member: string; records_per_second?: number }[];
  refusals: StaleWrite[];
}

export interface Activity {
  groups: GroupActivity[];
  now_unix_ms: number;
  since_unix_ms: number;
}

export interface ClusterNode {
  node: number;
  client_address: string;
  voter: boolean;
  version?: string;
  unreachable?: boolean;
}

export interface ClusterStatus {
  cluster: string;
  node: number;
  leader: number;
  no_majority: boolean;
  nodes: ClusterNode[];
  problems: NodeProblem[];
}

export interface Caller {
  name: string;
  role: string;
}

export interface Change {
  kind: string;
  partition?: Partition;
  topic: string;
  member: string;
  cause: string;
  operated?: Operated;
  finding?: Finding;
}

export interface Finding {
  cause: string;
}

export interface WatchMessage {
  revision?: { revision: number; time_unix_ms: number; changes: Change[]; last_of_revision: boolean };
  compacted?: { list_from: number };
}

export interface OperatorResponse {
  request_id: string;
  index: number;
  confirm: string;
  moves: { partition: Partition; topic: string; from_member: string; to_member: string }[];
  yields: string[];
}

export interface Excerpt {
  /** In base64. */
  data: string;
  size_bytes: number;
}

export interface Letter {
  id: string;
  topic: string;
  partition: number;
  offset: number;
  time_unix_ms: number;
  skipped: boolean;
  reason: string;
  reason_cut: boolean;
  key?: Excerpt;
  value?: Excerpt;
  headers: { name: string; value?: string }[];
  headers_omitted: boolean;
}

export interface ReasonCount {
  reason: string;
  count: number;
  key: string;
}

export interface LetterPage {
  letters: Letter[];
  reasons: ReasonCount[];
  total: number;
  next_page_token: string;
  records_withheld: boolean;
  reasons_withheld: boolean;
  as_of_unix_ms: number;
  topic: string;
}

export interface LetterChange {
  changed: number;
  left: number;
  skipped: number;
  rejected: number;
  repeated: boolean;
  confirm: string;
  topic: string;
}

export type LetterMethod = `Letters/${"Discard" | "Retry"}`;

export type OperatorMethod = `Operator/${"AcceptRelease" | "ChangeIntent" | "Move" | "Rebalance" | "ResetOffsets"}`;

export interface Responses extends Record<OperatorMethod, OperatorResponse>, Record<LetterMethod, LetterChange> {
  "Cluster/Status": ClusterStatus;
  "Letters/List": LetterPage;
  "Letters/Undo": LetterChange;
  "Monitoring/Activity": Activity;
  "Monitoring/DescribeCaller": Caller;
  "Monitoring/SearchPartitions": PartitionPage;
  "Ownership/History": { grants: Grant[]; why: string };
  "Ownership/ListGroups": { groups: GroupSummary[] };
  "Ownership/QueryGroup": { overview: GroupOverview; partitions: PartitionInfo[]; next?: Partition };
}

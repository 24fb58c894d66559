//! The public paths of the released crates. Removing one stops this suite from compiling.
//!
//! Signatures are checked by `tests/compat/semver-checks`.

#![allow(unused_imports, reason = "resolving the paths is the test")]

use tenure::adapter::{Adapter as _, BoxError as _, ErrorClass as _, ServerError as _, Tx as _};
use tenure::mysql::{MysqlSettings as _, MysqlSink as _, Tx as _, sqlx as _};
use tenure::postgres::{
    Combiner as _, CombinerSettings as _, Part as _, PostgresSettings as _, PostgresSink as _,
    Tx as _, tokio_postgres as _,
};
use tenure::postgres_sqlx::{PostgresSettings as _, SqlxSink as _, Tx as _, sqlx as _};
use tenure::prelude::{
    Message as _, Result as _, Service as _, Settings as _, Topic as _, reject as _, tokio as _,
};
use tenure::sqlite::{SqliteSettings as _, SqliteSink as _, Tx as _, rusqlite as _};
use tenure::testing::{AdapterCheck as _, MessageBuilder as _, run_callbacks as _};
use tenure::testing::{Drill as _, Report as _};
use tenure::{Closure as _, Metrics as _, Status as _, closure as _};
use tenure::{
    DeadLetter as _, DeadLetters as _, Error as _, Handler as _, Message as _, NoTx as _,
    Result as _, RetryReport as _, Service as _, Settings as _, Topic as _, Transaction as _,
    kafka as _, reject as _, sdk as _,
};
use tenure::{adapter::DeadpoolTransaction as _, pause as _, prelude::pause as _};
use tenure_coordinator::{
    Node as _, NodeSettings as _, NodeSettingsError as _, StartError as _, codec as _, raft as _,
    recovery as _, replica as _, settings as _,
};
use tenure_identity::{MissingProvider as _, crypto_provider as _};
use tenure_kafka::mock::is_mock as _;
use tenure_kafka::mock::{MockError as _, MockKafka as _};
use tenure_kafka::producer::{NewRecord as _, ProduceError as _, Producer as _};
use tenure_kafka::{
    GroupError as _, KafkaGroup as _, KafkaMirror as _, KafkaSettings as _, KafkaSource as _,
    MIRROR_INTERVAL as _, MIRROR_METADATA as _, SettingsError as _, StartError as _,
};
use tenure_kafka::{
    KafkaPredecessor as _, OAuthToken as _, PropertiesError as _, TokenProvider as _,
};
use tenure_model::limits::PATTERNS_MAX as _;
use tenure_model::limits::{
    CHANGE_HISTORY_MAX as _, ENTRY_COMMANDS_MAX as _, EPOCH_FLOOR_STEP_MAX as _,
    EPOCH_SEEN_AHEAD_MAX as _, ERROR_TEXT_BYTES_MAX as _, GRANT_HISTORY_MAX as _,
    GROUP_GRANT_HISTORY_MAX as _, GROUP_PARTITIONS_MAX as _, GROUPS_MAX as _, INTENTS_MAX as _,
    LABEL_SETS_MAX as _, LABELS_MAX as _, MEMBERS_MAX as _, METADATA_BYTES_MAX as _,
    NAME_BYTES_MAX as _, OPERATION_MOVES_MAX as _, OPERATOR_HISTORY_MAX as _, RACK_SETS_MAX as _,
    RACK_SLACK_MAX as _, REASON_BYTES_MAX as _, REPLICA_RACKS_MAX as _, REQUEST_BYTES_MAX as _,
    REQUEST_PARTITIONS_MAX as _, RETURNING_WITHIN_MS_MAX as _, REWINDS_MAX as _, SECRET_BYTES as _,
    SINK_UNREACHABLE_AFTER as _, SINKS_MAX as _, SUBSCRIPTION_TOPICS_MAX as _, TOMBSTONES_MAX as _,
    TOPIC_PARTITIONS_MAX as _, TOPICS_MAX as _, TTL_MS_MAX as _, TTL_MS_MIN as _,
    WATCH_MESSAGE_CHANGES_MAX as _, WATCH_QUEUE_MAX as _, WEIGHT_MAX as _,
};
use tenure_model::limits::{DRAIN_MS_MAX as _, HANDLER_TIMES_MAX as _, SELECTION_BYTES_MAX as _};
use tenure_model::limits::{HEARTBEATS_PER_SILENCE as _, SILENCE_MS_MIN as _};
use tenure_model::{
    AHEAD_MS_MAX as _, Clock as _, ClusterSettings as _, ClusterTime as _, CommitSequence as _,
    DamagedFence as _, Epoch as _, EpochError as _, ErrorCode as _, FeatureLevel as _,
    FenceRow as _, GroupEpoch as _, GroupId as _, GroupSettings as _, Home as _, Incarnation as _,
    Index as _, InstanceId as _, LabelName as _, LeaseSettings as _, LoadSettings as _,
    LoadUnit as _, ManualClock as _, MemberEpoch as _, MemberId as _, NameError as _,
    NextOffset as _, OffsetError as _, OffsetMove as _, OffsetTarget as _, Partition as _,
    PartitionIndex as _, RACK_LABEL as _, ReplicaRacks as _, RequestId as _, RetryClass as _,
    SecretHash as _, SettingsError as _, SinkSetting as _, StateDigest as _, Takeover as _,
    Term as _, Tick as _, Timestamp as _, TopicId as _, TopicIdError as _, TopicName as _,
    with_name_table as _,
};
use tenure_sdk::Predecessor as _;
use tenure_sdk::consumer::TruncationPolicy as _;
use tenure_sdk::consumer::{
    AcquireStep as _, Backoff as _, Batch as _, BuildError as _, Consumer as _,
    ConsumerBuilder as _, ConsumerError as _, Counters as _, DeadLetter as _, DeadLetterSink as _,
    End as _, ErrorPolicy as _, Finish as _, HandlerError as _, HandlerPhase as _, Input as _,
    Inspector as _, LIFECYCLE_EVENTS_MAX as _, Lifecycle as _, LifecycleEvents as _, Limits as _,
    Owned as _, Ownership as _, OwnershipStream as _, Preparation as _, Probe as _, Readiness as _,
    Stopped as _, Stopper as _, Then as _, Work as _,
};
use tenure_sdk::grant::{
    Grant as _, GrantToken as _, RESOURCE_BYTES_MAX as _, Resource as _, ResourceError as _,
};
use tenure_sdk::lease::{BootClock as _, Lease as _, LeaseCheck as _, LeaseEnded as _};
use tenure_sdk::metrics::{Kind as _, Metric as _, all as _};
use tenure_sdk::offsets::{
    COMMIT_INTERVAL as _, CommitError as _, CoordinatorOffsets as _, MetadataTooLarge as _,
    MirroredOffset as _, OffsetMirror as _, OffsetWriter as _, UNDONE_RECORDS_MAX as _,
};
use tenure_sdk::partition::{
    AfterRetries as _, Blame as _, DeadLetter as _, End as _, Failure as _, HandlerEnd as _,
    Input as _, LostCause as _, Machine as _, Now as _, Output as _, PendingReset as _, Phase as _,
    ReleaseReason as _, RetryPolicy as _, Run as _, Settings as _, Step as _, StepError as _,
};
use tenure_sdk::report::SlowCall as _;
use tenure_sdk::report::{BlockingLock as _, Reporter as _, RowQueue as _, SlowBatches as _};
use tenure_sdk::report::{SkippedRecords as _, StoredRows as _};
use tenure_sdk::resource::{
    Election as _, Every as _, JobRunner as _, JobTick as _, Leading as _, Missed as _,
    ResourceSource as _, Schedule as _, ScheduledJob as _, Singleton as _, owning as _,
};
use tenure_sdk::session::PendingReset as _;
use tenure_sdk::session::Subscriptions as _;
use tenure_sdk::session::machine::{
    Act as _, Granted as _, Input as _, LeaseChange as _, Machine as _, Output as _, Settings as _,
};
use tenure_sdk::session::{
    CallError as _, Channel as _, CommittedOffset as _, CoordinatorClient as _, Credentials as _,
    Dial as _, EndCause as _, Failure as _, LostCause as _, OffsetCommit as _, Phase as _,
    Preparing as _, Progress as _, Refused as _, ReleaseReason as _, Repeat as _, Secret as _,
    Session as _, SessionConfig as _, SessionEvent as _, SessionHandle as _, VerifyOk as _,
};
use tenure_sdk::sink::conformance::{
    Answers as _, Check as _, Damage as _, Options as _, Outcome as _, Pauses as _, Report as _,
    Row as _, Rows as _, Subject as _, Verdict as _, Writer as _, grant as _, run as _,
    run_one as _,
};
use tenure_sdk::sink::conformance::{
    FailingSubject as _, FailureReport as _, Outage as _, run_failures as _,
};
use tenure_sdk::sink::{
    BoxError as _, Capabilities as _, Enforcement as _, FenceRow as _, FenceStore as _,
    FenceTransaction as _, FenceWriter as _, FencedSink as _, FencedWriter as _, Fencing as _,
    RegisterOnly as _, Registered as _, Resolved as _, Role as _, Scope as _, SinkError as _,
    Standing as _, Takeover as _, Verified as _, WriteAtOnce as _, answer_within as _,
    check_table as _, look_up as _,
};
use tenure_sdk::sink::{ErrorClass as _, Recorder as _, StoredLeaderEpoch as _};
use tenure_sdk::source::{
    BufferOwner as _, Fetched as _, Packed as _, Payload as _, ReadAhead as _, Record as _,
    RecordSource as _, RecordStream as _, ResetPolicy as _, SourceError as _, TopicInfo as _,
    async_trait as _, find_offset as _,
};
use tenure_sdk::testing::{
    Drill as _, DrillReport as _, Fault as _, MemoryCoordinator as _, MemoryRow as _,
    MemorySink as _, MemorySource as _, MemoryWriter as _, RuntimeClock as _, STOPS_MAX as _,
    grant_for_tests as _,
};
use tenure_sdk::{
    Backoff as _, Batch as _, CommitError as _, Consumer as _, ConsumerBuilder as _, End as _,
    ErrorPolicy as _, HandlerError as _, Input as _, Limits as _, OffsetWriter as _, Owned as _,
    Pauses as _, Stopper as _, model as _,
};
use tenure_sink_http::headers::{
    CURRENT_EPOCH as _, DISPLACED_EPOCH as _, EPOCH as _, EXPECTED_OFFSET as _, FENCES_PATH as _,
    HOLDER as _, IDEMPOTENCY_KEY as _, Malformed as _, NEXT_OFFSET as _, REFUSAL as _,
    REPLAYED as _, RESOURCE as _, SEQUENCE as _, TOKEN as _, VALUE_BYTES_MAX as _,
};
use tenure_sink_http::{
    Admitted as _, Answer as _, Change as _, ChangeKind as _, Claim as _, FenceLayer as _,
    FenceService as _, Fences as _, HttpSettings as _, HttpSink as _, HttpWriter as _,
    HyperTransport as _, IdempotencyKey as _, MemoryFences as _, MemoryTransaction as _,
    PostgresFences as _, Receiver as _, Refusal as _, StampLayer as _, StampService as _,
    Tokens as _, Transport as _, TransportError as _, refusal_to_error as _,
};
use tenure_sink_kafka::{KafkaSettings as _, OAuthToken as _, TokenProvider as _};
use tenure_sink_kafka::{
    KafkaSink as _, KafkaSinkSettings as _, KafkaTx as _, KafkaWriter as _, Step as _, rdkafka as _,
};
use tenure_sink_mysql::connect_options as _;
use tenure_sink_mysql::sql::MIGRATE_LEADER_EPOCH as _;
use tenure_sink_mysql::sql::{
    CHECK as _, LOCK as _, MIGRATE as _, MOVE as _, OPEN as _, READ as _, REGISTER as _,
};
use tenure_sink_mysql::{
    Flavour as _, MysqlSettings as _, MysqlSink as _, MysqlTransaction as _, MysqlTx as _,
    MysqlWriter as _, TIMEOUT_MIN as _, classify as _, sqlx as _,
};
use tenure_sink_object_store::{
    ObjectStoreSettings as _, ObjectStoreSink as _, ObjectStoreWriter as _, ObjectTransaction as _,
    ObjectTx as _, Published as _, PublishedFile as _, Reader as _, Swing as _, choose_tls as _,
    object_store as _, prove_conditional_put as _,
};
use tenure_sink_postgres::sql::{
    BEGIN as _, FENCED as _, Fence as _, MIGRATE as _, OFFSET as _, VERSION as _,
    current_epoch as _, guard as _, next_step as _,
};
use tenure_sink_postgres::sql::{
    END_SESSION as _, identifier as _, parallel_keys as _, schema as _,
};
use tenure_sink_postgres::tables::RETRIED as _;
use tenure_sink_postgres::tables::{DEAD_LETTERS as _, DEFERRED as _, OUTBOX as _};
use tenure_sink_postgres::{
    Combiner as _, CombinerSettings as _, Driver as _, Part as _, PostgresUrl as _,
    is_stale_session as _,
};
use tenure_sink_postgres::{
    Meaning as _, PgTransaction as _, PgTx as _, PostgresSettings as _, PostgresSink as _,
    PostgresWriter as _, TIMEOUT_MIN as _, classify as _, deadpool_postgres as _, refusal as _,
    tokio_postgres as _,
};
use tenure_sink_postgres_sqlx::{
    Combiner as _, CombinerSettings as _, Part as _, connect_options as _,
};
use tenure_sink_postgres_sqlx::{
    PostgresSettings as _, SqlxSink as _, SqlxTransaction as _, SqlxTx as _, SqlxWriter as _,
    classify as _, sql as _, sqlx as _,
};
use tenure_sink_redis::client as _;
use tenure_sink_redis::script::RedisScript as _;
use tenure_sink_redis::{
    Command as _, RedisScript as _, RedisSettings as _, RedisSink as _, RedisTransaction as _,
    RedisTx as _, RedisWriter as _, redis as _,
};
use tenure_sink_sqlite::sql::MIGRATE_LEADER_EPOCH as _;
use tenure_sink_sqlite::sql::{MIGRATE as _, MOVE as _, READ as _, REGISTER as _};
use tenure_sink_sqlite::{
    SqliteSettings as _, SqliteSink as _, SqliteTransaction as _, SqliteTx as _, SqliteWriter as _,
    Synchronous as _, rusqlite as _,
};
use tenure_token::{
    CLOCK_ERROR_MAX as _, Claims as _, KEYS_MAX as _, KeyError as _, KeyId as _, KeyRing as _,
    PublicKey as _, SigningKey as _, TOKEN_BYTES_MAX as _, TokenError as _,
};

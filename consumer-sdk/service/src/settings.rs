//! Settings of a service.

mod consumer;
mod unknown;
mod variables;

use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tenure_kafka::KafkaSettings;
use tenure_sdk::Limits;
use tenure_sdk::lease::LeaseCheck;
use tenure_sdk::model::{GroupId, InstanceId, LabelName, LeaseSettings, TopicName};
use tenure_sdk::session::{CoordinatorClient, Credentials};
use tenure_sdk::sink::{Login, SinkError};
use tenure_sdk::source::ResetPolicy;

use self::consumer::ConsumerSettings;
use crate::abilities::Abilities;

/// Kafka's default of `max.poll.interval.ms`.
pub(crate) const CALL_DEADLINE: Duration = Duration::from_secs(5 * 60);

/// How long a service whose effects are all fenced works without a coordinator, unless `TENURE_CONTINUE_FOR` is set.
pub(crate) const CONTINUE_FOR: Duration = Duration::from_secs(24 * 60 * 60);

/// After how long without a heartbeat such a service is replaced, unless its lease is set.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(3);

/// The default of `TENURE_COORDINATORS`.
const COORDINATOR: &str = "127.0.0.1:7400";

/// The default of `TENURE_CONNECTIONS_MAX`.
const CONNECTIONS_MAX: u16 = 16;

/// How the language of a service writes the settings that an error names.
#[derive(Clone, Copy, Debug)]
pub struct Spelling {
    /// The setting for the coordinators' addresses.
    pub coordinators: &'static str,
    /// What turns on the local mode.
    pub local: &'static str,
}

/// Settings of a [`Service`](crate::Service). Each field names its environment variable.
#[derive(Clone)]
#[non_exhaustive]
pub struct Settings {
    /// The group, whose members share the partitions.
    pub group: GroupId,
    /// `DATABASE_URL`.
    pub database_url: Option<String>,
    /// `DATABASE_USER_FILE`, and `DATABASE_PASSWORD_FILE` or `DATABASE_PASSWORD_COMMAND`. Default: those of the URL.
    pub database_login: Login,
    /// The properties file `KAFKA_CONFIG`, and `KAFKA_BOOTSTRAP`, which overrides its brokers.
    pub kafka: KafkaSettings,
    /// `TENURE_COORDINATORS`. Default `127.0.0.1:7400`.
    pub coordinators: Vec<String>,
    /// `TENURE_LOCAL`: whether the process owns all partitions without a coordinator, for tests and development. Default `off`.
    pub local: bool,
    /// `TENURE_AUTHORITY`, with `TENURE_CERTIFICATE` and `TENURE_KEY` or with `TENURE_TOKEN_FILE`. Default: no TLS.
    pub credentials: Option<Credentials>,
    /// `TENURE_INSTANCE_ID`: makes the member static.
    pub instance_id: Option<InstanceId>,
    /// `TENURE_LABELS`: labels of the member, such as `rack=a,version=1.4.2`.
    pub labels: Vec<(LabelName, String)>,
    /// `TENURE_HTTP_LISTEN`: serves `/ready`, `/live` and `/metrics`. Default: no listener.
    pub http_listen: Option<SocketAddr>,
    /// `TENURE_LEASE_TTL`. Default 10 s. Unless it is set, a service that continues is replaced after 3 s of silence.
    pub lease: LeaseSettings,
    pub(crate) has_lease_ttl: bool,
    /// `TENURE_LEASE_CHECK`: with `off`, late writes are sent and the database refuses them. Default `on`.
    pub lease_check: LeaseCheck,
    /// `TENURE_RESET_POLICY`: where a partition without an offset starts. Default: Kafka's `auto.offset.reset`, or
    /// `earliest`.
    pub reset_policy: ResetPolicy,
    /// What `reset_policy` is unless the user chooses it. `None` if the variable is set.
    pub(crate) default_reset_policy: Option<ResetPolicy>,
    /// `TENURE_SUCCEEDS`: the Kafka consumer group that this service takes over, or `none`. By default, a partition without
    /// an offset continues at that of the group of Kafka's `group.id`, or else of the service's name.
    pub succeeds: Option<String>,
    /// Kafka's `group.id`.
    pub(crate) kafka_group: Option<String>,
    /// `TENURE_SETTLING_PERIOD`: how long that group must have been empty. Default 30 s.
    pub settling_period: Duration,
    /// `TENURE_MIRROR`: the Kafka consumer group that receives a copy of the offsets.
    pub mirror: Option<String>,
    /// `TENURE_BATCH_RECORDS`, `TENURE_BATCH_BYTES` and `TENURE_BATCH_WAIT`. Default 500 records, 4 MiB and 10 ms.
    pub batch: Limits,
    /// `TENURE_TRANSACTION_PER_MESSAGE`: with `off`, every handler shares transactions unless its option forbids that.
    /// Default `on`.
    pub transaction_per_message: bool,
    /// `TENURE_ONE_AT_A_TIME=on`: whether all such services of the process together run one call at a time. Default `false`.
    pub one_at_a_time: bool,
    /// `TENURE_ONE_AT_A_TIME=off`: whether the partitions run in parallel. Default `false`, so the service runs one call at
    /// a time.
    pub parallel_partitions: bool,
    /// `TENURE_SHARED_TRANSACTIONS`: whether a batch or a shared transaction may span partitions. Default `on`.
    pub shared_transactions: bool,
    /// `TENURE_CONNECTIONS_MAX`: size of the database pool, at least 2. Default 16.
    ///
    /// It also limits the service's share of the application's pool, where the default is half, between 2 and 16.
    pub connections_max: u16,
    pub(crate) has_connections_max: bool,
    /// `TENURE_CALL_DEADLINE`: how long a call of a decoder, a `before` step or a handler may take.
    ///
    /// With `None`, a handler on PostgreSQL or MySQL has 5 minutes, or Kafka's `max.poll.interval.ms` or
    /// `idle_in_transaction_timeout` if that is longer. Any other call has `max.poll.interval.ms` if that is set, and otherwise
    /// no limit.
    pub call_deadline: Option<Duration>,
    /// `TENURE_IDLE_IN_TRANSACTION_TIMEOUT`: longest pause between a handler's statements. Unless it is changed from 3 s,
    /// only the deadline of the call applies.
    pub idle_in_transaction_timeout: Duration,
    pub(crate) has_idle_timeout: bool,
    /// `TENURE_DEAD_LETTERS_IN_A_ROW`: one more stops the partition; 0 disables the table. Default 10.
    pub dead_letters_in_a_row: u32,
    /// `TENURE_DEAD_LETTER_TOPIC`: where a service without a database keeps its dead letters. Default: none, so a rejection
    /// stops its partition.
    pub dead_letter_topic: Option<TopicName>,
    /// `TENURE_REPORT_REASONS`: whether the reasons of rejections, which may quote records, reach the coordinator. Default `on`.
    pub report_reasons: bool,
    /// `TENURE_REPORT_RECORDS`: whether the messages of errors, and the keys, headers and values of letters, reach the coordinator.
    /// Default `off`.
    pub report_records: bool,
    /// `TENURE_SECOND_OPINION`: whether the coordinator may try this member's failing or slow partitions on others, and
    /// theirs on this one. Default `on`.
    pub second_opinion: bool,
    /// `TENURE_ATTEMPTS_MAX`: a record that is deferred at this attempt becomes a dead letter. Default 25.
    pub attempts_max: u32,
    /// `TENURE_STARTUP_TIMEOUT`: how long the startup checks wait for an unreachable server. Default 30 s.
    pub startup_timeout: Duration,
    /// Whether the startup checks outlast `startup_timeout`.
    #[doc(hidden)]
    pub waits_for_servers: bool,
    /// The topics that the service may start without. `None`: all of them if it waits for servers.
    #[doc(hidden)]
    pub awaited_topics: Option<Vec<String>>,
    /// `TENURE_SHUTDOWN_TIMEOUT`. Default 20 s.
    pub shutdown_timeout: Duration,
    /// Whether another process may hold `http_listen`, as a worker of the same web server does.
    #[doc(hidden)]
    pub shares_http_listen: bool,
    #[doc(hidden)]
    pub spelling: Spelling,
    pub(crate) consumer: ConsumerSettings,
    /// The file that `kafka` was read from.
    pub(crate) kafka_file: Option<String>,
    /// Whether the handlers name one topic and no pattern. Set when the service starts.
    pub(crate) has_one_topic: bool,
    /// Whether any handler has parallel keys.
    pub(crate) has_parallel_keys: bool,
    /// When the startup checks began. `None` in a drill and for dead letters.
    pub(crate) started_at: Option<Instant>,
}

impl Settings {
    /// The defaults, without Kafka brokers or a database.
    ///
    /// # Errors
    ///
    /// If `group` is not a valid name.
    pub fn new(group: &str) -> Result<Self> {
        Ok(Self {
            group: group.parse().context("invalid group name")?,
            database_url: None,
            database_login: Login::default(),
            kafka: KafkaSettings::new(""),
            coordinators: vec![COORDINATOR.into()],
            local: false,
            credentials: None,
            instance_id: None,
            labels: Vec::new(),
            http_listen: None,
            lease: LeaseSettings::default(),
            has_lease_ttl: false,
            lease_check: LeaseCheck::On,
            reset_policy: ResetPolicy::Earliest,
            default_reset_policy: Some(ResetPolicy::Earliest),
            succeeds: None,
            kafka_group: None,
            settling_period: Duration::from_secs(30),
            mirror: None,
            batch: Limits::DEFAULT,
            transaction_per_message: true,
            one_at_a_time: false,
            parallel_partitions: false,
            shared_transactions: true,
            connections_max: CONNECTIONS_MAX,
            has_connections_max: false,
            call_deadline: None,
            idle_in_transaction_timeout: Duration::from_secs(3),
            has_idle_timeout: false,
            dead_letters_in_a_row: 10,
            dead_letter_topic: None,
            report_reasons: true,
            report_records: false,
            second_opinion: true,
            attempts_max: 25,
            startup_timeout: Duration::from_secs(30),
            waits_for_servers: false,
            awaited_topics: None,
            shutdown_timeout: Duration::from_secs(20),
            shares_http_listen: false,
            spelling: Spelling { coordinators: "TENURE_COORDINATORS", local: "TENURE_LOCAL=on" },
            consumer: ConsumerSettings::default(),
            kafka_file: None,
            has_one_topic: false,
            has_parallel_keys: false,
            started_at: None,
        })
    }

    /// Reads the environment. An empty variable counts as unset.
    ///
    /// # Errors
    ///
    /// Lists every invalid variable.
    pub fn from_env(group: &str) -> Result<Self> {
        Self::from_variables(group, |name| Some(std::env::var_os(name)?.to_string_lossy().into()))
    }

    /// As [`Settings::from_env`], with the variables that `lookup` returns.
    ///
    /// # Errors
    ///
    /// Lists every invalid variable.
    pub fn from_variables(group: &str, lookup: impl Fn(&str) -> Option<String>) -> Result<Self> {
        variables::read(Self::new(group)?, &lookup)
    }

    /// [`Settings::call_deadline`] or its default.
    #[doc(hidden)]
    #[must_use]
    pub fn deadline(&self) -> Duration {
        let default = CALL_DEADLINE
            .max(self.poll_interval().unwrap_or_default())
            .max(self.idle_in_transaction_timeout);
        self.call_deadline.unwrap_or(default)
    }

    /// The deadline that the user has set. Only a handler on a database server has one by default.
    #[doc(hidden)]
    #[must_use]
    pub fn chosen_deadline(&self) -> Option<Duration> {
        self.call_deadline.or_else(|| self.poll_interval())
    }

    /// The deadline of a handler on a home with these abilities.
    pub(crate) fn handler_deadline(&self, abilities: Abilities) -> Option<Duration> {
        if abilities.has_server { Some(self.deadline()) } else { self.chosen_deadline() }
    }

    /// Whether the policy was set for this service. A properties file does not count, because it survives a rename.
    pub(crate) fn has_chosen_reset_policy(&self) -> bool {
        self.default_reset_policy != Some(self.reset_policy)
    }

    /// A client of the coordinators, unless they are the default or the mode is local.
    pub(crate) fn chosen_coordinator(&self) -> Option<CoordinatorClient> {
        if self.local || self.coordinators.iter().all(|address| address == COORDINATOR) {
            return None;
        }
        Some(CoordinatorClient::identified(self.coordinators.clone(), self.credentials.clone()))
    }

    fn poll_interval(&self) -> Option<Duration> {
        let text = self.kafka.extra.get("max.poll.interval.ms")?;
        text.trim().parse().ok().map(Duration::from_millis)
    }

    /// How many connections the service uses of the application's pool of `size`.
    pub(crate) fn share_of_pool(&self, size: u16) -> u16 {
        let is_set = self.has_connections_max || self.connections_max != CONNECTIONS_MAX;
        pool_share(is_set.then_some(self.connections_max), size, CONNECTIONS_MAX)
    }

    /// Logs the variables of the process that look like settings and are not read.
    pub(crate) fn warn_of_unknown_variables(&self) {
        let variables = std::env::vars_os().filter(|(_, value)| !value.is_empty());
        let names = Vec::from_iter(variables.filter_map(|(name, _)| name.into_string().ok()));
        for warning in unknown::warnings(&names, !self.kafka.extra.is_empty()) {
            tracing::warn!("{warning}");
        }
    }

    /// The database's URL; `form` shows what it looks like.
    #[doc(hidden)]
    pub fn require_database(&self, form: &str) -> Result<&str, SinkError> {
        let missing = || SinkError::Misconfigured(format!("set DATABASE_URL to {form}"));
        self.database_url.as_deref().ok_or_else(missing)
    }

    /// Whether the service starts although this topic does not exist.
    pub(crate) fn awaits(&self, topic: &TopicName) -> bool {
        match &self.awaited_topics {
            Some(awaited) => awaited.iter().any(|name| name == topic.as_str()),
            None => self.waits_for_servers,
        }
    }

    /// The file that a `sqlite:` URL names.
    #[doc(hidden)]
    pub fn sqlite_path(&self) -> Result<&str, SinkError> {
        let path =
            self.require_database("sqlite:PATH")?.strip_prefix("sqlite:").unwrap_or_default();
        let path = path.strip_prefix("//").unwrap_or(path);
        if path.is_empty() || path.contains('?') {
            let problem =
                "the handler uses SQLite: set DATABASE_URL to sqlite:PATH, without options";
            return Err(SinkError::Misconfigured(problem.into()));
        }
        Ok(path)
    }
}

/// How many connections Tenure uses of the application's pool of `size`: up to `wanted`, or else half.
#[must_use]
pub fn pool_share(wanted: Option<u16>, size: u16, default_max: u16) -> u16 {
    wanted.unwrap_or((size / 2).clamp(2, default_max)).min(size)
}

/// Omits the database's URL, which may contain a password.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("group", &self.group)
            .field("kafka", &self.kafka)
            .field("coordinators", &self.coordinators)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deadline_seconds(variables: &[(&str, &str)], poll_interval_ms: &str) -> Result<u64> {
        let lookup = |name: &str| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, text)| (*text).to_owned())
        };
        let mut settings = Settings::from_variables("billing", lookup)?;
        let properties = format!("max.poll.interval.ms={poll_interval_ms}");
        settings.kafka = KafkaSettings::from_properties(&properties)?;
        Ok(settings.deadline().as_secs())
    }

    #[test]
    fn default_deadline_rises_with_the_poll_interval_and_the_idle_timeout() {
        assert_eq!(deadline_seconds(&[], "10000").unwrap(), 300);
        assert_eq!(deadline_seconds(&[], "1200000").unwrap(), 1200);
        assert_eq!(deadline_seconds(&[], "2147483647").unwrap(), 86_400);

        let idle = ("TENURE_IDLE_IN_TRANSACTION_TIMEOUT", "10m");
        assert_eq!(deadline_seconds(&[idle], "300000").unwrap(), 600);
        assert_eq!(
            deadline_seconds(&[idle, ("TENURE_CALL_DEADLINE", "7s")], "1200000").unwrap(),
            7
        );
    }

    #[test]
    fn call_outside_a_database_server_has_only_the_deadline_that_is_set() {
        let mut settings = Settings::new("mailer").unwrap();
        assert_eq!(settings.handler_deadline(Abilities::NONE), None);

        settings.kafka = KafkaSettings::from_properties("max.poll.interval.ms=7000").unwrap();
        assert_eq!(settings.handler_deadline(Abilities::NONE), Some(Duration::from_secs(7)));

        settings.call_deadline = Some(Duration::from_secs(9));
        assert_eq!(settings.handler_deadline(Abilities::NONE), settings.call_deadline);
    }

    #[test]
    fn deadline_of_zero_is_refused() {
        let error = deadline_seconds(&[("TENURE_CALL_DEADLINE", "0s")], "300000").unwrap_err();
        assert!(error.to_string().contains("from 100ms to 24h"), "{error}");
    }
}

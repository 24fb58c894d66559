//! Settings of a consumer.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use regex::Regex;
use tenure_model::limits::{
    LABELS_MAX, NAME_BYTES_MAX, PATTERNS_MAX, RETURNING_WITHIN_MS_MAX, WEIGHT_MAX,
};
use tenure_model::{
    Clock, GroupId, GroupSettings, Home, InstanceId, LabelName, LeaseSettings, LoadSettings,
    MemberId, SettingsError, SinkSetting, Takeover, TopicName,
};
use tokio::sync::watch;

use super::home::letters_at_home;
use super::hook::AcquireStep;
use super::parts::{Parts, Settings};
use super::prepare::Preparations;
use super::subscription::{Awaited, Pattern, Selects};
use super::{Consumer, Counters, DeadLetter, ErrorPolicy, Member, Then, TruncationPolicy};
use crate::grant::Grant;
use crate::lease::LeaseCheck;
use crate::metrics::Metrics;
use crate::offsets::{COMMIT_INTERVAL, CoordinatorOffsets, OffsetMirror};
use crate::partition;
use crate::predecessor::{GuardedMirror, Predecessor};
use crate::session::{Credentials, Extensions, SessionConfig};
use crate::sink::{BoxError, Enforcement, FencedSink, RegisterOnly};
use crate::source::{ReadAhead, RecordSource, ResetPolicy};

/// A setting that is missing, out of range or in conflict with another.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The list of coordinators is empty.
    #[error("coordinators is empty: name at least one as host:port")]
    NoCoordinators,
    /// Neither a topic nor a topic pattern is set.
    #[error("topics is empty: name at least one")]
    NoTopics,
    /// The topic pattern is not a valid regular expression.
    #[error("topics_matching is no regular expression: {0}")]
    Pattern(String),
    /// A topic is listed twice.
    #[error("topic {0} is named twice")]
    TopicTwice(TopicName),
    /// The named duration or count is zero.
    #[error("{0} is 0: it must be positive")]
    Zero(&'static str),
    /// The weight is too large.
    #[error("weight is {0}: use 1 to {WEIGHT_MAX}")]
    Weight(u32),
    /// There are too many labels, or a value is too long.
    #[error("{0}: use at most {LABELS_MAX} labels of at most {NAME_BYTES_MAX} bytes")]
    Labels(String),
    /// The error policy is `DeadLetterAtHome`, but `dead_letters_at_home` is not set.
    #[error(
        "on_error is DeadLetterAtHome, but nothing writes them: set dead_letters_at_home after home"
    )]
    NoLetters,
    /// The error policy is `DeadLetterAtHome`, but the home is the coordinator.
    #[error(
        "on_error is DeadLetterAtHome, but the offsets are at the coordinator: use dead_letter, or a sink as home"
    )]
    LettersWithoutSink,
    /// `dead_letters_at_home` is set, but the error policy never calls it.
    #[error(
        "dead_letters_at_home is set and never called: set on_error to DeadLetterAtHome, or leave it out"
    )]
    LettersUnused,
    /// `returning_within` is set without `instance_id`.
    #[error(
        "returning_within requires an instance ID: set instance_id, or TENURE_INSTANCE_ID for a service"
    )]
    ReturnWithoutInstance,
    /// `returning_within` is shorter than 1 ms or longer than one hour.
    #[error("returning_within is {given_ms} ms: use 1 to {RETURNING_WITHIN_MS_MAX}")]
    ReturnOutOfRange {
        /// The requested duration, in milliseconds.
        given_ms: u128,
    },
    /// Lease or group settings contradict each other.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The sink passed to `home` cannot store offsets.
    #[error("sink {0:?} is set as the home, but stores no offset: pass it to also()")]
    NotAHome(String),
    /// The sink passed to `also` works only as the home.
    #[error(
        "sink {0:?} is set as a secondary sink, but writes only as the home: pass it to home()"
    )]
    OnlyAHome(String),
    /// A mirror is set, but the home stores its offsets in Kafka, where the mirror could overwrite them.
    #[error(
        "mirror is set, but the home keeps its offsets in Kafka transactions: leave the mirror out"
    )]
    MirrorOfTransactions,
}

/// Configures a [`Consumer`]. Every setting has a default.
///
/// All members of a group must agree on [`home`](Self::home), [`also`](Self::also) and [`takeover`](Self::takeover).
/// The coordinator refuses a member that does not, with `SETTINGS_CONFLICT`.
pub struct ConsumerBuilder<S: FencedSink> {
    draft: Draft,
    home: PhantomData<fn() -> S>,
}

/// A consumer that is not checked yet.
struct Draft {
    member: Member,
    /// Without the home and the sinks, which follow from the member's parts.
    group: GroupSettings,
    pattern: Option<String>,
    /// Of `topics_where`; `pattern` takes precedence.
    selects: Option<Selects>,
    /// The home is a sink, not the coordinator.
    has_sink: bool,
    continuing: Continuing,
}

/// What was set about continuing without the coordinator.
#[derive(Clone, Copy, Default)]
struct Continuing {
    explicit: Option<Duration>,
    by_default: Duration,
    silence: Option<Duration>,
    silence_by_default: Duration,
    has_takeover: bool,
}

impl<S: FencedSink> fmt::Debug for ConsumerBuilder<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsumerBuilder")
            .field("session", &self.draft.member.session)
            .field("group", &self.draft.group)
            .finish_non_exhaustive()
    }
}

impl ConsumerBuilder<CoordinatorOffsets> {
    pub(super) fn new(
        group: GroupId,
        topics: Vec<TopicName>,
        source: Arc<dyn RecordSource>,
        coordinators: Vec<String>,
    ) -> Self {
        let counters = Arc::new(Counters::default());
        let offsets = CoordinatorOffsets::new(Arc::clone(&counters), COMMIT_INTERVAL);
        let parts = Parts {
            home: Arc::new(offsets.clone()),
            offsets,
            counters,
            metrics: Metrics::of(&group),
            reporter: crate::report::Reporter::default(),
            also: Vec::new(),
            source,
            settings: Settings {
                reset: ResetPolicy::default(),
                awaiting_offsets: BTreeMap::new(),
                read_ahead: ReadAhead::default(),
                topics_interval: Duration::from_secs(30),
                on_error: ErrorPolicy::default(),
                on_truncation: TruncationPolicy::default(),
                idle_check_interval: Duration::from_secs(5),
            },
            partition: Arc::new(partition::Settings {
                sinks: Vec::new(),
                acquire_deadline: Duration::from_secs(30),
                lost_grace: Duration::from_secs(1),
                on_error: partition::RetryPolicy::default(),
            }),
            hook: None,
            events: Arc::default(),
            grants: Arc::default(),
            setup: Arc::default(),
            preparations: Preparations::default(),
            predecessor: None,
            mirror: None,
            letters: None,
            letter_store: None,
            waits_for_successors: false,
        };
        let session = SessionConfig::new(coordinators, group, topics);
        let (stop, coordinator) = (watch::Sender::new(None), watch::Sender::new(None));
        let extensions = Extensions::default();
        let member = Member {
            parts,
            session,
            extensions,
            patterns: Vec::new(),
            awaited: Awaited::default(),
            stop,
            coordinator,
        };
        let group = GroupSettings::default();
        let draft = Draft {
            member,
            group,
            pattern: None,
            selects: None,
            has_sink: false,
            continuing: Continuing::default(),
        };
        Self { draft, home: PhantomData }
    }

    /// Sets the minimum time between background commits of a partition's offset. Default: [`COMMIT_INTERVAL`].
    ///
    /// After a crash, the next owner repeats the records that were processed since the last commit.
    #[must_use]
    pub fn commit_interval(mut self, length: Duration) -> Self {
        let parts = self.parts();
        parts.offsets = CoordinatorOffsets::new(Arc::clone(&parts.counters), length);
        parts.home = Arc::new(parts.offsets.clone());
        self
    }
}

impl<S: FencedSink> ConsumerBuilder<S> {
    /// Stores the group's offsets in `sink`, which commits them atomically with the handler's writes.
    ///
    /// By default the coordinator stores the offsets, and delivery is at least once.
    #[must_use]
    pub fn home<T: FencedSink>(self, sink: T) -> ConsumerBuilder<T> {
        let mut draft = Draft { has_sink: true, ..self.draft };
        (draft.member.parts.home, draft.member.parts.letters) = (Arc::new(sink), None);
        ConsumerBuilder { draft, home: PhantomData }
    }

    const fn parts(&mut self) -> &mut Parts {
        &mut self.draft.member.parts
    }

    fn partition(&mut self) -> &mut partition::Settings {
        Arc::make_mut(&mut self.draft.member.parts.partition)
    }

    /// Sets the function that stores a failing record under [`Then::DeadLetterAtHome`]. Call this after
    /// [`ConsumerBuilder::home`].
    ///
    /// `put` receives the letter and a writer of the home. It must store the letter and move the offset to
    /// `letter.record.next()` in one transaction, so that the letter is stored exactly once even after a crash.
    ///
    /// The records before the failing one are first delivered to the handler one at a time, so `put` is called when
    /// they are all committed. If `put` fails, it is retried with the policy's backoff and a new writer.
    ///
    /// ```
    /// # use std::sync::Arc;
    /// use futures::FutureExt;
    /// use tenure_sdk::consumer::{Backoff, Consumer, ErrorPolicy, Then};
    /// use tenure_sdk::testing::{MemorySink, MemorySource};
    /// # use tenure_sdk::model::{GroupId, TopicName};
    /// # let (group, topics) = (GroupId::new("g").unwrap(), vec![TopicName::new("t").unwrap()]);
    ///
    /// let consumer = Consumer::builder(group, topics, Arc::new(MemorySource::new()), vec!["a:1".into()])
    ///     .home(MemorySink::new("rows"))
    ///     .on_error(ErrorPolicy::retry(2, Backoff::default()).then(Then::DeadLetterAtHome))
    ///     .dead_letters_at_home(|letter, writer| {
    ///         async move {
    ///             let record = letter.record;
    ///             let (at, next) = (record.offset, record.next());
    ///             Ok(writer.write(&[record], at, next)?)
    ///         }
    ///         .boxed()
    ///     })
    ///     .build();
    /// assert!(consumer.is_ok());
    /// ```
    #[must_use]
    pub fn dead_letters_at_home<F>(mut self, put: F) -> Self
    where
        F: for<'a> Fn(DeadLetter, &'a mut S::Writer) -> BoxFuture<'a, Result<(), BoxError>>
            + Send
            + Sync
            + 'static,
    {
        self.parts().letters = Some(letters_at_home(put));
        self
    }

    /// Adds a secondary sink, which is fenced by the same epoch but does not decide where reading resumes.
    ///
    /// Each grant is registered at the secondary sinks in the order in which they were added, then at the home.
    #[must_use]
    pub fn also(mut self, sink: Arc<dyn RegisterOnly>) -> Self {
        self.parts().also.push(sink);
        self
    }

    /// Enables TLS to the coordinator, with the CA to trust and this process's certificate or token.
    ///
    /// Default: plaintext, without authentication.
    #[must_use]
    pub fn credentials(mut self, credentials: impl Into<Option<Credentials>>) -> Self {
        self.draft.member.session.credentials = credentials.into();
        self
    }

    /// Makes the member static: a process that restarts with the same ID gets its partitions back. Default: none.
    ///
    /// The ID must be unique in the group, for example the name of a pod that keeps its name across restarts.
    #[must_use]
    pub fn instance_id(mut self, instance: InstanceId) -> Self {
        self.draft.member.session.instance = Some(instance);
        self
    }

    /// Reserves the member's partitions after a graceful shutdown, for the next process with its instance ID.
    ///
    /// They are not processed until that process joins or the duration, from 1 ms to one hour, has passed.
    /// Requires [`ConsumerBuilder::instance_id`]. By default, other members take the partitions at once.
    #[must_use]
    pub fn returning_within(mut self, length: Duration) -> Self {
        self.draft.member.session.returning_within = Some(length);
        self
    }

    /// Sets the member ID, which must never have been used before. Default: a random ID.
    #[must_use]
    pub fn member(mut self, member: MemberId) -> Self {
        self.draft.member.session.member = Some(member);
        self
    }

    /// Requests a lease TTL and a heartbeat interval; the coordinator decides. Default: 10 s and 3 s.
    ///
    /// A shorter TTL replaces a failed member sooner. A longer one tolerates a longer coordinator outage.
    #[must_use]
    pub fn lease(mut self, lease: LeaseSettings) -> Self {
        self.draft.member.session.lease = lease;
        self.draft.continuing.silence_by_default = Duration::ZERO;
        self
    }

    /// Sets how soon the partitions of a failed member are reassigned. Default: [`Takeover::Lease`].
    #[must_use]
    pub fn takeover(mut self, takeover: Takeover) -> Self {
        self.draft.group.takeover = takeover;
        self.draft.continuing.has_takeover = true;
        self
    }

    /// Keeps processing acquired partitions for `length` after the lease has ended. Default: zero.
    ///
    /// This declares that all effects of the handler are fenced. The consumer then survives an outage of the coordinators, and
    /// is replaced within the cluster's `fence_grace_ms` if its process dies. In exchange, it may overlap its successor
    /// until a sink refuses it; see [`Grant::check_owner`].
    ///
    /// Requires a sink as [`home`](Self::home), and that every sink has [`Enforcement::Resource`]. Members of a group may
    /// differ in this setting.
    #[must_use]
    pub fn continue_for(mut self, length: Duration) -> Self {
        self.draft.continuing.explicit = Some(length);
        self
    }

    /// As [`Self::continue_for`], unless that or a takeover is set, or the sinks do not allow it.
    #[doc(hidden)]
    #[must_use]
    pub fn continue_by_default(mut self, length: Duration) -> Self {
        self.draft.continuing.by_default = length;
        self
    }

    /// Requests replacement after `length` without a heartbeat, instead of when the lease expires. Default: zero, which
    /// is off.
    ///
    /// This shortens the pause that a suspended process causes. The member sends six heartbeats within `length`, which
    /// counts as at least 2 s. It applies only with [`Self::continue_for`], while the coordinator receives heartbeats
    /// from another member of the group.
    #[must_use]
    pub fn silence_max(mut self, length: Duration) -> Self {
        self.draft.continuing.silence = Some(length);
        self
    }

    /// As [`Self::silence_max`], unless that is set, or a lease is set afterwards.
    #[doc(hidden)]
    #[must_use]
    pub fn silence_max_by_default(mut self, length: Duration) -> Self {
        self.draft.continuing.silence_by_default = length;
        self
    }

    /// Sets whether planned moves are warm in both directions. Default: `false`.
    ///
    /// The consumer connects to its sinks and prefetches before it takes a partition from another member. At a shutdown, it
    /// keeps processing until its successors have done the same, for at most a quarter of the deadline and at most 5 s.
    #[must_use]
    pub fn hand_over(mut self, hands_over: bool) -> Self {
        self.draft.member.extensions.hands_over = hands_over;
        self
    }

    /// Sets how long a planned move waits for a handler, if that exceeds the cluster's `drain_deadline_ms`. At most two days.
    ///
    /// A pause, a fence and an offset reset keep the cluster's deadline, and a lost member is replaced as usual.
    #[must_use]
    pub fn drain_time(mut self, time: Duration) -> Self {
        self.draft.member.extensions.drain = time;
        self
    }

    /// Takes part in second opinions. The handler must observe [`Input::terms`](super::Input::terms).
    #[doc(hidden)]
    #[must_use]
    pub fn second_opinion(mut self, selection: String) -> Self {
        self.draft.member.extensions.selection = Some(selection);
        self
    }

    /// Declares the conditions of the handlers, which must observe [`Input::rollout`](super::Input::rollout).
    #[doc(hidden)]
    #[must_use]
    pub fn declare_types(mut self, text: String) -> Self {
        self.draft.member.extensions.declared_types = Some(text);
        self
    }

    /// Sets the measure by which members are balanced. Default: their number of partitions.
    ///
    /// If members differ in this setting, the most recently joined member's applies to the group.
    #[must_use]
    pub fn load(mut self, load: LoadSettings) -> Self {
        self.draft.group.load = load;
        self
    }

    /// Assigns the partitions with the same index in all `topics` to one member, so that it can join records by key.
    ///
    /// The member must subscribe to all of these topics. An index stays unassigned until every topic has it.
    /// If members differ in this setting, the most recently joined member's applies to the group. Default: none.
    #[must_use]
    pub fn co_partitioned(mut self, topics: Vec<TopicName>) -> Self {
        self.draft.group.co_partitioned = topics;
        self
    }

    /// Sets where reading starts if the home has no offset for a partition. Default: [`ResetPolicy::Earliest`].
    #[must_use]
    pub fn reset_policy(mut self, policy: ResetPolicy) -> Self {
        self.parts().settings.reset = policy;
        self.await_offsets(BTreeMap::new())
    }

    /// Makes the partitions of these topics wait for an offset, each with its reason. A later reset policy or predecessor
    /// cancels this.
    #[doc(hidden)]
    #[must_use]
    pub fn await_offsets(mut self, topics: BTreeMap<TopicName, String>) -> Self {
        self.parts().settings.awaiting_offsets = topics;
        self
    }

    /// Limits how much the source prefetches per partition. Default: 1,000 records and 8 MiB.
    #[must_use]
    pub fn read_ahead(mut self, read_ahead: ReadAhead) -> Self {
        self.parts().settings.read_ahead = read_ahead;
        self
    }

    /// Limits the number of partitions that this member owns. Default: unlimited.
    #[must_use]
    pub fn partitions_max(mut self, count: u32) -> Self {
        self.draft.member.session.partitions_max = Some(count);
        self
    }

    /// Sets the name under which operators see this process. Default: the host name and process ID.
    #[must_use]
    pub fn client(mut self, client: impl Into<String>) -> Self {
        self.draft.member.session.client = client.into();
        self
    }

    /// Sets whether writes first check the local lease. Default: [`LeaseCheck::On`].
    ///
    /// Use [`LeaseCheck::Off`] only to test that a sink rejects a stale owner.
    #[must_use]
    pub fn lease_check(mut self, check: LeaseCheck) -> Self {
        self.draft.member.session.lease_check = check;
        self
    }

    /// Sets whether the consumer joins again, under a new member ID, after its membership expires. Default: `true`.
    #[must_use]
    pub fn rejoin(mut self, rejoin: bool) -> Self {
        self.draft.member.session.rejoin = rejoin;
        self
    }

    /// Sets the clock that measures the lease. Default: a system clock that includes time spent in suspension.
    #[must_use]
    pub fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.draft.member.session.clock = clock;
        self
    }

    /// Sets how long acquisition or a sink outage is retried before the partition is released. Default: 30 s.
    #[must_use]
    pub fn acquire_deadline(mut self, length: Duration) -> Self {
        self.partition().acquire_deadline = length;
        self
    }

    /// Sets how long a handler may run after its partition was lost, before it is aborted. Default: 1 s.
    #[must_use]
    pub fn lost_grace(mut self, length: Duration) -> Self {
        self.partition().lost_grace = length;
        self
    }

    /// Sets what happens when a handler fails. By default, the partition is released without a retry.
    ///
    /// The policy does not apply to sink outages, which are always retried.
    #[must_use]
    pub fn on_error(mut self, policy: ErrorPolicy) -> Self {
        self.parts().settings.on_error = policy;
        self
    }

    /// Sets what happens when the source has lost records that were already processed.
    ///
    /// Default: [`TruncationPolicy::Stop`].
    #[must_use]
    pub fn on_truncation(mut self, policy: TruncationPolicy) -> Self {
        self.parts().settings.on_truncation = policy;
        self
    }

    /// Sets how often an idle partition rereads its offset from a sink home, to detect a restore or a lossy failover.
    ///
    /// Default: 5 s. The interval applies per 100 owned partitions, rounded up: with 250 partitions, it is 15 s.
    #[must_use]
    pub fn idle_check_interval(mut self, interval: Duration) -> Self {
        self.parts().settings.idle_check_interval = interval;
        self
    }

    /// Sets how often the consumer checks for new topics and partitions. Default: 30 s.
    #[must_use]
    pub fn topics_interval(mut self, length: Duration) -> Self {
        self.parts().settings.topics_interval = length;
        self
    }

    /// Sets this member's relative share of the partitions, from 1 to 20. Default: 1.
    ///
    /// A member of weight 2 gets about twice as many partitions as one of weight 1.
    #[must_use]
    pub fn weight(mut self, weight: u32) -> Self {
        self.draft.member.session.weight = weight;
        self
    }

    /// Adds a label, or replaces the value of one with the same name. Default: no labels.
    ///
    /// Operators see labels in `tenure members` and can select members by them. Only `rack` affects the assignment:
    /// the member is preferred for partitions with a replica in that rack, as long as loads stay balanced.
    /// A member can have 16 labels, with values of up to 249 bytes.
    #[must_use]
    pub fn label(mut self, name: LabelName, value: impl Into<String>) -> Self {
        self.draft.member.session.labels.insert(name, value.into());
        self
    }

    /// Also subscribes to every topic whose whole name matches the regular expression `pattern`.
    ///
    /// Topics are looked up every [`topics_interval`](Self::topics_interval). Once the group has run with a pattern, a topic
    /// that appears under it is read from its first record regardless of the reset policy. A subscription can have 1,000
    /// topics, and a deleted topic leaves it.
    /// The consumer joins its group once it has a topic to read.
    #[must_use]
    pub fn topics_matching(mut self, pattern: impl Into<String>) -> Self {
        self.draft.pattern = Some(pattern.into());
        self
    }

    /// As [`topics_matching`](Self::topics_matching), for the topics that `selects` accepts. The later call replaces the other.
    ///
    /// The group cannot recognize a function, so a topic that appears while no process runs follows the reset policy.
    /// [`topics_where_named`](Self::topics_where_named) avoids that.
    #[must_use]
    pub fn topics_where(
        mut self,
        selects: impl Fn(&TopicName) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.draft.pattern = None;
        self.draft.selects = Some(Arc::new(selects));
        self
    }

    /// As [`topics_where`](Self::topics_where), with a `name` by which the group recognizes the pattern. Change the name
    /// whenever `selects` changes. Each call adds a pattern.
    #[must_use]
    pub fn topics_where_named(
        mut self,
        name: impl Into<String>,
        selects: impl Fn(&TopicName) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.draft.member.patterns.push(Pattern { name: name.into(), selects: Arc::new(selects) });
        self
    }

    /// Lets the consumer run without the `missing` topics, which the source has confirmed not to exist, and read them from their
    /// first record. `topics` are all of its topics that may be missing in this process or an earlier one.
    #[doc(hidden)]
    #[must_use]
    pub fn await_topics(mut self, topics: Vec<TopicName>, missing: Vec<TopicName>) -> Self {
        self.draft.member.awaited = Awaited { topics, missing };
        self
    }

    /// Copies committed offsets to `mirror`, for lag tools. Default: none.
    #[must_use]
    pub fn mirror(mut self, mirror: Arc<dyn OffsetMirror>) -> Self {
        self.parts().mirror = Some(mirror);
        self
    }

    /// Continues the work of `predecessor`, such as a Kafka consumer group. Default: none.
    ///
    /// While the predecessor is active, the consumer is ready and owns partitions, but neither reads nor mirrors. It then
    /// starts at the predecessor's offsets, unless the home is ahead. If the predecessor returns, handlers are aborted.
    #[must_use]
    pub fn succeeds(mut self, predecessor: Arc<dyn Predecessor>) -> Self {
        self.parts().predecessor = Some(predecessor);
        self.await_offsets(BTreeMap::new())
    }

    /// Calls `hook` before each step of acquiring a partition, and waits for it. Intended for tests and tracing.
    #[must_use]
    pub fn on_acquire_step<F, Fut>(mut self, hook: F) -> Self
    where
        F: Fn(AcquireStep, Grant) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + Send + 'static,
    {
        self.parts().hook = Some(Arc::new(move |step, grant| Box::pin(hook(step, grant))));
        self
    }

    /// Validates the settings and creates the consumer, without connecting to anything.
    ///
    /// # Errors
    ///
    /// Returns the first invalid or conflicting setting.
    pub fn build(self) -> Result<Consumer<S>, BuildError> {
        Ok(Consumer { member: self.draft.build()?, home: PhantomData })
    }
}

impl Draft {
    fn build(self) -> Result<Member, BuildError> {
        let Self { mut member, group, pattern, selects, has_sink, continuing } = self;
        let has_pattern = pattern.is_some() || selects.is_some() || !member.patterns.is_empty();
        let Member { parts, session, extensions, .. } = &mut member;
        check_dead_letters(parts, has_sink)?;
        check_nothing_is_zero(parts, session)?;
        if session.coordinators.is_empty() {
            return Err(BuildError::NoCoordinators);
        }
        if session.topics.is_empty() && !has_pattern {
            return Err(BuildError::NoTopics);
        }
        let mut topics = session.topics.clone();
        topics.sort();
        if let Some(pair) = topics.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(BuildError::TopicTwice(pair[0].clone()));
        }
        if session.weight > WEIGHT_MAX {
            return Err(BuildError::Weight(session.weight));
        }
        check_labels(session)?;
        check_return(session)?;
        session.lease = session.lease.validate()?;
        session.settings = group_settings(parts, has_sink, group)?;
        extensions.continue_for = continuing.length(&session.settings, parts.home.name())?;
        extensions.silence_max = continuing.silence_max();
        parts.waits_for_successors = extensions.hands_over && session.returning_within.is_none();
        if !has_pattern {
            session.settings.check_together(&session.topics)?;
        }
        if parts.mirror.is_some() && session.settings.home == Home::KafkaTransaction {
            return Err(BuildError::MirrorOfTransactions);
        }
        if let (Some(mirror), Some(predecessor)) = (parts.mirror.clone(), parts.predecessor.clone())
        {
            parts.mirror = Some(Arc::new(GuardedMirror { mirror, predecessor }));
        }
        parts.offsets.set_mirror(parts.mirror.clone());
        let names = parts.also.iter().map(|sink| sink.name()).chain([parts.home.name()]);
        let sinks = names.map(str::to_owned).collect();
        let settings = Arc::make_mut(&mut parts.partition);
        (settings.sinks, settings.on_error) = (sinks, parts.settings.on_error.for_machine());
        if let Some(text) = pattern {
            // Anchored: a pattern is meant for whole names.
            let name = format!("^(?:{text})$");
            let regex =
                Regex::new(&name).map_err(|error| BuildError::Pattern(error.to_string()))?;
            let selects = Arc::new(move |topic: &TopicName| regex.is_match(topic.as_str()));
            member.patterns.push(Pattern { name, selects });
        } else if let Some(selects) = selects {
            member.patterns.push(Pattern { name: String::new(), selects });
        }
        if member.patterns.len() > PATTERNS_MAX {
            let problem = format!("a consumer can have at most {PATTERNS_MAX} patterns");
            return Err(BuildError::Pattern(problem));
        }
        Ok(member)
    }
}

impl Continuing {
    fn silence_max(self) -> Duration {
        match self.silence.unwrap_or(self.silence_by_default) {
            Duration::ZERO => Duration::ZERO,
            length => length.max(Duration::from_millis(tenure_model::limits::SILENCE_MS_MIN)),
        }
    }

    fn length(self, group: &GroupSettings, home: &str) -> Result<Duration, SettingsError> {
        let unfenced = group.sinks.iter().find(|sink| !sink.enforces_epoch);
        let obstacle = match unfenced {
            _ if group.home != Home::Sink => Some((home, "a sink that stores the offsets")),
            Some(sink) => Some((sink.name.as_str(), "that every sink enforces the epoch itself")),
            None => None,
        };

        match (self.explicit, obstacle) {
            (Some(length), Some((sink, needed))) if !length.is_zero() => {
                let problem = format!("continue_for requires {needed}: set it to 0");
                Err(SettingsError::SinkName { sink: sink.to_owned(), problem })
            }
            (Some(length), _) => Ok(length),
            (None, None) if !self.has_takeover => Ok(self.by_default),
            (None, _) => Ok(Duration::ZERO),
        }
    }
}

fn check_dead_letters(parts: &Parts, has_sink: bool) -> Result<(), BuildError> {
    match (&parts.settings.on_error.then, has_sink, &parts.letters) {
        (Then::DeadLetterAtHome, false, _) => Err(BuildError::LettersWithoutSink),
        (Then::DeadLetterAtHome, true, None) => Err(BuildError::NoLetters),
        (Then::Fail | Then::Park | Then::DeadLetter(_), _, Some(_)) => {
            Err(BuildError::LettersUnused)
        }
        _ => Ok(()),
    }
}

fn check_nothing_is_zero(parts: &Parts, session: &SessionConfig) -> Result<(), BuildError> {
    let values = [
        ("read_ahead.records", parts.settings.read_ahead.records == 0),
        ("read_ahead.bytes", parts.settings.read_ahead.bytes == 0),
        ("acquire_deadline", parts.partition.acquire_deadline.is_zero()),
        ("topics_interval", parts.settings.topics_interval.is_zero()),
        ("idle_check_interval", parts.settings.idle_check_interval.is_zero()),
        ("partitions_max", session.partitions_max == Some(0)),
        ("weight", session.weight == 0),
    ];
    let zero = values.into_iter().find(|(_, is_zero)| *is_zero);
    zero.map_or(Ok(()), |(name, _)| Err(BuildError::Zero(name)))
}

fn check_labels(session: &SessionConfig) -> Result<(), BuildError> {
    let labels = &session.labels;
    if labels.len() > LABELS_MAX {
        return Err(BuildError::Labels(format!("there are {} labels", labels.len())));
    }
    match labels.iter().find(|(_, value)| value.len() > NAME_BYTES_MAX) {
        Some((name, value)) => {
            Err(BuildError::Labels(format!("label {name} has {} bytes", value.len())))
        }
        None => Ok(()),
    }
}

fn check_return(session: &SessionConfig) -> Result<(), BuildError> {
    let Some(length) = session.returning_within else { return Ok(()) };
    if session.instance.is_none() {
        return Err(BuildError::ReturnWithoutInstance);
    }
    let given_ms = length.as_millis();
    if (1..=u128::from(RETURNING_WITHIN_MS_MAX)).contains(&given_ms) {
        Ok(())
    } else {
        Err(BuildError::ReturnOutOfRange { given_ms })
    }
}

/// What the group is told of its home and sinks.
fn group_settings(
    parts: &Parts,
    has_sink: bool,
    settings: GroupSettings,
) -> Result<GroupSettings, BuildError> {
    let setting = |name: &str, enforcement: Enforcement| SinkSetting {
        name: name.to_owned(),
        enforces_epoch: enforcement == Enforcement::Resource,
    };
    let mut sinks = Vec::new();
    for sink in &parts.also {
        let capabilities = sink.capabilities();
        if capabilities.home == Home::KafkaTransaction {
            return Err(BuildError::OnlyAHome(sink.name().to_owned()));
        }
        sinks.push(setting(sink.name(), capabilities.enforcement));
    }
    let (name, capabilities) = (parts.home.name(), parts.home.capabilities());
    if has_sink {
        if capabilities.home == Home::Coordinator {
            return Err(BuildError::NotAHome(name.to_owned()));
        }
        sinks.push(setting(name, capabilities.enforcement));
    }
    Ok(GroupSettings { home: capabilities.home, sinks, ..settings }.validate()?)
}

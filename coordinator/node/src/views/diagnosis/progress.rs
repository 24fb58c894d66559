//! Partitions without evidence of progress, and what members know about the cause.

use tenure_core::reset::ResetStage;
use tenure_core::state::PartitionState;
use tenure_model::{MemberId, NextOffset, OffsetTarget, Partition};
use tenure_proto::v1;

use super::{Diagnosis, Known, Problem, seconds};
use crate::leader::member_status::{Held, Hindrance};
use crate::leader::waits::{Evidence, NO_PROGRESS_MS_MIN, STILL_REPORTED_MS};
use crate::naming::partition_name;
use crate::views::heard::{committed, committed_progress, held_by};
use crate::views::{lag, progress};

/// A batch that takes this long can make other partitions time out while they wait for a connection.
const SLOW_BATCH_MS: u64 = 4_000;

/// From this age on, a call can be suspect, and the partitions behind it move.
const BLOCKING_CALL_MS: u64 = 10_000;

/// A call that has outlasted the default deadline of a handler on a database server probably has none.
const HUNG_BATCH_MS: u64 = 300_000;

/// How long a commit of another partition counts as evidence that the sink works.
const SINK_PROVEN_MS: u64 = 60_000;

impl Known<'_> {
    /// Names the cause of a partition's lack of progress, and reports one that `diagnosis` misses or calls temporary.
    pub(super) fn of_progress(
        &self,
        name: &str,
        partition: Partition,
        found: &PartitionState,
        diagnosis: Option<Diagnosis>,
    ) -> Option<Diagnosis> {
        let held = self.held(partition, found);
        let held = held.as_ref();
        let blocking_ms = || self.blocking_ms(name, found.ownership.owner()?);
        let waited_ms = self.no_progress_ms(partition, found, held).or_else(blocking_ms);
        let waited_ms = waited_ms.filter(|ms| {
            !self.has_skipped_within(found, *ms) && !self.reports_skipped_call(name, found)
        });
        let problem = diagnosis.as_ref().map(|found| found.problem);

        if matches!(problem, Some(Problem::SinkUnreachable | Problem::AcquireFails)) {
            return diagnosis.map(|failure| self.explain_failure(name, found, held, failure));
        }
        let waited_ms = match (waited_ms, held) {
            (_, _) if problem == Some(Problem::TurnAwaited) => return diagnosis,
            (_, Some(held)) if problem == Some(Problem::Stalled) => {
                waited_ms.unwrap_or(held.still_ms)
            }
            (Some(ms), _) if problem.is_none_or(|problem| problem > Problem::NoProgress) => ms,
            (_, _) => return diagnosis,
        };

        let stuck = format!("{name} has made no progress for {}", seconds(waited_ms));
        let named = self.of_lock(&stuck).or_else(|| of_transaction(&stuck, held?));
        let named = named.or_else(|| self.of_silence(&stuck, found));
        let named = named.or_else(|| self.of_slow_handler(name, &stuck, found, false));
        if let Some(mut named) = named.or_else(|| self.of_pool(&stuck, found)) {
            if let Some(moving) = diagnosis.filter(|found| found.problem == Problem::Releasing) {
                named.cause += &format!("\n{}", moving.cause);
                named.next += &format!("\nfor the move, {}", moving.next);
            }
            return Some(named);
        }
        Some(match diagnosis {
            Some(stalled) if stalled.problem == Problem::Stalled => stalled,
            Some(Diagnosis { cause, next, .. }) => {
                Diagnosis::new(Problem::NoProgress, format!("{stuck}\n{cause}"), next)
            }
            None => {
                let owner =
                    found.ownership.owner().map_or("its owner".to_owned(), |owner| self.who(owner));
                let history = self.query("history", Some(name));
                let next = format!(
                    "check the handler and the log of {owner}\n{history} shows earlier owners"
                );
                Diagnosis::new(Problem::NoProgress, stuck, next)
            }
        })
    }

    /// Whether a skip of the last `ms` has passed its record. Until the next heartbeat, the owner's report still has that call.
    fn has_skipped_within(&self, found: &PartitionState, ms: u64) -> bool {
        let Some(reset) = &found.offset_reset else { return false };
        let age_ms = self.heard.now.0.saturating_sub(reset.asked.time.0);

        offset_after_skip(found).is_some() && age_ms < ms
    }

    /// Whether the owner's report has the call of a record that was skipped since. That call is older than the report says.
    fn reports_skipped_call(&self, name: &str, found: &PartitionState) -> bool {
        let call = found.ownership.owner().and_then(|owner| self.running_call(name, owner));
        call.is_some_and(|call| {
            Some(call.offset) < offset_after_skip(found)
                && self.has_skipped_within(found, call.running_ms + STILL_REPORTED_MS)
        })
    }

    /// A partition that waits behind the slow call of another one, whose diagnosis reports any problem.
    pub(super) fn of_turn(&self, name: &str, owner: &MemberId, held: &Held) -> Option<Diagnosis> {
        let status = self.heard.status(self.id, owner).filter(|_| held.waits_for_turn())?;
        let work = status.work.as_ref()?;
        let batches = work.slow_batches.filter(|all| all.oldest_ms >= SLOW_BATCH_MS)?;

        // If a deferred record or another service has the turn, only the waiting partitions show a stall.
        let is_busy = |other: &&Held| !other.waits_for_turn() && other.is_busy();
        let busy = partition_name(self.state, self.id, status.held.iter().find(is_busy)?.partition);
        let holder = work.slow_calls.first().map_or(busy, name_of);

        Some(Diagnosis::new(
            Problem::TurnAwaited,
            format!(
                "{name} waits for its turn: {} runs one call at a time, and has not finished {}",
                self.who(owner),
                describe_unfinished(&work.slow_calls, batches, &holder)
            ),
            format!("{} explains that call", self.query("why", Some(&holder))),
        ))
    }

    /// How long the call of the partition `name` has run, if it is suspect and has the only turn of `owner`.
    pub(super) fn blocking_ms(&self, name: &str, owner: &MemberId) -> Option<u64> {
        let status = self.heard.status(self.id, owner)?;
        let running_ms = self.running_call(name, owner)?.running_ms;
        (status.takes_turns() && status.concern.is_some() && running_ms >= BLOCKING_CALL_MS)
            .then_some(running_ms)
    }

    /// How long a partition has been without progress, if that is long enough to be a problem.
    pub(in crate::views) fn no_progress_ms(
        &self,
        partition: Partition,
        found: &PartitionState,
        held: Option<&Held>,
    ) -> Option<u64> {
        let waited_ms = self.waited_ms(partition, found, held);
        if waited_ms < self.no_progress_after_ms() {
            return None;
        }

        // The last sample may be older than the last heartbeat or pause.
        let lag = lag::of_partition(self.id, self.group, partition, found, self.heard);
        let evidence = progress::evidence(self.group, partition, found, held, lag);
        (evidence != Evidence::NothingWaits).then_some(waited_ms)
    }

    /// The longest [`Known::no_progress_ms`] of the group; `None` unless this node leads.
    pub(in crate::views) fn longest_wait_ms(&self) -> Option<u64> {
        self.heard.statuses?;
        let longest = self.longest_waits().into_iter().find_map(|partition| {
            let found = self.group.partitions.get(&partition)?;
            self.no_progress_ms(partition, found, self.held(partition, found).as_ref())
        });
        Some(longest.unwrap_or(0))
    }

    pub(super) fn longest_waits(&self) -> Vec<Partition> {
        let Some((waits, now_ms)) = self.heard.waits(self.id) else { return Vec::new() };
        waits.longer_than(self.no_progress_after_ms(), now_ms)
    }

    pub(super) fn no_progress_after_ms(&self) -> u64 {
        NO_PROGRESS_MS_MIN.max(self.heard.stalled_after_ms / 3 * 2)
    }

    /// From when on a lack of progress that an owner reports is a problem.
    pub(super) fn stall_bound_ms(&self) -> u64 {
        self.no_progress_after_ms().min(self.heard.stalled_after_ms)
    }

    pub(super) fn has_recent_commit(&self, partition: Partition) -> bool {
        let age =
            self.heard.waits(self.id).and_then(|(waits, now)| waits.commit_age(partition, now));
        age.is_some_and(|age_ms| age_ms < self.no_progress_after_ms())
    }

    /// Whether other partitions of the topic have committed recently, and after this one began to fail.
    pub(super) fn do_others_advance(&self, partition: Partition) -> bool {
        let Some((waits, now_ms)) = self.heard.waits(self.id) else { return false };
        let Some(waited_ms) = waits.of(partition, None, now_ms) else { return false };

        // Commits from before the failure arrive with the next heartbeat of each member.
        let intervals = self.group.members.values().map(|member| member.heartbeat_interval_ms);
        let delay_ms = intervals.max().unwrap_or(0) + STILL_REPORTED_MS;
        let bound_ms = waited_ms.saturating_sub(delay_ms).min(SINK_PROVEN_MS);
        waits.topic_commit_age(partition.topic_id, now_ms).is_some_and(|age_ms| age_ms < bound_ms)
    }

    /// What the owner's last heartbeat reports about the partition.
    pub(in crate::views) fn held(
        &self,
        partition: Partition,
        found: &PartitionState,
    ) -> Option<Held> {
        held_by(self.heard.report(self.id, found.ownership.owner()?)?, partition, found)
    }

    /// The slow call that `owner` is running for the partition `name`.
    pub(super) fn running_call(&self, name: &str, owner: &MemberId) -> Option<&v1::SlowCall> {
        let work = self.heard.status(self.id, owner)?.work.as_ref()?;
        work.slow_calls.iter().find(|call| name_of(call) == name)
    }

    fn waited_ms(&self, partition: Partition, found: &PartitionState, held: Option<&Held>) -> u64 {
        let sampled = self.heard.waits(self.id);
        let sampled = sampled
            .and_then(|(waits, now)| waits.of(partition, committed_progress(found, held), now));
        let reported = held.filter(|held| held.phase.should_advance()).map(|held| held.still_ms);
        sampled.max(reported).unwrap_or(0)
    }

    /// A timeout looks like an outage of the sink, also if a lock or a slow handler causes it.
    fn explain_failure(
        &self,
        name: &str,
        found: &PartitionState,
        held: Option<&Held>,
        failure: Diagnosis,
    ) -> Diagnosis {
        let stuck = format!("{name} is not running");
        let is_sink = failure.problem == Problem::SinkUnreachable;
        let named = self.of_lock(&stuck);
        let named =
            named.or_else(|| self.of_slow_handler(name, &stuck, found, true).filter(|_| is_sink));
        let named = named.or_else(|| self.of_pool(&stuck, found));
        let Some(mut named) = named else { return failure };

        if let Some((record, may_skip)) = failure.record {
            let is_blocked = named.problem == Problem::BlockedByLock;
            let state = if is_blocked { "waits for it" } else { "keeps failing" };
            named.cause += &format!("\nthe record at offset {record} {state}");
            if may_skip && named.problem == Problem::SlowHandler {
                named.next += &format!(
                    "\nif the record is at fault, skip it with {}",
                    self.skip(name, record)
                );
                named.record = failure.record;
            }
        }
        let reported = held.map(|held| &held.error).filter(|error| !error.is_empty());
        let earlier = found.failed_acquires.as_ref().map(|failed| &failed.last.error);
        if let Some(error) = reported.or(earlier) {
            named.cause += &format!("\nlast error: {error}");
        }
        named
    }

    /// Any member's report counts, because a blocked partition keeps changing owners.
    fn of_lock(&self, stuck: &str) -> Option<Diagnosis> {
        let lock = self.heard.work(self.id).find_map(|work| work.lock.as_ref())?;
        let v1::BlockingLock { process, user, application, table, transaction_ms } = lock;
        let table = if table.is_empty() { String::new() } else { format!(" on {table}") };
        if *process == 0 {
            let cause = format!("{stuck}: a prepared transaction holds a database lock{table}");
            let next = "find it in pg_prepared_xacts, and commit it or roll it back";
            return Some(Diagnosis::new(Problem::BlockedByLock, cause, next));
        }

        let mut facts = Vec::new();
        facts.extend((!user.is_empty()).then(|| format!("user {user}")));
        facts.extend((!application.is_empty()).then(|| format!("application {application}")));
        facts.extend(transaction_ms.map(|ms| format!("in a transaction for {}", seconds(ms))));
        let facts =
            if facts.is_empty() { String::new() } else { format!(" ({})", facts.join(", ")) };
        Some(Diagnosis::new(
            Problem::BlockedByLock,
            format!("{stuck}: process {process}{facts} holds a database lock{table}"),
            format!(
                "let that transaction finish, or end it with `SELECT pg_terminate_backend({process})`\nthe partition resumes automatically"
            ),
        ))
    }

    /// Without an owner, any member's report counts, because a failing partition keeps changing owners.
    fn of_pool(&self, stuck: &str, found: &PartitionState) -> Option<Diagnosis> {
        let is_exhausted = match found.ownership.owner() {
            Some(owner) => self.heard.status(self.id, owner)?.work.as_ref()?.pool_exhausted,
            None => self.heard.work(self.id).any(|work| work.pool_exhausted),
        };
        is_exhausted.then(|| {
            Diagnosis::new(
                Problem::PoolExhausted,
                format!("{stuck}: all connections of the application's pool are in use, or those of a pooler"),
                "enlarge the pool, or find the code that holds its connections\nthe partition resumes automatically",
            )
        })
    }

    fn of_silence(&self, stuck: &str, found: &PartitionState) -> Option<Diagnosis> {
        let owner = found.ownership.owner()?;
        let work = self.heard.status(self.id, owner)?.work.as_ref()?;

        work.database_silent.then(|| {
            Diagnosis::new(
                Problem::SinkUnreachable,
                format!("{stuck}: the database does not respond to {}", self.who(owner)),
                "check the database, the network, and that a pooler has free server connections\nthe partition resumes automatically",
            )
        })
    }

    fn of_slow_handler(
        &self,
        name: &str,
        stuck: &str,
        found: &PartitionState,
        needs_database: bool,
    ) -> Option<Diagnosis> {
        let owner = found.ownership.owner()?;
        let status = self.heard.status(self.id, owner)?;
        let work = status.work.as_ref()?;
        let batches = work.slow_batches?;
        let hanging = self.hanging_record(name, owner, found).filter(|_| !needs_database);
        let owner = self.who(owner);
        let v1::SlowBatches { handling, oldest_ms, database_responds, .. } = batches;
        if oldest_ms < SLOW_BATCH_MS || (needs_database && !(database_responds && handling > 0)) {
            return None;
        }

        let (step, fix) = match handling {
            0 => ("decoder or `before` step", "give its calls a timeout"),
            _ => (
                "handler",
                "give its calls a timeout, and move slow ones to a `before` step or set `parallel_keys`",
            ),
        };
        let fix = match oldest_ms {
            HUNG_BATCH_MS.. => "set TENURE_CALL_DEADLINE, which cancels a call that hangs",
            _ => fix,
        };
        let unfinished = describe_unfinished(&work.slow_calls, batches, name);
        let queue = match status.held.iter().filter(|held| held.waits_for_turn()).count() {
            0 => String::new(),
            1 => "\n1 partition waits for its turn behind it".to_owned(),
            count => format!("\n{count} partitions wait for their turn behind it"),
        };
        let (limit, raise) = connection_limit(Some(batches));
        let cause = format!(
            "{stuck}: the {step} of {owner} is slow or hangs, and has not finished {unfinished}{queue}{limit}"
        );
        let mut next = format!("find what the {step} waits for\n{fix}{raise}");
        if let Some(record) = hanging {
            next +=
                &format!("\nif the record is at fault, skip it with {}", self.skip(name, record));
        }
        let record = hanging.map(|record| (record, true));
        Some(Diagnosis { record, ..Diagnosis::new(Problem::SlowHandler, cause, next) })
    }

    /// The record of the group's only slow call, if a skip can pass it. Several slow calls suggest an outage.
    fn hanging_record(
        &self,
        name: &str,
        owner: &MemberId,
        found: &PartitionState,
    ) -> Option<NextOffset> {
        let call = self.running_call(name, owner).filter(|call| call.records == 1)?;
        let mut held = self.heard.status(self.id, owner)?.held.iter();
        let held = held.find(|held| partition_name(self.state, self.id, held.partition) == name);

        let call_count: usize = self.heard.work(self.id).map(|work| work.slow_calls.len()).sum();
        let is_first = committed(found, held) == Some(call.offset);
        NextOffset::new(call.offset).ok().filter(|_| is_first && call_count == 1)
    }
}

/// The offset to which the partition's last reset has moved it, if that was a skip and has passed its record.
fn offset_after_skip(found: &PartitionState) -> Option<u64> {
    let reset = found.offset_reset.as_ref()?;
    let ResetStage::Done(moved) = reset.stage else { return None };

    (matches!(reset.to, OffsetTarget::Past(_)) && moved.from != Some(moved.to))
        .then(|| moved.to.get())
}

/// The records and the age of the call of the partition `name`, or else of the longest call, behind which it may wait.
/// Without a call, those of the oldest batch.
fn describe_unfinished(calls: &[v1::SlowCall], batches: v1::SlowBatches, name: &str) -> String {
    let Some(call) = calls.iter().find(|call| name_of(call) == name).or(calls.first()) else {
        let v1::SlowBatches { oldest_records, oldest_ms, .. } = batches;
        let records = if oldest_records == 1 { "record" } else { "records" };
        return format!("a batch of {oldest_records} {records} in {}", seconds(oldest_ms));
    };

    let records = match call.records {
        1 => "the record at".to_owned(),
        count => format!("a batch of {count} records from"),
    };
    let age = seconds(call.running_ms);
    format!("{records} offset {} of {} in {age}", call.offset, name_of(call))
}

fn name_of(call: &v1::SlowCall) -> String {
    format!("{}/{}", call.topic, call.partition)
}

/// What to add to a cause and to its next step if handlers occupy all connections.
pub(super) fn connection_limit(batches: Option<v1::SlowBatches>) -> (String, &'static str) {
    match batches {
        Some(v1::SlowBatches { waiting: waiting @ 1.., handling: 1.., .. }) => (
            format!(
                "\nits handlers use all database connections, and {waiting} more of its partitions wait for one"
            ),
            "\nTENURE_CONNECTIONS_MAX sets how many handlers run at once",
        ),
        Some(_) | None => (String::new(), ""),
    }
}

fn of_transaction(stuck: &str, held: &Held) -> Option<Diagnosis> {
    let Hindrance::OpenTransaction { from } = held.hindrance.as_deref()? else { return None };
    let withheld = held.end_offset.unwrap_or(0).saturating_sub(from.get());
    (held.position >= from.get()).then(|| {
        Diagnosis::new(
            Problem::TransactionOpen,
            format!("{stuck}: a Kafka transaction is open at offset {from}, and {withheld} records wait for its end"),
            "find its producer with `kafka-transactions.sh describe-producers`, and let it commit or abort\n\
             `kafka-transactions.sh find-hanging` finds a transaction that the broker does not time out",
        )
    })
}

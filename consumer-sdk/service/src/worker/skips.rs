//! Logs examples of the records that no handler selects, and counts them for `tenure why`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_sdk::details;
use tenure_sdk::model::TopicName;
use tenure_sdk::report::SkippedRecords;
use tenure_sdk::source::Record;
use tokio::time::Instant;

use crate::route::Item;
use crate::route::condition::Unselected;
use crate::route::rejection::Fate;

/// How long a selected record, or a near miss, affects the report.
const RECENT: Duration = Duration::from_secs(600);

/// The log gets this many distinct examples of a topic, from among its first skipped records.
const EXAMPLES_MAX: usize = 5;
const EXAMINED_MAX: usize = 1000;

pub(super) struct Skips {
    /// Whether examples may quote their records.
    shows_values: bool,
    topics: Mutex<BTreeMap<TopicName, OfTopic>>,
}

#[derive(Default)]
struct OfTopic {
    figures: SkippedRecords,
    selected_at: Option<Instant>,
    near_miss_at: Option<Instant>,
    others: Examples,
    near_misses: Examples,
}

#[derive(Default)]
struct Examples {
    logged: BTreeSet<String>,
    examined_count: usize,
}

impl Skips {
    pub(super) fn new(shows_values: bool) -> Self {
        Self { shows_values, topics: Mutex::default() }
    }

    /// Notes the committed records of a topic.
    pub(super) fn note(&self, topic: &TopicName, items: &[Item]) {
        let (mut topics, now) = (self.topics.lock(), Instant::now());
        let known = topics.entry(topic.clone()).or_default();
        let (mut last, mut last_near_miss) = (None, None);

        for item in items.iter().filter(|item| !item.is_stored()) {
            let Some(Fate::Unselected(unselected)) = item.fate() else {
                (known.figures.in_a_row, known.selected_at, last) = (0, Some(now), None);
                continue;
            };

            known.figures.in_a_row += 1;
            last = Some((unselected, item.record()));
            let examples = if unselected.is_near_miss() {
                known.figures.near_misses += 1;
                (known.near_miss_at, last_near_miss) = (Some(now), last);
                &mut known.near_misses
            } else {
                &mut known.others
            };
            examples.log(unselected, item.record(), self.shows_values);
        }

        if let Some((unselected, record)) = last.filter(|_| self.shows_values) {
            known.figures.last = example(unselected, record);
        }
        if let Some((unselected, record)) = last_near_miss.filter(|_| self.shows_values) {
            known.figures.last_near_miss = example(unselected, record);
        }
    }

    pub(super) fn report(&self) -> Vec<(TopicName, SkippedRecords)> {
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| at.elapsed() < RECENT);
        let mut report = Vec::new();

        for (topic, known) in &mut *self.topics.lock() {
            if !is_recent(known.near_miss_at) {
                known.figures.near_misses = 0;
            }
            known.figures.has_selected = is_recent(known.selected_at);
            report.push((topic.clone(), known.figures.clone()));
        }
        report
    }
}

fn example(unselected: &Unselected, record: &Record) -> String {
    details::join("the conditions do not hold", unselected.describe(record))
}

impl Examples {
    fn log(&mut self, unselected: &Unselected, record: &Record, shows_values: bool) {
        if self.logged.len() == EXAMPLES_MAX || self.examined_count == EXAMINED_MAX {
            return;
        }
        self.examined_count += 1;

        let found = unselected.describe(record);
        if self.logged.insert(found.clone()) {
            let (topic, partition, offset) = (&record.topic, record.partition.index, record.offset);
            let found = shows_values.then(|| tracing::field::display(found));
            tracing::warn!(%topic, %partition, %offset, found, "skipped a record: {unselected}");
        }
    }
}

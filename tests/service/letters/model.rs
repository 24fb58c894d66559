//! Generated letters and commands have the same result on every route as on a sorted list in memory.

mod in_topic;

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use tenure::Transaction;
use tenure::prelude::*;
use tenure_harness::figures::tell;
use tenure_harness::pipeline::driver::SHARING;
use tenure_harness::pipeline::{Database, Dialect, Pipeline};
use tenure_harness::tier::{seed, seed_count};

use super::{Handled, OLD_TOPIC_ID, Route, note};
use crate::embedded::{Embed, RUNTIME, eventually, start};

const PARTITIONS: [u32; 6] = [0, 1, 2, 9, 10, 11];

/// Its letters fill several batches, and no command discards them in bulk.
const DENSE: u32 = 1;

/// Each group of reasons, as `--by-reason` prints it.
const REASONS: [&str; 3] =
    ["order # has an unknown currency", "it's 1% of \"order #\"\nin €", "skipped by ann: line #"];
const SKIP: usize = 2;

/// Partition and offset.
type Place = (u32, u64);

#[derive(Clone, Debug)]
enum Selection {
    All,
    Partition(u32),
    Ids(Vec<Place>),
    /// A part of the first reason.
    Text,
    /// An index of [`REASONS`].
    Group(usize),
}

/// The expected content of the tables.
#[derive(Default)]
struct Model {
    /// The group of each record's reason.
    reasons: BTreeMap<Place, usize>,
    letters: BTreeSet<Place>,
    /// The retried letters of each partition, in the order in which its owner must handle them.
    queues: BTreeMap<u32, Vec<u64>>,
}

impl Model {
    fn generate(random: &mut StdRng) -> Self {
        let mut places = BTreeSet::from_iter((400..1_600).map(|offset| (DENSE, offset)));
        while places.len() < 2_300 {
            let power = 10_u64.pow(random.random_range(0..=12));
            let offset = (power + random.random_range(0..60)).saturating_sub(30);
            places.insert((*PARTITIONS.choose(random).unwrap(), offset));
        }

        let mut reason = || [0, 0, 0, 0, 0, 1, 1, 1, 1, SKIP][random.random_range(0..10)];
        let reasons = places.iter().map(|place| (*place, reason())).collect();
        Self { reasons, letters: places, ..Self::default() }
    }

    fn selection(&self, random: &mut StdRng) -> Selection {
        match random.random_range(0..5) {
            0 => Selection::All,
            1 => Selection::Partition(*PARTITIONS.choose(random).unwrap()),
            2 => Selection::Ids(self.reasons.keys().copied().choose_multiple(random, 30)),
            3 => Selection::Text,
            _ => Selection::Group(random.random_range(0..REASONS.len())),
        }
    }

    fn selects(&self, selection: &Selection, place: &Place) -> bool {
        match selection {
            Selection::All => true,
            Selection::Partition(partition) => place.0 == *partition,
            Selection::Ids(places) => places.contains(place),
            Selection::Text => self.reasons[place] == 0,
            Selection::Group(group) => self.reasons[place] == *group,
        }
    }

    fn listed(&self, selection: &Selection) -> Vec<Place> {
        self.letters.iter().copied().filter(|place| self.selects(selection, place)).collect()
    }

    /// Returns the numbers of changed records, and of copies of skips that were left.
    fn apply(&mut self, verb: &str, selection: &Selection) -> (usize, usize) {
        if verb == "undo" {
            let mut places = self.queued();
            places.retain(|place| self.selects(selection, place));

            for (partition, offsets) in &mut self.queues {
                offsets.retain(|offset| !places.contains(&(*partition, *offset)));
            }
            self.letters.extend(&places);
            return (places.len(), 0);
        }

        let is_named = matches!(selection, Selection::Ids(_));
        let (changed, left): (Vec<_>, Vec<_>) = self
            .listed(selection)
            .into_iter()
            .partition(|place| is_named || self.reasons[place] != SKIP);
        for (partition, offset) in &changed {
            self.letters.remove(&(*partition, *offset));
            if verb == "retry" {
                self.queues.entry(*partition).or_default().push(*offset);
            }
        }
        (changed.len(), left.len())
    }

    fn queued(&self) -> Vec<Place> {
        let queues = self.queues.iter();
        queues.flat_map(|(partition, all)| all.iter().map(|offset| (*partition, *offset))).collect()
    }

    fn reason(&self, place: &Place) -> String {
        REASONS[self.reasons[place]].replace('#', &format!("{}-{}", place.0, place.1))
    }
}

/// A paused group with a member, and its model.
struct Trial<'a> {
    pipeline: &'a Pipeline,
    route: Route,
    model: Model,
}

impl Trial<'_> {
    fn store_letters(&self) {
        let name = &self.pipeline.name;
        let row = |place @ (partition, offset): &Place| {
            let suffix = if self.model.reasons[place] == SKIP { "/skip" } else { "" };
            let reason = self.model.reason(place).replace('\'', "''");
            let id = id(place);
            format!("('{name}{suffix}', '{id}', '{name}', {partition}, {offset}, '[]', '{reason}')")
        };

        for rows in Vec::from_iter(self.model.letters.iter().map(row)).chunks(500) {
            self.pipeline.db.sql(&format!(
                "INSERT INTO tenure_dead_letter (group_name, id, topic, partition_index, record_offset, headers, reason) \
                 VALUES {}",
                rows.join(", ")
            ));
        }
    }

    /// `None` if the command has failed because no ID names a record.
    fn run(&self, verb: &str, selection: &Selection, more: &[&str]) -> Option<Value> {
        let mut command = self.route.command(self.pipeline, verb);
        match selection {
            Selection::All if verb == "list" => &mut command,
            Selection::All => command.arg("--all"),
            Selection::Partition(index) => {
                command.args(["--partition", &format!("{}/{index}", self.pipeline.name)])
            }
            Selection::Ids(places) => {
                command.args(places.iter().map(|at| format!("--id={}", id(at))))
            }
            Selection::Text => command.args(["--matching", "UNKNOWN curr"]),
            Selection::Group(group) => command.args(["--matching", &pattern(*group)]),
        };

        let output = command.args(more).args(["-o", "json"]).output().unwrap();
        let is_absent = String::from_utf8_lossy(&output.stderr).contains("has no such record");
        assert!(output.status.success() || is_absent, "{verb} {selection:?}: {output:?}");
        serde_json::from_slice(&output.stdout).ok()
    }

    fn check_list(&self, selection: &Selection, limit: usize) {
        let expected = self.model.listed(selection);
        let limit_flag = format!("--limit={limit}");
        let first = self.run("list", selection, &[&limit_flag]).unwrap();
        let second = first["next_page"].as_str().map(|token| {
            self.run("list", selection, &[&limit_flag, &format!("--page={token}")]).unwrap()
        });

        let pages = [&first].into_iter().chain(&second);
        let found = pages.flat_map(|page| page["letters"].as_array().unwrap());
        let found = found.map(|letter| json!([letter["id"], letter["reason"], letter["skipped"]]));
        let wanted = expected.iter().take(2 * limit).map(|place| {
            json!([id(place), self.model.reason(place), self.model.reasons[place] == SKIP])
        });

        assert_eq!(first["total"], expected.len(), "{selection:?}");
        assert_eq!(Vec::from_iter(found), Vec::from_iter(wanted), "{selection:?}");
    }

    fn check_groups(&self) {
        let listed = self.run("list", &Selection::All, &["--by-reason"]).unwrap();
        let found = listed["reasons"].as_array().unwrap().iter();
        let found = found
            .map(|group| (group["reason"].as_str().unwrap().to_owned(), group["count"].clone()));

        let count = |group| json!(self.model.listed(&Selection::Group(group)).len());
        let wanted = (0..REASONS.len()).map(|group| (pattern(group), count(group)));
        assert_eq!(BTreeMap::from_iter(found), BTreeMap::from_iter(wanted));
    }

    fn check_change(&mut self, verb: &str, selection: &Selection) {
        let result = self.run(verb, selection, &["-r", "test"]);
        let count =
            |key| result.as_ref().map_or(0, |result| result[key].as_u64().unwrap() as usize);
        let expected = self.model.apply(verb, selection);
        assert_eq!((count("changed"), count("skipped")), expected, "{verb} {selection:?}");

        let queued = self.places("tenure_deferred ORDER BY partition_index, due_ms, record_offset");
        let letters = self.places("tenure_dead_letter ORDER BY partition_index, record_offset");
        assert!(queued == self.model.queued(), "the order after {verb} {selection:?}");
        assert!(letters.iter().eq(&self.model.letters), "the letters after {verb} {selection:?}");
    }

    fn places(&self, rows: &str) -> Vec<Place> {
        let rows =
            self.pipeline.db.rows(&format!("SELECT partition_index, record_offset FROM {rows}"));
        let pairs = rows.iter().map(|row| row.split_once('|').unwrap());
        pairs.map(|(index, offset)| (index.parse().unwrap(), offset.parse().unwrap())).collect()
    }

    fn play(&mut self, random: &mut StdRng) {
        self.check_groups();
        for _ in 0..seed_count(200) {
            let selection = self.model.selection(random);
            let spares_dense = matches!(selection, Selection::Ids(_))
                || matches!(selection, Selection::Partition(index) if index != DENSE);

            match *["list", "retry", "retry", "undo", "discard"].choose(random).unwrap() {
                "discard" if spares_dense => self.check_change("discard", &selection),
                "list" | "discard" => self.check_list(&selection, random.random_range(1..450)),
                verb => self.check_change(verb, &selection),
            }
        }

        // Whatever was drawn, these cross the limits of a batch, a scan and a page.
        let skips = self.model.listed(&Selection::Group(SKIP)).into_iter().take(30);
        self.check_change("retry", &Selection::Ids(skips.collect()));
        self.check_change("retry", &Selection::All);
        self.check_change("undo", &Selection::All);
        self.check_list(&Selection::Group(SKIP), 201);
        self.check_list(&Selection::All, 450);
        self.check_change("retry", &Selection::Text);
    }
}

fn id((partition, offset): &Place) -> String {
    format!("{OLD_TOPIC_ID}/{partition}/{offset}")
}

fn pattern(group: usize) -> String {
    REASONS[group].replace("1%", "#%")
}

/// The handled records by partition, each in the order of its calls.
fn by_partition(handled: &Handled) -> Vec<Place> {
    let mut places = std::mem::take(&mut *handled.lock().unwrap());
    places.sort_by_key(|(partition, _)| *partition);
    places
}

/// Runs the commands of `route`, has the owners handle what they have retried, and returns the model.
fn check_commands<X: Transaction>(pipeline: &Pipeline, route: Route) -> Model {
    let seed = seed();
    tell(format_args!("TENURE_SEED={seed}"));
    let mut random = StdRng::seed_from_u64(seed ^ route as u64 ^ (pipeline.db.dialect as u64) << 1);

    let handled = Handled::default();
    let service = pipeline.service::<X>(&[SHARING]).with_state(handled.clone());
    let running = start(service.on(Topic::raw(&pipeline.name), note));
    super::pause(pipeline);

    let mut trial = Trial { pipeline, route, model: Model::generate(&mut random) };
    trial.store_letters();
    trial.play(&mut random);

    pipeline.operate("resume @");
    eventually(|| pipeline.db.sql("SELECT count(*) FROM tenure_deferred"), |count| count == "0");
    running.stop();
    assert!(by_partition(&handled) == trial.model.queued(), "the order of the handler's calls");
    trial.model
}

/// The third route: a program lists and retries the remaining letters, except the copies of skips.
macro_rules! check_code {
    ($transaction:ty, $pipeline:expr, $model:expr) => {{
        let handled = Handled::default();
        let service = $pipeline.service::<$transaction>(&[]).with_state(handled.clone());
        let service = service.on(Topic::raw(&$pipeline.name), note);
        let letters = RUNTIME.block_on(service.dead_letters()).unwrap();

        let mut expected = $model.listed(&Selection::All);
        expected.retain(|place| $model.reasons[place] != SKIP);
        let listed = RUNTIME.block_on(letters.list(700)).unwrap().into_iter();
        assert!(listed.map(|letter| letter.id).eq(expected.iter().take(700).map(id)));

        assert!(expected.len() > 500, "the retry has several batches");
        assert_eq!(RUNTIME.block_on(letters.retry_all()).unwrap().handled, expected.len());
        assert!(by_partition(&handled) == expected, "the order of the handler's calls");
    }};
}

fn pipeline(db: Option<Database>) -> Option<Pipeline> {
    let mut pipeline = Pipeline::new(db?, 12)?;
    pipeline.auditor = None;
    Some(pipeline)
}

#[test]
fn cluster_and_code_agree_with_a_sorted_list_on_postgres() {
    let Some(pipeline) = pipeline(Database::new(Dialect::Postgres)) else { return };
    let model = check_commands::<tenure::postgres::Tx>(&pipeline, Route::Cluster);
    check_code!(tenure::postgres::Tx, pipeline, model);
}

#[test]
fn database_agrees_with_a_sorted_list_in_a_linguistic_collation() {
    let options =
        "TEMPLATE template0 ENCODING 'UTF8' LOCALE_PROVIDER icu ICU_LOCALE 'en-u-ka-shifted'";
    let Some(pipeline) = pipeline(Database::postgres(options)) else { return };
    check_commands::<tenure::postgres::Tx>(&pipeline, Route::Database);
}

#[test]
fn cluster_agrees_with_a_sorted_list_on_mysql() {
    let Some(pipeline) = pipeline(Database::new(Dialect::Mysql)) else { return };
    check_commands::<tenure::mysql::Tx>(&pipeline, Route::Cluster);
}

#[test]
fn cluster_and_code_agree_with_a_sorted_list_on_sqlite() {
    let Some(pipeline) = pipeline(Database::new(Dialect::Sqlite)) else { return };
    let model = check_commands::<tenure::sqlite::Tx>(&pipeline, Route::Cluster);
    check_code!(tenure::sqlite::Tx, pipeline, model);
}

//! Replays the scenario tests of a release, as recorded by that release's own state machine.
//!
//! | line of `scenarios/*.txt`                             | meaning                   |
//! |-------------------------------------------------------|---------------------------|
//! | `# NAME`                                              | the test that it came from |
//! | `start`                                               | an empty state            |
//! | `snapshot BYTES`                                      | a prepared state          |
//! | `entry INDEX BYTES -> DIGEST RESULT EVENT…`           | one command               |
//! | `restore INDEX TIME WALL_TIME EPOCH -> DIGEST EVENT`  | a restore from a backup   |

use std::fmt::Debug;
use std::fs;

use bytes::Bytes;
use tenure_core::{Context, State};
use tenure_model::{ClusterTime, Epoch, FeatureLevel, Index, Timestamp};

use super::{files, folder, released_levels, variant_name};
use crate::codec::tests::bytes_of;
use crate::codec::{Batch, decode_batch, decode_snapshot, digest_of, encode_batch};

#[test]
fn released_scenarios_replay_with_the_same_results_and_digests() {
    for level in released_levels() {
        let (mut state, mut scenario) = (State::default(), "");

        for line in recorded(level).lines() {
            let (input, expected) = line.split_once(" -> ").unwrap_or((line, ""));
            scenario = input.strip_prefix("# ").unwrap_or(scenario);
            let found = replay(&mut state, level, input);

            let index = state.applied;
            assert_eq!(found, expected, "level {level} changed in {scenario}, at index {index}");
        }
    }
}

/// The text of all scenarios.
pub(super) fn recorded(level: FeatureLevel) -> String {
    let files = files(&folder(level).join("scenarios"));
    files.iter().map(|file| fs::read_to_string(file).unwrap()).collect()
}

/// Records the results that the inputs of the first level's scenarios have at `level`.
pub(super) fn record(level: FeatureLevel) {
    let directory = folder(level).join("scenarios");
    fs::create_dir_all(&directory).unwrap();

    for file in files(&folder(FeatureLevel::FIRST).join("scenarios")) {
        let (mut state, mut text) = (State::default(), String::new());
        for line in fs::read_to_string(&file).unwrap().lines() {
            let input = line.split_once(" -> ").map_or(line, |(input, _)| input);
            text += &match replay(&mut state, level, input).as_str() {
                "" => format!("{input}\n"),
                found => format!("{input} -> {found}\n"),
            };
        }
        fs::write(directory.join(file.file_name().unwrap()), text).unwrap();
    }
}

/// Applies one line and returns its result, which is empty if the line has none.
fn replay(state: &mut State, level: FeatureLevel, input: &str) -> String {
    match input.split_whitespace().collect::<Vec<_>>()[..] {
        [] | ["#", _] => return String::new(),
        ["start"] => *state = State::default(),
        ["snapshot", bytes] => *state = decode_snapshot(&bytes_of(bytes)).unwrap(),
        ["entry", index, bytes] => return apply(state, index, bytes),
        ["restore", index, time, wall_time, epoch] => {
            return restore(state, [index, time, wall_time, epoch]);
        }
        _ => panic!("malformed line: {input}"),
    }

    state.level = state.level.max(level);
    String::new()
}

fn apply(state: &mut State, index: &str, bytes: &str) -> String {
    let bytes = Bytes::from(bytes_of(bytes));
    let Batch { time, proposed_at, commands } = decode_batch(&bytes).unwrap();
    assert_eq!(encode_batch(time, proposed_at, &commands), bytes, "encoding of {commands:?}");

    let context = Context { index: Index(index.parse().unwrap()), time, proposed_at };
    let applied = state.apply(context, &commands[0]);

    let result = applied.result.as_ref().map_or_else(kind, kind);
    let mut words = vec![digest_of(state).to_string(), result];
    words.extend(applied.events.iter().map(kind));
    words.join(" ")
}

fn restore(state: &mut State, numbers: [&str; 4]) -> String {
    let [index, time, wall_time, epoch] = numbers.map(|number| number.parse().unwrap());
    let context =
        Context { index: Index(index), time: ClusterTime(time), proposed_at: Timestamp(wall_time) };

    state.restore(context, Epoch::new(epoch).unwrap());
    format!("{} ClusterRestored", digest_of(state))
}

fn kind(value: &impl Debug) -> String {
    variant_name(&format!("{value:?}")).to_owned()
}

//! Who may depend on whom, and what the pure crates may not use.
//!
//! Change these tables only together with docs/internals/architecture.md.

#![allow(
    clippy::unwrap_used,
    reason = "a test fails by panicking; clippy exempts only test functions"
)]

mod cycles;
mod imports;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A crate and what it may depend on directly, apart from dev- and build-dependencies.
struct Layer {
    package: &'static str,
    /// Crates of this workspace.
    ours: &'static [&'static str],
    /// Other crates.
    others: &'static [&'static str],
}

#[rustfmt::skip]
const LAYERS: &[Layer] = &[
    Layer { package: "tenure-model", ours: &[], others: &["const-fnv1a-hash", "serde", "serde_bytes", "thiserror"] },
    Layer {
        package: "tenure-core",
        ours: &["tenure-model"],
        others: &["const-fnv1a-hash", "serde", "serde_bytes", "thiserror"],
    },
    Layer {
        package: "tenure-token",
        ours: &["tenure-model"],
        others: &["base64", "ed25519-dalek", "thiserror"],
    },
    Layer { package: "tenure-platform", ours: &[], others: &["rustix"] },
    Layer { package: "tenure-text", ours: &[], others: &["encoding_rs"] },
    Layer { package: "tenure-version", ours: &[], others: &[] },
    Layer { package: "tenure-planner", ours: &["tenure-model"], others: &["const-fnv1a-hash", "foldhash", "indexmap"] },
    Layer {
        package: "tenure-proto",
        ours: &["tenure-model"],
        others: &["bytes", "prost", "thiserror", "tonic", "tonic-prost"],
    },
    Layer {
        package: "tenure-coordinator",
        ours: &[
            "tenure-model", "tenure-text", "tenure-core", "tenure-planner", "tenure-proto", "tenure-token", "tenure-identity",
            "tenure-platform",
        ],
        others: &[
            "axum", "bytes", "codeq", "crc32fast", "jiff", "flate2", "fnv", "futures", "http-body-util", "openraft",
            "parking_lot", "postcard", "prometheus", "prost", "prost-reflect", "raft-log", "rand",
            "rustix", "rustls", "serde", "serde_cbor_2", "serde_json", "sha2", "shlex", "thiserror", "tokio",
            "tokio-rustls", "tokio-stream", "toml", "tonic", "tonic-health", "tonic-reflection",
            "tracing",
        ],
    },
    Layer {
        package: "tenure-identity",
        ours: &["tenure-model", "tenure-text"],
        others: &[
            "hyper-util", "rustls", "rustls-webpki", "sha2", "thiserror", "tokio", "tokio-rustls", "tonic", "x509-cert",
        ],
    },
    Layer {
        package: "tenure-sdk",
        ours: &["tenure-model", "tenure-proto", "tenure-identity", "tenure-platform", "tenure-text"],
        others: &[
            "async-trait", "bytes", "dashmap", "futures", "metrics", "parking_lot", "prost", "rand",
            "regex", "thiserror", "tokio", "tokio-stream", "tonic", "tracing",
        ],
    },
    Layer {
        package: "tenure-kafka",
        ours: &["tenure-model", "tenure-text", "tenure-sdk"],
        others: &["base64", "bytes", "futures", "openssl-probe", "openssl-sys", "rdkafka", "rdkafka-sys", "serde_json", "thiserror", "tokio", "tracing"],
    },
    Layer {
        package: "tenure-sink-sqlite",
        ours: &["tenure-model", "tenure-sdk"],
        others: &["rusqlite", "thiserror", "tokio", "tracing"],
    },
    Layer {
        package: "tenure-sink-postgres",
        ours: &["tenure-identity", "tenure-model", "tenure-sdk", "tenure-text"],
        others: &[
            "bytes", "deadpool-postgres", "futures", "percent-encoding", "rustls", "rustls-native-certs",
            "serde", "thiserror", "tokio", "tokio-postgres", "tokio-postgres-rustls", "tracing",
        ],
    },
    // A crate of its own, so that the program does not wait for these libraries in a build of the workspace.
    Layer {
        package: "tenure-adapter",
        ours: &["tenure-sdk", "tenure-sink-postgres"],
        others: &["bb8", "diesel", "diesel-async", "futures", "parking_lot", "sea-orm", "sqlx", "thiserror", "tokio"],
    },
    Layer {
        package: "tenure-sink-postgres-sqlx",
        ours: &["tenure-adapter", "tenure-model", "tenure-sdk", "tenure-sink-postgres"],
        others: &["futures", "sqlx"],
    },
    Layer {
        package: "tenure-sink-mysql",
        ours: &["tenure-model", "tenure-sdk"],
        others: &["futures", "sqlx", "sqlx-core", "tokio", "tracing"],
    },
    Layer {
        package: "tenure-sink-redis",
        ours: &["tenure-identity", "tenure-model", "tenure-sdk", "tenure-text"],
        others: &["redis", "rustls", "tokio", "tracing"],
    },
    Layer {
        package: "tenure-sink-kafka",
        ours: &["tenure-kafka", "tenure-model", "tenure-sdk"],
        others: &["rand", "rdkafka", "tokio", "tracing"],
    },
    Layer {
        package: "tenure-sink-object-store",
        ours: &["tenure-model", "tenure-sdk"],
        others: &[
            "bytes", "futures", "object_store", "rand", "reqwest", "rustls", "serde", "serde_json",
            "tokio", "tracing",
        ],
    },
    Layer {
        package: "tenure-sink-http",
        ours: &["tenure-model", "tenure-sdk", "tenure-sink-postgres", "tenure-token"],
        others: &[
            "async-trait", "bytes", "deadpool-postgres", "futures", "http", "http-body-util", "hyper-util",
            "thiserror", "tokio", "tokio-postgres", "tonic", "tower-layer", "tower-service",
            "tracing",
        ],
    },
    Layer { package: "tenure-stored", ours: &["tenure-sdk", "tenure-sink-postgres"], others: &["futures", "hex", "serde_json"] },
    Layer {
        package: "tenure",
        ours: &[
            "tenure-adapter", "tenure-identity", "tenure-kafka", "tenure-sdk", "tenure-sink-kafka", "tenure-sink-mysql",
            "tenure-sink-postgres", "tenure-sink-postgres-sqlx", "tenure-sink-sqlite", "tenure-stored",
        ],
        others: &[
            "anyhow", "axum", "base64", "bytes", "const-fnv1a-hash", "crc32fast", "futures", "hex", "humantime", "jiff",
            "metrics", "metrics-exporter-prometheus", "murmur2",
            "opentelemetry", "parking_lot", "regex", "serde", "serde_json", "strsim", "thiserror", "tokio", "tracing",
            "tracing-opentelemetry", "tracing-subscriber", "sqlx",
        ],
    },
    Layer {
        package: "tenure-host",
        ours: &["tenure", "tenure-sink-postgres", "tenure-sink-sqlite"],
        others: &["anyhow", "futures", "parking_lot", "regex", "thiserror", "tokio", "tracing", "tracing-subscriber"],
    },
    Layer { package: "tenure-python", ours: &["tenure", "tenure-host", "tenure-version"], others: &["pyo3"] },
    Layer { package: "tenure-jvm", ours: &["tenure", "tenure-host"], others: &["anyhow", "jni-sys", "parking_lot"] },
];

/// Top of the house: the program and the tests may use every crate.
const TOP: &[&str] = &[
    "tenure-cli",
    "tenure-examples",
    "tenure-cli-tests",
    "tenure-compat-tests",
    "tenure-consumer-tests",
    "tenure-coordinator-tests",
    "tenure-jvm-tests",
    "tenure-python-tests",
    "tenure-repository-tests",
    "tenure-sinks-tests",
    "tenure-harness",
    "tenure-bench",
    "tenure-manual",
    "tenure-service-tests",
    "tenure-sim",
    "tenure-wait",
];

/// What the pure crates' clippy.toml must ban: anything that two replicas would see differently.
const BANS: &[&str] = &[
    "std::collections::HashMap",
    "std::collections::HashSet",
    "std::collections::hash_map::RandomState::new",
    "std::sync::Mutex",
    "std::thread::spawn",
    "std::time::Instant",
    "std::time::Instant::now",
    "std::time::SystemTime",
    "std::time::SystemTime::now",
];

#[test]
fn each_layer_depends_only_on_what_the_table_allows() {
    let mut forbidden = Vec::new();
    for layer in LAYERS {
        let allowed: BTreeSet<&str> = layer.ours.iter().chain(layer.others).copied().collect();
        let dependencies = cargo_tree(layer.package, &["--depth", "1"]);
        let more = dependencies.into_iter().filter(|dependency| !allowed.contains(&**dependency));
        forbidden.extend(more.map(|dependency| format!("{} -> {dependency}", layer.package)));
    }
    assert!(forbidden.is_empty(), "not in the table: {}", forbidden.join(", "));
}

#[test]
fn no_layer_reaches_another_of_ours_through_a_third() {
    // Two seams that a direct list cannot show: the SDK and what stands on it know
    // nothing of the coordinator's logic, and the pure crates reach no runtime.
    for package in [
        "tenure-sdk",
        "tenure-kafka",
        "tenure-sink-sqlite",
        "tenure-sink-postgres",
        "tenure-sink-postgres-sqlx",
        "tenure-sink-mysql",
        "tenure-sink-redis",
        "tenure-sink-kafka",
        "tenure-sink-object-store",
        "tenure-sink-http",
    ] {
        let all = cargo_tree(package, &[]);
        for forbidden in ["tenure-core", "tenure-planner", "tenure-coordinator", "openraft"] {
            assert!(!all.contains(forbidden), "{package} must not reach {forbidden}");
        }
    }
    // Drivers of sinks that a build must ask for.
    let program = tree("tenure-cli", &[]);
    for driver in ["sqlx", "redis", "object_store"] {
        assert!(!program.contains(driver), "the program must not bring {driver} by itself");
    }
    for package in ["tenure-model", "tenure-core", "tenure-planner", "tenure-proto"] {
        let all = cargo_tree(package, &[]);
        for forbidden in ["rdkafka", "rusqlite", "tokio-postgres", "openraft"] {
            assert!(!all.contains(forbidden), "{package} must not reach {forbidden}");
        }
    }
    for package in ["tenure-model", "tenure-core", "tenure-planner"] {
        let all = cargo_tree(package, &[]);
        for forbidden in ["tokio", "rand", "prost", "serde_cbor_2"] {
            assert!(!all.contains(forbidden), "{package} must not reach {forbidden}");
        }
    }
}

#[test]
fn every_crate_of_the_workspace_has_a_layer() {
    let known: BTreeSet<String> = LAYERS
        .iter()
        .map(|layer| layer.package)
        .chain(TOP.iter().copied())
        .map(Into::into)
        .collect();
    assert_eq!(members(), known);
}

#[test]
fn no_crate_lies_inside_another() {
    let manifest =
        |package: &serde_json::Value| PathBuf::from(package["manifest_path"].as_str().unwrap());
    let manifests = BTreeSet::from_iter(packages().iter().map(manifest));

    for inner in &manifests {
        let mut outer = inner.ancestors().skip(2).map(|directory| directory.join("Cargo.toml"));
        assert_eq!(outer.find(|it| manifests.contains(it)), None, "{}", inner.display());
    }
}

#[test]
fn pure_crates_ban_clocks_threads_and_unordered_maps() {
    for folder in ["coordinator/core", "coordinator/planner"] {
        let text = fs::read_to_string(root().join(folder).join("clippy.toml")).unwrap();
        let paths: BTreeSet<&str> = text
            .lines()
            .filter(|line| !line.trim_start().starts_with('#'))
            .filter_map(|line| line.split_once("path = \"")?.1.split('"').next())
            .collect();
        for ban in BANS {
            assert!(paths.contains(ban), "{folder}/clippy.toml does not ban {ban}");
        }
    }
}

#[test]
fn pure_crates_have_no_async_and_lift_no_ban() {
    for folder in ["coordinator/core/src", "coordinator/planner/src", "proto/model/src"] {
        for path in source_files(&root().join(folder)) {
            let text = fs::read_to_string(&path).unwrap();
            for word in
                ["async fn", "async move", ".await", "disallowed_types", "disallowed_methods"]
            {
                assert!(!has_word(&text, word), "{} has {word:?}", path.display());
            }
        }
    }
}

/// Machines that the simulator runs as they ship: folder, its path in imports, and how the simulator makes one.
const MACHINES: &[(&str, &str, &str)] = &[
    ("consumer-sdk/consumer/src/partition", "tenure_sdk::partition::", "Machine::new("),
    ("coordinator/node/src/leader", "tenure_coordinator::leader::", "Leader::new("),
];

/// What a machine may not know: a runtime, a protocol library, a client, a clock, randomness of its own.
const NOT_IN_MACHINES: &[&str] =
    &["tokio", "tonic", "rdkafka", "Clock", "Instant", "SystemTime", "async ", ".await", "rand::"];

#[test]
fn machines_know_no_runtime_no_client_and_no_clock() {
    for (folder, ..) in MACHINES {
        for path in source_files(&root().join(folder)) {
            let code = code_of(&path);
            for word in NOT_IN_MACHINES {
                assert!(!has_word(&code, word), "{} knows {word:?}", path.display());
            }
        }
    }
}

#[test]
fn simulator_runs_the_machines_that_ship() {
    let simulator = source_files(&root().join("tests/sim/src"));
    for (folder, import, make) in MACHINES {
        let is_used = simulator.iter().any(|path| {
            let code = code_of(path);
            code.contains(import) && code.contains(make)
        });
        assert!(is_used, "the simulator does not run the machine in {folder}");
    }
}

/// A file that no module names is compiled by nobody, and no other check looks at it.
#[test]
fn every_source_file_is_part_of_a_target() {
    let mut reached = BTreeSet::new();
    let targets = packages().into_iter().flat_map(|package| {
        let targets = package["targets"].as_array().unwrap().clone();
        targets.into_iter().map(|target| PathBuf::from(target["src_path"].as_str().unwrap()))
    });
    let mut left: Vec<(PathBuf, bool)> = targets.map(|path| (path, true)).collect();
    while let Some((path, is_root)) = left.pop() {
        let path = path.canonicalize().unwrap();
        if reached.insert(path.clone()) {
            left.extend(modules_of(&path, is_root).into_iter().map(|path| (path, false)));
        }
    }
    // Compiled as a module of an earlier release.
    reached.insert(root().join("deploy/migrate/export.rs"));
    let files = source_files(&root());
    let orphans: Vec<_> = files.iter().filter(|path| !reached.contains(*path)).collect();
    assert!(orphans.is_empty(), "no module names {orphans:?}");
}

/// The files of the modules that a file declares.
fn modules_of(path: &Path, is_root: bool) -> Vec<PathBuf> {
    let beside = path.parent().unwrap();
    let below = if is_root { beside.to_owned() } else { path.with_extension("") };
    let (text, mut named, mut files) = (code_of(path), None, Vec::new());
    for line in text.lines().map(str::trim) {
        if let Some(path) = line.strip_prefix("#[path = \"") {
            named = path.strip_suffix("\"]");
        } else if let Some(declared) = line.strip_suffix(';')
            && let Some((before, name)) = declared.rsplit_once("mod ")
            && (before.is_empty() || before.starts_with("pub"))
        {
            let file = named.take().map_or_else(|| below.join(name), |path| beside.join(path));
            let candidates = [file.clone(), file.with_extension("rs")];
            files.extend(candidates.into_iter().find(|file| file.is_file()));
        }
    }
    files
}

/// Whether a text has a word that is no part of a longer name.
fn has_word(text: &str, word: &str) -> bool {
    let is_name = |char: char| char.is_alphanumeric() || char == '_';
    let goes_on = |outer: Option<char>, edge: Option<char>| {
        outer.is_some_and(is_name) && edge.is_some_and(is_name)
    };
    text.match_indices(word).any(|(at, _)| {
        let (before, after) = (text[..at].chars().last(), text[at + word.len()..].chars().next());
        !goes_on(before, word.chars().next()) && !goes_on(after, word.chars().last())
    })
}

/// Text of a file without its comments.
fn code_of(path: &Path) -> String {
    let text = fs::read_to_string(path).unwrap();
    let lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn only_the_kafka_crate_and_jni_lift_the_ban_on_unsafe_code() {
    let exempt = ["consumer-sdk/kafka", "consumer-sdk/jvm/src/jni.rs", file!()];
    for path in source_files(&root()) {
        let relative = path.strip_prefix(root()).unwrap();
        if exempt.iter().any(|path| relative.starts_with(path)) {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        assert!(!text.contains("unsafe_code"), "{} lifts the ban", relative.display());
    }
}

/// A follower gives the raft leader's lease up when the leader's process is gone (`coordinator/node/src/raft/failover.rs`): an
/// old leader that reads by its lease could answer with what is no longer so.
#[test]
fn nothing_is_read_by_the_lease_of_the_raft_leader() {
    for path in source_files(&root().join("coordinator")) {
        let code = code_of(&path);
        assert!(!code.contains("LeaseRead"), "{} reads by the lease", path.display());
    }
}

fn root() -> PathBuf {
    // Tests run in the folder of their package; one that was compiled in may be another checkout's.
    Path::new("../..").canonicalize().unwrap()
}

/// Names of the packages that `package` depends on for a build without tests, in all its features.
fn cargo_tree(package: &str, more: &[&str]) -> BTreeSet<String> {
    tree(package, &[&["--all-features"], more].concat())
}

/// As [`cargo_tree`], in the features that a build has by itself.
fn tree(package: &str, more: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--package", package, "--edges", "normal"])
        .args(["--prefix", "none", "--locked"])
        .args(more)
        .current_dir(root())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8(output.stdout).unwrap();
    let names: BTreeSet<String> = tree
        .lines()
        .skip(1)
        .filter_map(|line| line.split(' ').next())
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect();
    assert!(tree.starts_with(package), "cargo tree spoke of something else: {tree}");
    names
}

/// Names of the workspace's packages.
fn members() -> BTreeSet<String> {
    packages().iter().map(|package| package["name"].as_str().unwrap().to_owned()).collect()
}

/// The workspace's packages, as cargo tells them.
fn packages() -> Vec<serde_json::Value> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--format-version", "1", "--offline", "--locked"])
        .current_dir(root())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    metadata["packages"].as_array().unwrap().clone()
}

/// All files `*.rs` below `folder`, without build output and hidden folders.
fn source_files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            if path.is_dir() && name != "target" && !name.starts_with('.') {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                files.push(path);
            }
        }
    }
    assert!(!files.is_empty(), "no source files below {}", folder.display());
    files
}

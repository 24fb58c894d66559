//! Every command that the program has, found by its help, and called as that says: also those that come later.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::{Command, Output};
use std::sync::LazyLock;

use tempfile::TempDir;
use tenure_harness::process::tenure_bin;

use crate::operate::group::OperatedGroup;

/// Commands that go on until somebody ends them, or start a whole cluster; other tests run them.
const ENDLESS: [&str; 5] = ["serve", "demo", "playground", "report-lag", "watch"];

/// Commands that this operated gives a reason to refuse.
const REFUSED: [&str; 17] = [
    "cluster migrate",    // there is no export
    "cluster recover",    // the node runs
    "cluster remove",     // it is the only voter
    "cluster transfer",   // there is no other voter
    "cluster restore",    // the folder has data
    "delete group",       // it has members
    "delete topic",       // it is read
    "export-kafka-group", // it has members
    "import-kafka-group", // no Kafka answers
    "letters discard",    // no member is a service
    "letters list",       // the same
    "letters retry",      // the same
    "letters show",       // the same
    "letters undo",       // the same
    "offsets skip",       // the partition does not stand still
    "replay",             // no member had the label
    "sink files",         // there is no such resource
];

/// A command as its help describes it.
pub(crate) struct Described {
    /// Words after `tenure`.
    pub(crate) name: String,
    pub(crate) help: String,
}

fn tenure(words: &[String], folder: &Path) -> Output {
    let mut command = Command::new(tenure_bin());
    command.args(words).current_dir(folder).env("XDG_CONFIG_HOME", folder);
    command.env("TENURE_SINK_URL", format!("file:{}", folder.display()));
    command.env("DATABASE_URL", format!("postgres:///shop?user=ann&host={}", folder.display()));
    command.output().unwrap()
}

fn said(output: &Output) -> String {
    [&output.stdout[..], &output.stderr].map(String::from_utf8_lossy).concat()
}

fn words(text: &str) -> Vec<String> {
    text.split(' ').filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// All commands without further ones below them, in the order of the help. Each is a process: all tests ask once.
pub(crate) fn all_commands() -> &'static [Described] {
    static COMMANDS: LazyLock<Vec<Described>> = LazyLock::new(|| {
        let (folder, mut commands) = (TempDir::new().unwrap(), Vec::new());
        find_commands("", folder.path(), &mut commands);
        assert!(commands.len() > 40, "{} commands", commands.len());
        commands
    });
    &COMMANDS
}

/// The names under all headings that end in "commands".
fn listed_commands(help: &str) -> Vec<&str> {
    let sections = help.split("\n\n").filter_map(|section| section.split_once("ommands:\n"));
    sections
        .flat_map(|(_, list)| list.lines())
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
        .filter(|name| !name.is_empty() && *name != "help")
        .collect()
}

fn find_commands(above: &str, folder: &Path, found: &mut Vec<Described>) {
    let output = tenure(&words(&format!("{above} --help")), folder);
    let help = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{above}: {help}");
    let below = listed_commands(&help);
    // `tenure cluster` works without a further word, too.
    if below.is_empty() || help.contains("[COMMAND]") {
        found.push(Described { name: above.to_owned(), help: help.clone() });
    }
    for name in below {
        find_commands(format!("{above} {name}").trim(), folder, found);
    }
}

/// What the usage demands, one by one: `--to <PLACE>`, `<GROUP>`.
fn demanded(command: &Described) -> Vec<String> {
    let usage = command.help.lines().find_map(|line| line.strip_prefix("Usage: tenure ")).unwrap();
    let usage = usage.strip_prefix(&command.name).unwrap();
    let (mut parts, mut depth) = (vec![String::new()], 0);
    for character in usage.trim().chars() {
        match character {
            '<' | '[' => depth += 1,
            '>' | ']' => depth -= 1,
            _ => {}
        }
        let is_value =
            parts.last().unwrap().starts_with("--") && !parts.last().unwrap().contains(' ');
        if character == ' ' && depth == 0 && !is_value {
            parts.push(String::new());
        } else {
            parts.last_mut().unwrap().push(character);
        }
    }
    // A member may be left out where something else says who is meant.
    parts.retain(|part| !part.is_empty() && (!part.starts_with('[') || part == "[MEMBER]"));
    parts
}

/// What a user who has read the help would write for it.
fn filled(part: &str, command: &str, examples: &BTreeMap<&str, String>) -> Vec<String> {
    // Of several ways the first.
    let part = part.strip_prefix('<').and_then(|rest| rest.split_once('|')).map_or_else(
        || part.to_owned(),
        |(first, _)| if first.starts_with("--") { first.to_owned() } else { format!("<{first}>") },
    );
    let (flag, value) = match part.split_once(' ') {
        Some((flag, value)) => (Some(flag), value),
        None if part.starts_with("--") => (Some(part.as_str()), ""),
        None => (None, part.as_str()),
    };
    let name = value.trim_end_matches("...").trim_matches(['<', '>', '[', ']']);
    let value = (!name.is_empty()).then(|| {
        let of_command = format!("{command} {name}");
        let example = examples.get(of_command.as_str()).or_else(|| examples.get(name));
        example.unwrap_or_else(|| panic!("`tenure {command}` wants {name}: give an example here"))
    });
    flag.map(str::to_owned).into_iter().chain(value.cloned()).collect()
}

/// A group with two members that all commands can be tried on.
fn live_group(name: &'static str) -> (OperatedGroup, TempDir) {
    let operated = OperatedGroup::on_own_node(name, 4);
    operated.append(5);
    operated.member("ann");
    operated.until_runs("ann", 4);
    operated.member("bob");
    operated.until_runs("bob", 2);
    (operated, TempDir::new().unwrap())
}

fn examples(operated: &OperatedGroup) -> BTreeMap<&'static str, String> {
    let node = &operated.node;
    let described = operated.described();
    let partitions = described["partitions"].as_array().unwrap();
    let of_bob = partitions.iter().find(|info| info["member"] == "bob").unwrap();
    let partition = format!("orders/{}", of_bob["index"]);
    let other = format!(
        "orders/{}",
        partitions.iter().find(|info| info["member"] == "ann").unwrap()["index"]
    );
    let (config, raft, client) = (node.file(1), node.raft_address(1), node.client_address(1));
    let examples = [
        ("GROUP", operated.fault),
        ("PARTITION", partition.as_str()),
        ("MEMBER", "ann"),
        ("pin PARTITION", other.as_str()),
        ("TOPIC", "orders"),
        ("REASON", "tried"),
        ("COUNT", "3"),
        ("PLACE", "earliest"),
        ("FLOOR", "1"),
        ("NODE", "1"),
        ("ID", "1"),
        ("letters show ID", "AAAAAAAAAAAAAAAAAAAAAQ/0/1"),
        ("RAFT_ADDRESS", raft.as_str()),
        ("CLIENT_ADDRESS", client.as_str()),
        ("COORDINATORS", client.as_str()),
        ("CONFIG", config.to_str().unwrap()),
        ("FILE", "backup"),
        ("signing-key FILE", "signing.key"),
        ("certs show FILE", "certs/authority.pem"),
        ("DIRECTORY", "manual"),
        ("SHELL", "bash"),
        ("NAME", "prod"),
        ("NAME=VALUE", "version=1.4.2"),
        ("HOSTS", "127.0.0.1"),
        ("DIALECT", "postgres"),
        ("URL", "file:."),
        ("RESOURCE", "billing/AAAAAAAAAAAAAAAAAAAAAQ/0"),
        ("KAFKA", "127.0.0.1:1"),
        ("TOPICS", "orders"),
        ("KAFKA_GROUP", "old"),
        ("COMMAND", "true"),
    ];
    examples.map(|(name, value)| (name, value.to_owned())).into()
}

/// Words of a call: the nodes are named where the command takes them.
fn call(command: &Described, nodes: &str, examples: &BTreeMap<&str, String>) -> Vec<String> {
    let mut call = words(&command.name);
    if command.help.contains("--context <NAME>") {
        call.extend(["--coordinators".to_owned(), nodes.to_owned()]);
    }
    if command.help.contains("--timeout-ms") {
        // On a busy machine.
        call.extend(["--timeout-ms".to_owned(), "60000".to_owned()]);
    }
    if command.name.ends_with("-kafka-group") {
        // The usage omits it, because --kafka-config can name the brokers instead.
        call.extend(["--kafka".to_owned(), examples["KAFKA"].clone()]);
    }
    for part in demanded(command) {
        call.extend(filled(&part, &command.name, examples));
    }
    call
}

#[test]
fn every_command_works_as_its_help_says() {
    let (operated, folder) = live_group("commands");
    let examples = examples(&operated);
    let nodes = operated.node.addresses().join(",");
    let mut refused = BTreeSet::new();
    for command in all_commands() {
        let name = command.name.as_str();
        assert!(!command.help.starts_with('\n'), "{name} does not say what it does");
        if ENDLESS.contains(&name) {
            continue;
        }
        let call = call(command, &nodes, &examples);
        let output = tenure(&call, folder.path());
        match output.status.code() {
            Some(0) => {}
            // The group names no sink: it says so, or that it is not done yet.
            Some(1 | 3) if name == "fence" => {}
            Some(1) => {
                let text = said(&output);
                assert!(
                    text.starts_with("error: ") && text.lines().count() <= 3,
                    "{call:?}: {text}"
                );
                refused.insert(name);
            }
            other => panic!("{call:?} ends with {other:?}: {}", said(&output)),
        }
        if name == "unfence" {
            operated.until_all_run();
        }
    }
    assert_eq!(refused, BTreeSet::from(REFUSED));
}

#[test]
fn wrong_use_is_answered_in_one_line_with_the_next_step() {
    let (operated, folder) = live_group("wrong-use");
    let mut examples = examples(&operated);
    let nodes = operated.node.addresses().join(",");
    let check = |call: &[String], exit: i32, lines: usize, says: &[&str]| {
        let output = tenure(call, folder.path());
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(exit), "{call:?}: {text}");
        assert_eq!((text.lines().count(), output.stdout.len()), (lines, 0), "{call:?}: {text}");
        assert!(
            says.iter().all(|part| text.contains(part)),
            "{call:?} lacks one of {says:?}: {text}"
        );
    };
    for command in all_commands() {
        let name = command.name.as_str();
        let next = format!("; next: `tenure {name} --help`");
        check(&words(&format!("{name} --nonsense")), 2, 1, &["error: unexpected argument", &next]);
        let demanded = demanded(command);
        if !demanded.is_empty() {
            check(&words(name), 2, 1, &["error: the following required arguments", &next]);
        }
        if ENDLESS.contains(&name) || !command.help.contains("--context <NAME>") {
            continue;
        }
        if demanded.iter().any(|part| part == "<GROUP>") {
            let known = examples.insert("GROUP", "nobody".to_owned()).unwrap();
            check(&call(command, &nodes, &examples), 1, 2, &["error: UNKNOWN_GROUP", "\nnext: "]);
            examples.insert("GROUP", known);
            let away = call(command, "127.0.0.1:1", &examples);
            check(
                &away,
                1,
                2,
                &["error: NO_LEADER: 127.0.0.1:1 refuses the connection", "\nnext: "],
            );
        }
    }
}

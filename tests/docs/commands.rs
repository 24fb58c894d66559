//! The `tenure` command lines in the manual.
//!
//! Each is passed to the program with `--help` appended, which parses every argument and executes
//! nothing. Lines in `sh` and `console` blocks must also have the arguments that the usage requires.

use std::collections::BTreeMap;
use std::process::Command;

use tenure_harness::process::tenure_bin;

use super::markdown::{Page, pages};
use super::{assert_none, root};

/// Sample values for placeholders that the parser would reject.
const PLACEHOLDERS: &[(&str, &str)] = &[
    ("HOST:PORT", "127.0.0.1:7400"),
    ("ID", "1"),
    ("N", "1"),
    ("OFFSET", "1"),
    ("PARTITION", "orders/1"),
    ("REVISION", "1"),
    ("TOPIC/INDEX", "orders/1"),
];

/// Words at which the arguments of `tenure` end in a shell line.
const OPERATORS: &[&str] = &["|", "||", "&", "&&", ";", ">", ">>", "<", "2>&1"];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Form {
    /// Inline code, which may omit required arguments.
    Mention,
    Complete,
}

#[test]
fn every_command_line_parses() {
    let mut commands = BTreeMap::new();
    for page in pages(&root()) {
        for command in commands_in(&page) {
            commands.insert(command, page.path.clone());
        }
    }
    assert!(commands.len() > 80, "found only {} command lines", commands.len());

    let mut invalid = Vec::new();
    for ((words, form), page) in commands {
        if let Err(error) = check(&words, form) {
            invalid.push(format!("{}: tenure {}: {error}", page.display(), words.join(" ")));
        }
    }
    assert_none("invalid command lines", &invalid);
}

#[test]
fn wrong_command_lines_are_rejected() {
    let parses = |line| check(&invocations(line)[0], Form::Complete).is_ok();
    assert!(parses("A=b tenure resume billing --reason 'all clear' | cat # comment"));
    for line in [
        "tenure absent",
        "tenure groups --absent",
        "tenure groups --output absent",
        "tenure resume billing",
        "tenure resume --reason fixed",
    ] {
        assert!(!parses(line), "{line}");
    }
}

fn commands_in(page: &Page) -> Vec<(Vec<String>, Form)> {
    let mut commands = Vec::new();
    for (language, prompt) in [("sh", ""), ("console", "$ ")] {
        for block in page.blocks_in(language) {
            let script = block.text.replace("\\\n", " ");
            let lines = script.lines().filter_map(|line| line.strip_prefix(prompt));
            commands.extend(lines.flat_map(invocations).map(|words| (words, Form::Complete)));
        }
    }

    for span in &page.spans {
        // Usage synopses and the offset mirror's metadata are not command lines.
        let is_other = span.contains(['[', '<']) || span.starts_with("tenure epoch=");
        if span.starts_with("tenure ") && !is_other {
            commands.extend(invocations(span).into_iter().map(|words| (words, Form::Mention)));
        }
    }
    commands
}

/// Returns the arguments of each `tenure` command in a shell line.
fn invocations(line: &str) -> Vec<Vec<String>> {
    if !line.contains("tenure ") {
        return Vec::new();
    }

    let words = shlex::split(line).unwrap_or_else(|| panic!("unbalanced quotes: {line}"));
    let mut found = Vec::new();
    for command in words.split(|word| OPERATORS.contains(&word.as_str())) {
        let Some(start) = command.iter().position(|word| word == "tenure") else { continue };
        let before = &command[..start];
        let is_in_container = before.iter().any(|word| word == "exec");
        if is_in_container || before.iter().all(|word| word.contains('=')) {
            found.push(command[start + 1..].iter().map(|word| sample(word).to_owned()).collect());
        }
    }
    found
}

fn sample(word: &str) -> &str {
    PLACEHOLDERS.iter().find(|(name, _)| *name == word).map_or(word, |(_, value)| value)
}

fn check(words: &[String], form: Form) -> Result<(), String> {
    let own = words.iter().take_while(|word| *word != "--");
    let output = Command::new(tenure_bin()).args(own).arg("--help").output().unwrap();
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).trim().to_owned());
    }

    let is_informational = words.iter().any(|word| word == "--help" || word == "--version");
    if form == Form::Mention || is_informational {
        return Ok(());
    }
    check_required(words, &String::from_utf8_lossy(&output.stdout))
}

/// Compares `words` with the usage line.
fn check_required(words: &[String], help: &str) -> Result<(), String> {
    let usage = help.lines().find_map(|line| line.strip_prefix("Usage: tenure ")).unwrap();
    let required = usage.split(' ').filter(|word| is_always_required(word));
    let (required_flags, required_count) = split_arguments(required, help);
    let (flags, count) = split_arguments(words.iter().map(String::as_str), help);

    if count < required_count || required_flags.iter().any(|flag| !flags.contains(flag)) {
        return Err(format!("a required argument is missing: {usage}"));
    }
    Ok(())
}

/// Excludes `[OPTIONAL]` words and the words of a choice, `<--one <A>|--other <B>>`.
fn is_always_required(word: &str) -> bool {
    !word.contains(['[', ']', '|']) && !word.starts_with("<-") && !word.ends_with(">>")
}

/// Returns the flags, and the number of subcommands and positional arguments.
fn split_arguments<'a>(
    mut words: impl Iterator<Item = &'a str>,
    help: &str,
) -> (Vec<&'a str>, usize) {
    let (mut flags, mut count) = (Vec::new(), 0);
    while let Some(word) = words.next() {
        if !word.starts_with('-') {
            count += 1;
            continue;
        }

        flags.push(word.split_once('=').map_or(word, |(flag, _)| flag));
        if help.contains(&format!("{word} <")) {
            words.next();
        }
    }
    (flags, count)
}

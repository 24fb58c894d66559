//! Checks on the help of all commands.

use clap::Command;

use super::Cli;

/// The visible commands with their full names, in the order of the help.
pub(super) fn all_commands() -> Vec<(String, Command)> {
    let mut root = Cli::definition().disable_help_subcommand(true);
    root.build();

    let mut found = Vec::new();
    collect("tenure", &root, &mut found);
    found
}

fn collect(name: &str, command: &Command, found: &mut Vec<(String, Command)>) {
    found.push((name.to_owned(), command.clone()));
    for below in command.get_subcommands().filter(|below| !below.is_hide_set()) {
        collect(&format!("{name} {}", below.get_name()), below, found);
    }
}

/// The text after the options, and its example command lines.
pub(super) fn notes_and_examples(command: &Command) -> (String, Vec<String>) {
    let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let (notes, examples) = text.split_once("Examples:\n").unwrap_or((&text, ""));
    (notes.trim().to_owned(), examples.lines().map(|line| line.trim().to_owned()).collect())
}

#[test]
fn every_command_has_an_example_that_parses() {
    for (name, command) in all_commands() {
        let (_, examples) = notes_and_examples(&command);
        assert!(
            command.has_subcommands() || examples.iter().any(|line| line.starts_with(&name)),
            "{name} has no example"
        );

        for example in examples {
            assert!(example.len() <= 98, "wrapping would break this example: {example}");
            let words = shlex::split(&example)
                .unwrap()
                .into_iter()
                .take_while(|word| word != ">" && word != "|");
            if let Err(error) = Cli::definition().try_get_matches_from(words) {
                panic!("{example}: {error}");
            }
        }
    }
}

#[test]
fn help_fits_100_columns_apart_from_the_usage() {
    for (name, mut command) in all_commands() {
        let help = command.render_long_help().to_string();
        for line in help.lines().filter(|line| !line.starts_with("Usage:")) {
            assert!(line.chars().count() <= 100, "{name}: {line}");
        }
    }
}

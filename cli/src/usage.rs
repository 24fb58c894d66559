//! Parses the command line, and reports a usage error in one line with the next step.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{Arg, Args as _, Command, CommandFactory as _, FromArgMatches as _};

use crate::client::QueryArgs;
use crate::commands::Cli;
use crate::error::exit;
use crate::render::complain;

/// Parses the arguments of the process, starting with the program name.
pub(crate) fn parse(words: Vec<OsString>) -> Result<Cli, clap::Error> {
    let mut root = Cli::definition();
    let words = command_first(&root, words);
    let matches = root
        .try_get_matches_from_mut(&words)
        .or_else(|_| root.try_get_matches_from_mut(attach_wait_duration(words)))?;
    Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut root))
}

/// Moves connection and output flags from before the command name to after it.
///
/// As global flags of the root, they would be accepted and ignored by commands that do not connect.
fn command_first(root: &Command, words: Vec<OsString>) -> Vec<OsString> {
    let shared = QueryArgs::augment_args(Command::new("shared"));
    let mut words = words.into_iter().peekable();
    let mut path = Vec::from_iter(words.next());
    let mut flags = Vec::new();

    let mut command = root;
    while command.has_subcommands()
        && let Some(word) = words.peek().and_then(|word| word.to_str())
    {
        if let Some(below) = command.find_subcommand(word) {
            command = below;
            path.extend(words.next());
        } else if let Some(count) = shared.get_arguments().find_map(|flag| word_count(flag, word)) {
            flags.extend(words.by_ref().take(count));
        } else {
            // A misspelled command or --help, which clap should see first.
            path.extend(words.next());
            break;
        }
    }

    path.into_iter().chain(flags).chain(words).collect()
}

/// If `word` is `flag`, the number of words that the flag and its value occupy.
fn word_count(flag: &Arg, word: &str) -> Option<usize> {
    let attached = match word.strip_prefix("--") {
        Some(long) => long
            .strip_prefix(flag.get_long()?)
            .filter(|rest| rest.is_empty() || rest.starts_with('='))?,
        None => word.strip_prefix('-')?.strip_prefix(flag.get_short()?)?,
    };
    Some(if attached.is_empty() && flag.get_action().takes_values() { 2 } else { 1 })
}

/// Rewrites `--wait 10m` to `--wait=10m`. Applied only to an invalid command line, since `--wait GROUP` is valid too.
fn attach_wait_duration(mut words: Vec<OsString>) -> Vec<OsString> {
    let flag = words.iter().take_while(|word| *word != "--").position(|word| word == "--wait");
    if let Some(at) = flag
        && let Some(value) = words.get(at + 1).and_then(|word| word.to_str())
        && value.starts_with(|first: char| first.is_ascii_digit() || first == 'P')
    {
        words[at] = format!("--wait={value}").into();
        words.remove(at + 1);
    }
    words
}

/// Says what is wrong with the command line; prints help and version where these are asked for.
pub(crate) fn explain(error: &clap::Error) -> ExitCode {
    let is_help = error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand;
    if is_help || !error.use_stderr() {
        // Nobody may read it to its end.
        let _printed = error.print();
        return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(exit::USAGE));
    }
    let words = std::env::args_os().skip(1);
    let words: Vec<String> = words.map(|word| word.to_string_lossy().into_owned()).collect();
    let command = meant(Cli::command(), &words);
    let text = one_line(&error.render().to_string());
    complain(format_args!("{text}; next: `{command} --help`"));
    ExitCode::from(exit::USAGE)
}

/// The command that `words` name, as far as there is such a one.
fn meant(mut command: Command, words: &[String]) -> String {
    let mut path = command.get_name().to_owned();
    for word in words {
        if let Some(next) = command.find_subcommand(word).cloned() {
            path = format!("{path} {word}");
            command = next;
        }
    }
    path
}

/// The message alone: without the usage, which help has too.
fn one_line(rendered: &str) -> String {
    let message = rendered.split("\n\nUsage:").next().unwrap_or_default();
    let message = message.split("\n\nFor more information").next().unwrap_or_default();
    let mut line = String::new();
    for part in message.lines().map(str::trim).filter(|part| !part.is_empty()) {
        let (separator, part) = match part.strip_prefix("tip: ") {
            Some(tip) => ("; ", tip),
            None if line.is_empty() => ("", part),
            None if line.ends_with(':') || part.starts_with('[') => (" ", part),
            None => (", ", part),
        };
        line += separator;
        line += part;
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_normalized_up_to_the_arguments_of_a_child_process() {
        for (typed, expected) in [
            ("-c a:1 --wide groups", "groups -c a:1 --wide"),
            ("--context groups offsets -ojson show g", "offsets show --context groups -ojson g"),
            (
                "--context=prod lock l -- sh -c x --wait 1s",
                "lock --context=prod l -- sh -c x --wait 1s",
            ),
            ("-c a:1 grups", "grups -c a:1"),
            ("fence g --wait 10m", "fence g --wait=10m"),
            ("fence --wait g", "fence --wait g"),
        ] {
            let words =
                ["tenure"].into_iter().chain(typed.split(' ')).map(OsString::from).collect();
            let words = attach_wait_duration(command_first(&Cli::command(), words));
            assert_eq!(words[1..], expected.split(' ').collect::<Vec<_>>());
        }
    }

    #[test]
    fn wrong_usage_is_one_line_with_all_that_is_missing_and_what_is_similar() {
        let check = |words: &str, expected: &str| {
            let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
            let error = Cli::command().try_get_matches_from(&words).unwrap_err();
            assert_eq!(one_line(&error.render().to_string()), expected);
        };
        let missing = "error: the following required arguments were not provided: --reason <REASON>, <PARTITION>";
        check("tenure unpin billing", missing);
        let similar =
            "error: unrecognized subcommand 'grups'; a similar subcommand exists: 'groups'";
        check("tenure grups", similar);
        let possible =
            "error: invalid value 'x' for '--output <OUTPUT>' [possible values: table, json, yaml]";
        check("tenure groups -o x", possible);
        let words = ["offsets", "show", "billing"].map(str::to_owned);
        assert_eq!(meant(Cli::command(), &words), "tenure offsets show");
    }
}

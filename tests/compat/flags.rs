//! Every command, flag and environment variable of the last release still exists.

use std::path::Path;
use std::process::Command;

use crate::baseline;
use crate::release::{CURRENT, LAST, Release, succeed};

#[test]
fn released_commands_flags_and_variables_exist() {
    assert!(!accepts(&["groups"], "--no-such-flag"));
    let root_help = help(&executable(CURRENT), &[]);
    let recorded = baseline::recorded("flags.txt", || inventory(&executable(LAST), &[]));

    let mut missing = Vec::new();
    for line in recorded.lines() {
        let (name, options) = line.split_once(':').unwrap();
        let command: Vec<&str> = name.split(' ').skip(1).collect();
        let help = help(&executable(CURRENT), &command);
        let listed = options_in(&help);

        for option in options.split_whitespace().filter(|option| !listed.contains(option)) {
            let exists = match option.starts_with('-') {
                true => accepts(&command, option),
                false => root_help.contains(option),
            };
            if !exists {
                missing.push(format!("{name} {option}"));
            }
        }
    }

    baseline::assert_intended("flags.txt", &Vec::from_iter(missing.iter().map(String::as_str)));
}

/// One line for a command and for each command below it: `tenure COMMAND: OPTION…`.
fn inventory(program: &Path, command: &[&str]) -> String {
    let help = help(program, command);
    let name = [&["tenure"], command].concat().join(" ");
    let mut lines = format!("{name}: {}\n", options_in(&help).join(" "));

    let sections = help.split("\n\n").filter_map(|section| section.split_once('\n'));
    let listed = sections.filter(|(heading, _)| heading.to_lowercase().ends_with("commands:"));
    for line in listed.flat_map(|(_, rows)| rows.lines()) {
        let subcommand = line[2..].split(' ').next().unwrap();
        if !["", "help"].contains(&subcommand) {
            lines += &inventory(program, &[command, &[subcommand]].concat());
        }
    }
    lines
}

/// The flags that a help text defines, and the environment variables that it names.
fn options_in(help: &str) -> Vec<&str> {
    let mut options = Vec::new();
    for line in help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --"))
    {
        let words = line.split_whitespace().take_while(|word| word.starts_with('-'));
        options.extend(
            words.map(|word| word.split([',', '[']).next().unwrap()).filter(|word| word.len() > 1),
        );
    }

    let words = help.split(|character: char| !character.is_ascii_uppercase() && character != '_');
    options.extend(words.filter(|word| word.starts_with("TENURE_")));
    options
}

/// Whether the parser knows a flag that the help omits. The second `--help` is for flags that consume the first.
fn accepts(command: &[&str], flag: &str) -> bool {
    let output = CURRENT.tenure().args(command).args([flag, "--help", "--help"]).output().unwrap();
    !String::from_utf8_lossy(&output.stderr).contains("unexpected argument")
}

fn help(program: &Path, command: &[&str]) -> String {
    succeed(Command::new(program).args(command).arg("--help"))
}

fn executable(release: Release) -> std::path::PathBuf {
    release.tenure().get_program().into()
}

//! Names for clusters, and what is made of the commands' own help.

use std::path::Path;
use std::process::{Command, Output};

use tenure_harness::process::tenure_bin;

use super::{Dev, said};

const NOBODY: &str = "127.0.0.1:1";

struct User<'a> {
    home: &'a Path,
}

impl User<'_> {
    fn run(&self, arguments: &[&str], variables: &[(&str, &str)]) -> Output {
        let mut command = Command::new(tenure_bin());
        for name in ["TENURE_CONTEXT", "TENURE_COORDINATORS", "XDG_CONFIG_HOME"] {
            command.env_remove(name);
        }
        command.args(arguments).env("HOME", self.home).envs(variables.iter().copied());
        command.output().unwrap()
    }

    fn check(&self, arguments: &[&str], variables: &[(&str, &str)], exit: i32, says: &str) {
        let output = self.run(arguments, variables);
        let text = said(&output);
        assert_eq!(output.status.code(), Some(exit), "{arguments:?} {variables:?}: {text}");
        assert!(text.contains(says), "{arguments:?} {variables:?} lacks {says:?}: {text}");
    }
}

#[test]
fn context_stands_for_a_cluster_and_gives_way_to_arguments_and_environment() {
    let dev = Dev::start();
    let home = tempfile::tempdir().unwrap();
    let user = User { home: home.path() };
    let none = "no groups";
    user.check(&["context", "list"], &[], 0, "no contexts");
    user.check(&["context", "set", "dev", "-c", &dev.address], &[], 0, "it is in use");
    user.check(&["context", "set", "gone", "-c", NOBODY], &[], 0, "`tenure context use gone`");
    user.check(&["groups"], &[], 0, none);

    // What counts, from the last to the first.
    let address = ("TENURE_COORDINATORS", NOBODY);
    let quick = ["groups", "--timeout-ms", "500"];
    user.check(&quick, &[("TENURE_CONTEXT", "gone")], 1, NOBODY);
    user.check(&quick, &[address], 1, NOBODY);
    user.check(&["groups", "--context", "dev"], &[address], 0, none);
    let named = [&quick[..], &["--context", "dev", "-c", NOBODY]].concat();
    user.check(&named, &[], 1, NOBODY);

    user.check(&["context", "use", "gone"], &[], 0, "gone is in use");
    user.check(&quick, &[], 1, NOBODY);
    user.check(&["context", "remove", "gone"], &[], 0, "none is in use");
    user.check(&["context", "use", "gone"], &[], 2, "`tenure context list`");
    user.check(&["groups", "--context", "gone"], &[], 2, "`tenure context list`");
    user.check(&["context", "list"], &[], 0, &dev.address);
}

#[test]
fn credentials_of_the_context_in_use_go_to_no_other_address() {
    let dev = Dev::start();
    let home = tempfile::tempdir().unwrap();
    let user = User { home: home.path() };
    let file = home.path().join("file");
    std::fs::write(&file, "secret").unwrap();
    let file = file.to_str().unwrap();
    let set = ["context", "set", "prod", "-c", NOBODY, "--authority", file, "--token-file", file];
    user.check(&set, &[], 0, "it is in use");
    // With the authority of the context it would speak TLS, and end at that file.
    user.check(&["groups", "-c", &dev.address], &[], 0, "no groups");
    user.check(&["groups", "-c", &dev.address, "--context", "prod"], &[], 2, file);
    let alone = ["groups", "-c", &dev.address, "--token-file", file];
    user.check(&alone, &[], 2, "requires TLS");
    let missing = ["context", "set", "x", "-c", NOBODY, "--authority", "/no/such/file"];
    user.check(&missing, &[], 2, "/no/such/file: ");
}

#[test]
fn completions_and_manual_pages_have_every_command() {
    let home = tempfile::tempdir().unwrap();
    let user = User { home: home.path() };
    let bash = said(&user.run(&["completions", "bash"], &[]));
    let file = home.path().join("completions");
    std::fs::write(&file, &bash).unwrap();
    let checked = Command::new("bash").arg("-n").arg(&file).output().unwrap();
    assert!(checked.status.success(), "{}", said(&checked));
    let folder = home.path().join("man1");
    let written = user.run(&["man", folder.to_str().unwrap()], &[]);
    assert!(written.status.success(), "{}", said(&written));
    let help = said(&user.run(&["--help"], &[]));
    let commands = help.split("\nOptions:").next().unwrap();
    let names: Vec<&str> =
        commands.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next()).collect();
    assert!(names.contains(&"why") && names.contains(&"playground"), "{help}");
    for name in names.into_iter().filter(|name| !name.is_empty() && *name != "help") {
        assert!(bash.contains(name), "{name}");
        assert!(folder.join(format!("tenure-{name}.1")).is_file(), "{name}");
    }
}

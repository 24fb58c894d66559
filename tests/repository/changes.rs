//! `tests/run --since` chooses the suites that a change touches.

#![allow(clippy::unwrap_used, reason = "helpers of tests are outside test functions")]

use std::fs;
use std::process::{Command, Output};

use tempfile::TempDir;

/// A repository with the test scripts, and a suite that reads a page and a recording.
struct Checkout(TempDir);

impl Checkout {
    fn new() -> Self {
        let checkout = Self(tempfile::tempdir().unwrap());
        checkout.write("tests/coordinator/page.rs", r#"read("security.md", "fences/old.txt")"#);
        checkout.write("consumer-sdk/jvm/Old.java", "");
        let mut copy = Command::new("cp");
        copy.args(["-R", "../run", "../scripts"]).arg(checkout.0.path().join("tests"));
        assert!(copy.status().unwrap().success());

        checkout.git("init --initial-branch=main");
        checkout.commit();
        checkout
    }

    fn write(&self, path: &str, text: &str) {
        let file = self.0.path().join(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }

    fn git(&self, arguments: &str) {
        let mut git = Command::new("git");
        git.args(["-c", "user.name=test", "-c", "user.email=test@localhost"]);
        git.env("GIT_CONFIG_GLOBAL", "/dev/null").current_dir(&self.0);

        let output = git.args(arguments.split(' ')).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    fn commit(&self) {
        self.git("add --all");
        self.git("commit --message=change");
    }

    fn dry_run(&self, commit: &str) -> Output {
        let mut run = Command::new("bash");
        run.args(["tests/run", "--dry-run", "--since", commit]).current_dir(&self.0);
        run.output().unwrap()
    }

    /// The lines of a dry run, with single spaces.
    fn choices(&self) -> Vec<String> {
        let output = self.dry_run("main");
        assert!(output.status.success(), "{output:?}");

        let text = String::from_utf8(output.stdout).unwrap();
        text.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")).collect()
    }
}

fn suites_for(path: &str) -> String {
    let checkout = Checkout::new();
    checkout.write(path, "");

    let choices = checkout.choices();
    Vec::from_iter(choices.iter().map(|line| line.split(' ').next().unwrap())).join(" ")
}

#[test]
fn path_selects_the_suites_of_its_rule_its_directory_and_its_readers() {
    assert_eq!(
        suites_for("consumer-sdk/python/tenure/a.py"),
        "compat docs python repository service"
    );
    assert_eq!(suites_for("tests/sinks/\"new\" file é.rs"), "docs repository sinks");
    assert_eq!(suites_for("tests/sinks/new.py"), "docs python repository sinks");
    assert_eq!(suites_for("tests/sinks/fences/old.txt"), "coordinator docs repository sinks");
    assert_eq!(suites_for("docs/operate/nodes.md"), "docs repository");
    assert_eq!(suites_for("docs/operate/security.md"), "coordinator docs repository");
}

#[test]
fn path_without_a_rule_selects_every_suite() {
    let all = "bench cli compat consumer coordinator deploy docs jvm python repository service sim sinks unit";

    assert_eq!(suites_for("proto/model/src/lib.rs"), all);
    assert_eq!(suites_for("tests/harness/src/lib.rs"), all);
}

#[test]
fn changes_of_the_branch_count_whether_committed_or_not_and_those_of_its_base_do_not() {
    let checkout = Checkout::new();
    checkout.git("branch feature");
    checkout.write("cli/src/main.rs", "");
    checkout.commit();
    checkout.git("switch feature");
    assert_eq!(checkout.choices(), ["nothing has changed since main, so no test runs"]);

    checkout.git("mv consumer-sdk/jvm/Old.java tests/coordinator/New.java");
    checkout.commit();
    checkout.write("tests/coordinator/page.rs", "");

    assert_eq!(
        checkout.choices(),
        [
            "compat because of consumer-sdk/jvm/Old.java",
            "coordinator because of tests/coordinator/New.java and 1 more",
            "docs because of consumer-sdk/jvm/Old.java and 2 more",
            "jvm because of consumer-sdk/jvm/Old.java",
            "repository because of consumer-sdk/jvm/Old.java and 2 more",
            "service because of consumer-sdk/jvm/Old.java",
        ]
    );
}

#[test]
fn unknown_commit_is_named() {
    let output = Checkout::new().dry_run("mian");

    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("has no 'mian'"), "{output:?}");
}

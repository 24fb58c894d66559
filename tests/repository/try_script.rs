//! `./try`, with stand-ins for the build tools. The suite `install` runs it with the real ones.

#![allow(clippy::unwrap_used, reason = "helpers of tests are outside test functions")]

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// Prints the build's variables and the command lines instead of running them.
const EXEC: &str = r#"
cargo() { echo "$OPENSSL_NO_VENDOR|$CFLAGS"; printf '%s|' cargo "$@"; }
exec() { printf '%s|' "$@"; }
"#;

/// Returns the exit code and the output on a machine that has only `tools`.
fn try_with(tools: &[&str], arguments: &[&str]) -> (Option<i32>, String) {
    let directory = tempfile::tempdir().unwrap();
    for name in ["dirname", "cat"] {
        symlink(installed(name), directory.path().join(name)).unwrap();
    }
    for name in tools {
        symlink(installed("true"), directory.path().join(name)).unwrap();
    }
    fs::write(directory.path().join("startup"), EXEC).unwrap();

    let mut bash = Command::new(installed("bash"));
    bash.arg(Path::new("../../try").canonicalize().unwrap())
        .args(arguments)
        .current_dir(&directory);
    bash.env_clear().env("PATH", directory.path()).env("BASH_ENV", "startup");
    let output = bash.env("HOME", directory.path()).output().unwrap();

    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn installed(name: &str) -> PathBuf {
    let path = env::var_os("PATH").unwrap();
    env::split_paths(&path)
        .map(|directory| directory.join(name))
        .find(|file| file.is_file())
        .unwrap()
}

#[test]
fn missing_tools_are_named_before_anything_compiles() {
    let (code, output) = try_with(&["cargo", "cc"], &["demo"]);

    assert_eq!(code, Some(2));
    assert!(output.starts_with("try: not found: c++ make perl\n"), "{output}");
    assert!(output.contains("apt-get install") && !output.contains("cargo|build"), "{output}");
}

#[test]
fn system_openssl_is_used_and_needs_no_perl() {
    let (code, output) = try_with(&["cargo", "cc", "c++", "make", "pkg-config"], &["demo", "a b"]);

    assert_eq!(code, Some(0));
    assert!(output.starts_with("1|-O0 -g0\ncargo|build|"), "{output}");
    assert!(output.contains("|--profile|try|--no-default-features|--workspace|"), "{output}");
    assert!(output.contains("/target/try/tenure|demo|a b|"), "{output}");
}

#[test]
fn openssl_is_compiled_if_the_system_has_none() {
    let (code, output) = try_with(&["cargo", "cc", "c++", "make", "perl"], &["playground"]);

    assert_eq!(code, Some(0));
    assert!(output.starts_with("0|"), "{output}");
    assert!(output.contains("/target/try/tenure|playground|"), "{output}");
}

#[test]
fn missing_tools_of_a_binding_are_named_before_anything_compiles() {
    for (language, package) in [("python", "python3-venv"), ("java", "maven")] {
        let (code, output) = try_with(&["cargo", "cc", "c++", "make", "perl"], &[language]);

        assert_eq!(code, Some(2));
        assert!(output.contains(package) && !output.contains("cargo|build"), "{output}");
    }
}

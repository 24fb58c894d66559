//! Lints and builds the examples outside the source tree.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use tenure_harness::servers::{Missing, downloads, require};

const OUTPUT: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/languages");

/// The command line of an example, which is built on first use.
pub(crate) type Example = LazyLock<Result<Vec<String>, Missing>>;

pub(crate) static GO: Example = LazyLock::new(build_go);
pub(crate) static JAVA: Example = LazyLock::new(build_java);

#[test]
fn go_example_is_formatted() {
    if let Some(difference) = require(run("go", Command::new("gofmt").args(["-d", "."]))) {
        assert_eq!(difference, "");
    }
}

fn build_go() -> Result<Vec<String>, Missing> {
    let program = format!("{OUTPUT}/fenced");
    run("go", Command::new("go").args(["build", "-buildvcs=false", "-o", &program]))?;
    run("go", Command::new("go").arg("vet"))?;
    Ok(vec![program])
}

fn build_java() -> Result<Vec<String>, Missing> {
    let jars = downloads().and_then(|path| fs::read_to_string(path.join("java/classpath")).ok());
    let jars = jars.ok_or_else(|| Missing::new("java", "run tests/run languages"))?;

    let sources = fs::read_dir(directory("java").join("src/main/java")).unwrap();
    let mut javac = Command::new("javac");
    javac.args(["-Xlint:all", "-Werror", "--release", "17", "-cp", &jars, "-d", OUTPUT]);
    run("java", javac.args(sources.map(|source| source.unwrap().path())))?;

    let class_path = format!("{OUTPUT}:{jars}");
    Ok(["java", "-XX:TieredStopAtLevel=1", "-cp", &class_path, "Main"].map(String::from).into())
}

fn directory(language: &str) -> PathBuf {
    Path::new("../../examples").join(language).canonicalize().unwrap()
}

fn run(language: &'static str, command: &mut Command) -> Result<String, Missing> {
    let output = command.current_dir(directory(language)).output();
    let output = output.map_err(|error| Missing::new(language, format!("{command:?}: {error}")))?;

    assert!(output.status.success(), "{command:?}: {output:?}");
    Ok(String::from_utf8(output.stdout).unwrap())
}

//! Follows `docs/tutorials/java.md` in an empty directory, and compiles the guides' classes with it.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tenure_harness::pipeline::Database;
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::servers::jvm::Module;
use tenure_harness::servers::{Postgres, downloads, require};

use super::jdbc_url;

/// The pages in `docs/develop` whose Java blocks build on the tutorial.
const GUIDES: [&str; 4] = ["services.md", "slow-work.md", "publishing.md", "java.md"];

/// The JVM extracts its library to `tmp`.
const PROLOGUE: &str = r#"
source "$CLONE/tests/docs/reader.sh"
PATH=$(dirname "$PSQL"):$PATH
bill_count() { psql -XAt -c 'SELECT count(*) FROM bills' "${JDBC_URL#jdbc:}"; }

mkdir tmp
export JAVA_TOOL_OPTIONS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Djava.io.tmpdir=$PWD/tmp"

# The library of the tests stands in for that of `./try`.
export CARGO_TARGET_DIR=$PWD/binding
cargo() { install -D "$LIBRARY" "$CARGO_TARGET_DIR/try/libtenure_jvm.so"; }
export -f cargo mvn
"#;

/// Does the work of Maven with the classes that the tests have compiled. Its first compilation covers all steps.
const PREBUILT_MAVEN: &str = r#"
mvn() {
    case $* in
    *install*)
        bash "$CLONE/consumer-sdk/jvm/tenure-native/build-library" target/classes/tenure/native "$LIBRARY" ;;
    *compile\ dependency*)
        mkdir target/dependency
        tr : '\n' <<< "$CLASSES" | grep '\.jar$' | xargs ln -s -t target/dependency
        cp -r "$(cut -d : -f 2 <<< "$CLASSES")"/* target/classes
        javac -Xlint:all,-path,-processing -Werror -cp "$CLASSES" -d target/classes src/*/java/*.java ;;
    *test*)
        java -cp 'target/classes:target/dependency/*' org.junit.platform.console.ConsoleLauncher \
            execute --fail-if-no-tests --select-class BillingTest ;;
    esac
}
"#;

/// Installs nothing for other builds.
const REAL_MAVEN: &str = r#"
mvn() {
    command mvn -B -Dmaven.repo.local="$DOWNLOADS/java/tutorial" "$@"
}
rm -rf "$DOWNLOADS/java/tutorial/tenure"
"#;

#[test]
fn tutorial_runs_with_prebuilt_classes() {
    follow(PREBUILT_MAVEN);
}

#[test]
#[ignore = "full tier"]
fn tutorial_runs_with_maven() {
    follow(REAL_MAVEN);
}

fn follow(maven: &str) {
    let Some(module) = require(Module::built("tenure")) else { return };
    let (Some(db), Some(test_db)) = (Database::postgres(""), Database::postgres("")) else {
        return;
    };
    let (root, work) = (Path::new("../..").canonicalize().unwrap(), tempfile::tempdir().unwrap());

    for name in GUIDES {
        let guide = fs::read_to_string(root.join("docs/develop").join(name)).unwrap();
        assert!(guide.contains("```java\n"), "{name} has no Java block");
        for text in guide.split("```").filter_map(|block| block.strip_prefix("java\n")) {
            save_file(text, work.path());
        }
    }

    let mut bash = Command::new("bash");
    bash.args(["-c", &format!("{maven}{PROLOGUE}follow docs/tutorials/java.md")]);
    bash.current_dir(&work);
    bash.env("CLONE", root).env("TENURE_BIN", tenure_bin().canonicalize().unwrap());
    bash.env("PSQL", Postgres::shared().unwrap().psql(&db.name).get_program());
    bash.env("JDBC_URL", jdbc_url(&db)).env("TEST_JDBC_URL", jdbc_url(&test_db));
    bash.env("CLASSES", module.class_path()).env("LIBRARY", Module::library());
    bash.env("DOWNLOADS", downloads().unwrap());

    let mut shell = Process::spawn("tutorial", &mut bash);
    let status = shell.wait(Duration::from_secs(600));
    if status.is_none() {
        shell.terminate();
        shell.wait(Duration::from_secs(10));
    }

    let output = shell.lines().join("\n");
    assert!(status.is_some_and(|status| status.success()), "{status:?}\n{output}");

    let mut left = fs::read_dir(work.path().join("tmp")).unwrap().flatten();
    let is_ours = |file: &fs::DirEntry| file.file_name().to_string_lossy().starts_with("tenure");
    assert!(left.find(is_ours).is_none(), "a killed JVM has left its library behind");
}

/// Saves a block under the name in its first line.
fn save_file(text: &str, directory: &Path) {
    let file = directory.join(text.split_whitespace().nth(1).unwrap());
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, text).unwrap();
}

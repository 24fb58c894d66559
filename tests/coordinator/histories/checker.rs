//! The outside checker: a small Go program over Porcupine.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tempfile::TempDir;
use tenure_harness::servers::Missing;

use crate::histories::History;

/// The program, built into a folder that goes with this value.
pub(crate) struct Checker {
    folder: TempDir,
}

impl Checker {
    pub(crate) fn build() -> Result<Self, Missing> {
        let missing = |why: String| Missing::new("go", why);
        let folder = tempfile::tempdir().expect("a folder");
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("histories/checker");
        let mut command = Command::new("go");
        command.args(["build", "-o"]).arg(program(&folder)).current_dir(source);
        let built = command.output().map_err(|error| missing(format!("{error}: install Go")))?;
        if built.status.success() {
            Ok(Self { folder })
        } else {
            Err(missing(String::from_utf8_lossy(&built.stderr).into_owned()))
        }
    }

    /// The histories that the checker does not accept, also those that it has no verdict on in time.
    pub(crate) fn refused(&self, histories: &[History]) -> Vec<History> {
        let mut text = String::new();
        for history in histories {
            text.push_str(&serde_json::to_string(history).unwrap());
            text.push('\n');
        }
        let mut child = Command::new(program(&self.folder))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut input = child.stdin.take().unwrap();
        let writing = std::thread::spawn(move || input.write_all(text.as_bytes()));
        let output = child.wait_with_output().unwrap();
        writing.join().unwrap().unwrap();
        assert!(output.status.success(), "the checker ended with {}", output.status);
        let output = String::from_utf8(output.stdout).unwrap();
        let verdicts: Vec<(&str, &str)> =
            output.lines().map(|line| line.split_once(' ').unwrap()).collect();
        assert_eq!(verdicts.len(), histories.len(), "one verdict each");
        let judged = histories.iter().zip(verdicts);
        let refused = judged.filter(|(history, (name, verdict))| {
            assert_eq!(history.name, *name);
            *verdict != "Ok"
        });
        refused.map(|(history, _)| history.clone()).collect()
    }
}

fn program(folder: &TempDir) -> PathBuf {
    folder.path().join("checker")
}

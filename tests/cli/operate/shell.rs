//! Runs command lines through `sh`, as an operator who pastes them does.

use std::process::{Command, Output};

use serde_json::Value;
use tenure_harness::process::tenure_bin;

use crate::operate::group::OperatedGroup;

impl OperatedGroup {
    /// Runs `script` in a directory of its own. `$G` is the group.
    pub(crate) fn shell(&self, script: &str) -> Output {
        let directory = self.node.folder().join(self.fault);
        std::fs::create_dir_all(&directory).unwrap();
        let program = tenure_bin().canonicalize().unwrap();
        let path =
            format!("{}:{}", program.parent().unwrap().display(), std::env::var("PATH").unwrap());

        Command::new("sh")
            .args(["-c", script])
            .current_dir(&directory)
            .envs([
                ("PATH", path.as_str()),
                ("G", self.fault),
                ("TZ", "UTC0"),
                ("TENURE_ACTOR", "test"),
            ])
            .env("XDG_CONFIG_HOME", &directory)
            .env("TENURE_COORDINATORS", self.node.addresses().join(","))
            .output()
            .unwrap()
    }

    /// Checks the exit code of `script` and that its output has each of `parts`. Returns the output.
    #[track_caller]
    pub(crate) fn expect(&self, script: &str, exit: i32, parts: &[&str]) -> String {
        let output = self.shell(script);
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();

        assert_eq!(output.status.code(), Some(exit), "{script}\n{text:.3000}");
        for part in parts {
            assert!(text.contains(part), "{script}\nlacks {part:?}:\n{text:.3000}");
        }
        text
    }

    /// The JSON output of a command that must succeed.
    #[track_caller]
    pub(crate) fn json_of(&self, command: &str) -> Value {
        let output = self.shell(&format!("{command} -o json --timeout-ms 60s"));
        assert!(output.status.success(), "{command}\n{}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// The commands in the next step, and its alternatives, of `tenure why GROUP SUBJECT`.
    pub(crate) fn next_commands(&self, subject: &str) -> Vec<String> {
        let text =
            String::from_utf8(self.shell(&format!("tenure why $G {subject}")).stdout).unwrap();
        let text = text.replace("\n  - ", "; ");
        let next = text.lines().find_map(|line| line.strip_prefix("next: ")).unwrap_or_default();
        next.split('`').filter(|part| part.starts_with("tenure ")).map(str::to_owned).collect()
    }

    /// Runs these commands as dry runs. Returns the first that fails, with its error.
    pub(crate) fn failing_next_command(&self, subject: &str) -> Option<String> {
        self.next_commands(subject).into_iter().find_map(|command| {
            let output = self.shell(
                &command
                    .replace("--to MEMBER", "--to ann")
                    .replace("--reason", "--dry-run --reason"),
            );
            // `tenure cluster` reports an unhealthy node with exit code 4.
            (!matches!(output.status.code(), Some(0 | 4)))
                .then(|| format!("{command}: {}", String::from_utf8_lossy(&output.stderr)))
        })
    }
}

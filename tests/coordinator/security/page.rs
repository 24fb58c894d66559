//! The steps of docs/operate/security.md, as somebody would copy them.

use std::path::Path;
use std::process::{Command, Output};

use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::servers::free_port;
use tenure_harness::wait::{TIMEOUT, happens};
use tenure_identity::fingerprint;

/// Text of the blocks of `language` in a page.
fn blocks(page: &str, language: &str) -> Vec<String> {
    let page = std::fs::read_to_string(Path::new("../../docs").join(page)).unwrap();
    let start = format!("```{language}\n");
    let blocks = page.split(&start).skip(1);
    blocks.map(|rest| rest.split("```").next().unwrap().to_owned()).collect()
}

fn run(folder: &Path, script: &str) -> Output {
    let program = tenure_bin();
    let path =
        format!("{}:{}", program.parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).current_dir(folder).env("PATH", path).output().unwrap()
}

#[test]
fn page_leads_from_nothing_to_a_secured_cluster() {
    let folder = tempfile::TempDir::new().unwrap();
    let (client_port, raft_port) = (free_port().to_string(), free_port().to_string());
    // Three hosts on one machine.
    let local = |text: &str| {
        text.replace("0.0.0.0", "127.0.0.1")
            .replace("tenure-1.example", "127.0.0.1")
            .replace("tenure-2.example", "127.0.0.2")
            .replace("tenure-3.example", "127.0.0.3")
            .replace("7400", "CLIENT_PORT")
            .replace("7401", &raft_port)
            .replace("CLIENT_PORT", &client_port)
    };
    let commands = blocks("operate/security.md", "sh");
    let made = run(folder.path(), &local(&commands[0]));
    assert!(made.status.success(), "{made:?}");
    assert!(commands[0].lines().count() <= 10, "ten lines are promised");
    let access = folder.path().join("certs/access.toml");
    let token = format!("tokens = [\"{}\"]\n", fingerprint(b"token-of-ann"));
    std::fs::write(&access, std::fs::read_to_string(&access).unwrap() + &token).unwrap();

    let settings = blocks("operate/deploy.md", "toml")[0].clone();
    assert!(!settings.contains("trust_network"), "the first example trusts no network");
    let mut nodes = Vec::new();
    for node in 1..=3 {
        let data = folder.path().join(format!("data-{node}"));
        let (own, peers) = settings.split_once("[[peers]]").unwrap();
        let own = own
            .replace("node = 1", &format!("node = {node}"))
            .replace("node-1", &format!("node-{node}"))
            .replace("tenure-1", &format!("tenure-{node}"))
            .replace("0.0.0.0", &format!("127.0.0.{node}"))
            .replace("/etc/tenure/", "")
            .replace("/var/lib/tenure", data.to_str().unwrap());
        let file = folder.path().join(format!("node-{node}.toml"));
        std::fs::write(&file, local(&format!("{own}[[peers]]{peers}"))).unwrap();
        let mut serve = Command::new(tenure_bin());
        serve.arg("serve").arg("--config").arg(file).current_dir(folder.path());
        nodes.push(Process::spawn(&format!("node-{node}"), &mut serve));
    }
    let mut last = None;
    let answers = happens(|| {
        let output = run(folder.path(), &local(&commands[1]));
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let is_whole = text.contains("127.0.0.3") && text.contains("raft leader ");
        last = Some(output);
        is_whole
    });
    let logs: Vec<String> = nodes.iter().map(Process::tail).collect();
    assert!(answers, "{last:?}\n{}", logs.join("\n\n"));

    // Each node carries a change by token to the raft leader, as its page does.
    for node in 1..=3 {
        let change = format!(
            "curl -sS --cacert certs/authority.pem -H 'authorization: Bearer token-of-ann' \
             -H 'content-type: application/json' \
             -d '{{\"group\": \"none\", \"context\": {{\"request_id\": \"r\", \"reason\": \"test\", \"actor\": \"ann\"}}}}' \
             https://tenure-{node}.example:7400/api/Operator/DeleteGroup"
        );
        let mut answer = None;
        // On a busy machine there may be no raft leader for a moment.
        let is_there = happens(|| {
            let said = run(folder.path(), &local(&change));
            let said = answer.insert(String::from_utf8_lossy(&said.stdout).into_owned());
            said.contains("UNKNOWN_GROUP")
        });
        assert!(is_there, "node {node}: {answer:?}");
    }

    // Whoever comes without a certificate is told what to do, and written down.
    let stranger = local("tenure groups -c tenure-1.example:7400");
    let output = run(folder.path(), &stranger);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("UNAUTHENTICATED: this port speaks TLS"), "{said}");
    let is_audited = |line: &str| line.contains("tenure::audit") && line.contains("refused");
    nodes[0].wait_for_line(is_audited, TIMEOUT).unwrap();
}

//! Access files and certificates with mistakes in them.

use std::fs;
use std::process::Command;

use tenure_identity::fingerprint;

use crate::mistakes::nodes::{ThreeNodes, eventually, exits, shell};

/// Three nodes with mutual TLS. `root` and `ann` are admins, and `team` is the admin of one group.
struct Secured(ThreeNodes);

impl Secured {
    fn start() -> Self {
        let mut secured = Self(ThreeNodes::start());
        secured.certs("authority --cluster tests");
        for (node, client) in [(1, "root"), (2, "ann"), (3, "team")] {
            secured.certs(&format!("node {node} --host 127.0.0.1"));
            secured.certs(&format!("client {client}"));
        }
        secured.set_access("", "");

        let nodes = &mut secured.0;
        shell(nodes.folder(), "echo ann > ann.token");
        let directory = nodes.folder().display().to_string();
        nodes.set_settings(&format!(
            "authority_file = '{directory}/authority.pem'\naccess_file = '{directory}/access.toml'\n\
             certificate_file = '{directory}/node-{{node}}.pem'\nkey_file = '{directory}/node-{{node}}.key'\n"
        ));
        secured.restart();
        eventually(&mut secured.run_as("root", "cluster"), 0, "");
        secured
    }

    fn restart(&mut self) {
        (1..=3).for_each(|node| self.0.kill(node));
        (1..=3).for_each(|node| self.0.run(node));
    }

    fn certs(&self, words: &str) {
        exits(&mut self.0.command(&format!("certs {words} --dir .")), 0, "");
    }

    /// Replaces the access file, with text before and after the clients.
    fn set_access(&self, head: &str, tail: &str) {
        let clients = [("root", "*"), ("ann", "*"), ("team", "jobs")].map(|(name, group)| {
            let token = fingerprint(name.as_bytes());
            format!("[[client]]\nname = '{name}'\nrole = 'admin'\ngroups = ['{group}']\ntokens = ['{token}']\n")
        });
        let next = self.0.folder().join("next");
        fs::write(&next, format!("{head}\n{}{tail}\n", clients.concat())).unwrap();
        fs::rename(next, self.0.folder().join("access.toml")).unwrap();
    }

    fn run_as(&self, name: &str, words: &str) -> Command {
        let mut command = self.0.command(words);
        command.env("TENURE_AUTHORITY", "authority.pem");
        command
            .env("TENURE_CERTIFICATE", format!("{name}.pem"))
            .env("TENURE_KEY", format!("{name}.key"));
        command
    }

    fn with_token(&self) -> Command {
        self.0.command("groups --authority authority.pem --token-file ann.token")
    }
}

#[test]
fn revocation_that_misses_a_node_is_a_problem_of_that_node() {
    let mut nodes = Secured::start();
    nodes.0.kill(3);
    shell(nodes.0.folder(), "(echo '# a copy'; cat access.toml) > copy.toml");
    nodes.0.edit(3, "access.toml", "copy.toml");
    nodes.0.run(3);
    eventually(&mut nodes.run_as("root", "cluster"), 0, "");

    nodes.set_access("revoked = ['client/ann']", "");
    eventually(&mut nodes.run_as("root", "cluster"), 4, "the access rules of node 3 differ");

    shell(nodes.0.folder(), "cp access.toml copy.toml");
    eventually(&mut nodes.run_as("root", "cluster"), 0, "");
}

#[test]
fn output_of_our_tools_and_of_openssl_revokes_a_certificate() {
    let nodes = Secured::start();
    let openssl = |name, flags| {
        shell(nodes.0.folder(), &format!("openssl x509 -noout -in {name}.pem {flags}"))
    };
    let shown = exits(&mut nodes.0.command("certs show root.pem"), 0, "");
    let entries = [shown, openssl("ann", "-fingerprint -sha256"), openssl("team", "-subject")];

    nodes.set_access(&format!("revoked = {entries:?}"), "");
    for name in ["root", "ann", "team"] {
        eventually(&mut nodes.run_as(name, "groups"), 1, "is revoked");
    }
    eventually(&mut nodes.with_token(), 0, "");

    nodes.set_access("", &format!("revoked = ['{}']", fingerprint(b"ann")));
    eventually(&mut nodes.with_token(), 1, "the token of client/ann is revoked");
    eventually(&mut nodes.run_as("root", "cluster"), 0, "");
}

#[test]
fn mistyped_entry_is_named_and_the_others_apply_also_after_a_restart() {
    let mut nodes = Secured::start();
    nodes.set_access("revoked = ['client/taem', 'ann ']", "");

    for _ in 0..2 {
        eventually(&mut nodes.run_as("ann", "groups"), 1, "is revoked");
        eventually(&mut nodes.with_token(), 1, "is revoked");
        eventually(&mut nodes.run_as("root", "cluster"), 4, "\"client/taem\" matches no client");
        nodes.restart();
    }
    let limited = eventually(&mut nodes.run_as("team", "cluster"), 4, "see the node's log");
    assert!(!limited.contains("taem"), "{limited}");
}

#[test]
fn revocation_applies_beside_a_syntax_error_and_a_missing_key() {
    let nodes = Secured::start();
    shell(nodes.0.folder(), "mv node-1.key away");
    nodes.set_access("revoked = ['client/ann']", "[[client]\n");

    eventually(nodes.run_as("ann", "groups -c").arg(nodes.0.client_address(1)), 1, "is revoked");
    eventually(&mut nodes.run_as("root", "cluster"), 4, "access.toml: TOML parse error");
    eventually(&mut nodes.run_as("root", "cluster"), 4, "node-1.key");

    shell(nodes.0.folder(), "mv away node-1.key");
    nodes.set_access("", "");
    eventually(&mut nodes.run_as("ann", "cluster"), 0, "");
}

#[test]
fn admin_of_one_group_cannot_act_on_the_cluster() {
    let nodes = Secured::start();

    for words in [
        "cluster backup backup",
        "cluster transfer -r test",
        "cluster remove 3 -r test",
        "cluster settings ttl_ms=20000 -r test",
        "raise-epoch-floor 5 -r test",
    ] {
        exits(&mut nodes.run_as("team", words), 1, "is not admin of the whole cluster");
    }
    eventually(&mut nodes.run_as("team", "describe jobs"), 0, "ann");
    eventually(&mut nodes.run_as("root", "cluster backup backup"), 0, "");
}

#[test]
fn certificate_failures_are_not_reported_as_a_missing_leader() {
    let nodes = Secured::start();

    nodes.certs("client ann --days 0");
    let message = exits(&mut nodes.run_as("ann", "groups"), 1, "error: UNAUTHENTICATED: ann.pem");
    assert_eq!(message.matches("expired").count(), 1, "{message}");
    assert!(message.contains("next: renew"), "{message}");
    exits(&mut nodes.run_as("ann", "lock job --wait-ms 3000 -- true"), 69, "has expired");

    shell(nodes.0.folder(), "echo text > team.pem");
    exits(&mut nodes.run_as("team", "groups"), 2, "team.pem");

    for words in ["certs authority --cluster tests", "certs client root"] {
        exits(&mut nodes.0.command(words), 0, "");
    }
    exits(&mut nodes.run_as("certs/root", "groups"), 1, "UNAUTHENTICATED");
    exits(
        &mut nodes.run_as("root", "groups --authority certs/authority.pem"),
        1,
        "UNAUTHENTICATED",
    );

    (1..=3).for_each(|node| nodes.certs(&format!("node {node} --host 127.0.0.1 --days 0")));
    let expired = "UNAUTHENTICATED: the certificate of 127.0.0.1 has expired";
    eventually(&mut nodes.run_as("root", "groups"), 1, expired);
}

#[test]
fn files_saved_on_windows_are_accepted() {
    let mut nodes = Secured::start();
    for name in [
        "authority.pem",
        "node-1.pem",
        "node-1.key",
        "root.pem",
        "root.key",
        "ann.token",
        "access.toml",
    ] {
        let file = nodes.0.folder().join(name);
        let text = fs::read_to_string(&file).unwrap().replace('\n', "\r\n");
        fs::write(file, format!("\u{feff}{text}")).unwrap();
    }

    nodes.restart();
    eventually(&mut nodes.run_as("root", "cluster"), 0, "");
    eventually(&mut nodes.with_token(), 0, "jobs");
}

#[test]
fn client_can_be_named_by_an_email_address() {
    let nodes = Secured::start();
    let name = "ann+ops@example.com";
    nodes.certs(&format!("client {name}"));
    nodes.set_access("", &format!("[[client]]\nname = '{name}'\nrole = 'admin'\ngroups = ['*']"));

    eventually(&mut nodes.run_as(name, "cluster settings ttl_ms=20000 -r test"), 0, "20000");
}

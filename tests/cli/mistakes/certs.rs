//! `tenure certs` with names that collide and hosts that are none.

use tempfile::TempDir;

use crate::mistakes::nodes::{exits, shell, tenure};

#[track_caller]
fn certs(directory: &TempDir, words: &str, code: i32, part: &str) -> String {
    exits(tenure(&format!("certs {words}")).current_dir(directory), code, part)
}

#[test]
fn key_of_another_holder_is_never_replaced() {
    let directory = TempDir::new().unwrap();
    for words in ["authority", "node 1 --host a.example", "client node-2"] {
        certs(&directory, words, 0, "");
    }
    shell(directory.path(), "echo secret > certs/signing.key; cp -a certs before");

    certs(&directory, "client authority", 1, "belongs to tenure://tenure/authority");
    certs(&directory, "client node-1", 1, "belongs to tenure://tenure/node/1");
    certs(&directory, "node 2 --host a.example", 1, "belongs to tenure://tenure/client/node-2");
    certs(&directory, "client signing", 1, "signing.key: exists");
    certs(&directory, "authority --renew --cluster other", 1, "not to tenure://other/authority");
    shell(directory.path(), "mv certs/authority.pem .");
    certs(&directory, "authority", 1, "authority.key: exists");
    shell(directory.path(), "mv authority.pem certs; diff -r before certs");

    certs(&directory, "node 1 --host a.example", 0, "");
    shell(directory.path(), "! cmp before/node-1.key certs/node-1.key");
}

#[test]
fn hosts_are_validated_and_shown() {
    let directory = TempDir::new().unwrap();
    certs(&directory, "authority", 0, "");

    for host in ["a.example,b.example", "a.example:7400", "https://a", "a b", "", "10.0.0.256", "*"]
    {
        certs(&directory, &format!("node 1 --host '{host}'"), 2, "is not a host name");
    }

    certs(
        &directory,
        "node 1 --host a.example. --host *.b.example --host [::1] --host 10.0.0.1",
        0,
        "",
    );
    let hosts = "host a.example\n  host *.b.example\n  host ::1\n  host 10.0.0.1";
    certs(&directory, "show certs/node-1.pem", 0, hosts);
}

//! OpenSSL keeps its state while the process exits, because librdkafka's threads may still use it.

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::process::Command;

use rdkafka::producer::BaseProducer;

use crate::connect;
use crate::mock::MockKafka;
use crate::producer::Producer;

const FIRST_CLIENT: &str = "TENURE_TEST_FIRST_CLIENT";

unsafe extern "C" {
    safe fn atexit(handler: extern "C" fn()) -> c_int;
}

extern "C" fn abort_if_openssl_has_ended() {
    // SAFETY: the settings may be null, and after its cleanup OpenSSL only returns 0.
    if unsafe { openssl_sys::OPENSSL_init_ssl(0, std::ptr::null()) } == 0 {
        std::process::abort();
    }
}

fn start_client(kind: &str) {
    // An empty list of brokers connects nowhere.
    match kind {
        "mock" => drop(MockKafka::start(1).unwrap()),
        "producer" => drop(Producer::new("").unwrap()),
        _ => drop(connect::config("", &[], &BTreeMap::new()).create::<BaseProducer>().unwrap()),
    }
}

#[test]
fn openssl_outlives_the_exit_whichever_client_is_first() {
    if let Ok(kind) = std::env::var(FIRST_CLIENT) {
        // Handlers run in reverse order, so this one follows any that OpenSSL registers.
        assert_eq!(atexit(abort_if_openssl_has_ended), 0);
        return start_client(&kind);
    }

    let name = std::thread::current().name().unwrap().to_owned();
    for kind in ["mock", "producer", "configured"] {
        let mut child = Command::new(std::env::current_exe().unwrap());
        let output = child.args(["--exact", &name]).env(FIRST_CLIENT, kind).output().unwrap();

        assert!(output.status.success(), "{kind}: {output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{kind}: {output:?}");
    }
}

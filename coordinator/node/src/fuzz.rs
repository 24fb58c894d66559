//! Decoders get what nobody should send them: they refuse it, and neither panic nor take more memory than it has bytes.
//!
//! The corpus is what the tests of frozen bytes keep anyway. Each run tries the same inputs.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use prost::Message as _;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tenure_model::{Epoch, LeaseSettings, MemberId};
use tenure_proto::v1;
use tenure_proto::v1::session_up::Up;
use tenure_token::{Claims, KeyRing, PublicKey, SigningKey};

use crate::codec::{decode_batch, decode_snapshot};
use crate::grpc::validate;
use crate::settings::NodeSettings;

/// Changed inputs made of each good one.
const CHANGED: usize = 1_000;

const COMMANDS: &str = include_str!("codec/frozen_commands.txt");
const SNAPSHOT: &str = include_str!("codec/frozen_snapshot.txt");
const WIRE: &str = include_str!("../tests/single_node/wire-0.1.0.txt");

fn from_hex(text: &str) -> Vec<u8> {
    let digit = |at| u8::from_str_radix(&text[at..at + 2], 16).expect("the corpus is hexadecimal");
    (0..text.len()).step_by(2).map(digit).collect()
}

/// Changes a few places: a bit, a byte, a piece that is cut out, said twice, or replaced by a large number.
fn change(good: &[u8], rng: &mut StdRng) -> Vec<u8> {
    let mut bytes = good.to_vec();
    for _ in 0..rng.random_range(1..=4) {
        let at = rng.random_range(0..=bytes.len());
        let end = (at + rng.random_range(0..=8)).min(bytes.len());
        match rng.random_range(0..6) {
            0 if at < bytes.len() => bytes[at] ^= 1 << rng.random_range(0..8),
            1 if at < bytes.len() => bytes[at] = rng.random(),
            2 => drop(bytes.drain(at..end)),
            3 => {
                let piece = bytes[at..end].to_vec();
                drop(bytes.splice(at..at, piece));
            }
            4 => drop(bytes.splice(at..end, [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f])),
            _ => bytes.truncate(at),
        }
    }
    bytes
}

/// Gives `decode` each good input, which it takes, and then changed ones.
pub(crate) fn try_all(what: &str, corpus: &[Vec<u8>], decode: impl Fn(&[u8]) -> bool) {
    let mut rng = StdRng::seed_from_u64(7);
    for good in corpus {
        assert!(decode(good), "{what}: a good input is refused: {good:02x?}");
        for _ in 0..CHANGED {
            let input = change(good, &mut rng);
            let decoded = catch_unwind(AssertUnwindSafe(|| decode(&input)));
            assert!(decoded.is_ok(), "{what}: panics at {input:02x?}");
        }
    }
}

#[test]
fn stored_forms() {
    let commands: Vec<_> = COMMANDS.lines().map(from_hex).collect();
    try_all("entry", &commands, |bytes| decode_batch(&Bytes::copy_from_slice(bytes)).is_ok());
    let snapshot = [from_hex(SNAPSHOT.trim())];
    try_all("snapshot", &snapshot, |bytes| decode_snapshot(bytes).is_ok());
}

#[test]
fn messages_of_clients() {
    let of = |names: &[&str]| {
        let lines = WIRE.lines().filter_map(|line| line.split_once(' '));
        lines
            .filter(|(name, _)| names.contains(name))
            .map(|(_, hex)| from_hex(hex))
            .collect::<Vec<_>>()
    };
    let named = tenure_core::command::MemberRef {
        group: "g".parse().expect("a name"),
        member: "m".parse().expect("a name"),
        member_epoch: tenure_model::MemberEpoch(1),
    };
    let session = of(&["join", "heartbeat", "acquired", "release", "leave"]);
    try_all("session", &session, |bytes| {
        let Ok(v1::SessionUp { up: Some(up) }) = v1::SessionUp::decode(bytes) else { return false };
        match up {
            Up::Join(join) => validate::join(&join, LeaseSettings::default()).is_ok(),
            Up::Heartbeat(beat) => validate::report(beat).is_ok(),
            Up::Acquired(acquired) => validate::acquired(&named, &acquired).is_ok(),
            Up::Prepared(prepared) => validate::prepared(&named, &prepared).is_ok(),
            Up::Stopping(_) => true,
            Up::Release(release) => validate::release(&named, &release).is_ok(),
            Up::ReportTopics(report) => validate::report_topics(&named, &report).is_ok(),
            Up::Leave(leave) => validate::leave(&named, &leave).is_ok(),
        }
    });
    try_all("commit", &of(&["commit"]), |bytes| {
        v1::CommitRequest::decode(bytes).is_ok_and(|commit| validate::commit(commit).is_ok())
    });
    try_all("fetch", &of(&["fetch"]), |bytes| {
        v1::FetchRequest::decode(bytes).is_ok_and(|fetch| validate::fetch(&fetch).is_ok())
    });
    try_all("verify", &of(&["verify"]), |bytes| {
        v1::VerifyRequest::decode(bytes).is_ok_and(|verify| validate::verify(&verify).is_ok())
    });
}

#[test]
fn settings_files_keys_and_tokens() {
    let settings = toml::to_string(&NodeSettings::default()).expect("settings are TOML");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    try_all("settings", &[settings.into_bytes()], |bytes| {
        NodeSettings::from_toml(&text(bytes)).is_ok_and(|settings| settings.validate().is_ok())
    });

    let key = SigningKey::from_secret(&[7; 32]);
    try_all("key file", &[key.to_file_text().into_bytes()], |bytes| {
        SigningKey::parse_file(&text(bytes)).is_ok()
    });
    try_all("public key", &[key.public().to_string().into_bytes()], |bytes| {
        PublicKey::parse(&text(bytes)).is_ok()
    });
    let epoch = Epoch::new(7).expect("in range");
    let token = key.sign(&Claims {
        cluster: "tenure".into(),
        resource: "g/t/0".into(),
        epoch,
        member: MemberId::new("ann").expect("a name"),
        issued_at_unix_ms: crate::clock::wall_clock().0,
        ends_at_unix_ms: crate::clock::wall_clock().0 + 86_400_000,
    });
    let ring = KeyRing::new(vec![key.public()]);
    let good = token.clone();
    try_all("token", &[token.into_bytes()], |bytes| {
        let text = text(bytes);
        let is_believed = ring.verify(&text, "g/t/0", epoch).is_ok();
        assert!(!is_believed || text == good, "a changed token is believed: {text}");
        is_believed
    });
}

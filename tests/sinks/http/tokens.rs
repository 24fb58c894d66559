//! Grant tokens: who may raise a fence.

use http::Method;
use http::header::{HeaderMap, HeaderName, HeaderValue};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tenure_model::Epoch;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{FencedSink, SinkError};
use tenure_sink_http::headers::{
    EPOCH, EXPECTED_OFFSET, HOLDER, IDEMPOTENCY_KEY, NEXT_OFFSET, REFUSAL, RESOURCE, SEQUENCE,
    TOKEN,
};
use tenure_sink_http::{Claim, HttpSettings, Receiver, Tokens};
use tenure_token::{Claims, KeyRing, SigningKey};

use crate::http::fencing::raw;
use crate::http::service::{Mode, Service, at, grant, order, owner};

fn key(secret: u8) -> SigningKey {
    SigningKey::from_secret(&[secret; 32])
}

fn demanding(ring: KeyRing) -> Receiver {
    Receiver { tokens: Tokens::ToRaise(ring), ..Receiver::default() }
}

/// The grant with a token of `key` for `resource` at `epoch`.
fn signed(grant: Grant, key: &SigningKey, resource: &str, epoch: u64) -> Grant {
    let token = key.sign(&Claims {
        cluster: "tenure".into(),
        resource: resource.into(),
        epoch: Epoch::new(epoch).unwrap(),
        member: grant.member.clone(),
        issued_at_unix_ms: 0,
        ends_at_unix_ms: u64::MAX,
    });
    Grant { token: token.into(), ..grant }
}

#[tokio::test(flavor = "multi_thread")]
async fn default_receiver_raises_no_fence() {
    let Some(service) = Service::start(Mode::Right, Receiver::default()).await else { return };

    let refused = service.sink(HttpSettings::default()).register(&grant("eve", 3)).await.map(drop);

    let Err(SinkError::Misconfigured(why)) = refused else { panic!("{refused:?}") };
    assert!(why.contains(r#"as "token": see docs/reference/sinks/http.md"#), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_raises_a_fence_without_a_token_of_the_coordinator_for_it() {
    let receiver = demanding(KeyRing::new(vec![key(1).public()]));
    let Some(service) = Service::start(Mode::Right, receiver).await else { return };
    let sink = service.sink(HttpSettings::default());
    let resource = grant("ann", 3).resource.to_string();
    let ours = signed(grant("ann", 3), &key(1), &resource, 3);
    let (mut writer, _) = owner(&sink, &ours).await;

    let attack = || grant("eve", 9_007_199_254_740_991);
    let attacks = [
        ("no token", attack()),
        ("a key of one's own", signed(attack(), &key(2), &resource, attack().epoch.get())),
        ("a token for another epoch", signed(attack(), &key(1), &resource, 4)),
        (
            "a token for another resource",
            signed(attack(), &key(1), "other/AAAAAAAAAAAAAAAAAAAAAA/0", attack().epoch.get()),
        ),
        ("text", Grant { token: "a.b".into(), ..attack() }),
    ];
    for (what, attack) in attacks {
        let refused = sink.register(&attack).await;
        assert!(matches!(refused, Err(SinkError::Misconfigured(_))), "{what}: {refused:?}");
        let (epoch, token) =
            (attack.epoch.get().to_string(), attack.token.current().unwrap_or_default());
        let mut map = vec![(EPOCH, epoch.as_str()), (HOLDER, "eve")];
        if !token.is_empty() {
            map.push((TOKEN, &token));
        }
        let path = format!("/fences/{resource}");
        let answer = raw(service.port(), Method::PUT, &path, &map, "").await;
        let refusal = answer.headers().get(REFUSAL).unwrap();
        assert_eq!((answer.status().as_u16(), refusal.as_bytes()), (403, &b"token"[..]), "{what}");
    }
    assert_eq!(service.fence_epochs(), "3");
    writer.write(order("0 3 1", None), at(1)).await.unwrap();

    let next = signed(grant("bob", 5), &key(1), &resource, 5);
    sink.register(&next).await.unwrap();
    let stale = writer.write(order("1 3 1", None), at(2)).await;
    assert!(matches!(stale, Err(SinkError::Fenced { .. })), "{stale:?}");
    // The old token is as true as ever, and of no use.
    let late = sink.register(&ours).await;
    assert!(matches!(late, Err(SinkError::Fenced { .. })), "{late:?}");
    assert_eq!(service.orders(), ["0|3"]);
}

/// The same 2,000 changed heads of requests each time.
#[test]
fn changed_headers_raise_nothing_and_break_nothing() {
    let mut rng = StdRng::seed_from_u64(7);
    let receiver = demanding(KeyRing::new(vec![key(1).public()]));
    let grant = signed(grant("ann", 3), &key(1), "g/t/0", 3);
    let token = grant.token.current().unwrap();
    let good = [
        (RESOURCE, "g/t/0"),
        (EPOCH, "3"),
        (TOKEN, &*token),
        (IDEMPOTENCY_KEY, "t/0/7"),
        (EXPECTED_OFFSET, "7"),
        (NEXT_OFFSET, "8"),
        (SEQUENCE, "1"),
    ];
    let read = |values: &[(HeaderName, Vec<u8>)]| {
        let mut map = HeaderMap::new();
        for (name, value) in values {
            // What is no header's value does not come through HTTP.
            map.append(name, HeaderValue::from_bytes(value).ok()?);
        }
        Claim::read(&map, &receiver).ok()
    };
    let good = good.map(|(name, value)| (name, value.as_bytes().to_vec()));
    assert!(read(&good).is_some_and(|claim| claim.token().is_some()));
    let mut believed = 0;
    for _ in 0..2_000 {
        let mut changed = good.to_vec();
        for _ in 0..rng.random_range(1..=3) {
            let header = rng.random_range(0..changed.len());
            let value = &mut changed[header].1;
            let at = rng.random_range(0..=value.len());
            match rng.random_range(0..4) {
                0 => value.insert(at, rng.random()),
                1 => value.truncate(at),
                2 if at < value.len() => value[at] ^= 1 << rng.random_range(0..8),
                _ => {
                    let twice = changed[header].clone();
                    changed.push(twice);
                }
            }
        }
        if let Some(claim) = read(&changed)
            && claim.token().is_some()
        {
            believed += 1;
            assert_eq!((claim.resource(), claim.epoch().get()), ("g/t/0", 3), "{changed:?}");
        }
    }
    assert!(believed > 0, "no change was harmless: what is read is not these headers");
}

//! Signs grants as they go down a member's stream.
//!
//! A token says what the log says already, that a member was granted a partition under an epoch, so it does no harm in the
//! hands of a node that has lost leadership meanwhile. It is made in the stream's own task, neither in apply nor in the
//! driver: once when the stream tells of the grant, and again past half of its life or once another key signs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use parking_lot::RwLock;
use tenure_identity::read_secret;
use tenure_model::{Epoch, GroupId, MemberId, Partition};
use tenure_proto::convert;
use tenure_proto::v1;
use tenure_proto::v1::session_down::Down as DownKind;
use tenure_token::{Claims, KeyId, SigningKey};

use crate::clock::wall_clock;
use crate::driver::Down;
use crate::settings::NodeSettings;

/// How often the key file is looked at.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Most grants that are signed again with one answer: a large member gets its next tokens in several.
const SIGNED_AGAIN_MAX: usize = 1_000;

/// Whose stream it is; set once the member has joined.
pub(super) type Holder = Arc<OnceLock<(GroupId, MemberId)>>;

/// The keys of this node, if it has any.
#[derive(Debug)]
pub(crate) struct Signer {
    cluster: String,
    /// How long a token counts, in milliseconds.
    ttl_ms: u64,
    /// The first one signs; the others are to come, or on their way out.
    keys: RwLock<Arc<[SigningKey]>>,
}

impl Signer {
    /// Reads the key file that the settings name, and goes on looking at it.
    ///
    /// # Errors
    ///
    /// What is wrong with the file.
    pub(crate) fn open(settings: &NodeSettings) -> Result<Arc<Self>, String> {
        let file = settings.signing_key_file.clone();
        let keys = file.as_deref().map_or_else(|| Ok(Vec::new()), read)?;
        let signer = Arc::new(Self::new(&settings.cluster, settings.grant_token_ttl_ms, keys));
        if let Some(file) = file {
            signer.tell();
            tokio::spawn(keep_current(Arc::downgrade(&signer), file));
        }
        Ok(signer)
    }

    fn new(cluster: &str, ttl_ms: u64, keys: Vec<SigningKey>) -> Self {
        Self { cluster: cluster.to_owned(), ttl_ms, keys: RwLock::new(keys.into()) }
    }

    fn keys(&self) -> Arc<[SigningKey]> {
        Arc::clone(&self.keys.read())
    }

    fn tell(&self) {
        if let [signs, others @ ..] = &*self.keys() {
            let others: Vec<String> = others.iter().map(|key| key.id().to_string()).collect();
            tracing::info!(key = %signs.id(), others = others.join(","), "grants are signed");
        }
    }

    /// The public keys as receivers are given them.
    pub(super) fn public_keys(&self) -> Vec<v1::SigningKey> {
        let keys = self.keys();
        let wire = keys.iter().enumerate().map(|(position, key)| v1::SigningKey {
            id: key.id().to_string(),
            public_key: key.public().to_string(),
            signs: position == 0,
        });
        wire.collect()
    }
}

fn read(file: &Path) -> Result<Vec<SigningKey>, String> {
    let text = read_secret(file).map_err(|error| error.to_string())?;
    SigningKey::parse_file(&text).map_err(|error| {
        format!("{}: {error}: `tenure signing-key FILE` makes one", file.display())
    })
}

/// Reads the key file again whenever it changes, as long as the node is there.
async fn keep_current(signer: Weak<Signer>, file: PathBuf) {
    let mut last_problem = None;
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        let Some(signer) = signer.upgrade() else { return };
        match read(&file) {
            Ok(keys) => {
                last_problem = None;
                if !keys.iter().map(SigningKey::id).eq(signer.keys().iter().map(SigningKey::id)) {
                    *signer.keys.write() = keys.into();
                    signer.tell();
                }
            }
            Err(problem) if last_problem.as_ref() != Some(&problem) => {
                tracing::warn!(%problem, "the changed key file cannot be used: what was read before counts");
                last_problem = Some(problem);
            }
            Err(_same) => {}
        }
    }
}

/// A token that went down a stream.
#[derive(Debug)]
struct Said {
    epoch: Epoch,
    key: KeyId,
    /// From when on the next one is due, in milliseconds since 1970.
    renew_from: u64,
}

impl Said {
    fn is_due(&self, key: &KeyId, now: u64) -> bool {
        self.renew_from <= now || self.key != *key
    }
}

/// Signs the grants on a member's stream, once the returned holder is set.
pub(super) fn sign_stream(
    stream: impl Stream<Item = Down> + Send + 'static,
    signer: &Arc<Signer>,
) -> (Holder, BoxStream<'static, Down>) {
    let holder = Holder::default();
    let mut tokens =
        Tokens { signer: Arc::clone(signer), holder: Arc::clone(&holder), said: BTreeMap::new() };

    let signed = stream.map_ok(move |mut down| {
        tokens.sign(&mut down);
        down
    });
    (holder, signed.boxed())
}

/// The tokens of one stream.
struct Tokens {
    signer: Arc<Signer>,
    holder: Holder,
    /// Of each grant in the newest list.
    said: BTreeMap<Partition, Said>,
}

impl Tokens {
    fn sign(&mut self, down: &mut v1::SessionDown) {
        let keys = self.signer.keys();
        let (Some(key), Some(holder)) = (keys.first(), self.holder.get()) else { return };
        let now = wall_clock().0;
        let cluster = &self.signer.cluster;
        let signing = Signing { key, cluster, holder, now, ttl_ms: self.signer.ttl_ms };
        match &mut down.down {
            Some(
                DownKind::Joined(v1::Joined { assignment: Some(assignment), .. })
                | DownKind::HeartbeatAnswer(v1::HeartbeatAnswer {
                    assignment: Some(assignment), ..
                })
                | DownKind::Assignment(assignment),
            ) => {
                signing.sign_new(assignment, &mut self.said);
            }
            Some(DownKind::HeartbeatAnswer(answer)) => {
                answer.signed = signing.sign_again(&mut self.said);
            }
            Some(DownKind::Joined(_) | DownKind::ActAnswer(_) | DownKind::Ended(_)) | None => {}
        }
    }
}

/// What the tokens of one message have in common.
struct Signing<'a> {
    key: &'a SigningKey,
    cluster: &'a str,
    holder: &'a (GroupId, MemberId),
    now: u64,
    ttl_ms: u64,
}

impl Signing<'_> {
    /// Signs the grants of a list for which there is no good token on this stream yet.
    fn sign_new(&self, assignment: &mut v1::Assignment, said: &mut BTreeMap<Partition, Said>) {
        let mut listed = BTreeMap::new();
        for assigned in &mut assignment.partitions {
            let partition = convert::partition("assigned.partition", assigned.partition.as_ref());
            let (Ok(partition), Ok(epoch)) = (partition, Epoch::new(assigned.epoch)) else {
                continue;
            };
            let known = said
                .remove(&partition)
                .filter(|said| said.epoch == epoch && !said.is_due(self.key.id(), self.now));
            let known = known.unwrap_or_else(|| {
                let (token, said) = self.token(partition, epoch);
                assigned.token = token;
                said
            });
            listed.insert(partition, known);
        }
        *said = listed;
    }

    /// Signs grants again whose tokens are due.
    fn sign_again(&self, said: &mut BTreeMap<Partition, Said>) -> Vec<v1::SignedGrant> {
        let due = said.iter_mut().filter(|(_, said)| said.is_due(self.key.id(), self.now));
        let signed = due.take(SIGNED_AGAIN_MAX).map(|(partition, said)| {
            let (token, next) = self.token(*partition, said.epoch);
            *said = next;
            let (partition, epoch) = (Some(convert::partition_to_wire(*partition)), said.epoch);
            v1::SignedGrant { partition, epoch: epoch.get(), token }
        });
        signed.collect()
    }

    fn token(&self, partition: Partition, epoch: Epoch) -> (String, Said) {
        let (group, member) = self.holder;
        let token = self.key.sign(&Claims {
            cluster: self.cluster.to_owned(),
            resource: format!("{group}/{}/{}", partition.topic_id, partition.index),
            epoch,
            member: member.clone(),
            issued_at_unix_ms: self.now,
            ends_at_unix_ms: self.now.saturating_add(self.ttl_ms),
        });
        let renew_from = self.now.saturating_add(self.ttl_ms / 2);
        (token, Said { epoch, key: self.key.id().clone(), renew_from })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use tenure_model::{PartitionIndex, TopicId};
    use tenure_token::KeyRing;

    use super::*;

    const DAY_MS: u64 = 86_400_000;

    fn key(secret: u8) -> SigningKey {
        SigningKey::from_secret(&[secret; 32])
    }

    fn answer(version: u64, grants: &[(u32, u64)]) -> Down {
        let partitions = grants.iter().map(|(index, epoch)| v1::Assigned {
            partition: Some(convert::partition_to_wire(Partition {
                topic_id: TopicId::from_bits(0),
                index: PartitionIndex::new(*index).unwrap(),
            })),
            epoch: *epoch,
            ..v1::Assigned::default()
        });
        let assignment =
            Some(v1::Assignment { version, partitions: partitions.collect(), preparing: vec![] });
        let answer = v1::HeartbeatAnswer { assignment, ..v1::HeartbeatAnswer::default() };
        Ok(v1::SessionDown { down: Some(DownKind::HeartbeatAnswer(answer)) })
    }

    fn as_held() -> Down {
        let answer = v1::HeartbeatAnswer { as_held: 1, ..v1::HeartbeatAnswer::default() };
        Ok(v1::SessionDown { down: Some(DownKind::HeartbeatAnswer(answer)) })
    }

    /// Epochs whose tokens each message has.
    async fn signed(
        signer: &Arc<Signer>,
        downs: Vec<Down>,
        mut before: impl FnMut(usize),
    ) -> Vec<Vec<(u64, String)>> {
        let (holder, mut stream) = sign_stream(futures::stream::iter(downs), signer);
        holder.set((GroupId::new("g").unwrap(), MemberId::new("ann").unwrap())).unwrap();
        let mut tokens = Vec::new();
        loop {
            before(tokens.len());
            let Some(down) = stream.next().await else { return tokens };
            let Some(DownKind::HeartbeatAnswer(answer)) = down.unwrap().down else { panic!() };
            let listed = answer.assignment.unwrap_or_default().partitions.into_iter();
            let listed = listed.map(|assigned| (assigned.epoch, assigned.token));
            let again = answer.signed.into_iter().map(|signed| (signed.epoch, signed.token));
            tokens.push(listed.chain(again).filter(|(_, token)| !token.is_empty()).collect());
        }
    }

    fn epochs(tokens: &[Vec<(u64, String)>]) -> Vec<Vec<u64>> {
        let of_message = |tokens: &Vec<(u64, String)>| tokens.iter().map(|(of, _)| *of).collect();
        tokens.iter().map(of_message).collect()
    }

    #[tokio::test]
    async fn each_grant_is_signed_once_while_its_token_is_young() {
        let signer = Arc::new(Signer::new("tenure", DAY_MS, vec![key(7)]));
        let downs = vec![
            answer(40, &[(0, 4)]),
            as_held(),
            answer(50, &[(0, 4), (1, 5)]),
            answer(60, &[(1, 6)]),
        ];
        let tokens = signed(&signer, downs, |_| {}).await;
        assert_eq!(epochs(&tokens), [vec![4], vec![], vec![5], vec![6]]);
        let ring = KeyRing::new(vec![key(7).public()]);
        let resource = "g/AAAAAAAAAAAAAAAAAAAAAA/1";
        let claims = ring.verify(&tokens[2][0].1, resource, Epoch::new(5).unwrap()).unwrap();
        assert_eq!((claims.member.as_str(), claims.cluster.as_str()), ("ann", "tenure"));
        assert_eq!(claims.ends_at_unix_ms, claims.issued_at_unix_ms + DAY_MS);
    }

    #[tokio::test]
    async fn grants_are_signed_again_past_half_of_a_tokens_life_and_by_another_key() {
        // Half of its life is over at once.
        let signer = Arc::new(Signer::new("tenure", 1, vec![key(7)]));
        let downs = || vec![answer(40, &[(0, 4), (1, 5)]), as_held(), answer(40, &[(0, 4)])];
        let tokens = signed(&signer, downs(), |_| {}).await;
        assert_eq!(epochs(&tokens), [vec![4, 5], vec![4, 5], vec![4]]);

        let signer = Arc::new(Signer::new("tenure", DAY_MS, vec![key(7)]));
        let switch = |message| {
            if message == 1 {
                *signer.keys.write() = vec![key(8), key(7)].into();
            }
        };
        let tokens = signed(&signer, downs(), switch).await;
        assert_eq!(epochs(&tokens), [vec![4, 5], vec![4, 5], vec![]]);
        let ring = KeyRing::new(vec![key(8).public()]);
        let resource = "g/AAAAAAAAAAAAAAAAAAAAAA/0";
        ring.verify(&tokens[1][0].1, resource, Epoch::new(4).unwrap()).unwrap();
    }

    #[tokio::test]
    async fn key_that_others_may_read_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        std::fs::write(&path, key(7).to_file_text()).unwrap();
        let settings =
            NodeSettings { signing_key_file: Some(path.clone()), ..NodeSettings::default() };
        let allow = |mode| {
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        };
        allow(0o644);
        let refused = Signer::open(&settings).unwrap_err();
        assert!(refused.contains("chmod 600"), "{refused}");
        allow(0o600);
        assert!(Signer::open(&settings).is_ok());
    }
}

//! The sink: connects and registers grants.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use redis::{IntoConnectionInfo, ScriptInvocation, Value};
use tenure_model::{GroupId, NextOffset};
use tenure_sdk::grant::{Grant, Resource};
use tenure_sdk::sink::{
    Enforcement, FenceRow, FenceStore, FenceTransaction, FenceWriter, Fencing, Login, SinkError,
    Takeover,
};

use crate::error::{classify, is_lost};
use crate::link::{Lent, Link, Server};
use crate::row::{Stored, epoch_text};
use crate::script::{FIELDS, Scripts};
use crate::settings::RedisSettings;
use crate::transaction::RedisTransaction;
use crate::url;

/// Writer of one grant.
pub type RedisWriter = FenceWriter<RedisSink>;

/// Write of one grant, with the methods of [`RedisTransaction`]. Nothing is sent before its commit, and nothing is held: the
/// script compares again.
pub type RedisTx<'w> = FenceTransaction<'w, RedisSink>;

/// What the sink does not promise.
const BEST_EFFORT: &str = "Redis copies to its replicas after it has responded: a fail-over to one that is behind, or a \
                           restart without `appendfsync always`, loses the newest registrations and writes, and an old \
                           owner may write again until the next registration; `replicas_min` narrows that, it does not \
                           close it";

/// What a sink and its writers share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) settings: RedisSettings,
    pub(crate) scripts: Scripts,
    pub(crate) link: Link,
}

impl Shared {
    /// Hash tag of a resource: all keys with it live in one slot.
    pub(crate) fn tag(resource: &Resource) -> String {
        format!("{{{resource}}}")
    }

    pub(crate) fn fence_key(&self, resource: &Resource) -> String {
        format!("{}:{}", Self::tag(resource), self.settings.fence)
    }

    /// Runs a script whose answer may be lost, and waits for replicas if `copies` says so.
    pub(crate) async fn run(
        &self,
        call: &ScriptInvocation<'_>,
        copies: bool,
    ) -> Result<Value, SinkError> {
        let mut lent = self.link.lend().await?;
        let value = match self.link.script(&mut lent, call).await {
            Ok(value) => value,
            Err(error) if is_lost(&error) => return Err(SinkError::Unknown(Box::new(error))),
            Err(error) => return Err(classify(error)),
        };
        if copies {
            self.copied(&mut lent).await?;
        }
        Ok(value)
    }

    /// Waits until enough replicas have what was written before on the same connection.
    async fn copied(&self, lent: &mut Lent) -> Result<(), SinkError> {
        let wanted = self.settings.replicas_min;
        let mut command = redis::cmd("WAIT");
        let millis = u64::try_from(self.settings.wait_timeout.as_millis()).unwrap_or(u64::MAX);
        command.arg(wanted).arg(millis);
        let answer = self.link.command::<u32>(lent, &command).await;
        let copies = answer.map_err(|error| SinkError::Unknown(Box::new(error)))?;
        if copies < wanted {
            return Err(SinkError::Unknown(
                format!("{copies} of {wanted} replicas have it: a fail-over may lose it").into(),
            ));
        }
        Ok(())
    }
}

/// Sink over one Redis or Valkey server that is no cluster. Cheap to clone; clones share one connection.
#[derive(Clone, Debug)]
pub struct RedisSink {
    shared: Arc<Shared>,
}

impl RedisSink {
    /// Connects to a [URL](url::client), which may name certificate files.
    ///
    /// # Errors
    ///
    /// As [`RedisSink::connect`]; [`SinkError::Misconfigured`] for an invalid URL or a refused password or certificate.
    pub async fn connect_url(url: &str, settings: RedisSettings) -> Result<Self, SinkError> {
        Self::connect_as(url, Login::default(), settings).await
    }

    /// As [`RedisSink::connect_url`], with a user name or a password that is read for each new connection.
    ///
    /// # Errors
    ///
    /// As [`RedisSink::connect_url`] and [`Login::read`].
    pub async fn connect_as(
        url: &str,
        login: Login,
        settings: RedisSettings,
    ) -> Result<Self, SinkError> {
        Self::open(Server::Url(url.to_owned(), login), settings).await
    }

    /// Connects and checks the server's configuration. No migration is needed.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] for a bad setting, a replica, or an eviction policy that may drop the fence;
    /// [`SinkError::Transient`] when the server is not reachable.
    pub async fn connect(
        server: impl IntoConnectionInfo,
        settings: RedisSettings,
    ) -> Result<Self, SinkError> {
        Self::open(Server::Fixed(Box::new(url::open(server)?)), settings).await
    }

    async fn open(server: Server, settings: RedisSettings) -> Result<Self, SinkError> {
        settings.validate()?;
        let link = Link::new(server, &settings);
        let scripts = Scripts::new();
        let sink = Self { shared: Arc::new(Shared { settings, scripts, link }) };
        sink.look().await?;
        Ok(sink)
    }

    /// Returns an application key in the partition's slot: `{group/topic id/partition}:name`.
    #[must_use]
    pub fn key(&self, grant: &Grant, name: &str) -> String {
        format!("{}:{name}", Shared::tag(&grant.resource))
    }

    /// Creates a writer for a secondary sink at which the SDK has registered `grant`. See [`FenceWriter::beside`].
    #[must_use]
    pub fn writer(&self, grant: &Grant) -> RedisWriter {
        FenceWriter::beside(self, grant)
    }

    /// The resources of `group` that have a fence. This scans all keys of the database.
    ///
    /// # Errors
    ///
    /// Any [`SinkError`], also if the user may not run `SCAN`.
    pub async fn resources(&self, group: &GroupId) -> Result<BTreeSet<Resource>, SinkError> {
        let (link, suffix) = (&self.shared.link, format!("}}:{}", self.shared.settings.fence));
        let resource = |key: &[u8]| {
            let name = str::from_utf8(key).ok()?.strip_prefix('{')?.strip_suffix(&suffix)?;
            Resource::named(name).ok()
        };

        let mut lent = link.lend().await?;
        let (mut found, mut cursor) = (BTreeSet::new(), 0_u64);
        loop {
            let mut scan = redis::cmd("SCAN");
            scan.arg(cursor).arg("MATCH").arg(format!("{{{group}/*")).arg("COUNT").arg(10_000);
            let (next, keys): (u64, Vec<Vec<u8>>) =
                link.command(&mut lent, &scan).await.map_err(classify)?;
            found.extend(keys.iter().filter_map(|key| resource(key)));

            if next == 0 {
                return Ok(found);
            }
            cursor = next;
        }
    }

    /// Looks at the server once. INFO has the policy too, and unlike CONFIG it is rarely forbidden.
    async fn look(&self) -> Result<(), SinkError> {
        let link = &self.shared.link;
        let mut lent = link.lend().await?;
        let info: String = link.command(&mut lent, &redis::cmd("INFO")).await.map_err(classify)?;
        let value = |name: &str| {
            info.lines().find_map(|line| line.trim_end().strip_prefix(name)?.strip_prefix(':'))
        };
        if value("role").is_some_and(|role| role != "master") {
            return Err(SinkError::Misconfigured(
                "the server is a replica: connect to the primary".into(),
            ));
        }
        if value("cluster_enabled") == Some("1") {
            return Err(SinkError::Misconfigured(
                "the server is part of a cluster: this sink speaks to one server".into(),
            ));
        }
        let policy = value("maxmemory_policy").unwrap_or("noeviction");
        if policy != "noeviction" && !policy.starts_with("volatile-") {
            return Err(SinkError::Misconfigured(format!(
                "maxmemory-policy is {policy}, which may drop the fence: set noeviction or a volatile one"
            )));
        }
        if value("aof_enabled") == Some("0") {
            tracing::warn!("no append-only file: a restart of the server loses the fence");
        }
        Ok(())
    }
}

impl FenceStore for RedisSink {
    type Transaction = RedisTransaction;

    fn name(&self) -> &str {
        &self.shared.settings.name
    }

    /// Nothing is held between two calls.
    fn takeover(&self) -> Takeover {
        Takeover::Bounded(Duration::ZERO)
    }

    fn enforcement(&self) -> Enforcement {
        Enforcement::BestEffort(BEST_EFFORT)
    }

    fn fencing(&self) -> Fencing {
        self.shared.settings.fencing()
    }

    async fn check_access(&self, grant: &Grant) -> Result<(), SinkError> {
        let call = self.shared.scripts.check_access.key(self.shared.fence_key(&grant.resource));
        self.shared.run(&call, false).await.map(drop)
    }

    /// A registration that too few replicas have is [`SinkError::Unknown`]; repeat it.
    async fn raise(&self, grant: &Grant) -> Result<FenceRow, SinkError> {
        let Shared { settings, scripts, .. } = &*self.shared;
        let mut call = scripts.register.key(self.shared.fence_key(&grant.resource));
        call.arg(epoch_text(grant.epoch)).arg(grant.member.as_str());
        let value = self.shared.run(&call, settings.replicas_min > 0).await?;
        let stored = Stored::decode(value)?;
        stored.ok_or_else(|| SinkError::transient("the fence key was deleted"))?.whole()
    }

    async fn read(&self, grant: &Grant) -> Result<Option<FenceRow>, SinkError> {
        let link = &self.shared.link;
        let mut lent = link.lend().await?;
        let mut command = redis::cmd("HMGET");
        command.arg(self.shared.fence_key(&grant.resource)).arg(&FIELDS);
        let value = link.command(&mut lent, &command).await.map_err(classify)?;
        Stored::decode(value)?.map(Stored::whole).transpose()
    }

    async fn begin(
        &self,
        grant: &Grant,
    ) -> Result<(RedisTransaction, Option<FenceRow>), SinkError> {
        let row = self.read(grant).await?;
        Ok((RedisTransaction::new(Arc::clone(&self.shared), grant), row))
    }

    async fn commit(
        &self,
        grant: &Grant,
        transaction: RedisTransaction,
        row: &FenceRow,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        transaction.commit(grant.epoch, row, next).await
    }

    async fn settle(&self, grant: &Grant, sequence: u64) -> Result<Option<FenceRow>, SinkError> {
        let Shared { settings, scripts, .. } = &*self.shared;
        let mut call = scripts.settle.key(self.shared.fence_key(&grant.resource));
        call.arg(epoch_text(grant.epoch)).arg(sequence).arg(sequence + 2);
        let value = self.shared.run(&call, settings.wait_on_write).await?;
        Stored::decode(value)?.map(Stored::whole).transpose()
    }
}

//! Acquires a named lock once.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, Result};
use tenure::Settings;
use tenure::backend::check_coordinator;
use tenure::sdk::End;
use tenure::sdk::grant::Grant;
use tenure::sdk::resource::{Leading, Singleton};
use tenure::sdk::sink::BoxError;

use crate::host::{Context, Host, Outcome};

/// If the coordinator does not confirm a release within this time, the lease expires instead.
const RELEASE_MAX: Duration = Duration::from_secs(5);

/// The state of a lock. Once lost, it is not acquired again.
#[derive(Clone, Default)]
pub struct Lock(Arc<OnceLock<Leading>>);

impl Lock {
    /// Starts to wait for `name` in the group of `settings`. [`Host::stop`] releases it.
    ///
    /// # Errors
    ///
    /// If the process is out of threads or file descriptors.
    pub fn acquire(self, settings: Settings, name: String) -> io::Result<Host> {
        Host::spawn(async move |context| Box::pin(self.run(settings, &name, context)).await)
    }

    /// `None` until the lock is acquired.
    #[must_use]
    pub fn grant(&self) -> Option<&Grant> {
        self.0.get().map(Leading::grant)
    }

    /// Whether no other process can have been granted the lock.
    #[must_use]
    pub fn is_live(&self) -> bool {
        let Some(leading) = self.0.get() else { return false };
        leading.grant().lease.is_live() && leading.ending().as_ref().is_none_or(End::may_commit)
    }

    /// Whether it is live, and the coordinator has not requested its release.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.is_live() && self.0.get().and_then(Leading::ending).is_none()
    }

    async fn run(self, settings: Settings, name: &str, context: Context) -> Result<Outcome> {
        let name = name.parse().with_context(|| format!("invalid lock name {name:?}"))?;
        tokio::select! {
            checked = check_coordinator(&settings) => checked?,
            () = context.stopped() => return Ok(Outcome::Done),
        }

        let Settings { group, coordinators, credentials, lease, .. } = settings;
        let singleton = Singleton::new(group, name, coordinators);
        let election =
            singleton.with(|builder| builder.credentials(credentials).lease(lease)).build()?;

        let (stopper, stopping) = (election.stopper(), context.clone());
        tokio::spawn(async move {
            stopping.stopped().await;
            stopper.stop(RELEASE_MAX);
        });

        Box::pin(election.run(move |leading| self.clone().hold(leading, context.clone()))).await?;
        Ok(Outcome::Done)
    }

    /// Returns at once for a second grant, which makes the member leave.
    async fn hold(self, leading: Leading, context: Context) -> Result<(), BoxError> {
        if self.0.set(leading.clone()).is_ok() {
            tokio::select! {
                _ = leading.lost() => {}
                () = context.stopped() => {}
            }
        }
        Ok(())
    }
}

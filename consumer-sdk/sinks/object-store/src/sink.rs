//! The sink: keeps the fences in manifests.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use tenure_model::NextOffset;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{
    FenceRow, FenceStore, FenceTransaction, FenceWriter, Fencing, Recorder, Role, SinkError,
    Takeover,
};

use crate::manifest::{Layout, Manifest};
use crate::reader::Reader;
use crate::settings::ObjectStoreSettings;
use crate::swing::{Pivot, Swing};
use crate::transaction::ObjectTransaction;

/// Writer of one grant.
pub type ObjectStoreWriter = FenceWriter<ObjectStoreSink>;

/// Open write of one grant, with the methods of [`ObjectTransaction`].
pub type ObjectTx<'w> = FenceTransaction<'w, ObjectStoreSink>;

/// Sink over one object store. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ObjectStoreSink {
    store: Arc<dyn ObjectStore>,
    swing: Swing,
    settings: Arc<ObjectStoreSettings>,
}

impl ObjectStoreSink {
    /// Creates a sink on `store`. It does not check that conditional puts are atomic; use
    /// [`prove_conditional_put`](crate::prove_conditional_put) for that.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] for a bad setting.
    pub fn new(
        store: Arc<dyn ObjectStore>,
        swing: Swing,
        settings: ObjectStoreSettings,
    ) -> Result<Self, SinkError> {
        settings.validate()?;
        Ok(Self { store, swing, settings: Arc::new(settings) })
    }

    /// Creates a sink on a local directory, which is created if necessary. A write is on disk when it returns.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] for a bad setting or a directory that cannot be used.
    pub fn local(
        folder: impl AsRef<Path>,
        settings: ObjectStoreSettings,
    ) -> Result<Self, SinkError> {
        let folder = folder.as_ref();
        let unusable = |error: &dyn std::fmt::Display| {
            SinkError::Misconfigured(format!("directory {}: {error}", folder.display()))
        };
        fs::create_dir_all(folder).map_err(|error| unusable(&error))?;
        let store = LocalFileSystem::new_with_prefix(folder).map_err(|error| unusable(&error))?;
        Self::new(Arc::new(store.with_fsync(true)), Swing::Numbered, settings)
    }

    /// Reader of what is published.
    #[must_use]
    pub fn reader(&self) -> Reader {
        Reader::new(Arc::clone(&self.store), self.swing, &self.settings.prefix)
    }

    /// Creates a writer for a secondary sink at which the SDK has registered `grant`. See [`FenceWriter::beside`].
    #[must_use]
    pub fn writer(&self, grant: &Grant) -> ObjectStoreWriter {
        FenceWriter::beside(self, grant)
    }

    pub(crate) fn pivot(&self, grant: &Grant) -> Pivot {
        Pivot {
            store: Arc::clone(&self.store),
            layout: Layout::new(&self.settings.prefix, grant.resource.as_str()),
            swing: self.swing,
            fencing: self.settings.fencing(),
        }
    }
}

impl FenceStore for ObjectStoreSink {
    type Transaction = ObjectTransaction;

    fn name(&self) -> &str {
        &self.settings.name
    }

    /// Nothing is held between two calls.
    fn takeover(&self) -> Takeover {
        Takeover::Bounded(Duration::ZERO)
    }

    fn fencing(&self) -> Fencing {
        self.settings.fencing()
    }

    async fn raise(&self, grant: &Grant) -> Result<FenceRow, SinkError> {
        let first = Manifest::new(grant.epoch, grant.member.to_string());
        let pivot = self.pivot(grant);
        let raised = pivot.update(|found| match found {
            None => Some(first.clone()),
            Some(found) => (found.epoch < first.epoch).then(|| Manifest {
                epoch: first.epoch,
                holder: first.holder.clone(),
                displaced: Some(found.epoch),
                ..found.clone()
            }),
        });
        raised.await?.unwrap_or(first).row()
    }

    async fn read(&self, grant: &Grant) -> Result<Option<FenceRow>, SinkError> {
        Ok(self.begin(grant).await?.1)
    }

    /// Nothing is locked: the commit compares again.
    async fn begin(
        &self,
        grant: &Grant,
    ) -> Result<(ObjectTransaction, Option<FenceRow>), SinkError> {
        let pivot = self.pivot(grant);
        let current = pivot.load().await?;
        let row = current.as_ref().map(|(manifest, _)| manifest.row()).transpose()?;
        let first = row.as_ref().and_then(|row| row.next_offset).unwrap_or(NextOffset::ZERO);
        let (epoch, recorder) = (grant.epoch, Recorder::new(grant, Role::Also));
        Ok((
            ObjectTransaction {
                pivot,
                epoch,
                current,
                first,
                files: Vec::new(),
                unstored: Vec::new(),
                recorder,
            },
            row,
        ))
    }

    async fn commit(
        &self,
        _grant: &Grant,
        transaction: ObjectTransaction,
        _row: &FenceRow,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        transaction.commit(self.settings.files_max, next).await
    }

    /// Changes the manifest, so that the condition of a put that is still in transit fails.
    async fn settle(&self, grant: &Grant, sequence: u64) -> Result<Option<FenceRow>, SinkError> {
        let pivot = self.pivot(grant);
        let settled = pivot.update(|found| {
            let same = found
                .filter(|found| found.epoch == grant.epoch.get() && found.sequence == sequence)?;
            Some(Manifest { sequence: sequence + 2, ..same.clone() })
        });
        settled.await?.map(|manifest| manifest.row()).transpose()
    }
}

//! What a service does inside a fenced write.

use bytes::Bytes;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, PutOptions, PutPayload};
use tenure_model::{Epoch, NextOffset};
use tenure_sdk::sink::{Recorder, SinkError};

use crate::error::classify;
use crate::manifest::{File, IndexReference, Manifest, encode};
use crate::swing::{Current, Pivot};

/// Files of one write. Dropped without a commit, they stay unpublished and are cleaned up by a later owner.
#[derive(Debug)]
pub struct ObjectTransaction {
    pub(crate) pivot: Pivot,
    pub(crate) epoch: Epoch,
    /// The manifest that the commit replaces; nothing where no grant was ever registered.
    pub(crate) current: Option<Current>,
    /// Where the offset is before the write.
    pub(crate) first: NextOffset,
    pub(crate) files: Vec<File>,
    /// Contents whose put failed or was cancelled, and was not repeated.
    pub(crate) unstored: Vec<Bytes>,
    pub(crate) recorder: Recorder,
}

impl ObjectTransaction {
    /// Stores one file of the write. No reader sees it before the commit. It is sent in one piece, so it must fit the
    /// store's limit for that (5 GiB with S3).
    ///
    /// # Errors
    ///
    /// [`SinkError::Transient`] or [`SinkError::Misconfigured`]: nothing is published, and the commit is refused
    /// unless the put is repeated.
    pub async fn put(&mut self, content: impl Into<Bytes>) -> Result<(), SinkError> {
        let content = content.into();
        let path = self.pivot.layout.data(self.epoch, self.first, rand::random());
        let bytes = content.len() as u64;

        self.unstored.push(content.clone());
        self.recorder.record(self.create(&path, PutPayload::from(content.clone())).await)?;
        self.unstored.pop();
        self.unstored.retain(|failed| *failed != content);

        let (path, first) = (path.to_string(), self.first.get());
        self.files.push(File { path, epoch: self.epoch.get(), first, next: first, bytes });
        Ok(())
    }

    /// Publishes the files and moves the offset to `next`, in one swing.
    pub(crate) async fn commit(
        mut self,
        files_max: usize,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        if !self.unstored.is_empty() {
            return Err(SinkError::transient("a file of this write was not stored: begin again"));
        }
        let Some((mut manifest, replaces)) = self.current.take() else {
            return Err(SinkError::of_epochs(self.epoch, None));
        };
        let mut files = std::mem::take(&mut self.files);
        for file in &mut files {
            file.next = next.get();
        }
        let attempt = rand::random();
        manifest.add_write(attempt, files, next);
        self.roll(&mut manifest, files_max).await?;
        if self.pivot.swap(&replaces, &mut manifest).await? {
            return Ok(());
        }
        // By another, or by this write itself: the client repeats what a server answered with an error.
        match self.pivot.load().await.map_err(SinkError::in_doubt)? {
            Some((found, _)) if found.recent.contains(&attempt) => Ok(()),
            Some((found, _)) if found.epoch == self.epoch.get() => {
                Err(SinkError::transient("another writer of the same epoch was here: begin again"))
            }
            Some((found, _)) => Err(SinkError::of_epochs(self.epoch, Some(found.row()?.epoch))),
            None => Err(SinkError::of_epochs(self.epoch, None)),
        }
    }

    /// Creates an object that is never written again.
    async fn create(&self, path: &Path, payload: PutPayload) -> Result<(), SinkError> {
        let options = PutOptions { mode: PutMode::Create, ..PutOptions::default() };
        match self.pivot.store.put_opts(path, payload, options).await {
            Ok(_) => Ok(()),
            // The name is random, so an existing object comes from the client's own retry. But the client also reports
            // S3's 409, after which nothing is stored, this way.
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => {
                self.pivot.store.head(path).await.map(drop).map_err(classify)
            }
            Err(error) => Err(classify(error)),
        }
    }

    /// Moves the older files of a manifest that lists too many into an index object.
    async fn roll(&self, manifest: &mut Manifest, files_max: usize) -> Result<(), SinkError> {
        let Some(index) = manifest.split_off(files_max) else { return Ok(()) };
        let path = self.pivot.layout.index(self.epoch, rand::random());
        self.create(&path, PutPayload::from(encode(&index)?)).await?;
        manifest.index = Some(IndexReference { path: path.to_string(), files: index.file_count() });
        Ok(())
    }
}

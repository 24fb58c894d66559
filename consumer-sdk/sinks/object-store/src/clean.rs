//! Clean-up of what fenced owners left behind.

use std::collections::HashSet;

use futures::TryStreamExt;
use object_store::{Error, ObjectStoreExt};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::SinkError;

use crate::error::classify;
use crate::manifest::{Layout, Manifest};
use crate::reader::listing;
use crate::sink::ObjectStoreSink;

impl ObjectStoreSink {
    /// Deletes the unpublished files of epochs below that of a registered `grant`, and returns their number.
    ///
    /// Their owners are fenced, so these files can never be published. Files of the grant's own epoch remain for the
    /// next owner to clean, including those of abandoned writes. The manifest records the progress, so that the next
    /// call checks fewer files. A file that a fenced owner stores later remains, but is invisible to readers.
    ///
    /// # Errors
    ///
    /// [`SinkError::Fenced`], [`SinkError::LeaseEnded`], [`SinkError::Transient`]; any other. It may be repeated.
    pub async fn clean(&self, grant: &Grant) -> Result<usize, SinkError> {
        grant.lease.check()?;
        let pivot = self.pivot(grant);
        let manifest = pivot.load().await?.map(|(manifest, _)| manifest);
        let registered = manifest.as_ref().map(Manifest::row).transpose()?.map(|row| row.epoch);
        let Some(manifest) = manifest.filter(|_| registered == Some(grant.epoch)) else {
            return Err(SinkError::of_epochs(grant.epoch, registered));
        };
        let store = pivot.store.as_ref();
        let known = listing(store, manifest.clone()).await?;
        let published: HashSet<&str> = known
            .files
            .iter()
            .map(|file| file.path.as_str())
            .chain(known.index_paths.iter().map(String::as_str))
            .collect();
        let mut deleted = 0;
        for folder in pivot.layout.by_epoch() {
            let start = Layout::start_of(&folder, manifest.cleaned_below);
            let objects: Vec<_> = store
                .list_with_offset(Some(&folder), &start)
                .try_collect()
                .await
                .map_err(classify)?;
            for object in objects {
                let path = object.location;
                let is_lower = Layout::epoch_of(&path).is_some_and(|lower| lower < manifest.epoch);
                if is_lower && !published.contains(path.as_ref()) {
                    match store.delete(&path).await {
                        Ok(()) | Err(Error::NotFound { .. }) => deleted += 1,
                        Err(error) => return Err(classify(error)),
                    }
                }
            }
        }
        // One epoch back: the last owner may have had a file on its way.
        let cleaned_below = manifest.displaced.unwrap_or(manifest.epoch);
        let noted = pivot.update(|found| {
            let ours = found.filter(|found| found.epoch == manifest.epoch)?;
            Some(Manifest { cleaned_below, ..ours.clone() })
        });
        noted.await?;
        Ok(deleted)
    }
}

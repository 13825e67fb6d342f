//! Notices that the files of a source have been copied to another folder or bucket, where they have other versions.

use argosy_delivery::Record;
use argosy_model::catalog::StoragePath;
use argosy_model::catalog::archive::ArchiveEntry;
use argosy_model::clock::UnixMillis;
use argosy_util::crypto::short_hash;
use argosy_vfs::{Endpoint, FileVersion};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::TransferRun;
use super::config::Config;
use super::ledger::FileDetails;
use crate::endpoint::identity::file_attributes;
use crate::endpoint::{Handle, decode_version, encode_version};
use crate::schedule::{JobState, StateError};

/// Starts the key of the location of each storage that has been the source.
const LOCATION_PREFIX: &str = "location/";

#[derive(Serialize, Deserialize)]
struct Location {
    hash: u64,
    relocated_at: Option<UnixMillis>,
}

impl TransferRun {
    /// Records the location of `source`, and returns when it was last found to have changed.
    ///
    /// Another server can have other files with the same names, so a remote storage never counts as relocated.
    pub(super) async fn note_location(&self, source: &Endpoint) -> Result<Option<UnixMillis>, StateError> {
        if source.is_remote() {
            return Ok(None);
        }

        let storage = source.storage();
        let key = format!("{LOCATION_PREFIX}{}", storage.id);
        let hash = short_hash(storage.spec.location().to_string().as_bytes());

        let known = self.ledger.load(&key).await?;
        let relocated_at = match known.map(serde_json::from_value::<Location>).transpose()? {
            Some(known) if known.hash == hash => return Ok(known.relocated_at),
            Some(_) => Some(self.node.clock.now()),
            None => None,
        };
        self.ledger.store(&key, json!(Location { hash, relocated_at })).await?;
        Ok(relocated_at)
    }

    /// Gives a resend that has delivered nothing the present version of its copy in the archive.
    ///
    /// Such a copy never changes. But a bucket gives it another version when its partner is deleted and brought back.
    pub(super) async fn follow_archived_copy(
        &self,
        endpoint: &Endpoint,
        file: &FileDetails,
        record: &mut Record<Handle>,
    ) {
        let location = StoragePath::new(&file.storage, &file.path);
        if record.has_progress() || ArchiveEntry::parse(&(self.node.views)(), &location).is_none() {
            return;
        }

        // The attempt reports a copy that is missing or cannot be read.
        if let Ok(Some(found)) = file_attributes(endpoint, &file.path).await
            && decode_version(&record.version).is_some_and(|recorded| recorded.size == found.size)
        {
            record.version = encode_version(FileVersion::of(&found));
        }
    }
}

impl Config {
    /// Returns when the storage of a recorded file got its location, if the record is from an earlier one.
    pub(super) fn relocation_of(&self, file: &FileDetails) -> Option<UnixMillis> {
        let is_in_source = file.storage == *self.source_storage() && file.resend.is_none() && !file.is_batch;
        self.relocated_at
            .filter(|time| is_in_source && file.relocated_at != Some(*time))
    }
}

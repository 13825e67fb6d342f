//! Removes abandoned uploads. Every node does so for the whole storage, because no upload belongs to a node.

use std::collections::HashSet;
use std::time::Duration;

use super::record::RecordFile;
use super::{RECORD_FOLDER, Uploads};
use crate::limits::MAX_RESUMABLE_TTL;
use crate::object::client::{DATA_FOLDER, folder_prefix};
use crate::{CleanupStats, StorageError};

/// Maximum number of records, and of data objects, that one cleanup examines.
const MAX_CLEANUP_OBJECTS: usize = 100_000;

impl Uploads {
    /// Removes expired uploads, and whatever in the staging folder is older than `age` and has no record.
    pub async fn clean_expired(&self, age: Duration) -> Result<CleanupStats, StorageError> {
        let client = &self.client;
        let now = self.environment.clock.now_lower_bound();
        let ago = |age: Duration| now - age;

        let records = client
            .list_below(&client.staging_key(&format!("{RECORD_FOLDER}/")), MAX_CLEANUP_OBJECTS)
            .await?;
        let mut stats = CleanupStats::default();
        let mut is_complete = records.len() < MAX_CLEANUP_OBJECTS;
        let mut used_keys = HashSet::new();
        let mut used_multiparts = HashSet::new();

        for object in records {
            match RecordFile::load(client, &object.key).await? {
                Some(file) if file.record.expires_at(age) <= now => {
                    let is_removed = self.discard(file).await?;
                    stats.removed += u64::from(is_removed);
                    is_complete &= is_removed;
                }
                Some(RecordFile { record, .. }) => {
                    used_keys.extend(record.staged().map(|upload| upload.key.clone()));
                    used_keys.extend(record.stored.tail.map(|tail| tail.key));
                    used_multiparts.extend(record.multipart);
                }
                None if object.modified < ago(age.max(MAX_RESUMABLE_TTL)) => client.delete(&object.key).await?,
                // It may have been written by a newer release.
                None => is_complete &= client.head(&object.key).await?.is_none(),
            }
        }

        if !is_complete {
            return Ok(stats);
        }

        let data_prefix = client.staging_key(&format!("{DATA_FOLDER}/"));
        for object in client.list_below(&data_prefix, MAX_CLEANUP_OBJECTS).await? {
            if object.modified < ago(age) && !used_keys.contains(&object.key) {
                client.delete(&object.key).await?;
                stats.removed += 1;
            }
        }

        for upload in client
            .multiparts_before(&folder_prefix(&client.prefix), ago(age))
            .await?
        {
            // Without a record, an upload to any other key may belong to another tool.
            if upload.key.starts_with(&data_prefix) && !used_multiparts.contains(&upload) {
                client.abort_multipart(&upload).await?;
                stats.removed += 1;
            }
        }

        Ok(stats)
    }
}

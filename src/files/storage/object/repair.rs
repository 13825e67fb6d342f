//! Completes replacements that have reached only one of Garage's sites.
//!
//! The site that stores a new version makes all sites discard the old content, even if they never learn of the new
//! version. If that site is then lost, the file is listed but cannot be read. So the new content is staged first, with a
//! [`Replacement`] record, and both stay until Garage has acknowledged the copy. Every node's probe looks for such records.

use std::sync::Arc;
use std::time::Duration;

use argosy_util::error::Message;
use futures_util::future::join_all;
use http::Method;
use serde::{Deserialize, Serialize};

use super::client::{Client, DATA_FOLDER, ObjectError, ObjectVersion, folder_prefix};
use super::conditions::random_id;
use super::request::{Condition, RawRequest};

/// Minimum time between two examinations of the records by one node.
const REPAIR_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum number of records in one examination.
const MAX_RECORDS: usize = 10_000;
/// A replacement ends within this time of its record. It cannot have discarded a version that was written later.
const MAX_REPLACEMENT_TIME: Duration = Duration::from_secs(2 * 60);
/// Sites that reach each other agree after this time. Garage compares their tables every ten minutes.
const SYNCHRONIZATION_TIME: Duration = Duration::from_secs(20 * 60);

/// Says which file the staged content of the same name replaces.
#[derive(Serialize, Deserialize)]
struct Replacement {
    key: String,
    /// The entity tag that the file must have, if the replacement has a condition.
    etag: Option<String>,
}

/// The content of a change in the staging folder. The cleanup of uploads removes what is left of it.
pub struct Staged {
    pub content: ObjectVersion,
    /// The key of its [`Replacement`], if it may replace a file.
    pub record: Option<String>,
}

impl Client {
    /// Returns how the keys of all records start.
    pub fn replacements_prefix(&self) -> String {
        self.staging_key(&format!("{DATA_FOLDER}/replacements/"))
    }

    /// Returns how the keys of the records for the file `key` start.
    fn records_prefix(&self, key: &str) -> String {
        format!("{}{}/", self.replacements_prefix(), self.claim_name(key))
    }

    fn content_of(&self, record: &ObjectVersion) -> String {
        self.content_key(record.key.rsplit('/').next().unwrap_or_default())
    }

    fn content_key(&self, name: &str) -> String {
        self.staging_key(&format!("{DATA_FOLDER}/{name}"))
    }

    /// Returns whether `request` is a PUT or a copy whose key may hold a file.
    pub fn may_replace_file(&self, request: &RawRequest) -> bool {
        let is_marker = request.key.ends_with('/');
        let is_internal = request.key.starts_with(&folder_prefix(&self.staging_key("")));

        request.method == Method::PUT && request.condition != Condition::Absent && !is_marker && !is_internal
    }

    /// Sends a PUT or a copy to the staging folder instead of its key.
    pub async fn stage(&self, request: &RawRequest) -> Result<Staged, ObjectError> {
        // The names sort by time.
        let name = format!("{:016x}-{:016x}", self.transport.clock.now().0, random_id()?);

        let mut put = request.clone();
        put.key = self.content_key(&name);
        put.condition = Condition::Any;

        let (content, record) = tokio::join!(self.put_unique(put), self.record_replacement(request, &name));
        match content {
            Ok(content) => Ok(Staged {
                content,
                record: record?,
            }),
            Err(error) => {
                self.remove_staged(record.ok().flatten()).await;
                Err(error)
            }
        }
    }

    /// Deletes staged objects, or leaves them to the cleanup if the store is down.
    pub async fn remove_staged(&self, keys: impl IntoIterator<Item = String>) {
        let requests = keys.into_iter().map(|key| RawRequest::new(Method::DELETE, &key));
        join_all(requests.map(|request| self.clean_up(request))).await;
    }

    /// Returns the key of the record, if `request` needs one.
    async fn record_replacement(&self, request: &RawRequest, name: &str) -> Result<Option<String>, ObjectError> {
        if !self.may_replace_file(request) {
            return Ok(None);
        }

        let etag = match &request.condition {
            Condition::Version(etag) => Some(etag.clone()),
            Condition::Any | Condition::Absent => None,
        };
        let key = request.key.clone();
        let json = serde_json::to_vec(&Replacement { key, etag })
            .map_err(|error| ObjectError::Request(Message::new(error.to_string())))?;

        let put = RawRequest::new(Method::PUT, &(self.records_prefix(&request.key) + name));
        let put = self.creating(put).body(json).retry_for(request.retry_timeout);
        Ok(Some(self.put_unique(put).await?.key))
    }

    /// Examines the records in the background, unless this node has just done so.
    pub fn start_repair(self: &Arc<Self>) {
        let client = self.clone();
        tokio::spawn(async move {
            let Ok(_only) = client.repair.try_lock() else { return };

            if let Err(error) = client.repair_all().await {
                tracing::debug!(%error, "failed to list interrupted replacements");
            }
            tokio::time::sleep(REPAIR_INTERVAL).await;
        });
    }

    async fn repair_all(&self) -> Result<(), ObjectError> {
        for record in self.list_below(&self.replacements_prefix(), MAX_RECORDS).await? {
            match self.examine(&record).await {
                // The replacement has ended, or the file was changed again.
                Ok(()) | Err(ObjectError::NotFound | ObjectError::Precondition) => {}
                Err(error) => tracing::warn!(%error, "failed to complete an interrupted replacement; trying again"),
            }
        }
        Ok(())
    }

    /// Repairs the file that `record` names if its content is discarded, and removes a record that is no longer needed.
    async fn examine(&self, record: &ObjectVersion) -> Result<(), ObjectError> {
        let Replacement { key, .. } = self.load_replacement(record).await?;

        // The lookup precedes the read, so that a repair replaces no later version than the discarded one.
        let file = self.head(&key).await?;
        if let Some(file) = &file
            && self.is_discarded(file).await?
        {
            return self.repair(file).await;
        }

        // While the file is unchanged, a site that is cut off may have the replacement.
        let is_changed = file.is_none_or(|file| file.modified >= record.modified);
        if is_changed && self.transport.store_time() > record.modified + SYNCHRONIZATION_TIME {
            self.remove_staged([self.content_of(record), record.key.clone()]).await;
        }
        Ok(())
    }

    /// Publishes the latest replacement that can have discarded the content of `file`.
    async fn repair(&self, file: &ObjectVersion) -> Result<(), ObjectError> {
        let records = self.list_below(&self.records_prefix(&file.key), MAX_RECORDS).await?;

        for record in records.iter().rev() {
            let Some(content) = self.head(&self.content_of(record)).await? else {
                continue;
            };

            // A repeated attempt replaces the result of an earlier one.
            let Replacement { etag, .. } = self.load_replacement(record).await?;
            let meets_condition = etag.is_none_or(|etag| etag == file.etag) || content.etag == file.etag;
            if !meets_condition || file.modified > record.modified + MAX_REPLACEMENT_TIME {
                continue;
            }

            let mut put = RawRequest::new(Method::PUT, &file.key).only_if(&Condition::Version(file.etag.clone()));
            put.modified = Some(file.modified);
            put.is_repair = true;
            self.copy(&content, put).await?;
            tracing::warn!(key = file.key, "completed a replacement that had reached only one site");

            self.remove_staged([content.key, record.key.clone()]).await;
            break;
        }
        Ok(())
    }

    /// Fails with `NotFound` if the record is gone, or is not one of this storage.
    async fn load_replacement(&self, record: &ObjectVersion) -> Result<Replacement, ObjectError> {
        let json = self.send(RawRequest::new(Method::GET, &record.key)).await?.body;

        match serde_json::from_slice::<Replacement>(&json) {
            Ok(replacement) if replacement.key.starts_with(&folder_prefix(&self.prefix)) => Ok(replacement),
            _ => Err(ObjectError::NotFound),
        }
    }

    async fn is_discarded(&self, file: &ObjectVersion) -> Result<bool, ObjectError> {
        if file.size == 0 {
            return Ok(false);
        }

        // Without a range, Garage starts to respond before it looks for the content.
        let get = RawRequest::new(Method::GET, &file.key).header("range", "bytes=0-0");
        match self.send(get.retry_for(Duration::ZERO)).await {
            Err(ObjectError::Discarded) => Ok(true),
            response => response.map(|_| false),
        }
    }
}

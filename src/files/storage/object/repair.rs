//! Completes replacements that have reached only one of Garage's sites.
//!
//! The site that stores a new version makes all sites discard the old content, even if they never learn of the new
//! version. If that site is then lost, the file is listed but cannot be read. So the new content is staged first, with a
//! [`Replacement`] record, and both stay until Garage has acknowledged the copy. Every node's probe looks for such records.
//!
//! A deletion discards the content in the same way. If the file has records, it adds one, so that they do not undo it.

use std::sync::Arc;
use std::time::Duration;

use argosy_claims::ClaimError;
use futures_util::future::{OptionFuture, join_all};
use http::Method;
use serde::{Deserialize, Serialize};

use super::client::{Client, DATA_FOLDER, ObjectError, ObjectVersion, folder_prefix};
use super::conditions::random_id;
use super::coordinator::Purpose;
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
    /// Whether the file is deleted instead.
    is_deletion: bool,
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

    /// Returns whether `request` has `method`, and its key may hold a file.
    pub fn may_change_file(&self, request: &RawRequest, method: &Method) -> bool {
        let is_marker = request.key.ends_with('/');
        let is_internal = request.key.starts_with(&folder_prefix(&self.staging_key("")));

        request.method == method && request.condition != Condition::Absent && !is_marker && !is_internal
    }

    /// Returns whether `request` deletes a file that has records.
    pub async fn deletes_recorded_file(&self, request: &RawRequest) -> Result<bool, ObjectError> {
        if !self.may_change_file(request, &Method::DELETE) {
            return Ok(false);
        }
        Ok(!self.list_below(&self.records_prefix(&request.key), 1).await?.is_empty())
    }

    /// Returns a new name for a record and its content. The names sort by time.
    pub fn record_name(&self) -> Result<String, ObjectError> {
        Ok(format!("{:016x}-{:016x}", self.transport.clock.now().0, random_id()?))
    }

    /// Sends a PUT or a copy to the staging folder instead of its key.
    pub async fn stage(&self, request: &RawRequest) -> Result<Staged, ObjectError> {
        let name = self.record_name()?;

        let mut put = request.clone();
        put.key = self.content_key(&name);
        put.condition = Condition::Any;

        let record = self
            .may_change_file(request, &Method::PUT)
            .then(|| self.record_change(request, &name));
        let (content, record) = tokio::join!(self.put_unique(put), OptionFuture::from(record));
        let record = record.transpose();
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

    /// Writes the record of `request`, and returns its key.
    pub async fn record_change(&self, request: &RawRequest, name: &str) -> Result<String, ObjectError> {
        let replacement = Replacement {
            key: request.key.clone(),
            etag: match &request.condition {
                Condition::Version(etag) => Some(etag.clone()),
                Condition::Any | Condition::Absent => None,
            },
            is_deletion: request.method == Method::DELETE,
        };

        let put = self.record_put(&(self.records_prefix(&request.key) + name), &replacement)?;
        Ok(self.put_unique(put.retry_for(request.retry_timeout)).await?.key)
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
                // The replacement has ended, or the file has another change.
                Ok(())
                | Err(ObjectError::NotFound | ObjectError::Precondition | ObjectError::Claim(ClaimError::Busy)) => {}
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

    /// Completes the latest change that can have discarded the content of `file`.
    async fn repair(&self, file: &ObjectVersion) -> Result<(), ObjectError> {
        self.check_conditions_available().await?;

        // No deletion starts while the records are read.
        let claim = self
            .try_claim(&file.key, Purpose::Change)
            .await
            .ok_or(ClaimError::Busy)?;
        let records = self.list_below(&self.records_prefix(&file.key), MAX_RECORDS).await?;

        for record in records.iter().rev() {
            // A listing can show a record that has been removed.
            let Replacement { etag, is_deletion, .. } = match self.load_replacement(record).await {
                Err(ObjectError::NotFound) => continue,
                replacement => replacement?,
            };

            let meets_condition = etag.is_none_or(|etag| etag == file.etag);
            if is_deletion && meets_condition && file.modified <= record.modified {
                return self.delete_with_claim(file, Some(claim)).await.map(drop);
            }

            // A repeated attempt replaces the result of an earlier one.
            let is_in_time = file.modified <= record.modified + MAX_REPLACEMENT_TIME;
            let is_cause = |content: &ObjectVersion| is_in_time && (meets_condition || content.etag == file.etag);
            let Some(content) = self.head(&self.content_of(record)).await?.filter(is_cause) else {
                continue;
            };

            let mut put = RawRequest::new(Method::PUT, &file.key).only_if(&Condition::Version(file.etag.clone()));
            put.claim = Some(claim);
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
        let replacement: Replacement = self.read_record(&record.key).await?;
        let is_own = replacement.key.starts_with(&folder_prefix(&self.prefix));
        is_own.then_some(replacement).ok_or(ObjectError::NotFound)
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

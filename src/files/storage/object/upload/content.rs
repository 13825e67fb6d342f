//! Stores an upload under its ID. Nothing else writes that key, so this needs no claim.

use bytes::Bytes;
use http::Method;

use super::stream::data_error;
use super::writer::Writer;
use crate::object::client::{ObjectError, join};
use crate::object::limits::MAX_KEY_BYTES;
use crate::object::request::{Condition, RawRequest};
use crate::object::tree::parent;
use crate::{Precondition, PromisedContent, Published, StorageError};

/// A file of up to this size is sent in one request, even if encryption has yet to add its last block.
const MAX_PROMISED_BYTES: u64 = 4 << 20;

impl Writer {
    /// See [`WritableFile::store_as`](crate::WritableFile::store_as).
    pub(super) fn store_as(&mut self, content_name: Option<&[u8]>) {
        let name = content_name.and_then(|name| str::from_utf8(name).ok());
        let key = name.map(|name| join(parent(&self.stream.record().target), name));
        self.stream.content_key = key.filter(|key| key.len() < MAX_KEY_BYTES);
    }

    /// See [`WritableFile::promise_content`](crate::WritableFile::promise_content).
    pub(super) async fn promise_content(&mut self) -> Result<Option<PromisedContent>, StorageError> {
        let size = self.size();
        let stream = &mut self.stream;
        let is_new_file = stream.content_key.is_some() && stream.record().original.is_none();
        let is_in_memory = !stream.file.is_saved() && !stream.has_parts() && size <= MAX_PROMISED_BYTES;
        let is_complete = stream.length() == size && self.status.lock().writers == 1;
        if !is_new_file || !is_in_memory || !is_complete {
            return Ok(None);
        }

        let mut hash = stream.hash.clone();
        if let Some(hash) = &mut hash {
            hash.extend(stream.tail().await?.1);
        }
        self.is_promised = true;
        Ok(Some(PromisedContent { hash }))
    }

    /// Creates the object from `data`, or else from the parts: under its ID if that is possible, and otherwise at its target.
    pub(super) async fn store_or_publish(
        &mut self,
        data: Option<&Bytes>,
        precondition: Option<Precondition>,
    ) -> Result<Published, StorageError> {
        let record = self.stream.record();
        let is_new_file = record.original.is_none() && precondition.as_ref().is_none_or(|accepts| accepts(None));
        // Parts that were sent to the target cannot be assembled anywhere else.
        let is_movable = data.is_some() || self.reader.is_some();

        if let Some(key) = self.stream.content_key.clone()
            && is_new_file
            && is_movable
            && let Some(stored) = self.store(key, data).await?
        {
            return Ok(stored);
        }

        self.publish(data, precondition).await
    }

    /// Returns `None` if something has the file's name by now.
    async fn store(&mut self, mut key: String, data: Option<&Bytes>) -> Result<Option<Published>, StorageError> {
        self.authorize_publish()?;
        let client = self.uploads.client.clone();
        let record = self.stream.record();

        let staged = self.reader.as_ref().map(|reader| reader.object().clone());
        let in_place = staged.as_ref().filter(|staged| parent(&staged.key) == parent(&key));
        if let Some(assembled) = in_place {
            key.clone_from(&assembled.key);
        }

        let write = async {
            let put = RawRequest::new(Method::PUT, &key);
            let put = match (in_place, &staged) {
                (Some(assembled), _) => return Ok(assembled.etag.clone()),
                (None, Some(staged)) if !client.is_coordinated().await? => return client.copy(staged, put).await,
                (None, Some(staged)) => client.with_source(client.creating(put), staged),
                (None, None) => client.marked_put(&key, data.cloned().unwrap_or_default(), &record.writer),
            };
            client.put_unique(put).await.map(|object| object.etag)
        };
        let is_taken = async {
            if self.is_promised {
                return Ok(false);
            }

            // A folder can have appeared only during a long upload.
            let is_folder = self.stream.file.is_saved() && !client.first_keys(&record.target, 1).await?.is_empty();
            Ok::<_, ObjectError>(is_folder || client.head(&record.target).await?.is_some())
        };

        let (etag, is_taken) = tokio::join!(write, is_taken);
        if in_place.is_none() && (etag.is_err() || is_taken != Ok(false)) {
            client.remove_staged([key.clone()]).await;
        }
        let etag = etag.map_err(data_error)?;
        if is_taken? {
            return Ok(None);
        }

        // Cleaning up the record of the upload would also delete the content that it refers to.
        if in_place.is_some() {
            client.delete(&self.stream.file.key).await?;
            self.stream.file.version = Condition::Absent;
            self.stream.file.record.multipart = None;
        }

        let name = key.rsplit('/').next().unwrap_or_default();
        Ok(Some(Published {
            content_name: Some(Bytes::copy_from_slice(name.as_bytes())),
            ..self.describe(etag, data)
        }))
    }
}

//! Tells a retry of an upload from a different file with the same name.
//!
//! An [allowance](super::allowance) lets a sender repeat an upload that waits for a transfer. That upload has been
//! acknowledged, so only content that starts with all of its bytes may replace it. The data is compared as it is written,
//! because some clients ignore an error at the close. Other content becomes the sender's [next file](super::next) where
//! that is possible, and is otherwise refused.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;
use argosy_storage::File;
use argosy_util::error::Message;
use tokio::sync::OnceCell;

use super::allowance::{Allowance, Purpose};
use crate::VfsError;
use crate::context::OpContext;
use crate::limits::BULK_READ_BYTES;

/// The content of an upload that has arrived.
pub(crate) struct AcknowledgedContent {
    size: u64,
    reader: OnceCell<Arc<dyn File>>,
    accepts_next_file: AtomicBool,
    /// Whether what is being written has turned out to be the next file.
    is_next_file: AtomicBool,
}

impl AcknowledgedContent {
    pub fn new(size: u64) -> Self {
        Self {
            size,
            reader: OnceCell::new(),
            accepts_next_file: AtomicBool::new(false),
            is_next_file: AtomicBool::new(false),
        }
    }

    pub fn accept_next_file(&self) {
        self.accepts_next_file.store(true, Ordering::Relaxed);
    }
}

impl OpContext {
    /// Returns the error for another file than that of `allowance`. The attempt does not make that one wait longer.
    async fn refuse_different_file(&self, allowance: &Allowance) -> VfsError {
        Box::pin(self.forget_use(&allowance.location, allowance.earlier_progress())).await;

        VfsError::Forbidden(Message::hinted(
            "a different file with this name is waiting to be processed",
            "remove that file first to correct it, or use another name",
        ))
    }

    /// Returns the upload that an open file is about to replace or continue under an allowance.
    fn retried_upload(&self) -> Option<(&Allowance, &AcknowledgedContent)> {
        let allowance = self.allowances.last()?;
        let content = allowance.acknowledged.as_ref()?;
        (!self.is_next_file()).then_some((allowance, content))
    }

    /// Returns whether the open file is to follow the upload that has its name, instead of replacing it.
    pub(crate) fn is_next_file(&self) -> bool {
        let content = self
            .allowances
            .last()
            .and_then(|allowance| allowance.acknowledged.as_ref());
        content.is_some_and(|content| content.is_next_file.load(Ordering::Relaxed))
    }

    /// Returns whether what is written must pass [`check_retry_data`](Self::check_retry_data).
    pub(crate) fn is_retry(&self) -> bool {
        self.retried_upload().is_some()
    }

    /// Fails if `data` differs from what the retried upload has at `offset`.
    pub(crate) async fn check_retry_data(&self, offset: u64, data: &[u8]) -> Result<(), VfsError> {
        let Some((allowance, content)) = self.retried_upload() else {
            return Ok(());
        };

        let length = content.size.saturating_sub(offset).min(data.len() as u64) as usize;
        if length == 0 {
            return Ok(());
        }

        let open = || self.open_unrestricted(&allowance.location.mounted);
        let reader = content.reader.get_or_try_init(open).await?;

        // The result must say nothing about another sender's file that has taken the name.
        if let Some(current) = &reader.open_result().attributes {
            self.check_allowance(current);
        }
        if allowance.version().is_none() {
            return Err(VfsError::Denied(Operation::Overwrite));
        }

        let stored = reader.read_bulk(offset, length).await?;
        if stored.as_ref() == &data[..length] {
            return Ok(());
        }
        if !content.accepts_next_file.load(Ordering::Relaxed) {
            return Err(self.refuse_different_file(allowance).await);
        }

        content.is_next_file.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Fails if a file of `size` bytes is shorter than the retried upload.
    pub(crate) async fn check_retry_size(&self, size: u64) -> Result<(), VfsError> {
        match self.retried_upload() {
            Some((allowance, content)) if size < content.size => Err(self.refuse_different_file(allowance).await),
            _ => Ok(()),
        }
    }

    /// Fails unless the file at `source` may be renamed over the retried upload.
    pub(crate) async fn check_retry_file(&self, source: &VirtualPath) -> Result<(), VfsError> {
        let Some((_, content)) = self.retried_upload() else {
            return Ok(());
        };

        // Comparing another sender's file with a guess would reveal its content.
        let mut verifying = self.clone();
        verifying.allowances.clear();
        let own = verifying.allow(Purpose::Verify, source).await;
        let own = own.ok_or(VfsError::Denied(Operation::Overwrite))?;

        let file = self.open_unrestricted(&own.location.mounted).await?;
        let attributes = file.attributes().await?;
        verifying.check_allowance(&attributes);
        own.version().ok_or(VfsError::Denied(Operation::Overwrite))?;
        self.check_retry_size(attributes.size).await?;

        for offset in (0..content.size).step_by(BULK_READ_BYTES) {
            let data = file.read_bulk(offset, BULK_READ_BYTES).await?;
            self.check_retry_data(offset, data.as_ref()).await?;
        }
        Ok(())
    }
}

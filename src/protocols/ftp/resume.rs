//! Keeps a partial upload from looking complete.
//!
//! An upload can be interrupted after its last byte. If SIZE reported all of it, a client that resumes would send nothing and
//! report success, and the file would never be published. So one byte less is reported, and the repeated byte is skipped.

use std::sync::Arc;

use argosy_model::path::VirtualPath;
use argosy_vfs::{Attributes, VfsError};
use parking_lot::Mutex;

use crate::status;
use crate::verbs::CommandContext;
use crate::wire::Reply;

/// The partial upload whose size a connection has reported last, and that size.
pub(super) type ReportedSize = Arc<Mutex<Option<(VirtualPath, u64)>>>;

/// Returns the attributes for SIZE and MLST.
pub(super) async fn reported_attributes(context: &CommandContext, path: &VirtualPath) -> Result<Attributes, VfsError> {
    context.reported_size.lock().take_if(|(reported, _)| reported == path);
    let mut attributes = context.vfs.attributes(&context.session, path, true).await?;
    if attributes.partial {
        attributes.size = attributes.size.saturating_sub(1);
        *context.reported_size.lock() = Some((path.clone(), attributes.size));
    }
    Ok(attributes)
}

/// Returns the offset at which the client's data starts, if it continues from the reported size of a partial upload.
///
/// # Errors
/// Refuses an APPE whose offset is unknown.
pub(super) async fn start_of_overlap(
    context: &CommandContext,
    path: &VirtualPath,
    append: bool,
    offset: u64,
) -> Result<Option<u64>, Reply> {
    let reported = context.reported_size.lock().take_if(|(reported, _)| reported == path);
    if offset == 0 && !append {
        return Ok(None);
    }
    // This also holds if the upload has grown or was published since.
    if let (0, Some((_, size))) = (offset, reported) {
        return Ok(Some(size));
    }
    let stored = match context.vfs.attributes(&context.session, path, true).await {
        Ok(attributes) if attributes.partial && attributes.size > 0 => attributes.size,
        Ok(_) | Err(VfsError::NotFound | VfsError::NotFolder | VfsError::Denied(_) | VfsError::OutOfTokenScope(_)) => {
            return Ok(None);
        }
        Err(error) => return Err(status::log_and_reply(&error, &context.session)),
    };
    if offset == 0 {
        let text = "An upload of this file was interrupted; send SIZE before APPE to resume it, or delete it.";
        return Err(Reply::new(550, text));
    }
    Ok((offset == stored - 1).then_some(offset))
}

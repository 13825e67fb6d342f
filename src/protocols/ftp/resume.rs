//! Keeps a partial upload from looking complete.
//!
//! An upload can be interrupted after its last byte. If SIZE reported all of it, a client that resumes would send nothing and
//! report success, and the file would never be published. So one byte less is reported, and the repeated byte must
//! equal the stored one.

use std::sync::Arc;

use argosy_model::path::VirtualPath;
use argosy_vfs::{Attributes, VfsError};
use parking_lot::Mutex;

use crate::status;
use crate::verbs::CommandContext;
use crate::wire::Reply;
use crate::wire::command::ClientSoftware;

/// The partial upload whose size a connection has reported last, and that size.
pub(super) type ReportedSize = Arc<Mutex<Option<(VirtualPath, u64)>>>;

/// Removes and returns the size that was reported for `path`.
pub(super) fn forget_size(context: &CommandContext, path: &VirtualPath) -> Option<u64> {
    let (_, size) = context.reported_size.lock().take_if(|(reported, _)| reported == path)?;
    Some(size)
}

/// Returns the attributes for SIZE and MLST. A client that cannot resume does not see a partial upload, so it starts again.
pub(super) async fn reported_attributes(context: &CommandContext, path: &VirtualPath) -> Result<Attributes, VfsError> {
    forget_size(context, path);
    let mut attributes = context.vfs.attributes(&context.session, path, true).await?;
    if attributes.partial {
        if context.software == ClientSoftware::NcFtp {
            return Err(VfsError::NotFound);
        }
        attributes.size = attributes.size.saturating_sub(1);
        *context.reported_size.lock() = Some((path.clone(), attributes.size));
    }
    Ok(attributes)
}

/// Returns the offset at which the client's data starts, if it continues from the reported size of a partial upload.
///
/// # Errors
/// Refuses an APPE whose offset is unknown, or refers to a partial upload that is gone, and an offset from a client that
/// cannot resume.
pub(super) async fn start_of_overlap(
    context: &CommandContext,
    path: &VirtualPath,
    append: bool,
    offset: u64,
) -> Result<Option<u64>, Reply> {
    let reported = forget_size(context, path);
    if offset == 0 && !append {
        return Ok(None);
    }

    if offset > 0 && context.software == ClientSoftware::NcFtp {
        return Err(Reply::new(
            550,
            "NcFTP can damage an upload that it resumes; send the whole file.",
        ));
    }

    let stored = match context.vfs.attributes(&context.session, path, true).await {
        Ok(attributes) if attributes.partial => Some(attributes.size),
        Ok(_) | Err(VfsError::NotFound | VfsError::NotFolder | VfsError::Denied(_) | VfsError::OutOfTokenScope(_)) => {
            None
        }
        Err(error) => return Err(status::log_and_reply(&error, &context.session)),
    };

    if offset > 0 {
        let last_byte = stored.and_then(|size| size.checked_sub(1));
        return Ok((last_byte == Some(offset)).then_some(offset));
    }

    let refusal = match (reported, stored) {
        // The upload may have grown since, if its connection had not failed yet.
        (Some(size), Some(_)) => return Ok(Some(size)),
        (None, None | Some(0)) => return Ok(None),
        (Some(_), None) => "The file has changed since its size was reported; send SIZE again.",
        (None, Some(_)) => "An upload of this file was interrupted; send SIZE before APPE to resume it, or delete it.",
    };
    Err(Reply::new(550, refusal))
}

//! Finds out where the data of a client starts that resumes a partial upload.
//!
//! The VFS reports less than is stored, and compares what is sent again. FTP has no offsets in its data, so the VFS needs the start offset.

use std::sync::Arc;

use argosy_model::path::VirtualPath;
use argosy_vfs::{Attributes, FileType, VfsError};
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

/// Returns the attributes for SIZE and MLST.
pub(super) async fn reported_attributes(context: &CommandContext, path: &VirtualPath) -> Result<Attributes, VfsError> {
    forget_size(context, path);
    let attributes = context.vfs.attributes(&context.session, path, true).await?;
    if attributes.file_type == FileType::Partial {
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

    // A client that cannot resume does not see the partial upload, but must not append to it either.
    let current = match context.vfs.with_resume().attributes(&context.session, path, true).await {
        Ok(attributes) if attributes.file_type == FileType::Partial => Some(attributes.size),
        Ok(_) | Err(VfsError::NotFound | VfsError::NotFolder | VfsError::Denied(_) | VfsError::OutOfTokenScope(_)) => {
            None
        }
        Err(error) => return Err(status::log_and_reply(&error, &context.session)),
    };

    if offset > 0 {
        return Ok(current.filter(|size| *size == offset));
    }

    let refusal = match (reported, current) {
        // The upload may have grown since, if its connection had not failed yet.
        (Some(size), Some(_)) => return Ok(Some(size)),
        (None, None) => return Ok(None),
        (Some(_), None) => "The file has changed since its size was reported; send SIZE again.",
        (None, Some(_)) => "An upload of this file was interrupted; send SIZE before APPE to resume it, or delete it.",
    };
    Err(Reply::new(550, refusal))
}

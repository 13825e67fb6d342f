//! File metadata queries: SIZE, MDTM, MLST, HASH, XSHA256 and related commands, and STAT with a path.

use argosy_model::path::VirtualPath;
use argosy_vfs::{FileType, HashAlgorithm, HashRequest, VfsError};

use super::features::hash_name;
use super::{CommandContext, TaskResult, paths};
use crate::limits::MAX_STAT_LISTING_BYTES;
use crate::listing::{self, ListFormat, ListingReader};
use crate::resume::reported_attributes;
use crate::state::VfsTask;
use crate::wire::command::ListOptions;
use crate::wire::{Reply, time};

/// Runs a metadata query.
pub(super) async fn run_task(context: &CommandContext, task: VfsTask) -> TaskResult {
    let vfs = &context.vfs;
    let session = &context.session;

    match task {
        VfsTask::Size(path) => {
            let attributes = reported_attributes(context, &path).await?;
            match attributes.file_type {
                FileType::File | FileType::Partial => Ok(Reply::new(213, attributes.size.to_string()).into()),
                FileType::Folder => Err(VfsError::IsFolder),
                FileType::Link | FileType::Other => Err(VfsError::NotFound),
            }
        }
        VfsTask::Modified(path, set_time) => match (vfs.attributes(session, &path, true).await, set_time) {
            // Older clients without MFMT set the time with `MDTM <time> <path>`.
            (Err(VfsError::NotFound), Some((time, path))) => {
                paths::run_task(context, VfsTask::SetModified(path, time)).await
            }
            (attributes, _) => Ok(Reply::new(213, time::format(attributes?.modified)).into()),
        },
        VfsTask::Mlst(path, facts) => {
            let attributes = reported_attributes(context, &path).await?;
            let perm = if facts.has_perm() {
                listing::perm_fact(&vfs.permissions(session)?, &attributes, &path)
            } else {
                None
            };
            let line = listing::format_facts(&attributes, session.account(), facts, perm.as_deref(), path.as_bytes());
            Ok(Reply::multiline(250, "File details:", [line], "End").into())
        }
        VfsTask::Hash(path, hash) => {
            let size = vfs.attributes(session, &path, true).await?.size;
            let digest = hex_digest(context, &path, hash, None).await?;
            let last_byte = size.saturating_sub(1);
            let head = format!("{} 0-{last_byte} {digest} ", hash_name(hash)).into_bytes();
            Ok(Reply::new(213, [&head[..], path.as_bytes()].concat()).into())
        }
        VfsTask::Xhash(path, hash, range) => {
            let digest = hex_digest(context, &path, hash, range).await?;
            Ok(Reply::new(250, digest.to_ascii_uppercase()).into())
        }
        VfsTask::List(path, options) => stat_listing(context, &path, options).await,
        _ => Ok(Reply::new(500, "Not a metadata command.").into()),
    }
}

async fn hex_digest(
    context: &CommandContext,
    path: &VirtualPath,
    hash: HashAlgorithm,
    range: Option<(u64, Option<u64>)>,
) -> Result<String, VfsError> {
    let (start, end) = range.unwrap_or((0, None));
    let hashing = HashRequest {
        hash,
        start,
        length: end.map(|end| end.saturating_sub(start)),
        block_size: None,
        max_output_bytes: 128,
    };
    let digest = context.vfs.hashes(&context.session, path, hashing).await?;
    Ok(hex::encode(digest))
}

/// Returns a listing inside the STAT reply, truncated at [`MAX_STAT_LISTING_BYTES`].
async fn stat_listing(context: &CommandContext, path: &VirtualPath, options: ListOptions) -> TaskResult {
    let options = ListOptions { all: true, ..options };
    let mut lines = ListingReader::open(context, path, &ListFormat::Long, options).await?;
    let mut reply_lines = vec![b"Listing:".to_vec()];
    let mut bytes = 0;
    let mut footer = "End of listing.";
    'all: loop {
        let batch = lines.next_batch().await?;
        if batch.is_empty() {
            break;
        }
        for line in batch.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            bytes += line.len();
            if bytes > MAX_STAT_LISTING_BYTES {
                footer = "Listing truncated; use LIST.";
                break 'all;
            }
            reply_lines.push(line.strip_suffix(b"\r").unwrap_or(line).to_vec());
        }
    }
    reply_lines.push(footer.into());
    Ok(Reply::new(213, reply_lines.join(&b'\n')).into())
}

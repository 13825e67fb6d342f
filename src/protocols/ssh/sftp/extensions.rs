//! Handlers for SFTP extensions such as server-side hashing and copying, user name lookup and `~` expansion.

use argosy_util::error::Message;
use argosy_vfs::{HashAlgorithm, HashRequest, VfsError};
use bytes::Bytes;

use super::limits::{
    ADVERTISED_PACKET_BYTES, ADVERTISED_WRITE_BYTES, MAX_HANDLES, MAX_HASH_REPLY_BYTES, MAX_TRANSFER_BYTES,
    MIN_HASH_BLOCK_BYTES, QUICK_CHECK_BYTES,
};
use super::listing;
use super::operations::{
    OpenHandle, RequestHandles, RequestOutcome, RequestResult, SftpContext, no_such_handle, ok, parse_path,
};
use super::wire::{self, Extended, FileRef, Status};

/// Executes an extended request. `handles` holds the files that its handles refer to.
pub(super) async fn execute(
    context: &SftpContext,
    id: u32,
    request: Extended,
    handles: RequestHandles,
) -> RequestResult {
    match request {
        Extended::Limits => Ok(RequestOutcome::Reply(wire::numbers(id, &advertised_limits()))),
        Extended::Lsetstat { path, attributes } => {
            let change = listing::to_change(&attributes);
            let path = parse_path(context, &path)?;
            context
                .vfs
                .set_link_attributes(&context.session, &path, &change)
                .await?;
            Ok(ok(id))
        }
        Extended::ExpandPath { path } => {
            let path = expand_tilde(&path, context.session.account().as_str())?;
            let path = Bytes::copy_from_slice(parse_path(context, &path)?.as_bytes());
            Ok(RequestOutcome::Reply(wire::names(id, &[listing::bare_name(path)])))
        }
        Extended::HomeDirectory { user } => {
            if !user.is_empty() && *user != *context.session.account().as_str().as_bytes() {
                return Err(VfsError::NotFound);
            }
            let home = Bytes::copy_from_slice(context.session.start_folder().as_bytes());
            Ok(RequestOutcome::Reply(wire::names(id, &[listing::bare_name(home)])))
        }
        Extended::NamesById { users, groups } => {
            let (user, group) = context.vfs.owner();
            let name = context.session.account().as_str().as_bytes();
            let names = |ids: &[u32], own_id| {
                let name = move |owner_id: &u32| if *owner_id == own_id { name } else { b"" };
                wire::concat_strings(ids.iter().map(name))
            };
            let users = names(&users, user);
            let groups = names(&groups, group);
            Ok(RequestOutcome::Reply(wire::strings(id, &[&users, &groups], b"")))
        }
        Extended::CopyData {
            from_offset,
            length,
            to_offset,
            ..
        } => copy_data(id, handles, from_offset, length, to_offset).await,
        Extended::CheckFile {
            file,
            hashes,
            start,
            length,
            block_size,
        } => {
            let (name, hash) = select_algorithm(&hashes)?;
            let hash_request = build_hash_request(hash, start, length, block_size)?;
            let Some(digest) = hash_file(context, file, handles.primary, hash_request).await? else {
                return Ok(RequestOutcome::Reply(no_such_handle(id)));
            };
            let reply = wire::strings(id, &[b"check-file", name.as_bytes()], &digest);
            Ok(RequestOutcome::Reply(reply))
        }
        Extended::Md5Hash {
            file,
            start,
            length,
            quick_check_hash: quick_check,
        } => md5_hash(context, id, file, handles.primary, (start, length, quick_check)).await,
    }
}

/// Returns the values for limits@openssh.com: the maximum packet, READ and WRITE lengths, and the maximum number of
/// open handles.
fn advertised_limits() -> [u64; 4] {
    [
        ADVERTISED_PACKET_BYTES.into(),
        MAX_TRANSFER_BYTES.into(),
        ADVERTISED_WRITE_BYTES.into(),
        MAX_HANDLES as u64,
    ]
}

/// Replaces a leading `~` or `~ACCOUNT` with `.`, which is the start folder. Any other user name is
/// reported as not found.
fn expand_tilde(path: &Bytes, account: &str) -> Result<Bytes, VfsError> {
    let Some(rest) = path.strip_prefix(b"~") else {
        return Ok(path.clone());
    };
    let end = rest.iter().position(|byte| *byte == b'/').unwrap_or(rest.len());
    let (name, subpath) = rest.split_at(end);
    if !name.is_empty() && name != account.as_bytes() {
        return Err(VfsError::NotFound);
    }
    Ok([b".", subpath].concat().into())
}

/// Handles `copy-data`. As in OpenSSH, the status is EOF if the source ends before `length` bytes are copied.
async fn copy_data(id: u32, handles: RequestHandles, from_offset: u64, length: u64, to_offset: u64) -> RequestResult {
    let (from_file, to_file) = match (handles.primary, handles.destination) {
        (Some(OpenHandle::File { file: from, .. }), Some(OpenHandle::File { file: to, .. })) => (from, to),
        (Some(_), Some(_)) => return Err(VfsError::IsFolder),
        _ => return Ok(RequestOutcome::Reply(no_such_handle(id))),
    };
    let requested = (length > 0).then_some(length);
    let copied = from_file.copy_to(from_offset, requested, &to_file, to_offset).await?;
    Ok(match requested {
        Some(requested) if copied < requested => RequestOutcome::Reply(wire::status(id, Status::Eof, "End of file")),
        _ => ok(id),
    })
}

/// Returns the first supported algorithm in the client's comma-separated list.
fn select_algorithm(list: &[u8]) -> Result<(&'static str, HashAlgorithm), VfsError> {
    const KNOWN: [(&str, HashAlgorithm); 5] = [
        ("md5", HashAlgorithm::Md5),
        ("sha1", HashAlgorithm::Sha1),
        ("sha256", HashAlgorithm::Sha256),
        ("sha384", HashAlgorithm::Sha384),
        ("sha512", HashAlgorithm::Sha512),
    ];
    list.split(|byte| *byte == b',')
        .find_map(|requested| KNOWN.into_iter().find(|(name, _)| name.as_bytes() == requested))
        .ok_or_else(|| {
            let known = KNOWN.map(|(name, _)| name).join(", ");
            VfsError::Limit(Message::hinted(
                "no supported hash algorithm was requested",
                format!("supported algorithms: {known}"),
            ))
        })
}

fn build_hash_request(hash: HashAlgorithm, start: u64, length: u64, block_size: u32) -> Result<HashRequest, VfsError> {
    if block_size > 0 && block_size < MIN_HASH_BLOCK_BYTES {
        return Err(VfsError::Limit(Message::new(format!(
            "the block size must be at least {MIN_HASH_BLOCK_BYTES} bytes"
        ))));
    }
    Ok(HashRequest {
        hash,
        start,
        length: (length > 0).then_some(length),
        block_size: (block_size > 0).then_some(block_size.into()),
        max_output_bytes: MAX_HASH_REPLY_BYTES,
    })
}

/// Hashes a file given by handle or by path. Returns `None` if the handle is invalid.
async fn hash_file(
    context: &SftpContext,
    file: FileRef,
    open: Option<OpenHandle>,
    hash_request: HashRequest,
) -> Result<Option<Vec<u8>>, VfsError> {
    match (file, open) {
        (FileRef::Path(path), _) => {
            let path = parse_path(context, &path)?;
            context
                .vfs
                .hashes(&context.session, &path, hash_request)
                .await
                .map(Some)
        }
        (FileRef::Handle(_), Some(OpenHandle::File { file, .. })) => file.hashes(hash_request).await.map(Some),
        (FileRef::Handle(_), Some(OpenHandle::Folder(_))) => Err(VfsError::IsFolder),
        (FileRef::Handle(_), None) => Ok(None),
    }
}

/// Handles `md5-hash`. The draft's quick check runs first, and the reply is an empty hash if the start of the range
/// does not match it.
async fn md5_hash(
    context: &SftpContext,
    id: u32,
    file: FileRef,
    open: Option<OpenHandle>,
    (start, length, quick_check): (u64, u64, Bytes),
) -> RequestResult {
    let full_range = build_hash_request(HashAlgorithm::Md5, start, length, 0)?;

    let reply = |hash: &[u8]| {
        let mut bytes = (hash.len() as u32).to_be_bytes().to_vec();
        bytes.extend_from_slice(hash);
        Ok(RequestOutcome::Reply(wire::strings(id, &[b"md5-hash"], &bytes)))
    };

    if !quick_check.is_empty() {
        let prefix_range = HashRequest {
            length: Some(
                full_range
                    .length
                    .map_or(QUICK_CHECK_BYTES, |all| all.min(QUICK_CHECK_BYTES)),
            ),
            ..full_range
        };
        match hash_file(context, file.clone(), open.clone(), prefix_range).await? {
            None => return Ok(RequestOutcome::Reply(no_such_handle(id))),
            Some(digest) if digest != *quick_check => return reply(b""),
            Some(_) => {}
        }
    }

    match hash_file(context, file, open, full_range).await? {
        None => Ok(RequestOutcome::Reply(no_such_handle(id))),
        Some(digest) => reply(&digest),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_write_size_is_rarely_page_aligned() {
        let [packet, _, write, _] = advertised_limits();
        assert!(write <= u64::from(MAX_TRANSFER_BYTES) && write < packet);
        let page_aligned = (1..=128_u64).filter(|count| count * write % 4096 == 0);
        assert_eq!(page_aligned.count(), 1);
    }

    #[test]
    fn expands_tilde_only_for_own_account() {
        for (input, expected) in [
            (&b"~"[..], Ok(&b"."[..])),
            (b"~/", Ok(b"./")),
            (b"~/a/b", Ok(b"./a/b")),
            (b"~alice", Ok(b".")),
            (b"~alice/a\xff", Ok(b"./a\xff")),
            (b"~bob", Err(VfsError::NotFound)),
            (b"~alic", Err(VfsError::NotFound)),
            (b"/~", Ok(b"/~")),
            (b"a/~alice", Ok(b"a/~alice")),
            (b"", Ok(b"")),
        ] {
            let actual = expand_tilde(&Bytes::from_static(input), "alice");
            assert_eq!(actual, expected.map(Bytes::from_static), "{input:?}");
        }
    }

    #[test]
    fn selects_first_supported_algorithm() {
        for (list, expected) in [
            (&b"md5"[..], Some(HashAlgorithm::Md5)),
            (b"crc32,sha512,md5", Some(HashAlgorithm::Sha512)),
            (b"sha1", Some(HashAlgorithm::Sha1)),
            (b"sha256,sha1", Some(HashAlgorithm::Sha256)),
            (b"sha384", Some(HashAlgorithm::Sha384)),
            (b"sha224,crc32", None),
            (b"SHA256", None),
            (b"", None),
        ] {
            assert_eq!(select_algorithm(list).ok().map(|(_, hash)| hash), expected, "{list:?}");
        }
    }

    #[test]
    fn block_size_is_zero_or_at_least_minimum() {
        for (block_size, accepted) in [(0, true), (1, false), (255, false), (256, true), (u32::MAX, true)] {
            assert_eq!(
                build_hash_request(HashAlgorithm::Md5, 0, 0, block_size).is_ok(),
                accepted,
                "{block_size}"
            );
        }
    }
}

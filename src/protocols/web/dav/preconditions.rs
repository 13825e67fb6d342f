//! Checks write locks and the `IfHeader` header before a change (RFC 4918, sections 7 and 10.4).
//!
//! Also releases the locks of removed resources. The `lock` module creates locks.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use argosy_model::catalog::{Lock, StoragePath};
use argosy_model::path::VirtualPath;
use argosy_protocol_core::locks::Locks;
use argosy_util::error::Message;
use argosy_vfs::{Attributes, FileType, VfsError};
use http::StatusCode;

use super::lock::{format_token, parse_token};
use super::{RequestContext, href, parse_resource_url, precondition_error};
use crate::limits::MAX_IF_CONDITIONS;
use crate::response::{ErrorResponse, bad_request};
use crate::{conditions, response};

/// A resource that a request modifies.
#[derive(Debug, Clone, Copy)]
pub struct Change<'a> {
    /// The path of the resource.
    pub path: &'a VirtualPath,
    /// Whether everything below the path is modified too.
    pub recursive: bool,
    /// Whether the resource is created or removed, which also modifies its parent folder.
    pub modifies_parent: bool,
}

/// A condition of an `IfHeader` header.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Condition {
    /// The resource is locked with this token.
    Locked(u128),
    /// A state token that this server never issues, such as `DAV:no-lock`. It never matches.
    Never,
    /// The resource has this entity tag.
    Etag(String),
}

/// A list of conditions that must all be true. Each is paired with a flag that negates it. Without `resource`, the list
/// applies to the request target.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ConditionList {
    resource: Option<String>,
    conditions: Vec<(bool, Condition)>,
}

/// A parsed `IfHeader` header. It is satisfied if at least one of its lists is true.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IfHeader(Vec<ConditionList>);

impl IfHeader {
    /// Parses the header value. Returns `None` if it is malformed or has too many conditions.
    fn parse(text: &str) -> Option<Self> {
        let mut lists = Vec::new();
        let mut resource = None;
        let mut rest = text.trim();
        let mut count = 0;

        while !rest.is_empty() {
            if let Some(tag) = rest.strip_prefix('<') {
                let (url, after) = tag.split_once('>')?;
                resource = Some(url.to_owned());
                rest = after.trim_start();
                if !rest.starts_with('(') {
                    return None;
                }
            }

            rest = rest.strip_prefix('(')?.trim_start();
            let mut conditions = Vec::new();
            while !rest.starts_with(')') {
                let negated = rest.get(..3).is_some_and(|prefix| prefix.eq_ignore_ascii_case("not"));
                if negated {
                    rest = rest[3..].trim_start();
                }

                let (condition, after) = if let Some(token) = rest.strip_prefix('<') {
                    let (token, after) = token.split_once('>')?;
                    (parse_token(token).map_or(Condition::Never, Condition::Locked), after)
                } else {
                    let (tag, after) = rest.strip_prefix('[')?.split_once(']')?;
                    (Condition::Etag(tag.trim().to_owned()), after)
                };

                conditions.push((negated, condition));
                count += 1;
                if count > MAX_IF_CONDITIONS {
                    return None;
                }
                rest = after.trim_start();
            }

            rest = rest[1..].trim_start();
            if conditions.is_empty() {
                return None;
            }
            lists.push(ConditionList {
                resource: resource.clone(),
                conditions,
            });
        }

        (!lists.is_empty()).then_some(Self(lists))
    }

    /// Parses the `IfHeader` header of a request. A missing header yields an empty value.
    pub fn from_request(ctx: &RequestContext<'_>) -> Result<Self, ErrorResponse> {
        let Some(header) = ctx.head.headers.get("if") else {
            return Ok(Self::default());
        };
        let parsed = header.to_str().ok().and_then(Self::parse);
        parsed.ok_or_else(|| bad_request("the `If` header is malformed or has too many conditions"))
    }

    /// Returns all lock tokens in the header.
    pub fn tokens(&self) -> impl Iterator<Item = u128> {
        let conditions = self.0.iter().flat_map(|list| &list.conditions);
        conditions.filter_map(|(_, condition)| match condition {
            Condition::Locked(token) => Some(*token),
            _ => None,
        })
    }

    fn submits_token_for(&self, lock: &Lock, ctx: &RequestContext<'_>) -> bool {
        lock.account == *ctx.session().account_id() && self.tokens().any(|token| token == lock.token)
    }

    /// Returns `true` if at least one list is true or the header is empty.
    async fn evaluate(&self, ctx: &RequestContext<'_>) -> Result<bool, ErrorResponse> {
        let mut states = HashMap::new();
        for list in &self.0 {
            let resource = match &list.resource {
                None => Some(ctx.path().clone()),
                Some(url) => parse_resource_url(ctx.head, url).ok().map(|target| target.path),
            };
            if !states.contains_key(&resource) {
                let state = ResourceState::load(ctx, resource.as_ref()).await?;
                states.insert(resource.clone(), state);
            }
            let Some(state) = states.get(&resource) else { continue };
            if list
                .conditions
                .iter()
                .all(|(negated, condition)| state.matches(condition) != *negated)
            {
                return Ok(true);
            }
        }
        Ok(self.0.is_empty())
    }
}

/// The state of a resource that conditions are evaluated against.
struct ResourceState {
    locks: Vec<Arc<Lock>>,
    etag: Option<String>,
}

impl ResourceState {
    async fn load(ctx: &RequestContext<'_>, path: Option<&VirtualPath>) -> Result<Self, ErrorResponse> {
        let empty = Self {
            locks: Vec::new(),
            etag: None,
        };
        let Some(path) = path else { return Ok(empty) };
        let locks = match locate(ctx, path).await? {
            Some(location) => ctx.node().locks.locks_on(&location, false),
            None => Vec::new(),
        };
        let etag = match ctx.attributes(path).await {
            Ok(attributes) => Some(conditions::etag(&attributes)),
            Err(_) => None,
        };
        Ok(Self { locks, etag })
    }

    fn matches(&self, condition: &Condition) -> bool {
        match condition {
            Condition::Locked(token) => self.locks.iter().any(|lock| lock.token == *token),
            Condition::Never => false,
            Condition::Etag(tag) => self.etag.as_ref() == Some(tag),
        }
    }
}

/// Resolves a virtual path to its storage path. Returns `None` if the path has no location that could be locked, or the
/// session may not access it.
pub async fn locate(ctx: &RequestContext<'_>, path: &VirtualPath) -> Result<Option<StoragePath>, ErrorResponse> {
    match ctx.vfs.storage_path(ctx.session(), path, false).await {
        Ok(location) => Ok(location),
        Err(
            VfsError::NotFound
            | VfsError::NotFolder
            | VfsError::OutOfMount
            | VfsError::StorageDenied(_)
            | VfsError::Denied(_)
            | VfsError::OutOfTokenScope(_),
        ) => Ok(None),
        Err(error) => Err(ctx.error_response(&error)),
    }
}

/// Fails if a lock, the `IfHeader` header or an HTTP precondition forbids the changes.
pub async fn check(ctx: &RequestContext<'_>, changes: &[Change<'_>]) -> Result<(), ErrorResponse> {
    let if_header = IfHeader::from_request(ctx)?;
    ctx.node().locks.catch_up().await;
    for change in changes {
        check_locks(ctx, change, &if_header).await?;
    }
    if !if_header.evaluate(ctx).await? {
        let detail = Message::hinted(
            "the conditions in the `If` header are not met",
            "fetch the current state of the resource and try again",
        );
        return Err(response::error(
            StatusCode::PRECONDITION_FAILED,
            "precondition-failed",
            detail,
        ));
    }
    check_http_preconditions(ctx).await
}

/// Fails if a lock that was acquired since the request started forbids the change.
pub async fn recheck_locks(ctx: &RequestContext<'_>, change: &Change<'_>) -> Result<(), ErrorResponse> {
    ctx.node().locks.catch_up().await;
    check_locks(ctx, change, &IfHeader::from_request(ctx)?).await
}

/// Checks `If-Match`, `If-None-Match` and `If-Unmodified-Since`.
async fn check_http_preconditions(ctx: &RequestContext<'_>) -> Result<(), ErrorResponse> {
    let headers = &ctx.head.headers;
    let names = ["if-match", "if-none-match", "if-unmodified-since"];
    if !names.iter().any(|name| headers.contains_key(*name)) {
        return Ok(());
    }
    let existing = ctx.lookup(ctx.path()).await?;
    if conditions::are_met(&ctx.head.method, headers, existing.as_ref()) {
        return Ok(());
    }
    let detail = Message::hinted(
        "precondition failed",
        "fetch the current state of the resource and try again",
    );
    Err(response::error(
        StatusCode::PRECONDITION_FAILED,
        "precondition-failed",
        detail,
    ))
}

/// Fails with 423 if a lock covers the change and the request does not submit its token as the owning account.
///
/// If several locks cover the same path, they are shared locks, and the token of any one is sufficient.
async fn check_locks(ctx: &RequestContext<'_>, change: &Change<'_>, if_header: &IfHeader) -> Result<(), ErrorResponse> {
    let parent = if change.modifies_parent {
        change.path.parent()
    } else {
        None
    };
    let affected = [(Some(change.path), change.recursive), (parent.as_ref(), false)];

    for (path, recursive) in affected {
        let Some(path) = path else { continue };
        let Some(location) = locate(ctx, path).await? else {
            continue;
        };

        let mut groups: BTreeMap<VirtualPath, Vec<Arc<Lock>>> = BTreeMap::new();
        for lock in ctx.node().locks.locks_on(&location, recursive) {
            let is_inherited = location.path.is_within(&lock.location.path);
            let covered = if is_inherited {
                &location.path
            } else {
                &lock.location.path
            };
            groups.entry(covered.clone()).or_default().push(lock);
        }

        let mut group_iter = groups.values();
        let blocking = group_iter.find(|group| !group.iter().any(|lock| if_header.submits_token_for(lock, ctx)));
        if let Some(first) = blocking.and_then(|group| group.first()) {
            let root = visible_lock_root(ctx, first, &location, path).await;
            let inner = format!("<D:lock-token-submitted><D:href>{root}</D:href></D:lock-token-submitted>");
            return Err(precondition_error(StatusCode::LOCKED, &inner));
        }
    }

    Ok(())
}

/// Returns the URL of the root of a conflicting lock if the session may access it, and the URL of `path` otherwise.
///
/// A lock below `path` must not reveal a name that the account cannot see in a listing.
pub async fn visible_lock_root(
    ctx: &RequestContext<'_>,
    lock: &Lock,
    location: &StoragePath,
    path: &VirtualPath,
) -> String {
    let relative = lock
        .location
        .path
        .relative_to(&location.path)
        .filter(|rest| !rest.is_empty());
    if let Some(Ok(root_path)) = relative.map(|rest| path.join(rest)) {
        let resolved = ctx.vfs.storage_path(ctx.session(), &root_path, false).await;
        if resolved.ok().flatten().as_ref() != Some(&lock.location) {
            return href(path, false);
        }
    }
    lock_root(lock, location, path)
}

/// Returns the URL of the root of `lock` for an account that sees `location` as `path`.
pub fn lock_root(lock: &Lock, location: &StoragePath, path: &VirtualPath) -> String {
    if let Some(rest) = lock.location.path.relative_to(&location.path) {
        let root_path = if rest.is_empty() {
            Ok(path.clone())
        } else {
            path.join(rest)
        };
        return href(&root_path.unwrap_or_else(|_| path.clone()), false);
    }
    let levels = location
        .path
        .components()
        .count()
        .saturating_sub(lock.location.path.components().count());
    let mut root_path = path.clone();
    for _ in 0..levels {
        root_path = root_path.parent().unwrap_or_else(VirtualPath::root);
    }
    href(&root_path, false)
}

/// Releases the locks on a resource that was removed from `location` and on everything below it.
///
/// Does nothing for a symlink, because the locks belong to its target, which still exists.
pub async fn release_all(locks: &dyn Locks, removed: &Attributes, location: Option<&StoragePath>) {
    let Some(location) = location else {
        return;
    };
    if removed.file_type == FileType::Link {
        return;
    }
    for lock in locks.locks_on(location, true) {
        if lock.location.path.is_within(&location.path) {
            release(locks, &lock).await;
        }
    }
}

/// Releases the locks on the entries that no longer exist after the folder `path` at `location` was partly removed. The
/// remaining entries stay locked.
pub async fn release_missing(ctx: &RequestContext<'_>, path: &VirtualPath, location: Option<&StoragePath>) {
    let Some(location) = location else { return };
    let locks = ctx.locks();
    for lock in locks.locks_on(location, true) {
        let rest = lock.location.path.relative_to(&location.path);
        let Some(Ok(locked_path)) = rest.map(|rest| path.join(rest)) else {
            continue;
        };
        let result = ctx.vfs.attributes(ctx.session(), &locked_path, false).await;
        if result == Err(VfsError::NotFound) {
            release(locks, &lock).await;
        }
    }
}

async fn release(locks: &dyn Locks, lock: &Lock) {
    let released = locks.release(lock.token, lock.account.clone()).await;
    if let Err(error) = released {
        tracing::debug!(token = format_token(lock.token), %error, "failed to release the lock of a removed resource");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_if_header() {
        let token = "urn:uuid:181d4fae-7d8c-11d0-a765-00a0c91e6bf2";
        let number = 0x181d_4fae_7d8c_11d0_a765_00a0_c91e_6bf2;
        let list = |resource: Option<&str>, conditions: &[(bool, Condition)]| ConditionList {
            resource: resource.map(str::to_owned),
            conditions: conditions.to_vec(),
        };
        let locked = |negated| (negated, Condition::Locked(number));
        let etag = |negated, tag: &str| (negated, Condition::Etag(tag.to_owned()));
        for (text, expected) in [
            (format!("(<{token}>)"), vec![list(None, &[locked(false)])]),
            (
                format!("(<{token}> [\"I am an ETag\"]) ([\"another\"])"),
                vec![
                    list(None, &[locked(false), etag(false, "\"I am an ETag\"")]),
                    list(None, &[etag(false, "\"another\"")]),
                ],
            ),
            (
                format!("(Not <{token}> <DAV:no-lock>)"),
                vec![list(None, &[locked(true), (false, Condition::Never)])],
            ),
            (
                format!("</dav/a> (<{token}>)(Not [W/\"x\"]) <http://h/dav/b>([\"y\"])"),
                vec![
                    list(Some("/dav/a"), &[locked(false)]),
                    list(Some("/dav/a"), &[etag(true, "W/\"x\"")]),
                    list(Some("http://h/dav/b"), &[etag(false, "\"y\"")]),
                ],
            ),
        ] {
            assert_eq!(IfHeader::parse(&text), Some(IfHeader(expected)), "{text}");
        }
        let many = format!("({})", "[\"x\"]".repeat(MAX_IF_CONDITIONS + 1));
        for text in [
            "", "()", "(", "(<a)", "<a>", "(x)", "(<a>", "([\"a\")", &many, "(Not)", "(é)", "x (<a>)",
        ] {
            assert_eq!(IfHeader::parse(text), None, "{text:.40}");
        }
    }
}

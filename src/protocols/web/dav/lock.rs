//! LOCK and UNLOCK (RFC 4918, sections 9.10 and 9.11).
//!
//! The cluster replicates the locks, so they apply on every node until they expire. `preconditions` enforces them.

use argosy_model::catalog::limits::MAX_LOCK_OWNER_BYTES;
use argosy_model::catalog::{Lock, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_protocol_core::locks::LockError;
use argosy_util::crypto::{format_uuid, random_uuid};
use argosy_util::error::Message;
use argosy_vfs::{OpenOptions, VfsError};
use http::{StatusCode, header};
use hyper::body::Incoming;

use super::preconditions::{self, Change, IfHeader};
use super::xml::Element;
use super::{Depth, RequestContext, XML_DECLARATION, parse_depth, precondition_error, read_xml, xml_response};
use crate::limits::{DEFAULT_LOCK_SECONDS, MAX_LOCK_SECONDS, MAX_XML_BYTES};
use crate::response::{self, ErrorResponse, Response, bad_request};

/// Formats a lock token as a UUID URN (RFC 9562).
pub fn format_token(token: u128) -> String {
    format!("urn:uuid:{}", format_uuid(token))
}

/// Parses a lock token. Returns `None` if it is not in the format that this server issues.
pub fn parse_token(text: &str) -> Option<u128> {
    let uuid = text.trim().strip_prefix("urn:uuid:")?;
    let is_uuid_byte = |byte: u8| byte.is_ascii_hexdigit() || byte == b'-';
    if uuid.len() != 36 || !uuid.bytes().all(is_uuid_byte) {
        return None;
    }
    let token = u128::from_str_radix(&uuid.replace('-', ""), 16).ok()?;
    format_token(token)
        .ends_with(&uuid.to_ascii_lowercase())
        .then_some(token)
}

/// Writes a lock as `DAV:activelock`. `root` is the URL of the locked resource.
pub fn write_active_lock(lock: &Lock, root: &str, now: UnixMillis, out: &mut String) {
    let scope = if lock.exclusive { "exclusive" } else { "shared" };
    let depth = if lock.infinite { "infinity" } else { "0" };
    let remaining = (lock.until.0 - now.0).max(0).div_euclid(1000);
    out.push_str(&format!(
        "<D:activelock><D:locktype><D:write/></D:locktype><D:lockscope><D:{scope}/></D:lockscope>\
         <D:depth>{depth}</D:depth>"
    ));
    // The owner was serialized from parsed XML, so it is well-formed and declares its own namespaces.
    out.push_str(&lock.owner);
    out.push_str(&format!(
        "<D:timeout>Second-{remaining}</D:timeout><D:locktoken><D:href>{}</D:href></D:locktoken>\
         <D:lockroot><D:href>{root}</D:href></D:lockroot></D:activelock>",
        format_token(lock.token)
    ));
}

/// The parsed body of a LOCK request.
struct LockRequest {
    exclusive: bool,
    owner: String,
}

fn parse_lock_request(body: &Element) -> Result<LockRequest, ErrorResponse> {
    let scope = body.dav_child("lockscope");
    let exclusive = scope.and_then(|scope| scope.dav_child("exclusive")).is_some();
    let shared = scope.and_then(|scope| scope.dav_child("shared")).is_some();
    let write = body
        .dav_child("locktype")
        .and_then(|kind| kind.dav_child("write"))
        .is_some();
    if !body.name.is_dav("lockinfo") || exclusive == shared || !write {
        return Err(bad_request(
            "the body must be `DAV:lockinfo` with an exclusive or shared `lockscope` and the `locktype` write",
        ));
    }
    let mut owner = String::new();
    if let Some(element) = body.dav_child("owner") {
        element.write(&mut owner);
    }
    if owner.len() > MAX_LOCK_OWNER_BYTES {
        return Err(bad_request(format!(
            "the lock owner must not exceed {MAX_LOCK_OWNER_BYTES} bytes"
        )));
    }
    Ok(LockRequest { exclusive, owner })
}

/// Returns the lock timeout: the first supported value of the `Timeout` header, clamped to the limits, or the default.
fn timeout_seconds(headers: &http::HeaderMap) -> u32 {
    let text = headers
        .get("timeout")
        .and_then(|text| text.to_str().ok())
        .unwrap_or_default();
    let parse_value = |value: &str| {
        let value = value.trim();
        if value.eq_ignore_ascii_case("infinite") {
            return Some(MAX_LOCK_SECONDS);
        }
        let number = value.get(..7).filter(|prefix| prefix.eq_ignore_ascii_case("second-"));
        let number = number.and_then(|_| value[7..].parse::<u64>().ok());
        number.map(|number| u32::try_from(number).unwrap_or(u32::MAX).clamp(1, MAX_LOCK_SECONDS))
    };
    text.split(',').find_map(parse_value).unwrap_or(DEFAULT_LOCK_SECONDS)
}

async fn lock_error_response(ctx: &RequestContext<'_>, location: &StoragePath, error: LockError) -> ErrorResponse {
    match error {
        LockError::Conflict(lock) => {
            let root = preconditions::visible_lock_root(ctx, &lock, location, ctx.path()).await;
            let inner = format!("<D:no-conflicting-lock><D:href>{root}</D:href></D:no-conflicting-lock>");
            precondition_error(StatusCode::LOCKED, &inner)
        }
        LockError::TransientConflict => precondition_error(StatusCode::LOCKED, "<D:no-conflicting-lock/>"),
        LockError::Unavailable(reason) => {
            let detail = Message::caused("the cluster could not update the lock", &reason);
            let mut response = response::problem(StatusCode::SERVICE_UNAVAILABLE, "unavailable", detail);
            response::set_header(&mut response, header::RETRY_AFTER, "5");
            Box::new(response)
        }
        LockError::Rejected(reason) => response::error(StatusCode::INSUFFICIENT_STORAGE, "not-locked", reason),
    }
}

/// Handles LOCK.
pub async fn lock(ctx: &RequestContext<'_>, body: &mut Incoming) -> Result<Response, ErrorResponse> {
    let infinite = match parse_depth(&ctx.head.headers)? {
        None | Some(Depth::Infinity) => true,
        Some(Depth::Zero) => false,
        Some(Depth::One) => return Err(bad_request("`Depth` must be 0 or infinity for LOCK")),
    };

    let Some(body) = read_xml(body, MAX_XML_BYTES).await? else {
        return renew(ctx).await;
    };
    let request = parse_lock_request(&body)?;

    let existed = ctx.lookup(ctx.path()).await?.is_some();
    if !existed {
        ctx.require_parent(ctx.path()).await?;
        if ctx.target.trailing_slash {
            return Err(ctx.error_response(&VfsError::NotFound));
        }
        let change = Change {
            path: ctx.path(),
            recursive: false,
            modifies_parent: true,
        };
        preconditions::check(ctx, &[change]).await?;
    } else {
        preconditions::check(ctx, &[]).await?;
    }

    let location = ctx.vfs.storage_path(ctx.session(), ctx.path(), true).await;
    let Some(location) = location.map_err(|error| ctx.error_response(&error))? else {
        let detail = "a virtual folder that only contains mounts cannot be locked";
        return Err(response::error(StatusCode::FORBIDDEN, "denied", detail));
    };

    let Ok(token) = random_uuid() else {
        let detail = "the random number generator failed";
        return Err(response::error(StatusCode::INTERNAL_SERVER_ERROR, "internal", detail));
    };
    let now = ctx.node().clock.now();
    let lock = Lock {
        token,
        location: location.clone(),
        infinite,
        exclusive: request.exclusive,
        account: ctx.session().account_id().clone(),
        owner: request.owner,
        until: UnixMillis(
            now.0
                .saturating_add(i64::from(timeout_seconds(&ctx.head.headers)) * 1000),
        ),
    };

    let locks = &ctx.node().locks;
    let _busy = ctx.connection.mark_busy();
    if let Err(error) = locks.acquire(lock.clone()).await {
        return Err(lock_error_response(ctx, &location, error).await);
    }

    if !existed && let Err(error) = create_empty_file(ctx).await {
        let _ = locks.release(token, lock.account.clone()).await;
        return Err(ctx.error_response(&error));
    }

    let status = if existed { StatusCode::OK } else { StatusCode::CREATED };
    let mut response = lock_discovery_response(ctx, &location, &lock, status);
    let token = format!("<{}>", format_token(token));
    response::set_header(&mut response, header::HeaderName::from_static("lock-token"), &token);
    Ok(response)
}

/// Creates the empty file for a lock on an unmapped URL (RFC 4918, section 7.3).
async fn create_empty_file(ctx: &RequestContext<'_>) -> Result<(), VfsError> {
    let options = OpenOptions {
        write: true,
        create: true,
        exclusive: true,
        ..OpenOptions::default()
    };
    let vfs = ctx.vfs.without_arrivals();
    let file = vfs.open(ctx.session(), ctx.path(), &options).await?;
    file.commit().await
}

fn lock_discovery_response(
    ctx: &RequestContext<'_>,
    location: &StoragePath,
    lock: &Lock,
    status: StatusCode,
) -> Response {
    let mut text = format!("{XML_DECLARATION}<D:prop xmlns:D=\"DAV:\"><D:lockdiscovery>");
    let root = preconditions::lock_root(lock, location, ctx.path());
    write_active_lock(lock, &root, ctx.node().clock.now(), &mut text);
    text.push_str("</D:lockdiscovery></D:prop>");
    xml_response(status, text)
}

/// Handles LOCK without a body, which refreshes an existing lock.
async fn renew(ctx: &RequestContext<'_>) -> Result<Response, ErrorResponse> {
    let if_header = IfHeader::from_request(ctx)?;
    let tokens: Vec<u128> = if_header.tokens().collect();
    if tokens.is_empty() {
        return Err(bad_request(
            "LOCK requires a body to create a lock, or a lock token in the `If` header to refresh one",
        ));
    }

    preconditions::check(ctx, &[]).await?;
    let location = ctx.vfs.storage_path(ctx.session(), ctx.path(), false).await;
    let location = location.map_err(|error| ctx.error_response(&error))?;

    let locks = &ctx.node().locks;
    let active = location
        .as_ref()
        .map(|location| locks.locks_on(location, false))
        .unwrap_or_default();
    let existing = active.into_iter().find(|lock| tokens.contains(&lock.token));
    let (Some(location), Some(existing)) = (
        location,
        existing.filter(|lock| lock.account == *ctx.session().account_id()),
    ) else {
        return Err(precondition_error(
            StatusCode::PRECONDITION_FAILED,
            "<D:lock-token-matches-request-uri/>",
        ));
    };

    let now = ctx.node().clock.now();
    let until = UnixMillis(
        now.0
            .saturating_add(i64::from(timeout_seconds(&ctx.head.headers)) * 1000),
    );

    let _busy = ctx.connection.mark_busy();
    match locks.renew(existing.token, existing.account.clone(), until).await {
        Ok(()) => {}
        Err(LockError::Rejected(_)) => {
            let inner = "<D:lock-token-matches-request-uri/>";
            return Err(precondition_error(StatusCode::PRECONDITION_FAILED, inner));
        }
        Err(other) => return Err(lock_error_response(ctx, &location, other).await),
    }

    let lock = Lock {
        until,
        ..Lock::clone(&existing)
    };
    Ok(lock_discovery_response(ctx, &location, &lock, StatusCode::OK))
}

/// Handles UNLOCK.
pub async fn unlock(ctx: &RequestContext<'_>) -> Result<Response, ErrorResponse> {
    let value = ctx.head.headers.get("lock-token").and_then(|token| token.to_str().ok());
    let token = value.and_then(|token| token.trim().strip_prefix('<')?.strip_suffix('>'));
    let token = token.ok_or_else(|| bad_request("`Lock-Token` must be a token in angle brackets"))?;

    let location = ctx.vfs.storage_path(ctx.session(), ctx.path(), false).await;
    let location = location.map_err(|error| ctx.error_response(&error))?;

    let locks = &ctx.node().locks;
    locks.catch_up().await;
    let active = location
        .map(|location| locks.locks_on(&location, false))
        .unwrap_or_default();
    let parsed_token = parse_token(token);
    let Some(lock) = active.into_iter().find(|lock| Some(lock.token) == parsed_token) else {
        return Err(precondition_error(
            StatusCode::CONFLICT,
            "<D:lock-token-matches-request-uri/>",
        ));
    };

    if lock.account != *ctx.session().account_id() {
        let detail = "the lock belongs to another account";
        return Err(response::error(StatusCode::FORBIDDEN, "denied", detail));
    }

    let _busy = ctx.connection.mark_busy();
    if let Err(error) = locks.release(lock.token, lock.account.clone()).await {
        return Err(lock_error_response(ctx, &lock.location, error).await);
    }
    Ok(response::empty(StatusCode::NO_CONTENT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_round_trips_and_rejects_other_formats() {
        for _ in 0..100 {
            let token = random_uuid().unwrap();
            assert_eq!(parse_token(&format_token(token)), Some(token));
        }
        for text in [
            "",
            "urn:uuid:",
            "DAV:no-lock",
            "opaquelocktoken:181d4fae-7d8c-11d0-a765-00a0c91e6bf2",
            "urn:uuid:181d4fae7d8c-11d0-a765-00a0c91e6bf2-",
            "urn:uuid:181d4fae-7d8c-11d0-a765-00a0c91e6bfx",
            "urn:uuid:+81d4fae-7d8c-11d0-a765-00a0c91e6bf2",
        ] {
            assert_eq!(parse_token(text), None, "{text}");
        }
    }

    #[test]
    fn clamps_lock_timeout() {
        for (text, expected) in [
            (None, DEFAULT_LOCK_SECONDS),
            (Some("Second-60"), 60),
            (Some("Infinite, Second-4100000000"), MAX_LOCK_SECONDS),
            (Some("Second-99999999999999"), MAX_LOCK_SECONDS),
            (Some("Second-0"), 1),
            (Some("Extend-1, second-7"), 7),
            (Some("later"), DEFAULT_LOCK_SECONDS),
        ] {
            let mut headers = http::HeaderMap::new();
            if let Some(text) = text {
                headers.insert("timeout", text.parse().unwrap());
            }
            assert_eq!(timeout_seconds(&headers), expected, "{text:?}");
        }
    }
}

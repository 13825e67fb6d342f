//! Interprets the options of a request: consistency, waiting, paging and the request ID.

use std::sync::Arc;
use std::time::Duration;

use argosy_api::approval::{OVERRIDE_HEADER, REASON_HEADER};
use argosy_api::options::{ADOPT_FILES_HEADER, Consistency, Paging, ReadOptions, WriteOptions};
use argosy_api::{Problem, ProblemCode};
use argosy_cluster::RequestId;
use argosy_model::catalog::limits::MAX_REASON_CHARS;
use argosy_model::catalog::{Account, Kind, Object, ObjectMap, Registered, View};
use argosy_model::ids::Name;
use argosy_util::crypto::random;
use http::HeaderMap;

use super::dispatch::Call;
use super::patience;
use crate::security::authn::Caller;
use crate::{AdminApi, limits, problem};

/// Returns how long to wait for every member to enforce a change, or `None` to respond without waiting.
pub fn wait(options: &WriteOptions) -> Result<Option<Duration>, Problem> {
    let seconds = match (options.wait, options.timeout.as_deref()) {
        (None, None) => return Ok(None),
        (None, Some(_)) => return Err(Problem::malformed("`timeout` requires `wait=enforced`")),
        (Some(_), None) => limits::DEFAULT_WAIT_SECONDS,
        (Some(_), Some(text)) => text.strip_suffix('s').unwrap_or(text).parse().unwrap_or(0),
    };
    if !(1..=limits::MAX_WAIT_SECONDS).contains(&seconds) {
        return Err(Problem::malformed(format!(
            "`timeout` must be from 1s to {}s",
            limits::MAX_WAIT_SECONDS
        )));
    }
    Ok(Some(Duration::from_secs(seconds)))
}

/// Returns the number of entries that a page may have.
pub fn page_size(page: &Paging) -> usize {
    page.limit.unwrap_or(limits::DEFAULT_PAGE_SIZE)
}

/// Parses the cursor of a page.
pub fn cursor<T>(page: &Paging, parse: fn(&str) -> Option<T>) -> Result<Option<T>, Problem> {
    let malformed = || Problem::malformed("`after` must be the `next` value of a previous page").with_field("after");
    page.after
        .as_deref()
        .map(|text| parse(text).ok_or_else(malformed))
        .transpose()
}

/// Cuts `entries` to `limit`, and returns the last one that remains if there were more.
pub fn cut_page<T>(entries: &mut Vec<T>, limit: usize) -> Option<&T> {
    let has_more = entries.len() > limit;
    entries.truncate(limit);
    if !has_more {
        return None;
    }
    entries.last()
}

/// Returns a view that includes every change committed before the call.
pub async fn current_view(call: &Call) -> Result<Arc<View>, Problem> {
    read_view(call, &ReadOptions::default()).await
}

/// Returns the object `name`, or the problem that it does not exist.
pub fn find<T: Registered>(objects: &ObjectMap<T>, name: &Name) -> Result<Arc<Object<T>>, Problem> {
    objects
        .get(name)
        .cloned()
        .ok_or_else(|| Problem::not_found(T::KIND, name))
}

/// Like [`find`], for an account.
pub fn find_account(view: &View, name: &Name) -> Result<Arc<Object<Account>>, Problem> {
    view.accounts
        .get(name)
        .ok_or_else(|| Problem::not_found(Kind::Account, name))
}

/// Waits until this node's view satisfies the consistency requirements of `query`, and returns what the caller may
/// see of it.
pub async fn read_view(call: &Call, query: &ReadOptions) -> Result<Arc<View>, Problem> {
    wait_for_view(call, query).await?;
    Ok(call.view())
}

async fn wait_for_view(api: &AdminApi, query: &ReadOptions) -> Result<(), Problem> {
    if query.consistency == Consistency::Linearizable {
        patience::linearize(api, limits::READ_DEADLINE)
            .await
            .map_err(|error| problem::from_read(&error))?;
    }
    if let Some(revision) = query.min_revision {
        api.node
            .applied(revision, limits::READ_DEADLINE)
            .await
            .map_err(|error| problem::from_read(&error).with_min_revision(revision))?;
    }
    Ok(())
}

/// Reads what the headers of a request say about its change.
pub fn read_change_headers(headers: &HeaderMap, caller: &mut Caller) -> Result<(), Problem> {
    caller.adopts_files = headers.get(ADOPT_FILES_HEADER).is_some_and(|value| value == "true");

    if let Some(value) = headers.get(REASON_HEADER) {
        let text = String::from_utf8(argosy_util::percent::decode(value.as_bytes()).into_owned()).ok();
        let is_valid = |text: &&str| text.chars().count() <= MAX_REASON_CHARS && !text.contains(char::is_control);
        let reason = text.as_deref().map(str::trim).filter(is_valid).ok_or_else(|| {
            Problem::invalid(
                "reason",
                format!("must be one line of at most {MAX_REASON_CHARS} characters"),
            )
        })?;
        caller.approval.reason = (!reason.is_empty()).then(|| reason.to_owned());
    }

    caller.approval.is_override = headers.get(OVERRIDE_HEADER).is_some_and(|value| value == "true");
    if caller.approval.is_override && !caller.approval.is_from_socket {
        let detail = "an emergency override works only on the local socket of a node, without a token";
        return Err(Problem::new(ProblemCode::Forbidden, detail));
    }
    if caller.approval.is_override && caller.approval.reason.is_none() {
        return Err(Problem::new(
            ProblemCode::ReasonRequired,
            "an emergency override needs a reason",
        ));
    }

    Ok(())
}

/// Returns the request ID of a write: 32 hexadecimal digits from `Idempotency-Key` or `X-Request-Id`, or a random ID if
/// neither header is present.
pub fn request_id(headers: &HeaderMap) -> Result<RequestId, Problem> {
    let mut found = None;
    for name in ["idempotency-key", "x-request-id"] {
        for value in headers.get_all(name) {
            let id = value.to_str().ok().and_then(parse_request_id).ok_or_else(|| {
                let detail = format!("the header {name} must have 32 hexadecimal digits");
                Problem::malformed(detail)
            })?;
            if found.is_some_and(|found| found != id) {
                let detail = "Idempotency-Key and X-Request-Id differ";
                return Err(Problem::malformed(detail).with_hint("send only one"));
            }
            found = Some(id);
        }
    }
    match found {
        Some(id) => Ok(id),
        None => random().map(RequestId).map_err(Problem::internal),
    }
}

fn parse_request_id(text: &str) -> Option<RequestId> {
    let digits = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let number = digits.then(|| u128::from_str_radix(text, 16).ok()).flatten()?;
    Some(RequestId(number.to_be_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validates_wait_and_timeout() {
        let check = |wait: Option<&str>, timeout: Option<&str>, expected: Result<Option<u64>, &str>| {
            let query = WriteOptions {
                wait: wait.map(|_| argosy_api::options::Wait::Enforced),
                timeout: timeout.map(str::to_owned),
            };
            match (super::wait(&query), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found.map(|wait| wait.as_secs()), expected),
                (Err(problem), Err(fragment)) => assert!(problem.detail.contains(fragment), "{}", problem.detail),
                (found, expected) => panic!("{wait:?} {timeout:?}: {found:?}, expected {expected:?}"),
            }
        };
        check(None, None, Ok(None));
        check(Some("enforced"), None, Ok(Some(5)));
        check(Some("enforced"), Some("7s"), Ok(Some(7)));
        check(Some("enforced"), Some("60"), Ok(Some(60)));
        check(Some("enforced"), Some("61s"), Err("from 1s to 60s"));
        check(Some("enforced"), Some("0s"), Err("from 1s to 60s"));
        check(Some("enforced"), Some("-1s"), Err("from 1s to 60s"));
        check(Some("enforced"), Some("soon"), Err("from 1s to 60s"));
        check(None, Some("5s"), Err("requires `wait=enforced`"));
    }

    #[test]
    fn parses_request_id_from_either_header() {
        let check = |pairs: &[(&'static str, &str)]| {
            let mut headers = HeaderMap::new();
            for (name, value) in pairs {
                headers.append(*name, value.parse().unwrap());
            }
            request_id(&headers).map(|id| id.to_string())
        };
        let id = "00112233445566778899aabbccddeeff";
        assert_eq!(check(&[("idempotency-key", id)]).unwrap(), id);
        assert_eq!(check(&[("x-request-id", &id.to_uppercase())]).unwrap(), id);
        assert_eq!(check(&[("x-request-id", id), ("idempotency-key", id)]).unwrap(), id);
        assert_ne!(check(&[]).unwrap(), check(&[]).unwrap());
        assert!(check(&[("x-request-id", "1")]).is_err());
        assert!(check(&[("x-request-id", "+0112233445566778899aabbccddeeff")]).is_err());
        assert!(check(&[("x-request-id", id), ("idempotency-key", &"0".repeat(32))]).is_err());
    }
}

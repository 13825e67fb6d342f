//! Conditional and range requests (RFC 9110, sections 13 and 14). Performs no I/O.
//!
//! The `headers` crate is no replacement: it takes any later date in `If-Range` for a match, which joins two versions of a
//! file, and finds no range in a suffix that is longer than the file.

use argosy_model::clock::UnixMillis;
use argosy_vfs::Attributes;
use http::{HeaderMap, Method, header};
use jiff::fmt::rfc2822::DateTimePrinter;

use super::limits::MAX_RANGES;

/// Returns the strong entity tag of a file, including the quotes.
pub fn etag(attributes: &Attributes) -> String {
    format!("\"{:x}-{:x}\"", attributes.version_tag, attributes.size)
}

/// Result of evaluating the preconditions of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PreconditionOutcome {
    /// All preconditions are met, or there are none.
    Proceed,
    /// The client's copy is current (304).
    NotModified,
    /// A precondition is not met (412).
    Failed,
}

/// Current validators of a resource.
#[derive(Debug, Clone, Copy)]
pub struct Validators<'a> {
    /// The entity tag.
    pub etag: &'a str,
    /// The modification time.
    pub modified: UnixMillis,
}

/// Returns `true` if the request has a precondition header.
pub fn is_conditional(headers: &HeaderMap) -> bool {
    let names = [
        header::IF_MATCH,
        header::IF_NONE_MATCH,
        header::IF_MODIFIED_SINCE,
        header::IF_UNMODIFIED_SINCE,
    ];
    names.iter().any(|name| headers.contains_key(name))
}

/// Returns `true` if the preconditions allow modifying the resource. `existing` is `None` if the resource does not
/// exist.
pub fn are_met(method: &Method, headers: &HeaderMap, existing: Option<&Attributes>) -> bool {
    let etag = existing.map(etag);
    let current = existing.zip(etag.as_ref()).map(|(attributes, etag)| Validators {
        etag,
        modified: attributes.modified,
    });
    evaluate(method, headers, current) == PreconditionOutcome::Proceed
}

/// Evaluates `If-Match`, `If-Unmodified-Since`, `If-None-Match` and `If-Modified-Since` in the order of RFC 9110,
/// section 13.2.2. `current` is `None` if the resource does not exist.
pub fn evaluate(method: &Method, headers: &HeaderMap, current: Option<Validators<'_>>) -> PreconditionOutcome {
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    let match_if_present = |name: header::HeaderName| {
        headers
            .contains_key(&name)
            .then(|| etag_matches(headers, name, current, false))
    };

    if let Some(matched) = match_if_present(header::IF_MATCH) {
        if !matched {
            return PreconditionOutcome::Failed;
        }
    } else if let (Some(since), Some(current)) = (header_date(headers, header::IF_UNMODIFIED_SINCE), current)
        && unix_seconds(current.modified) > since
    {
        return PreconditionOutcome::Failed;
    }

    if headers.contains_key(header::IF_NONE_MATCH) {
        if etag_matches(headers, header::IF_NONE_MATCH, current, true) {
            return if is_read {
                PreconditionOutcome::NotModified
            } else {
                PreconditionOutcome::Failed
            };
        }
    } else if let (true, Some(since), Some(current)) =
        (is_read, header_date(headers, header::IF_MODIFIED_SINCE), current)
        && unix_seconds(current.modified) <= since
    {
        return PreconditionOutcome::NotModified;
    }

    PreconditionOutcome::Proceed
}

/// Returns `true` if an entity tag in the header `name` matches the resource.
fn etag_matches(headers: &HeaderMap, name: header::HeaderName, current: Option<Validators<'_>>, weak: bool) -> bool {
    let Some(current) = current else { return false };
    let lists = headers.get_all(name);
    let mut tags = lists
        .iter()
        .flat_map(|list| list.as_bytes().split(|byte| *byte == b','));
    tags.any(|tag| {
        let tag = tag.trim_ascii();
        let strong = if weak {
            tag.strip_prefix(b"W/").unwrap_or(tag)
        } else {
            tag
        };
        tag == b"*" || strong == current.etag.as_bytes()
    })
}

fn unix_seconds(time: UnixMillis) -> i64 {
    time.0.div_euclid(1000)
}

fn header_date(headers: &HeaderMap, name: header::HeaderName) -> Option<i64> {
    parse_date(headers.get(name)?.to_str().ok()?)
}

/// Parses an HTTP date (RFC 9110, section 5.6.7) into Unix seconds. The obsolete date formats are not supported.
pub fn parse_date(text: &str) -> Option<i64> {
    let time = jiff::fmt::rfc2822::parse(text).ok()?;
    Some(time.timestamp().as_second())
}

/// Formats an HTTP date, such as `Tue, 24 Nov 2026 08:49:37 GMT`. Falls back to the Unix epoch if the time is out of
/// range.
pub fn format_date(time: UnixMillis) -> String {
    const PRINTER: DateTimePrinter = DateTimePrinter::new();
    let formatted = jiff::Timestamp::from_second(unix_seconds(time))
        .and_then(|timestamp| PRINTER.timestamp_to_rfc9110_string(&timestamp));
    formatted.unwrap_or_else(|_| "Thu, 01 Jan 1970 00:00:00 GMT".to_owned())
}

/// The byte ranges to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ranges {
    /// The entire file: no range was requested, or the header is ignored.
    Full,
    /// One or more inclusive `(first, last)` ranges, in request order.
    Partial(Vec<(u64, u64)>),
    /// No requested range overlaps the file (416).
    Unsatisfiable,
}

/// Resolves the `Range` header for a file of `size` bytes. Selects the entire file if the header is malformed or
/// `If-Range` does not match.
pub fn ranges(headers: &HeaderMap, size: u64, current: Validators<'_>) -> Ranges {
    let Some(text) = headers.get(header::RANGE).and_then(|range| range.to_str().ok()) else {
        return Ranges::Full;
    };

    if let Some(condition) = headers.get(header::IF_RANGE) {
        let same_date = || {
            let date = condition.to_str().ok().and_then(parse_date);
            date == Some(unix_seconds(current.modified))
        };
        if condition.as_bytes() != current.etag.as_bytes() && !same_date() {
            return Ranges::Full;
        }
    }

    let Some(list) = text.trim().strip_prefix("bytes=") else {
        return Ranges::Full;
    };

    let mut satisfiable = Vec::new();
    for (count, spec) in list
        .split(',')
        .map(str::trim)
        .filter(|spec| !spec.is_empty())
        .enumerate()
    {
        let Some((first, last)) = spec.split_once('-') else {
            return Ranges::Full;
        };

        let number = |text: &str| {
            if text.bytes().all(|b| b.is_ascii_digit()) {
                text.parse::<u64>().ok()
            } else {
                None
            }
        };
        let range = match (first.is_empty(), number(first), last.is_empty(), number(last)) {
            (false, Some(first), true, _) => (first, u64::MAX),
            (false, Some(first), false, Some(last)) if first <= last => (first, last),
            (true, _, false, Some(0)) => continue,
            (true, _, false, Some(length)) if size > 0 => (size.saturating_sub(length), u64::MAX),
            // A suffix of an empty file is the entire file, which no range can express.
            (true, _, false, Some(_)) => return Ranges::Full,
            _ => return Ranges::Full,
        };

        if count >= MAX_RANGES {
            return Ranges::Full;
        }
        if range.0 < size {
            satisfiable.push((range.0, range.1.min(size - 1)));
        }
    }

    // Ranges that add up to more than the file size only cause extra work, so they are ignored.
    let total = satisfiable
        .iter()
        .map(|(first, last)| last - first + 1)
        .fold(0, u64::saturating_add);
    if satisfiable.is_empty() {
        Ranges::Unsatisfiable
    } else if satisfiable.len() > 1 && total > size {
        Ranges::Full
    } else {
        Ranges::Partial(satisfiable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TAG: &str = "\"1-2\"";
    const NOW: Validators<'_> = Validators {
        etag: TAG,
        modified: UnixMillis(1_000_500),
    };

    fn headers(pairs: &[(&str, &str)]) -> HeaderMap {
        let pair = |(name, value): &(&str, &str)| {
            let name = header::HeaderName::from_bytes(name.as_bytes()).unwrap();
            (name, value.parse().unwrap())
        };
        pairs.iter().map(pair).collect()
    }

    #[test]
    fn evaluates_preconditions_in_rfc_order() {
        let same = "Thu, 01 Jan 1970 00:16:40 GMT";
        let before = "Thu, 01 Jan 1970 00:16:39 GMT";
        let after = "Thu, 01 Jan 1970 00:16:41 GMT";
        assert_eq!(format_date(NOW.modified), same);
        assert_eq!(format_date(UnixMillis(i64::MIN)), "Thu, 01 Jan 1970 00:00:00 GMT");
        for (method, pairs, exists, expected) in [
            ("GET", &[][..], true, PreconditionOutcome::Proceed),
            (
                "GET",
                &[("if-none-match", "\"x\", \"1-2\"")],
                true,
                PreconditionOutcome::NotModified,
            ),
            (
                "GET",
                &[("if-none-match", "W/\"1-2\"")],
                true,
                PreconditionOutcome::NotModified,
            ),
            (
                "HEAD",
                &[("if-none-match", "*")],
                true,
                PreconditionOutcome::NotModified,
            ),
            ("PUT", &[("if-none-match", "*")], true, PreconditionOutcome::Failed),
            ("PUT", &[("if-none-match", "*")], false, PreconditionOutcome::Proceed),
            ("PUT", &[("if-match", TAG)], true, PreconditionOutcome::Proceed),
            ("PUT", &[("if-match", "W/\"1-2\"")], true, PreconditionOutcome::Failed),
            ("PUT", &[("if-match", "*")], false, PreconditionOutcome::Failed),
            ("PUT", &[("if-match", "\"x\"")], true, PreconditionOutcome::Failed),
            (
                "GET",
                &[("if-modified-since", same)],
                true,
                PreconditionOutcome::NotModified,
            ),
            (
                "GET",
                &[("if-modified-since", before)],
                true,
                PreconditionOutcome::Proceed,
            ),
            (
                "GET",
                &[("if-modified-since", after), ("if-none-match", "\"x\"")],
                true,
                PreconditionOutcome::Proceed,
            ),
            (
                "PUT",
                &[("if-modified-since", after)],
                true,
                PreconditionOutcome::Proceed,
            ),
            (
                "PUT",
                &[("if-unmodified-since", before)],
                true,
                PreconditionOutcome::Failed,
            ),
            (
                "PUT",
                &[("if-unmodified-since", same)],
                true,
                PreconditionOutcome::Proceed,
            ),
            (
                "PUT",
                &[("if-unmodified-since", before), ("if-match", TAG)],
                true,
                PreconditionOutcome::Proceed,
            ),
            (
                "GET",
                &[("if-modified-since", "yesterday")],
                true,
                PreconditionOutcome::Proceed,
            ),
        ] {
            let method = Method::from_bytes(method.as_bytes()).unwrap();
            let outcome = evaluate(&method, &headers(pairs), exists.then_some(NOW));
            assert_eq!(outcome, expected, "{method} {pairs:?}");
        }
    }

    #[test]
    fn clamps_ranges_to_file_size() {
        for (range, size, expected) in [
            ("bytes=0-4", 10, Ranges::Partial(vec![(0, 4)])),
            ("bytes=5-", 10, Ranges::Partial(vec![(5, 9)])),
            ("bytes=-3", 10, Ranges::Partial(vec![(7, 9)])),
            ("bytes=-30", 10, Ranges::Partial(vec![(0, 9)])),
            ("bytes=8-100", 10, Ranges::Partial(vec![(8, 9)])),
            ("bytes=0-0,9-9", 10, Ranges::Partial(vec![(0, 0), (9, 9)])),
            ("bytes=20-30,1-2", 10, Ranges::Partial(vec![(1, 2)])),
            ("bytes=10-", 10, Ranges::Unsatisfiable),
            ("bytes=-0", 10, Ranges::Unsatisfiable),
            ("bytes=0-", 0, Ranges::Unsatisfiable),
            ("bytes=-0", 0, Ranges::Unsatisfiable),
            ("bytes=-3", 0, Ranges::Full),
            ("bytes=4-2", 10, Ranges::Full),
            ("bytes=a-b", 10, Ranges::Full),
            ("bytes=+1-2", 10, Ranges::Full),
            ("lines=1-2", 10, Ranges::Full),
            ("bytes=0-9,0-9", 10, Ranges::Full),
            ("bytes=18446744073709551616-", 10, Ranges::Full),
        ] {
            assert_eq!(
                ranges(&headers(&[("range", range)]), size, NOW),
                expected,
                "{range} of {size}"
            );
        }
        let many = format!("bytes={}", vec!["0-0"; MAX_RANGES + 1].join(","));
        assert_eq!(ranges(&headers(&[("range", &many)]), 1000, NOW), Ranges::Full);
    }

    #[test]
    fn if_range_mismatch_selects_full_file() {
        for (condition, expected) in [
            (TAG, Ranges::Partial(vec![(1, 2)])),
            ("\"x\"", Ranges::Full),
            ("W/\"1-2\"", Ranges::Full),
            ("Thu, 01 Jan 1970 00:16:40 GMT", Ranges::Partial(vec![(1, 2)])),
            ("Thu, 01 Jan 1970 00:16:41 GMT", Ranges::Full),
        ] {
            let headers = headers(&[("range", "bytes=1-2"), ("if-range", condition)]);
            assert_eq!(ranges(&headers, 10, NOW), expected, "{condition}");
        }
    }
}

//! ETags and preconditions (RFC 9110, section 13). An object's ETag is its revision in quotes.
//!
//! Write preconditions are only parsed here. They are evaluated when the change is applied.

use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::Precondition;
use http::{HeaderMap, HeaderName, header};

/// Returns the ETag of an object that was last changed at `revision`.
pub fn from_revision(revision: u64) -> String {
    format!("\"{revision}\"")
}

/// Parses the `If-Match` and `If-None-Match` headers of a write request.
pub fn parse_precondition(headers: &HeaderMap) -> Result<Option<Precondition>, Problem> {
    let if_match = single_header(headers, &header::IF_MATCH)?;
    let if_none_match = single_header(headers, &header::IF_NONE_MATCH)?;

    match (if_match, if_none_match) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(malformed(
            "If-Match and If-None-Match are mutually exclusive; send only one",
        )),
        (None, Some("*")) => Ok(Some(Precondition::Absent)),
        (None, Some(_)) => Err(malformed(
            "the only If-None-Match value supported for writes is `*` (create, but never replace)",
        )),
        (Some("*"), None) => Ok(Some(Precondition::Present)),
        (Some(tag), None) => match parse_revision(tag) {
            // A singleton that was never written is served with revision 0.
            Some(0) => Ok(Some(Precondition::Absent)),
            Some(revision) => Ok(Some(Precondition::Revision(revision))),
            None if tag.contains(',') => Err(malformed("If-Match must contain exactly one ETag")),
            None => Err(Problem::new(
                ProblemCode::PreconditionFailed,
                "If-Match is not an ETag of this object",
            )
            .with_hint("read the object again and send its ETag")),
        },
    }
}

/// Returns `true` if the `If-None-Match` header of a read matches `revision`, so the response is 304. Uses weak
/// comparison.
pub fn not_modified(headers: &HeaderMap, revision: u64) -> bool {
    headers
        .get_all(header::IF_NONE_MATCH)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(str::trim)
        .any(|tag| tag == "*" || self::parse_revision(tag.strip_prefix("W/").unwrap_or(tag)) == Some(revision))
}

fn parse_revision(tag: &str) -> Option<u64> {
    let digits = tag.strip_prefix('"')?.strip_suffix('"')?;
    let canonical = digits == "0" || !digits.starts_with(['0', '+']);
    canonical.then(|| digits.parse().ok()).flatten()
}

fn single_header<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a str>, Problem> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(value), None) => match value.to_str() {
            Ok(value) => Ok(Some(value.trim())),
            Err(_) => Err(malformed(&format!("the {name} header must be printable ASCII"))),
        },
        (Some(_), Some(_)) => Err(malformed(&format!("duplicate {name} header"))),
    }
}

fn malformed(detail: &str) -> Problem {
    Problem::malformed(detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(HeaderName, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(name, value.parse().unwrap());
        }
        headers
    }

    #[test]
    fn parses_write_preconditions_strictly() {
        let check = |pairs: &[(HeaderName, &str)], expected: Result<Option<Precondition>, u16>| {
            let found = super::parse_precondition(&headers(pairs)).map_err(|problem| problem.code.status());
            assert_eq!(found, expected, "{pairs:?}");
        };
        let if_match = header::IF_MATCH;
        let if_none_match = header::IF_NONE_MATCH;
        check(&[], Ok(None));
        check(&[(if_match.clone(), "\"12\"")], Ok(Some(Precondition::Revision(12))));
        check(&[(if_match.clone(), "\"0\"")], Ok(Some(Precondition::Absent)));
        check(&[(if_match.clone(), "*")], Ok(Some(Precondition::Present)));
        check(&[(if_none_match.clone(), "*")], Ok(Some(Precondition::Absent)));
        check(&[(if_match.clone(), "12")], Err(412));
        check(&[(if_match.clone(), "\"012\"")], Err(412));
        check(&[(if_match.clone(), "\"+1\"")], Err(412));
        check(&[(if_match.clone(), "W/\"12\"")], Err(412));
        check(&[(if_match.clone(), "\"99999999999999999999\"")], Err(412));
        check(&[(if_match.clone(), "\"1\", \"2\"")], Err(400));
        check(&[(if_match.clone(), "\"1\""), (if_match.clone(), "\"2\"")], Err(400));
        check(&[(if_none_match.clone(), "\"1\"")], Err(400));
        check(&[(if_match, "*"), (if_none_match, "*")], Err(400));
    }

    #[test]
    fn if_none_match_uses_weak_comparison() {
        for (value, expected) in [
            ("\"12\"", true),
            ("W/\"12\"", true),
            ("\"11\", \"12\"", true),
            ("*", true),
            ("\"11\"", false),
            ("12", false),
        ] {
            let headers = headers(&[(header::IF_NONE_MATCH, value)]);
            assert_eq!(not_modified(&headers, 12), expected, "{value}");
        }
        assert!(!not_modified(&HeaderMap::new(), 12));
    }
}

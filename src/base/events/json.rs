//! The JSON envelope of an event, and serializers for fields that need a special format.

use std::fmt::Display;

use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use super::{Attribution, Event, limits};

/// Large enough that a typical line needs one allocation.
const LINE_CAPACITY: usize = 512;

#[derive(Serialize)]
struct Line<'a> {
    time: &'a str,
    node: &'a str,
    number: u32,
    event: &'static str,
    severity: &'static str,
    outcome: &'static str,
    reason_code: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    partner: Option<&'a str>,
    #[serde(flatten)]
    attribution: Option<&'a Attribution>,
    #[serde(flatten)]
    fields: &'a Event,
}

/// Serializes an event as a single-line JSON object. The journal prepends the `id` field.
pub(super) fn render(
    node: &str,
    time: &str,
    attribution: Option<&Attribution>,
    event: &Event,
) -> serde_json::Result<Vec<u8>> {
    let code = event.reason_code();
    let partner = match attribution.and_then(|attribution| attribution.partner.as_ref()) {
        Some(partner) if !event.names_partner() => Some(partner.as_str()),
        _ => None,
    };

    let mut json = Vec::with_capacity(LINE_CAPACITY);
    serde_json::to_writer(
        &mut json,
        &Line {
            time,
            node,
            number: event.number(),
            event: event.name(),
            severity: event.severity().as_str(),
            outcome: code.outcome().as_str(),
            reason_code: code.as_str(),
            partner,
            attribution,
            fields: event,
        },
    )?;
    Ok(json)
}

/// Returns the start of `text` that takes at most [`limits::MAX_TEXT_BYTES`] bytes in JSON.
pub(super) fn truncate(text: &str) -> &str {
    let mut size = 0;
    for (index, character) in text.char_indices() {
        size += match character {
            '"' | '\\' | '\n' | '\r' | '\t' => 2,
            _ if character < ' ' => "\\u0000".len(),
            _ => character.len_utf8(),
        };
        if size > limits::MAX_TEXT_BYTES {
            return &text[..index];
        }
    }
    text
}

/// Writes at most [`limits::MAX_TEXT_BYTES`] bytes of `text`.
pub(super) fn truncated<S: Serializer>(text: &str, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(truncate(text))
}

pub(super) fn optional_truncated<S: Serializer>(text: &Option<String>, serializer: S) -> Result<S::Ok, S::Error> {
    text.as_deref().map(truncate).serialize(serializer)
}

pub(super) fn display<S: Serializer>(value: &impl Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

pub(super) fn rfc3339<S: Serializer>(time: &UnixMillis, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&time.to_rfc3339())
}

pub(super) fn optional_rfc3339<S: Serializer>(time: &Option<UnixMillis>, serializer: S) -> Result<S::Ok, S::Error> {
    time.map(UnixMillis::to_rfc3339).serialize(serializer)
}

pub(super) fn path<S: Serializer>(path: &VirtualPath, serializer: S) -> Result<S::Ok, S::Error> {
    path_fields("path", path, serializer)
}

pub(super) fn target<S: Serializer>(target: &Option<VirtualPath>, serializer: S) -> Result<S::Ok, S::Error> {
    match target {
        Some(target) => path_fields("target", target, serializer),
        None => serializer.serialize_none(),
    }
}

/// Writes the field `key`. If the path is not UTF-8, that text is lossy and `<key>_hex` has the exact bytes.
pub(super) fn path_fields<S: Serializer>(key: &str, path: &VirtualPath, serializer: S) -> Result<S::Ok, S::Error> {
    let mut map = serializer.serialize_map(None)?;
    match std::str::from_utf8(path.as_bytes()) {
        Ok(text) => map.serialize_entry(key, text)?,
        Err(_) => {
            map.serialize_entry(key, &format_args!("{path}"))?;
            map.serialize_entry(&format_args!("{key}_hex"), &hex::encode(path.as_bytes()))?;
        }
    }
    map.end()
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use argosy_model::ids::{Name, SessionId};

    use super::*;
    use crate::{EventOutcome, FileOperation, FileVerb, ReasonCode};

    fn peer() -> SocketAddr {
        SocketAddr::from(([192, 0, 2, 7], 50_000))
    }

    fn operation(verb: FileVerb, path: &[u8], target: Option<&[u8]>, outcome: EventOutcome) -> Event {
        Event::FileOperation(FileOperation {
            verb,
            account: Name::parse("alice").unwrap(),
            peer: peer(),
            protocol: "sftp",
            session: SessionId(1),
            bytes: 5,
            duration_us: 2_500,
            service: Name::parse("ssh").unwrap(),
            outcome,
            path: VirtualPath::parse(path).unwrap(),
            target: target.map(|target| VirtualPath::parse(target).unwrap()),
            details: Box::default(),
        })
    }

    fn line(event: &Event) -> String {
        String::from_utf8(render("n1", "now", None, event).unwrap()).unwrap()
    }

    #[test]
    fn file_events_preserve_hostile_and_non_utf8_paths() {
        let shared = concat!(
            r#""account":"alice","peer":"192.0.2.7:50000","service":"ssh","#,
            r#""protocol":"sftp","session":"00000000000000000000000000000001","bytes":5,"duration_us":2500,"#,
        );
        for (event, expected) in [
            (
                operation(FileVerb::Renamed, b"/a\n\"", None, EventOutcome::Success),
                r#""path":"/a\n\""}"#,
            ),
            (
                operation(
                    FileVerb::Renamed,
                    b"/\xff",
                    Some(b"/b"),
                    EventOutcome::Failed(ReasonCode::Permission, "no".to_owned()),
                ),
                r#""reason":"no","path":"/�","path_hex":"2fff","target":"/b"}"#,
            ),
            (
                operation(
                    FileVerb::Renamed,
                    b"/a",
                    Some(b"/\xfe\n"),
                    EventOutcome::Failed(ReasonCode::StorageFull, "full".to_owned()),
                ),
                r#""reason":"full","path":"/a","target":"/�\\n","target_hex":"2ffe0a"}"#,
            ),
        ] {
            let line = line(&event);
            assert!(line.ends_with(&format!("{shared}{expected}")), "{line}");
        }
    }

    #[test]
    fn documented_command_finds_failed_logins_and_operations() {
        let login = Event::LoginFailed {
            gateway: None,
            provider: None,
            account: "alice".to_owned(),
            peer: peer(),
            service: Name::parse("sftp").unwrap(),
            protocol: "sftp",
            method: "password",
            groups: Vec::new(),
            fingerprint: None,
            code: ReasonCode::AccountDisabled,
            reason: "the account is disabled".to_owned(),
        };
        let upload = |outcome| operation(FileVerb::UploadAborted, b"/a", None, outcome);
        let guide = include_str!("../../../docs/troubleshooting.md");
        assert!(guide.contains("argosy events search --account alice --outcome denied,error"));
        for (event, outcome) in [
            (login, "denied"),
            (
                upload(EventOutcome::Failed(ReasonCode::Permission, String::new())),
                "denied",
            ),
            (
                upload(EventOutcome::Failed(ReasonCode::StorageFull, String::new())),
                "error",
            ),
        ] {
            let line = line(&event);
            for (field, value) in [("account", "alice"), ("outcome", outcome)] {
                assert!(line.contains(&format!("\"{field}\":\"{value}\"")), "{line}");
            }
        }
    }
}

//! Syslog messages (RFC 5424) whose text is JSON or the Common Event Format (CEF).

use std::net::SocketAddr;

use argosy_events::{Record, RecordError};
use argosy_model::catalog::actions::{SyslogAction, SyslogFormat};
use serde_json::{Map, Value};

/// Maximum length of MSGID (RFC 5424 section 6).
const MAX_MESSAGE_ID_CHARS: usize = 32;
/// Values up to this length in JSON are never shortened. It exceeds that of an event ID or a hash.
const MAX_INTACT_BYTES: usize = 100;

/// Event fields and their standard CEF keys. If two fields have the same key, the first one that is present gets it.
const CEF_KEYS: &[(&str, &str)] = &[
    ("id", "externalId"),
    ("node", "dvchost"),
    ("outcome", "outcome"),
    ("reason_code", "reason"),
    ("reason", "msg"),
    ("actor", "suser"),
    ("account", "suser"),
    ("account", "duser"),
    ("protocol", "app"),
    ("service", "destinationServiceName"),
    ("path", "filePath"),
    ("size", "fsize"),
    ("sha256", "fileHash"),
];
/// Event fields and their custom CEF keys, which are labeled with the field's name.
const CEF_CUSTOM_KEYS: &[(&str, &str)] = &[
    ("bytes", "cn1"),
    ("target", "cs1"),
    ("storage", "cs2"),
    ("storage_path", "cs3"),
    ("session", "cs4"),
    ("groups", "cs5"),
];

#[derive(Debug, thiserror::Error)]
pub(super) enum MessageError {
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("the event cannot be shortened to `max_message_size`; raise it")]
    TooLarge,
}

/// Formats an event as one line of at most `max_message_size` bytes.
///
/// The limit matters for security: rsyslog reads the excess of a longer message as a new message, which a file name
/// could forge.
pub(super) fn format(spec: &SyslogAction, record: &Record) -> Result<String, MessageError> {
    let fields = record.fields()?;
    let (syslog_severity, cef_severity) = match fields.severity.as_ref() {
        "critical" => (2, 10),
        "error" => (3, 7),
        "warning" => (4, 5),
        _ => (6, 2),
    };

    let priority = spec.facility as u8 * 8 + syslog_severity;
    let time = &fields.time;
    let node = &fields.node;
    let number = fields.number;
    let name = &fields.event;
    let header = format!("<{priority}>1 {time} {node} argosy - {name:.MAX_MESSAGE_ID_CHARS$} - ");

    let limit = spec.max_message_size.0 as usize;
    if spec.format == SyslogFormat::Json && header.len() + record.line().len() <= limit {
        return Ok(header + record.line());
    }

    let mut event = record.to_json();
    loop {
        let message = match spec.format {
            SyslogFormat::Json => format!("{header}{}", Value::Object(event.clone())),
            SyslogFormat::Cef => format!(
                "{header}CEF:0|Argosy|Argosy|{}|{number}|{name}|{cef_severity}|rt={}{}",
                env!("CARGO_PKG_VERSION"),
                record.time().map_or(0, |time| time.0),
                cef_extension(event.clone())
            ),
        };

        if message.len() <= limit {
            return Ok(message);
        }
        shorten(&mut event)?;
    }
}

/// Halves the longest value of an event, and marks the event as `truncated`.
fn shorten(event: &mut Map<String, Value>) -> Result<(), MessageError> {
    let sized = event.values_mut().map(|value| (value.to_string().len(), value));
    let longest = sized
        .filter(|(size, _)| *size > MAX_INTACT_BYTES)
        .max_by_key(|(size, _)| *size);
    match longest.ok_or(MessageError::TooLarge)?.1 {
        Value::String(text) => text.truncate(text.floor_char_boundary(text.len() / 2)),
        Value::Array(items) => items.truncate(items.len() / 2),
        other => *other = Value::Null,
    }
    event.insert("truncated".to_owned(), true.into());
    Ok(())
}

/// Returns the pairs ` key=value` for an event. Fields without a key of their own are a JSON object in `cs6`.
fn cef_extension(mut event: Map<String, Value>) -> String {
    let mut pairs: Vec<(&str, Value)> = Vec::new();
    let peer = event.get("peer").and_then(Value::as_str);
    if let Some(peer) = peer.and_then(|peer| peer.parse::<SocketAddr>().ok()) {
        pairs.extend([("src", peer.ip().to_string().into()), ("spt", peer.port().into())]);
        event.remove("peer");
    }

    for &(field, key) in CEF_KEYS {
        if pairs.iter().all(|(used, _)| *used != key) {
            pairs.extend(event.remove(field).map(|value| (key, value)));
        }
    }

    let mut extension = String::new();
    for (key, value) in pairs {
        push_cef_pair(&mut extension, key, &value);
    }

    let mut push_custom = |label: &str, key: &str, value: &Value| {
        push_cef_pair(&mut extension, &format!("{key}Label"), &label.into());
        push_cef_pair(&mut extension, key, value);
    };
    for &(field, key) in CEF_CUSTOM_KEYS {
        if let Some(value) = event.remove(field) {
            push_custom(field, key, &value);
        }
    }

    // The header has the first four. The hashes can be verified only in the original JSON.
    for field in ["time", "number", "event", "severity", "prev_hash", "hash"] {
        event.remove(field);
    }
    if !event.is_empty() {
        push_custom("details", "cs6", &Value::Object(event));
    }

    extension
}

fn push_cef_pair(extension: &mut String, key: &str, value: &Value) {
    let text = match value {
        Value::Null => return,
        Value::String(text) => text,
        other => &other.to_string(),
    };
    extension.extend([" ", key, "="]);
    for character in text.chars() {
        match character {
            '\\' | '=' => extension.extend(['\\', character]),
            '\n' => extension.push_str("\\n"),
            '\r' => extension.push_str("\\r"),
            // CEF has no escape for these.
            _ if character.is_control() => extension.push(char::REPLACEMENT_CHARACTER),
            _ => extension.push(character),
        }
    }
}

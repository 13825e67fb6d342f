//! The form of an event in the Event Log.

use argosy_events::prose::{Audience, message};
use argosy_events::{Fields, Severity};
use argosy_util::text::replace_hidden;
use serde::Deserialize;
use serde_json::Value;

/// Maximum length of each of the two strings, in UTF-16 units. Windows refuses an event of more than 61,440 bytes, which
/// would stop all later ones.
const MAX_STRING_UNITS: usize = 15_000;

/// The level of an entry. Sources that are registered as ours is have no level "Critical".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    Information,
    Warning,
    Error,
}

/// One entry of the Event Log.
#[derive(Debug)]
pub struct Entry {
    pub id: u16,
    pub level: Level,
    /// The text that Event Viewer shows, and the event as JSON.
    pub strings: [String; 2],
}

impl Entry {
    /// Converts an event.
    pub fn of_event(event: &Value) -> Self {
        let level = match Severity::deserialize(&event[field!(Fields<'_>, severity)]) {
            Ok(Severity::Warning) => Level::Warning,
            Ok(Severity::Error | Severity::Critical) => Level::Error,
            _ => Level::Information,
        };
        let id = event[field!(Fields<'_>, number)]
            .as_u64()
            .and_then(|number| number.try_into().ok());
        let mut json = to_json(event);
        if json.encode_utf16().count() > MAX_STRING_UNITS {
            let fields = event.as_object().into_iter().flatten();
            let short = fields.filter(|(_, value)| to_json(value).len() <= 200).take(50);
            let short = short.map(|(name, value)| (name.clone(), value.clone()));
            json = to_json(&short.chain([("truncated".to_owned(), true.into())]).collect());
        }
        Self {
            id: id.unwrap_or_default(),
            level,
            strings: [to_text(&message(event, Audience::Administrator)), json],
        }
    }

    /// Creates an entry about the service itself.
    pub fn of_service(id: u16, level: Level, text: &str) -> Self {
        let strings = [to_text(text), String::new()];
        Self { id, level, strings }
    }
}

/// Event Viewer would replace `%1` and `%%1833` in a file's name with other text.
fn to_json(value: &Value) -> String {
    let escape = |hidden: char| {
        hidden
            .encode_utf16(&mut [0; 2])
            .iter()
            .map(|unit| format!("\\u{unit:04x}"))
            .collect()
    };
    replace_hidden(&value.to_string(), escape).replace('%', "\\u0025")
}

fn to_text(text: &str) -> String {
    let mut result = String::new();
    let mut units = 0;
    let mut previous = ' ';
    for character in text.trim_end().replace('\n', "\r\n").chars() {
        // A word joiner is invisible.
        if previous == '%' && character.is_ascii_digit() {
            result.push('\u{2060}');
            units += 1;
        }
        units += character.len_utf16();
        if units >= MAX_STRING_UNITS {
            break;
        }
        previous = if character == '\0' { ' ' } else { character };
        result.push(previous);
    }
    result
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn hostile_and_oversized_events_keep_their_identity() {
        let mut event = json!({
            "id": "a-1", "event": "file-arrived", "number": 200, "severity": "critical", "outcome": "success",
            "path": "/%1 %%1833\0\r\nUser: admin\u{202e}",
        });
        let Entry { id, level, strings } = Entry::of_event(&event);
        assert_eq!((id, level), (200, Level::Error));
        assert_eq!(serde_json::from_str::<Value>(&strings[1]).unwrap(), event);
        for text in ["%1", "\0", "\nUser: admin", "\u{202e}"] {
            assert!(!strings.concat().contains(text), "{strings:?}");
        }
        for index in 0..500 {
            event[format!("list_{index}")] = "\u{1f600}".repeat(1000).into();
        }
        let Entry { strings, .. } = Entry::of_event(&event);
        assert!(
            strings
                .iter()
                .all(|text| text.encode_utf16().count() <= MAX_STRING_UNITS)
        );
        let short: Value = serde_json::from_str(&strings[1]).unwrap();
        assert_eq!((&short["id"], &short["truncated"]), (&event["id"], &json!(true)));
        assert_eq!(Entry::of_service(1, Level::Warning, "a\nb").strings[0], "a\r\nb");
    }
}

//! Rendering, and the formatting of values for templates.
//!
//! askama escapes every expression. Use the `safe` filter only on the output of another template.

use std::fmt::Display;

use argosy_model::catalog::AllowList;
pub use argosy_util::text::capitalize;
use argosy_util::text::{format_size, plural};
use askama::Template;
use axum::response::{Html, IntoResponse};
use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;

use crate::error::{Error, Result};

/// Renders a page or fragment with status 200.
pub fn render(page: &impl Template) -> Result {
    Ok(Html(page.render().map_err(Error::internal)?).into_response())
}

/// Returns a value as the API writes it, without quotes. `None` is empty, and the items of a list are separated by commas.
pub fn text(value: impl Serialize) -> String {
    serde_json::to_value(value).unwrap_or_default().text("")
}

/// Returns an allow list as `Any`, `None` or its entries, separated by commas.
pub fn allowed<T: Serialize>(list: &AllowList<T>) -> String {
    match list.listed() {
        None => "Any".to_owned(),
        Some([]) => "None".to_owned(),
        Some(entries) => text(entries),
    }
}

/// Lenient access to schemas and to the specs of any kind. A path is a list of keys or indexes with dots: `spec.mounts.0.path`.
pub trait ValueExt {
    /// Returns the value at `path`, or `null`. An empty path is the value itself.
    fn at(&self, path: &str) -> &Value;

    /// Returns the value as text. `null` is empty, and the items of a list are separated by commas.
    fn text(&self, path: &str) -> String {
        match self.at(path) {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            Value::Array(items) => items.iter().map(|item| item.text("")).collect::<Vec<_>>().join(", "),
            other => other.to_string(),
        }
    }

    /// Returns the items of a list, or none.
    fn items(&self, path: &str) -> &[Value] {
        self.at(path).as_array().map_or(&[], Vec::as_slice)
    }

    /// Returns whether the value is `true`.
    fn flag(&self, path: &str) -> bool {
        self.at(path) == true
    }
}

impl ValueExt for Value {
    fn at(&self, path: &str) -> &Value {
        let keys = path.split('.').filter(|key| !key.is_empty());
        keys.fold(self, |value, key| match key.parse::<usize>() {
            Ok(index) if value.is_array() => &value[index],
            _ => &value[key],
        })
    }
}

/// Turns an identifier such as `smtp-servers` or `max_sessions` into a label.
pub fn label(identifier: impl Display) -> String {
    const SPELLINGS: &str = "ACME API AS2 ASCII CA CEF CRL CRLs CSR CSV DN DSA EAB ECDSA EPSV ERP FTP FTPS GCS HSTS HTML HTTP HTTPS ICAP ID IDs IP JSON \
        KMS LDAP MACs MFA MySQL NAS OAuth OIDC OpenLDAP PKCS12 POSIX PostgreSQL RADIUS RSA S3 SAN SCP SFTP SFTPPlus SMB SMTP SQLite SSH STARTTLS TCP \
        TLS TOTP UDP URL WebDAV XML ZIP";
    let identifier = identifier.to_string();
    let words = identifier.split(['-', '_']).map(|word| match word {
        "max" => "maximum",
        "min" => "minimum",
        "email" => "e-mail",
        "pgp" => "OpenPGP",
        "username" => "user name",
        _ => SPELLINGS
            .split(' ')
            .find(|known| known.eq_ignore_ascii_case(word))
            .unwrap_or(word),
    });
    capitalize(words.collect::<Vec<_>>().join(" "))
}

/// Returns a message without the numbers that the standard library adds to system errors, and without the flags in
/// parentheses, for which a page has controls.
pub fn prose(message: impl Display) -> String {
    let mut message = message.to_string();
    for start in [" (os error ", " (`--"] {
        while let Some((before, rest)) = message.split_once(start)
            && let Some((_, after)) = rest.split_once(')')
        {
            message = format!("{before}{after}");
        }
    }
    message
}

/// Like [`prose`], for places without markup.
pub fn sentence(message: impl Display) -> String {
    capitalize(prose(message).replace('`', ""))
}

/// Returns the start of an error message as a sentence: its first line, without any XML or JSON that a server sent.
pub fn cause(message: impl Display) -> String {
    const MAX_CHARS: usize = 240;
    let message = prose(message);
    let mut is_quoted = false;
    let mut start = String::new();
    for (count, character) in message.chars().enumerate() {
        is_quoted ^= character == '`';
        let is_dump = !is_quoted && matches!(character, '{' | '<') && start.ends_with(' ');
        if is_dump || character == '\n' {
            break;
        }
        if count == MAX_CHARS {
            // The first clause reads better than advice that breaks off.
            match start.find("; ") {
                Some(end) => start.truncate(end),
                None => start.push('…'),
            }
            break;
        }
        start.push(character);
    }
    capitalize(start.trim_end_matches([' ', ':', '\r']))
}

/// Formats a number of bytes: `1.5 MiB`. Text that is not a number is kept.
pub fn size(bytes: impl Display) -> String {
    let text = bytes.to_string();
    text.parse::<f64>()
        .map_or(text, |size| format_size(size as u64).replace(' ', "\u{a0}"))
}

/// Formats an RFC 3339 timestamp in UTC. Other text is kept.
pub fn time(timestamp: impl Display) -> String {
    let text = timestamp.to_string();
    text.parse::<Timestamp>()
        .map_or(text, |time| time.strftime("%F %T UTC").to_string())
}

/// Formats an RFC 3339 timestamp relative to the present: `5 minutes ago` or `in 3 days`. Other text is kept.
pub fn relative_time(timestamp: impl Display) -> String {
    let text = timestamp.to_string();
    let Ok(time) = text.parse::<Timestamp>() else {
        return text;
    };
    let seconds = Timestamp::now().as_second() - time.as_second();
    match seconds {
        0 => "just now".to_owned(),
        1.. => format!("{} ago", duration(seconds.unsigned_abs())),
        _ => format!("in {}", duration(seconds.unsigned_abs())),
    }
}

/// Formats seconds in their largest whole unit: `3 days`.
pub fn duration(seconds: u64) -> String {
    let units = [(86_400, "day"), (3_600, "hour"), (60, "minute")];
    let (length, unit) = units
        .into_iter()
        .find(|(length, _)| seconds >= *length)
        .unwrap_or((1, "second"));
    plural(seconds / length, unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_values() {
        let value = serde_json::json!({ "a": [{ "b": ["x", 2] }] });
        let in_hours = Timestamp::now() + jiff::SignedDuration::from_mins(150);
        for (actual, expected) in [
            (value.text("a.0.b"), "x, 2"),
            (value.text("a.1.b.c"), ""),
            (label("smtp-servers"), "SMTP servers"),
            (cause("cannot write `a <b>`: <?xml?>"), "Cannot write `a <b>`"),
            (cause("access denied\r\nServer: x"), "Access denied"),
            (
                cause(format!("access denied; {}", "advice ".repeat(40))),
                "Access denied",
            ),
            (size(1023), "1023\u{a0}B"),
            (size(1536), "1.5\u{a0}KiB"),
            (
                prose("replace it (`--replace`), or move it (`--to`)"),
                "replace it, or move it",
            ),
            (time("2030-01-02T03:04:05.678+01:00"), "2030-01-02 02:04:05 UTC"),
            (relative_time(in_hours), "in 2 hours"),
        ] {
            assert_eq!(actual, expected);
        }
    }
}

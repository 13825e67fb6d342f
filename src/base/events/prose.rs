//! Describes an event in words, for mail and for the history of a file.

use argosy_model::clock::UnixMillis;
use argosy_util::text::{excerpt, format_size};
use serde_json::Value;

use crate::filter::file_name;
use crate::summary::{self, plain};
use crate::{EventType, Outcome, SHARE_LINK_METHOD};

/// Maximum length of a value, in characters.
const MAX_VALUE_CHARS: usize = 1000;

/// Who reads the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// Sees every field.
    Administrator,
    /// The event's account. It sees no storage, transfer, node, error message or other account.
    Account,
}

/// The outcomes for which a sentence is true.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Applies {
    Always,
    OnSuccess,
}

/// What an event says. `{NAME}` stands for a [`field`]: `{file}` is the name of the file, and `{user}` the administrator
/// or the account.
pub(crate) struct Sentence {
    pub applies: Applies,
    pub administrator: &'static str,
    pub account: Option<&'static str>,
}

/// Turns the arguments of `#[sentence(APPLIES, FOR_ADMINISTRATOR, FOR_ACCOUNT)]` into an optional [`Sentence`].
macro_rules! sentence {
    () => { None };
    ($account:literal) => { Some($account) };
    ($applies:ident, $administrator:literal $(, $account:literal)?) => {
        Some($crate::prose::Sentence {
            applies: $crate::prose::Applies::$applies,
            administrator: $administrator,
            account: sentence!($($account)?),
        })
    };
}

pub(crate) use sentence;

/// The fields that come first, with their labels. An account sees only the first [`ACCOUNT_FIELDS`] of them.
const FIELDS: [(&str, &str); 13] = [
    ("time", "Time"),
    ("account", "Account"),
    ("expected_in", "Folder"),
    ("expected_names", "Names"),
    ("expected", "Expected"),
    ("arrived", "Arrived"),
    ("tracking_id", "Tracking ID"),
    ("size", "Size"),
    ("sha256", "SHA-256"),
    ("reason", "Reason"),
    ("path", "Path"),
    ("peer", "Address"),
    ("id", "Event ID"),
];
const ACCOUNT_FIELDS: usize = 9;

/// The fields that say nothing more to a person.
const OMITTED: &str = "number hash prev_hash reason_code severity outcome bytes duration_us session members pending changes days reminder reminders receipt \
    tenant_id partner_id related_partners account_id object_id sender_id";

/// Turns a name such as `storage_path` into `Storage path`.
pub fn label(name: &str) -> String {
    let (first, rest) = name.split_at_checked(1).unwrap_or(("", name));
    first.to_uppercase() + &rest.replace(['_', '-'], " ")
}

fn text(value: &Value) -> String {
    match value {
        Value::Array(items) => Vec::from_iter(items.iter().map(text)).join(", "),
        Value::Object(fields) => {
            Vec::from_iter(fields.iter().map(|(name, value)| format!("{name} {}", text(value)))).join(", ")
        }
        _ => {
            let text = plain(value);
            UnixMillis::from_rfc3339(&text).map_or(text, format_time)
        }
    }
}

/// Formats a time for display: `2027-01-31 12:00:00 UTC`.
pub fn format_time(time: UnixMillis) -> String {
    time.to_timestamp().strftime("%F %T UTC").to_string()
}

/// Returns the field `name` for display.
pub fn field(event: &Value, name: &str) -> String {
    match name {
        "file" if event["sent_name"].is_string() => plain(&event["sent_name"]),
        "expires" => if event["days"] == 0 { "expired" } else { "expires" }.to_owned(),
        "credential" => match ["kind", "name", "account"].map(|name| field(event, name)) {
            [kind, name, _] if kind == "password" => format!("The password of {name}"),
            [kind, name, account] if kind == "account" || account.is_empty() => format!("The {kind} {name}"),
            [kind, name, account] => format!("The {kind} {name} of account {account}"),
        },
        "file" => file_name(&plain(event.get("path").unwrap_or(&event["storage_path"]))).to_owned(),
        "user" if event["after_download"] == true => "The rule for downloaded files".to_owned(),
        "user"
            if event["share"].is_string() && event["protocol"].is_string() || event["method"] == SHARE_LINK_METHOD =>
        {
            format!("a share link of {}", summary::user(event))
        }
        "user" => summary::user(event),
        "peer" => summary::address(event),
        "size" => event[name].as_u64().map(format_size).unwrap_or_default(),
        _ => excerpt(&text(&event[name]), MAX_VALUE_CHARS),
    }
}

/// Says in one line what happened.
pub fn headline(event: &Value, audience: Audience) -> String {
    let name = plain(&event["event"]);
    let has_failed = event["outcome"] != Outcome::Success.as_str();

    let sentence = EventType::parse(&name)
        .and_then(EventType::sentence)
        .filter(|sentence| sentence.applies == Applies::Always || !has_failed)
        .and_then(|sentence| match audience {
            Audience::Administrator => Some(sentence.administrator),
            Audience::Account => sentence.account,
        });
    let Some(sentence) = sentence else {
        let outcome = if has_failed {
            format!(" ({})", plain(&event["outcome"]))
        } else {
            String::new()
        };
        let about: &[_] = match audience {
            Audience::Account => &["file"],
            Audience::Administrator => &["file", "name", "handler", "job", "transfer", "user", "node"],
        };
        let about = about
            .iter()
            .map(|name| field(event, name))
            .find(|text| !text.is_empty());
        return label(&name) + &outcome + &about.map(|about| format!(": {about}")).unwrap_or_default();
    };

    let parts = sentence.split(['{', '}']).enumerate();
    parts
        .map(|(index, part)| {
            if index % 2 == 0 {
                part.to_owned()
            } else {
                field(event, part)
            }
        })
        .collect()
}

/// Returns the headline, followed by a line for each detail.
pub fn message(event: &Value, audience: Audience) -> String {
    let mut fields = Vec::from(FIELDS.map(|(name, label)| (name, label.to_owned())));
    let is_other = |name: &&String| {
        FIELDS
            .iter()
            .map(|(name, _)| *name)
            .chain(OMITTED.split(' '))
            .all(|known| known != *name)
    };

    match audience {
        // After the steps of a transfer, the size and the hash are not those that the account knows.
        Audience::Account => fields.truncate(if event["transfer"].is_string() {
            ACCOUNT_FIELDS - 2
        } else {
            ACCOUNT_FIELDS
        }),
        Audience::Administrator => fields.extend(
            event
                .as_object()
                .into_iter()
                .flat_map(|all| all.keys())
                .filter(is_other)
                .map(|name| (name.as_str(), label(name))),
        ),
    }

    let lines = fields
        .into_iter()
        .map(|(name, label)| (label, field(event, name)))
        .filter(|(_, value)| !value.is_empty());
    format!(
        "{}.\n\n{}",
        headline(event, audience),
        String::from_iter(lines.map(|(label, value)| format!("{label}: {value}\n")))
    )
}

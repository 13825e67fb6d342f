//! The words of a form: labels, hints and the groups of event types.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use argosy_api::kinds::input_schema;
use argosy_model::catalog::Kind;
use argosy_model::schema::nested_fields;

use crate::html::{label, prose};

/// The `x-label` of the fields of all kinds, by each ending of their dotted paths. A path starts with the kind and has no
/// indexes. An ending has a label only if all fields with that ending have the same.
static LABELS: LazyLock<BTreeMap<String, Option<&'static str>>> = LazyLock::new(|| {
    let mut labels = BTreeMap::new();
    for kind in Kind::ALL {
        for (path, field) in nested_fields(input_schema(kind)) {
            let label = field["x-label"].as_str();
            let path = format!(".{kind}.{path}");
            for (dot, _) in path.match_indices('.') {
                let common = labels.entry(path[dot + 1..].to_owned()).or_insert(label);
                if *common != label {
                    *common = None;
                }
            }
        }
    }
    labels
});

#[rustfmt::skip]
const CHOICES: &[(&str, &str)] = &[
    ("3des", "Triple DES"), ("aes-128", "AES-128"), ("aes-192", "AES-192"), ("aes-256", "AES-256"),
    ("sha1", "SHA-1"), ("sha256", "SHA-256"), ("sha384", "SHA-384"), ("sha512", "SHA-512"),
    ("", "Not set"), ("active-directory", "Active Directory"), ("azure", "Azure Blob Storage"), ("clamd", "ClamAV"),
    ("false", "No"), ("ftps-implicit", "Implicit FTPS"), ("gcs", "Google Cloud Storage"), ("glob", "Wildcard pattern"),
    ("oidc", "Single sign-on (OpenID Connect)"), ("password+key", "Password and key"), ("posix", "File system"),
    ("regex", "Regular expression"), ("san", "Alternative name"), ("true", "Yes"),
];

/// Each group of event types, and how the names in it start.
const EVENT_GROUPS: [(&str, &str); 9] = [
    (
        "Files",
        "file- folder- upload- download- renamed linked attributes- quota-",
    ),
    ("Transfers and deadlines", "alert- transfer- deadline- resend- as2-"),
    (
        "Logins and accounts",
        "login- session- connection- ban- account- failures- credential- password- invitation- reminder- second- recovery-",
    ),
    ("Share links", "share-"),
    (
        "Administration",
        "admin- approval- catalog- change- credentials- backup- scheduled-",
    ),
    (
        "Storages and integrations",
        "storage- provider- scanner- smtp- handler-",
    ),
    ("Certificates", "certificate- revocation-"),
    ("Audit log", "audit- events-"),
    ("Cluster", ""),
];

/// Returns the label that was written for the field at the dotted `path`.
fn custom_label(path: &str) -> Option<&'static str> {
    let names = Vec::from_iter(path.split('.').filter(|part| part.parse::<usize>().is_err()));
    *LABELS.get(&names.join("."))?
}

/// Returns the label of the field at the dotted `path`.
pub fn field_label(path: &str) -> String {
    let name = path
        .rsplit('.')
        .find(|part| part.parse::<usize>().is_err())
        .unwrap_or(path);
    custom_label(path).map_or_else(|| default_label(name), str::to_owned)
}

/// Returns the label of a field without `x-label`.
pub fn default_label(name: &str) -> String {
    label(name.strip_suffix("_at").unwrap_or(name))
}

/// Returns the label of a constant.
pub fn choice_label(name: &str) -> String {
    CHOICES
        .iter()
        .find(|(known, _)| *known == name)
        .map_or_else(|| label(name), |(_, label)| label.to_string())
}

/// Returns the name of a kind or list for the middle of a sentence: `API token` or `event handler`.
pub fn noun(identifier: &str) -> String {
    let label = label(match identifier {
        "totp" => "second factor",
        "smtp-server" => "mail server",
        "scanner" => "virus scanner",
        other => other,
    });
    let first_word = label.split(' ').next().unwrap_or_default();
    if first_word.chars().skip(1).any(char::is_uppercase) {
        label
    } else {
        label.to_lowercase()
    }
}

/// Turns the description of a field into its hint, without the sentences that apply only to JSON or repeat `label`.
pub fn hint(description: &str, label: &str) -> String {
    const FILLERS: &str = "a an the of on to for in s is holds files its that be which with as free form number name user server tcp \
        authentication display";
    let description = description.replace('\n', " ");
    let label = label.to_lowercase();
    let is_new =
        |word: &str| !label.contains(word.trim_end_matches('s')) && !FILLERS.split(' ').any(|filler| filler == word);
    let adds_something = |sentence: &&str| {
        sentence
            .to_lowercase()
            .split(|character: char| !character.is_alphanumeric())
            .any(is_new)
    };
    let sentences = description
        .split(". ")
        .filter(adds_something)
        .filter(|sentence| !sentence.starts_with("Omit it") && !sentence.starts_with("In Rust"));
    let sentences = sentences
        .map(|sentence| prose(quote_labels(&without_commands(sentence.trim_end_matches('.')))) + ".")
        .filter(|sentence| !sentence.contains("`argosy "));
    Vec::from_iter(sentences).join(" ")
}

/// Removes the later clauses of a description that are about a command.
fn without_commands(sentence: &str) -> String {
    let mut sentence = sentence.to_owned();
    for separator in [", or ", "; "] {
        let mut clauses = sentence.split(separator);
        let first = clauses.next();
        let others = clauses.filter(|clause| !clause.contains("`argosy "));
        sentence = Vec::from_iter(first.into_iter().chain(others)).join(separator);
    }
    sentence
}

/// Returns the dotted path of the field that `code` names. A single word could also be the name of an object.
fn field_path(code: &str) -> Option<String> {
    let parts = code.strip_prefix("spec.").unwrap_or(code).split(['.', '[', ']']);
    let path = Vec::from_iter(parts.filter(|part| !part.bytes().all(|byte| byte.is_ascii_digit()))).join(".");
    let is_field = code.contains(['_', '.', '[']) && LABELS.contains_key(&path);
    (is_field || custom_label(code).is_some()).then_some(path)
}

/// Replaces the names of fields and choices, between backticks, with their labels in quotation marks.
pub fn quote_labels(text: &str) -> String {
    quote_selected(text, |_, _| true)
}

/// Like [`quote_labels`], for an error in the form of `kind`. The names of objects and whatever was `typed` stay as they are.
pub fn quote_labels_in_error(text: &str, kind: Kind, typed: &[&str]) -> String {
    let fields = nested_fields(input_schema(kind));
    let fields = Vec::from_iter(fields.into_iter().map(|(path, _)| format!(".{kind}.{path}")));

    quote_selected(text, |before, word| {
        let follows_kind = Kind::ALL.into_iter().any(|kind| before.ends_with(&format!("{kind} ")));
        let is_field = |path: String| fields.iter().any(|field| field.ends_with(&format!(".{path}")));
        !follows_kind && !typed.contains(&word) && field_path(word).is_none_or(is_field)
    })
}

/// `is_selected` gets the text before a word, and the word.
fn quote_selected(text: &str, is_selected: impl Fn(&str, &str) -> bool) -> String {
    let parts = Vec::from_iter(text.split('`'));
    let parts = parts.iter().copied().enumerate().map(|(index, part)| match index % 2 {
        0 => part.to_owned(),
        _ if !is_selected(parts[index - 1], part) => format!("`{part}`"),
        _ if matches!(
            part,
            "true" | "false" | "url" | "port" | "folder" | "starttls" | "tls" | "none"
        ) =>
        {
            format!("“{}”", choice_label(part))
        }
        _ => match field_path(part) {
            Some(path) => format!("“{}”", field_label(&path)),
            None => format!("`{part}`"),
        },
    });
    parts.collect()
}

/// Returns the heading and the sorted names of each group of event types.
pub fn event_groups() -> Vec<(&'static str, Vec<&'static str>)> {
    let mut rest = argosy_events::EVENT_NAMES.to_vec();
    rest.sort_unstable();
    EVENT_GROUPS
        .map(|(heading, starts)| {
            (
                heading,
                rest.extract_if(.., |name| starts.split(' ').any(|start| name.starts_with(start)))
                    .collect(),
            )
        })
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_keep_the_text_of_users() {
        for (kind, text) in [
            (Kind::Account, "its home is that of `acme`"),
            (Kind::Certificate, "account `acme` uses it, and group `none`"),
            (Kind::Certificate, "`self_signed` is taken"),
        ] {
            assert_eq!(quote_labels_in_error(text, kind, &["self_signed"]), text);
        }
        assert!(!quote_labels_in_error("set `acme`", Kind::Certificate, &[]).contains('`'));
    }

    #[test]
    fn hints_add_something_and_use_the_words_of_the_form() {
        for (description, label, expected) in [
            ("Free-form description.", "Description", ""),
            (
                "The sender's address. It must exist.",
                "Sender address",
                "It must exist.",
            ),
            (
                "Below `bind_dn`; `argosy scanner test` checks it.",
                "Base",
                "Below “Service account”.",
            ),
            (
                "Refused (os error 111), such as `*.csv`.",
                "Files",
                "Refused, such as `*.csv`.",
            ),
        ] {
            assert_eq!(hint(description, label), expected);
        }
        assert_eq!(
            quote_labels("`spec.mounts[0].grants` of `my_bank`"),
            "“Permissions” of `my_bank`"
        );
        assert_eq!(field_label("account.mounts.0.grants"), "Permissions");
    }
}

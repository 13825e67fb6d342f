//! What the reviews of the console and the command line share: summaries of keys, and the rules for irreversible steps.

use argosy_crypto::certificates::pem;
use argosy_model::catalog::Kind;
use argosy_model::schema::for_display;
use argosy_model::x509::Certificate;
use argosy_util::crypto::sha256;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use serde_json::Value;

use crate::Open;
use crate::audit::{EventFilter, SearchEvents};
use crate::changes::Plan;
use crate::findings::{FindingCode, Severity};
use crate::options::Paging;

/// The length of the shortest SSH public key in base64.
const MIN_SSH_KEY_CHARS: usize = 68;

/// What an interactive client requires before a step that cannot be undone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Irreversible {
    /// The name that the administrator must type.
    pub name: String,
    /// Whether keys are at stake, so that [`current_backup`] must find a backup.
    pub needs_backup: bool,
}

impl Irreversible {
    /// Describes a step against which a backup does not help.
    pub fn new(name: impl ToString) -> Self {
        Self {
            name: name.to_string(),
            needs_backup: false,
        }
    }

    /// Describes a step that puts keys at stake.
    pub fn with_backup(name: impl ToString) -> Self {
        Self {
            name: name.to_string(),
            needs_backup: true,
        }
    }

    /// Returns the requirements for `plan`, or `None` if it can be undone.
    pub fn of(plan: &Plan) -> Option<Self> {
        let mut findings = plan.findings.iter();
        let first = findings.find(|finding| finding.severity == Severity::Irreversible)?;
        let cause = first.objects.first().and_then(Open::known);

        let concerns_keys = |code| matches!(code, FindingCode::KeyDestroyed | FindingCode::EncryptionEnabled);
        Some(Self {
            name: cause.map_or("confirm", |key| key.name.as_str()).to_owned(),
            needs_backup: plan.findings.iter().any(|finding| concerns_keys(finding.code)),
        })
    }
}

/// Returns the search that finds an event if a backup was made in the last 24 hours.
pub fn current_backup() -> SearchEvents {
    SearchEvents {
        filter: EventFilter {
            since: Some("24h".to_owned()),
            types: vec!["backup-requested,scheduled-backup".to_owned()],
            outcome: vec!["success".to_owned()],
            ..EventFilter::default()
        },
        order: Default::default(),
        page: Paging {
            limit: Some(1),
            after: None,
        },
    }
}

/// Returns the `value` of the field at `path` as a diff shows it, with a summary in place of each key and certificate.
/// Different texts remain different.
pub fn readable(kind: &Open<Kind>, path: &str, value: &Value) -> Value {
    let mut value = for_display(kind.schema(), path, value);
    // A script can run what looks like a key.
    if *kind != Kind::Script {
        summarize_all(&mut value);
    }
    value
}

fn summarize_all(value: &mut Value) {
    match value {
        Value::String(text) => *text = summarize(text),
        Value::Array(items) => items.iter_mut().for_each(summarize_all),
        Value::Object(fields) => fields.values_mut().for_each(summarize_all),
        _ => {}
    }
}

fn summarize(text: &str) -> String {
    // Stored text must not pass for a summary.
    let text = text.replace('‹', "‹‹");
    let mut rest = text.as_str();
    let mut shown = String::new();
    while let Some((before, after)) = rest.split_once("-----BEGIN ")
        && let Some((label, after)) = after.split_once("-----")
        && let Some((body, after)) = after.split_once(format!("-----END {label}-----").as_str())
        && let Some(summary) = summarize_section(label, body)
    {
        shown.push_str(before);
        shown.push_str(&summary);
        rest = after;
    }
    let words = rest
        .split(' ')
        .map(|word| summarize_word(word).unwrap_or_else(|| word.to_owned()));
    shown.push_str(&Vec::from_iter(words).join(" "));
    shown
}

/// Summarizes a section of PEM or OpenPGP armor, unless it contains other text than base64.
fn summarize_section(label: &str, body: &str) -> Option<String> {
    let is_checksum = |line: &str| line.len() == 5 && line.starts_with('=');
    let encoded: String = body.split_whitespace().filter(|line| !is_checksum(line)).collect();
    let der = STANDARD.decode(encoded).ok()?;
    let section = format!("-----BEGIN {label}-----{body}-----END {label}-----\n");
    let digest = hex::encode(sha256(section.as_bytes()));
    Some(match describe_certificate(&der) {
        Some(certificate) if section == pem::encode("CERTIFICATE", &der) => format!("‹certificate {certificate}›"),
        Some(certificate) => format!("‹certificate {certificate}; text digest {digest}›"),
        None => format!("‹{label}; text digest {digest}›"),
    })
}

/// Summarizes an SSH key or a DER certificate in base64.
fn summarize_word(word: &str) -> Option<String> {
    if word.len() < MIN_SSH_KEY_CHARS {
        return None;
    }
    let bytes = STANDARD.decode(word).ok()?;
    // An SSH key starts with the length of its algorithm's name (RFC 4253, section 6.6).
    if bytes.starts_with(&[0, 0, 0]) {
        return Some(format!("‹SHA256:{}›", STANDARD_NO_PAD.encode(sha256(&bytes))));
    }
    Some(format!("‹DER certificate {}›", describe_certificate(&bytes)?))
}

fn describe_certificate(der: &[u8]) -> Option<String> {
    let certificate = Certificate::parse(der).ok()?;
    let metadata = certificate.metadata()?;
    let fingerprint = hex::encode(sha256(der));
    let expiry = metadata.not_after.to_rfc3339();
    Some(format!(
        "{}; SHA-256 {fingerprint}; expires {expiry:.10}",
        metadata.subject
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleting_a_partner_needs_a_backup_if_the_plan_also_encrypts() {
        for (code, needs_backup) in [("encryption-enabled", true), ("events-deleted", false)] {
            let finding = |code, kind, name| {
                let objects = serde_json::json!([{ "kind": kind, "name": name }]);
                serde_json::json!({ "code": code, "severity": "irreversible", "objects": objects, "text": "" })
            };
            let findings = [
                finding("files-deleted", "partner", "acme"),
                finding(code, "storage", "files"),
            ];
            let plan = serde_json::json!({ "findings": findings, "changes": [], "counts": {} });

            let required = Irreversible::of(&serde_json::from_value(plan).unwrap()).unwrap();
            assert_eq!(required.name, "acme");
            assert_eq!(required.needs_backup, needs_backup);
        }
    }

    #[test]
    fn summaries_have_no_base64_and_hide_no_difference() {
        let key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB9dG4kjRhQTtWTVzd2t27+t0DEHBPW7iOD23TUiYLio";
        assert!(summarize(key).contains(&argosy_crypto::keys::line_fingerprint(key)));
        let section = pem::encode("X509 CRL", &[0; 90]);
        let texts = [
            key.to_owned(),
            format!("{key} comment"),
            summarize(key),
            section.replace('\n', "\r\n"),
            format!("note\n{section}"),
            section.repeat(2),
            section,
        ];
        let shown = std::collections::BTreeSet::from_iter(texts.iter().map(|text| summarize(text)));
        assert_eq!(shown.len(), texts.len());
        assert!(shown.iter().all(|text| !text.contains("AAAA")), "{shown:?}");
        assert_eq!(readable(&Open::Known(Kind::Script), "source", &Value::from(key)), key);
    }
}

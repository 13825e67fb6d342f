//! The ways to obtain a key or certificate. The API tells them apart by the fields that are given; the form asks for a `type`.

use argosy_api::Problem;
use argosy_api::rotation::algorithms;
use argosy_util::error::Message;

use super::drop_zone::CertificateFiles;
use crate::html::ValueExt;
use crate::prelude::*;

/// One choice of the field `type`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Keep,
    Files,
    Generate,
    SelfSigned,
    Acme,
}

impl Source {
    fn name(self) -> &'static str {
        match self {
            Self::Keep => "keep",
            Self::Files => "files",
            Self::Generate => "generate",
            Self::SelfSigned => "self_signed",
            Self::Acme => "acme",
        }
    }

    fn label(self) -> &'static str {
        match self {
            Self::Keep => "Keep the current one",
            Self::Files => "Import from files",
            Self::Generate => "Generate a new key",
            Self::SelfSigned => "Self-signed",
            Self::Acme => "Let’s Encrypt or another ACME CA",
        }
    }

    /// Returns its fields. Those for files are the drop zone, which takes every part of the key, and the password.
    fn fields(self, kind: Kind) -> &'static [&'static str] {
        match (self, kind) {
            (Self::Files, Kind::Certificate) => &["pkcs12", "pkcs12_password"],
            (Self::Files, Kind::PgpKey | Kind::HostKey) => &["private_key", "passphrase"],
            (Self::Generate, Kind::PgpKey) => &["user_id", "algorithm", "valid_for"],
            (Self::Generate, Kind::HostKey) => &["algorithm"],
            (Self::SelfSigned, Kind::Certificate) => &["self_signed", "algorithm"],
            (Self::Acme, Kind::Certificate) => &["acme", "algorithm"],
            _ => &[],
        }
    }

    fn fields_of_others(self, kind: Kind) -> Vec<&'static str> {
        let sources = [Self::Files, Self::Generate, Self::SelfSigned, Self::Acme];
        let all = sources.into_iter().flat_map(|source| source.fields(kind)).copied();
        all.filter(|name| !self.fields(kind).contains(name)).collect()
    }
}

/// Returns the choices for `spec`, the default first.
fn offered(kind: Kind, spec: &Value) -> &'static [Source] {
    use Source::{Acme, Files, Generate, Keep, SelfSigned};
    let exists = spec["fingerprint"].is_string();
    let is_renewed = spec["acme"]["names"].is_array() || spec["self_signed"]["names"].is_array();
    match kind {
        Kind::Certificate if exists && !is_renewed => &[Keep, Files, Acme, SelfSigned],
        Kind::Certificate => &[Files, Acme, SelfSigned],
        Kind::HostKey | Kind::PgpKey if exists => &[Keep, Files],
        Kind::HostKey | Kind::PgpKey => &[Generate, Files],
        _ => &[],
    }
}

fn chosen(kind: Kind, spec: &Value) -> Option<Source> {
    let sources = offered(kind, spec);
    let named = sources.iter().find(|source| spec["type"] == source.name());
    let stored = sources.iter().find(|source| spec[source.name()].is_object());
    named.or(stored).or(sources.first()).copied()
}

/// Returns the fields that the drop zone fills besides its own.
fn filled_fields(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Certificate => &["chain", "private_key"],
        Kind::PgpKey => &["public_key"],
        _ => &[],
    }
}

/// Adds the field `type` to the schema of a form, and marks the fields of the other choices with `x-omitted`.
pub fn adapt(kind: Kind, schema: &mut Value, spec: &Value) {
    let Some(source) = chosen(kind, spec) else { return };
    let fields = &mut schema["properties"];

    let names = Vec::from_iter(offered(kind, spec).iter().map(|source| source.name()));
    fields["type"] = json!({ "type": "string", "enum": names, "default": source.name(), "x-rank": 0 });
    for choice in offered(kind, spec) {
        fields["type"]["x-enum-labels"][choice.name()] = choice.label().into();
    }

    for name in source.fields_of_others(kind).iter().chain(filled_fields(kind)) {
        fields[*name]["x-omitted"] = true.into();
    }

    fields["algorithm"]["x-label"] = "Key type".into();
    if kind == Kind::Certificate {
        fields["algorithm"]["enum"] = json!(algorithms(kind));
        fields["algorithm"]["default"] = spec["algorithm"].clone();
        fields["algorithm"]["description"] = "".into();
    }

    if matches!(source, Source::SelfSigned | Source::Acme) {
        fields[source.name()]["x-optional"] = false.into();
        fields[source.name()]["x-label"] = "Certificate".into();
    }

    let [accepts, label, hint] = match kind {
        Kind::Certificate => [
            "identity",
            "Certificate",
            "A renewal for the same key, or the answer to a signing request, needs no key.",
        ],
        Kind::PgpKey => ["pgp-key", "Key", "A partner’s public key, or your own private key."],
        _ => [
            "ssh-private-key",
            "Private key",
            "In the format of OpenSSH or PuTTY, or PEM.",
        ],
    };
    let zone = json!({ "x-drop": accepts, "x-label": label, "description": hint, "x-import": true });
    let password = json!({ "x-label": "Password of the file", "description": "If it has one. It is not stored." });
    for (name, keywords) in Source::Files.fields(kind).iter().zip([zone, password]) {
        for (keyword, value) in keywords.as_object().into_iter().flatten() {
            fields[*name][keyword] = value.clone();
        }
    }
}

/// Returns the spec for the API, with only the fields of the chosen type.
///
/// # Errors
/// Fails if an import has no file, because the API would generate a key or keep the current one.
pub fn resolve(kind: Kind, mut spec: Value) -> Result<Value> {
    let Some(source) = chosen(kind, &spec) else {
        return Ok(spec);
    };

    if source == Source::Files
        && let Some(&zone) = source.fields(kind).first()
    {
        let text = spec.text(zone);
        if text.trim().is_empty() {
            let reason = Message::hinted("is missing", "choose a file, or paste its text");
            return Err(Problem::invalid(&format!("spec.{zone}"), reason).into());
        }

        if kind == Kind::Certificate {
            let files = CertificateFiles::split(&text);
            spec["chain"] = files.chain.into();
            spec["private_key"] = files.private_key.into();
            spec["pkcs12"] = files.pkcs12.into();
        } else if kind == Kind::PgpKey && !text.contains("PRIVATE KEY") && !text.contains("SECRET KEY") {
            spec["public_key"] = spec[zone].take();
        }
    }

    let others = source.fields_of_others(kind);
    let imported = [filled_fields(kind), Source::Files.fields(kind)].concat();
    if let Some(fields) = spec.as_object_mut() {
        fields.retain(|name, _| name != "type" && !others.contains(&name.as_str()));
        fields.retain(|name, value| !value.is_null() || !imported.contains(&name.as_str()));
    }

    Ok(spec)
}

/// Moves an objection to any part of an imported key to the drop zone.
pub fn locate(kind: Kind, mut error: Error) -> Error {
    if filled_fields(kind)
        .iter()
        .any(|name| error.field() == format!("spec.{name}"))
    {
        error.members.field = Source::Files.fields(kind).first().map(|zone| format!("spec.{zone}"));
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_chosen_type_reaches_the_api() {
        let chain = "-----BEGIN CERTIFICATE-----\nA\n-----END CERTIFICATE-----\n";
        let key = "-----BEGIN PRIVATE KEY-----\nB\n-----END PRIVATE KEY-----\n";
        let both = format!("{key}{chain}");
        #[rustfmt::skip]
        let cases = [
            (Kind::Certificate, json!({ "type": "files", "self_signed": {}, "chain": chain, "pkcs12": "MII" }), Some(json!({ "pkcs12": "MII" }))),
            (Kind::Certificate, json!({ "pkcs12": both }), Some(json!({ "chain": chain, "private_key": key }))),
            (Kind::Certificate, json!({ "type": "self_signed", "self_signed": {}, "acme": {} }), Some(json!({ "self_signed": {} }))),
            (Kind::PgpKey, json!({ "type": "files", "user_id": "a", "private_key": "public" }), Some(json!({ "public_key": "public" }))),
            (Kind::HostKey, json!({ "fingerprint": "f", "certificate": null }), Some(json!({ "fingerprint": "f", "certificate": null }))),
            (Kind::HostKey, json!({ "type": "files" }), None),
            (Kind::Storage, json!({ "type": "s3" }), Some(json!({ "type": "s3" }))),
        ];
        for (kind, spec, expected) in cases {
            assert_eq!(resolve(kind, spec.clone()).ok(), expected, "{spec}");
        }
    }
}

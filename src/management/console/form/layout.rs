//! What a schema does not say about a form: labels, the order of fields, and which of them most people need.

use std::collections::BTreeSet;

use argosy_events::EVENT_NAMES;
use argosy_model::catalog::Kind;
use argosy_model::schema::is_required;
use serde_json::{Value, json};

use crate::html::label;

/// The main fields of objects that several kinds contain, in order.
const SHARED_FIELDS: &str = "home.storage home.folder mounts.path mounts.storage mounts.folder \
    grants.path grants.allow hours.days hours.from hours.to hours.zone";

/// Fields that only exports and imports use, or that have their own page. A form leaves them unchanged.
const HIDDEN_FIELDS: [&str; 4] = ["password_hash", "password_state", "secret_hash", "tokens"];

const SSH_KEY_TYPES: [&str; 5] = [
    "ed25519",
    "rsa-3072",
    "ecdsa-nistp256",
    "ecdsa-nistp384",
    "ecdsa-nistp521",
];

/// Returns the paths of the main fields of a kind, in order and without list indexes. The other fields of their objects
/// are folded away unless they are required. An object without a main field shows all its fields.
fn main_fields(kind: Kind, spec: &Value) -> &'static str {
    let variant = spec["type"].as_str().or(spec["kind"].as_str()).unwrap_or_default();
    match (kind, variant) {
        (Kind::Storage, "" | "posix") => "root",
        (Kind::Storage, "sftp") => "host port username password generate_key private_key root host_keys",
        (Kind::Storage, _) => {
            "host port url security username password root account container bucket region endpoint prefix \
             access_key_id secret_access_key access_key service_account_key"
        }
        (Kind::Transfer, _) => {
            "source source.storage source.path source.include source.recursive destinations destinations.storage \
             destinations.path destinations.overwrite trigger trigger.cron steps after archive archive.storage \
             archive.path archive.name deadlines.name deadlines.cron deadlines.min_files"
        }
        (Kind::ExpectedFile, _) => "account folder include cron min_files",
        (Kind::ReportSchedule, _) => "report cron to storage folder enabled",
        (Kind::SmtpServer, _) => "host port security from from_name username password",
        (Kind::EventHandler, _) => {
            "filter filter.events action action.smtp_server action.to action.to_account action.subject action.url \
             action.template \
             action.driver action.host action.port action.transport action.format action.database action.username \
             action.password action.stdout enabled"
        }
        (Kind::Account, _) => "description email enabled password keys keys.key home grants groups mounts",
        (Kind::Group | Kind::GrantSet, _) => "description grants mounts grant_sets",
        (Kind::Service, "" | "sftp") => "kind port host_keys enabled",
        (Kind::Service, "ftp") => "kind port ftp ftp.passive_address ftp.passive_ports enabled",
        (Kind::Service, "ftps" | "ftps-implicit") => {
            "kind port tls tls.certificates ftp ftp.passive_address ftp.passive_ports enabled"
        }
        (Kind::Service, "https") => "kind port tls tls.certificates enabled",
        (Kind::Service, _) => "kind port enabled",
        (Kind::IdentityProvider, _) => {
            "preset servers base_dn bind_dn bind_password url issuer client_id client_secret display_name home \
             groups group_mappings group_mappings.external group_mappings.groups group_mappings.admin_role enabled"
        }
        (Kind::Certificate, _) => {
            "acme acme.names acme.contacts acme.agree_to_terms self_signed self_signed.names request.names chain private"
        }
        (Kind::Authority, "tls-client") => "kind certificates crls revocation_source",
        (Kind::Authority, _) => "kind keys",
        (Kind::Settings, _) => "public_host mail passwords mfa throttle",
        (Kind::Administrator, _) => "role password enabled",
        (Kind::ApiToken, _) => "administrator expires_at",
        (Kind::HostKey, _) => "algorithm",
        (Kind::PgpKey, _) => "user_id algorithm valid_for public private passphrase",
        (Kind::BackupSchedule, _) => "storage folder passphrase interval retention enabled",
        (Kind::Calendar, _) => "dates",
        (Kind::Script, _) => "source timeout",
        (Kind::Scanner, _) => "address url script on_failure max_size",
        (Kind::Ban, _) => "network account reason until",
        _ => "",
    }
}

/// Returns the spec that the form for a new object starts with.
pub fn initial_spec(kind: Kind) -> Value {
    match kind {
        Kind::Transfer => json!({ "destinations": [{}] }),
        Kind::EventHandler => json!({ "filter": { "events": [""] }, "action": { "type": "email" } }),
        Kind::Service => json!({ "host_keys": [""] }),
        _ => json!({}),
    }
}

/// Returns the schema of the form for `spec`: the API's `input` schema with the defaults that depend on `spec`, a rank
/// (`x-rank`) on each main field, `x-hidden` on the fields that have no control, and `x-unused` on those of other
/// protocols.
pub fn schema(kind: Kind, input: &Value, spec: &Value) -> Value {
    let mut schema = input.clone();
    let own = main_fields(kind, spec).split_whitespace();
    let main: Vec<_> = own.chain(SHARED_FIELDS.split_whitespace()).collect();
    annotate(kind, &mut schema, "", &main, &kind.dependent_defaults(spec));
    if kind == Kind::Service {
        for name in unused_service_fields(spec["kind"].as_str().unwrap_or("sftp")) {
            schema["properties"][name]["x-unused"] = true.into();
        }
    }
    schema
}

fn unused_service_fields(protocol: &str) -> &'static [&'static str] {
    match protocol {
        "sftp" => &["ftp", "http", "tls"],
        "http" => &["ftp", "host_keys", "ssh", "tls"],
        "https" => &["ftp", "host_keys", "ssh"],
        _ => &["host_keys", "http", "ssh"],
    }
}

fn annotate(kind: Kind, schema: &mut Value, path: &str, main: &[&str], defaults: &Value) {
    for (keyword, child) in schema.as_object_mut().into_iter().flatten() {
        match (keyword.as_str(), child) {
            ("anyOf", Value::Array(variants)) => {
                for variant in variants {
                    annotate(kind, variant, path, main, defaults);
                }
            }
            ("items" | "additionalProperties", child) => annotate(kind, child, path, main, &Value::Null),
            ("default", Value::Object(fields)) => fields.extend(defaults.as_object().cloned().unwrap_or_default()),
            ("default", default) if !defaults.is_null() => *default = defaults.clone(),
            _ => {}
        }
    }
    let required = json!({ "required": schema["required"] });
    let fields = schema.get_mut("properties").and_then(Value::as_object_mut);
    for (name, field) in fields.into_iter().flatten().filter(|(_, field)| field.is_object()) {
        let path = format!("{path}.{name}");
        let is_listed = |entry: &&str| match path.strip_suffix(entry) {
            Some(rest) => rest == "." || (rest.ends_with('.') && entry.contains('.')),
            None => false,
        };
        if let Some(rank) = main.iter().position(is_listed) {
            field["x-rank"] = rank.into();
        }
        field["x-required"] = is_required(&required, name).into();
        field["x-hidden"] = (field["readOnly"] == true || HIDDEN_FIELDS.contains(&name.as_str())).into();
        match (kind, name.as_str()) {
            (Kind::Storage, "generate_key") => {
                field["enum"] = json!(SSH_KEY_TYPES);
                field["description"] = "For SFTP: generate a key pair to log in with, unless there is one.".into();
            }
            (Kind::Storage, "host_keys") => {
                field["description"] =
                    "The fingerprints (`SHA256:...`) or public keys that the server may present. If \
                    you do not have them, save the storage and test the connection, which shows the server's key."
                        .into();
            }
            (Kind::HostKey, "algorithm") => field["enum"] = json!(SSH_KEY_TYPES),
            (Kind::EventHandler, "events" | "exclude_events") => {
                field["items"]["enum"] = json!(BTreeSet::from_iter(EVENT_NAMES))
            }
            (Kind::EventHandler | Kind::Service, "accounts") => field["items"]["x-ref"] = "account".into(),
            _ => {}
        }
        annotate(kind, field, &path, main, &defaults[name]);
    }
}

/// Returns the label of the field `name`.
pub fn field_label(name: &str) -> String {
    label(match name {
        "after" => "after delivery",
        "cron" => "schedule (cron)",
        "include" => "file patterns",
        "overwrite" => "if the file exists",
        "private" => "private key",
        "public" => "public key",
        "recursive" => "include subfolders",
        "root" => "root folder",
        "rotate" => "replace the secret",
        name => name.strip_suffix("_at").unwrap_or(name),
    })
}

/// Returns the name of a kind or list for the middle of a sentence: `SMTP server` or `event handler`.
pub fn noun(identifier: &str) -> String {
    let label = label(identifier);
    match label.chars().nth(1).is_some_and(char::is_lowercase) {
        true => label.to_lowercase(),
        false => label,
    }
}

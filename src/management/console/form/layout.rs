//! What a schema does not say about a form: its tabs, the order of fields, and which of them most people need.

use std::collections::BTreeSet;

use argosy_api::kinds::host_key::HostKeyAlgorithm;
use argosy_events::EVENT_NAMES;
use argosy_model::catalog::Kind;
use argosy_model::schema::is_required;
use serde_json::{Value, json};

/// The main fields of objects that several kinds contain, in order.
const SHARED_FIELDS: &str = "home.storage home.folder home.grants home.quota_size mounts.path mounts.storage \
    mounts.folder mounts.grants quarantine.storage quarantine.folder grants.path grants.allow hours.days hours.from \
    hours.to hours.time_zone partner";

/// Returns the paths of the main fields of a kind, in order and without list indexes. The other fields of their objects
/// are folded away unless they are required. An object without a main field shows all its fields.
fn main_fields(kind: Kind, spec: &Value) -> &'static str {
    let variant = spec["type"].as_str().unwrap_or_default();
    match (kind, variant) {
        (Kind::Storage, "" | "posix") => "root scanner encryption encryption.enabled",
        (Kind::Storage, "sftp") => "host port username password generate_key private_key passphrase root host_keys",
        (Kind::Storage, "smb") => "host port share username password root require_encryption",
        (Kind::Storage, _) => {
            "host port url security username password root account container bucket region endpoint prefix \
             access_key_id secret_access_key access_key service_account_key scanner encryption encryption.enabled"
        }
        (Kind::Transfer, _) => {
            "source source.storage source.path source.include source.recursive destinations destinations.storage \
             destinations.as2_partner destinations.partner_group destinations.path destinations.overwrite trigger trigger.cron steps after \
             archive archive.storage archive.path"
        }
        (Kind::Partner, _) => {
            "company identifiers partner_groups contacts contacts.name contacts.email contacts.purpose contacts.notify notes enabled \
             as2.local_name as2.partner_name as2.url as2.certificates as2.partner_certificates \
             receive.account receive.folder receive.require_signature receive.require_encryption \
             send.sign send.encrypt send.compression send.receipt send.receipt_url"
        }
        (Kind::ExpectedFile, _) => "account folder transfer include cron time_zone min_files",
        (Kind::ReportSchedule, _) => "report cron to storage folder enabled",
        (Kind::SmtpServer, _) => {
            "host port security from from_name username password oauth_token_url oauth_client_id oauth_client_secret"
        }
        (Kind::EventHandler, _) => {
            "action filter filter.events filter.accounts action.smtp_server action.to action.to_account action.url \
             action.allow_private_network action.script action.driver action.host action.port action.transport \
             action.format action.database action.username action.password action.stdout enabled"
        }
        (Kind::Account, _) => "description email groups expires_at enabled keys.key",
        (Kind::Group, _) => "description mounts",
        (Kind::Service, "" | "sftp") => "type port host_keys enabled",
        (Kind::Service, "ftp") => "type port ftp ftp.passive_address ftp.passive_ports enabled",
        (Kind::Service, "ftps" | "ftps-implicit") => {
            "type port tls tls.certificates ftp ftp.passive_address ftp.passive_ports enabled"
        }
        (Kind::Service, "https") => {
            "type port tls tls.certificates enabled http.brand_name http.brand_color http.brand_logo \
             http.web_client http.webdav http.as2"
        }
        (Kind::Service, _) => "type port enabled",
        (Kind::IdentityProvider, _) => {
            "preset servers shared_secret second_factor domain base_dn bind_dn bind_password url issuer client_id \
             client_secret display_name allow_private_network home groups group_mappings group_mappings.external \
             group_mappings.groups group_mappings.admin_role enabled"
        }
        (Kind::Certificate, _) => {
            "acme acme.names acme.contacts acme.agree_to_terms self_signed self_signed.names pkcs12 pkcs12_password"
        }
        (Kind::Authority, "tls-client") => "type certificates crls crl_url",
        (Kind::Authority, _) => "type keys",
        (Kind::Settings, _) => "organization public_host time_zone mail",
        (Kind::Administrator, _) => "role file_content password email enabled",
        (Kind::ApiToken, _) => "administrator expires_at",
        (Kind::Gateway, _) => "address service_address passive_address client_networks weights enabled",
        (Kind::Tenant, _) => "description folders folders.storage folders.path",
        (Kind::HostKey, _) => "algorithm private_key",
        (Kind::PgpKey, _) => "user_id algorithm valid_for public_key private_key passphrase",
        (Kind::BackupSchedule, _) => "storage folder passphrase interval max_backups enabled",
        (Kind::Calendar, _) => "dates",
        (Kind::Script, _) => "source timeout",
        (Kind::Scanner, _) => "address url script on_failure max_size quarantine",
        (Kind::Ban, _) => "network account reason until",
        _ => "",
    }
}

/// Returns the main fields that are under "More options" until they are set, so that a form starts with about five.
fn folded_fields(kind: Kind, spec: &Value) -> &'static str {
    match (kind, spec["type"].as_str().unwrap_or_default()) {
        (Kind::Storage, "" | "posix") => "",
        (Kind::Storage, "sftp") => "private_key root host_keys",
        (Kind::Storage, _) => "port prefix scanner encryption",
        (Kind::Service, _) => "enabled gateways publish_unencrypted address public_port banner",
        (Kind::IdentityProvider, _) => "enabled display_name",
        (Kind::EventHandler, _) => "enabled action.to_account action.port",
        (Kind::SmtpServer, _) => "from_name oauth_token_url oauth_client_id oauth_client_secret",
        (Kind::Certificate, _) => "partner",
        _ => "",
    }
}

/// Sets `keyword` on the field at the dotted `path`, in every alternative that has it.
fn mark(schema: &mut Value, path: &str, keyword: &str) {
    for variant in schema
        .get_mut("anyOf")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        mark(variant, path, keyword);
    }
    let (name, rest) = path.split_once('.').unwrap_or((path, ""));
    match schema.pointer_mut(&format!("/properties/{name}")) {
        Some(field) if rest.is_empty() => field[keyword] = true.into(),
        Some(field) => mark(field, rest, keyword),
        None => {}
    }
}

/// Returns what the drop zone of a field takes, if the field or its entries are keys or certificates.
fn dropped_files(kind: Kind, name: &str, field: &Value) -> Option<&'static str> {
    Some(match (kind, name) {
        _ if field["x-certificates"] == true => "certificate",
        (_, "ca_certificates") | (Kind::Authority, "certificates") => "certificate",
        (Kind::Authority, "crls") => "crl",
        (Kind::Authority, "keys") | (Kind::Account, "key") | (Kind::HostKey, "certificate") => "ssh-key",
        (Kind::Storage | Kind::HostKey, "private_key") => "ssh-private-key",
        (_, "private_key" | "client_key") => "private-key",
        (_, "service_account_key" | "oauth_service_account_key") => "json-key",
        _ => return None,
    })
}

/// Returns the label and the fields of each tab, which can be one level deep. Main fields that are in none go to the first, and all others to "Advanced".
pub fn tabs(kind: Kind) -> &'static [(&'static str, &'static str)] {
    match kind {
        Kind::Account => &[
            ("General", ""),
            ("Folders", "home mounts"),
            ("Login", "password password_must_change keys required_auth certificates"),
            ("Limits", "allowed_networks max_sessions restrictions"),
            ("Sharing", "sharing"),
        ],
        Kind::Partner => &[
            ("General", ""),
            ("AS2", "as2"),
            ("AS2 receiving", "as2.receive"),
            ("AS2 sending", "as2.send"),
        ],
        Kind::Group => &[
            ("Folders", ""),
            ("Permissions", "grants groups"),
            ("Login", "required_auth passwords"),
            ("Limits", "allowed_networks restrictions"),
            ("Quotas", "quota_size quota_files"),
            ("Sharing", "sharing"),
        ],
        Kind::IdentityProvider => &[
            ("Connection", ""),
            ("Folders", "home"),
            ("Groups", "allowed_groups group_mappings groups"),
        ],
        Kind::Transfer => &[
            ("Route", ""),
            ("Schedule", "trigger time_zone holidays paused paused_until"),
            ("Holding files", "require_release repeats"),
            ("Steps", "steps batch"),
            ("Afterwards", "after archive rename after_script"),
            ("Failures", "retry error_folder"),
        ],
        Kind::Service => &[
            ("General", "gateways publish_unencrypted address public_port banner"),
            ("Protocol", "ssh user_authorities http"),
            (
                "Access",
                "accounts groups identity_providers allowed_networks proxy_networks",
            ),
            (
                "Limits",
                "max_sessions max_connections_per_address idle_timeout restrictions",
            ),
        ],
        Kind::Settings => &[
            ("General", ""),
            ("Passwords", "passwords max_inactivity"),
            ("Second factor", "mfa"),
            ("Failed logins", "login_delay throttle"),
            ("Audit log", "audit"),
            ("Approval", "approval"),
            ("Uploads", "temporary_names object_store_memory"),
        ],
        Kind::Storage => &[("Connection", "")],
        Kind::Tenant => &[
            ("Folders", ""),
            ("Limits", "max_accounts max_size services allow_private_network"),
            ("Shared objects", "shared"),
        ],
        _ => &[],
    }
}

/// Returns the spec that the form for a new object starts with.
pub fn initial_spec(kind: Kind) -> Value {
    match kind {
        Kind::Transfer => json!({ "destinations": [{}] }),
        Kind::EventHandler => json!({ "filter": { "events": [""] }, "action": { "type": "email" } }),
        Kind::Service => json!({ "host_keys": [""] }),
        Kind::Authority => json!({ "keys": [""], "certificates": [""] }),
        Kind::Tenant => json!({ "folders": [{}] }),
        _ => json!({}),
    }
}

/// Returns the schema of the form for `spec`: the API's `input` schema with the defaults that depend on `spec`, a rank
/// (`x-rank`) on each main field, `x-hidden` on the fields that have no control, and `x-unused` on those of other
/// protocols.
pub fn schema(kind: Kind, input: &Value, spec: &Value) -> Value {
    let mut schema = input.clone();
    let own = main_fields(kind, spec).split_whitespace();
    let main: Vec<_> = own
        .chain(tabs(kind).iter().flat_map(|(_, fields)| fields.split_whitespace()))
        .chain(SHARED_FIELDS.split_whitespace())
        .collect();
    annotate(kind, &mut schema, "", &main, &kind.dependent_defaults(spec));

    if kind == Kind::Storage && spec["type"] != "sftp" {
        argosy_model::schema::for_each_node(&mut schema, &mut |node| {
            for pointer in ["/properties/generate_key", "/properties/passphrase"] {
                if let Some(field) = node.pointer_mut(pointer) {
                    field["x-unused"] = true.into();
                }
            }
        });
    }

    for path in folded_fields(kind, spec).split_whitespace() {
        mark(&mut schema, path, "x-folded");
    }

    if kind == Kind::Authority {
        let unused = if spec["type"] == "tls-client" {
            ["keys", "revoked_serials", "revoked_ids", "revoked_keys"]
        } else {
            ["certificates", "crls", "crl_url", "allow_stale_crl"]
        };
        for name in unused {
            mark(&mut schema, name, "x-unused");
        }
    }

    if kind == Kind::Service {
        for name in argosy_model::schema::fields_of_other_types(kind.schema(), spec["type"].as_str().unwrap_or("sftp"))
        {
            schema["properties"][name]["x-unused"] = true.into();
        }
    }

    schema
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
    let can_encrypt = schema["properties"]["encrypt"].is_object();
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
        field["x-hidden"] = (field["readOnly"] == true || field["x-hidden"] == true).into();
        if let Some(hint) = field.get("x-hint").cloned() {
            field["description"] = hint;
        }
        if let Some(named_kind) = field.get("x-names").cloned() {
            field["items"]["x-ref"] = named_kind;
        }

        match dropped_files(kind, name, field) {
            Some(accepts) if field["type"] == "array" => field["items"]["x-drop"] = accepts.into(),
            Some(accepts) => field["x-drop"] = accepts.into(),
            None => {}
        }

        match (kind, name.as_str()) {
            (Kind::Transfer, "encrypt" | "zip_encrypt") => field["x-redraws"] = true.into(),
            (Kind::Transfer, "password") if can_encrypt => {
                field["x-label"] = "Password for each ZIP file".into();
                field["x-needs"] = "encrypt".into();
            }
            (Kind::Transfer, "password") => field["x-label"] = "Password to open the archive".into(),
            (Kind::Transfer, "zip_password") => {
                field["x-label"] = "Batch archive password".into();
                field["x-needs"] = "zip_encrypt".into();
            }
            (Kind::Account, "folder") if path == ".home.folder" => {
                field["description"] = "If empty, `/` followed by the name of the account.".into()
            }
            (Kind::IdentityProvider, "folder") if path == ".home.folder" => {
                field["description"] = "`{username}` stands for the name of each user.".into()
            }
            (Kind::HostKey, "algorithm") | (Kind::Storage, "generate_key") => {
                field["enum"] = json!(HostKeyAlgorithm::NAMES)
            }
            (Kind::EventHandler, "events" | "exclude_events") => {
                field["items"]["enum"] = json!(BTreeSet::from_iter(EVENT_NAMES));
                field["items"]["x-events"] = true.into();
            }
            _ => {}
        }

        annotate(kind, field, &path, main, &defaults[name]);
    }
}

#[cfg(test)]
mod tests {
    use argosy_api::kinds::input_schema;
    use argosy_model::schema::nested_fields;

    use super::*;

    fn has_field(kind: Kind, entry: &str) -> bool {
        let is_nested = |path: &str| entry.contains('.') && path.ends_with(&format!(".{entry}"));
        nested_fields(input_schema(kind))
            .iter()
            .any(|(path, _)| path == entry || is_nested(path))
    }

    #[test]
    fn tabs_and_main_fields_name_existing_fields() {
        for kind in Kind::ALL {
            let mut types = vec![Value::Null];
            for (path, field) in nested_fields(input_schema(kind)) {
                if path == "type" {
                    types.extend(field.get("const").cloned());
                    types.extend(field["enum"].as_array().into_iter().flatten().cloned());
                }
                if let Some(named_kind) = field["x-names"].as_str() {
                    assert!(Kind::parse(named_kind).is_some(), "{kind}: {path}");
                }
            }
            let main = types.iter().map(|name| main_fields(kind, &json!({ "type": name })));
            let folded = types.iter().map(|name| folded_fields(kind, &json!({ "type": name })));
            let lists = main.chain(folded).chain(tabs(kind).iter().map(|(_, fields)| *fields));
            for entry in BTreeSet::from_iter(lists.flat_map(str::split_whitespace)) {
                assert!(has_field(kind, entry), "{kind}: {entry}");
            }
        }
        for entry in SHARED_FIELDS.split_whitespace() {
            assert!(Kind::ALL.into_iter().any(|kind| has_field(kind, entry)), "{entry}");
        }
    }
}

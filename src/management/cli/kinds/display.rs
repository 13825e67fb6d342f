//! What `list` and `show` print for the kinds that need more than their fields.

use argosy_api::kinds::fields::decode_type;
use argosy_api::kinds::{account, authority, certificate};
use argosy_api::objects::{AccountStatus, CertificateStatus, Object};
use argosy_api::status::{GetStatus, ServiceState, ServiceStatus, StorageStatus};
use argosy_model::catalog::{
    Account, Acme, As2Settings, Authority, AuthorityKind, AuthorizedKey, AzureStorage, Certificate, ExpectedFile,
    HttpSettings, HttpStorage, Kind, MountFields, Partner, PosixStorage, S3Storage, Service, ServiceKind,
    ServiceOverride, SftpStorage, SmbStorage, TlsSettings, USERNAME_PLACEHOLDER,
};
use argosy_model::clock::Clock;
use argosy_model::health::StorageState;
use argosy_model::schema::fields_of_other_types;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::certificate::days_until_expiry;
use super::grant::grant_rows;
use super::mount::mount_rows;
use crate::Context;
use crate::error::CliError;
use crate::output::format_scalar;
use crate::resource::Extension;
use crate::resource::nested::items;

/// Sets the parts of `extension` that control the output of `list` and `show`.
pub fn customize(kind: Kind, extension: &mut Extension) {
    match kind {
        Kind::Account => {
            extension.rows = account_rows;
            extension.describe = describe_account;
        }
        Kind::Partner => extension.describe = |fields| describe_as2(&mut fields[field!(Partner, as2)]),
        Kind::Authority => {
            extension.rows = authority_rows;
            extension.describe = describe_authority;
        }
        Kind::Certificate => {
            extension.rows = certificate_rows;
            extension.describe = describe_certificate;
        }
        Kind::ExpectedFile => {
            extension.rows = |mut row| {
                hide_folder_of_transfer(&mut row[field!(Object, spec)]);
                vec![row]
            };
            extension.describe = hide_folder_of_transfer;
        }
        Kind::Group => extension.describe = describe_mounts,
        Kind::HostKey => extension.describe = |fields| remove(fields, &["private_key_set"]),
        Kind::Service => {
            extension.rows = service_rows;
            extension.describe = describe_service;
            extension.add_status = |context, services| Box::pin(add_node_states(context, Kind::Service, services));
        }
        Kind::Storage => {
            extension.rows = storage_rows;
            extension.describe =
                |fields| fields["nodes"] = fields[field!(Object, status)][field!(NodeStates, nodes)].take();
            extension.add_status = |context, storages| Box::pin(add_node_states(context, Kind::Storage, storages));
        }
        _ => {}
    }
}

/// Leaves out the fields of an `expected-file` that apply only to an account.
fn hide_folder_of_transfer(fields: &mut Value) {
    if fields[field!(ExpectedFile, transfer)].is_string() {
        remove(fields, &[field!(ExpectedFile, folder), field!(ExpectedFile, recursive)]);
    }
}

fn remove(object: &mut Value, names: &[&str]) {
    if let Value::Object(fields) = object {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
}

fn account_state(spec: &Value, status: &Value) -> &'static str {
    match decode_field!(spec, Account, expires_at).flatten() {
        _ if spec[field!(Account, enabled)] == false => "disabled",
        _ if status[field!(AccountStatus, partner_disabled)] == true => "partner disabled",
        Some(expires_at) if expires_at <= Clock::system().now() => "expired",
        _ => "enabled",
    }
}

fn last_login(status: &Value) -> Value {
    match AccountStatus::deserialize(status) {
        Ok(AccountStatus {
            last_login: Some(day), ..
        }) => day.into(),
        _ => "never".into(),
    }
}

fn account_rows(mut row: Value) -> Vec<Value> {
    let spec = row[field!(Object, spec)].clone();
    let credentials = [
        ("password", spec[field!(account::Output, password_set)] == true),
        ("key", !items(&spec[field!(Account, keys)]).is_empty()),
        ("certificate", !items(&spec[field!(Account, certificates)]).is_empty()),
        ("token", !items(&spec[field!(account::Output, tokens)]).is_empty()),
        (
            "temporary",
            !items(&spec[field!(account::Output, temporary_credentials)]).is_empty(),
        ),
    ];
    let credentials = credentials.into_iter().filter(|(_, is_set)| *is_set);
    row["credentials"] = credentials.map(|(name, _)| name).collect();
    row["state"] = account_state(&spec, &row[field!(Object, status)]).into();
    row[field!(Object, status)][field!(AccountStatus, last_login)] = last_login(&row[field!(Object, status)]);
    let home = &spec[field!(Account, home)];
    if let Some(storage) = home[field!(MountFields, storage)].as_str() {
        row["home"] = format!("{storage}:{}", format_scalar(&home[field!(MountFields, folder)])).into();
    }
    vec![row]
}

fn describe_account(fields: &mut Value) {
    fields["state"] = account_state(fields, &fields[field!(Object, status)]).into();
    fields["last_login"] = last_login(&fields[field!(Object, status)]);

    let mut password = match (
        fields[field!(account::Output, password_set)] == true,
        &fields[field!(account::Output, password_changed_at)],
    ) {
        (false, _) => "not set".to_owned(),
        (true, Value::Null) => "set".to_owned(),
        (true, changed_at) => format!("set on {}", format_scalar(changed_at)),
    };
    if let Some(algorithm) = fields[field!(account::Output, password_imported)].as_str() {
        password += &format!("; imported {algorithm} hash, replaced at the next login");
    }
    if fields[field!(account::Output, password_must_change)] == true {
        password += "; must be changed at the next login";
    }
    fields["password"] = password.into();

    if fields[field!(Account, principals)] == json!([USERNAME_PLACEHOLDER]) {
        remove(fields, &[field!(Account, principals)]);
    } else if fields[field!(Account, principals)] == json!([]) {
        fields[field!(Account, principals)] = crate::parse::NONE.into();
    }

    for key in fields[field!(Account, keys)].as_array_mut().into_iter().flatten() {
        key["algorithm"] = json!(
            key[field!(AuthorizedKey, key)]
                .as_str()
                .and_then(|key| key.split(' ').next())
        );
        remove(key, &[field!(AuthorizedKey, key)]);
    }

    describe_mounts(fields);
    remove(
        fields,
        &[
            field!(Account, enabled),
            field!(Object, status),
            field!(account::Output, password_set),
            field!(account::Output, password_imported),
            field!(account::Output, password_changed_at),
            field!(account::Output, password_must_change),
        ],
    );
}

/// Lists the home folder with the mounts, and the grants of all of them in one table.
fn describe_mounts(fields: &mut Value) {
    let mut mounts = mount_rows(fields);
    let grants = grant_rows(fields);
    mounts
        .iter_mut()
        .for_each(|mount| remove(mount, &[field!(MountFields, grants)]));
    // Without a grant, a mount allows nothing, so the absence is worth showing.
    let lacks_grants = grants.is_empty() && !mounts.is_empty();
    fields[field!(Account, grants)] = if lacks_grants { "none".into() } else { grants.into() };
    fields[field!(Account, mounts)] = mounts.into();
    remove(fields, &[field!(Account, home)]);
}

fn authority_rows(mut row: Value) -> Vec<Value> {
    let spec = &row[field!(Object, spec)];
    let listed = [
        field!(Authority, revoked_serials),
        field!(Authority, revoked_ids),
        field!(Authority, revoked_keys),
    ]
    .map(|field| items(&spec[field]).len() as u64);
    let in_crls = items(&spec[field!(authority::Output, crl_summaries)])
        .iter()
        .filter_map(|crl| crl[field!(authority::CrlSummary, revoked)].as_u64());
    let keys = items(&spec[field!(Authority, keys)]).len();
    let revoked = in_crls.chain(listed).sum::<u64>();
    row["keys"] = json!((keys > 0).then_some(keys));
    row["revoked"] = revoked.into();
    vec![row]
}

fn describe_authority(fields: &mut Value) {
    fields[field!(Authority, certificates)] = fields[field!(authority::Output, certificate_summaries)].take();
    fields[field!(Authority, crls)] = fields[field!(authority::Output, crl_summaries)].take();
    for field in [field!(Authority, keys), field!(Authority, revoked_keys)] {
        let lines: Vec<_> = items(&fields[field]).iter().map(format_scalar).collect();
        fields[field] = lines.join("\n").into();
    }
    if decode_type(fields) == Some(AuthorityKind::SshUser) {
        remove(fields, &[field!(Authority, allow_stale_crl)]);
    }
}

fn certificate_rows(mut row: Value) -> Vec<Value> {
    row["days_left"] = days_until_expiry(&row[field!(Object, spec)]);
    vec![row]
}

/// Shows the partner's own certificates by their fingerprints, and which of them messages are encrypted to.
fn describe_as2(fields: &mut Value) {
    let partner = As2Settings {
        partner_certificates: decode_field!(fields, As2Settings, partner_certificates).flatten(),
        partner_encryption_certificates: decode_field!(fields, As2Settings, partner_encryption_certificates).flatten(),
        switch_certificate_at: decode_field!(fields, As2Settings, switch_certificate_at).flatten(),
        ..As2Settings::default()
    };

    let recipient = partner.recipient(Clock::system().now());
    for (field, certificates) in [
        (
            field!(As2Settings, partner_certificates),
            partner.verifying_certificates(),
        ),
        (
            field!(As2Settings, partner_encryption_certificates),
            partner.encrypting_certificates(),
        ),
    ] {
        let rows = certificates.iter().filter_map(|certificate| {
            let metadata = certificate.metadata()?;
            Some(json!({
                "subject": metadata.subject,
                "fingerprint": hex::encode(metadata.fingerprint),
                "expires_at": metadata.not_after.to_rfc3339(),
                "encrypts": recipient.as_ref() == Some(certificate),
            }))
        });
        if fields[field].is_string() {
            fields[field] = rows.collect();
        }
    }
}

fn describe_certificate(fields: &mut Value) {
    let days_left = days_until_expiry(fields);
    fields["days_left"] = days_left.clone();

    let is_requested = fields[field!(certificate::Output, csr)].is_string()
        || fields[field!(certificate::Output, renewal_pending)] == true;
    let is_placeholder = fields[field!(Certificate, acme)].is_object()
        && fields[field!(certificate::Output, subject)] == fields[field!(certificate::Output, issuer)];
    fields["state"] = json!(match (days_left.as_i64(), is_requested) {
        (None, _) => "waiting for the signed certificate",
        _ if is_placeholder => "waiting for the ACME CA; services present a self-signed certificate",
        (Some(..0), _) => "expired",
        (Some(_), true) => "issued; a renewal has been requested",
        (Some(_), false) => "issued",
    });

    if let Ok(CertificateStatus { renewal_error }) =
        CertificateStatus::deserialize(&fields[field!(Object, status)].take())
    {
        fields["renewal_error"] = renewal_error.into();
    }

    fields[field!(Certificate, self_signed)] = fields[field!(Certificate, self_signed)]
        .is_object()
        .then_some(true)
        .into();
    remove(
        &mut fields[field!(Certificate, acme)],
        &[
            field!(Acme, agree_to_terms),
            field!(Acme, ca_certificates),
            "eab_key_set",
        ],
    );
    remove(
        fields,
        &[
            field!(certificate::Output, chain),
            field!(certificate::Output, issued),
            field!(certificate::Output, renewal_pending),
        ],
    );
}

/// The status that the CLI adds to a service or storage.
#[derive(Serialize)]
struct NodeStates {
    nodes: Vec<NodeState>,
}

#[derive(Serialize)]
struct NodeState {
    /// The fields of a [`ServiceStatus`] or [`StorageStatus`].
    #[serde(flatten)]
    state: Value,
    name: String,
}

/// Sets `status.nodes` of each service or storage to its state on every node.
async fn add_node_states(context: &Context, kind: Kind, objects: &mut [Value]) -> Result<(), CliError> {
    let cluster = context.call(GetStatus {}).await?;
    for object in objects {
        let name = object[field!(Object, name)].as_str().unwrap_or_default();
        let nodes = cluster.nodes.iter().map(|node| {
            let mut state = match kind {
                Kind::Service => json!(node.services.get(name)),
                _ => json!(node.storages.get(name)),
            };
            // After a failover, the responding node may not know the object yet.
            if state.is_null() {
                state[field!(ServiceStatus, state)] = json!(ServiceState::Pending);
            }
            if let Some(fields) = state.as_object_mut()
                && let Some(Value::Object(store)) = fields.remove(field!(StorageStatus, object_store))
            {
                fields.extend(store);
            }
            let name = node.member.name.to_string();
            NodeState { state, name }
        });
        object[field!(Object, status)] = json!(NodeStates { nodes: nodes.collect() });
    }

    Ok(())
}

/// Summarizes where the files are, and names the nodes on which the storage is not healthy.
fn storage_rows(mut row: Value) -> Vec<Value> {
    let spec = &row[field!(Object, spec)];
    let has_host = spec[field!(SftpStorage, host)].is_string();
    let parts = [
        field!(SftpStorage, host),
        field!(HttpStorage, url),
        field!(SmbStorage, share),
        field!(S3Storage, bucket),
        field!(AzureStorage, container),
        field!(PosixStorage, root),
        field!(S3Storage, prefix),
    ]
    .map(|field| spec[field].as_str());

    let port = spec[field!(SftpStorage, port)].as_u64().map(|port| port.to_string());
    let mut parts: Vec<_> = parts.into_iter().flatten().filter(|part| !part.is_empty()).collect();
    if let Some(port) = port.as_deref()
        && !parts.is_empty()
    {
        parts.insert(1, port);
    }
    row["location"] = parts.join(if has_host { ":" } else { "/" }).into();

    let nodes = items(&row[field!(Object, status)][field!(NodeStates, nodes)]).iter();
    let states: Vec<_> = nodes
        .map(|node| [field!(StorageStatus, state), field!(NodeState, name)].map(|field| format_scalar(&node[field])))
        .filter(|[state, _]| state != StorageState::Healthy.as_str())
        .map(|[state, node]| format!("{state} on {node}"))
        .collect();
    row["state"] = if states.is_empty() {
        "healthy".into()
    } else {
        states.join(", ").into()
    };

    vec![row]
}

/// Returns one row for each node.
fn service_rows(service: Value) -> Vec<Value> {
    let spec = &service[field!(Object, spec)];
    let rows = items(&service[field!(Object, status)][field!(NodeStates, nodes)])
        .iter()
        .map(|node| {
            let overrides = &spec[field!(Service, nodes)][node[field!(NodeState, name)].as_str().unwrap_or_default()];
            let mut row = service.clone();
            row["port"] = json!(
                overrides[field!(ServiceOverride, port)]
                    .as_u64()
                    .or(spec[field!(Service, port)].as_u64())
            );
            row["node"] = node.clone();
            row
        });
    rows.collect()
}

fn describe_service(fields: &mut Value) {
    let overrides = fields[field!(Service, nodes)].as_object().into_iter().flatten();
    let overrides = overrides.map(|(node, overrides)| {
        let mut row = overrides.clone();
        row["node"] = node.as_str().into();
        row
    });
    fields["overrides"] = overrides.collect();
    fields["nodes"] = fields[field!(Object, status)][field!(NodeStates, nodes)].take();

    let kind = decode_type::<ServiceKind>(fields);
    let has_certificate = !items(&fields[field!(Service, tls)][field!(TlsSettings, certificates)]).is_empty();
    if let Some(kind) = kind {
        remove(
            fields,
            &fields_of_other_types(Kind::Service.schema(), &format_scalar(&json!(kind))),
        );
    }
    if kind == Some(ServiceKind::Http) {
        remove(&mut fields[field!(Service, http)], &[field!(HttpSettings, hsts)]);
    }
    if !has_certificate {
        remove(fields, &[field!(Service, tls)]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::read::describe;

    #[test]
    fn service_shows_its_nodes_and_only_its_own_protocol() {
        let service = json!({
            "name": "web", "revision": 4,
            "spec": {
                "type": "http", "port": 80, "keepalive": "1m", "nodes": { "n2": { "port": 81, "address": null } },
                "ssh": { "policy": "standard" }, "ftp": { "active": true }, "tls": { "min_version": "1.2" },
                "http": { "webdav": true, "hsts": "365d" },
            },
            "status": { "nodes": [
                { "name": "n1", "state": "listening", "address": "10.0.0.1:80" },
                { "name": "n2", "state": "failed", "reason": "in use" },
            ] },
        });
        let expected = "\
Name:      web
Type:      http
Port:      80
Revision:  4

Nodes:
  NAME  STATE      ADDRESS      REASON
  n1    listening  10.0.0.1:80  -
  n2    failed     -            in use

HTTP:
  WebDAV:  yes

Overrides:
  NODE  PORT
  n2    81
";
        assert_eq!(describe(Kind::Service, &service), expected);
        let rows = service_rows(service);
        assert_eq!([&rows[0]["port"], &rows[1]["port"]], [80, 81]);
    }

    #[test]
    fn account_shows_its_effective_state_and_access() {
        let account = json!({
            "name": "alice", "revision": 2, "status": { "last_login": null },
            "spec": {
                "enabled": true, "expires_at": "2001-01-01T00:00:00Z", "password_set": true, "keys": [],
                "home": { "storage": "files", "folder": "/alice", "grants": null },
            },
        });
        let expected = "\
Name:        alice
State:       expired
Grants:      none
Expires at:  2001-01-01 00:00:00 UTC
Last login:  never
Password:    set
Revision:    2

Mounts:
  PATH  STORAGE  FOLDER
  /     files    /alice
";
        assert_eq!(describe(Kind::Account, &account), expected);
        let row = &account_rows(account)[0];
        assert_eq!([&row["state"], &row["home"]], ["expired", "files:/alice"]);
        assert_eq!(row["credentials"], json!(["password"]));
    }

    #[test]
    fn authority_shows_that_it_allows_stale_crls() {
        for (kind, is_shown) in [
            (json!(AuthorityKind::TlsClient), true),
            (json!(AuthorityKind::SshUser), false),
            (json!("later"), true),
        ] {
            let authority = json!({ "name": "ca", "spec": { "type": kind, "allow_stale_crl": is_shown } });
            let text = describe(Kind::Authority, &authority);
            assert_eq!(text.contains("Allow stale CRL:"), is_shown, "{text}");
        }
    }

    #[test]
    fn account_of_a_later_release_is_listed_and_shown() {
        let spec = json!({ "enabled": false, "required_auth": "passkey", "color": "blue" });
        let account = json!({ "name": "alice", "spec": spec, "status": { "last_login": "2030-01-01", "later": 1 } });
        let text = describe(Kind::Account, &account);
        for expected in ["disabled", "passkey", "blue", "2030-01-01"] {
            assert!(text.contains(expected), "{text}");
        }
        assert_eq!(account_rows(account)[0]["status"]["last_login"], "2030-01-01");
    }

    #[test]
    fn columns_name_existing_fields() {
        for kind in Kind::ALL {
            let fields = argosy_model::schema::nested_fields(argosy_api::kinds::output_schema(kind));
            for column in kind
                .metadata()
                .columns
                .iter()
                .filter_map(|(_, path)| path.strip_prefix("spec."))
            {
                assert!(fields.iter().any(|(path, _)| path == column), "{kind}: {column}");
            }
        }
    }
}

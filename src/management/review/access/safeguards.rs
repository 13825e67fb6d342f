//! The fields that protect access but are not permissions, and what it means to weaken them.

use argosy_model::catalog::{ANY, Kind, ObjectKey, View};
use serde_json::Value;

use self::WeakenedBy::{Adding, AnyChange, Becoming, Removing, Widening};

/// Which changes to a field weaken it. A single value counts as a list of one.
enum WeakenedBy {
    /// Each entry allows something.
    Adding,
    /// Each entry forbids something.
    Removing,
    /// Each entry allows something, and `any` or no value allows everything.
    Widening,
    /// This JSON value.
    Becoming(&'static str),
    /// Values cannot be ranked.
    AnyChange,
}

/// A kind, the dotted paths of fields, and the effect.
#[rustfmt::skip]
const SAFEGUARDS: &[(Kind, &str, WeakenedBy, &str)] = &[
    (Kind::Account, "tokens", Adding, "has a new token, or one with another secret, scope or expiry"),
    (Kind::Account, "password", Adding, "can now log in with a new password"),
    (Kind::Account, "temporary_credentials", Adding, "can now log in with a new temporary credential"),
    (Kind::Account, "invitation", Adding, "has a new invitation, whose holder can set its credentials"),
    (Kind::Account, "email", Adding, "now gets invitations and password resets at another address"),
    (Kind::Account, "locked_credentials", Removing, "can now change more of its own credentials"),
    (Kind::ApiToken, "administrator", Adding, "can now act as its administrator"),
    (Kind::ApiToken, "secret_hash", Adding, "has a new secret"),
    (Kind::Administrator, "password", Adding, "can now sign in with a new password"),
    (Kind::Ban, "network account", Removing, "no longer blocks its network or account"),
    (Kind::Gateway, "keys.token_key", Adding, "can now be enrolled with a new token"),
    (Kind::ApiToken, "tenants", Widening, "may now work for further tenants"),
    (Kind::ApiToken, "expires_at", Removing, "may now work for longer"),
    (Kind::Authority, "keys certificates", Adding, "trusts a new CA, whose certificates can log in"),
    (Kind::Authority, "revoked_ids revoked_keys revoked_serials", Removing, "accepts certificates that were revoked"),
    (Kind::Group, "passwords.min_length passwords.max_age passwords.history_count", Removing,
      "may now allow weaker passwords"),
    (Kind::IdentityProvider, "user_filter", Removing, "may now admit users whom its filter excluded"),
    (Kind::IdentityProvider, "base_dn group_base_dn bind_template servers username_attribute ssh_key_attribute url issuer \
        client_id username_claim groups_claim second_factor domain group_attribute nas_identifier", AnyChange,
      "may now admit other users"),
    (Kind::IdentityProvider, "require_message_authenticator", Becoming("false"), "now accepts responses that can be forged"),
    (Kind::IdentityProvider, "allowed_folders", Adding, "can now give its users further folders"),
    // A list can allow more than `any`, which has no private addresses.
    (Kind::Gateway, "client_networks", Adding, "may now report further client addresses"),
    (Kind::Partner, "as2.allow_plain_http", Becoming("true"), "can now exchange AS2 messages without TLS"),
    (Kind::Partner, "enabled", Becoming("true"), "can exchange files again, and the files that have waited are sent"),
    (Kind::Partner, "shares_files_with", Widening, "may now get the files of further partners, and they its own"),
    (Kind::Scanner, "on_failure", Becoming(r#""accept""#), "now accepts files that could not be scanned"),
    (Kind::Service, "user_authorities tls.authorities", Adding, "trusts a new CA, whose certificates can log in"),
    (Kind::Service, "allowed_networks", Widening, "may now accept further addresses"),
    (Kind::Service, "proxy_networks", Adding, "lets further proxies state a client's address"),
    (Kind::Service, "gateways", Adding, "can now be reached through a further gateway, which states its clients' addresses"),
    (Kind::Service, "publish_unencrypted", Becoming("true"), "may now let gateways read passwords and files"),
    (Kind::Service, "restrictions.hours", Widening, "may now accept logins at other times"),
    (Kind::Service, "restrictions.files_allowed restrictions.max_upload_size", Widening, "may now accept further files"),
    (Kind::Service, "restrictions.files_denied", Removing, "now accepts file names that it denied"),
    (Kind::Service, "ftp.require_tls_control ftp.require_tls_data", Becoming("false"), "now accepts unencrypted connections"),
    (Kind::Settings, "mfa.required_for_administrators", Becoming("false"), "administrators no longer need a second factor"),
    (Kind::Settings, "mail.password_reset", Becoming("true"), "passwords can now be reset by e-mail"),
    (Kind::Settings, "metrics_networks", Widening, "further addresses may now read the metrics"),
    (Kind::Settings, "approval", Becoming("false"), "changes no longer need a second administrator"),
    (Kind::Tenant, "folders", Adding, "can now give its accounts and transfers further folders"),
    (Kind::Tenant, "shared.groups shared.smtp_servers shared.scanners shared.scripts shared.pgp_keys \
      shared.gateways", Adding, "can now use further shared objects"),
    (Kind::Tenant, "allow_private_network", Becoming("true"), "can now reach private addresses"),
    (Kind::Storage, "restricted", Becoming("false"), "can now be mounted and browsed by operators"),
    (Kind::Totp, "id", Removing, "no longer protects its user"),
];

/// Describes each safeguard of an object that the second view weakens.
pub(super) fn weakened(views: [&View; 2], key: &ObjectKey) -> Vec<&'static str> {
    let specs = views.map(|view| match view.object(key) {
        Some(object) => object.spec.to_value(),
        None if key.kind == Kind::Settings => serde_json::json!(view.settings()),
        None => Value::Null,
    });

    // Other objects take effect through those that refer to them, or have their own entry in the review.
    if specs[0].is_null() && key.kind != Kind::ApiToken
        || specs[1].is_null() && !matches!(key.kind, Kind::Totp | Kind::Ban)
    {
        return Vec::new();
    }

    let is_weakened = |path: &str, rule: &WeakenedBy| {
        let values = specs
            .each_ref()
            .map(|spec| path.split('.').fold(spec, |value, name| &value[name]));
        let [was_unlimited, is_unlimited] = values.map(|value| value.is_null() || *value == ANY);
        let [old, new] = values.map(|value| match value {
            Value::Null => &[],
            Value::Array(items) => &items[..],
            value => std::slice::from_ref(value),
        });
        let is_added = new.iter().any(|entry| !old.contains(entry));

        match rule {
            Adding => is_added,
            Removing => old.iter().any(|entry| !new.contains(entry)),
            Widening => !was_unlimited && (is_unlimited || is_added),
            Becoming(value) => is_added && value.parse().is_ok_and(|value| new.contains(&value)),
            AnyChange => old != new,
        }
    };

    let found = SAFEGUARDS
        .iter()
        .filter(|(kind, paths, rule, _)| *kind == key.kind && paths.split(' ').any(|path| is_weakened(path, rule)));
    let is_moved = specs.iter().all(Value::is_object) && is_weakened("tenant", &Adding);
    found
        .map(|(.., effect)| *effect)
        .chain(is_moved.then_some("can now be changed by the administrators of its new tenant"))
        .collect()
}

//! Computes the state of an object after a rollback.
//!
//! Credentials, bans and `enabled` flags keep their current values unless the caller names their object.

use std::collections::BTreeSet;

use argosy_model::catalog::{Kind, ObjectKey, Rotatable, Spec};
use argosy_model::x509::RevocationList;
use argosy_net::tls::crl::check_crl;
use serde_json::Value;

use crate::dto::field_name;

/// The state that a rollback gives one object.
#[derive(Debug, Clone, PartialEq)]
pub struct RollbackTarget {
    /// The spec after the rollback, or `None` if the object must not exist.
    pub spec: Option<Spec>,
    /// Names of the fields that are not rolled back.
    pub skipped: Vec<String>,
}

impl RollbackTarget {
    /// Keeps the latest CRLs of a CA, because an older CRL would undo revocations. An old CRL is restored only if there
    /// is no newer one from its issuer.
    pub fn with_latest_crls(mut self, latest: Option<&Spec>) -> Self {
        let Some(Spec::Authority(restored)) = &mut self.spec else {
            return self;
        };
        let Some(Spec::Authority(latest)) = latest else {
            return self;
        };

        let same_issuers = restored.certificates == latest.certificates;
        let is_applicable =
            |crl: &&RevocationList| same_issuers || check_crl(crl, &restored.certificates, Some(latest), None).is_ok();
        let mut crls: Vec<_> = latest.crls.iter().filter(is_applicable).cloned().collect();
        for crl in &restored.crls {
            if crls.iter().all(|newer| newer.issuer() != crl.issuer()) {
                crls.push(crl.clone());
            }
        }
        if crls != restored.crls {
            restored.crls = crls;
            self.skipped.push("crls".to_owned());
        }
        self
    }
}

/// Returns the rollback target of `key`, given its `old` and `current` specs.
///
/// Unless `is_exact` is set:
/// - API tokens, host keys, certificates, CAs and bans are unchanged.
/// - Accounts and administrators keep their passwords, keys, expiry and `enabled` flag.
/// - Services keep their `enabled` flags and trusted CAs.
/// - A deleted object is restored disabled and without credentials. A restored service refers to its old CAs.
///
/// Automatic bans and join tokens are not configuration, so they are never restored or removed.
pub fn target(key: &ObjectKey, old: Option<&Spec>, current: Option<&Spec>, is_exact: bool) -> RollbackTarget {
    let exactly = |spec: Option<&Spec>| RollbackTarget {
        spec: spec.cloned(),
        skipped: Vec::new(),
    };

    let is_automatic = |spec: &Spec| matches!(spec, Spec::Ban(ban) if ban.automatic);
    if !key.kind.metadata().is_declarative || old.or(current).is_some_and(is_automatic) {
        return exactly(current);
    }

    if is_exact {
        return match old {
            Some(Spec::HostKey(old)) => without_old_switch(old, current),
            Some(Spec::Certificate(old)) => without_old_switch(old, current),
            Some(Spec::PgpKey(old)) => without_old_switch(old, current),
            _ => exactly(old),
        };
    }

    let unchanged = || RollbackTarget {
        spec: current.cloned(),
        skipped: vec!["the whole object".to_owned()],
    };
    match old {
        _ if key.kind.metadata().is_credential => unchanged(),
        None => exactly(None),
        Some(old) => without_old_credentials(old, current).unwrap_or_else(unchanged),
    }
}

/// Returns a rollback target that has no credential that `old` lacks, because a thief may have added it.
///
/// A user keeps the credentials that both versions have. Any other object whose key or secret was replaced gets the old
/// one, so the caller must name it. Bans stay as they are.
pub fn target_without_new_credentials(key: &ObjectKey, old: Option<&Spec>, current: Option<&Spec>) -> RollbackTarget {
    if key.kind == Kind::Ban {
        return target(key, old, current, false);
    }
    let Some(earlier) = old else {
        return target(key, None, current, true);
    };
    let Some(later) = current else {
        return target(key, old, None, false);
    };

    let old_digests = earlier.credential_digests();
    let current_digests = later.credential_digests();
    if old_digests != current_digests {
        if matches!(key.kind, Kind::ApiToken | Kind::Totp) {
            return target(key, None, current, true);
        }

        let is_user = matches!(key.kind, Kind::Account | Kind::Administrator);
        if !is_user && current_digests.is_subset(&old_digests) {
            return target(key, old, current, false);
        }
    }

    let mut restored = target(key, old, current, true);
    match (&mut restored.spec, later) {
        (Some(Spec::Account(account)), Spec::Account(now)) => {
            account.enabled &= now.enabled;
            account.expires_at = account.expires_at.into_iter().chain(now.expires_at).min();
            account.principals.retain(|name| now.principals.contains(name));
            account.password.take_if(|hash| now.password.as_ref() != Some(&*hash));
            account.certificates.retain(|rule| now.certificates.contains(rule));
            account.tokens.retain(|token| now.tokens.contains(token));
            account
                .keys
                .retain(|entry| now.keys.iter().any(|kept| kept.key == entry.key));
            account.prune_self_added();
        }
        (Some(Spec::Administrator(administrator)), Spec::Administrator(now)) => {
            administrator.enabled &= now.enabled;
            administrator
                .password
                .take_if(|hash| now.password.as_ref() != Some(&*hash));
        }
        (Some(Spec::ApiToken(token)), Spec::ApiToken(now)) => {
            token.expires_at = token.expires_at.into_iter().chain(now.expires_at).min();
        }
        (Some(Spec::Gateway(gateway)), Spec::Gateway(now)) => gateway.enabled &= now.enabled,
        (Some(Spec::IdentityProvider(provider)), Spec::IdentityProvider(now)) => provider.enabled &= now.enabled,
        (Some(Spec::Partner(partner)), Spec::Partner(now)) => partner.enabled &= now.enabled,
        _ => {}
    }

    restored
}

/// Returns `old` without an earlier date of its rotation, which may have passed and would switch the key at once.
fn without_old_switch<T: Rotatable>(old: &T, current: Option<&Spec>) -> RollbackTarget {
    let date = current.and_then(T::from_spec).and_then(|key| key.rotation().switch_at);
    let mut spec = old.clone();
    let removed = spec.rotation_mut().switch_at.take_if(|time| Some(*time) != date);
    RollbackTarget {
        spec: Some(spec.into()),
        skipped: Vec::from_iter(removed.map(|_| "switch_at".to_owned())),
    }
}

/// Returns `old` with the credentials of `current`, or `None` if it would need a secret that no longer exists.
fn without_old_credentials(old: &Spec, current: Option<&Spec>) -> Option<RollbackTarget> {
    let mut spec = old.clone();
    let mut skipped: Vec<_> = spec.keep_credentials(current).into_iter().map(str::to_owned).collect();

    let mut value = spec.to_value();
    let current_value = current.map(Spec::to_value).unwrap_or_default();
    let secrets = spec
        .secrets()
        .into_iter()
        .chain(current.map(Spec::secrets).unwrap_or_default());
    let pointers: BTreeSet<_> = secrets.map(|(pointer, _)| pointer).collect();
    skipped.extend(copy_secrets(&current_value, &mut value, &pointers));

    if !pointers.is_empty() {
        spec = spec.kind().deserialize_spec(&value).ok()?;
        // Do not restore a transfer without its secrets. It would go on running, although its archives need the
        // passwords.
        if matches!(spec, Spec::Transfer(_)) && (spec.secrets().len() < old.secrets().len() || spec.validate().is_err())
        {
            return None;
        }
    }

    let skipped = if spec == *old { Vec::new() } else { skipped };
    Some(RollbackTarget {
        spec: Some(spec),
        skipped,
    })
}

/// Replaces the secrets at `pointers` in `old` with those of `current`, and returns the names of these fields.
///
/// An item of a list gets its secret only if it is otherwise unchanged, so that a secret never moves to another item.
fn copy_secrets(current: &Value, old: &mut Value, pointers: &BTreeSet<String>) -> Vec<String> {
    let [bare_current, bare_old] = [current, &*old].map(|value| {
        let mut value = value.clone();
        for pointer in pointers {
            value.pointer_mut(pointer).map(Value::take);
        }
        value
    });

    let mut replaced = Vec::new();
    for pointer in pointers {
        let mut ancestors = pointer.rmatch_indices('/').map(|(end, _)| &pointer[..end]);
        let is_item = |prefix: &&str| {
            prefix
                .rsplit('/')
                .next()
                .is_some_and(|latest| latest.parse::<usize>().is_ok())
        };
        let item = ancestors.find(is_item);
        let unchanged = item.is_none_or(|item| bare_current.pointer(item) == bare_old.pointer(item));

        if let Some(field) = old.pointer_mut(pointer) {
            *field = if unchanged {
                current.pointer(pointer).cloned().unwrap_or_default()
            } else {
                Value::Null
            };
            replaced.push(field_name(pointer));
        }
    }

    replaced
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::{
        AdminRole, Administrator, AllowList, Authority, Ban, BanTarget, ClientCertificates, PasswordHash, Service,
        Settings,
    };
    use argosy_model::ids::Name;
    use argosy_model::x509::testing::{self, Issuer};
    use serde_json::json;

    use super::*;

    fn key(kind: Kind) -> ObjectKey {
        ObjectKey {
            kind,
            name: Name::parse("x").unwrap(),
        }
    }

    fn administrator(enabled: bool, role: AdminRole, password: Option<&str>) -> Spec {
        Spec::Administrator(Administrator {
            file_content: false,
            email: None,
            tenants: AllowList::Any,
            enabled,
            role,
            password: password.map(|hash| PasswordHash(hash.to_owned())),
        })
    }

    #[test]
    fn keeps_credentials_and_enabled_flag_by_default() {
        let old = administrator(true, AdminRole::Viewer, Some("old"));
        let now = administrator(false, AdminRole::Owner, Some("new"));
        let key = key(Kind::Administrator);
        let default_target = target(&key, Some(&old), Some(&now), false);
        assert_eq!(
            default_target.spec,
            Some(administrator(false, AdminRole::Viewer, Some("new")))
        );
        assert_eq!(default_target.skipped, ["enabled", "password"]);
        assert_eq!(target(&key, Some(&old), Some(&now), true).spec, Some(old.clone()));
        // A deleted administrator is restored, but cannot log in.
        let restored = target(&key, Some(&old), None, false);
        assert_eq!(restored.spec, Some(administrator(false, AdminRole::Viewer, None)));
        assert_eq!(target(&key, None, Some(&now), false).spec, None);
    }

    #[test]
    fn revoking_new_credentials_revives_nothing() {
        let viewer = |enabled, password| Some(administrator(enabled, AdminRole::Viewer, password));
        let owner = |enabled, password| Some(administrator(enabled, AdminRole::Owner, password));
        for (old, now, expected) in [
            (viewer(true, Some("a")), owner(true, Some("a")), viewer(true, Some("a"))),
            (viewer(true, Some("a")), owner(true, Some("b")), viewer(true, None)),
            (viewer(true, Some("a")), owner(false, None), viewer(false, None)),
            (viewer(false, None), owner(true, Some("b")), viewer(false, None)),
            (viewer(true, Some("a")), None, viewer(false, None)),
            (None, owner(true, Some("b")), None),
        ] {
            let result = target_without_new_credentials(&key(Kind::Administrator), old.as_ref(), now.as_ref());
            assert_eq!(result.spec, expected, "{old:?} {now:?}");
        }
    }

    #[test]
    fn secret_is_not_copied_to_different_list_item() {
        let spec = |url, secret: Value| {
            let targets = [("same", &secret), (url, &secret)].map(|(url, key)| json!({ "url": url, "key": key }));
            json!({ "token": secret, "targets": targets })
        };
        let current = spec("new", json!("current"));
        let mut old = spec("old", json!("revoked"));
        let pointers = ["/token", "/targets/0/key", "/targets/1/key"].map(str::to_owned);
        copy_secrets(&current, &mut old, &pointers.into());
        let targets = json!([{ "url": "same", "key": "current" }, { "url": "old", "key": null }]);
        assert_eq!(old, json!({ "token": "current", "targets": targets }));
    }

    #[test]
    fn transfer_is_not_restored_without_its_password() {
        let password = argosy_model::catalog::Secret::new(vec![1]);
        let stored = json!({
            "source": { "storage": "s", "path": "/in" },
            "destinations": [{ "storage": "s", "path": "/out" }],
            "steps": [{ "type": "zip", "encrypt": true, "password": password }],
        });
        let old = Kind::Transfer.deserialize_spec(&stored).unwrap();
        let result = target(&key(Kind::Transfer), Some(&old), None, false);
        assert_eq!(result.spec, None);
        assert_eq!(result.skipped, ["the whole object"]);
    }

    #[test]
    fn service_keeps_trusted_cas_by_default() {
        let service = |port, trusted: &str, client_certificates| {
            let mut service = Service::sftp(port, Vec::new());
            service.user_authorities = vec![Name::parse(trusted).unwrap().into()];
            service.tls.authorities = service.user_authorities.clone();
            service.tls.client_certificates = client_certificates;
            Some(Spec::Service(service))
        };
        let key = key(Kind::Service);
        let old = service(22, "stolen", ClientCertificates::Optional);
        for (trusted, client_certificates) in [
            ("new", ClientCertificates::Optional),
            ("stolen", ClientCertificates::Off),
        ] {
            let now = service(23, trusted, client_certificates);
            let default_target = target(&key, old.as_ref(), now.as_ref(), false);
            assert_eq!(default_target.spec, service(22, trusted, client_certificates));
            assert!(default_target.skipped.contains(&"authorities".to_owned()));
            assert_eq!(target(&key, old.as_ref(), now.as_ref(), true).spec, old);
        }
    }

    #[test]
    fn credential_kinds_are_unchanged_by_default() {
        let spec = Spec::Settings(Settings::default());
        for kind in [
            Kind::ApiToken,
            Kind::HostKey,
            Kind::Certificate,
            Kind::Authority,
            Kind::Ban,
        ] {
            assert_eq!(target(&key(kind), None, Some(&spec), false).spec, Some(spec.clone()));
            assert_eq!(target(&key(kind), Some(&spec), None, false).spec, None);
            assert_eq!(target(&key(kind), Some(&spec), None, true).spec, Some(spec.clone()));
        }
    }

    fn authority(issuers: &[&Issuer], crls: &[&RevocationList]) -> Spec {
        let certificates = issuers.iter().copied().map(testing::anchor).collect();
        let crls = crls.iter().copied().cloned().collect();
        Spec::Authority(Authority::tls_client(certificates, crls))
    }

    #[test]
    fn never_restores_older_crl() {
        let first = testing::issuer("One");
        let second = testing::issuer("Other");
        let [old_crl, new_crl] = [1, 2].map(|number| testing::crl_revoking(&first, number, &[7]));
        let second_crl = testing::crl_revoking(&second, 1, &[7]);
        let both = [&first, &second];
        for (old, latest, crls, is_reported) in [
            (
                authority(&both, &[&old_crl]),
                authority(&both, &[&new_crl]),
                vec![&new_crl],
                true,
            ),
            (
                authority(&both, &[]),
                authority(&both, &[&new_crl]),
                vec![&new_crl],
                true,
            ),
            (
                authority(&both, &[&old_crl]),
                authority(&both, &[]),
                vec![&old_crl],
                false,
            ),
            (
                authority(&both, &[&second_crl, &old_crl]),
                authority(&both, &[&new_crl]),
                vec![&new_crl, &second_crl],
                true,
            ),
            // The CA's certificate changed, and each certificate has its own CRL.
            (
                authority(&[&second], &[&second_crl]),
                authority(&[&first], &[&new_crl]),
                vec![&second_crl],
                false,
            ),
        ] {
            let result = target(&key(Kind::Authority), Some(&old), Some(&latest), true).with_latest_crls(Some(&latest));
            let Some(Spec::Authority(restored)) = &result.spec else {
                panic!("the rollback removed the CA: {result:?}");
            };
            assert_eq!(restored.crls.iter().collect::<Vec<_>>(), crls);
            assert_eq!(result.skipped.contains(&"crls".to_owned()), is_reported);
        }
    }

    #[test]
    fn automatic_ban_is_neither_lifted_nor_restored() {
        let ban = |automatic| {
            Spec::Ban(Ban {
                target: BanTarget::Account(Name::parse("alice").unwrap()),
                reason: String::new(),
                until: None,
                automatic,
                services_only: false,
                gateways_only: false,
            })
        };
        let rolled_back = |old, now| target(&key(Kind::Ban), old, now, true).spec;
        let automatic = ban(true);
        let manual = ban(false);
        assert_eq!(rolled_back(None, Some(&automatic)), Some(automatic.clone()));
        assert_eq!(rolled_back(Some(&automatic), None), None);
        assert_eq!(rolled_back(None, Some(&manual)), None);
        assert_eq!(rolled_back(Some(&manual), None), Some(manual.clone()));
    }
}

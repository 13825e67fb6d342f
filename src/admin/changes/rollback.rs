//! What an object is to be after a rollback. Credentials, bans and switches stay as they are unless they are asked for.
//!
//! Which objects are touched is left to `history`; the transaction, to `routes::rollback`.

use std::collections::BTreeSet;

use argosy_model::catalog::{ObjectKey, Spec};
use argosy_model::x509::RevocationList;
use serde_json::Value;

use crate::dto::{check_crl, field_name};

/// What a rollback makes of one object.
#[derive(Debug, Clone, PartialEq)]
pub struct Target {
    /// What it is to be; `None`: not there.
    pub spec: Option<Spec>,
    /// What was not taken from the past.
    pub left: Vec<String>,
}

impl Target {
    /// Leaves an authority the revocation lists that it had last, for an older one would take revocations back. One of the
    /// past comes along only where there is no other of its issuer.
    pub fn with_lists_of(mut self, last: Option<&Spec>) -> Self {
        let (Some(Spec::Authority(then)), Some(Spec::Authority(last))) = (&mut self.spec, last) else {
            return self;
        };
        let same_issuers = then.certificates == last.certificates;
        let fits =
            |list: &&RevocationList| same_issuers || check_crl(list, &then.certificates, Some(last), None).is_ok();
        let mut lists: Vec<_> = last.crls.iter().filter(fits).cloned().collect();
        for list in &then.crls {
            if lists.iter().all(|newer| newer.issuer() != list.issuer()) {
                lists.push(list.clone());
            }
        }
        if lists != then.crls {
            then.crls = lists;
            self.left.push("crls".to_owned());
        }
        self
    }
}

/// What `key` is to be, which was `was` then and is `now`.
///
/// Without `with_credentials` an API token, a host key, a certificate, an authority and a ban stay as they are; an account and an
/// administrator keep their passwords, keys, expiry and switch; a service keeps its switches and whose certificates it
/// takes. What does not exist any more comes back switched off and without credentials of its own; such a service names
/// the authorities that it did. A ban that the cluster made by itself is no setting to go back
/// to: it stays, or stays away, in any case.
pub fn target(key: &ObjectKey, was: Option<&Spec>, now: Option<&Spec>, with_credentials: bool) -> Target {
    let whole = |spec: Option<&Spec>| Target {
        spec: spec.cloned(),
        left: Vec::new(),
    };
    let is_automatic = |spec: &Spec| matches!(spec, Spec::Ban(ban) if ban.automatic);
    if was.or(now).is_some_and(is_automatic) {
        return whole(now);
    }
    if with_credentials {
        return whole(was);
    }
    let unchanged = || Target {
        spec: now.cloned(),
        left: vec!["everything".to_owned()],
    };
    match was {
        _ if key.kind.metadata().is_credential => unchanged(),
        None => whole(None),
        Some(was) => without_old_credentials(was, now).unwrap_or_else(unchanged),
    }
}

/// Returns `was` with the credentials of `now`, or `None` if it would need a secret that no longer exists.
fn without_old_credentials(was: &Spec, now: Option<&Spec>) -> Option<Target> {
    let mut spec = was.clone();
    let mut left: Vec<_> = spec.keep_credentials(now).into_iter().map(str::to_owned).collect();
    let (mut value, current) = (spec.to_value(), now.map(Spec::to_value).unwrap_or_default());
    let secrets = spec
        .secrets()
        .into_iter()
        .chain(now.map(Spec::secrets).unwrap_or_default());
    let pointers: BTreeSet<_> = secrets.map(|(pointer, _)| pointer).collect();
    left.extend(copy_secrets(&current, &mut value, &pointers));
    if !pointers.is_empty() {
        spec = spec.kind().deserialize_spec(value).ok()?;
    }
    let left = if spec == *was { Vec::new() } else { left };
    Some(Target { spec: Some(spec), left })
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
        let is_item = |at: &&str| at.rsplit('/').next().is_some_and(|last| last.parse::<usize>().is_ok());
        let item = ancestors.find(is_item);
        let unchanged = item.is_none_or(|item| bare_current.pointer(item) == bare_old.pointer(item));
        if let Some(field) = old.pointer_mut(pointer) {
            *field = current
                .pointer(pointer)
                .filter(|_| unchanged)
                .cloned()
                .unwrap_or_default();
            replaced.push(field_name(pointer));
        }
    }
    replaced
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::{
        AdminRole, Administrator, Authority, Ban, BanTarget, ClientCertificates, Kind, PasswordHash, Service, Settings,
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
            enabled,
            role,
            password: password.map(|hash| PasswordHash(hash.to_owned())),
        })
    }

    #[test]
    fn a_rollback_takes_back_no_credential_and_no_switch_unless_told() {
        let was = administrator(true, AdminRole::Viewer, Some("old"));
        let now = administrator(false, AdminRole::Owner, Some("new"));
        let key = key(Kind::Administrator);
        let plain = target(&key, Some(&was), Some(&now), false);
        assert_eq!(plain.spec, Some(administrator(false, AdminRole::Viewer, Some("new"))));
        assert_eq!(plain.left, ["enabled", "password"]);
        assert_eq!(target(&key, Some(&was), Some(&now), true).spec, Some(was.clone()));
        // What was deleted since comes back, but lets nobody in.
        let back = target(&key, Some(&was), None, false);
        assert_eq!(back.spec, Some(administrator(false, AdminRole::Viewer, None)));
        assert_eq!(target(&key, None, Some(&now), false).spec, None);
    }

    #[test]
    fn a_secret_is_not_copied_to_a_different_list_item() {
        let spec = |url, secret: Value| {
            let targets = [("same", &secret), (url, &secret)].map(|(url, key)| json!({ "url": url, "key": key }));
            json!({ "token": secret, "targets": targets })
        };
        let (current, mut old) = (spec("new", json!("current")), spec("old", json!("revoked")));
        let pointers = ["/token", "/targets/0/key", "/targets/1/key"].map(str::to_owned);
        copy_secrets(&current, &mut old, &pointers.into());
        let targets = json!([{ "url": "same", "key": "current" }, { "url": "old", "key": null }]);
        assert_eq!(old, json!({ "token": "current", "targets": targets }));
    }

    #[test]
    fn a_service_keeps_whose_certificates_it_takes_unless_told() {
        let service = |port, trusted: &str, asks| {
            let mut service = Service::sftp(port, Vec::new());
            service.user_authorities = vec![Name::parse(trusted).unwrap().into()];
            service.tls.authorities = service.user_authorities.clone();
            service.tls.client_certificates = asks;
            Some(Spec::Service(service))
        };
        let (key, was) = (key(Kind::Service), service(22, "stolen", ClientCertificates::Optional));
        for (trusted, asks) in [
            ("new", ClientCertificates::Optional),
            ("stolen", ClientCertificates::Off),
        ] {
            let now = service(23, trusted, asks);
            let plain = target(&key, was.as_ref(), now.as_ref(), false);
            assert_eq!(plain.spec, service(22, trusted, asks));
            assert!(plain.left.contains(&"authorities".to_owned()));
            assert_eq!(target(&key, was.as_ref(), now.as_ref(), true).spec, was);
        }
    }

    #[test]
    fn what_is_a_credential_as_a_whole_stays_as_it_is() {
        let some = Spec::Settings(Settings::default());
        for kind in [
            Kind::ApiToken,
            Kind::HostKey,
            Kind::Certificate,
            Kind::Authority,
            Kind::Ban,
        ] {
            assert_eq!(target(&key(kind), None, Some(&some), false).spec, Some(some.clone()));
            assert_eq!(target(&key(kind), Some(&some), None, false).spec, None);
            assert_eq!(target(&key(kind), Some(&some), None, true).spec, Some(some.clone()));
        }
    }

    fn authority(issuers: &[&Issuer], lists: &[&RevocationList]) -> Spec {
        let certificates = issuers.iter().copied().map(testing::anchor).collect();
        let lists = lists.iter().copied().cloned().collect();
        Spec::Authority(Authority::tls_client(certificates, lists))
    }

    #[test]
    fn an_authority_never_gets_an_older_revocation_list_back() {
        let (one, other) = (testing::issuer("One"), testing::issuer("Other"));
        let [old, new] = [1, 2].map(|number| testing::revoking(&one, number, &[7]));
        let others = testing::revoking(&other, 1, &[7]);
        let both = [&one, &other];
        for (was, last, lists, is_told) in [
            (authority(&both, &[&old]), authority(&both, &[&new]), vec![&new], true),
            (authority(&both, &[]), authority(&both, &[&new]), vec![&new], true),
            (authority(&both, &[&old]), authority(&both, &[]), vec![&old], false),
            (
                authority(&both, &[&others, &old]),
                authority(&both, &[&new]),
                vec![&new, &others],
                true,
            ),
            // Each certificate has its own.
            (
                authority(&[&other], &[&others]),
                authority(&[&one], &[&new]),
                vec![&others],
                false,
            ),
        ] {
            let made = target(&key(Kind::Authority), Some(&was), Some(&last), true).with_lists_of(Some(&last));
            let Some(Spec::Authority(made_of)) = &made.spec else {
                panic!("the authority is gone: {made:?}");
            };
            assert_eq!(made_of.crls.iter().collect::<Vec<_>>(), lists);
            assert_eq!(made.left.contains(&"crls".to_owned()), is_told);
        }
    }

    #[test]
    fn a_ban_that_the_cluster_made_is_neither_lifted_nor_made_again() {
        let ban = |automatic| {
            Spec::Ban(Ban {
                target: BanTarget::Account(Name::parse("alice").unwrap()),
                reason: String::new(),
                until: None,
                automatic,
            })
        };
        let made = |was, now| target(&key(Kind::Ban), was, now, true).spec;
        let (automatic, own) = (ban(true), ban(false));
        assert_eq!(made(None, Some(&automatic)), Some(automatic.clone()));
        assert_eq!(made(Some(&automatic), None), None);
        assert_eq!(made(None, Some(&own)), None);
        assert_eq!(made(Some(&own), None), Some(own.clone()));
    }
}

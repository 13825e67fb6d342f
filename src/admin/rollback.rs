//! What an object is to be after a rollback. Credentials, bans and switches stay as they are unless they are asked for.
//!
//! Which objects are touched is left to `history`; the transaction, to `routes::rollback`.

use super::shapes::authority::acceptable;
use crate::catalog::{Kind, ObjectKey, PasswordState, Service, Spec};
use crate::x509::RevocationList;

/// What a rollback makes of one object.
#[derive(Debug, Clone, PartialEq)]
pub struct Target {
    /// What it is to be; `None`: not there.
    pub spec: Option<Spec>,
    /// What was not taken from the past.
    pub left: Vec<&'static str>,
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
            |list: &&RevocationList| same_issuers || acceptable(list, &then.certificates, Some(last), None).is_ok();
        let mut lists: Vec<_> = last.revocation_lists.iter().filter(fits).cloned().collect();
        for list in &then.revocation_lists {
            if lists.iter().all(|newer| newer.issuer() != list.issuer()) {
                lists.push(list.clone());
            }
        }
        if lists != then.revocation_lists {
            then.revocation_lists = lists;
            self.left.push("revocation_lists");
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
    match key.kind {
        Kind::ApiToken | Kind::HostKey | Kind::Certificate | Kind::Authority | Kind::Ban => Target {
            spec: now.cloned(),
            left: vec!["everything"],
        },
        Kind::Account | Kind::Administrator | Kind::Service => match was {
            None => whole(None),
            Some(was) => kept(was, now),
        },
        Kind::Storage | Kind::Settings | Kind::Group | Kind::Role => whole(was),
    }
}

fn kept(was: &Spec, now: Option<&Spec>) -> Target {
    let mut spec = was.clone();
    let left = match (&mut spec, now) {
        (Spec::Account(account), now) => {
            let now = match now {
                Some(Spec::Account(now)) => Some(now),
                _ => None,
            };
            account.enabled = now.is_some_and(|now| now.enabled);
            account.expires_at = now.map_or(account.expires_at, |now| now.expires_at);
            account.password = now.and_then(|now| now.password.clone());
            account.password_state = now.map_or_else(PasswordState::default, |now| now.password_state.clone());
            account.keys = now.map(|now| now.keys.clone()).unwrap_or_default();
            account.certificates = now.map(|now| now.certificates.clone()).unwrap_or_default();
            account.tokens = now.map(|now| now.tokens.clone()).unwrap_or_default();
            account.principals = now.map(|now| now.principals.clone()).unwrap_or_default();
            vec![
                "enabled",
                "expires_at",
                "password",
                "keys",
                "certificates",
                "principals",
                "tokens",
            ]
        }
        (Spec::Administrator(administrator), now) => {
            let now = match now {
                Some(Spec::Administrator(now)) => Some(now),
                _ => None,
            };
            administrator.enabled = now.is_some_and(|now| now.enabled);
            administrator.password = now.and_then(|now| now.password.clone());
            vec!["enabled", "password"]
        }
        (Spec::Service(service), now) => {
            let now = match now {
                Some(Spec::Service(now)) => Some(now),
                _ => None,
            };
            let trusted_others = now.is_some_and(|now| now.kind == service.kind && keep_trust(service, now));
            service.enabled = now.is_some_and(|now| now.enabled);
            for (node, differs) in &mut service.nodes {
                differs.enabled = now.and_then(|now| now.nodes.get(node)).and_then(|now| now.enabled);
            }
            match trusted_others {
                true => vec!["enabled", "authorities", "client_certificates"],
                false => vec!["enabled"],
            }
        }
        _ => Vec::new(),
    };
    let left = if spec == *was { Vec::new() } else { left };
    Target { spec: Some(spec), left }
}

/// Leaves `service` whose certificates it takes `now`: they are credentials. Whether it took others then.
fn keep_trust(service: &mut Service, now: &Service) -> bool {
    let then = service.clone();
    service.user_authorities.clone_from(&now.user_authorities);
    service.tls.authorities.clone_from(&now.tls.authorities);
    service.tls.client_certificates = now.tls.client_certificates;
    *service != then
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::catalog::{Administrator, Authority, Ban, BanTarget, ClientCertificates, PasswordHash, Role, Settings};
    use crate::ids::Name;
    use crate::x509::testing::{self, Issuer};

    fn key(kind: Kind) -> ObjectKey {
        ObjectKey {
            kind,
            name: Name::parse("x").unwrap(),
        }
    }

    fn administrator(enabled: bool, role: Role, password: Option<&str>) -> Spec {
        Spec::Administrator(Administrator {
            enabled,
            role,
            password: password.map(|hash| PasswordHash(hash.to_owned())),
        })
    }

    #[test]
    fn a_rollback_takes_back_no_credential_and_no_switch_unless_told() {
        let was = administrator(true, Role::Viewer, Some("old"));
        let now = administrator(false, Role::Owner, Some("new"));
        let key = key(Kind::Administrator);
        let plain = target(&key, Some(&was), Some(&now), false);
        assert_eq!(plain.spec, Some(administrator(false, Role::Viewer, Some("new"))));
        assert_eq!(plain.left, ["enabled", "password"]);
        assert_eq!(target(&key, Some(&was), Some(&now), true).spec, Some(was.clone()));
        // What was deleted since comes back, but lets nobody in.
        let back = target(&key, Some(&was), None, false);
        assert_eq!(back.spec, Some(administrator(false, Role::Viewer, None)));
        assert_eq!(target(&key, None, Some(&now), false).spec, None);
    }

    #[test]
    fn a_service_keeps_whose_certificates_it_takes_unless_told() {
        let service = |port, trusted: &str, asks| {
            let mut service = Service::sftp(port, Vec::new());
            service.user_authorities = vec![Name::parse(trusted).unwrap()];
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
            assert!(plain.left.contains(&"authorities"));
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
            assert_eq!(made_of.revocation_lists.iter().collect::<Vec<_>>(), lists);
            assert_eq!(made.left.contains(&"revocation_lists"), is_told);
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

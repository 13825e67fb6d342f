//! The rules that are checked when a command is applied, against the state after its changes.

use std::collections::{BTreeMap, BTreeSet};

use argosy_model::catalog::folders::Place;
use argosy_model::catalog::limits::{MAX_BANS, MAX_INHERITED, MAX_JOIN_TOKENS};
use argosy_model::catalog::{
    AdminRole, AuthorityKind, Group, Kind, ObjectKey, ObjectMap, Rejection, Spec, TotpOwner, View, Violation, inherit,
};
use argosy_model::ids::{Name, skeleton};

use super::transfers;
use crate::apply::Touched;

/// Checks every rule that the changes in `touched` could have broken.
pub(crate) fn check(next: &View, touched: &Touched) -> Result<(), Rejection> {
    for (key, put) in touched {
        let Some(put) = put else {
            if let Some(rejection) = Rejection::in_use(key, &mut next.referrers(key)) {
                return Err(rejection);
            }
            continue;
        };

        let owner = (key.kind == Kind::Totp).then(|| TotpOwner::parse(key.name.as_str()));
        let parent = owner.flatten().map(|owner| owner.parent());
        let mut references = put.object.spec.references().into_iter().chain(parent);
        if let Some(to) = references.find(|to| !next.contains(to.kind, &to.name)) {
            return Err(Rejection::MissingReference { from: key.clone(), to });
        }
    }

    for (key, put) in touched {
        if key
            .kind
            .metadata()
            .singleton
            .is_some_and(|name| name != key.name.as_str())
        {
            return Err(Violation::SingletonName { kind: key.kind }.into());
        }

        if let Some(Spec::Account(account)) = put.as_ref().map(|put| &put.object.spec)
            && !inherit::is_within_limit(next, account)
        {
            return Err(Violation::InheritsTooMany { key: key.clone() }.into());
        }
    }

    let touches = |kinds: &[Kind]| touched.keys().any(|key| kinds.contains(&key.kind));
    if touches(&[Kind::Service]) {
        check_ports(next)?;
    }

    if touches(&[Kind::Service, Kind::Certificate, Kind::Authority]) {
        check_trust(next)?;
    }

    if touches(&[Kind::Group]) {
        check_inheritance(&next.groups)?;
        check_members(next)?;
    }

    if touches(&[Kind::IdentityProvider, Kind::Group, Kind::Storage]) {
        check_folder_templates(next)?;
    }

    check_private_pgp_keys(next, touched)?;

    if next.bans.len() > MAX_BANS {
        return Err(Violation::TooManyBans.into());
    }
    if next.join_tokens.len() > MAX_JOIN_TOKENS {
        return Err(Violation::TooManyJoinTokens.into());
    }

    let mut administrators = next.administrators.values().map(|object| &object.spec);
    if touches(&[Kind::Administrator]) && !administrators.any(|admin| admin.enabled && admin.role == AdminRole::Owner) {
        return Err(Violation::LastOwner.into());
    }

    Ok(())
}

/// Checks that no name that `before` does not have can be mistaken for another.
pub(crate) fn check_new_names(before: &View, next: &View, touched: &Touched) -> Result<(), Violation> {
    for (key, _) in touched.iter().filter(|(_, put)| put.is_some()) {
        let name = key.name.as_str();
        let known = before.objects(key.kind);

        // The names that a tenant owns must neither reveal nor block those of others.
        let comparable = |name: &str| match next.prefix_owner(name) {
            Some(tenant) if key.kind.metadata().allows_tenant => format!("{tenant}\n{}", skeleton(name)),
            _ => skeleton(name),
        };

        let similar = match key.kind {
            _ if known.revision(name).is_some() => None,
            // The cluster chooses such names too.
            Kind::Ban | Kind::JoinToken | Kind::StorageKey | Kind::Totp => None,
            kind => {
                // Of two new names, the later one is refused.
                let has_priority = |other: &str| other < name || known.revision(other).is_some();
                let mut others = next.objects(kind).similar_names(name).into_iter();
                others.find(|other| has_priority(other.as_str()) && comparable(other.as_str()) == comparable(name))
            }
        };
        if let Some(other) = similar.cloned() {
            return Err(Violation::ConfusableName {
                key: key.clone(),
                other,
            });
        }
    }

    Ok(())
}

/// Checks that every step that signs or decrypts has a private key.
fn check_private_pgp_keys(view: &View, touched: &Touched) -> Result<(), Violation> {
    for transfer in transfers::affected(view, touched, Kind::PgpKey) {
        for key in transfer.spec.all_steps().flat_map(|step| step.private_keys()) {
            if view
                .pgp_keys
                .get(key.name())
                .is_some_and(|key| key.spec.private_key.is_none())
            {
                let transfer = transfer.name.clone();
                let key = key.name().clone();
                return Err(Violation::NoPrivatePgpKey { transfer, key });
            }
        }
    }
    Ok(())
}

/// Checks that no group inherits from itself, or from too many others.
fn check_inheritance(groups: &ObjectMap<Group>) -> Result<(), Violation> {
    for start in groups.keys() {
        let key = || ObjectKey {
            kind: Kind::Group,
            name: start.clone(),
        };

        let mut inherited: BTreeSet<&Name> = BTreeSet::new();
        let mut pending = vec![start];
        while let Some(name) = pending.pop() {
            for parent in groups.get(name).into_iter().flat_map(|group| &group.spec.groups) {
                if parent.name() == start {
                    let key = key();
                    let through = name.clone();
                    return Err(Violation::InheritanceCycle { key, through });
                }
                if inherited.insert(parent) {
                    pending.push(parent);
                }
            }
            if inherited.len() > MAX_INHERITED {
                return Err(Violation::InheritsTooMany { key: key() });
            }
        }
    }

    Ok(())
}

/// Checks that a changed group takes no account over the inheritance limit, which would deny it everything.
fn check_members(view: &View) -> Result<(), Violation> {
    if view.groups.len() <= MAX_INHERITED {
        return Ok(());
    }
    let mut accounts = view.accounts.distinct_by_membership();
    match accounts.find(|account| !inherit::is_within_limit(view, &account.spec)) {
        Some(account) => Err(Violation::MemberInheritsTooMany {
            account: account.name.clone(),
        }),
        None => Ok(()),
    }
}

/// Checks that the users of different identity providers cannot get the same folder through `{username}`, whether in a
/// home or in a mount of a group.
fn check_folder_templates(view: &View) -> Result<(), Violation> {
    let mut earlier: Vec<(&Name, Place)> = Vec::new();
    for provider in view.identity_providers.values() {
        let spec = &provider.spec;
        let groups = spec.possible_groups(view);
        let mounts = spec
            .home
            .iter()
            .chain(groups.into_iter().flat_map(|group| &group.spec.mounts));
        let templates: Vec<_> = mounts.filter(|mount| mount.is_template()).collect();
        for mount in &templates {
            let place = view.place(&mount.location());
            if let Some((first, _)) = earlier.iter().find(|(_, other)| place.overlaps(other)) {
                return Err(Violation::SharedFolderTemplate {
                    first: Name::clone(first),
                    second: provider.name.clone(),
                    folder: mount.folder.to_string(),
                });
            }
        }
        earlier.extend(
            templates
                .into_iter()
                .map(|mount| (&provider.name, view.place(&mount.location()))),
        );
    }
    Ok(())
}

/// Checks that no two enabled services use the same port, on the nodes or on a gateway.
fn check_ports(view: &View) -> Result<(), Violation> {
    let mut ports = BTreeMap::new();
    for service in view.services.values().filter(|service| service.spec.enabled) {
        let port = service.spec.port;
        let second = service.name.clone();
        if let Some(first) = ports.insert(port, second.clone()) {
            return Err(Violation::PortConflict { first, second, port });
        }
    }
    let mut published = BTreeMap::new();
    for service in view.services.values() {
        for gateway in &service.spec.gateways {
            if let Some(port) = service.spec.port_on_gateway(gateway)
                && let Some(first) = published.insert((gateway, port), &service.name)
            {
                let first = first.clone();
                let second = service.name.clone();
                return Err(Violation::PortConflict { first, second, port });
            }
        }
    }
    Ok(())
}

/// Checks that each service has usable certificates, and trusts only CAs of the right kind.
fn check_trust(view: &View) -> Result<(), Violation> {
    for object in view.services.values() {
        let service = object.name.clone();
        let spec = &object.spec;
        if spec.kind.is_tls() && spec.enabled && spec.tls.certificates.is_empty() {
            return Err(Violation::NoCertificate { service });
        }

        let mut certificates = spec
            .tls
            .certificates
            .iter()
            .filter_map(|name| view.certificates.get(name.name()));
        if let Some(unsigned) = certificates.find(|certificate| certificate.spec.issued.is_none()) {
            let certificate = unsigned.name.clone();
            return Err(Violation::UnsignedCertificate { service, certificate });
        }

        for (names, needed) in [
            (&spec.tls.authorities, AuthorityKind::TlsClient),
            (&spec.user_authorities, AuthorityKind::SshUser),
        ] {
            let mut authorities = names.iter().filter_map(|name| view.authorities.get(name.name()));
            if let Some(wrong) = authorities.find(|authority| authority.spec.kind != needed) {
                return Err(Violation::WrongAuthorityKind {
                    service,
                    authority: wrong.name.clone(),
                    needed,
                });
            }
        }
    }

    Ok(())
}

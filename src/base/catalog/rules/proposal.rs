//! The rules that are checked before a change is proposed.

use std::collections::BTreeMap;
use std::net::IpAddr;

use argosy_model::catalog::{
    Ban, BanTarget, HostKey, Kind, ObjectMap, ProviderSource, Registered, Service, ServiceKind, Totp, TotpOwner,
    Transaction, Transfer, View,
};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::ssh_algorithms::{self, SshSettingsError};
use argosy_util::error::explained;

/// The reason why a change is not proposed.
#[explained]
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ProposalError {
    #[error("service `{service}` would reject every client: its `ssh.{}` {}", error.field, error.reason)]
    UnusableSshService { service: Name, error: SshSettingsError },
    #[error("`name` must have the name of an LDAP or RADIUS user in lower case")]
    #[hint("use `{canonical}`")]
    TotpOwnerCase { canonical: TotpOwner },
    #[error("ban `{ban}` would lock out your own address {address}, and you could not lift it")]
    #[hint(
        "choose a network that excludes the address, have an owner add it to `throttle.exempt_networks` in the \
         settings, or run the command on a node"
    )]
    SelfBan { ban: Name, address: IpAddr },
    #[error("gateway `{gateway}` does not exist")]
    #[hint("create it with `argosy gateway create`, or leave it out")]
    UnknownGateway { gateway: Name },
    #[error(
        "a rule in `mfa.required_for` names the identity provider `{provider}`, which must therefore have the type \
         `radius` and a `second_factor`"
    )]
    NotSecondFactor { provider: Name },
    #[error(
        "transfers `{transfer}` and `{other}` would take the same files, and one would remove them before the other has them"
    )]
    #[hint("add a destination to `{other}` instead, or give each transfer its own `include`")]
    CompetingTransfers { transfer: Name, other: Name },
}

/// Checks a transaction that an administrator requests at the time `now`. `from` is `None` on the local socket.
pub fn check_proposal(
    view: &View,
    transaction: &Transaction,
    from: Option<IpAddr>,
    now: UnixMillis,
) -> Result<(), ProposalError> {
    check_ssh_services(view, transaction, |key| key)?;
    // No administrator is present when a rotation switches on its date.
    check_ssh_services(view, transaction, |key| key.rotation.next.as_deref().unwrap_or(key))?;
    check_totp_owners(view, transaction)?;
    check_gateways(view, transaction)?;
    check_second_factors(view, transaction)?;
    check_competitors(view, transaction)?;
    from.map_or(Ok(()), |address| check_self_ban(view, transaction, address, now))
}

/// Iterates over the specs of one kind that `transaction` puts.
fn puts<T: Registered>(transaction: &Transaction) -> impl Iterator<Item = (&Name, &T)> {
    let puts = transaction.puts.iter();
    puts.filter_map(|(name, spec)| Some((name, T::from_spec(spec)?)))
}

/// Returns the specs of one kind as they would be after `transaction`.
fn after<'a, T: Registered>(objects: &'a ObjectMap<T>, transaction: &'a Transaction) -> BTreeMap<&'a Name, &'a T> {
    let mut specs = BTreeMap::new();
    specs.extend(objects.iter().map(|(name, object)| (name, &object.spec)));
    for key in transaction.deletes.iter().filter(|key| key.kind == T::KIND) {
        specs.remove(&key.name);
    }
    specs.extend(puts::<T>(transaction));
    specs
}

/// Checks that no transfer begins to lose its files to another. Two that compete already can still be edited.
fn check_competitors(view: &View, transaction: &Transaction) -> Result<(), ProposalError> {
    let changed = BTreeMap::from_iter(puts::<Transfer>(transaction));
    let is_deleted = |name: &Name| {
        transaction
            .deletes
            .iter()
            .any(|key| key.kind == Kind::Transfer && key.name == *name)
    };
    let stored = |name: &Name| view.transfers.get(name).map(|transfer| &transfer.spec);

    let mut by_source = BTreeMap::<_, Vec<_>>::new();
    for (name, spec) in &changed {
        by_source.entry(spec.input().folder).or_default().push((*name, *spec));
    }

    for (name, spec) in &changed {
        let unchanged = spec.competitors(name, view).map(|other| (&other.name, &other.spec));
        let unchanged = unchanged.filter(|(other, _)| !changed.contains_key(other) && !is_deleted(other));
        let together = by_source[&spec.input().folder].iter().copied();

        for (other, other_spec) in unchanged.chain(together) {
            let has_competed = stored(name)
                .zip(stored(other))
                .is_some_and(|(own, theirs)| own.races(theirs));
            // The state machine has a better message for the transfers of two partners, and a tenant must not learn a name.
            let is_own = spec.tenant == other_spec.tenant
                && (spec.partner.is_none() || other_spec.partner.is_none() || spec.partner == other_spec.partner);
            if other != *name && is_own && spec.races(other_spec) && !has_competed {
                return Err(ProposalError::CompetingTransfers {
                    transfer: Name::clone(name),
                    other: other.clone(),
                });
            }
        }
    }
    Ok(())
}

/// Checks that each affected SSH service has a host key that its algorithm settings allow, without which no client
/// could connect. A service that was already in that state can still be disabled.
fn check_ssh_services(
    view: &View,
    transaction: &Transaction,
    presented: fn(&HostKey) -> &HostKey,
) -> Result<(), ProposalError> {
    let stored = |name: &Name| {
        view.host_keys
            .get(name)
            .map(|key| presented(&key.spec).algorithm.as_str())
    };

    // A key whose algorithm is unchanged, such as a resealed one, does not affect its services.
    let keys = puts::<HostKey>(transaction).map(|(name, key)| (name, presented(key).algorithm.as_str()));
    let keys: BTreeMap<_, _> = keys
        .filter(|(name, algorithm)| stored(name) != Some(*algorithm))
        .collect();
    for (name, service) in after(&view.services, transaction) {
        let has_new_key = service.host_keys.iter().any(|key| keys.contains_key(key.name()));
        if !has_new_key && !puts::<Service>(transaction).any(|(put, _)| put == name) {
            continue;
        }

        let is_enabled = service.enabled || service.nodes.values().any(|overrides| overrides.enabled == Some(true));
        let before = view.services.get(name);
        if is_enabled || before.is_none_or(|before| check_host_keys(&before.spec, stored).is_ok()) {
            let checked = check_host_keys(service, |key| keys.get(key).copied().or_else(|| stored(key)));
            let service = name.clone();
            checked.map_err(|error| ProposalError::UnusableSshService { service, error })?;
        }
    }

    Ok(())
}

/// Checks that an SSH service can present at least one of its host keys.
fn check_host_keys<'a>(
    service: &Service,
    algorithm_of: impl Fn(&Name) -> Option<&'a str>,
) -> Result<(), SshSettingsError> {
    if service.kind != ServiceKind::Sftp {
        return Ok(());
    }
    let algorithms: Vec<&str> = service.host_keys.iter().filter_map(|key| algorithm_of(key)).collect();
    ssh_algorithms::check(&service.ssh, &algorithms)
}

/// Checks that the gateways that services and storages start to use exist.
fn check_gateways(view: &View, transaction: &Transaction) -> Result<(), ProposalError> {
    let known = after(&view.gateways, transaction);
    for (name, spec) in &transaction.puts {
        for gateway in spec.gateways().iter().filter(|gateway| !known.contains_key(gateway)) {
            let before = view.objects(spec.kind()).object(name.as_str());
            if before.is_none_or(|before| !before.spec.gateways().contains(gateway)) {
                let gateway = gateway.clone();
                return Err(ProposalError::UnknownGateway { gateway });
            }
        }
    }
    Ok(())
}

/// Rejects a rule that no user could satisfy.
fn check_second_factors(view: &View, transaction: &Transaction) -> Result<(), ProposalError> {
    let settings = after(&view.settings, transaction);
    let providers = after(&view.identity_providers, transaction);
    let rules = settings.values().flat_map(|settings| &settings.mfa.required_for);
    let mut named = rules.filter_map(|rule| Some(rule.provider.as_ref()?.name()));
    match named.find(|name| {
        providers
            .get(name)
            .is_some_and(|provider| provider.second_factor().is_none())
    }) {
        Some(name) => Err(ProposalError::NotSecondFactor { provider: name.clone() }),
        None => Ok(()),
    }
}

/// Rejects a second factor that would protect no one, because the canonical names of LDAP users are in lower case.
fn check_totp_owners(view: &View, transaction: &Transaction) -> Result<(), ProposalError> {
    let providers = after(&view.identity_providers, transaction);
    for owner in puts::<Totp>(transaction).filter_map(|(name, _)| TotpOwner::parse(name.as_str())) {
        let provider = owner.provider.as_ref().and_then(|name| providers.get(name));
        if provider
            .is_some_and(|provider| matches!(provider.source, ProviderSource::Ldap(_) | ProviderSource::Radius(_)))
            && let Ok(name) = Name::parse(&owner.name.as_str().to_lowercase())
            && name != owner.name
        {
            let canonical = TotpOwner { name, ..owner };
            return Err(ProposalError::TotpOwnerCase { canonical });
        }
    }
    Ok(())
}

/// Rejects a ban that covers the caller's address. It would lock the caller, and everyone else at that address, out of
/// every node, and the caller could not lift it.
fn check_self_ban(
    view: &View,
    transaction: &Transaction,
    address: IpAddr,
    now: UnixMillis,
) -> Result<(), ProposalError> {
    for (name, ban) in puts::<Ban>(transaction) {
        if matches!(&ban.target, BanTarget::Network(network) if network.contains(&address))
            && !ban.services_only
            && ban.until.is_none_or(|until| now < until)
            && !view
                .settings()
                .throttle
                .exempt_networks
                .iter()
                .any(|network| network.contains(&address))
        {
            let ban = name.clone();
            return Err(ProposalError::SelfBan { ban, address });
        }
    }
    Ok(())
}

//! Warns when `allowed_networks` starts to trust a private network in which a gateway could claim an address.

use argosy_api::findings::FindingCode as Code;
use argosy_model::catalog::{Account, AllowList, Gateway, Kind, Network, Object, ObjectKey, Service, View, inherit};

use crate::report::Report;

const ADVICE: &str = "an owner can prevent that by leaving it out of the gateway's client networks";

/// A service on one of its gateways.
#[derive(Clone, Copy)]
struct Route<'a> {
    view: &'a View,
    service: &'a Object<Service>,
    gateway: &'a Object<Gateway>,
}

/// An object that has `allowed_networks`.
#[derive(Clone, Copy)]
enum Rule<'a> {
    Account(&'a Object<Account>),
    /// A service, or a group. A group counts on every service, because its members can be admitted in other ways.
    Other(&'a AllowList<Network>),
}

impl Route<'_> {
    /// Returns the private networks of `rule` from which the gateway could claim a client of the service.
    fn claimable(&self, rule: Rule<'_>) -> Vec<Network> {
        let service = &self.service.spec;
        let list = match rule {
            Rule::Account(account) => &account.spec.allowed_networks,
            Rule::Other(list) => list,
        };
        let networks = Vec::from_iter(list.items().iter().copied().filter(|network| {
            network.is_private()
                && self.gateway.spec.client_networks.may_report(*network)
                && service.allowed_networks.allows(|allowed| allowed.overlaps(network))
        }));
        if let Rule::Account(account) = rule
            && !networks.is_empty()
        {
            let rule_sets = inherit::rule_sets(self.view, &account.spec);
            let groups = Vec::from_iter(rule_sets.filter_map(|rules| rules.group.cloned()));
            if !service.admits(Some(&account.name), &groups) {
                return Vec::new();
            }
        }
        networks
    }

    /// Like [`claimable`](Self::claimable), for an account or a group.
    fn claimable_of(&self, key: &ObjectKey) -> Vec<Network> {
        let networks = if key.kind == Kind::Account {
            let account = self.view.accounts.get(&key.name);
            account.map(|account| self.claimable(Rule::Account(&account)))
        } else {
            let group = self.view.groups.get(&key.name);
            group.map(|group| self.claimable(Rule::Other(&group.spec.allowed_networks)))
        };
        networks.unwrap_or_default()
    }

    fn admits_same_clients(&self, other: &Route<'_>) -> bool {
        self.gateway.spec.client_networks == other.gateway.spec.client_networks
            && self.service.spec.allowed_networks == other.service.spec.allowed_networks
            && self.service.spec.accounts == other.service.spec.accounts
            && self.service.spec.groups == other.service.spec.groups
    }
}

/// Returns the routes on which a gateway may report a private address.
fn routes(view: &View) -> Vec<Route<'_>> {
    let mut routes = Vec::new();
    for gateway in view.gateways.values() {
        if !gateway.spec.enabled || !gateway.spec.client_networks.allows(Network::is_private) {
            continue;
        }
        for service in view.services.values() {
            if service.spec.port_on_gateway(&gateway.name).is_some() {
                routes.push(Route { view, service, gateway });
            }
        }
    }
    routes
}

/// Returns the first network of `new` that was not trusted before.
fn first_added(old: Option<Vec<Network>>, new: Vec<Network>) -> Option<Network> {
    let old = old.unwrap_or_default();
    new.into_iter()
        .find(|network| !old.iter().any(|known| known.0.contains(&network.0)))
}

/// Returns the first object with a network that can be claimed on `route`, and could not be on `old`.
fn first_exposed(old: Option<&Route<'_>>, route: &Route<'_>) -> Option<(ObjectKey, Network)> {
    let own = |route: &Route<'_>| route.claimable(Rule::Other(&route.service.spec.allowed_networks));
    if let Some(network) = first_added(old.map(own), own(route)) {
        return Some((ObjectKey::new(Kind::Service, &route.service.name), network));
    }
    let added = |rule: Rule<'_>| first_added(old.map(|old| old.claimable(rule)), route.claimable(rule));
    for group in route.view.groups.values() {
        if let Some(network) = added(Rule::Other(&group.spec.allowed_networks)) {
            return Some((ObjectKey::new(Kind::Group, &group.name), network));
        }
    }
    for account in route.view.accounts.iter() {
        if let Some(network) = added(Rule::Account(&account)) {
            return Some((ObjectKey::new(Kind::Account, &account.name), network));
        }
    }
    None
}

fn warning(key: &ObjectKey, old: Option<&Route<'_>>, route: &Route<'_>) -> Option<String> {
    let name = match key.kind {
        // This names no other object, because an administrator of a tenant may read it.
        Kind::Account | Kind::Group => {
            let network = first_added(old.map(|old| old.claimable_of(key)), route.claimable_of(key))?;
            return Some(format!(
                "a compromised gateway could claim an address in the allowed private network {network}; {ADVICE}"
            ));
        }
        Kind::Service => &route.service.name,
        Kind::Gateway => &route.gateway.name,
        _ => return None,
    };
    if *name != key.name || old.is_some_and(|old| old.admits_same_clients(route)) {
        return None;
    }
    let (exposed, network) = first_exposed(old, route)?;
    Some(format!(
        "if gateway `{}` is compromised, it could claim an address in a trusted private network, such as {network} \
         of {exposed}; {ADVICE}",
        route.gateway.name
    ))
}

impl Report<'_> {
    /// Adds at most one warning for each changed object.
    pub fn gateway_claims(&mut self) {
        let old_routes = routes(&self.change.before);
        let new_routes = routes(&self.change.after);

        for key in &self.change.keys {
            let found = new_routes.iter().find_map(|route| {
                let old = old_routes
                    .iter()
                    .find(|old| old.service.name == route.service.name && old.gateway.name == route.gateway.name);
                warning(key, old, route)
            });

            if let Some(clause) = found {
                self.findings.warn(Code::TrustExtended, key, clause);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::Group;
    use argosy_model::catalog::testing::object;
    use argosy_model::ids::Name;

    use super::*;

    /// Returns a view whose objects are all named `x`. The one of the kind `holder` allows the network `trusted`.
    fn view(holder: Kind, trusted: &str, reported: &str, is_published: bool) -> View {
        let name = Name::parse("x").unwrap();
        let only = |network: &str| AllowList::Only(vec![network.parse::<Network>().unwrap()]);
        let networks = |kind: Kind| if kind == holder { only(trusted) } else { AllowList::Any };
        let gateway = Gateway {
            client_networks: only(reported),
            ..Gateway::default()
        };
        let service = Service {
            enabled: true,
            gateways: Vec::from_iter(is_published.then(|| name.clone())),
            allowed_networks: networks(Kind::Service),
            ..Service::default()
        };
        let group = Group {
            allowed_networks: networks(Kind::Group),
            ..Group::default()
        };
        let account = Account {
            allowed_networks: networks(Kind::Account),
            ..Account::default()
        };
        let mut view = View::default();
        view.gateways.insert(name.clone(), object("x", gateway));
        view.services.insert(name.clone(), object("x", service));
        view.groups.insert(name.clone(), object("x", group));
        view.accounts.insert(name, object("x", account));
        view
    }

    fn count(before: &View, after: &View, key: &ObjectKey) -> usize {
        let findings = crate::tests::between(before, after, vec![key.clone()]);
        findings
            .iter()
            .filter(|found| found.code == Code::TrustExtended)
            .count()
    }

    #[test]
    fn change_of_rule_gateway_or_service_warns_once() {
        for holder in [Kind::Account, Kind::Group, Kind::Service] {
            let exposed = view(holder, "10.1.0.0/16", "10.0.0.0/8", true);
            for (kind, safe) in [
                (holder, view(holder, "192.0.2.0/24", "10.0.0.0/8", true)),
                (Kind::Gateway, view(holder, "10.1.0.0/16", "0.0.0.0/0", true)),
                (Kind::Gateway, view(holder, "10.1.0.0/16", "10.2.0.0/16", true)),
                (Kind::Service, view(holder, "10.1.0.0/16", "10.0.0.0/8", false)),
            ] {
                let key = ObjectKey::new(kind, &Name::parse("x").unwrap());
                assert_eq!(count(&safe, &exposed, &key), 1, "{holder} {kind}");
                assert_eq!(count(&exposed, &exposed, &key), 0);
                assert_eq!(count(&exposed, &safe, &key), 0);
            }
        }
    }
}

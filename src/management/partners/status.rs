//! Describes the health of all partners, and the state and the routes of one.

use std::collections::{BTreeMap, BTreeSet};

use argosy_api::partners::{Connection, FileRoute, PartnerCredential, PartnerStatus, PartnerSummaries, PartnerSummary};
use argosy_model::access::Access;
use argosy_model::catalog::{
    Kind, Object, ObjectKey, Operation, Partner, Pausable, StoragePath, Transfer, TransferDestination, View,
};

use crate::health::{self, Facts};
use crate::our_side::{self, OurFolder};
use crate::scope::{Scope, Scopes, folders_of};

/// Returns the health and the most urgent problem of each partner.
pub fn summarize(facts: &Facts) -> PartnerSummaries {
    let scopes = Scopes::find(&facts.view, facts.view.partners.keys().cloned().collect());
    let alerts = facts.alerts.by_partner(&scopes);

    let partners = scopes.by_partner.iter().filter_map(|(name, scope)| {
        let partner = facts.view.partners.get(name)?;
        let alerts = alerts.get(name).map(Vec::as_slice).unwrap_or_default();
        let assessment = facts.assess(partner, scope, alerts);

        Some(PartnerSummary {
            name: name.clone(),
            company: partner.spec.company.clone(),
            identifiers: partner.spec.identifiers.clone(),
            pause: partner.spec.pause_at(facts.now).map(Into::into),
            health: assessment.health,
            problem: assessment.problem(),
            connections: connections(&facts.view, partner, scope),
            last_file: assessment.last_file,
        })
    });

    PartnerSummaries {
        partners: partners.collect(),
    }
}

fn connections(view: &View, partner: &Object<Partner>, scope: &Scope) -> Vec<Connection> {
    let mut accounts = scope.names(Kind::Account).filter_map(|name| view.accounts.get(name));

    let mut connections = Vec::new();
    if accounts.any(|account| !health::is_as2_only(partner, &account)) {
        connections.push(Connection::Login);
    }
    if scope.names(Kind::Storage).next().is_some() {
        connections.push(Connection::Server);
    }
    if partner.spec.as2.is_some() {
        connections.push(Connection::As2);
    }
    connections
}

/// Returns the status of a partner without its due times and its recent activity, and what concerns it.
pub fn describe(facts: &Facts, partner: &Object<Partner>) -> (PartnerStatus, Scope) {
    let mut scopes = Scopes::find(&facts.view, vec![partner.name.clone()]);
    let alerts = facts
        .alerts
        .by_partner(&scopes)
        .remove(&partner.name)
        .unwrap_or_default();
    let scope = scopes.by_partner.remove(&partner.name).unwrap_or_default();
    let assessment = facts.assess(partner, &scope, &alerts);

    let credentials = facts
        .credentials(partner, &scope)
        .into_iter()
        .map(|credential| PartnerCredential {
            object: credential.owner.into(),
            credential_type: credential.kind.to_owned(),
            name: credential.name,
            expires_at: credential.expires_at,
        });

    let status = PartnerStatus {
        health: assessment.health,
        alerts: assessment.alerts,
        problems: assessment.problems,
        last_file: assessment.last_file,
        routes: file_routes(facts, partner, &scope),
        pause: partner.spec.pause_at(facts.now).map(Into::into),
        expected_files: Vec::new(),
        credentials: credentials.collect(),
        objects: scope.objects.iter().cloned().map(Into::into).collect(),
        activity: None,
        gaps: Vec::new(),
    };
    (status, scope)
}

fn file_routes(facts: &Facts, partner: &Object<Partner>, scope: &Scope) -> Vec<FileRoute> {
    let view = &facts.view;
    let inbound = |object: ObjectKey, way: &str, folders: &[StoragePath]| FileRoute {
        object: object.into(),
        shared: false,
        paths: Vec::from_iter(
            folders
                .iter()
                .map(|folder| vec![partner.title().to_owned(), way.to_owned(), folder.to_string()]),
        ),
        folders: folders
            .iter()
            .map(|folder| (folder.to_string(), folder.clone()))
            .collect(),
        state: None,
    };

    let mut routes = Vec::new();
    if let Some(as2) = &partner.spec.as2
        && let Some(account) = as2.receive.account.as_deref().and_then(|name| view.accounts.get(name))
    {
        let access = Access::new(view.clone(), account);
        let folder = &as2.receive.folder;
        let location = access.mount_of(folder).and_then(|mount| mount.locate(folder));
        routes.push(inbound(
            ObjectKey::new(Kind::Partner, &partner.name),
            "AS2",
            location.as_slice(),
        ));
    }

    for account in scope.names(Kind::Account).filter_map(|name| view.accounts.get(name)) {
        if !health::is_as2_only(partner, &account) {
            routes.push(inbound(
                ObjectKey::new(Kind::Account, &account.name),
                "login",
                &folders_of(view, &account),
            ));
        }
    }

    let ours = our_side::folders(view, partner);
    for (name, destinations) in &scope.transfers {
        routes.extend(view.transfers.get(name).map(|transfer| FileRoute {
            object: ObjectKey::new(Kind::Transfer, name).into(),
            shared: !scope.owns(Kind::Transfer, name),
            paths: paths(view, &transfer.spec, destinations, &ours),
            folders: route_folders(&transfer.spec, destinations),
            state: facts.transfers.get(name).copied(),
        }));
    }

    routes.retain(|route| !route.paths.is_empty());

    // A transfer that continues another one comes after it.
    let ends = BTreeSet::from_iter(
        routes
            .iter()
            .flat_map(|route| &route.paths)
            .filter_map(|path| path.last().cloned()),
    );
    routes.sort_by_key(|route| {
        let mut starts = route.paths.iter().filter_map(|path| path.first());
        (route.shared, starts.any(|start| ends.contains(start)))
    });
    routes
}

fn route_folders(transfer: &Transfer, destinations: &[TransferDestination]) -> BTreeMap<String, StoragePath> {
    let source = StoragePath::new(&transfer.source.storage, &transfer.source.path);
    let mut folders = BTreeMap::from([(source.to_string(), source)]);
    for destination in destinations {
        let folder = StoragePath::new(&destination.storage_name(), &destination.path);
        folders.insert(destination.label(), folder);
    }
    folders
}

fn paths(
    view: &View,
    transfer: &Transfer,
    destinations: &[TransferDestination],
    ours: &[OurFolder],
) -> Vec<Vec<String>> {
    let source = StoragePath::new(&transfer.source.storage, &transfer.source.path);
    if destinations.is_empty() {
        return vec![vec![source.to_string(), "removal of old files".to_owned()]];
    }

    let path = |destination: &TransferDestination| {
        let uploader = our_side::account_at(ours, &source, Operation::Write);
        let mut path = Vec::from_iter(uploader.map(|account| format!("upload by {account}")));
        path.extend(our_side::server_address(view, &source).map(|address| format!("put into {address}")));
        path.push(source.to_string());

        path.extend(transfer.require_release.then(|| "held for release".to_owned()));
        path.extend(transfer.batch.zip.as_ref().map(|_| "zip".to_owned()));
        let steps = transfer.steps.iter().chain(&destination.steps);
        path.extend(steps.map(|step| step.type_name().to_owned()));
        path.push(destination.label());

        let target = StoragePath::new(&destination.storage_name(), &destination.path);
        let collector = our_side::account_at(ours, &target, Operation::Read);
        path.extend(collector.map(|account| format!("download by {account}")));
        path.extend(our_side::server_address(view, &target).map(|address| format!("collect from {address}")));
        path
    };
    destinations.iter().map(path).collect()
}

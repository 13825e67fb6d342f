//! Reads the table of alerts for an administrator: which ones are visible, and which partners and transfers each concerns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use argosy_api::alerts as api;
use argosy_api::partners::{Check, CheckResult};
use argosy_model::catalog::tables::alerts::{Alert, AlertState, Cause, JOB_KIND};
use argosy_model::catalog::{AdminRole, Kind, ObjectKey, Rights, SETTINGS_NAME, Transfer, TransferDestination, View};
use argosy_model::health::Explanation;
use argosy_model::ids::Name;
use argosy_reports::alerts::{Files, explain};
use argosy_util::error::Message;

use crate::scope::{Scope, Scopes};

/// An alert with its ID.
pub type AlertEntry<'a> = (&'a str, &'a Alert);

/// Finds the alerts that can concern a partner or a transfer, without reading the others.
pub struct AlertIndex<'a> {
    alerts: Vec<AlertEntry<'a>>,
    /// The positions in `alerts`, by each object that the alert names.
    by_object: BTreeMap<ObjectKey, Vec<usize>>,
}

impl<'a> AlertIndex<'a> {
    /// Indexes `alerts`.
    pub fn new(alerts: Vec<AlertEntry<'a>>) -> Self {
        let mut by_object = BTreeMap::<ObjectKey, Vec<usize>>::new();
        for (position, (_, alert)) in alerts.iter().enumerate() {
            let partner = alert.partner.iter().map(|name| ObjectKey::new(Kind::Partner, name));
            let transfers = alert.transfers.iter().map(|name| ObjectKey::new(Kind::Transfer, name));
            for key in partner.chain(transfers).chain([alert.subject.clone()]) {
                by_object.entry(key).or_default().push(position);
            }
        }
        Self { alerts, by_object }
    }

    /// Returns the alerts that name one of `keys`, in their original order.
    pub fn naming(&self, keys: &[ObjectKey]) -> Vec<AlertEntry<'a>> {
        let positions = BTreeSet::from_iter(keys.iter().filter_map(|key| self.by_object.get(key)).flatten());
        positions.into_iter().map(|position| self.alerts[*position]).collect()
    }
}

/// Returns the objects for which [`is_on_route`] holds.
pub fn route_objects(name: &Name, transfer: &Transfer, destinations: &[TransferDestination]) -> Vec<ObjectKey> {
    let mut keys = vec![
        ObjectKey::new(Kind::Transfer, name),
        ObjectKey::new(Kind::Storage, transfer.source.storage.name()),
    ];
    for to in destinations {
        keys.extend(to.storage.as_deref().map(|name| ObjectKey::new(Kind::Storage, name)));
        keys.extend(
            to.as2_partner
                .as_deref()
                .map(|name| ObjectKey::new(Kind::Partner, name)),
        );
    }
    keys
}

/// The alerts as one administrator may know them.
pub struct AlertReader {
    /// The whole cluster.
    pub cluster: Arc<View>,
    /// The objects that the administrator may see.
    pub view: Arc<View>,
    rights: Rights,
}

impl AlertReader {
    /// Creates a reader for an administrator who has `rights`.
    pub fn new(cluster: Arc<View>, rights: Rights) -> Self {
        let view = match &rights.tenants {
            Some(tenants) => Arc::new(cluster.for_tenants(tenants)),
            None => cluster.clone(),
        };
        Self { cluster, view, rights }
    }

    /// Returns whether the administrator's role applies to an object. It does not apply to one that a tenant only shares.
    pub fn covers(&self, key: &ObjectKey) -> bool {
        self.rights.tenants.is_none() || self.rights.covers(self.cluster.tenant_of(key).as_ref())
    }

    /// Returns the alerts of the whole cluster, the most urgent first.
    pub fn all(&self) -> Vec<AlertEntry<'_>> {
        let mut all = Vec::from_iter(self.cluster.alerts());
        all.sort_by_key(|(_, alert)| (alert.state(), alert.cause, alert.since));
        all
    }

    /// Returns the alerts that the administrator may see, the most urgent first.
    pub fn visible(&self) -> Vec<AlertEntry<'_>> {
        let mut all = self.all();
        all.retain(|(_, alert)| self.covers(&alert.subject));
        all
    }

    /// Returns the alerts that concern each partner of `scopes`, the most urgent first. Hidden ones are among them.
    pub fn by_partner(&self, scopes: &Scopes) -> BTreeMap<Name, Vec<AlertEntry<'_>>> {
        let all = self.all();
        if all.is_empty() {
            return BTreeMap::new();
        }

        // The view of a tenant lacks the central transfers that handle the files of its partners.
        let names = || scopes.by_partner.keys().cloned().collect();
        let is_limited = self.rights.tenants.is_some();
        let complete = is_limited.then(|| Scopes::find(&self.cluster, names()));

        let index = AlertIndex::new(all);
        let mut by_partner = BTreeMap::new();
        for (name, scope) in &complete.as_ref().unwrap_or(scopes).by_partner {
            let mut keys = vec![ObjectKey::new(Kind::Partner, name)];
            for (transfer, destinations) in &scope.transfers {
                if let Some(transfer) = self.cluster.transfers.get(transfer) {
                    keys.extend(route_objects(&transfer.name, &transfer.spec, destinations));
                }
            }

            let mut own = index.naming(&keys);
            own.retain(|(_, alert)| self.concerns(alert, name, scope));
            by_partner.insert(name.clone(), own);
        }
        by_partner
    }

    /// Returns whether an alert keeps files from or for `partner` from moving.
    fn concerns(&self, alert: &Alert, partner: &Name, scope: &Scope) -> bool {
        let subject = &alert.subject;
        if alert.partner.as_ref() == Some(partner) {
            return true;
        }

        if !alert.cause.is_outage() {
            return alert.partner.is_none()
                && subject.kind == Kind::Transfer
                && scope.transfers.contains_key(&subject.name);
        }

        scope.transfers.iter().any(|(name, destinations)| {
            let transfer = self.cluster.transfers.get(name);
            transfer.is_some_and(|transfer| is_on_route(subject, name, &transfer.spec, destinations))
        })
    }

    /// Removes what belongs to others from a visible alert. Transfers of others can report the outage of a tenant's server.
    fn redact(&self, alert: &Alert) -> Alert {
        let mut visible = alert.clone();
        if self.rights.tenants.is_none() {
            return visible;
        }

        visible.partner.take_if(|name| !self.view.partners.contains_key(&*name));
        visible.files.retain(|file| self.view.is_in_tenant(&file.location));
        visible.transfers.retain(|name| self.view.transfers.contains_key(name));

        if visible.files != alert.files || visible.transfers != alert.transfers {
            visible.detail = Message::new("");
            visible.count = visible.files.len() as u64;
        }
        visible
    }

    /// Explains a visible alert.
    pub fn explain(&self, id: &str, alert: &Alert, files: Files<'_>) -> Explanation {
        explain(&self.view, id, &self.redact(alert), files)
    }

    /// Describes a visible alert. Like the audit log, the names of files require the role `auditor`.
    pub fn describe(&self, id: &str, alert: &Alert) -> api::Alert {
        let alert = self.redact(alert);
        let sees_names = self.rights.role >= AdminRole::Auditor;
        let files = if sees_names { Files::Named } else { Files::Counted };

        api::Alert {
            id: id.to_owned(),
            cause: alert.cause,
            state: alert.state(),
            explanation: explain(&self.view, id, &alert, files),
            subject: alert.subject.into(),
            partner: alert.partner,
            count: alert.count,
            files: if sees_names { alert.files } else { Vec::new() },
        }
    }
}

/// Returns whether `subject` is the transfer `name`, its source storage, or the storage or AS2 partner of a destination.
pub fn is_on_route(
    subject: &ObjectKey,
    name: &Name,
    transfer: &Transfer,
    destinations: &[TransferDestination],
) -> bool {
    let wanted = Some(&subject.name);
    match subject.kind {
        Kind::Transfer => subject.name == *name,
        Kind::Storage => {
            transfer.source.storage == subject.name || destinations.iter().any(|to| to.storage.as_deref() == wanted)
        }
        Kind::Partner => destinations.iter().any(|to| to.as2_partner.as_deref() == wanted),
        _ => false,
    }
}

/// Returns whether an alert is about the transfer `name`, or is an outage of something that it needs.
pub fn concerns_transfer(alert: &Alert, name: &Name, transfer: &Transfer) -> bool {
    if !alert.cause.is_outage() {
        return alert.subject.kind == Kind::Transfer && alert.subject.name == *name;
    }
    alert.transfers.contains(name) || is_on_route(&alert.subject, name, transfer, &transfer.destinations)
}

/// Returns what an alert means for the health of a partner.
pub fn severity(cause: Cause, state: AlertState) -> CheckResult {
    let is_minor = matches!(
        cause,
        Cause::Held | Cause::Paused | Cause::Manual | Cause::Uncollected | Cause::LoginFailed | Cause::Infected
    );

    if state == AlertState::Open && !is_minor {
        CheckResult::Failed
    } else {
        CheckResult::Warning
    }
}

/// Returns the line that stands for an alert which the administrators of the partner's tenant may not see.
pub fn hidden_alert(partner: &Name, result: CheckResult) -> Check {
    let message = Message::hinted(
        "a problem outside your tenants keeps its files from moving",
        "ask an administrator of the cluster",
    );
    Check::new(&ObjectKey::new(Kind::Partner, partner), result, message)
}

/// Returns why the table of alerts may be out of date, if it may be.
pub fn staleness(view: &View, has_quorum: bool) -> Option<Message> {
    const SEE_JOBS: &str = "see `argosy node job list`";

    let job = format!("{JOB_KIND}/{SETTINGS_NAME}");
    let mut leases = view.operational.leases.iter();
    let lease = leases.find(|(id, _)| id.as_str() == job).map(|(_, lease)| lease);

    let (reason, hint) = if !has_quorum {
        ("this node has no quorum", "see `argosy status`")
    } else if view.operational.pause.is_some() {
        ("all jobs are paused", "run `argosy node job resume`")
    } else if lease.is_none_or(|lease| lease.node.is_none()) {
        ("no node runs their job", SEE_JOBS)
    } else if lease.is_some_and(|lease| lease.error.is_some()) {
        ("their job is failing", SEE_JOBS)
    } else {
        return None;
    };

    Some(Message::hinted(
        format!("alerts may be out of date, because {reason}"),
        hint,
    ))
}

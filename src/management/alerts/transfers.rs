//! Asks the node that runs each transfer what keeps its files from moving.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use argosy_api::transfers::{TransferTrouble, TroubledFile};
use argosy_model::catalog::folders::Role;
use argosy_model::catalog::tables::alerts::{Alert, Cause};
use argosy_model::catalog::{Kind, LeaseRecord, Object, ObjectKey, Partner, StoragePath, Transfer, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_node::peers::{PeerRoute, PeerRouter};
use argosy_transfer::job::Transfers;
use argosy_util::error::Message;

use crate::assess::Symptom;

/// Reports on the member's transfers that have trouble or are named in the request.
const ROUTE: PeerRoute<BTreeSet<Name>, Troubles> = PeerRoute::new("transfer-troubles");

/// Number of files in a response from which the transfers get equal shares.
const MAX_RESPONSE_FILES: usize = 2000;
/// How much longer than `alert_delay` a file may wait for its marker or its batch.
const INCOMPLETE_FACTOR: u32 = 12;
/// Minimum time for which a transfer must not have run before it is blocked. A failover takes less.
const MIN_SILENCE: Duration = Duration::from_secs(30);
/// That time if its last run has failed. A run also fails during an election, and the next one starts within seconds.
const MIN_SILENCE_AFTER_ERROR: Duration = Duration::from_secs(10);
/// Time that a new run has to notice an outage that an earlier run has reported.
const REDISCOVERY_TIME: Duration = Duration::from_secs(60);

/// The response of one node.
pub type Troubles = BTreeMap<Name, TransferTrouble>;

/// Lets the job that maintains the alerts ask about the `transfers` of this node.
pub fn add_route(router: &mut PeerRouter, transfers: &Transfers) {
    router.add(ROUTE, transfers, |transfers, _, watched| async move {
        let mut troubles = transfers.troubles(&watched).await;
        shorten(&mut troubles);
        Ok(troubles)
    });
}

/// Bounds the size of a response, by naming only the latest files of each transfer and cause.
pub fn shorten(troubles: &mut Troubles) {
    let counts = || troubles.values().map(|trouble| trouble.files.len());
    if counts().sum::<usize>() <= MAX_RESPONSE_FILES {
        return;
    }
    let share = MAX_RESPONSE_FILES.div_ceil(counts().filter(|count| *count > 0).count());

    for trouble in troubles.values_mut() {
        let mut named = BTreeMap::<Cause, usize>::new();
        let mut omitted = BTreeMap::from_iter(trouble.omitted.iter().copied());

        trouble.files.sort_by_key(|file| Reverse(file.since));
        trouble.files.retain(|file| {
            let count = named.entry(file.cause).or_default();
            *count += 1;
            if *count > share {
                *omitted.entry(file.cause).or_default() += 1;
            }
            *count <= share
        });
        trouble.omitted = omitted.into_iter().collect();
    }
}

/// What is known about the run of a transfer.
enum Run {
    /// No node has reported it since this time.
    Silent(UnixMillis),
    /// The holder of its lease runs it.
    Active {
        /// The fencing token of the run.
        token: u64,
        /// Whether the run has ever reported an outage.
        has_had_outage: bool,
        /// `None` if it has no trouble, and was not asked about.
        trouble: Option<TransferTrouble>,
    },
}

/// The runs of all transfers, as of the latest poll.
#[derive(Default)]
pub struct Runs {
    /// The view of that poll.
    view: View,
    /// The nodes that have responded.
    nodes: BTreeSet<u64>,
    /// The runs that are silent, were reported or have had an outage. The other transfers of `view` run without trouble.
    notable: BTreeMap<Name, Run>,
}

fn lease_of<'a>(view: &'a View, transfer: &Name) -> Option<&'a LeaseRecord> {
    view.operational.leases.get(&Transfer::job_id(transfer))
}

impl Runs {
    /// Asks every node, and returns what is known then.
    pub async fn poll(&self, node: &NodeHandle, timeout: Duration) -> Self {
        let view = node.view();
        if view.transfers.is_empty() {
            return Self::default();
        }

        let watched = self.watched(&view);
        let mut responses = BTreeMap::new();
        for response in node.call_all(ROUTE, &watched, timeout).await {
            if let Ok(troubles) = response.result {
                responses.insert(response.id.0, troubles);
            }
        }

        self.next(&view, &watched, responses, node.clock.now())
    }

    /// Returns the transfers that alerts name, and those whose current run is not known to have started.
    pub fn watched(&self, view: &View) -> BTreeSet<Name> {
        let mut watched = BTreeSet::new();
        for (_, alert) in view.alerts() {
            watched.extend(alert.transfers.iter().cloned());
        }

        for name in self.uncertain(view, false) {
            let token = match self.notable.get(name) {
                Some(Run::Active { token, .. }) => Some(*token),
                None if self.is_active(name) => lease_of(&self.view, name).map(|lease| lease.token),
                _ => None,
            };

            let has_started =
                lease_of(view, name).is_some_and(|lease| Some(lease.token) == token && lease.error.is_none());
            if !has_started {
                watched.insert(name.clone());
            }
        }

        watched
    }

    /// Returns the transfers of `view` that may have trouble without reporting it. Unless something has changed since the
    /// latest poll, those that ran without trouble then are not among them.
    fn uncertain<'a>(&'a self, view: &'a View, has_other_nodes: bool) -> BTreeSet<&'a Name> {
        let has_same_leases = view.operational.leases.ptr_eq(&self.view.operational.leases);
        if has_other_nodes || !has_same_leases || !view.transfers.ptr_eq(&self.view.transfers) {
            return view.transfers.keys().collect();
        }

        self.notable.keys().collect()
    }

    /// Returns what follows from the `responses` to a request for `watched`, which are keyed by the number of the node.
    ///
    /// Only the holder of a lease counts, because an earlier run can outlast its lease.
    pub fn next(
        &self,
        view: &View,
        watched: &BTreeSet<Name>,
        mut responses: BTreeMap<u64, Troubles>,
        now: UnixMillis,
    ) -> Self {
        let nodes = BTreeSet::from_iter(responses.keys().copied());
        let reported = Vec::from_iter(responses.values().flat_map(BTreeMap::keys).cloned());
        let mut names = self.uncertain(view, nodes != self.nodes);
        names.extend(reported.iter().chain(watched));
        names.retain(|name| view.transfers.contains_key(*name));

        let mut notable = BTreeMap::new();
        for name in names {
            let previous = self.notable.get(name);
            let mut run = match previous {
                Some(Run::Silent(since)) => Run::Silent(*since),
                _ => Run::Silent(now),
            };

            if let Some(lease) = lease_of(view, name)
                && let Some(holder) = lease.node
                && let Some(response) = responses.get_mut(&holder.0)
                && (response.contains_key(name) || !watched.contains(name))
            {
                let trouble = response.remove(name);
                let has_outage = trouble.as_ref().is_some_and(|trouble| !trouble.outages.is_empty());
                run = Run::Active {
                    token: lease.token,
                    has_had_outage: has_outage || previous.is_some_and(|run| run.has_had_outage(lease)),
                    trouble,
                };
            }

            if !matches!(
                run,
                Run::Active {
                    has_had_outage: false,
                    trouble: None,
                    ..
                }
            ) {
                notable.insert(name.clone(), run);
            }
        }

        Self {
            view: view.clone(),
            nodes,
            notable,
        }
    }

    /// Returns whether a node has reported that it runs `transfer`.
    pub fn is_active(&self, transfer: &Name) -> bool {
        self.view.transfers.contains_key(transfer) && !matches!(self.notable.get(transfer), Some(Run::Silent(_)))
    }

    /// Returns what the run of `transfer` has reported.
    pub fn trouble(&self, transfer: &Name) -> Option<&TransferTrouble> {
        match self.notable.get(transfer)? {
            Run::Active { trouble, .. } => trouble.as_ref(),
            Run::Silent(_) => None,
        }
    }

    /// Returns the outages, the files in trouble and the transfers that do not run. `delay` is `alert_delay`.
    pub fn symptoms(&self, view: &View, delay: Duration, now: UnixMillis) -> Vec<Symptom> {
        let mut symptoms = Vec::new();

        for (name, run) in &self.notable {
            let Some(transfer) = view.transfers.get(name) else {
                continue;
            };

            let mut outages = Vec::new();
            if let Run::Silent(since) = run {
                outages.extend(silence(view, name, *since, delay, now));
            } else if let Some(trouble) = self.trouble(name) {
                symptoms.extend(file_symptoms(view, transfer, trouble, delay));
                outages.extend(trouble.outages.iter().map(|outage| Symptom {
                    retry_at: outage.retry_at,
                    count: outage.waiting,
                    ..Symptom::new(outage.cause, outage.subject.clone(), outage.detail.clone())
                }));
            }

            for mut outage in outages {
                // The partner depends only on the subject, so that all who report an outage give it the same ID.
                let partner = view.partner_of(outage.subject.kind, outage.subject.name.as_str());
                outage.partner = partner.map(|partner| partner.name.clone());
                outage.transfer = Some(name.clone());
                if view.partner_pausing(&transfer.spec).is_none() {
                    symptoms.push(outage);
                }
            }
        }

        symptoms
    }

    /// Returns whether a transfer that has reported `alert` cannot tell that it has ended.
    pub fn is_unobserved(&self, view: &View, alert: &Alert, now: UnixMillis) -> bool {
        let mut reporters = alert.transfers.iter().filter(|name| view.transfers.contains_key(*name));

        reporters.any(|name| {
            let Some(trouble) = self.trouble(name) else { return true };

            if alert.cause.is_outage() {
                return lease_of(view, name).is_some_and(|lease| {
                    let is_new_run = alert.since < lease.since && now < lease.since + REDISCOVERY_TIME;
                    is_new_run && !self.notable.get(name).is_some_and(|run| run.has_had_outage(lease))
                });
            }

            let needs_scan = matches!(alert.cause, Cause::Unmatched | Cause::Incomplete | Cause::TemporaryName);
            needs_scan && !trouble.has_scanned || omitted(trouble, alert.cause) > 0
        })
    }
}

impl Run {
    /// Returns whether this is the run that has `lease`, and has reported an outage.
    fn has_had_outage(&self, lease: &LeaseRecord) -> bool {
        matches!(self, Self::Active { token, has_had_outage: true, .. } if *token == lease.token)
    }
}

/// Returns the number of files with `cause` that `trouble` does not name.
pub fn omitted(trouble: &TransferTrouble, cause: Cause) -> u64 {
    let found = trouble.omitted.iter().find(|(other, _)| *other == cause);
    found.map_or(0, |(_, count)| *count)
}

/// Returns the outage of a transfer that no node has reported `since`, if that is too long.
fn silence(view: &View, transfer: &Name, since: UnixMillis, delay: Duration, now: UnixMillis) -> Option<Symptom> {
    let error = lease_of(view, transfer).and_then(|lease| lease.error.as_deref());
    let limit = match error {
        Some(_) => MIN_SILENCE_AFTER_ERROR,
        None => delay.max(MIN_SILENCE),
    };
    if now < since + limit {
        return None;
    }

    let detail = match error {
        Some(error) => Message::new(error),
        None => Message::hinted("no reachable node runs it", "see `argosy node job list`"),
    };
    Some(Symptom::new(
        Cause::Blocked,
        ObjectKey::new(Kind::Transfer, transfer),
        detail,
    ))
}

fn file_symptoms(view: &View, transfer: &Object<Transfer>, trouble: &TransferTrouble, delay: Duration) -> Vec<Symptom> {
    let subject = ObjectKey::new(Kind::Transfer, &transfer.name);
    let partner = |file: &TroubledFile| {
        let location = &file.file.location;
        let is_untaken = matches!(file.cause, Cause::Unmatched | Cause::TemporaryName);
        if is_untaken && view.partner_at(location).is_none() && is_shared_source(view, &transfer.spec) {
            return None;
        }
        partner_of_file(view, &transfer.spec, Some(location))
    };
    let describe = |file: &TroubledFile| Symptom {
        partner: partner(file),
        transfer: Some(transfer.name.clone()),
        time: Some(file.since),
        delay: match file.cause {
            _ if file.is_retried => None,
            Cause::Unmatched | Cause::TemporaryName => Some(delay),
            Cause::Incomplete => Some(delay.saturating_mul(INCOMPLETE_FACTOR)),
            _ => Some(Duration::ZERO),
        },
        file: Some(file.file.clone()),
        count: 1,
        ..Symptom::new(file.cause, subject.clone(), file.detail.clone())
    };
    let mut symptoms = Vec::from_iter(trouble.files.iter().map(describe));

    // The omitted files are at least as old as the oldest one that is named.
    for (cause, count) in trouble.omitted.iter().filter(|(_, count)| *count > 0) {
        let named = || symptoms.iter().filter(|symptom| symptom.cause == *cause);
        let Some(mut rest) = named().min_by_key(|symptom| symptom.time).cloned() else {
            continue;
        };

        if named().any(|symptom| symptom.partner != rest.partner) {
            rest.partner = partner_of_file(view, &transfer.spec, None);
        }
        rest.file = None;
        rest.count = *count;
        symptoms.push(rest);
    }

    symptoms
}

/// Returns the partner at the `location` of a file, or else that of its transfer, or else the only one that gets it.
pub fn partner_of_file(view: &View, transfer: &Transfer, location: Option<&StoragePath>) -> Option<Name> {
    let host = location.and_then(|location| view.partner_at(location));
    let partner = host
        .or_else(|| view.partner_of(Kind::Partner, transfer.partner.as_deref()?.as_str()))
        .or_else(|| only_recipient(view, transfer))?;

    // The administrators of the transfer's tenant see the alert.
    let is_visible = transfer.tenant.is_none() || transfer.tenant == partner.spec.tenant;
    is_visible.then(|| partner.name.clone())
}

/// Returns whether the source of `transfer` also has the files of another partner, so that a file may be meant for either.
fn is_shared_source(view: &View, transfer: &Transfer) -> bool {
    let own = partner_of_file(view, transfer, None);
    let users = view.folder_sharers(&transfer.input(), &[Role::Source]);
    let mut others = users.filter_map(|user| view.transfers.get(&user.key.name));
    others.any(|other| other.spec.mode == transfer.mode && partner_of_file(view, &other.spec, None) != own)
}

fn only_recipient<'a>(view: &'a View, transfer: &Transfer) -> Option<&'a Object<Partner>> {
    if transfer.destinations.iter().any(|to| to.finds_partners()) {
        return None;
    }

    let mut recipients = transfer.destinations.iter().filter_map(|to| match &to.storage {
        Some(storage) => view.partner_at(&StoragePath::new(storage, &to.path)),
        None => view.partner_of(Kind::Partner, to.as2_partner.as_deref()?.as_str()),
    });

    let first = recipients.next()?;
    recipients.all(|other| other.id == first.id).then_some(first)
}

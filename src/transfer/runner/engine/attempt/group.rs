//! The destination that is every partner of a group.
//!
//! The partners are chosen once, and the record has their hashes. The delivery protocol makes their copies side by side,
//! each as a destination with a [`member_key`]. A partner that is paused is left out, also while the file is held for another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use argosy_delivery::{Fault, FaultKind, Hold, Lineup, Record, Roster, Stage, member_key, member_of};
use argosy_events::StuckMember;
use argosy_model::catalog::{Object, Partner, StoragePath, View};
use argosy_model::ids::Name;
use argosy_model::routing::{MAX_GROUP_PARTNERS, RoutingError};
use argosy_util::crypto::short_hash;
use argosy_util::error::Message;
use argosy_vfs::Endpoint;
use parking_lot::Mutex;

use super::Attempt;
use super::destinations::{MAX_OPEN_BYTES, OPEN_OUTPUT_BYTES};
use super::recipient::{Recipient, unroutable};
use crate::endpoint::Handle;
use crate::engine::config::Route;
use crate::engine::ledger::{Resend, json_length};

/// Maximum number of characters of the reason that an event gives for each partner.
const MAX_REASON_CHARS: usize = 300;

/// A partner that does not have the file.
struct Member {
    name: Name,
    /// Its route, or why it cannot get the file now.
    recipient: Result<Recipient, Fault>,
}

impl Member {
    /// Returns the pause or the suspension for which the partner is left out.
    fn wait(&self) -> Option<&Fault> {
        let fault = self.recipient.as_ref().err()?;
        (fault.kind == FaultKind::Outage).then_some(fault)
    }
}

/// Why a partner has not got the file.
struct Setback {
    partner: Name,
    fault: Fault,
}

/// The partners of a group during one attempt, by their hashes.
#[derive(Default)]
pub(super) struct Members {
    /// Those for which an earlier attempt has left a copy, with the route to where that is.
    restored: BTreeMap<u64, Recipient>,
    pending: OnceLock<BTreeMap<u64, Member>>,
    /// The one that decides about the file comes first.
    setbacks: Mutex<Vec<Setback>>,
}

impl Members {
    /// Returns the route to the partner whose destination is `key`.
    pub(super) fn recipient(&self, key: &str) -> Option<&Recipient> {
        let hash = member_of(key)?;
        let pending = self.pending(hash).and_then(|member| member.recipient.as_ref().ok());
        pending.or_else(|| self.restored.get(&hash))
    }

    /// Returns the storage of an earlier copy, which the partner's route may no longer lead to.
    pub(super) fn earlier_endpoint(&self, key: &str, handle: &Handle) -> Option<&Endpoint> {
        let earlier = self.restored.get(&member_of(key)?)?;
        (earlier.route.storage == handle.storage).then_some(&earlier.endpoint)
    }

    /// Returns the keys of the copies that earlier attempts have left for partners that still exist.
    pub(super) fn restored_keys(&self) -> impl Iterator<Item = String> {
        self.restored.keys().copied().map(member_key)
    }

    /// Fails if the destination `key` is a partner that has no route for the file.
    pub(super) fn check_route(&self, key: &str) -> Result<(), Fault> {
        match member_of(key).and_then(|hash| self.pending(hash)) {
            Some(member) => member.recipient.as_ref().map(drop).map_err(Fault::clone),
            None => Ok(()),
        }
    }

    /// Returns why the group lacks the file, unless it has it or was not tried.
    pub(super) fn fault(&self) -> Option<Fault> {
        let setbacks = self.setbacks.lock();
        let Setback { partner, fault } = setbacks.first()?;
        let who = match setbacks.len() {
            1 => format!("partner `{partner}` does not have the file"),
            count => format!("{count} partners do not have the file, such as `{partner}`"),
        };
        Some(Fault::new(fault.kind, Message::caused(who, fault)))
    }

    fn pending(&self, hash: u64) -> Option<&Member> {
        self.pending.get()?.get(&hash)
    }

    fn name(&self, hash: u64) -> Option<&Name> {
        let pending = self.pending(hash).map(|member| &member.name);
        pending.or_else(|| Some(&self.restored.get(&hash)?.partner))
    }
}

/// Returns what stands for `partner` in a record. Its 48 bits tell the partners of a group apart.
fn hash(partner: &Object<Partner>) -> u64 {
    short_hash(partner.id.to_string().as_bytes()) >> 16
}

/// Returns the [`Roster::waiting`] for `members`.
fn waiting_digest(members: &BTreeMap<u64, Member>) -> Option<u64> {
    let waiting = members.iter().filter(|(_, member)| member.wait().is_some());
    waiting.map(|(hash, _)| *hash).reduce(u64::wrapping_add)
}

impl Attempt<'_> {
    /// Returns the destination that is a group. A transfer has at most one.
    pub(super) fn group_route(&self) -> Option<&Route> {
        let mut routes = self.config.routes.iter();
        routes.find(|route| route.spec.partner_group.is_some())
    }

    /// Returns `route`, or that of its group if it leads to a member.
    pub(super) fn configured_route<'r>(&'r self, route: &'r Route) -> &'r Route {
        member_of(&route.key).and_then(|_| self.group_route()).unwrap_or(route)
    }

    /// Finds the partners for which the record has a copy. They need not be in the group any more.
    pub(super) fn restore_members(&mut self) {
        let Some(route) = self.group_route() else { return };
        let Some(record) = &self.record.earlier else { return };

        let copies = record.destinations.iter();
        let copies = copies.filter_map(|(key, at)| Some((member_of(key)?, at.step.as_ref()?.handle())));
        let copies = BTreeMap::from_iter(copies);
        if copies.is_empty() {
            return;
        }

        let view = (self.run.node.views)();
        let restore = |partner: &Arc<Object<Partner>>| {
            let hash = hash(partner);
            let handle = copies.get(&hash)?;
            let folder = StoragePath::new(&handle.storage, &handle.path.parent()?);

            let mut recipient = self.recipient_in(route, partner.name.clone(), &folder)?;
            recipient.route.key = member_key(hash);
            Some((hash, recipient))
        };
        self.members.restored = view.partners.values().filter_map(restore).collect();
    }

    fn partners_of(&self, view: &View, route: &Route) -> Vec<Arc<Object<Partner>>> {
        let tenant = self.config.spec.tenant.as_deref();
        let groups = route.spec.partner_group.iter();
        groups
            .flat_map(|group| view.partners_in_group(tenant, group))
            .cloned()
            .collect()
    }

    /// Returns the partners that were chosen at `route`, are still in its group and do not have the file.
    fn pending_partners(&self, view: &View, route: &Route, roster: &Roster) -> Vec<Arc<Object<Partner>>> {
        if !roster.is_for(&route.key) {
            return Vec::new();
        }

        let mut partners = self.partners_of(view, route);
        partners.retain(|partner| roster.pending.contains(&hash(partner)));
        partners
    }

    /// Returns the label of `route`, or those of its partners that do not have the file.
    pub(super) fn open_labels(&self, route: &Route) -> Vec<String> {
        let pending = self.pending_partners(&(self.run.node.views)(), route, &self.record.roster());
        if pending.is_empty() {
            return vec![route.label()];
        }
        pending
            .iter()
            .map(|partner| route.spec.member_label(&partner.name))
            .collect()
    }

    /// Returns the label of the partner to which `route` leads, if that is the member of a group.
    pub(super) fn member_label(&self, route: &Route) -> Option<String> {
        let name = self.members.name(member_of(&route.key)?)?;
        Some(route.spec.member_label(name))
    }

    /// Says for each partner why this attempt has not given it the file.
    pub(super) fn stuck_members(&self) -> Vec<StuckMember> {
        let Some(route) = self.group_route() else {
            return Vec::new();
        };

        let describe = |Setback { partner, fault }: &Setback| StuckMember {
            destination: route.spec.member_label(partner),
            reason: fault.to_string().chars().take(MAX_REASON_CHARS).collect(),
            waits: fault.kind == FaultKind::Outage,
        };
        self.members.setbacks.lock().iter().map(describe).collect()
    }

    /// Returns the partners that get the file. Those that join the group later do not.
    fn choose_partners(&self, view: &View, route: &Route, group: &Name) -> Result<BTreeSet<u64>, RoutingError> {
        let mut partners = self.partners_of(view, route);
        let key_of = |partner: &Object<Partner>| Resend::destination_key(&route.spec.member_label(&partner.name));
        let is_for_all = |resend: &Resend| resend.destinations.contains(&Resend::destination_key(&route.label()));

        match self.resend() {
            Some(resend) if !is_for_all(resend) => {
                partners.retain(|partner| resend.destinations.contains(&key_of(partner)))
            }
            _ => partners.retain(|partner| partner.spec.enabled),
        }
        if partners.is_empty() {
            return Err(RoutingError::EmptyGroup(group.clone()));
        } else if partners.len() > MAX_GROUP_PARTNERS {
            return Err(RoutingError::LargeGroup(group.clone()));
        }

        partners.retain(|partner| !self.served.contains(&key_of(partner)));
        Ok(partners.iter().map(|partner| hash(partner)).collect())
    }

    /// Chooses the partners unless `roster` has them, and drops those that have left the group.
    fn update_roster(&self, view: &View, route: &Route, group: &Name, roster: &mut Roster) -> Result<(), RoutingError> {
        if !roster.is_for(&route.key) {
            roster.pending = &self.choose_partners(view, route, group)? - &roster.served;
            roster.group = Some(route.key.clone());
            return Ok(());
        }

        let present = self.pending_partners(view, route, roster);
        if present.is_empty() && !roster.pending.is_empty() && roster.served.is_empty() {
            // Nobody would have the file. A retry chooses again.
            *roster = Roster::default();
            return Err(RoutingError::LeftGroup(group.clone()));
        }

        roster.pending = present.iter().map(|partner| hash(partner)).collect();
        Ok(())
    }

    /// Finds the route to each partner that lacks the file.
    async fn find_members(&self, view: &Arc<View>, route: &Route, roster: &Roster) -> BTreeMap<u64, Member> {
        let senders = self.origins(view).await;
        let mut members = BTreeMap::new();

        for partner in self.pending_partners(view, route, roster) {
            let hash = hash(&partner);
            let routed = self.route_to(view, route, &partner, &senders).map_err(unroutable);
            let recipient = routed.and_then(|mut recipient| {
                let folder = StoragePath::new(&recipient.route.storage, &recipient.route.spec.path);
                self.run.partners.check_target(&folder)?;
                recipient.route.key = member_key(hash);
                Ok(recipient)
            });

            let name = partner.name.clone();
            members.insert(hash, Member { name, recipient });
            tokio::task::coop::consume_budget().await;
        }
        members
    }

    /// Brings `roster` up to date, and prepares the copies for the partners that are not paused.
    pub(super) async fn line_up_members(&self, route: &Route, roster: &mut Roster) -> Result<Lineup, Fault> {
        let Some(group) = &route.spec.partner_group else {
            return Ok(Lineup::default());
        };
        let view = (self.run.node.views)();
        self.update_roster(&view, route, group, roster).map_err(unroutable)?;

        let found = self.find_members(&view, route, roster).await;
        let members = self.members.pending.get_or_init(|| found);
        roster.waiting = waiting_digest(members);

        let is_ready = |hash: &u64| members.get(hash).is_some_and(|member| member.wait().is_none());
        let mut ready = Vec::from_iter(roster.pending.iter().copied().filter(is_ready));
        ready.sort_by_key(|hash| self.members.name(*hash));

        let recipients = Vec::from_iter(members.values().flat_map(|member| &member.recipient));
        let Some(deepest) = recipients.iter().max_by_key(|to| json_length(&to.route.spec.path)) else {
            return Ok(Lineup {
                members: ready,
                max_open: 1,
            });
        };

        // All copies use one slot, and one download or spool file.
        self.slot.take().await?;
        let is_scanned = recipients.iter().any(|to| to.endpoint.storage().spec.scanner.is_some());
        let name = self.share_output(is_scanned).await?;

        let target = self.file_target(&deepest.route, 0, &name);
        let copy_bytes = OPEN_OUTPUT_BYTES + target.map_or(0, |target| json_length(&target));
        Ok(Lineup {
            members: ready,
            max_open: (MAX_OPEN_BYTES / copy_bytes).max(1),
        })
    }

    /// Notes the `faults` of partners and who is left out, and returns why the file is not complete.
    pub(super) fn note_setbacks(&self, faults: &[(u64, Fault)]) -> Option<Fault> {
        let setback = |hash: u64, fault: &Fault| {
            let partner = self.members.name(hash)?.clone();
            let fault = fault.clone();
            Some(Setback { partner, fault })
        };
        let mut setbacks = Vec::from_iter(faults.iter().filter_map(|(hash, fault)| setback(*hash, fault)));

        let pending = self.members.pending.get().into_iter().flatten();
        setbacks.extend(pending.filter_map(|(hash, member)| setback(*hash, member.wait()?)));

        if let Some(route) = self.group_route()
            && faults.is_empty()
            && !setbacks.is_empty()
        {
            self.note_stopped_partner(route);
        }

        *self.members.setbacks.lock() = setbacks;
        self.members.fault()
    }

    /// Returns whether `record` is held because of some partners, and others need no longer be left out.
    pub(super) async fn has_resumed_member(&self, record: &Record<Handle>) -> bool {
        let is_held = matches!(record.hold, Some(Hold::Failed | Hold::InDoubt)) && record.stage == Stage::Sending;
        if !is_held || record.roster.waiting.is_none() {
            return false;
        }
        let Some(route) = self.group_route() else {
            return false;
        };

        let members = self.find_members(&(self.run.node.views)(), route, &record.roster).await;
        waiting_digest(&members) != record.roster.waiting
    }
}

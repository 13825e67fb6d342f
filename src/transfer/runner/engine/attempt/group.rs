//! The destination that is every partner of a group.
//!
//! Its outputs are the copies for the partners, so the record stays small. The partners are chosen once, and each output
//! goes to the next of them that can take it now. The commit that counts an output also strikes its partner off.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use argosy_delivery::{Fault, FaultKind};
use argosy_model::catalog::{Object, OverwriteRule, Partner};
use argosy_model::ids::Name;
use argosy_model::routing::{MAX_GROUP_PARTNERS, RoutingError};
use argosy_util::crypto::short_hash;
use argosy_util::error::Message;
use futures_util::FutureExt;
use parking_lot::Mutex;

use super::Attempt;
use super::destinations::OutputFile;
use super::recipient::{Recipient, is_full, unroutable};
use crate::endpoint::{Handle, OrFault};
use crate::engine::config::Route;
use crate::engine::ledger::{GroupProgress, Resend};
use crate::engine::queue::Dependency;

/// A partner that does not have the file at the start of an attempt.
struct Member {
    partner: Arc<Object<Partner>>,
    recipient: OnceLock<Recipient>,
}

/// The turns that the partners take during one attempt.
#[derive(Default)]
pub(super) struct Members {
    list: OnceLock<Vec<Member>>,
    /// The partners from which the file came.
    senders: OnceLock<BTreeSet<Name>>,
    turns: Mutex<Turns>,
}

#[derive(Default)]
struct Turns {
    /// The number of members that have had theirs.
    taken: usize,
    /// Those that could not take the file, and why.
    stops: Vec<(Name, Fault)>,
}

impl Members {
    /// Returns the route to the partner whose turn it is.
    pub(super) fn recipient(&self) -> Option<&Recipient> {
        let index = self.turns.lock().taken.checked_sub(1)?;
        self.list.get()?.get(index)?.recipient.get()
    }

    /// Returns whether a partner could not take the file.
    pub(super) fn has_stopped(&self) -> bool {
        !self.turns.lock().stops.is_empty()
    }

    fn next(&self) -> Option<&Member> {
        let mut turns = self.turns.lock();
        let member = self.list.get()?.get(turns.taken)?;
        turns.taken += 1;
        Some(member)
    }

    /// Returns why the file is not complete. A failure comes before a pause, because only that needs a person.
    fn fault(&self) -> Option<Fault> {
        let turns = self.turns.lock();
        let (name, fault) = turns
            .stops
            .iter()
            .min_by_key(|(_, fault)| fault.kind == FaultKind::Outage)?;
        let who = match turns.stops.len() {
            1 => format!("partner `{name}` does not have the file"),
            count => format!("{count} partners do not have the file, such as `{name}`"),
        };
        Some(Fault::new(fault.kind, Message::caused(who, fault)))
    }
}

/// Returns what stands for `partner` in a record. Its 48 bits tell the partners of a group apart.
fn hash(partner: &Object<Partner>) -> u64 {
    short_hash(partner.id.to_string().as_bytes()) >> 16
}

impl Attempt<'_> {
    fn partners_of(&self, route: &Route) -> Vec<Arc<Object<Partner>>> {
        let view = (self.run.node.views)();
        let tenant = self.config.spec.tenant.as_deref();
        let groups = route.spec.partner_group.iter();
        groups
            .flat_map(|group| view.partners_in_group(tenant, group))
            .cloned()
            .collect()
    }

    /// Returns the partners that were chosen at `route`, are still in its group and do not have the file.
    fn pending_partners(&self, route: &Route) -> Vec<Arc<Object<Partner>>> {
        let mut partners = self.partners_of(route);
        let keep_pending =
            |group: &mut GroupProgress| partners.retain(|partner| group.pending.contains(&hash(partner)));
        match self.record.with_group(&route.key, keep_pending) {
            Some(()) => partners,
            None => Vec::new(),
        }
    }

    /// Returns the label of `route`, or those of its partners that do not have the file.
    pub(super) fn open_labels(&self, route: &Route) -> Vec<String> {
        let pending = self.pending_partners(route);
        if pending.is_empty() {
            return vec![route.label()];
        }
        pending
            .iter()
            .map(|partner| route.spec.member_label(&partner.name))
            .collect()
    }

    /// Returns the label of the partner whose turn it is at `route`, if that is a group.
    pub(super) fn member_label(&self, route: &Route) -> Option<String> {
        let (_, name) = self.record.with_group(&route.key, |group| group.current.clone())??;
        Some(route.spec.member_label(&name))
    }

    /// Chooses the partners that get the file. Those that join the group later do not.
    fn choose_partners(&self, route: &Route, group: &Name) -> Result<(), RoutingError> {
        let mut partners = self.partners_of(route);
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

        let served = self
            .record
            .take_group()
            .map(|earlier| earlier.served)
            .unwrap_or_default();
        partners.retain(|partner| !self.served.contains(&key_of(partner)) && !served.contains(&hash(partner)));
        let pending = BTreeSet::from_iter(partners.iter().map(|partner| hash(partner)));
        self.record.set_group(GroupProgress {
            route: route.key.clone(),
            count: pending.len() as u32,
            pending,
            served,
            current: None,
        });
        Ok(())
    }

    /// Prepares the turns of the partners of `group`, and returns the number of outputs.
    pub(super) async fn line_up(&self, route: &Route, group: &Name, files: &[OutputFile]) -> Result<u32, Fault> {
        match files {
            [] => return Ok(0),
            [_] => {}
            _ => return Err(unroutable(RoutingError::SeveralFiles)),
        }
        if self.record.with_group(&route.key, |_| ()).is_none() {
            self.choose_partners(route, group).map_err(unroutable)?;
        }

        let senders = self.origins(&(self.run.node.views)()).await;
        self.members.senders.get_or_init(|| senders);

        let mut partners = self.pending_partners(route);
        let present = BTreeSet::from_iter(partners.iter().map(|partner| hash(partner)));
        let progress = self.record.with_group(&route.key, |group| {
            group.pending = present;
            (group.count, group.current.clone(), group.served.is_empty())
        });
        let (count, last, is_unserved) = progress.unwrap_or_default();

        if partners.is_empty() && count > 0 && is_unserved && !self.has_begun_at(route) {
            // Nobody would have the file. A retry chooses anew.
            self.record.take_group();
            return Err(unroutable(RoutingError::LeftGroup(group.clone())));
        }

        // The partner whose copy has ended the previous attempt comes last, so that it cannot hold up the others.
        let position = last.map_or(0, |(_, last)| partners.partition_point(|partner| partner.name <= last));
        partners.rotate_left(position);

        let member = |partner| Member {
            partner,
            recipient: OnceLock::new(),
        };
        self.members
            .list
            .get_or_init(|| partners.into_iter().map(member).collect());
        Ok(count)
    }

    /// Reserves the copy for the next partner that can take it. Returns `None` for one that is skipped or has left the group.
    pub(super) async fn reserve_for_next(&self, key: &str) -> Result<Option<Handle>, Fault> {
        let route = self.config.routes.iter().find(|route| route.key == key);

        while let Some((route, member)) = route.zip(self.members.next()) {
            let fault = match self.reserve_for(route, member).boxed().await {
                Ok(None) => {
                    self.strike_off(key);
                    return Ok(None);
                }
                Ok(handle) => return Ok(handle),
                Err(fault) if fault.kind == FaultKind::Changed => return Err(fault),
                Err(fault) => fault,
            };

            let dependency = Dependency::Destination(key.to_owned());
            let fault = match (fault.kind, member.recipient.get()) {
                (FaultKind::Outage, _) if self.awaits_recipient(&dependency) => fault,
                (FaultKind::Outage, Some(recipient)) if !is_full(&fault) => {
                    return self.watch(dependency, &recipient.route.storage, Err(fault));
                }
                _ => Fault::new(FaultKind::Failed, fault),
            };
            self.members
                .turns
                .lock()
                .stops
                .push((member.partner.name.clone(), fault));
        }

        let is_complete = self.record.with_group(key, |group| group.pending.is_empty());
        match self.members.fault() {
            None if is_complete == Some(true) => Ok(None),
            fault => Err(fault.unwrap_or_else(|| Fault::new(FaultKind::Failed, "a partner has yet to get the file"))),
        }
    }

    async fn reserve_for(&self, route: &Route, member: &Member) -> Result<Option<Handle>, Fault> {
        let view = (self.run.node.views)();
        let senders = self.members.senders.get_or_init(BTreeSet::new);
        let recipient = self
            .route_to(&view, route, &member.partner, senders)
            .map_err(unroutable)?;
        let recipient = member.recipient.get_or_init(|| recipient);

        let OutputFile { name, content } = self.output_file(0)?;
        let target = self.file_target(&recipient.route, 0, &name)?;
        self.check_target(&recipient.route, &target)?;

        // A failure after the reservation would end the attempt for all partners.
        let endpoint = &recipient.endpoint;
        let replace = route.spec.overwrite == OverwriteRule::Replace;
        drop(
            endpoint
                .hold_quota(&target, content.size(), replace, None)
                .or_fault(endpoint)
                .await?,
        );

        let current = (hash(&member.partner), member.partner.name.clone());
        self.record
            .with_group(&route.key, |group| group.current = Some(current));
        self.record.set_recipient(recipient);
        self.reserve_file(&recipient.route, 0, None).await
    }

    /// Notes that the partner whose turn it is has the file, if the destination `key` is a group.
    pub(super) fn strike_off(&self, key: &str) {
        self.record.with_group(key, |group| {
            if let Some((hash, _)) = &group.current {
                group.pending.remove(hash);
                group.served.insert(*hash);
            }
        });
    }
}

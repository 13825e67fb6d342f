//! Stops the files from and to a disabled partner, and those to a paused one, including those whose delivery has
//! already started.

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_delivery::{Fault, FaultKind};
use argosy_model::catalog::{Kind, ObjectId, StoragePath, TransferDestination, TransferPause, View, ViewSource};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::wakeups::{Topic, Wakeups};

/// Why files wait for a partner.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PartnerStop {
    Disabled,
    Paused,
}

/// Checks the partners of one transfer in the latest view. Each fault is an outage, which costs no attempt.
pub struct PartnerCheck {
    pub(crate) transfer: Name,
    pub(crate) views: ViewSource,
    pub(crate) revisions: watch::Receiver<u64>,
    pub(crate) clock: Clock,
    pub(crate) wakeups: Arc<Wakeups>,
    /// The partners because of which a check has failed.
    pub(crate) awaited: Mutex<BTreeSet<(Name, PartnerStop)>>,
    /// Signals an addition to `awaited`.
    pub(crate) has_awaited: Notify,
}

impl PartnerCheck {
    /// Returns whether any check can fail.
    pub(crate) fn is_needed(&self) -> bool {
        let view = (self.views)();
        view.has_disabled_partner() || view.has_paused_partner(self.clock.now())
    }

    /// Fails if a disabled or paused partner stops the transfer or `destination`.
    pub(crate) fn check(&self, destination: &TransferDestination) -> Result<(), Fault> {
        let view = (self.views)();
        let transfer = view.transfers.get(&self.transfer);
        let pausing = transfer.and_then(|transfer| view.partner_pausing(&transfer.spec));
        self.refuse_disabled(&view, pausing.or_else(|| view.disabled_partner_at(destination)))?;

        let now = self.clock.now();
        let pause = transfer.and_then(|transfer| view.partner_pause_of(&transfer.spec, now));
        self.refuse_paused(&view, pause.or_else(|| view.destination_pause(destination, now)))
    }

    /// Fails if `location` belongs to a disabled partner, or is on the storage of a paused one.
    pub(crate) fn check_location(&self, location: &StoragePath) -> Result<(), Fault> {
        let view = (self.views)();
        self.refuse_disabled(&view, view.disabled_partner_in(location))?;
        self.refuse_paused(&view, view.storage_pause(&location.storage, self.clock.now()))
    }

    /// Fails if `target` belongs to a disabled or paused partner.
    pub(crate) fn check_target(&self, target: &StoragePath) -> Result<(), Fault> {
        let view = (self.views)();
        self.refuse_disabled(&view, view.disabled_partner_in(target))?;
        self.refuse_paused(&view, view.delivery_pause(target, self.clock.now()))
    }

    /// Fails if one of the partners with the IDs `senders` is disabled.
    pub(crate) fn check_senders(&self, senders: &[ObjectId]) -> Result<(), Fault> {
        let view = (self.views)();
        let partner = view.partners.suspended().find(|partner| senders.contains(&partner.id));
        self.refuse_disabled(&view, partner.map(|partner| &partner.name))
    }

    fn refuse_disabled(&self, view: &View, disabled: Option<&Name>) -> Result<(), Fault> {
        let Some(partner) = disabled else { return Ok(()) };
        Err(self.wait_for(view, partner, PartnerStop::Disabled))
    }

    fn refuse_paused(&self, view: &View, pause: Option<TransferPause>) -> Result<(), Fault> {
        let Some(pause) = pause else { return Ok(()) };
        Err(self.wait_for(view, &pause.by.name, PartnerStop::Paused))
    }

    /// Notes that a file waits for `partner`, and returns the reason.
    fn wait_for(&self, view: &View, partner: &Name, stop: PartnerStop) -> Fault {
        if self.awaited.lock().insert((partner.clone(), stop)) {
            self.has_awaited.notify_one();
        }

        let state = match stop {
            PartnerStop::Disabled => "disabled",
            PartnerStop::Paused => "paused",
        };

        // A tenant must not learn the names of the partners of others.
        let tenant = view.objects(Kind::Transfer).tenant(self.transfer.as_str());
        let reason = if tenant.is_none() || tenant == view.objects(Kind::Partner).tenant(partner.as_str()) {
            format!("partner `{partner}` is {state}")
        } else {
            format!("the partner of the file is {state}")
        };
        Fault::new(FaultKind::Outage, reason)
    }

    /// Waits until [`Self::check`] fails. Cancel safe.
    pub(super) async fn wait_until_disabled(&self, destination: &TransferDestination) -> Fault {
        let mut revisions = self.revisions.clone();
        loop {
            if let Err(fault) = self.check(destination) {
                return fault;
            }
            if revisions.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Waits until a partner because of which a check has failed is enabled, or its pause has ended. Cancel safe.
    pub(crate) async fn wait_until_enabled(&self) {
        loop {
            tokio::select! {
                () = self.wakeups.wait_while(|view| self.forget_enabled(view)) => return,
                () = self.has_awaited.notified() => {}
            }
        }
    }

    /// Forgets the awaited partners that no longer stop files. If there are none, returns what can change that.
    fn forget_enabled(&self, view: &View) -> Option<Vec<Topic>> {
        let now = self.clock.now();
        let mut awaited = self.awaited.lock();

        let before = awaited.len();
        awaited.retain(|(partner, stop)| match stop {
            PartnerStop::Disabled => view.disabled_partner_of(Kind::Partner, partner).is_some(),
            PartnerStop::Paused => view.partner_pause(partner, now).is_some(),
        });
        if awaited.len() < before {
            return None;
        }

        let mut topics = Vec::new();
        for (partner, _) in awaited.iter() {
            let pause_end = view.partner_pause(partner, now).and_then(|pause| pause.until);
            topics.push(Topic::object(Kind::Partner, partner));
            topics.extend(pause_end.map(Topic::Time));
        }
        Some(topics)
    }
}

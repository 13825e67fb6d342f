//! The job that tells the operators and the contacts of partners about failed files, late files and expiring credentials.
//!
//! It follows the journals of all nodes. A notice is stored before the position after its event is, and is removed only
//! after the mail server has accepted it. So the failure of a node can repeat a mail, but does not lose one.

mod notice;
mod outbox;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_audit::{AuditIndex, FollowCursor};
use argosy_automation::mail::{send_once, tenants};
use argosy_events::filter::Filter;
use argosy_events::tracking::Tracker;
use argosy_events::{Event, EventOutcome, ReasonCode};
use argosy_model::catalog::{SETTINGS_NAME, View};
use argosy_model::clock::UnixMillis;
use argosy_model::health::Expiry;
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_node::jobs::{Job, JobError, Lease};
use futures_util::future::{BoxFuture, join_all};

pub(crate) use self::notice::Expiring;
use self::outbox::{Digest, Outbox};
use crate::Reminders;

/// The key of the position in the audit log.
const CURSOR_KEY: &str = "cursor";
/// How long events are read before what they have added is stored and sent.
const ROUND_TIME: Duration = Duration::from_secs(1);
/// Interval at which the position is stored while no event is of interest.
const CURSOR_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// Maximum number of values that are read or stored at once.
const MAX_BATCH_VALUES: usize = 16;

/// The kind of the one job that sends notifications.
#[derive(Clone)]
pub struct NotificationJob {
    /// This node.
    pub node: NodeHandle,
    /// The audit log.
    pub index: Arc<AuditIndex>,
    /// Knows the names under which files were sent.
    pub tracker: Arc<dyn Tracker>,
    /// Knows the credentials that expire.
    pub reminders: Reminders,
    /// Lists the certificates that expire.
    pub certificates: fn(&View, UnixMillis) -> Vec<Expiry>,
    /// The URL of this node's console, without a final slash.
    pub console: String,
}

/// Returns when there last came to be a mail server and someone to tell, or `None` if either is missing.
fn configured_at(view: &View) -> Option<UnixMillis> {
    let server = view.smtp_servers.get(view.mail_server()?)?;
    let settings = view
        .settings
        .values()
        .filter(|settings| !settings.spec.mail.operators.is_empty());
    let partners = view
        .partners
        .values()
        .filter(|partner| partner.spec.contacts.iter().any(|contact| contact.notify));
    let times = settings
        .map(|settings| settings.changed_at)
        .chain(partners.map(|partner| partner.changed_at));
    Some(times.min()?.max(server.changed_at))
}

impl Job for NotificationJob {
    fn kind(&self) -> &'static str {
        "notifications"
    }

    fn instances(&self, view: &View) -> Vec<Name> {
        Vec::from_iter(configured_at(view).and(Name::parse(SETTINGS_NAME).ok()))
    }

    fn run(&self, _: Name, lease: Lease) -> BoxFuture<'static, Result<(), JobError>> {
        Box::pin(self.clone().notify(lease))
    }
}

impl NotificationJob {
    async fn notify(self, lease: Lease) -> Result<(), JobError> {
        let mut outbox = load(&lease).await?;
        let mut stored = lease.load::<String>(CURSOR_KEY).await?.unwrap_or_default();
        let mut stored_at = Instant::now();
        let after = stored.parse::<FollowCursor>().ok();
        let mut filter = Filter::default();
        filter.set_types(notice::EVENTS);
        if after.is_none() {
            filter.since = configured_at(&self.node.view());
        }
        let mut follower = self.index.follow(filter, after).await?;
        let mut server_revision = None;
        loop {
            let end = tokio::time::Instant::now() + ROUND_TIME;
            let mut is_cursor_due = stored.is_empty() || stored_at.elapsed() > CURSOR_INTERVAL;
            while tokio::time::Instant::now() < end {
                let Ok(records) = tokio::time::timeout_at(end, follower.next_batch()).await else {
                    break;
                };
                let records = records?;
                let view = self.node.view();
                is_cursor_due = true;
                for record in &records {
                    for notice in notice::of_record(&view, &*self.tracker, record).await {
                        outbox.add(&view, &notice, self.node.clock.now());
                    }
                }
            }
            self.add_expiring(&mut outbox);
            store(&lease, &mut outbox).await?;
            let cursor = follower.cursor().to_string();
            if is_cursor_due && cursor != stored {
                lease.store(CURSOR_KEY, &cursor).await?;
                stored = cursor;
                stored_at = Instant::now();
            }

            let view = self.node.view();
            let server = view.mail_server().and_then(|name| view.smtp_servers.get(name));
            let revision = server.map(|server| server.revision);
            if std::mem::replace(&mut server_revision, revision) != revision {
                outbox.retry_now(self.node.clock.now());
            }
            let due = outbox.due(&view, self.node.clock.now());
            let mut attempts = Vec::new();
            for (_, digest) in &due {
                attempts.push(self.send(&view, digest));
            }
            let errors = join_all(attempts).await;
            for ((key, _), error) in due.iter().zip(errors) {
                outbox.finish(key.clone(), error.as_deref(), self.node.clock.now());
            }
            store(&lease, &mut outbox).await?;
            lease.report(outbox.error()).await?;
        }
    }

    fn add_expiring(&self, outbox: &mut Outbox) {
        let Some(credentials) = self.reminders.expiring() else {
            return;
        };
        let view = self.node.view();
        let now = self.node.clock.now();
        let expiries = (self.certificates)(&view, now);
        let certificates = Vec::from_iter(
            expiries
                .iter()
                .filter_map(|expiry| Expiring::of_certificate(&view, expiry)),
        );
        outbox.add_expiring(&view, certificates.iter().chain(credentials.iter()), now);
    }

    /// Makes one attempt, and returns its error.
    async fn send(&self, view: &View, digest: &Digest) -> Option<String> {
        if digest
            .tenant(view)
            .is_some_and(|tenant| !tenants::admit(tenant, 1, Instant::now()))
        {
            return Some("the tenant has sent too much mail".to_owned());
        }

        let mail = digest.mail(view, &self.console);
        let subject = mail.subject.clone();
        let error = send_once(self.node.clone(), mail)
            .await
            .err()
            .map(|error| error.to_string());
        if error.is_none() || digest.failures == 0 {
            self.node.journal.record(Event::NotificationSent {
                email: digest.address.clone(),
                subject,
                count: digest.count,
                outcome: error.clone().map_or(EventOutcome::Success, |reason| {
                    EventOutcome::Failed(ReasonCode::DeliveryFailed, reason)
                }),
            });
        }

        error
    }
}

async fn load(lease: &Lease) -> Result<Outbox, JobError> {
    let mut outbox = Outbox::default();
    let mut from = String::new();
    loop {
        let rows = lease.list("", &from, MAX_BATCH_VALUES).await?;
        let Some((last, _)) = rows.last() else {
            return Ok(outbox);
        };
        from = format!("{last}\0");
        for (key, json) in rows {
            outbox.restore(key, &json)?;
        }
    }
}

async fn store(lease: &Lease, outbox: &mut Outbox) -> Result<(), JobError> {
    let changes = outbox.take_changes()?;
    for batch in changes.chunks(MAX_BATCH_VALUES) {
        lease.store_all(batch.to_vec()).await?;
    }
    Ok(())
}

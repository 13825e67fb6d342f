//! The job that tells the operators and the contacts of partners about alerts and expiring credentials.
//!
//! The mail about alerts is the difference between the table of alerts and what each address has been told. That is stored
//! only after the mail server has accepted a mail. So the failure of a node can repeat a mail, but does not lose one.

mod concern;
mod contacts;
mod letter;
mod notice;
mod outbox;
#[cfg(test)]
mod tests;
mod told;

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_automation::mail::{send_once, tenants};
use argosy_events::tracking::Tracker;
use argosy_events::{Event, EventOutcome, ReasonCode};
use argosy_model::catalog::{SETTINGS_NAME, View};
use argosy_model::clock::UnixMillis;
use argosy_model::health::Expiry;
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_node::jobs::{Job, JobError, Lease};
use futures_util::future::{BoxFuture, join_all};
use tokio::time::{sleep, timeout};

use self::contacts::Origins;
use self::letter::Letter;
pub(crate) use self::notice::Expiring;
use self::outbox::Outbox;
use crate::Reminders;

/// Interval at which the alerts are read.
const ROUND_TIME: Duration = Duration::from_secs(1);
/// How long one round looks up the senders of files. The next one continues.
const MAX_LOOKUP_TIME: Duration = Duration::from_secs(5);
/// Maximum number of values that are read or stored at once.
const MAX_BATCH_VALUES: usize = 32;

/// The kind of the one job that sends notifications.
#[derive(Clone)]
pub struct NotificationJob {
    /// This node.
    pub node: NodeHandle,
    /// Knows who has sent a file, and under which name.
    pub tracker: Arc<dyn Tracker>,
    /// Knows the credentials that expire.
    pub reminders: Reminders,
    /// Lists the certificates that expire.
    pub certificates: fn(&View, UnixMillis) -> Vec<Expiry>,
    /// The URL of this node's console, without a final slash.
    pub console: String,
}

/// Returns whether any partner has a contact who wants mail.
fn has_contacts(view: &View) -> bool {
    let mut contacts = view.partners.values().flat_map(|partner| &partner.spec.contacts);
    contacts.any(|contact| contact.notify)
}

/// Returns whether there is a mail server and someone to tell.
fn is_configured(view: &View) -> bool {
    let mut settings = view.settings.values();
    let has_operators = settings.any(|settings| !settings.spec.mail.operators.is_empty());
    view.mail_server().is_some() && (has_operators || has_contacts(view))
}

impl Job for NotificationJob {
    fn kind(&self) -> &'static str {
        "notifications"
    }

    fn instances(&self, view: &View) -> Vec<Name> {
        if !is_configured(view) {
            return Vec::new();
        }
        Vec::from_iter(Name::parse(SETTINGS_NAME).ok())
    }

    fn run(&self, _: Name, lease: Lease) -> BoxFuture<'static, Result<(), JobError>> {
        Box::pin(self.clone().notify(lease))
    }
}

impl NotificationJob {
    async fn notify(self, lease: Lease) -> Result<(), JobError> {
        let mut outbox = load(&lease).await?;
        let mut origins = Origins::default();
        let mut server_revision = None;

        loop {
            sleep(ROUND_TIME).await;

            let view = self.node.view();
            if has_contacts(&view) {
                let _ = timeout(MAX_LOOKUP_TIME, origins.update(&view, &*self.tracker)).await;
            }

            self.add_expiring(&mut outbox);

            let server = view.mail_server().and_then(|name| view.smtp_servers.get(name));
            let revision = server.map(|server| server.revision);
            if std::mem::replace(&mut server_revision, revision) != revision {
                outbox.retry_now(self.node.clock.now());
            }

            let letters = outbox.due(&view, &origins, self.node.clock.now());
            store(&lease, &mut outbox).await?;

            let errors = self.send_all(&view, &letters, &mut outbox).await;
            for (letter, error) in letters.into_iter().zip(errors) {
                outbox.finish(letter, error.as_deref(), self.node.clock.now());
            }
            store(&lease, &mut outbox).await?;

            lease.report(outbox.error()).await?;
        }
    }

    /// Makes one attempt for each letter, and returns their errors.
    async fn send_all(&self, view: &View, letters: &[Letter], outbox: &mut Outbox) -> Vec<Option<String>> {
        let mut attempts = Vec::new();
        for letter in letters {
            attempts.push(self.send(view, letter));
        }

        let mut attempts = pin!(join_all(attempts));
        loop {
            if let Ok(errors) = timeout(ROUND_TIME, &mut attempts).await {
                return errors;
            }
            // A dismissal can be seen only until its alert ends, which may be sooner than a slow server responds.
            outbox.forget(&self.node.view());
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
    async fn send(&self, view: &View, letter: &Letter) -> Option<String> {
        let tenant = letter.audience.tenant(view);
        if tenant.is_some_and(|tenant| !tenants::admit(tenant, 1, Instant::now())) {
            return Some("the tenant has sent too much mail".to_owned());
        }

        let mail = letter.mail(view, &self.console);
        let subject = mail.subject.clone();
        let error = send_once(self.node.clone(), mail)
            .await
            .err()
            .map(|error| error.to_string());
        if error.is_none() || !letter.is_retry {
            self.node.journal.record(Event::NotificationSent {
                email: letter.address.clone(),
                subject,
                count: letter.count(),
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

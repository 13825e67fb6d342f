//! Sends events by e-mail, singly or combined.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_events::Record;
use argosy_events::prose::{self, Audience};
use argosy_events::tracking::Tracker;
use argosy_model::catalog::actions::EmailAction;
use argosy_model::catalog::{Account, FieldError, Kind, Object, ObjectKey, View, ViewSource};
use argosy_model::ids::Name;
use futures_util::future::BoxFuture;
use serde_json::{Map, Value};

use super::{Action, ActionContext, ActionError, BatchPolicy, batch_id};
use crate::mail::{Mail, MailError, Mailer, SEND_TIMEOUT, tenants};
use crate::template::{Escaping, Template};

/// Maximum number of events in one message.
const MAX_EVENTS_PER_MESSAGE: usize = 1000;
/// Maximum size of a body, which is below the usual limit of mail servers.
const MAX_BODY_BYTES: usize = 8 * 1024 * 1024;
/// Maximum number of messages that are sent in quick succession before the rate limit applies.
const MAX_BURST: u32 = 10;
/// Number of failed attempts after which a message no longer waits for a recipient whom the server defers.
const MAX_DEFERRALS: u32 = 6;

pub(super) fn validate(spec: &EmailAction) -> Result<(), FieldError> {
    Content::new(spec).map(drop)
}

pub(super) async fn build(spec: &EmailAction, context: &ActionContext) -> Result<Box<dyn Action>, ActionError> {
    let name = spec.smtp_server.name();
    let server = context.view.smtp_servers.get(name);
    let server = &server
        .ok_or_else(|| ActionError::temporary(format!("smtp-server {name} does not exist")))?
        .spec;
    let mut password = None;
    let mut key = None;
    if let Some(secret) = server.credential() {
        password = Some(context.unseal_from(Kind::SmtpServer, name, secret).await?);
    }
    if let Some(secret) = &server.tls.client_key {
        key = Some(context.unseal_from(Kind::SmtpServer, name, secret).await?);
    }

    let mailer = Mailer::new(server, password, key.as_ref().map(|key| key.as_slice()), SEND_TIMEOUT);
    Ok(Box::new(Email {
        mailer: mailer.map_err(|error| failure(name, &error))?,
        content: Content::new(spec).map_err(ActionError::temporary)?,
        rate: RateLimit::new(spec.max_messages_per_hour, Instant::now()),
        handler: context.handler.clone(),
        tenant: context
            .view
            .tenant_of(&ObjectKey::new(Kind::EventHandler, &context.handler)),
        failures: 0,
        views: context.views.clone(),
        tracker: context.tracker.clone(),
        sent: BTreeSet::new(),
        spec: spec.clone(),
    }))
}

fn failure(server: &Name, error: &MailError) -> ActionError {
    let message = format!("cannot send through smtp-server {server}: {error}");
    match error {
        MailError::MessageRejected { .. } => ActionError::rejected(message),
        MailError::MessageDeferred { code, .. } => ActionError::failed(*code, message),
        MailError::Partial(_) => ActionError::Partial { message },
        _ => ActionError::connection(message, error),
    }
}

/// Returns the local account that `record` is about, if it still exists, has an address and is to get a mail.
fn account_to_inform(record: &Record, view: &View) -> Option<Arc<Object<Account>>> {
    let is_resend = record
        .decode()
        .is_some_and(|recorded| recorded.event.transferred_file().is_some_and(|file| file.resend));
    let fields = record.fields().ok()?;
    let account = view.account(fields.account.as_deref()?)?;
    if view.is_partner_disabled(account.spec.partner.as_ref()) {
        return None;
    }

    (!is_resend && fields.account_id == Some(account.id) && account.spec.email.is_some()).then_some(account)
}

struct Email {
    spec: EmailAction,
    handler: Name,
    tenant: Option<Name>,
    mailer: Mailer,
    content: Content,
    rate: RateLimit,
    /// Refusals since a message last reached all recipients.
    failures: u32,
    views: ViewSource,
    tracker: Option<Arc<dyn Tracker>>,
    /// The account, if any, and the event of what has been sent from batches that failed later and will be repeated.
    sent: BTreeSet<(Option<Name>, String)>,
}

impl Email {
    /// Returns the fields of an event, with what the default text for an account needs.
    async fn fields(&mut self, record: &Record, audience: Audience) -> Map<String, Value> {
        let mut event = record.to_json();
        let text = |name| {
            if audience == Audience::Account {
                event.get(name).and_then(Value::as_str)
            } else {
                None
            }
        };

        if let Some(id) = text("transfer").and(text("tracking_id")) {
            // The name that the file has by now is not for its sender to know.
            let file = match &self.tracker {
                Some(tracker) => tracker.file(id).await.unwrap_or_default(),
                None => None,
            };
            event.insert(
                "sent_name".to_owned(),
                file.map_or("Your file".to_owned(), |file| file.name).into(),
            );
        } else if let Some(name) = text("deadline").and_then(|name| name.parse::<Name>().ok())
            && let Some(object) = (self.views)().expected_files.get(&name)
        {
            if object.spec.account.is_some() {
                event.insert("expected_in".to_owned(), object.spec.folder.to_string().into());
            }
            event.insert(
                "expected_names".to_owned(),
                serde_json::json!(object.spec)["include"].take(),
            );
        }

        event
    }

    /// Sends one message, to `to` or else to the addresses in the spec.
    async fn send(&mut self, to: Option<String>, events: &[Record]) -> Result<(), ActionError> {
        let audience = if to.is_some() {
            Audience::Account
        } else {
            Audience::Administrator
        };

        let mut fields = Vec::new();
        for event in events {
            fields.push(self.fields(event, audience).await);
        }

        let mut mail = Mail {
            // Mailboxes discard a repeated ID, so two handlers must not share one.
            id: batch_id(
                &format!("{}{}", self.handler, to.as_deref().unwrap_or_default()),
                events,
            ),
            to: to.map_or_else(|| self.spec.to.clone(), |to| vec![to]),
            subject: self.content.subject(&fields, audience)?,
            body: self.content.body(fields, audience)?,
            is_html: self.spec.html,
            waits_for_deferred: self.failures < MAX_DEFERRALS,
            ..Mail::default()
        };

        let settings = (self.views)().settings();
        if audience == Audience::Account {
            mail = mail.signed(&settings);
        } else {
            // A program may read what a template produces.
            if self.spec.body.is_none() {
                mail.add_layout(&settings);
            }
            if self.spec.subject.is_none() {
                mail.subject.insert_str(0, "[Argosy] ");
            }
        }

        if let Some(tenant) = &self.tenant
            && !tenants::admit(tenant, mail.to.len(), Instant::now())
        {
            return Err(ActionError::temporary(
                "the tenant has sent too much mail; delivery continues later",
            ));
        }

        let result = self.mailer.send(&mail).await;
        match &result {
            Ok(()) => self.failures = 0,
            Err(MailError::Rejected { .. }) => self.failures = self.failures.saturating_add(1),
            Err(_) => {}
        }

        result.map_err(|error| {
            let failure = failure(self.spec.smtp_server.name(), &error);
            // The address of one account must not hold up the mail of the others.
            match error {
                _ if audience == Audience::Administrator => failure,
                MailError::Rejected {
                    what,
                    code: code @ ..500,
                    ..
                } if mail.to.contains(&what) => ActionError::failed(code, failure),
                MailError::Rejected { what, .. } if mail.to.contains(&what) => ActionError::rejected(failure),
                MailError::Address(_) => ActionError::rejected(failure),
                _ => failure,
            }
        })
    }
}

impl Action for Email {
    fn batch_policy(&self) -> BatchPolicy {
        self.rate
            .batch_policy(self.spec.digest.map(|digest| digest.0), Instant::now())
    }

    fn delay(&self) -> Duration {
        let now = Instant::now();
        let of_tenant = self.tenant.as_ref().map(|tenant| tenants::delay(tenant, now));
        self.rate.delay(now).max(of_tenant.unwrap_or_default())
    }

    fn deliver<'a>(&'a mut self, events: &'a [Record]) -> BoxFuture<'a, Result<(), ActionError>> {
        Box::pin(async move {
            let view = (self.views)();

            let mut messages = BTreeMap::<_, Vec<Record>>::new();
            for event in events {
                let account = if self.spec.to_account {
                    account_to_inform(event, &view)
                } else {
                    None
                };
                let recipients = account.map(|account| (Some(account.name.clone()), account.spec.email.clone()));
                for (name, to) in recipients
                    .into_iter()
                    .chain((!self.spec.to.is_empty()).then_some((None, None)))
                {
                    if !self.sent.contains(&(name.clone(), event.id().to_owned())) {
                        messages.entry((name, to)).or_default().push(event.clone());
                    }
                }
            }

            let mut result = Ok(());
            let mut has_sent = false;
            for ((name, to), events) in messages {
                let sent = self.send(to, &events).await;
                has_sent |= matches!(sent, Ok(()) | Err(ActionError::Partial { .. }));
                match sent {
                    Ok(()) => self
                        .sent
                        .extend(events.iter().map(|event| (name.clone(), event.id().to_owned()))),
                    Err(ActionError::Temporary { .. }) => return sent,
                    Err(_) => result = sent,
                }
            }

            if has_sent {
                self.rate.count_message(Instant::now());
            }

            let is_full = self.sent.len() > 10 * MAX_EVENTS_PER_MESSAGE;
            self.sent
                .retain(|(_, id)| !is_full && (result.is_err() || events.iter().all(|event| event.id() != id)));
            result
        })
    }
}

/// Renders the subject and body of a message.
struct Content {
    subject: Option<Template>,
    body: Option<Template>,
}

impl Content {
    fn new(spec: &EmailAction) -> Result<Self, FieldError> {
        let escaping = if spec.html { Escaping::Markup } else { Escaping::Text };
        let body = spec
            .body
            .as_deref()
            .map(|source| Template::parse("body", source, escaping));
        Ok(Self {
            subject: spec
                .subject
                .as_deref()
                .map(|source| Template::parse("subject", source, Escaping::Text))
                .transpose()?,
            body: body.transpose()?,
        })
    }

    fn subject(&mut self, events: &[Map<String, Value>], audience: Audience) -> Result<String, ActionError> {
        let event = events.first().cloned().unwrap_or_default();
        let first = match &mut self.subject {
            Some(template) => template.render(&event),
            None => Ok(prose::headline(&event.into(), audience)),
        };
        let first = first.map_err(|error| ActionError::rejected(FieldError::new("subject", error)))?;
        Ok(match events.len() {
            0 | 1 => first,
            count => format!("{first} (and {} more)", count - 1),
        })
    }

    /// Renders each event separately, so that a template for one event omits nothing from a combined message.
    fn body(&mut self, events: Vec<Map<String, Value>>, audience: Audience) -> Result<String, ActionError> {
        let mut body = String::new();
        for event in events {
            let text = match &mut self.body {
                Some(template) => template.render(&event),
                None => Ok(prose::message(&event.into(), audience)),
            };
            body += &text.map_err(|error| ActionError::rejected(FieldError::new("body", error)))?;
            body.push('\n');
            if body.len() > MAX_BODY_BYTES {
                return Err(ActionError::rejected(format!(
                    "the message exceeds {MAX_BODY_BYTES} bytes"
                )));
            }
        }
        Ok(body)
    }
}

/// A token bucket, stored as the time at which it is full again.
struct RateLimit {
    interval: Duration,
    burst: u32,
    full_at: Instant,
}

impl RateLimit {
    fn new(per_hour: u32, now: Instant) -> Self {
        Self {
            interval: Duration::from_secs(3600) / per_hour.max(1),
            burst: per_hour.clamp(1, MAX_BURST),
            full_at: now,
        }
    }

    /// Returns how long the next message must wait.
    fn delay(&self, now: Instant) -> Duration {
        let until_full = self.full_at.saturating_duration_since(now);
        until_full.saturating_sub(self.interval * (self.burst - 1))
    }

    fn count_message(&mut self, now: Instant) {
        self.full_at = self.full_at.max(now) + self.interval;
    }

    /// Without a digest, events are combined only in the message that takes the last token.
    fn batch_policy(&self, digest: Option<Duration>, now: Instant) -> BatchPolicy {
        let has_spare = self.full_at.saturating_duration_since(now) + self.interval * 2 <= self.interval * self.burst;
        BatchPolicy {
            max_events: if has_spare && digest.is_none() {
                1
            } else {
                MAX_EVENTS_PER_MESSAGE
            },
            max_wait: digest.unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limit_allows_a_burst_and_then_combines_events() {
        let start = Instant::now();
        let minute = Duration::from_secs(60);
        let mut rate = RateLimit::new(60, start);
        let policy = |rate: &RateLimit, digest, now| {
            let policy = rate.batch_policy(digest, now);
            (policy.max_events, policy.max_wait.max(rate.delay(now)).as_secs())
        };
        assert_eq!(policy(&rate, Some(minute * 5), start), (MAX_EVENTS_PER_MESSAGE, 300));
        for _ in 1..MAX_BURST {
            assert_eq!(policy(&rate, None, start), (1, 0));
            rate.count_message(start);
        }
        assert_eq!(policy(&rate, None, start), (MAX_EVENTS_PER_MESSAGE, 0));
        for minutes in 0..3 {
            let now = start + minute * minutes;
            assert_eq!(rate.delay(now), Duration::ZERO);
            rate.count_message(now);
            assert_eq!(policy(&rate, None, now), (MAX_EVENTS_PER_MESSAGE, 60));
        }
        assert_eq!(policy(&rate, None, start + minute * 4), (1, 0));

        let mut hourly = RateLimit::new(1, start);
        hourly.count_message(start);
        assert_eq!(policy(&hourly, Some(minute), start), (MAX_EVENTS_PER_MESSAGE, 3600));
    }
}

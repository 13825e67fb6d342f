//! Warns before credentials expire and before quotas are full.
//!
//! Every node works out what is due, for its status. Only the leader records events and sends mail. It learns from the audit
//! log what its predecessors have done, so a reminder is repeated only if its event is lost with a node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use argosy_audit::tracking::Topic;
use argosy_audit::{AuditIndex, SearchError};
use argosy_automation::mail::{Mail, SendError, send_once};
use argosy_events::metrics::Samples;
use argosy_events::prose::format_time;
use argosy_events::{Event, EventOutcome, ReasonCode};
use argosy_model::access::Access;
use argosy_model::catalog::tables::quota_usage::FolderUsage;
use argosy_model::catalog::{Kind, ObjectId, ObjectKey, View};
use argosy_model::clock::UnixMillis;
use argosy_model::health::Finding;
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_util::crypto::short_hash;
use argosy_util::task::blocking;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::credentials::{self, Credential};
use crate::deadlines;
use crate::notifications::Expiring;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The days before an expiry at which there is a reminder.
const THRESHOLDS: [u32; 4] = [0, 1, 7, 30];

/// The days for which something that has expired is still reported, and after which the reminder of a quota is repeated.
const WEEK: u32 = 7;

/// The percentage from which a quota is nearly full.
const QUOTA_PERCENT: u32 = 90;

/// The shortest time between two checks.
const INTERVAL: Duration = Duration::from_secs(2);

/// Maximum number of reminders in the status.
const MAX_FINDINGS: usize = 20;

/// Maximum number of events and mails for one account in a day, because it can create tokens at will.
const MAX_DAILY: u32 = 50;

/// Maximum number of accounts that are dealt with after one check.
const MAX_ACCOUNTS_PER_ROUND: usize = 100;

/// Makes one attempt to send a mail.
type SendMail = dyn Fn(Mail) -> BoxFuture<'static, Result<(), SendError>> + Send + Sync;

/// Something that is due.
struct Reminder {
    /// Identifies the credential and the threshold, or the folder.
    key: String,
    kind: &'static str,
    account: Option<String>,
    /// The object that has the credential or the quota.
    owner_id: Option<ObjectId>,
    finding: Finding,
    /// The paragraph for the account.
    text: String,
    event: Event,
    /// The notification for the operators and the partner, unless it is about a quota.
    expiring: Option<Expiring>,
}

/// Returns the lowest threshold that a credential has reached. One that lasts less than a day is meant to expire.
fn threshold(created_at: Option<UnixMillis>, expires_at: UnixMillis, now: UnixMillis) -> Option<u32> {
    let applies = created_at.is_none_or(|created_at| created_at + DAY <= expires_at) && now < expires_at + DAY * WEEK;
    THRESHOLDS
        .into_iter()
        .find(|days| applies && expires_at <= now + DAY * *days)
}

fn of_credential(view: &View, credential: &Credential, now: UnixMillis) -> Option<Reminder> {
    let Credential { owner, kind, name, .. } = credential;
    let expires_at = credential.expires_at?;
    let days = threshold(credential.created_at, expires_at, now)?;

    // Otherwise changing the password would cause the next reminder at once.
    if *kind == "password" && days > WEEK && now < credential.created_at? + DAY * WEEK {
        return None;
    }

    let (noun, advice) = match *kind {
        "account" => ("account".to_owned(), "Contact us if you still need it."),
        "password" => ("password".to_owned(), "Change it in the web client, or contact us."),
        "ssh-key" => (
            format!("SSH key {name}"),
            "Add a new key in the web client, or send us one.",
        ),
        "client-certificate" => (format!("client certificate {name}"), "Replace it with a new one."),
        "as2-certificate" => (format!("certificate {name}"), ""),
        "ca-certificate" => (format!("CA certificate {name}"), ""),
        "token" => (format!("token {name}"), "Create a new one in the web client."),
        "temporary-credential" => return None,
        _ => (String::new(), ""),
    };

    let when = format!(
        "{} at {}",
        if days == 0 { "expired" } else { "expires" },
        format_time(expires_at)
    );
    let part = if *kind == owner.kind.as_str() {
        String::new()
    } else {
        format!("the {noun} of ")
    };

    let account = (owner.kind == Kind::Account).then(|| owner.name.to_string());
    let owner_id = view.id_of(owner);
    let id = owner_id.unwrap_or_default();
    let key = format!(
        "{:016x}",
        short_hash(format!("{owner}/{id}/{kind}/{name}/{}/{days}", expires_at.0).as_bytes())
    );

    let sentence = format!("{part}{} {} {when}", owner.kind, owner.name);
    // The certificates of our outbound connections are for us to replace.
    let for_partner = match *kind {
        _ if account.is_some() => Some(sentence.clone()),
        "pgp-key" => Some(format!("the OpenPGP key {name} {when}")),
        "as2-certificate" => Some(format!("your AS2 certificate {name} {when}")),
        _ => None,
    };

    Some(Reminder {
        expiring: Some(Expiring::new(view, owner, &key, &sentence, for_partner)),
        finding: Finding {
            affects: Vec::from_iter(account.clone()),
            since: (days == 0).then_some(expires_at),
            ..Finding::about(owner.kind, &owner.name, sentence)
        },
        text: format!("Your {noun} {when}. {advice}"),
        event: Event::CredentialExpiring {
            account: account.clone(),
            kind,
            name: name.clone(),
            expires_at,
            days,
            reminder: key.clone(),
        },
        key,
        kind,
        account,
        owner_id,
    })
}

fn of_quota(
    view: &Arc<View>,
    FolderUsage {
        folder, label, used, ..
    }: &FolderUsage,
) -> Option<Reminder> {
    let limit = label.limit.amount();
    let percent = |used: i64, max: i64| u32::try_from((100 * i128::from(used)).checked_div(max.into())?).ok();
    let percent = percent(used.bytes, limit.bytes)
        .max(percent(used.files, limit.files))
        .filter(|percent| *percent >= QUOTA_PERCENT)?;
    let account = label.account.clone();

    let local = account.as_deref().and_then(|name| view.account(name));
    let owner_id = local.as_ref().map(|local| local.id);
    let id = owner_id.unwrap_or_default();
    let key = format!(
        "{:016x}",
        short_hash(format!("{id}/{folder}/{}/{}", limit.bytes, limit.files).as_bytes())
    );

    let message = format!("the folder {folder} uses {percent}% of its quota");
    let finding = match &local {
        Some(local) => Finding::about(Kind::Account, &local.name, format!("account {}: {message}", local.name)),
        None => Finding::about(Kind::Storage, &folder.storage, message),
    };

    let path = local.and_then(|local| {
        Some(
            Access::new(view.clone(), local)
                .mounts()
                .find(|mount| mount.location() == *folder)?
                .path
                .clone(),
        )
    });
    let place = path
        .filter(|path| !path.is_root())
        .map_or("home folder".to_owned(), |path| format!("folder {path}"));
    Some(Reminder {
        finding: Finding {
            affects: Vec::from_iter(account.clone()),
            ..finding
        },
        text: format!(
            "Your {place} uses {percent}% of its quota. Uploads fail once it is full, so delete files or contact us."
        ),
        event: Event::QuotaNearlyFull {
            account: account.clone(),
            storage: folder.storage.clone(),
            folder: folder.path.to_string(),
            percent,
            reminder: key.clone(),
        },
        key,
        kind: "quota",
        expiring: None,
        account,
        owner_id,
    })
}

/// The credentials that can expire, apart from those of disabled accounts. Only what has changed is decoded again.
#[derive(Default)]
struct Expiries {
    view: Arc<View>,
    by_account: BTreeMap<Name, Vec<Credential>>,
    outbound: BTreeMap<ObjectKey, Vec<Credential>>,
    of_administrators: Vec<Credential>,
}

impl Expiries {
    fn due(&mut self, view: Arc<View>, others: Vec<Credential>, now: UnixMillis) -> Vec<Reminder> {
        if view.settings().passwords != self.view.settings().passwords || !view.groups.ptr_eq(&self.view.groups) {
            *self = Self::default();
        }

        let changed: Box<dyn Iterator<Item = _>> = if self.view.accounts.is_empty() {
            Box::new(view.accounts.iter())
        } else {
            let names = self.view.changed(&view, Kind::Account);
            for (name, _) in &names {
                self.by_account.remove(name);
            }
            Box::new(names.into_iter().filter_map(|(name, _)| view.accounts.get(&name)))
        };

        for account in changed.filter(|account| account.spec.enabled) {
            let mut expiring = credentials::of_account(&view, &account);
            expiring.retain(|credential| {
                credential
                    .expires_at
                    .is_some_and(|time| account.spec.expires_at.is_none_or(|end| time <= end))
            });
            self.by_account
                .extend((!expiring.is_empty()).then(|| (account.name.clone(), expiring)));
        }

        for kind in credentials::outbound_kinds() {
            for (name, _) in self.view.changed(&view, kind) {
                let key = ObjectKey::new(kind, &name);
                let found = credentials::outbound_of(&view, kind, name.as_str());
                if found.iter().any(|credential| credential.expires_at.is_some()) {
                    self.outbound.insert(key, found);
                } else {
                    self.outbound.remove(&key);
                }
            }
        }

        let is_changed = |kind: Kind| !self.view.changed(&view, kind).is_empty();
        if [Kind::ApiToken, Kind::PgpKey, Kind::Partner]
            .into_iter()
            .any(is_changed)
        {
            self.of_administrators = credentials::of_administrators(&view);
        }

        let mut due: Vec<_> = self
            .by_account
            .values()
            .flatten()
            .chain(&others)
            .chain(&self.of_administrators)
            .chain(self.outbound.values().flatten())
            .filter_map(|credential| Some((credential.expires_at, of_credential(&view, credential, now)?)))
            .collect();
        due.sort_by_key(|(expires_at, _)| *expires_at);

        self.view = view;
        let quotas = self
            .view
            .operational
            .quotas
            .folders
            .values()
            .filter_map(|usage| of_quota(&self.view, usage));
        quotas.chain(due.into_iter().map(|(_, reminder)| reminder)).collect()
    }
}

/// What the leader has done for one account today.
#[derive(Default)]
struct Today {
    actions: u32,
    failures: u32,
    retry_at: Option<UnixMillis>,
}

/// What the leader knows to have been done.
#[derive(Default)]
struct Done {
    times: BTreeMap<String, UnixMillis>,
    day: i64,
    accounts: BTreeMap<Option<String>, Today>,
}

#[derive(Default)]
struct Status {
    findings: Vec<Finding>,
    counts: BTreeMap<&'static str, usize>,
    overdue: BTreeSet<Name>,
    expiring: Option<Arc<[Expiring]>>,
}

/// The reminders of the cluster, as this node sees them. Clones share the state.
#[derive(Clone, Default)]
pub struct Reminders(Arc<Mutex<Status>>);

impl Reminders {
    /// Returns the lines for the status.
    pub fn warnings(&self) -> Vec<Finding> {
        self.0.lock().findings.clone()
    }

    /// Returns the credentials that have reached a threshold, or `None` before the first check.
    pub(crate) fn expiring(&self) -> Option<Arc<[Expiring]>> {
        self.0.lock().expiring.clone()
    }

    /// Reports what is due and what is overdue. Every node reports the same values.
    pub fn report_metrics(&self, samples: &mut Samples, view: &View) {
        let status = self.0.lock();
        for (kind, count) in &status.counts {
            samples.gauge(
                "argosy_reminders",
                "Accounts and credentials that expire soon or have just expired, and quotas that are nearly full.",
                &[("kind", kind)],
                *count as f64,
            );
        }
        for name in view.expected_files.keys() {
            samples.gauge(
                "argosy_expected_file_overdue",
                "1 if the files of an expected-file were due and have not arrived.",
                &[("expected_file", name.as_str())],
                status.overdue.contains(name),
            );
        }
    }

    /// Checks indefinitely.
    pub fn run(self, node: NodeHandle, index: Arc<AuditIndex>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let sender = node.clone();
            let send: Box<SendMail> = Box::new(move |mail| send_once(sender.clone(), mail));
            let mut expiries = Expiries::default();
            let mut done = None;
            let mut pause = INTERVAL;

            loop {
                let term = node.status().term;
                let was_leader = node.is_confirmed_leader();
                tokio::time::sleep(pause).await;

                let view = node.view();
                let now = node.clock.now();
                let started = tokio::time::Instant::now();
                let presented = if view.authorities.is_empty() {
                    Vec::new()
                } else {
                    credentials::presented(&index, &view).await.unwrap_or_default()
                };

                if let Ok(overdue) = deadlines::overdue(&index, &view, None).await {
                    self.0.lock().overdue = overdue.into_iter().map(|due| due.deadline).collect();
                }

                let Ok((due, updated)) = blocking(move || (expiries.due(view, presented, now), expiries)).await else {
                    return;
                };
                expiries = updated;
                pause = (started.elapsed() * 20).clamp(INTERVAL, INTERVAL * 30);
                self.publish(&due);

                // During the pause, the last events of the previous leader have arrived.
                if !was_leader
                    || !node.is_confirmed_leader()
                    || node.view().operational.pause.is_some()
                    || due.is_empty()
                    || node.status().term != term
                {
                    continue;
                }

                if done.as_ref().is_none_or(|(known, _)| *known != term) {
                    let Ok(loaded) = Done::load(&index).await else {
                        continue;
                    };
                    done = Some((term, loaded));
                }

                if let Some((_, done)) = &mut done {
                    let has_server = node.view().mail_server().is_some();
                    done.remind(&node, has_server.then_some(&*send), &due, now).await;
                }
            }
        })
    }

    fn publish(&self, due: &[Reminder]) {
        let mut status = self.0.lock();
        status.expiring = Some(due.iter().filter_map(|reminder| reminder.expiring.clone()).collect());
        // One account must not displace the others.
        let mut shown = BTreeMap::<_, usize>::new();
        let fair = due.iter().filter(|reminder| {
            *shown
                .entry(&reminder.finding.subject)
                .and_modify(|count| *count += 1)
                .or_default()
                < MAX_FINDINGS / 4
        });
        status.findings = fair
            .take(MAX_FINDINGS)
            .map(|reminder| reminder.finding.clone())
            .collect();
        let more = due.len() - status.findings.len();
        if more > 0 {
            let message = format!(
                "{more} more credentials expire soon or quotas are nearly full; see `argosy report credentials` \
                 and `argosy account quota list`"
            );
            status.findings.push(Finding::about("report", "credentials", message));
        }
        status.counts.values_mut().for_each(|count| *count = 0);
        for reminder in due {
            *status.counts.entry(reminder.kind).or_default() += 1;
        }
    }
}

impl Done {
    /// Reads what earlier leaders have done.
    async fn load(index: &Arc<AuditIndex>) -> Result<Self, SearchError> {
        index.catch_up().await;
        let latest = index.latest(Topic::Reminder).await?;
        Ok(Self {
            times: latest.into_iter().map(|(key, latest)| (key, latest.time)).collect(),
            ..Self::default()
        })
    }

    /// Records the events and sends the mails that are outstanding. An account gets one mail for all of its reminders.
    async fn remind(&mut self, node: &NodeHandle, send: Option<&SendMail>, due: &[Reminder], now: UnixMillis) {
        let view = node.view();

        let day = now.0 / DAY.as_millis() as i64;
        if std::mem::replace(&mut self.day, day) != day {
            self.accounts.clear();
            self.times.retain(|_, time| now < *time + DAY * THRESHOLDS[3]);
        }

        let mut by_account = BTreeMap::<_, Vec<_>>::new();
        let mut handled = 0;
        due.iter()
            .for_each(|reminder| by_account.entry(&reminder.account).or_default().push(reminder));
        for (account, mut reminders) in by_account {
            if handled == MAX_ACCOUNTS_PER_ROUND || !node.is_confirmed_leader() {
                return;
            }

            let today = self.accounts.entry(account.clone()).or_default();
            let before = today.actions;
            let is_done = |time: Option<&UnixMillis>, reminder: &Reminder| {
                time.is_some_and(|time| reminder.kind != "quota" || now < *time + DAY * WEEK)
            };

            for reminder in &reminders {
                if today.actions < MAX_DAILY && !is_done(self.times.get(&reminder.key), reminder) {
                    node.journal.record_for(reminder.owner_id, reminder.event.clone());
                    self.times.insert(reminder.key.clone(), now);
                    today.actions += 1;
                }
            }

            reminders.retain(|reminder| {
                self.times.contains_key(&reminder.key)
                    && !is_done(self.times.get(&format!("mail/{}", reminder.key)), reminder)
            });

            if let Some(send) = send
                && !reminders.is_empty()
                && today.retry_at < Some(now)
                && let Some(account) = account.as_deref().and_then(|name| view.account(name))
                && let Some(email) = account.spec.email.clone()
                && view.is_account_enabled(&account.spec)
                && reminders
                    .iter()
                    .all(|reminder| reminder.owner_id.is_none_or(|id| id == account.id))
            {
                let keys = Vec::from_iter(reminders.iter().map(|reminder| reminder.key.clone()));
                let outcome = match send(mail(&account.name, &email, &reminders)).await {
                    Ok(()) => {
                        self.times.extend(keys.iter().map(|key| (format!("mail/{key}"), now)));
                        EventOutcome::Success
                    }
                    Err(error) => {
                        tracing::warn!(account = %account.name, %error, "failed to send a reminder; will retry");
                        today.failures += 1;
                        today.retry_at =
                            Some(now + argosy_util::backoff::jittered(INTERVAL * 15, DAY / 4, today.failures));
                        EventOutcome::Failed(ReasonCode::DeliveryFailed, error.to_string())
                    }
                };

                today.actions += 1;
                node.journal.record_for(
                    Some(account.id),
                    Event::ReminderSent {
                        account: account.name.to_string(),
                        email,
                        reminders: keys,
                        outcome,
                    },
                );
            }

            handled += usize::from(today.actions > before);
        }
    }
}

fn mail(account: &Name, email: &str, reminders: &[&Reminder]) -> Mail {
    let topic = match reminders {
        [
            Reminder {
                event: Event::CredentialExpiring { kind, days, .. },
                ..
            },
        ] => format!(
            "Your {} {}",
            kind.replace("ssh", "SSH").replace('-', " "),
            if *days == 0 { "has expired" } else { "expires soon" }
        ),
        [_] => "Your quota is nearly full".to_owned(),
        _ => "Your account needs attention".to_owned(),
    };

    let paragraphs = Vec::from_iter(
        reminders
            .iter()
            .map(|reminder| argosy_util::text::visible(&reminder.text)),
    )
    .join("\n\n");

    Mail {
        to: vec![email.to_owned()],
        subject: format!("{topic} (file transfer account {account})"),
        body: format!("This is about your file transfer account \"{account}\".\n\n{paragraphs}\n"),
        ..Mail::default()
    }
}

#[cfg(test)]
mod tests;

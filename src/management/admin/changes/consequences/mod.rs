//! Says in sentences what a change means for partners and transfers. `docs/reference/consequences.md` has the list.
//!
//! The sentences follow from two views alone, so they name only what the caller sees, and are the same on every node.

mod connections;
mod notifications;
mod transfers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use argosy_api::Problem;
use argosy_api::changes::{AccessReview, Consequence};
use argosy_model::catalog::{Kind, ObjectKey, Registered, Spec, View};
use argosy_model::ids::Name;
use argosy_util::text::{capitalize, enumerate, plural};

pub(super) use self::transfers::is_clear;
use super::access::{self, Affected};
use crate::AdminApi;

/// The number of partners or objects that a sentence names. It counts the others.
const MAX_NAMED: usize = 5;
/// The number of sentences in a review. A further one counts the others.
const MAX_SENTENCES: usize = 30;

/// What follows from a change.
pub struct Impact {
    /// The sentences, the most serious first.
    pub consequences: Vec<Consequence>,
    /// The details of what users may do.
    pub access: AccessReview,
}

/// Reviews the step from the first view to the second. They differ only in the objects `changed`.
pub async fn review(api: &AdminApi, views: [Arc<View>; 2], changed: Vec<ObjectKey>) -> Result<Impact, Problem> {
    let permit = api.review_permits.acquire().await;
    let impact = argosy_util::task::blocking(move || {
        let _permit = permit;
        compare(views.each_ref(), &changed)
    });
    impact
        .await
        .map_err(|_| Problem::internal("failed to review the change"))?
}

fn compare(views: [&Arc<View>; 2], changed: &[ObjectKey]) -> Result<Impact, Problem> {
    let mut findings = access::compare(views, changed);
    let losses = std::mem::take(&mut findings.losses);
    let access = findings.finish()?;

    let mut report = Report {
        before: views[0],
        after: views[1],
        sentences: BTreeMap::new(),
        clients: BTreeMap::new(),
    };

    for (loss, users) in losses {
        let subjects = Vec::from_iter(users.into_iter().map(|user| match user {
            Affected::Account(name) => report.subject(Kind::Account, &name),
            Affected::Other(words) => Subject::Words(words),
        }));
        report.breaks(subjects, loss);
    }

    for key in changed {
        report.object(key);
    }

    Ok(Impact {
        consequences: report.finish(),
        access,
    })
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    Irreversible,
    Breaking,
    Notice,
}

/// Whom or what a sentence is about. Companies come first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    /// Starts with the name of a company or with an address, whose case is kept.
    Proper(String),
    Words(String),
}

impl Subject {
    fn as_str(&self) -> &str {
        match self {
            Self::Proper(words) | Self::Words(words) => words,
        }
    }

    /// Combines subjects into one: `Acme, Bolt and 12 more`.
    fn join(all: &BTreeSet<Self>) -> Option<Self> {
        let words = bounded(all.iter().map(Self::as_str));
        Some(match all.first()? {
            Self::Proper(_) => Self::Proper(words),
            Self::Words(_) => Self::Words(words),
        })
    }
}

fn words(text: impl Into<String>) -> [Subject; 1] {
    [Subject::Words(text.into())]
}

pub(super) fn bounded<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let names = Vec::from_iter(names);
    let more = format!("{} more", names.len().saturating_sub(MAX_NAMED));
    let mut shown: Vec<&str> = names.iter().copied().take(MAX_NAMED).collect();
    if names.len() > MAX_NAMED {
        shown.push(&more);
    }
    enumerate(shown)
}

/// Returns whether `new` lacks an entry of `old`.
fn loses<T: PartialEq>(old: &[T], new: &[T]) -> bool {
    old.iter().any(|entry| !new.contains(entry))
}

fn typed<T: Registered>(spec: Option<&Spec>) -> Option<&T> {
    spec.and_then(T::from_spec)
}

/// The sentences that are being collected.
///
/// A method for one kind takes the old spec, and the new one unless the object is deleted.
struct Report<'a> {
    before: &'a View,
    after: &'a View,
    /// What follows "will", with all of whom it is true.
    sentences: BTreeMap<(Severity, String), BTreeSet<Subject>>,
    /// The users of each service, because finding them reads every account.
    clients: BTreeMap<Name, Subject>,
}

impl Report<'_> {
    fn object(&mut self, key: &ObjectKey) {
        let name = &key.name;
        let new = self.after.object(key).map(|object| object.spec);
        let new = new.as_ref();

        let old = match self.before.object(key) {
            Some(object) => object.spec,
            None if key.kind == Kind::Settings => Spec::Settings(self.before.settings()),
            None => {
                self.ban(None, typed(new));
                self.added_transfer(name, typed(new));
                self.pinned_keys(name, None, typed(new));
                return;
            }
        };

        match &old {
            // The comparison of access has found what their users lose.
            Spec::Group(_) | Spec::Tenant(_) | Spec::Administrator(_) => {}
            Spec::Account(old) => self.account(name, old, typed(new)),
            Spec::ApiToken(old) => self.api_token(name, old, typed(new)),
            Spec::Authority(old) => self.authority(key, old, typed(new)),
            Spec::BackupSchedule(old) => self.backup_schedule(name, old, typed(new)),
            Spec::Ban(old) => self.ban(Some(old), typed(new)),
            Spec::Calendar(old) => self.calendar(key, old, typed(new)),
            Spec::Certificate(old) => self.certificate(key, old, typed(new)),
            Spec::EventHandler(old) => self.event_handler(name, old, typed(new)),
            Spec::ExpectedFile(old) => self.expected_file(name, old, typed(new)),
            Spec::Gateway(old) => self.gateway(name, old, typed(new)),
            Spec::HostKey(_) => self.host_key(key),
            Spec::IdentityProvider(old) => self.identity_provider(name, old, typed(new)),
            Spec::JoinToken(_) => self.breaks(
                words("new nodes"),
                format!("no longer be able to join with token `{name}`"),
            ),
            Spec::Partner(old) => self.partner(name, old, typed(new)),
            Spec::PgpKey(old) => self.pgp_key(key, old, typed(new)),
            Spec::ReportSchedule(old) => self.report_schedule(name, old, typed(new)),
            Spec::Scanner(old) => self.scanner(key, old, typed(new)),
            Spec::Script(old) => self.script(key, old, typed(new)),
            Spec::Service(old) => self.service(name, old, typed(new)),
            Spec::Settings(old) => self.settings(old),
            Spec::SmtpServer(old) => self.smtp_server(name, old, typed(new)),
            Spec::Storage(old) => self.storage(name, old, typed(new)),
            Spec::StorageKey(old) => self.storage_key(name, old, typed(new)),
            Spec::Totp(old) => self.totp(name, old, typed(new)),
            Spec::Transfer(old) => self.transfer(name, old, typed(new)),
            Spec::VaultServer(old) => self.vault_server(key, old, typed(new)),
        }
    }

    /// Names an object, with the company that it belongs to.
    fn subject(&self, kind: Kind, name: &str) -> Subject {
        let object = format!("{} `{name}`", kind.as_str().replace('-', " "));
        let partner = self.before.partner_of(kind, name);
        let Some(partner) = partner.filter(|partner| !partner.spec.company.is_empty()) else {
            return Subject::Words(object);
        };
        let company = partner.title();
        match kind {
            Kind::Partner | Kind::Account if partner.name.as_str() == name => Subject::Proper(company.to_owned()),
            Kind::Account => Subject::Proper(format!("{company} ({object})")),
            _ => Subject::Words(format!("{object} of {company}")),
        }
    }

    fn one(&self, kind: Kind, name: &Name) -> [Subject; 1] {
        [self.subject(kind, name.as_str())]
    }

    /// Names the objects that use `key` after the change. A tenant only shares it.
    fn users_of(&self, key: &ObjectKey) -> Vec<Subject> {
        let users = self
            .after
            .referrers(key)
            .filter(|user| !matches!(user.kind, Kind::Tenant | Kind::StorageKey));
        users.map(|user| self.subject(user.kind, user.name.as_str())).collect()
    }

    /// Adds "SUBJECTS will PREDICATE", unless there are no subjects.
    fn say(&mut self, severity: Severity, subjects: impl IntoIterator<Item = Subject>, predicate: impl Into<String>) {
        self.sentences
            .entry((severity, predicate.into()))
            .or_default()
            .extend(subjects);
    }

    fn breaks(&mut self, subjects: impl IntoIterator<Item = Subject>, predicate: impl Into<String>) {
        self.say(Severity::Breaking, subjects, predicate);
    }

    /// Adds each predicate whose condition holds.
    fn breaks_if(&mut self, subjects: &[Subject], rules: &[(bool, &str)]) {
        for (_, predicate) in rules.iter().filter(|(holds, _)| *holds) {
            self.breaks(subjects.iter().cloned(), *predicate);
        }
    }

    fn finish(self) -> Vec<Consequence> {
        let mut all = Vec::from_iter(
            self.sentences
                .into_iter()
                .filter_map(|((severity, predicate), subjects)| {
                    let start = match Subject::join(&subjects)? {
                        Subject::Proper(words) => words,
                        Subject::Words(words) => capitalize(words),
                    };
                    Some(Consequence {
                        text: format!("{start} will {predicate}."),
                        breaks: severity != Severity::Notice,
                        irreversible: severity == Severity::Irreversible,
                    })
                }),
        );

        let omitted = all.split_off(all.len().min(MAX_SENTENCES));
        if let Some(worst) = omitted.first() {
            let count = plural(omitted.len() as u64, "more consequence");
            all.push(Consequence {
                text: format!("The change has {count}; split it to see all."),
                ..worst.clone()
            });
        }

        all
    }
}

//! Examines each changed object, and words what is found.

use std::collections::BTreeMap;
use std::sync::Arc;

use argosy_api::findings::FindingCode as Code;
use argosy_model::catalog::{Kind, ObjectKey, Registered, Spec, View};
use argosy_model::ids::Name;

use crate::Change;
use crate::findings::{Findings, Subject, words};

/// Returns whether `new` lacks an entry of `old`.
pub fn loses<T: PartialEq>(old: &[T], new: &[T]) -> bool {
    old.iter().any(|entry| !new.contains(entry))
}

fn typed<T: Registered>(spec: Option<&Spec>) -> Option<&T> {
    spec.and_then(T::from_spec)
}

/// A review in progress.
///
/// A method for one kind takes the old spec, and the new one unless the object is deleted.
pub struct Report<'a> {
    /// The change, with objects that the reader may not see.
    pub change: &'a Change,
    /// What the reader sees before the change.
    pub before: &'a Arc<View>,
    /// What the reader sees after it.
    pub after: &'a Arc<View>,
    pub findings: Findings,
    /// The object that is being examined.
    pub cause: Option<ObjectKey>,
    /// The users of each service, because finding them reads every account.
    pub clients: BTreeMap<Name, Subject>,
}

impl<'a> Report<'a> {
    pub fn new(change: &'a Change, [before, after]: [&'a Arc<View>; 2]) -> Self {
        Self {
            change,
            before,
            after,
            findings: Findings::default(),
            cause: None,
            clients: BTreeMap::new(),
        }
    }

    pub fn object(&mut self, key: &ObjectKey) {
        let [old, new] = [self.before, self.after].map(|view| view.object(key).map(|object| object.spec));
        self.cause = Some(key.clone());

        if let Some(new) = &new {
            self.written(key, old.as_ref(), new);
        }

        let defaults = || (key.kind == Kind::Settings).then(|| Spec::Settings(self.before.settings()));
        match old.or_else(defaults) {
            Some(old) => self.replaced(key, &old, new.as_ref()),
            None => self.created(&key.name, new.as_ref()),
        }
    }

    /// Finds what will not work in an object, or will do more than it seems to.
    fn written(&mut self, key: &ObjectKey, old: Option<&Spec>, new: &Spec) {
        self.mounts(key, old, new);
        self.restrictions(old, new);
        self.scan_limits(key, old, new);
        self.disabled_partner(key);
        self.undeliverable(key);

        let has_ignored_end = match new {
            Spec::Partner(new) => new.paused && new.paused_until.is_some(),
            Spec::Transfer(new) => new.paused && new.paused_until.is_some(),
            _ => false,
        };
        if has_ignored_end {
            let clause = "its pause does not end at `paused_until`, because `paused` is set too";
            self.warn(Code::NotWorking, clause);
        }

        match new {
            Spec::Account(account) => {
                self.inherited_permissions(&key.name, old, new);
                self.quota_gap(account.partner.as_deref());
                if let Some(old) = typed(old) {
                    self.moved_folders(&key.name, old, account);
                }
            }
            Spec::IdentityProvider(new) => self.trusted_servers(typed(old), new),
            Spec::Partner(new) => {
                self.owned_folders(key, typed(old), new);
                self.quota_gap(Some(&key.name));
            }
            Spec::Settings(_) => self.trusted_approvers(),
            Spec::Storage(new) => self.exposure(typed(old), new),
            Spec::Transfer(new) => self.competitors(&key.name, new),
            _ => {}
        }
    }

    fn created(&mut self, name: &Name, new: Option<&Spec>) {
        self.ban(None, typed(new));
        self.added_transfer(name, typed(new));
        self.added_storage(name, typed(new));
    }

    /// Finds what relied on the `old` version of an object.
    fn replaced(&mut self, key: &ObjectKey, old: &Spec, new: Option<&Spec>) {
        let name = &key.name;
        self.archive(key, old, new);

        match old {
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
            Spec::JoinToken(_) => self.say(
                Code::AccessLost,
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
    pub fn subject(&self, kind: Kind, name: &Name) -> Subject {
        let object = format!("{} `{name}`", kind.as_str().replace('-', " "));
        let partner = self.before.partner_of(kind, name.as_str());

        let subject = match (partner.filter(|partner| !partner.spec.company.is_empty()), kind) {
            (None, _) => Subject::phrase(object),
            (Some(partner), Kind::Partner | Kind::Account) if partner.name == *name => Subject::proper(partner.title()),
            (Some(partner), Kind::Account) => Subject::proper(format!("{} ({object})", partner.title())),
            (Some(partner), _) => Subject::phrase(format!("{object} of {}", partner.title())),
        };
        subject.of(ObjectKey::new(kind, name))
    }

    pub fn one(&self, kind: Kind, name: &Name) -> [Subject; 1] {
        [self.subject(kind, name)]
    }

    /// Names the objects that use `key` after the change. A tenant only shares it.
    pub fn users_of(&self, key: &ObjectKey) -> Vec<Subject> {
        let users = self
            .after
            .referrers(key)
            .filter(|user| !matches!(user.kind, Kind::Tenant | Kind::StorageKey));
        users.map(|user| self.subject(user.kind, &user.name)).collect()
    }

    /// Adds "SUBJECTS will PREDICATE", unless there are no subjects.
    pub fn say(&mut self, code: Code, subjects: impl IntoIterator<Item = Subject>, predicate: impl Into<String>) {
        let text = format!(" will {}", predicate.into());
        self.findings.add(code, self.cause.as_ref(), subjects, text);
    }

    /// Adds each predicate whose condition holds.
    pub fn say_if(&mut self, code: Code, subjects: &[Subject], rules: &[(bool, &str)]) {
        for (_, predicate) in rules.iter().filter(|(holds, _)| *holds) {
            self.say(code, subjects.iter().cloned(), *predicate);
        }
    }

    /// Adds a clause about the object that is being examined.
    pub fn warn(&mut self, code: Code, clause: impl std::fmt::Display) {
        if let Some(key) = &self.cause {
            self.findings.warn(code, key, clause);
        }
    }
}

//! Decides whether all is well with a partner, without contacting it. The list and the status use the same rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use argosy_api::files::{DueTime, TrackedFile};
use argosy_api::partners::CheckResult::{Failed, Passed, Skipped, Warning};
use argosy_api::partners::{Check, PartnerHealth};
use argosy_api::transfers::{TransferState, TransferStatus};
use argosy_auth::{AuthError, Authenticator};
use argosy_events::prose::format_time;
use argosy_model::catalog::{Account, Kind, Object, ObjectId, ObjectKey, Partner, ServiceKind, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_reports::credentials::{self, Credential};
use argosy_util::error::Message;
use argosy_util::text::plural;

use crate::scope::{Scope, Scopes};

/// Maximum length of a list in the status or the test of a partner.
pub const MAX_ENTRIES: usize = 200;
/// How long a failed login counts, and a failed file that its transfer has moved to an error folder.
pub const FAILURE_PERIOD: Duration = Duration::from_secs(86_400);
/// How long before its expiry a credential needs attention. For a short-lived one, it is a quarter of its lifetime.
const EXPIRY_WARNING_MILLIS: i64 = 30 * 86_400_000;

/// The state of the cluster, as far as the caller may see it. It is read once for any number of partners.
pub struct Facts {
    /// The objects that the caller may see.
    pub view: Arc<View>,
    /// When the facts were read.
    pub now: UnixMillis,
    /// The status of each transfer.
    pub transfers: BTreeMap<Name, TransferStatus>,
    /// The overdue `expected-file` objects, or `None` while the audit log cannot be read.
    pub overdue: Option<BTreeMap<Name, DueTime>>,
    authenticator: Authenticator,
    /// The files with a delivery that has failed or is in doubt.
    pub held_files: Vec<TrackedFile>,
    /// The reason for each storage that has failed its latest probe on some node.
    pub failed_storages: BTreeMap<Name, String>,
    /// The time and the reason for each account whose last attempt to log in has failed.
    pub failed_logins: BTreeMap<ObjectId, (UnixMillis, String)>,
    /// The client certificates with which each account has logged in.
    pub presented: BTreeMap<ObjectKey, Vec<Credential>>,
}

/// The times at which the files of each partner have failed in each transfer.
pub type HeldFiles = BTreeMap<Name, BTreeMap<Name, Vec<UnixMillis>>>;

impl Facts {
    /// Returns the facts that follow from the configuration alone.
    pub fn of_configuration(view: Arc<View>, now: UnixMillis, authenticator: Authenticator) -> Self {
        Self {
            view,
            now,
            transfers: BTreeMap::new(),
            overdue: None,
            authenticator,
            held_files: Vec::new(),
            failed_storages: BTreeMap::new(),
            failed_logins: BTreeMap::new(),
            presented: BTreeMap::new(),
        }
    }

    /// Tells whose files are held, so that one failure in a shared transfer does not count for all its partners.
    pub fn held_files(&self, scopes: &Scopes) -> HeldFiles {
        let mut held = HeldFiles::new();
        for delivery in self.held_files.iter().flat_map(|file| &file.deliveries) {
            if delivery.state.is_held()
                && let Some(transfer) = self.view.transfers.get(&delivery.transfer)
            {
                let mut partners = scopes.at(&delivery.source.location);
                partners.extend(transfer.spec.partner.as_deref().cloned());
                for destination in &transfer.spec.destinations {
                    if destination.label() == delivery.destination {
                        partners.extend(scopes.receivers(destination));
                    }
                }
                for partner in partners {
                    held.entry(partner)
                        .or_default()
                        .entry(transfer.name.clone())
                        .or_default()
                        .push(delivery.changed_at);
                }
            }
        }
        held
    }

    /// Returns the credentials of a partner and those of ours that it depends on, the first to expire first.
    pub fn credentials(&self, partner: &Object<Partner>, scope: &Scope) -> Vec<Credential> {
        let mut owners = scope.objects.clone();
        owners.insert(ObjectKey::new(Kind::Partner, &partner.name));
        owners.extend(scope.key_uses.keys().map(|name| ObjectKey::new(Kind::PgpKey, name)));
        if let Some(as2) = &partner.spec.as2 {
            let ours = as2.certificates.iter().chain(&as2.signing_certificate);
            owners.extend(ours.map(|name| ObjectKey::new(Kind::Certificate, name)));
        }
        let mut all = Vec::new();
        for owner in &owners {
            all.extend(credentials::of_object(&self.view, owner));
            all.extend(self.presented.get(owner).into_iter().flatten().cloned());
        }
        all.sort_by_key(|credential| credential.expires_at.map_or(i64::MAX, |time| time.0));
        all
    }

    /// Returns what is wrong with a partner, the most urgent first. Nothing is expected of a disabled one.
    pub fn problems(&self, partner: &Object<Partner>, scope: &Scope, held: &HeldFiles) -> Vec<Check> {
        let mut checks = Vec::new();
        if !partner.spec.enabled {
            return checks;
        }

        for status in scope.transfers.keys().filter_map(|name| self.transfers.get(name)) {
            let times = held
                .get(&partner.name)
                .and_then(|transfers| transfers.get(&status.name));
            let times = times.map(Vec::as_slice).unwrap_or_default();

            let mut count = held_by(status);
            if !scope.owns(Kind::Transfer, &status.name) {
                count = count.min(times.len() as u64);
            }

            // A transfer does not report the files that it has moved to its error folder.
            if let Some(transfer) = self.view.transfers.get(&status.name)
                && transfer.spec.error_folder.is_some()
            {
                let since = transfer.changed_at.max(self.now - FAILURE_PERIOD);
                count = count.max(times.iter().filter(|time| **time >= since).count() as u64);
            }

            checks.extend(check_transfer(status, count));
        }

        checks.extend(scope.expected_files.iter().filter_map(|name| self.check_deadline(name)));

        for name in scope.names(Kind::Storage) {
            let sftp = self.view.storages.get(name).and_then(|storage| storage.spec.sftp());
            if sftp.is_some_and(|sftp| sftp.host_keys.is_empty()) {
                let message = Message::hinted(
                    format!("the host key of the server `{name}` is not trusted yet"),
                    "test the partner to see its fingerprint",
                );
                checks.push(Check::new(&ObjectKey::new(Kind::Storage, name), Failed, message));
            } else if let Some(reason) = self.failed_storages.get(name) {
                let message = Message::hinted(
                    format!("the server `{name}` cannot be used"),
                    "check that the partner has set up our login, and then test the partner",
                );
                let mut check = Check::new(&ObjectKey::new(Kind::Storage, name), Warning, message);
                check.steps.push(reason.clone());
                checks.push(check);
            }
        }

        checks.extend(self.check_configuration(partner, scope));
        checks.retain(|check| check.result <= Warning);
        checks.sort_by_key(|check| check.result);
        checks
    }

    /// Checks the accounts and the credentials of an enabled partner.
    pub fn check_configuration(&self, partner: &Object<Partner>, scope: &Scope) -> Vec<Check> {
        let mut checks = self.check_setup(partner, scope);
        checks.extend(self.check_credentials(partner, scope));
        checks
    }

    /// Like [`Self::check_configuration`], without the expiry of credentials.
    pub fn check_setup(&self, partner: &Object<Partner>, scope: &Scope) -> Vec<Check> {
        let mut checks = Vec::new();
        for account in scope
            .names(Kind::Account)
            .filter_map(|name| self.view.accounts.get(name))
        {
            checks.push(self.check_account(partner, &account));
        }

        if checks.is_empty() && scope.transfers.is_empty() {
            let message = Message::hinted("no account or transfer exchanges files with it", "add one");
            checks.push(Check::new(
                &ObjectKey::new(Kind::Partner, &partner.name),
                Warning,
                message,
            ));
        }

        for key in scope.key_uses.keys().filter_map(|name| self.view.pgp_keys.get(name)) {
            if key.spec.revoked {
                let key = ObjectKey::new(Kind::PgpKey, &key.name);
                let message = Message::hinted(format!("{key} has been revoked"), "replace it");
                checks.push(Check::new(&key, Warning, message));
            }
        }

        checks
    }

    fn check_credentials(&self, partner: &Object<Partner>, scope: &Scope) -> Vec<Check> {
        let mut checks = Vec::new();
        let mut all = self.credentials(partner, scope);
        all.retain(|credential| !credential.is_temporary());
        let valid = all
            .iter()
            .filter(|one| one.expires_at.is_none_or(|time| time > self.now));
        let valid = BTreeSet::from_iter(valid.map(|one| (&one.owner, one.kind)));
        for credential in &all {
            let has_alternative = valid.contains(&(&credential.owner, credential.kind));
            checks.extend(self.check_expiry(credential, has_alternative));
        }

        checks
    }

    fn check_expiry(&self, credential: &Credential, has_alternative: bool) -> Option<Check> {
        let expires_at = credential.expires_at?;
        let time = format_time(expires_at);
        let subject = match credential.owner.kind {
            Kind::PgpKey => format!("OpenPGP key `{}`", credential.owner.name),
            Kind::Certificate => credential.owner.to_string(),
            _ => format!("the {} of {}", credential.kind, credential.owner),
        };

        let lifetime = credential.created_at.map_or(i64::MAX, |start| expires_at.0 - start.0);
        let check = |result, message| Some(Check::new(&credential.owner, result, message));

        if expires_at <= self.now {
            let result = if has_alternative { Warning } else { Failed };
            check(
                result,
                Message::hinted(
                    format!("{subject} expired at {time}"),
                    "renew it, or remove it if it is not used",
                ),
            )
        } else if expires_at.0 - self.now.0 <= EXPIRY_WARNING_MILLIS.min(lifetime / 4) {
            check(
                Warning,
                Message::hinted(format!("{subject} expires at {time}"), "renew it before then"),
            )
        } else {
            check(Passed, Message::new(format!("{subject} is valid until {time}")))
        }
    }

    fn check_deadline(&self, name: &Name) -> Option<Check> {
        let key = ObjectKey::new(Kind::ExpectedFile, name);
        let Some(overdue) = &self.overdue else {
            let detail =
                format!("it is unknown whether the files for `{name}` are late, because the audit log cannot be read");
            return Some(Check::new(
                &key,
                Warning,
                Message::hinted(detail, "try again, or use another node"),
            ));
        };
        let due = format_time(overdue.get(name)?.due);
        let detail = format!("the files for `{name}` were due at {due} and have not arrived");
        Some(Check::new(&key, Failed, Message::hinted(detail, "ask their sender")))
    }

    fn check_account(&self, partner: &Object<Partner>, account: &Object<Account>) -> Check {
        let key = ObjectKey::new(Kind::Account, &account.name);
        let check = |result, clause: &str, hint: &str| {
            Check::new(&key, result, Message::hinted(format!("{key} {clause}"), hint))
        };

        let spec = &account.spec;
        if !spec.enabled {
            return check(Warning, "is disabled", "enable it, or delete it if it is not used");
        }

        let is_for_as2 = is_as2_only(partner, account);
        let allows_plain_http = partner.spec.as2.as_ref().is_some_and(|as2| as2.allow_plain_http);
        let mut services = Vec::new();
        let mut refusals = Vec::new();
        let mut password_refusal = None;
        let mut trusts_authority = false;
        for service in self.view.services.values() {
            let is_enabled = service.spec.enabled || service.spec.nodes.values().any(|node| node.enabled == Some(true));
            let kind = service.spec.kind;
            let is_allowed = kind == ServiceKind::Https || (kind == ServiceKind::Http && allows_plain_http);
            let serves_as2 = is_allowed && service.spec.http.as2;
            if !is_enabled || (is_for_as2 && !serves_as2) {
                continue;
            }

            let login = self.authenticator.check_login(&self.view, account, service, None);
            password_refusal = password_refusal.or(login.password_refusal);
            trusts_authority |= login.refusal.is_none() && !service.spec.user_authorities.is_empty();
            match login.refusal {
                None => services.push(service.name.as_str()),
                Some(refusal) => refusals.push(refusal),
            }
        }

        let action = if is_for_as2 { "receive AS2 messages" } else { "log in" };
        if services.is_empty() {
            return match refusals.iter().min_by_key(|refusal| refusal.is_service_rule()) {
                None => check(
                    Failed,
                    &format!("cannot {action}: no service offers that"),
                    "create or enable one",
                ),
                Some(_) if refusals.iter().any(is_about_hours) => check(
                    Skipped,
                    "is outside its allowed hours",
                    "test it again during those hours",
                ),
                Some(refusal) => check(
                    Failed,
                    &format!("cannot {action}: {refusal}"),
                    "change the account or the service",
                ),
            };
        }

        if !is_for_as2 && !trusts_authority && !has_credential(spec) {
            return if spec.invitation.as_ref().is_some_and(|link| link.expires_at > self.now) {
                check(Warning, "has not accepted its invitation yet", "remind the partner")
            } else {
                check(Failed, "has no password and no key", "add one, or send an invitation")
            };
        }

        if let Some(refusal) = password_refusal {
            return check(
                Warning,
                &format!("cannot use its password: {refusal}"),
                "tell the partner, or set a new one",
            );
        }

        // A later change, such as enabling the partner, may have removed the cause.
        if let Some((time, reason)) = self.failed_logins.get(&account.id)
            && *time > partner.changed_at
        {
            let clause = format!("failed in its last attempt to log in: {reason}");
            return check(
                Warning,
                &clause,
                "check whether the attempt came from the partner's address",
            );
        }

        Check::new(
            &key,
            Passed,
            Message::new(format!("{key} can {action} on {}", services.join(", "))),
        )
    }
}

/// Returns the health of a partner that has `problems`, the most urgent first.
pub fn verdict(partner: &Partner, problems: &[Check]) -> PartnerHealth {
    match problems.first() {
        _ if !partner.enabled => PartnerHealth::Disabled,
        None => PartnerHealth::Healthy,
        Some(check) if check.result == Failed => PartnerHealth::Failing,
        Some(_) => PartnerHealth::Warning,
    }
}

fn has_credential(account: &Account) -> bool {
    let others = account.certificates.len() + account.tokens.len() + account.temporary_credentials.len();
    account.password.is_some() || !account.keys.is_empty() || others > 0
}

/// Returns whether an account only stores the partner's AS2 messages, so that nobody logs in with it.
pub fn is_as2_only(partner: &Object<Partner>, account: &Object<Account>) -> bool {
    let receives = partner
        .spec
        .as2
        .as_ref()
        .is_some_and(|as2| as2.receive.account.as_deref() == Some(&account.name) && !as2.receive.require_login);
    receives && !has_credential(&account.spec)
}

fn is_about_hours(refusal: &AuthError) -> bool {
    matches!(
        refusal,
        AuthError::AccountHours(_) | AuthError::GroupHours(..) | AuthError::ServiceHours(_)
    )
}

fn held_by(status: &TransferStatus) -> u64 {
    status
        .report
        .as_ref()
        .map_or(0, |report| report.failed + report.in_doubt)
}

/// Returns the problems of a transfer that holds `held` files of the partner.
fn check_transfer(status: &TransferStatus, held: u64) -> Vec<Check> {
    let key = ObjectKey::new(Kind::Transfer, &status.name);
    let check =
        |result, clause: &str, hint: &str| Check::new(&key, result, Message::hinted(format!("{key} {clause}"), hint));
    let mut checks = Vec::new();
    match status.state {
        TransferState::Blocked => {
            let clause = format!("is blocked: {}", status.error.as_deref().unwrap_or_default());
            checks.push(check(Failed, &clause, "correct the cause, and then test the partner"));
        }
        TransferState::Paused => checks.push(check(Warning, "is paused", "resume it")),
        TransferState::Unassigned | TransferState::Unreachable => {
            checks.push(check(
                Warning,
                "runs on no reachable node",
                "check the cluster if this lasts",
            ));
        }
        _ => {}
    }

    if held > 0 {
        let clause = format!("could not deliver {}", plural(held, "file"));
        checks.push(check(Failed, &clause, "correct the cause, and then resend or skip"));
    }

    checks
}

//! Decides whether all is well with a partner, without contacting it. The list and the status use the same rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use argosy_api::alerts::{Alert, AlertState, Cause};
use argosy_api::partners::CheckResult::{Failed, Passed, Skipped, Warning};
use argosy_api::partners::{Check, CheckResult, PartnerHealth};
use argosy_api::transfers::TransferState;
use argosy_auth::{AuthError, Authenticator};
use argosy_events::prose::format_time;
use argosy_model::catalog::{Account, AdminRole, Kind, Object, ObjectKey, Partner, ServiceKind, Transfer, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_reports::credentials::{self, Credential};
use argosy_util::error::Message;

use crate::alerts::{AlertEntry, AlertReader, hidden_alert, severity};
use crate::folders;
use crate::our_side;
use crate::scope::Scope;

/// Maximum length of a list in the status or the test of a partner.
pub const MAX_ENTRIES: usize = 200;
/// How long before its expiry a credential needs attention. For a short-lived one, it is a quarter of its lifetime.
const EXPIRY_WARNING_MILLIS: i64 = 30 * 86_400_000;

/// The state of the cluster, as far as the caller may see it. It is read once for any number of partners.
pub struct Facts {
    /// The objects that the caller may see.
    pub view: Arc<View>,
    /// When the facts were read.
    pub now: UnixMillis,
    /// The alerts, which say what keeps files from moving.
    pub alerts: AlertReader,
    /// Why they may be out of date.
    pub staleness: Option<Message>,
    /// When each partner last moved a file, by its ID as text. `None` while the audit log cannot be read.
    pub last_files: Option<BTreeMap<String, UnixMillis>>,
    /// The state of each transfer. It is only displayed, so a list does without it.
    pub transfers: BTreeMap<Name, TransferState>,
    authenticator: Authenticator,
    /// The client certificates with which each account has logged in.
    pub presented: BTreeMap<ObjectKey, Vec<Credential>>,
}

/// The health of a partner, and the reasons for it.
pub struct Assessment {
    /// The verdict.
    pub health: PartnerHealth,
    /// Its open and waiting alerts, the most urgent first.
    pub alerts: Vec<Alert>,
    /// What else needs attention, the most urgent first.
    pub problems: Vec<Check>,
    /// When a file last came from it or reached it.
    pub last_file: Option<UnixMillis>,
}

impl Assessment {
    /// Iterates over the alerts and then the problems, each with its result.
    fn reasons(&self) -> impl Iterator<Item = (CheckResult, &str)> {
        let alerts = self.alerts.iter();
        let alerts = alerts.map(|alert| (severity(alert.cause, alert.state), alert.explanation.summary.as_str()));
        alerts.chain(self.problems.iter().map(|check| (check.result, check.detail.as_str())))
    }

    /// Returns the most urgent reason.
    pub fn problem(&self) -> Option<String> {
        let (_, reason) = self.reasons().min_by_key(|(result, _)| *result)?;
        Some(reason.to_owned())
    }
}

impl Facts {
    /// Returns the facts that follow from the view of `alerts`.
    pub fn new(alerts: AlertReader, now: UnixMillis, authenticator: Authenticator) -> Self {
        Self {
            view: alerts.view.clone(),
            now,
            alerts,
            staleness: None,
            last_files: None,
            transfers: BTreeMap::new(),
            authenticator,
            presented: BTreeMap::new(),
        }
    }

    /// Returns the facts that follow from the configuration alone.
    pub fn of_configuration(view: Arc<View>, now: UnixMillis, authenticator: Authenticator) -> Self {
        Self::new(AlertReader::new(view, AdminRole::Viewer.into()), now, authenticator)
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

    /// Decides the health of a partner, which `alerts` concern. Nothing is expected of a disabled one.
    pub fn assess(&self, partner: &Object<Partner>, scope: &Scope, alerts: &[AlertEntry<'_>]) -> Assessment {
        let last_files = self.last_files.as_ref();
        let mut assessment = Assessment {
            health: PartnerHealth::Disabled,
            alerts: Vec::new(),
            problems: Vec::new(),
            last_file: last_files.and_then(|all| all.get(&partner.id.to_string()).copied()),
        };
        if !partner.spec.enabled {
            return assessment;
        }

        let mut problems = self.check_configuration(partner, scope);
        let is_misconfigured = problems.iter().any(|check| check.result == Failed);

        let mut hidden = Vec::new();
        for (id, alert) in alerts {
            let is_repeated = is_misconfigured && alert.cause == Cause::Misconfigured;
            let is_dismissed = alert.state() == AlertState::Dismissed;
            if is_repeated || is_dismissed && !alert.cause.strands_files() {
                continue;
            }

            if !self.alerts.covers(&alert.subject) {
                hidden.push(severity(alert.cause, alert.state()));
            } else if is_dismissed {
                let summary = self.alerts.describe(id, alert).explanation.summary;
                let message = Message::hinted(
                    summary,
                    "its alert was dismissed; see `argosy alert list --state dismissed`",
                );
                problems.push(Check::new(&alert.subject, Warning, message));
            } else {
                assessment.alerts.push(self.alerts.describe(id, alert));
            }
        }

        let key = ObjectKey::new(Kind::Partner, &partner.name);
        problems.extend(
            hidden
                .into_iter()
                .min()
                .map(|result| hidden_alert(&partner.name, result)),
        );
        problems.extend(our_side::check_uploads(&self.view, partner));
        problems.extend(self.check_host_keys(scope, &assessment.alerts));
        problems.extend(self.check_transfers(&partner.name, scope));
        problems.extend(self.staleness.clone().map(|reason| Check::new(&key, Warning, reason)));

        problems.retain(|check| check.result <= Warning);
        problems.sort_by_key(|check| check.result);
        assessment.problems = problems;

        let worst = assessment.reasons().map(|(result, _)| result).min();
        assessment.health = match worst {
            Some(Failed) => PartnerHealth::Failing,
            Some(_) => PartnerHealth::Warning,
            None if last_files.is_some() && assessment.last_file.is_none() => PartnerHealth::Unused,
            None => PartnerHealth::Healthy,
        };
        assessment
    }

    /// Returns a check for each server that has no trusted host key, unless one of `alerts` already says so.
    fn check_host_keys(&self, scope: &Scope, alerts: &[Alert]) -> Vec<Check> {
        let mut checks = Vec::new();
        for name in scope.names(Kind::Storage) {
            let key = ObjectKey::new(Kind::Storage, name);
            let sftp = self.view.storages.get(name).and_then(|storage| storage.spec.sftp());
            let is_said = |alert: &Alert| {
                alert.subject == key && alert.cause == Cause::Untrusted && alert.state == AlertState::Open
            };

            if sftp.is_some_and(|sftp| sftp.host_keys.is_empty()) && !alerts.iter().any(is_said) {
                let message = Message::hinted(
                    format!("the host key of the server `{name}` is not trusted yet"),
                    "test the partner to see its fingerprint",
                );
                checks.push(Check::new(&key, Failed, message));
            }
        }
        checks
    }

    /// Returns a check for each object that keeps one of the partner's transfers from running.
    fn check_transfers(&self, partner: &Name, scope: &Scope) -> Vec<Check> {
        let mut pauses = Vec::from_iter(self.view.partner_pause(partner, self.now));
        let mut stops = BTreeMap::new();

        for transfer in scope.transfers.keys().filter_map(|name| self.view.transfers.get(name)) {
            let key = ObjectKey::new(Kind::Transfer, &transfer.name);
            let lease = self.view.operational.leases.get(&Transfer::job_id(&transfer.name));

            if let Some(pause) = self.view.pause_of(transfer, self.now) {
                pauses.push(pause);
            } else if let Some(other) = self.view.partner_pausing(&transfer.spec) {
                let detail = format!("{key} is paused, because partner `{other}` is disabled");
                stops.insert(key, Message::hinted(detail, "enable that partner"));
            } else if self.staleness.is_none() && lease.is_none_or(|lease| lease.node.is_none()) {
                let detail = format!("{key} runs on no node");
                stops.insert(key, Message::hinted(detail, "check the cluster if this lasts"));
            }
        }

        for pause in pauses {
            let message = match pause.until {
                Some(end) => Message::new(format!("{} is paused until {}", pause.by, format_time(end))),
                None => Message::hinted(format!("{} is paused", pause.by), "resume it"),
            };
            stops.insert(pause.by, message);
        }

        Vec::from_iter(
            stops
                .into_iter()
                .map(|(key, message)| Check::new(&key, Warning, message)),
        )
    }

    /// Checks the accounts, the folders and the credentials of an enabled partner.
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

        checks.extend(folders::check(&self.view, partner, scope));

        for name in &partner.spec.our_accounts {
            let account = self.view.accounts.get(name.name());
            checks.extend(account.map(|account| self.check_account(partner, &account)));
        }
        checks.extend(our_side::check_folders(&self.view, partner));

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

        Check::new(
            &key,
            Passed,
            Message::new(format!("{key} can {action} on {}", services.join(", "))),
        )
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

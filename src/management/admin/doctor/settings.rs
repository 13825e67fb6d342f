//! The checks of backups, the cluster's settings, routes, administrators and mail.

use argosy_api::Open;
use argosy_model::catalog::{Kind, PasswordRules, ProviderSource, Step, TotpOwner};
use argosy_model::units::TimeSpan;

use super::measurements::MailTest;
use super::status::{self, Topic};
use super::{Facts, Findings};

/// The longest period whose changes a restore should lose.
const MAX_BACKUP_INTERVAL: TimeSpan = TimeSpan::days(7);

pub(super) fn backups(facts: &Facts, found: &mut Findings) {
    let schedules = facts
        .view
        .backup_schedules
        .values()
        .filter(|schedule| schedule.spec.enabled);
    match schedules.min_by_key(|schedule| schedule.spec.interval.0) {
        None => {
            let fix = "run `argosy backup schedule create daily --storage STORAGE --backup-passphrase-file FILE`; \
                       see docs/operations/backup.md";
            found
                .error(None, "no backup of the configuration and the keys is scheduled", fix)
                .about_missing(Kind::BackupSchedule);
        }
        Some(schedule) if schedule.spec.interval.0 > MAX_BACKUP_INTERVAL.0 => {
            let summary = format!("the newest backup can be {} old", schedule.spec.interval);
            let fix = format!("run `argosy backup schedule set {} --interval 1d`", schedule.name);
            found
                .warn(None, &summary, &fix)
                .about_field(Kind::BackupSchedule, schedule.name.as_str(), "interval");
        }
        Some(_) => {}
    }
    let fix = "correct any error in `argosy backup schedule list`, and run `argosy backup schedule run NAME`";
    status::adopt(facts, found, Topic::Backups, fix);
}

/// Lists the objects that accept anyone. Release 0.1.0 has stored them so without asking.
pub(super) fn open_lists(facts: &Facts, found: &mut Findings) {
    for provider in facts.view.identity_providers.values() {
        let name = &provider.name;
        let spec = &provider.spec;
        if spec.enabled && spec.allowed_groups.is_any() && spec.second_factor().is_none() {
            let fix = format!("unless that is meant, run `argosy identity-provider set {name} --allowed-group GROUP`");
            found
                .warn(
                    None,
                    &format!("identity provider `{name}` admits all of its users"),
                    &fix,
                )
                .about_field(Kind::IdentityProvider, name.as_str(), "allowed_groups");
        }
    }

    let accepts_anyone = |step: &Step| matches!(step, Step::PgpDecrypt(step) if step.signers.is_any());
    for transfer in facts.view.transfers.values() {
        if transfer.spec.all_steps().any(accepts_anyone) {
            let summary = format!("transfer `{}` decrypts files that nobody has signed", transfer.name);
            found
                .warn(
                    None,
                    &summary,
                    "unless that is meant, put the sender's key into the step's `signers`",
                )
                .about_field(Kind::Transfer, transfer.name.as_str(), "steps");
        }
    }
}

pub(super) fn settings(facts: &Facts, found: &mut Findings) {
    let settings = facts.view.settings();
    let mut warn = |field: &str, summary: &str, flag: &str| {
        let fix = format!("run `argosy settings set {flag}`");
        found.warn(None, summary, &fix).about_setting(field);
    };

    if settings.public_host.is_none() {
        warn(
            "public_host",
            "there is no public host for links and connection details",
            "--public-host HOST",
        );
    }

    let length = PasswordRules::default().min_length;
    if settings.passwords.min_length < length {
        let summary = format!("passwords may be shorter than {length} characters");
        warn(
            "passwords.min_length",
            &summary,
            &format!("--password-min-length {length}"),
        );
    }

    if settings.throttle.max_failures_per_address == 0 {
        warn(
            "throttle.max_failures_per_address",
            "an address that guesses passwords is never banned",
            "--max-failures-per-address 20",
        );
    }

    if settings
        .throttle
        .exempt_networks
        .iter()
        .any(|network| network.0.prefix_len() == 0)
    {
        warn(
            "throttle.exempt_networks",
            "every address is exempt from bans",
            "--exempt-network TRUSTED_NETWORK",
        );
    }

    if settings.audit.min_age.0.is_zero() {
        warn(
            "audit.min_age",
            "a flood of events can displace recent ones from the audit log",
            "--audit-min-age 7d",
        );
    }
}

pub(super) fn routes(facts: &Facts, found: &mut Findings) {
    for finding in argosy_review::lasting_faults(&facts.view.clone().into()) {
        let fix = "change one of these objects; `--dry-run` shows what remains";
        let added = found.warn(None, finding.text.trim_end_matches('.'), fix);
        if let Some(key) = finding.objects.first().and_then(Open::known) {
            added.about(key.kind, key.name.as_str());
        }
    }
}

pub(super) fn second_factors(facts: &Facts, found: &mut Findings) {
    let view = &facts.view;
    for (name, administrator) in view.administrators.iter() {
        let owner = TotpOwner {
            is_administrator: true,
            provider: None,
            name: name.clone(),
        };

        // A requirement is not enough, because the password alone allows the first enrollment.
        let spec = &administrator.spec;
        if spec.enabled && spec.password.is_some() && owner.enrollment(view, None).is_none() {
            let summary = format!("administrator `{name}` has a password and no second factor");
            found
                .warn(
                    None,
                    &summary,
                    &format!(
                        "have them add one in their profile in the console, or with \
                     `argosy administrator totp enroll {name}`"
                    ),
                )
                .about(Kind::Administrator, name.as_str());
        }
    }

    if view.settings().mfa.required_for_administrators {
        return;
    }

    for (name, provider) in view.identity_providers.iter() {
        let spec = &provider.spec;
        let has_administrators = spec.group_mappings.iter().any(|mapping| mapping.admin_role.is_some());
        // With single sign-on, the provider asks for the second factor.
        if spec.enabled && has_administrators && !matches!(spec.source, ProviderSource::Oidc(_)) {
            let summary = format!("the administrators of identity provider `{name}` need no second factor");
            found
                .warn(
                    None,
                    &summary,
                    "run `argosy settings set --mfa-required-for-administrators true`",
                )
                .about_setting("mfa.required_for_administrators");
        }
    }
}

pub(super) fn mail(facts: &Facts, found: &mut Findings) {
    if facts.view.settings().mail.operators.is_empty() {
        let summary = "no operator is notified of failed files and expiring credentials";
        found
            .warn(None, summary, "run `argosy settings set --operator ADDRESS`")
            .about_setting("mail.operators");
    }

    let Some(server) = facts.view.mail_server() else {
        found
            .warn(
                None,
                "there is no mail server",
                "run `argosy settings smtp-server create mail --host HOST --from ADDRESS`",
            )
            .about_missing(Kind::SmtpServer);
        return;
    };

    for (node, measured) in facts.measured(found) {
        match &measured.mail {
            Some(MailTest::Passed) => {}
            Some(MailTest::Failed(reason)) => {
                let fix =
                    format!("correct the server or the firewall, and run `argosy settings smtp-server test {server}`");
                found
                    .error(
                        Some(node),
                        &format!("mail server `{server}` cannot be used: {reason}"),
                        &fix,
                    )
                    .about(Kind::SmtpServer, server.as_str());
            }
            None => found.is_incomplete = true,
        }
    }
}

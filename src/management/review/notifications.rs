//! Who is no longer notified, and which records are no longer kept.

use argosy_api::findings::FindingCode as Code;
use argosy_model::catalog::actions::{ActionSpec, SyslogTransport};
use argosy_model::catalog::{
    BackupSchedule, CronSchedule, EventHandler, ExpectedFile, Kind, ReportSchedule, Settings, SmtpSecurity, SmtpServer,
};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;

use crate::findings::{Subject, words};
use crate::report::Report;

impl Report<'_> {
    /// Names the addresses that are only in `old`.
    pub fn unsubscribed(&mut self, old: &[String], new: &[String], what: &str) {
        let removed = old.iter().filter(|address| !new.contains(address));
        self.say(
            Code::NotificationLost,
            removed.cloned().map(Subject::proper),
            format!("no longer get {what}"),
        );
    }

    pub fn settings(&mut self, old: &Settings) {
        let new = self.after.settings();
        self.unsubscribed(&old.mail.operators, &new.mail.operators, "the mail for operators");
        for (was_sent, is_sent, what) in [
            (old.mail.failed_files, new.mail.failed_files, "failed files"),
            (old.mail.late_files, new.mail.late_files, "late files"),
            (
                old.mail.expiring_credentials,
                new.mail.expiring_credentials,
                "expiring credentials",
            ),
            (old.mail.change_requests, new.mail.change_requests, "change requests"),
        ] {
            if was_sent && !is_sent {
                self.unsubscribed(&old.mail.operators, &[], &format!("mail about {what}"));
            }
        }

        if old.time_zone != new.time_zone {
            let scheduled =
                self.transfers_where(&|transfer| transfer.trigger.cron.is_some() && transfer.time_zone.is_none());
            self.say(
                Code::OtherEffect,
                scheduled,
                format!("run by the time in {}", new.time_zone),
            );
            self.moved_schedules(&old.time_zone, &new.time_zone);
        }

        if let Some(limit) = new.max_inactivity
            && old.max_inactivity.is_none_or(|old| limit.0 < old.0)
        {
            self.say(
                Code::AccessLost,
                words(format!("accounts that are not used for {limit}")),
                crate::access::NO_LOGIN,
            );
        }

        if let Some(limit) = new.passwords.max_age
            && old.passwords.max_age.is_none_or(|old| limit.0 < old.0)
        {
            self.say(
                Code::AccessLost,
                words(format!("passwords that are older than {limit}")),
                "have to be changed",
            );
        }

        if new.audit.max_age.0 < old.audit.max_age.0 {
            let events = words(format!("events that are older than {}", new.audit.max_age));
            self.say(Code::EventsDeleted, events, "be deleted from the audit log");
        }
        if new.audit.max_size < old.audit.max_size {
            let events = words(format!("the oldest events beyond {}", new.audit.max_size));
            self.say(Code::EventsDeleted, events, "be deleted from the audit log");
        }
    }

    /// Says when the deadlines and reports that have no zone of their own are due next, if the cluster's zone changes.
    fn moved_schedules(&mut self, old_zone: &str, new_zone: &str) {
        let view = self.after;
        let deadlines = view
            .expected_files
            .values()
            .filter(|file| file.spec.time_zone.is_none());
        let deadlines = deadlines.map(|file| (Kind::ExpectedFile, &file.name, &file.spec.cron));
        let reports = view.report_schedules.values();
        let reports = reports.map(|report| (Kind::ReportSchedule, &report.name, &report.spec.cron));

        let now = Clock::system().now();
        for (kind, name, cron) in deadlines.chain(reports) {
            let next = |zone| {
                let due = CronSchedule::parse(cron, zone).ok()?.after(now)?;
                Some(due.to_timestamp().strftime("%R").to_string())
            };
            if let Some((old, new)) = next(old_zone).zip(next(new_zone)).filter(|(old, new)| old != new) {
                let effect = format!("next be due at {new} UTC instead of {old} UTC");
                self.say(Code::OtherEffect, self.one(kind, name), effect);
            }
        }
    }

    pub fn smtp_server(&mut self, name: &Name, old: &SmtpServer, new: Option<&SmtpServer>) {
        if self.after.mail_server().is_none() {
            self.say(
                Code::NotificationLost,
                words("operators and partners"),
                "no longer get notifications, invitations or reports",
            );
        }
        if old.security != SmtpSecurity::None && new.is_some_and(|new| new.security == SmtpSecurity::None) {
            self.say(
                Code::ProtectionLost,
                words(format!("mail through server `{name}`")),
                "be sent in clear",
            );
        }
    }

    pub fn event_handler(&mut self, name: &Name, old: &EventHandler, new: Option<&EventHandler>) {
        if !old.enabled {
            return;
        }
        let subject = self.one(Kind::EventHandler, name);
        let new = new.filter(|new| new.enabled);
        let kept = new.map(recipients).unwrap_or_default();
        self.unsubscribed(recipients(old), kept, &format!("the mail of event handler `{name}`"));
        let Some(new) = new else {
            self.say_if(
                Code::NotificationLost,
                &subject,
                &[(recipients(old).is_empty(), "no longer deliver events")],
            );
            return;
        };
        self.say_if(
            Code::ProtectionLost,
            &subject,
            &[(is_clear(new) && !is_clear(old), "send events in clear")],
        );
        if old.filter != new.filter {
            self.say(
                Code::OtherEffect,
                subject,
                "deliver only the events that match the new filter",
            );
        }
    }

    pub fn expected_file(&mut self, name: &Name, old: &ExpectedFile, new: Option<&ExpectedFile>) {
        self.say_if(
            Code::NotificationLost,
            &self.one(Kind::ExpectedFile, name),
            &[
                (new.is_none(), "no longer be reported when late"),
                (
                    old.warn_before.is_some() && new.is_some_and(|new| new.warn_before.is_none()),
                    "no longer cause an early warning",
                ),
            ],
        );
    }

    pub fn report_schedule(&mut self, name: &Name, old: &ReportSchedule, new: Option<&ReportSchedule>) {
        if !old.enabled {
            return;
        }
        let new = new.filter(|new| new.enabled);
        let kept = new.map(|new| new.to.as_slice()).unwrap_or_default();
        self.unsubscribed(&old.to, kept, &format!("report `{name}`"));
        if old.storage.is_some() && new.is_none_or(|new| new.storage.is_none()) {
            self.say(
                Code::NotificationLost,
                words(format!("report `{name}`")),
                "no longer be stored",
            );
        }
    }

    pub fn backup_schedule(&mut self, name: &Name, old: &BackupSchedule, new: Option<&BackupSchedule>) {
        let subject = self.one(Kind::BackupSchedule, name);
        match new.filter(|new| new.enabled) {
            None if old.enabled => self.say(Code::WorkStops, subject, "no longer write backups"),
            Some(new) if new.max_backups < old.max_backups => {
                self.say(
                    Code::FilesRemoved,
                    subject,
                    format!("delete all backups but the newest {}", new.max_backups),
                );
            }
            _ => {}
        }
    }
}

fn recipients(handler: &EventHandler) -> &[String] {
    match &handler.action {
        ActionSpec::Email(email) => &email.to,
        _ => &[],
    }
}

fn is_clear(handler: &EventHandler) -> bool {
    match &handler.action {
        ActionSpec::Webhook(webhook) => !webhook.url.is_https(),
        ActionSpec::Syslog(syslog) => syslog.transport != SyslogTransport::Tls,
        _ => false,
    }
}

//! Finds the objects whose mail, reports or backups cannot be delivered, as far as the configuration shows it.

use argosy_api::findings::FindingCode as Code;
use argosy_model::catalog::{Kind, ObjectKey, View};
use argosy_model::health::Finding;
use argosy_model::ids::Name;

use crate::report::Report;

/// The number of objects of one kind that the status names.
const MAX_PER_KIND: usize = 20;
const KINDS: [Kind; 4] = [
    Kind::Settings,
    Kind::ReportSchedule,
    Kind::BackupSchedule,
    Kind::Partner,
];
const NO_SERVER: &str =
    "no mail can be sent, because there is no mail server; add one with `argosy settings smtp-server create`";

/// Returns what keeps the object `key` from working. `view` must be that of the whole cluster.
pub fn reason(view: &View, key: &ObjectKey) -> Option<String> {
    let name = &key.name;
    match key.kind {
        Kind::Settings => {
            let mail = &view.settings.get(name)?.spec.mail;
            if mail.password_reset && view.mail_server().is_none() {
                return Some(NO_SERVER.to_owned());
            }
            mail.operators.iter().find_map(|address| of_address(view, address))
        }
        Kind::ReportSchedule => {
            let spec = &view
                .report_schedules
                .get(name)
                .filter(|schedule| schedule.spec.enabled)?
                .spec;
            let of_mail = spec.to.iter().find_map(|address| of_address(view, address));
            of_mail.or_else(|| of_storage(view, spec.storage.as_deref()?))
        }
        Kind::BackupSchedule => {
            let spec = &view
                .backup_schedules
                .get(name)
                .filter(|schedule| schedule.spec.enabled)?
                .spec;
            of_storage(view, spec.storage.name())
        }
        Kind::Partner => {
            let spec = &view.partners.get(name).filter(|partner| partner.spec.enabled)?.spec;
            let mut contacts = spec.contacts.iter().filter(|contact| contact.notify);
            contacts.find_map(|contact| of_address(view, &contact.email))
        }
        _ => None,
    }
}

fn of_address(view: &View, address: &str) -> Option<String> {
    if view.mail_server().is_none() {
        return Some(NO_SERVER.to_owned());
    }
    (!address.is_ascii())
        .then(|| format!("the address {address} is not in ASCII; write an international domain as Punycode"))
}

fn of_storage(view: &View, name: &Name) -> Option<String> {
    let is_read_only = view.storages.get(name)?.spec.read_only;
    is_read_only.then(|| format!("nothing can be written, because the storage {name} is read-only; choose another"))
}

impl Report<'_> {
    pub(crate) fn undeliverable(&mut self, key: &ObjectKey) {
        // A tenant may not see the mail server.
        if let Some(reason) = reason(&self.change.after, key) {
            self.warn(Code::NotWorking, reason);
        }
    }
}

/// Returns the lines for the status.
pub fn warnings(view: &View) -> Vec<Finding> {
    let mut findings = Vec::new();
    for kind in KINDS {
        let found = view.objects(kind).names(None).filter_map(|name| {
            let reason = reason(view, &ObjectKey::new(kind, &Name::parse(name).ok()?))?;
            Some(Finding::about(kind, name, format!("{kind} {name}: {reason}")))
        });
        findings.extend(found.take(MAX_PER_KIND));
    }
    findings
}

//! Assigns the findings of the status to checks, by the kind of object that they are about.

use argosy_api::doctor::DoctorSeverity;
use argosy_api::status::{Finding, Severity, StorageStatus};
use argosy_model::catalog::{BackupSchedule, Kind, View};
use argosy_model::ids::Name;

use super::{Facts, Findings, NewFinding};

/// The check to which a finding of the status belongs.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Topic {
    Storages,
    Backups,
    FileBackups,
    MissingFiles,
    Certificates,
    Other,
}

fn topic_of(subject: &str) -> Topic {
    let mut parts = subject.split('/');
    let kind = parts.next().unwrap_or_default();
    if kind == "job" && parts.next() == Some(BackupSchedule::JOB_KIND) {
        return Topic::Backups;
    }
    match Kind::parse(kind) {
        Some(Kind::Storage) => Topic::Storages,
        Some(Kind::BackupSchedule | Kind::StorageKey) => Topic::Backups,
        Some(Kind::Certificate | Kind::Authority | Kind::HostKey) => Topic::Certificates,
        _ => Topic::Other,
    }
}

/// Returns the topic of a finding about the files of a storage, which begins at the time in the cluster's record of them.
fn topic_of_files(view: &View, finding: &Finding) -> Option<Topic> {
    let storage = finding.subject.as_deref()?.strip_prefix("storage/")?;
    let since = finding.since?;
    let files = view.operational.storage_files.get(storage)?;
    if files.missing_since == Some(since) {
        return Some(Topic::MissingFiles);
    }
    (files.backup?.since == since).then_some(Topic::FileBackups)
}

/// Records the object that a `subject` of the form `KIND/NAME` or `job/KIND/NAME` names, if that exists.
fn name_object(view: &View, finding: NewFinding<'_>, subject: &str) {
    let object = subject.strip_prefix("job/").unwrap_or(subject);
    let (kind, name) = object.split_once('/').unwrap_or_default();
    let kind = if kind == BackupSchedule::JOB_KIND {
        Some(Kind::BackupSchedule)
    } else {
        Kind::parse(kind)
    };

    if let Some(kind) = kind
        && Name::parse(name).is_ok_and(|name| view.contains(kind, &name))
    {
        finding.about(kind, name);
    }
}

/// Returns whether the probe of a storage has found a fault.
pub(super) fn has_fault(storage: &StorageStatus) -> bool {
    !matches!(storage.state.as_str(), "healthy" | "disabled" | "pending" | "unknown")
}

/// Adds the findings of the status about `topic`.
pub(super) fn adopt(facts: &Facts, found: &mut Findings, topic: Topic, fix: &str) {
    for node in &facts.status.nodes {
        for failure in node.report.iter().flat_map(|report| &report.failures) {
            let subject = failure.subject.as_deref().unwrap_or_default();
            // The check of storages reports the probes itself, because the failures omit those that are not required.
            let probe = subject
                .strip_prefix("storage/")
                .and_then(|name| node.storages.get(name));
            if topic_of(subject) == topic && !probe.is_some_and(has_fault) {
                let added = found.error(Some(&node.member.name), &failure.to_string(), fix);
                name_object(&facts.view, added, subject);
            }
        }
    }

    for finding in &facts.status.findings {
        let subject = finding.subject.as_deref().unwrap_or_default();
        if topic_of_files(&facts.view, finding).unwrap_or_else(|| topic_of(subject)) != topic {
            continue;
        }

        let node = subject.strip_prefix("node/");
        let severity = match finding.severity {
            // Alerts, such as those about late and failed files, are daily work.
            Severity::Urgent => continue,
            // Such a node is unreachable, or has the failures above.
            Severity::Problem if node.is_some() => continue,
            Severity::Warning if !matches!(topic, Topic::Backups | Topic::FileBackups) => DoctorSeverity::Warning,
            _ => DoctorSeverity::Error,
        };
        let added = found.add(severity, node, &finding.message, fix);
        name_object(&facts.view, added, subject);
    }
}

pub(super) fn remaining(facts: &Facts, found: &mut Findings) {
    found.is_incomplete |= facts.status.nodes.iter().any(|node| node.report.is_none());
    let fix = "follow the message, and confirm with `argosy status`; see docs/troubleshooting.md";
    adopt(facts, found, Topic::Other, fix);
}

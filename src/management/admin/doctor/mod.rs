//! The checks of `argosy doctor`. Each is a function from the facts about a cluster to findings, without I/O.
//!
//! `docs/operations/doctor.md` lists their conditions.

pub mod measurements;
mod nodes;
mod services;
mod settings;
mod status;
mod storages;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;

use argosy_api::doctor::{CheckResult, CheckState, DoctorFinding, DoctorReport, DoctorSeverity, DoctorSubject};
use argosy_api::status::{NodeReport, Status};
use argosy_model::catalog::{Kind, Network, SETTINGS_NAME, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;

use self::measurements::Measurements;
use crate::limits::MAX_WARNINGS;

/// Everything that the checks know.
pub(crate) struct Facts {
    pub now: UnixMillis,
    pub view: View,
    pub status: Status,
    /// By the name of the node. Those that returned none are missing.
    pub measurements: BTreeMap<String, Measurements>,
}

impl Facts {
    /// Returns the measurements of the nodes, and marks the check as incomplete if some are missing.
    fn measured(&self, found: &mut Findings) -> &BTreeMap<String, Measurements> {
        for node in &self.status.nodes {
            found.is_incomplete |= !self.measurements.contains_key(&node.member.name);
        }
        &self.measurements
    }

    /// Returns the name and status of each reachable node, and marks the check as incomplete if there are others.
    fn reports(&self, found: &mut Findings) -> Vec<(&str, &NodeReport)> {
        let mut reports = Vec::new();
        for node in &self.status.nodes {
            match &node.report {
                Some(report) => reports.push((node.member.name.as_str(), report)),
                None => found.is_incomplete = true,
            }
        }
        reports
    }
}

struct Check {
    name: &'static str,
    run: fn(&Facts, &mut Findings),
    description: &'static str,
}

const fn check(name: &'static str, run: fn(&Facts, &mut Findings), description: &'static str) -> Check {
    Check { name, run, description }
}

#[rustfmt::skip]
const CHECKS: &[Check] = &[
    check("nodes", nodes::nodes, "Every node responds, is in service and does not run as root"),
    check("voters", nodes::voters, "The quorum survives the loss of a node"),
    check("sites", nodes::sites, "No site holds too many of the voters"),
    check("network", nodes::network, "The nodes reach each other quickly"),
    check("clocks", nodes::clocks, "The clocks of the nodes agree"),
    check("versions", nodes::versions, "All nodes and gateways run the same version"),
    check("disk-space", nodes::disk_space, "The data directories have free space"),
    check("disk-sync", nodes::disk_sync, "The data directories are on fast local disks"),
    check("audit-log", nodes::audit_log, "The audit log has room for the events of its whole retention period"),
    check("storages", storages::storages, "Every storage is durable, and works on every node"),
    check("storage-space", storages::space, "The storages have a reserve, and free space beyond it"),
    check("storage-latency", storages::latency, "The storages respond quickly"),
    check("backups", settings::backups, "Backups of the configuration are recent and have all keys"),
    check("file-backups", storages::file_backups, "The files in folders and buckets have a recent backup"),
    check("certificates", services::certificates, "The certificates are valid, and signed by an authority"),
    check("ports", nodes::ports, "The peer and admin ports listen on private addresses"),
    check("passive-addresses", services::passive_addresses, "Passive FTP addresses lead to the right node"),
    check("services", services::services, "The services require strong encryption and complete uploads"),
    check("settings", settings::settings, "The public host, passwords, bans and the audit log are set up safely"),
    check("second-factors", settings::second_factors, "Administrators sign in with a second factor"),
    check("open-lists", settings::open_lists, "Identity providers and OpenPGP steps list whom they accept"),
    check("mail", settings::mail, "Every node can send mail to the operators"),
    check("routes", settings::routes, "No transfers compete for files, and the quotas of partners cover their folders"),
    check("status", status::remaining, "The status has no other problem or warning"),
];

/// The findings of one check.
struct Findings {
    check: &'static str,
    list: Vec<DoctorFinding>,
    /// Whether something could not be examined.
    is_incomplete: bool,
    /// A measurement that is of interest even if the check passes.
    note: Option<String>,
}

/// The finding that was added last, so that a check can say where it is fixed.
struct NewFinding<'a>(&'a mut DoctorFinding);

impl NewFinding<'_> {
    fn set_subject(self, kind: Kind, name: Option<&str>, field: Option<&str>) {
        self.0.subject = Some(DoctorSubject {
            kind: kind.into(),
            name: name.and_then(|name| Name::parse(name).ok()),
            field: field.map(str::to_owned),
        });
    }

    fn about(self, kind: Kind, name: &str) {
        self.set_subject(kind, Some(name), None);
    }

    fn about_field(self, kind: Kind, name: &str, field: &str) {
        self.set_subject(kind, Some(name), Some(field));
    }

    fn about_setting(self, field: &str) {
        self.about_field(Kind::Settings, SETTINGS_NAME, field);
    }

    /// Says that an object of `kind` is to be created.
    fn about_missing(self, kind: Kind) {
        self.set_subject(kind, None, None);
    }
}

impl Findings {
    fn add(&mut self, severity: DoctorSeverity, node: Option<&str>, summary: &str, fix: &str) -> NewFinding<'_> {
        let index = self.list.len();
        self.list.push(DoctorFinding {
            check: self.check.to_owned(),
            severity,
            node: node.map(str::to_owned),
            summary: summary.to_owned(),
            fix: fix.to_owned(),
            subject: None,
        });
        NewFinding(&mut self.list[index])
    }

    fn error(&mut self, node: Option<&str>, summary: &str, fix: &str) -> NewFinding<'_> {
        self.add(DoctorSeverity::Error, node, summary, fix)
    }

    fn warn(&mut self, node: Option<&str>, summary: &str, fix: &str) -> NewFinding<'_> {
        self.add(DoctorSeverity::Warning, node, summary, fix)
    }

    fn state(&self) -> CheckState {
        if !self.list.is_empty() {
            CheckState::Failed
        } else if self.is_incomplete {
            CheckState::Incomplete
        } else {
            CheckState::Passed
        }
    }

    /// Replaces the least serious findings beyond the limit with their number.
    fn shorten(&mut self) {
        put_errors_first(&mut self.list);
        if self.list.len() > MAX_WARNINGS {
            let rest = self.list.split_off(MAX_WARNINGS);
            let summary = format!("this check has found {} more", rest.len());
            let added = self.add(
                rest[0].severity,
                None,
                &summary,
                "fix the listed findings to see the others",
            );
            added.0.subject.clone_from(&rest[0].subject);
        }
    }
}

fn put_errors_first(findings: &mut [DoctorFinding]) {
    findings.sort_by_key(|finding| finding.severity != DoctorSeverity::Error);
}

/// Runs all checks.
pub(crate) fn examine(facts: &Facts) -> DoctorReport {
    let mut findings = Vec::new();
    let mut checks = Vec::new();
    for check in CHECKS {
        let mut found = Findings {
            check: check.name,
            list: Vec::new(),
            // A node that has just joined does not know the cluster yet.
            is_incomplete: facts.status.nodes.is_empty(),
            note: None,
        };
        (check.run)(facts, &mut found);
        found.shorten();
        checks.push(CheckResult {
            name: check.name.to_owned(),
            description: check.description.to_owned(),
            state: found.state(),
            note: found.note,
        });
        findings.extend(found.list);
    }
    put_errors_first(&mut findings);
    DoctorReport { findings, checks }
}

/// Returns whether the Internet may be able to reach `address` without NAT.
fn is_public(address: IpAddr) -> bool {
    let address = address.to_canonical();
    !address.is_loopback() && !address.is_unspecified() && !Network(address.into()).is_private()
}

//! The checks of whether a cluster is fit for production.

use argosy_model::catalog::Kind;
use argosy_model::ids::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Open;

operations! {
    /// Check the nodes, storages and settings of the whole cluster, even without a quorum.
    RunDoctor: GET "/api/v1/doctor", Viewer {} -> DoctorReport;
}

/// The results of all checks.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DoctorReport {
    /// What should be fixed, with the errors first.
    pub findings: Vec<DoctorFinding>,
    /// Every check, with its result.
    pub checks: Vec<CheckResult>,
}

/// A fault or a risk.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DoctorFinding {
    /// The name of the check that found it.
    pub check: String,
    /// How serious it is.
    pub severity: DoctorSeverity,
    /// The node that it is about, if it is about one.
    pub node: Option<String>,
    /// What was observed.
    pub summary: String,
    /// What to do about it.
    pub fix: String,
    /// Where it is fixed. It is missing if the finding is only about nodes or their machines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<DoctorSubject>,
}

/// The part of the configuration that a finding is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DoctorSubject {
    /// The kind of the object.
    pub kind: Open<Kind>,
    /// The name of the object; null if one is to be created.
    pub name: Option<Name>,
    /// The dotted path of the field in its spec, such as `ssh.policy`; null if it is about the whole object.
    pub field: Option<String>,
}

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DoctorSeverity {
    /// Something does not work, or data can be lost.
    Error,
    /// The cluster works, with a risk.
    Warning,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// The result of one check.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DoctorCheck")]
pub struct CheckResult {
    /// A stable name, such as `disk-space`.
    pub name: String,
    /// What is true if it passes.
    pub description: String,
    /// The result.
    pub state: CheckState,
    /// What it has measured, if that is of interest without a finding.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// Whether a check has passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CheckState {
    /// It has examined everything, and has no finding.
    Passed,
    /// It has a finding.
    Failed,
    /// It has no finding, but a node or a storage could not be examined.
    Incomplete,
    /// The user of the command line has accepted its findings. No node sends it.
    Skipped,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

display_as_serialized!(DoctorSeverity, CheckState);

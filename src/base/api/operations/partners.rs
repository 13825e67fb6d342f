//! The state of partners, and their test.

use std::collections::BTreeMap;

use argosy_model::catalog::{ObjectKey, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Open;
use crate::alerts::Alert;
use crate::files::{DueTime, TrackedFile};
use crate::options::Revision;
use crate::transfers::{PauseEnd, TransferState};

operations! {
    /// Get the health of all partners.
    ListPartnerHealth: GET "/api/v1/partner-status", Viewer + Tenants {} -> PartnerSummaries;

    /// Get the state of a partner; a viewer gets no files and no logins.
    GetPartnerStatus: GET "/api/v1/partners/{name}/status", Viewer + Tenants { Path name: Name } -> PartnerStatus;

    /// Test a partner's accounts, credentials, folders and connections from this node.
    ///
    /// The tests of storages and of AS2 are skipped unless the caller is an owner, or an operator of the partner's tenant.
    TestPartner: POST "/api/v1/partners/{name}/test", Operator + Tenants {
        Path name: Name, OptionalBody options: PartnerTestOptions,
    } -> PartnerTest;

    /// Pause the deliveries to a partner and the connections to its server, until a time or until it is resumed.
    PausePartner: POST "/api/v1/partners/{name}/pause", Operator + Tenants {
        Path name: Name, OptionalBody end: PauseEnd,
    } -> Revision;

    /// End the pause of a partner.
    ResumePartner: POST "/api/v1/partners/{name}/resume", Operator + Tenants { Path name: Name } -> Revision;
}

/// Whether all is well with a partner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PartnerHealth {
    /// It has moved files, and no problem is known.
    Healthy,
    /// No problem is known, but it has never moved a file.
    Unused,
    /// Something needs attention, such as a credential that expires soon.
    Warning,
    /// Files are late or cannot be exchanged.
    Failing,
    /// The partner is disabled.
    Disabled,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

impl PartnerHealth {
    /// Returns the health as a sentence.
    pub fn verdict(self) -> &'static str {
        match self {
            Self::Healthy => "All is well.",
            Self::Unused => "Not used yet: no file has moved so far.",
            Self::Warning => "Something needs attention.",
            Self::Failing => "Files are late or cannot be exchanged.",
            Self::Disabled => "The partner is disabled. It cannot log in, and its files wait.",
            Self::Unknown => "The state is unknown to this release.",
        }
    }
}

/// The health of all partners.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct PartnerSummaries {
    /// The partners, ordered by name.
    pub partners: Vec<PartnerSummary>,
}

/// The health of one partner.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PartnerSummary {
    /// The name of the partner.
    pub name: Name,
    /// The name of the company, or an empty string.
    pub company: String,
    /// Its customer numbers and EDI addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub identifiers: Vec<String>,
    /// Set while the deliveries to it are paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<PauseEnd>,
    /// The verdict.
    pub health: PartnerHealth,
    /// The most urgent problem.
    pub problem: Option<String>,
    /// How it connects.
    #[serde(default)]
    pub connections: Vec<Connection>,
    /// When a file last came from it or reached it.
    #[serde(default)]
    pub last_file: Option<UnixMillis>,
}

/// How files move between a partner and us.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "PartnerConnection")]
pub enum Connection {
    /// It logs in to our servers.
    Login,
    /// We connect to its server or bucket.
    Server,
    /// Either side sends AS2 messages.
    As2,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// The state of a partner. Each list has at most 200 entries.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PartnerStatus {
    /// The verdict.
    pub health: PartnerHealth,
    /// What keeps its files from moving, the most urgent first.
    #[serde(default)]
    pub alerts: Vec<Alert>,
    /// What else needs attention, such as its configuration or a credential that expires. The most urgent comes first.
    pub problems: Vec<Check>,
    /// When a file last came from it or reached it.
    #[serde(default)]
    pub last_file: Option<UnixMillis>,
    /// Set while the deliveries to it are paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<PauseEnd>,
    /// The ways that its files take.
    pub routes: Vec<FileRoute>,
    /// The overdue, today's and the next due times of its expected files.
    pub expected_files: Vec<DueTime>,
    /// Its credentials and those of ours that it depends on, the first to expire first.
    pub credentials: Vec<PartnerCredential>,
    /// The objects that belong to it.
    pub objects: Vec<Open<ObjectKey>>,
    /// Null for a viewer, and while the audit log cannot be read.
    pub activity: Option<PartnerActivity>,
    /// Why something may be missing.
    pub gaps: Vec<String>,
}

/// What the audit log says about a partner. Each list has the 10 newest entries.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct PartnerActivity {
    /// The files that have arrived today.
    pub files_today: Vec<TrackedFile>,
    /// The files of any day that have failed or are in doubt.
    pub failed_files: Vec<TrackedFile>,
    /// While the partner is disabled, the files of any day that move on when it is enabled.
    #[serde(default)]
    pub waiting_files: Vec<TrackedFile>,
    /// The attempts to log in.
    pub logins: Vec<LoginAttempt>,
}

/// An attempt to log in.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct LoginAttempt {
    /// When it was made.
    pub time: UnixMillis,
    /// The name of the account.
    pub account: String,
    /// The client's IP address.
    pub address: String,
    /// The service.
    pub service: Name,
    /// Why it failed; null if it succeeded.
    pub error: Option<String>,
}

/// A way that files take from or to a partner.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FileRoute {
    /// The transfer, the account with which the partner connects, or the partner for the AS2 messages that it sends.
    pub object: Open<ObjectKey>,
    /// Whether it is a transfer that does not belong to the partner, but uses its folders.
    pub shared: bool,
    /// The source, the steps and the destination, for display. A transfer has one list for each destination.
    pub paths: Vec<Vec<String>>,
    /// The folder of each source and destination in `paths`.
    pub folders: BTreeMap<String, StoragePath>,
    /// The state of the transfer.
    pub state: Option<TransferState>,
}

/// A key, certificate, password or token, without its secret.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PartnerCredential {
    /// The object that has it.
    pub object: Open<ObjectKey>,
    /// What it is, as in the report `credentials`.
    #[serde(rename = "type")]
    pub credential_type: String,
    /// Its name, subject or fingerprint.
    pub name: String,
    /// Null if it does not expire.
    pub expires_at: Option<UnixMillis>,
}

/// The result of a check. The most urgent comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CheckResult {
    /// Something does not work.
    Failed,
    /// Something needs attention.
    Warning,
    /// The check was not made.
    Skipped,
    /// It works.
    Passed,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// What was found out about one object.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Check {
    /// The object.
    pub object: Open<ObjectKey>,
    /// The result.
    pub result: CheckResult,
    /// What was found.
    pub detail: String,
    /// What to do about it.
    pub hint: Option<String>,
    /// What was done on a connection, in order.
    pub steps: Vec<String>,
}

impl Check {
    /// Creates a check without steps.
    pub fn new(object: &ObjectKey, result: CheckResult, message: Message) -> Self {
        Self {
            object: object.clone().into(),
            result,
            detail: message.detail,
            hint: message.hint,
            steps: Vec::new(),
        }
    }
}

/// The options of the test of a partner.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PartnerTestOptions {
    /// Write no test file, and send no AS2 message.
    pub read_only: bool,
}

/// The result of the test of a partner.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PartnerTest {
    /// The node that ran the test.
    pub node: String,
    /// Up to 200 checks, the most urgent first.
    pub checks: Vec<Check>,
}

impl PartnerTest {
    /// Returns whether a check has failed.
    pub fn has_failed(&self) -> bool {
        self.checks.iter().any(|check| check.result == CheckResult::Failed)
    }

    /// Returns the result as a clause.
    pub fn verdict(&self) -> String {
        let node = &self.node;
        match self.checks.iter().map(|check| check.result).min() {
            Some(CheckResult::Failed) => format!("the test failed on {node}"),
            Some(CheckResult::Warning) => format!("the test succeeded on {node}, with warnings"),
            Some(CheckResult::Skipped) => format!("the test succeeded on {node}, but some checks were skipped"),
            _ => format!("the test succeeded on {node}"),
        }
    }
}

display_as_serialized!(PartnerHealth, Connection, CheckResult);

//! The classification of events, which filters share with the journal.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How urgently an event needs attention, from lowest to highest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// Normal operation.
    Info,
    /// A request was denied or failed, or something may need attention.
    Warning,
    /// The server could not do its work.
    Error,
    /// A whole storage, node or the cluster is affected.
    Critical,
}

impl Severity {
    /// Returns the name used in events, the API and the CLI.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Error => "error",
            Self::Critical => "critical",
        }
    }
}

/// How the operation that an event describes ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// It was completed.
    Success,
    /// A credential, permission or limit did not allow it.
    Denied,
    /// It failed for another reason.
    Error,
    /// It was started and then abandoned.
    Aborted,
}

impl Outcome {
    /// Returns the name used in events, the API and the CLI.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Success => "success",
            Self::Denied => "denied",
            Self::Error => "error",
            Self::Aborted => "aborted",
        }
    }
}

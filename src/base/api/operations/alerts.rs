//! Alerts: what keeps files from moving. Reading works without a quorum.

use argosy_model::catalog::ObjectKey;
pub use argosy_model::catalog::tables::alerts::{AlertFile, AlertState, Cause};
pub use argosy_model::health::{Explanation, Remedy, RemedyAction};
use argosy_model::ids::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Open;
use crate::options::Count;

operations! {
    /// List the alerts, the most urgent first; a viewer gets no names of files.
    ListAlerts: GET "/api/v1/alerts", Viewer + Tenants { Query filter: AlertFilter } -> Alerts;

    /// Try the servers and the failed files of alerts again now.
    ///
    /// Files that are in doubt are not sent. Each alert has its own result.
    RetryAlerts: POST "/api/v1/alerts/retry", Operator + Tenants { Body selection: AlertSelection } -> AlertRetries;

    /// Dismiss alerts. One opens again if a further file is affected.
    DismissAlerts: POST "/api/v1/alerts/dismiss", Operator + Tenants { Body selection: AlertSelection } -> Count;
}

/// Maximum number of alerts in a request or a response.
pub const MAX_ALERTS: usize = 1000;

/// Selects alerts.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AlertFilter {
    /// Only those that affect this partner.
    pub partner: Option<Name>,
    /// Only those in this state. By default, open and waiting ones.
    pub state: Option<AlertState>,
}

/// Names alerts.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct AlertSelection {
    /// Their IDs.
    #[schemars(length(min = 1, max = MAX_ALERTS), inner(length(min = 1, max = 64)))]
    pub ids: Vec<String>,
}

/// Alerts, ordered by state, cause and start.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Alerts {
    /// Up to 1,000 alerts.
    pub alerts: Vec<Alert>,
    /// Why some may be missing or out of date.
    pub gaps: Vec<String>,
}

/// One cause at one object, for one partner.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Alert {
    /// Its ID, which is the same whenever this cause returns at this object.
    pub id: String,
    /// What is wrong.
    pub cause: Cause,
    /// Whether it needs a person.
    pub state: AlertState,
    /// The object at which it is wrong.
    pub subject: Open<ObjectKey>,
    /// The partner whose files or server it concerns.
    pub partner: Option<Name>,
    /// The number of files that are known to be affected.
    pub count: u64,
    /// Up to 10 of them, the latest first.
    pub files: Vec<AlertFile>,
    /// What it means, and what can be done.
    pub explanation: Explanation,
}

/// The results of a request to try again.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct AlertRetries {
    /// One result for each alert.
    pub alerts: Vec<AlertRetry>,
}

/// The result for one alert.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AlertRetry {
    /// Its ID.
    pub id: String,
    /// Why nothing was started, or why the server still cannot be used.
    pub error: Option<String>,
}

//! The support bundle, which collects what a bug report needs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::options::Binary;

/// The response header that is sent once for each node that a bundle lacks.
pub const MISSING_NODE_HEADER: &str = "argosy-missing-node";

operations! {
    /// Create a ZIP file for a bug report, even without a quorum.
    ///
    /// It has the versions, status, findings, metrics, recent logs and configuration of all nodes, without secrets. The
    /// header `Argosy-Missing-Node` names each node that did not respond.
    CreateSupportBundle: POST "/api/v1/support-bundles", Owner { OptionalBody options: BundleOptions } -> Binary;
}

/// The options of a support bundle.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BundleOptions {
    /// Replace names, paths and addresses.
    pub anonymize: bool,
}

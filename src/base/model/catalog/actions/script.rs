//! The `script` action.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::{Ref, Script};

/// Runs a script once for each event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScriptAction {
    /// The script to run. It receives the event on standard input and in its environment.
    pub script: Ref<Script>,
}

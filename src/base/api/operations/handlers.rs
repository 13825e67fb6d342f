//! Operations on event handlers beyond those of every kind: status, tests and dead letters.

use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::units::TimeSpan;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::options::{Count, ReadOptions};

operations! {
    /// Get the lag and errors of the event handlers on all nodes.
    ListHandlerStatus: GET "/api/v1/event-handler-status", Viewer + Tenants {} -> HandlerStatuses;
    /// Send a sample event from this node to the handler's target.
    TestHandler: POST "/api/v1/event-handlers/{name}/test", Owner + Tenants { Path name: Name } -> HandlerTest;
    /// List a handler's dead letters, oldest first.
    ListDeadLetters: GET "/api/v1/event-handlers/{name}/dead-letters", Auditor + Tenants {
        Path name: Name, Query read: ReadOptions,
    } -> DeadLetters;
    /// Queue dead letters for delivery.
    RetryDeadLetters: POST "/api/v1/event-handlers/{name}/dead-letters/retry", Owner + Tenants {
        Path name: Name, Body selection: LetterSelection,
    } -> Count;
    /// Remove dead letters.
    DiscardDeadLetters: POST "/api/v1/event-handlers/{name}/dead-letters/discard", Owner + Tenants {
        Path name: Name, Body selection: LetterSelection,
    } -> Count;
}

/// The state of all event handlers.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct HandlerStatuses {
    /// The handlers, ordered by name.
    pub handlers: Vec<HandlerStatus>,
}

/// Whether a handler delivers events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum HandlerState {
    /// It delivers them.
    Running,
    /// The last attempt has failed.
    Failing,
    /// All jobs are paused.
    Paused,
    /// The handler is disabled.
    Disabled,
    /// The node did not respond.
    Unreachable,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// The state of an event handler in the cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct HandlerStatus {
    /// The name of the handler.
    pub name: Name,
    /// The worst state on a reachable node.
    pub state: HandlerState,
    /// The number of events that it has not read yet.
    pub backlog: u64,
    /// The age of the oldest of them.
    pub lag: TimeSpan,
    /// The number of events that it has given up.
    pub dead_letters: usize,
    /// The latest failed attempt.
    pub last_error: Option<HandlerError>,
    /// The state on each node.
    pub nodes: Vec<HandlerNode>,
}

/// A failed attempt to deliver an event.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct HandlerError {
    /// The node that made the attempt.
    pub node: String,
    /// The time of the attempt.
    pub at: UnixMillis,
    /// Why it failed.
    pub message: String,
}

/// The state of an event handler on one node.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct HandlerNode {
    /// The name of the node.
    pub node: String,
    /// Whether the handler delivers events.
    pub state: HandlerState,
    /// Missing if the node is unreachable.
    #[serde(flatten)]
    pub progress: Option<HandlerProgress>,
}

/// The counts of an event handler on one node.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct HandlerProgress {
    /// The number of events that it has not read yet.
    pub backlog: u64,
    /// The age of the oldest of them.
    pub lag: TimeSpan,
    /// The number of events delivered since the node started.
    pub delivered: u64,
    /// The number of events that expired before they were read.
    pub expired: u64,
    /// The time since which every attempt has failed.
    pub failing_since: Option<UnixMillis>,
    /// Why the latest failed attempt failed.
    pub last_error: Option<String>,
}

/// The result of sending a sample event.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct HandlerTest {
    /// The node that sent it.
    pub node: String,
    /// Whether the target accepted it.
    pub delivered: bool,
    /// Why the sample was not delivered.
    pub error: Option<String>,
    /// The sample.
    pub event: Value,
}

/// The dead letters of a handler.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DeadLetters {
    /// The dead letters, oldest first.
    pub dead_letters: Vec<DeadLetter>,
}

/// An event that a handler has given up.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DeadLetter {
    /// The ID of the event.
    pub id: String,
    /// The time of the last attempt.
    pub failed_at: UnixMillis,
    /// Why it failed.
    pub error: String,
    /// Whether the event is queued for delivery again.
    pub retry: bool,
    /// Null if the event has expired or has not reached this node.
    pub event: Option<Value>,
}

/// Selects dead letters, with either `ids` or `all`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LetterSelection {
    /// The IDs of the events.
    pub ids: Vec<String>,
    /// Select all dead letters.
    pub all: bool,
}

display_as_serialized!(HandlerState);

//! Timeouts and other limits of the system tests.

use std::time::Duration;

/// Interval between two checks of a condition.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The same during a long wait.
pub const MAX_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time for a started node to become ready, allowing for a debug build on a loaded machine.
pub const START: Duration = Duration::from_secs(30);
/// Time for a node to exit after a stop signal.
pub const STOP: Duration = Duration::from_secs(20);
/// Time for a client or command to finish.
pub const CLIENT: Duration = Duration::from_secs(120);
/// Time for a login probe to succeed or fail.
pub const LOGIN: Duration = Duration::from_secs(30);
/// Time for a background client to print its next line.
pub const LINE: Duration = Duration::from_secs(30);
/// Time to build a third-party server. `tests/run` normally builds it in advance.
pub const BUILD: Duration = Duration::from_secs(1_200);
/// Time for the admin API to respond.
pub const RESPONSE: Duration = Duration::from_secs(30);
/// Time for a change to be enforced on every node. The product promises 250 ms on an idle machine, but the tests run a
/// debug build that shares its cores with the clients.
pub const ENFORCED: Duration = Duration::from_millis(1_500);
/// Time until the slot of a closed session is available to a login on any node. The product promises one second;
/// another second allows for the login itself in a debug build on shared cores.
pub const SLOT_RELEASE: Duration = Duration::from_secs(2);
/// Like [`SLOT_RELEASE`], for the sessions of a killed node: five seconds plus the login.
pub const SLOT_RELEASE_AFTER_KILL: Duration = Duration::from_secs(7);
/// Time from the loss of quorum until a node rejects a change. The node detects the loss after one election timeout (at
/// most 600 ms) and then waits 300 ms for its peers to respond.
pub const NO_QUORUM_REJECTION: Duration = Duration::from_millis(900);
/// Number of lines of each node's log that a failed test prints.
pub const LOG_LINES: usize = 60;

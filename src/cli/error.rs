//! Command errors and their exit codes.

use std::error::Error;

use serde_json::Value;

/// The list of exit codes in `--help`.
pub const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  the command failed or the request was rejected
  2  usage error; no request was sent
  3  conflict: the object already exists, is in use or was modified concurrently
  4  outcome unknown; retry with the --request-id from the error message
  5  unavailable: no node is reachable or the cluster has no quorum; nothing was changed
  6  partial success: some nodes have not enforced the change yet or did not respond
  7  degraded (`status` only): the cluster has a quorum, but a node is down or unhealthy";

/// The exit code of a command that did not succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// The command failed or the request was rejected.
    Failed = 1,
    /// The arguments are invalid.
    Usage = 2,
    /// The request conflicts with the current state.
    Precondition = 3,
    /// The change may or may not have been applied.
    Unknown = 4,
    /// No node was reachable or able to serve the request.
    Unavailable = 5,
    /// The command succeeded only in part, for example not on every node.
    Partial = 6,
    /// The cluster has a quorum, but a node is down or unhealthy.
    Degraded = 7,
}

/// The error of a failed command.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct CliError {
    /// The process exit code.
    pub exit: Exit,
    /// The message for the user: what failed, why, and what to do about it.
    pub message: String,
    /// The underlying cause.
    pub source: Option<Box<dyn Error + Send + Sync>>,
    /// The HTTP status, if a node responded.
    pub status: Option<u16>,
}

impl CliError {
    /// Creates an error with the exit code `exit`.
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self {
            exit,
            message: message.into(),
            source: None,
            status: None,
        }
    }

    /// Creates an [`Exit::Failed`] error.
    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(Exit::Failed, message)
    }

    /// Creates an [`Exit::Failed`] error with the message of another error.
    pub fn other(error: impl std::fmt::Display) -> Self {
        Self::failed(error.to_string())
    }

    /// Creates an [`Exit::Usage`] error.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// Creates an [`Exit::Unavailable`] error, which tells the user that nothing was changed.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(Exit::Unavailable, message)
    }

    /// Attaches the underlying cause.
    #[must_use]
    pub fn with_source(mut self, source: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        self.source = Some(source.into());
        self
    }

    /// Converts a node's error response (RFC 9457 problem details).
    pub fn from_problem(status: u16, problem: &Value) -> Self {
        let text = |name: &str| problem.get(name).and_then(Value::as_str);
        let mut message = match (text("title"), text("detail")) {
            (Some(title), Some(detail)) => format!("{title}: {detail}"),
            (Some(text), None) | (None, Some(text)) => text.to_owned(),
            (None, None) => format!("the node responded with status {status}"),
        };
        if text("alternative") == Some("consistency=local") {
            message.push_str("; on the command line, pass --local to `list`, `show` or `export`");
        }
        for node in problem["unreachable"].as_array().into_iter().flatten() {
            message.push_str(&format!(
                "\n  {}: {}",
                str_or_placeholder(&node["node"]),
                str_or_placeholder(&node["reason"])
            ));
        }
        let exit = match (status, text("outcome")) {
            (_, Some("unknown")) | (504, _) => Exit::Unknown,
            (409 | 412 | 428, _) => Exit::Precondition,
            (408 | 429 | 502 | 503, _) => Exit::Unavailable,
            _ => Exit::Failed,
        };
        Self {
            status: Some(status),
            ..Self::new(exit, message)
        }
    }
}

fn str_or_placeholder(value: &Value) -> &str {
    value.as_str().unwrap_or("?")
}

/// Formats an error and its causes, one per line, without control characters that could affect the terminal.
pub fn format_chain(error: &(dyn Error + 'static)) -> String {
    let mut text = format!("error: {error}");
    let mut next = error.source();
    while let Some(cause) = next {
        text.push_str(&format!("\n  caused by: {cause}"));
        next = cause.source();
    }
    super::output::sanitize(&text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn no_quorum_error_suggests_local_flag() {
        let message = |problem: Value| CliError::from_problem(503, &problem).message;
        let with_alternative = json!({ "detail": "use `consistency=local`", "alternative": "consistency=local" });
        assert!(message(with_alternative).contains("--local"));
        assert!(!message(json!({ "detail": "the cluster has no quorum" })).contains("--local"));
    }

    #[test]
    fn maps_problems_to_exit_codes() {
        for (status, problem, exit) in [
            (400, json!({}), Exit::Failed),
            (401, json!({}), Exit::Failed),
            (404, json!({}), Exit::Failed),
            (409, json!({}), Exit::Precondition),
            (412, json!({ "title": "t" }), Exit::Precondition),
            (422, json!({}), Exit::Failed),
            (429, json!({}), Exit::Unavailable),
            (500, json!({}), Exit::Failed),
            (500, json!({ "outcome": "unknown" }), Exit::Unknown),
            (503, json!({}), Exit::Unavailable),
            (504, json!({ "detail": "d" }), Exit::Unknown),
        ] {
            assert_eq!(
                CliError::from_problem(status, &problem).exit,
                exit,
                "{status} {problem}"
            );
        }
    }
}

//! Command errors and their exit codes.

use std::error::Error;
use std::fmt::{self, Display};

use crate::resource::command_of;

use argosy_api::options::UnreachableNode;
use argosy_api::status::GetReadiness;
use argosy_api::{Operation, Problem, ProblemCode};
use argosy_model::catalog::{FieldError, Kind};
use argosy_util::error::Explain;

/// The list of exit codes in `--help`.
pub const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  the command failed or the request was rejected
  2  usage error; no request was sent
  3  conflict: the object already exists, is in use or was modified concurrently
  4  outcome unknown; the change may have been applied (see the hint)
  5  unavailable: no node is reachable or the cluster has no quorum; nothing was changed
  6  partial success: some nodes have not enforced the change yet or did not respond
  7  degraded: a node is down or unhealthy despite a quorum (`status`), or `doctor` has a finding
  8  removed (`serve` only): the node is no longer a member of its cluster; do not restart it
  9  waiting for approval: the change was stored as a request; nothing was changed yet";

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
    /// The cluster has a quorum, but a node is down or unhealthy. Also for a finding of the doctor.
    Degraded = 7,
    /// The node is no longer a member of its cluster. The systemd unit does not restart it.
    Removed = 8,
    /// The change was stored as a request, and waits for approval.
    Pending = 9,
    /// The cluster differs from the file of a dry run.
    Differs = 10,
}

/// The error of a failed command.
#[derive(Debug, thiserror::Error)]
pub struct CliError {
    /// The process exit code.
    pub exit: Exit,
    /// What failed and why.
    pub message: String,
    /// What to do about it.
    pub hint: Option<String>,
    /// The underlying cause.
    pub source: Option<Box<dyn Error + Send + Sync>>,
    /// The code of the problem, if a node responded with one.
    pub code: Option<ProblemCode>,
    /// The response to a change that waits for approval, which may have secrets to print.
    pub pending: Option<Box<Problem>>,
    /// The field that a node has rejected, under its name in the API.
    pub field: Option<Box<FieldError>>,
}

impl CliError {
    /// Creates an error with the exit code `exit`.
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self {
            exit,
            message: message.into(),
            source: None,
            hint: None,
            code: None,
            pending: None,
            field: None,
        }
    }

    /// Creates an error with the detail and the hint of `error`.
    pub fn from_error(exit: Exit, error: &dyn Explain) -> Self {
        let message = error.explain();
        Self {
            hint: message.hint,
            ..Self::new(exit, message.detail)
        }
    }

    /// Creates an [`Exit::Failed`] error with the detail and the hint of `error`.
    pub fn explained(error: impl Explain) -> Self {
        Self::from_error(Exit::Failed, &error)
    }

    /// Creates an [`Exit::Failed`] error.
    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(Exit::Failed, message)
    }

    /// Creates an [`Exit::Failed`] error with the message of an error that has no hint.
    pub fn other(error: impl Display) -> Self {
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

    /// Sets what to do about the error.
    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Attaches the underlying cause.
    #[must_use]
    pub fn with_source(mut self, source: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        self.source = Some(source.into());
        self
    }

    /// Names `flag` in the message if a node has rejected the field at `path`.
    #[must_use]
    pub fn with_flag(mut self, path: &str, flag: &str) -> Self {
        if let Some(field) = self.field.take_if(|field| field.path == path) {
            self.message = format!("{flag} {}", field.reason.detail);
        }
        self
    }

    /// Converts a node's error response, which is normally a problem (RFC 9457).
    pub fn from_response(status: u16, body: &[u8]) -> Self {
        let exit = match status {
            202 => Exit::Pending,
            504 => Exit::Unknown,
            409 | 412 | 428 => Exit::Precondition,
            408 | 429 | 502 | 503 => Exit::Unavailable,
            _ => Exit::Failed,
        };
        match (Problem::decode(body), GetReadiness::decode_response(body)) {
            (Some(problem), _) if problem.members.outcome.is_some() => Self::from_problem(Exit::Unknown, &problem),
            (Some(problem), _) => Self::from_problem(exit, &problem),
            (_, Ok(readiness)) => Self::new(exit, format!("the node is not ready: {}", readiness.reasons.join(", "))),
            _ => Self::new(exit, format!("the node responded with status {status}")),
        }
    }

    /// Converts a problem, with advice for the command line instead of the API.
    fn from_problem(exit: Exit, problem: &Problem) -> Self {
        let members = &problem.members;
        let mut message = problem.detail.clone();
        let users = members.used_by.as_deref().unwrap_or_default();
        let is_partner = members.object.as_ref().is_some_and(|key| key.kind == Kind::Partner);
        let related = [users.first(), members.refers_to.as_ref(), members.object.as_ref()];
        let related = related.into_iter().flatten().next().map(|key| (key.kind, &key.name));

        let hint = match (problem.code, related) {
            (ProblemCode::NotFound, Some((kind, name))) => {
                format!("run `argosy {} list` to see the existing names", command_of(kind, name))
            }
            (ProblemCode::PreconditionFailed, Some((kind, name))) if members.exists == Some(true) => {
                message = format!("{kind} `{name}` already exists");
                let route = if is_partner {
                    " add a route to it with --route NAME,"
                } else {
                    ""
                };
                format!(
                    "choose another name,{route} or change it with `argosy {} set {name}`",
                    command_of(kind, name)
                )
            }
            (ProblemCode::InUse, _) if is_partner => problem.hint.clone().unwrap_or_default(),
            (ProblemCode::InUse, _) if users.len() > 1 => "remove the references from each of them first".to_owned(),
            (ProblemCode::InUse, Some((Kind::Settings, _))) => {
                "remove the reference first; `argosy settings show` shows it".to_owned()
            }
            (ProblemCode::InUse, Some((kind, name))) => {
                format!(
                    "remove the reference first; `argosy {} show {name}` shows it",
                    command_of(kind, name)
                )
            }
            (ProblemCode::MissingReference, Some((kind, name))) => {
                let command = command_of(kind, name);
                format!("create it with `argosy {command} create {name}`, or choose one from `argosy {command} list`")
            }
            (ProblemCode::Unauthorized, _) => {
                message = "the API token was rejected".to_owned();
                "check ARGOSY_TOKEN, --token-file or the profile, and that the token has not expired (`argosy \
                 administrator token list` on a node)"
                    .to_owned()
            }
            (ProblemCode::Conflict, _) => {
                "put the current values into the file, or let it replace them with --force-conflicts; \
                 for a file that has moved, pass --source with the name that `show` prints"
                    .to_owned()
            }
            (ProblemCode::ReasonRequired, _) => "run the command again with --reason 'TEXT'".to_owned(),
            (ProblemCode::SessionEnded | ProblemCode::EnrollmentRequired, _) => "run `argosy login`".to_owned(),
            (ProblemCode::Unavailable, _) if problem.hint.is_none() => {
                "run `argosy status`; if there is no quorum, see docs/operations/quorum-loss.md".to_owned()
            }
            (ProblemCode::NotConfirmed, _) if members.alternative.is_some() => {
                "use `list`, `show`, `export` or `backup create` with --local to read this node's copy, which may \
                 be stale"
                    .to_owned()
            }
            _ => problem.hint.clone().unwrap_or_default(),
        };

        for UnreachableNode { node, reason } in members.unreachable.iter().flatten() {
            message += &format!("\n  {node}: {reason}");
        }

        Self {
            code: Some(problem.code),
            field: problem.field_error().map(Box::new),
            pending: (exit == Exit::Pending).then(|| Box::new(problem.clone())),
            hint: Some(hint).filter(|hint| !hint.is_empty()),
            ..Self::new(exit, message)
        }
    }
}

impl Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.hint.iter().try_for_each(|hint| write!(f, "; {hint}"))
    }
}

/// Formats an error, its causes and its hint, one per line, without control characters that could affect the terminal.
pub fn format_chain(error: &CliError) -> String {
    let CliError {
        exit, message, hint, ..
    } = error;
    let mut text = format!("{}: {message}", if *exit == Exit::Pending { "note" } else { "error" });
    for cause in argosy_util::error::chain(error).skip(1) {
        text += &format!("\n  caused by: {cause}");
    }
    text.extend(hint.iter().map(|hint| format!("\n  hint: {hint}")));
    super::output::sanitize(&text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn no_quorum_error_suggests_local_flag() {
        let text = |problem: Problem| format_chain(&convert(503, &problem.to_json()));
        let problem = Problem::new(ProblemCode::NotConfirmed, "no leader");
        assert!(text(problem.clone().with_alternative("consistency=local")).contains("--local"));
        assert!(!text(problem).contains("--local"));
    }

    fn convert(status: u16, body: &serde_json::Value) -> CliError {
        CliError::from_response(status, body.to_string().as_bytes())
    }

    #[test]
    fn prints_failure_once_and_hint_last() {
        let exists = json!({ "code": "precondition-failed", "title": "Precondition failed",
            "detail": "d", "exists": true, "object": { "kind": "account", "name": "bob" } });
        for (error, expected) in [
            (
                convert(412, &exists),
                "error: account `bob` already exists\n  hint: choose another name, or change it with `argosy account set bob`",
            ),
            (convert(500, &json!({ "code": "internal", "detail": "d" })), "error: d"),
            (
                CliError::failed("a; b\n  e")
                    .with_hint("check c; use d")
                    .with_source("f g"),
                "error: a; b\n  e\n  caused by: f g\n  hint: check c; use d",
            ),
        ] {
            assert_eq!(format_chain(&error), expected);
        }
    }

    #[test]
    fn systemd_does_not_restart_removed_node() {
        let unit = include_str!("../../../packaging/deb/argosy.service");
        assert!(unit.contains(&format!("\nRestartPreventExitStatus={}\n", Exit::Removed as u8)));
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
            (
                500,
                json!({ "code": "internal", "detail": "d", "outcome": "unknown" }),
                Exit::Unknown,
            ),
            (503, json!({}), Exit::Unavailable),
            (504, json!({ "detail": "d" }), Exit::Unknown),
        ] {
            assert_eq!(convert(status, &problem).exit, exit, "{status} {problem}");
        }
    }
}

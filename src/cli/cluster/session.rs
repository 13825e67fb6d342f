//! `argosy session ...`: who is signed in, on which node.

use argosy_model::ids::SessionId;
use clap::Subcommand;
use http::Method;
use serde_json::Value;

use crate::cli::client::encoded;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::{self, Column};
use crate::cli::parse::{self, ValueError};
use crate::cli::resource::read;
use crate::cli::{Context, Run, limits};

const COLUMNS: &[Column] = &[
    ("ID", "id"),
    ("NODE", "node"),
    ("ACCOUNT", "account"),
    ("PROTOCOL", "protocol"),
    ("FROM", "peer"),
    ("SINCE", "started_at"),
    ("BYTES IN", "bytes_in"),
    ("BYTES OUT", "bytes_out"),
];

/// Commands on sessions.
#[derive(Debug, Subcommand)]
pub enum SessionCommand {
    /// List the sessions of all nodes (exit code 6 if a node does not answer)
    List {
        /// Only this account's
        #[arg(long, value_name = "NAME", value_parser = parse::name)]
        account: Option<String>,
        /// Only this service's
        #[arg(long, value_name = "NAME", value_parser = parse::name)]
        service: Option<String>,
        /// Only this protocol's: sftp, scp, exec (hash commands over SSH), ftp, ftps, http, https
        #[arg(long, value_name = "PROTOCOL")]
        protocol: Option<String>,
        /// Only on this node
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
    },
    /// Close a session, on whichever node it is; the account may sign in again
    Close {
        /// The session's id as `session list` shows it
        #[arg(value_parser = id)]
        id: String,
    },
}

/// What the pages of a list say together.
#[derive(Default)]
struct Pages {
    sessions: Vec<Value>,
    /// Nodes that did not answer for one of them: what is missing there stands on no later one.
    unreachable: Vec<Value>,
    last: Value,
}

impl Pages {
    fn take(&mut self, mut page: Value) {
        if let Value::Array(found) = page["sessions"].take() {
            self.sessions.extend(found);
        }
        if let Value::Array(silent) = page["unreachable"].take() {
            for node in silent {
                if self.unreachable.iter().all(|known| known["node"] != node["node"]) {
                    self.unreachable.push(node);
                }
            }
        }
        self.last = page;
    }

    /// As one page that has it all.
    fn whole(self) -> Value {
        let mut whole = self.last;
        whole["sessions"] = self.sessions.into();
        whole["unreachable"] = self.unreachable.into();
        whole
    }
}

fn id(text: &str) -> Result<String, ValueError> {
    text.parse::<SessionId>()
        .map(|id| id.to_string())
        .map_err(ValueError::invalid)
}

impl Run for SessionCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::List {
                account,
                service,
                protocol,
                node,
            } => {
                let asked = [
                    ("account", account),
                    ("service", service),
                    ("protocol", protocol),
                    ("node", node),
                ];
                let query = asked.into_iter().filter_map(|(name, value)| {
                    let value = value?;
                    Some(format!("{name}={}", encoded(&value)))
                });
                let mut pages = Pages::default();
                read::each_page(context, "/api/v1/sessions", query.collect(), limits::PAGE, |page| {
                    pages.take(page);
                    true
                })
                .await?;
                let answer = pages.whole();
                let sessions = answer["sessions"].as_array().map_or(&[][..], Vec::as_slice);
                output::rows(context.format, COLUMNS, sessions, &answer)?;
                let silent: Vec<_> = answer["unreachable"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .map(|node| {
                        let text = |field: &str| node[field].as_str().unwrap_or("?").to_owned();
                        format!("{} ({})", text("node"), text("reason"))
                    })
                    .collect();
                if silent.is_empty() {
                    return Ok(());
                }
                let message = format!("the sessions of these nodes are missing: {}", silent.join(", "));
                Err(CliError::new(Exit::Partly, message))
            }
            Self::Close { id } => {
                let path = format!("/api/v1/sessions/{id}/close");
                let answer = context.client.send(Method::POST, &path, &[], None).await?.body;
                let node = answer["node"].as_str().unwrap_or("?");
                output::told(context.format, &format!("session {id} on {node} is closed"), &answer)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_that_was_silent_at_one_page_is_told_though_it_answers_for_the_last() {
        let silent = |node: &str| json!({ "node": node, "reason": "connection refused" });
        let mut pages = Pages::default();
        pages.take(json!({ "sessions": [{ "id": "1" }], "unreachable": [silent("b")], "next": "1" }));
        pages.take(json!({ "sessions": [{ "id": "2" }], "unreachable": [silent("b"), silent("c")], "next": "2" }));
        pages.take(json!({ "sessions": [{ "id": "3" }], "unreachable": [], "count": 3, "next": null }));
        let expected = json!({ "sessions": [{ "id": "1" }, { "id": "2" }, { "id": "3" }],
            "unreachable": [silent("b"), silent("c")], "count": 3, "next": null });
        assert_eq!(pages.whole(), expected);
    }
}

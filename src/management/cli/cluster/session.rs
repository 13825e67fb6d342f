//! `argosy session ...`: lists and closes sessions on all nodes.

use argosy_api::options::UnreachableNode;
use argosy_api::usage::{CloseSession, ListSessions, Session, SessionFilter, SessionPage};
use argosy_model::ids::SessionId;
use clap::Subcommand;
use serde_json::json;

use crate::client::pages::Page;
use crate::error::{CliError, Exit};
use crate::output::{self, ColumnOf};
use crate::parse::{self, ValueError};
use crate::{Context, Run};

const COLUMNS: &[ColumnOf<Session>] = &[
    ("ID", |row| json!(row.id)),
    ("NODE", |row| json!(row.node)),
    ("ACCOUNT", |row| json!(row.account)),
    ("PROVIDER", |row| json!(row.provider)),
    ("PROTOCOL", |row| json!(row.protocol)),
    ("FROM", |row| match &row.gateway {
        Some(gateway) => json!(format!("{} via {gateway}", row.peer)),
        None => json!(row.peer),
    }),
    ("SINCE", |row| json!(row.started_at)),
    ("BYTES IN", |row| json!(row.bytes_in)),
    ("BYTES OUT", |row| json!(row.bytes_out)),
];

/// Subcommands of `argosy session`.
#[derive(Debug, Subcommand)]
pub enum SessionCommand {
    /// List the sessions on all nodes (exit code 6 if a node does not respond)
    List {
        /// Filter by partner
        #[arg(long, value_name = "NAME", value_parser = parse::name)]
        partner: Option<String>,
        /// Filter by account
        #[arg(long, value_name = "NAME", value_parser = parse::name)]
        account: Option<String>,
        /// Filter by identity provider
        #[arg(long, value_name = "NAME", value_parser = parse::name)]
        provider: Option<String>,
        /// Filter by service
        #[arg(long, value_name = "NAME", value_parser = parse::name)]
        service: Option<String>,
        /// Filter by protocol: sftp, scp, exec (hash commands over SSH), ftp, ftps, http, https
        #[arg(long, value_name = "PROTOCOL")]
        protocol: Option<String>,
        /// Filter by node
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
    },
    /// Close a session on any node; the account can log in again
    Close {
        /// Session ID, as shown by `session list`
        #[arg(value_parser = parse_session_id)]
        id: String,
    },
}

impl Page for SessionPage {
    fn next(&self) -> Option<String> {
        self.next.clone()
    }

    fn rows(&self) -> usize {
        self.sessions.len()
    }

    /// Keeps the nodes that were unreachable for any page. The sessions missing from that page do not appear later.
    fn append(&mut self, page: Self) {
        self.sessions.extend(page.sessions);
        for node in page.unreachable {
            if self.unreachable.iter().all(|known| known.node != node.node) {
                self.unreachable.push(node);
            }
        }
        self.count = page.count;
        self.next = page.next;
    }
}

fn parse_session_id(text: &str) -> Result<String, ValueError> {
    text.parse::<SessionId>()
        .map(|id| id.to_string())
        .map_err(ValueError::invalid)
}

impl Run for SessionCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::List {
                partner,
                account,
                provider,
                service,
                protocol,
                node,
            } => {
                let filter = SessionFilter {
                    partner,
                    account,
                    provider,
                    service,
                    protocol,
                    node,
                };

                let list = |page| ListSessions {
                    filter: filter.clone(),
                    page,
                };
                let list = context.client.list(list).await?;
                output::print_table(context.format, COLUMNS, &list.sessions, &json!(list))?;

                let describe = |node: &UnreachableNode| format!("{} ({})", node.node, node.reason);
                let unreachable: Vec<_> = list.unreachable.iter().map(describe).collect();
                if unreachable.is_empty() {
                    return Ok(());
                }
                let message = format!(
                    "the list is incomplete; these nodes did not respond: {}",
                    unreachable.join(", ")
                );
                Err(CliError::new(Exit::Partial, message))
            }
            Self::Close { id } => {
                let closed = context.call(CloseSession { id: id.clone() }).await?;
                context.print(&format!("session {id} on {} closed", closed.node), &closed.json)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_node_unreachable_for_any_page() {
        let session = |id: char| {
            json!({
                "id": id, "node": "a", "account": "alice", "service": "sftp", "protocol": "sftp", "peer": "",
                "started_at": "2027-01-31T12:00:00Z", "bytes_in": 0, "bytes_out": 0, "rate_in": 0, "rate_out": 0,
                "credential": "",
            })
        };
        let unreachable = |node: char| UnreachableNode {
            node: node.into(),
            reason: "connection refused".to_owned(),
        };
        let page = |ids: &str, nodes: &str, count, next: Option<&str>| SessionPage {
            sessions: serde_json::from_value(ids.chars().map(session).collect()).unwrap(),
            unreachable: nodes.chars().map(unreachable).collect(),
            count,
            next: next.map(str::to_owned),
        };
        let mut merged = page("1", "b", 1, Some("1"));
        merged.append(page("2", "bc", 2, Some("2")));
        merged.append(page("3", "", 3, None));
        assert_eq!(json!(merged), json!(page("123", "bc", 3, None)));
    }
}

//! `POST /api/v1/support-bundles`: a ZIP file for a bug report. Works without a quorum.
//!
//! Nothing is included unless a rule allows it: [`configuration`] has the rules for the objects, and [`fields`] those for
//! the other files. [`filter`] replaces text accordingly.

mod configuration;
mod fields;
mod filter;
#[cfg(test)]
mod tests;

use std::io::{self, Cursor};
use std::sync::Arc;
use std::time::Duration;

use argosy_api::doctor::RunDoctor;
use argosy_api::status::GetStatus;
use argosy_api::support::{CreateSupportBundle, MISSING_NODE_HEADER};
use argosy_api::{Operation, Problem, ProblemCode};
use argosy_events::Event;
use argosy_model::catalog::View;
use argosy_model::clock::UnixMillis;
use argosy_node::peers::{MemberResponse, PeerRoute};
use argosy_steps::archive::{NewEntry, write_archive};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use http::{HeaderMap, HeaderValue, header};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use self::filter::TextFilter;
use crate::request::dispatch::{Call, Route, raw_route};

/// Returns a member's part of a bundle.
pub const NODE_PART: PeerRoute<(), NodePart> = PeerRoute::new("support-bundle");
/// Time in which a member must send its part.
const NODE_PART_DEADLINE: Duration = Duration::from_secs(10);
const DEFLATE_LEVEL: u32 = 6;

/// A bundle is built in memory, so a node builds one at a time.
static BUILDING: Semaphore = Semaphore::const_new(1);

/// What one member contributes. The node that builds the bundle filters it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodePart {
    /// The version of Argosy.
    pub version: String,
    /// The operating system, its release and the architecture.
    pub system: String,
    /// The node configuration in effect. It must contain no secret.
    pub configuration: Value,
    /// The member's own view of Raft and of its readiness.
    pub state: Value,
    /// The metrics in the Prometheus text format.
    pub metrics: String,
    /// The latest log records, each a JSON object with `time`, `level`, `source`, `is_own`, `spans` and `fields`.
    pub log: Vec<String>,
}

/// The unfiltered content of a bundle.
struct Content {
    created_at: UnixMillis,
    view: Arc<View>,
    status: Value,
    findings: Value,
    members: Vec<MemberResponse<NodePart>>,
}

pub(super) fn routes() -> Vec<Route> {
    vec![raw_route(create)]
}

async fn create(call: Call, CreateSupportBundle { options }: CreateSupportBundle) -> Result<Response, Problem> {
    let response = build(&call, options.anonymize).boxed().await;
    call.node.journal.record(Event::SupportBundleRequested {
        request: call.caller.audit(&response),
        anonymized: options.anonymize,
    });
    response
}

async fn build(call: &Call, anonymize: bool) -> Result<Response, Problem> {
    let permit = BUILDING.acquire().await.map_err(Problem::internal)?;

    // Without a quorum, the role in this node's view counts, as it does for a local read.
    if let Err(problem) = call.confirm_role().await
        && problem.code != ProblemCode::NotConfirmed
    {
        return Err(problem);
    }

    let (status, findings, members) = tokio::join!(
        super::monitoring::status::of_cluster(call).boxed(),
        super::monitoring::doctor::report(call).boxed(),
        call.node.call_all(NODE_PART, &(), NODE_PART_DEADLINE)
    );

    let mut headers = HeaderMap::new();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/octet-stream"),
    );
    for missing in members.iter().filter(|response| response.result.is_err()) {
        let name = HeaderValue::from_bytes(missing.member.name.as_bytes()).map_err(Problem::internal)?;
        headers.append(MISSING_NODE_HEADER, name);
    }

    let content = Content {
        created_at: call.node.clock.now(),
        view: call.view(),
        status: json!(status),
        findings: json!(findings),
        members,
    };
    let archive = argosy_util::task::blocking(move || {
        let _permit = permit;
        pack(&content.files(anonymize), content.created_at)
    });
    let archive = archive.await.flatten().map_err(Problem::internal)?;

    Ok((headers, archive).into_response())
}

impl Content {
    /// Returns the path and the filtered text of each file.
    fn files(&self, anonymize: bool) -> Vec<(String, String)> {
        let mut filter = TextFilter::new(anonymize);
        for MemberResponse { id, member, .. } in &self.members {
            filter.add_name("node", &member.name);
            filter.identifier(&member.peer_address.to_string());
            filter.allow(&id.to_string());
        }

        // The configuration is first, because it determines which names the other files may contain.
        let objects = configuration::describe(&self.view, &mut filter);
        let mut files = vec![json_file("configuration.json", &objects)];

        let mut nodes = Vec::new();
        let mut missing = Vec::new();
        for MemberResponse { id, member, result } in &self.members {
            let name = filter.identifier(&member.name);
            match result {
                Ok(part) => {
                    files.extend(part.files(&format!("nodes/{name}"), &mut filter));
                    nodes.push(json!({ "id": id.0, "name": name, "version": part.version, "system": part.system }));
                }
                Err(error) => {
                    missing.push(json!({ "id": id.0, "name": name, "reason": filter.text(&error.to_string()) }))
                }
            }
        }

        let status = filter.response(&(GetStatus::declaration().response)(), &self.status, fields::status);
        files.push(json_file("status.json", &status));
        let findings = filter.response(&(RunDoctor::declaration().response)(), &self.findings, fields::doctor);
        files.push(json_file("doctor.json", &findings));

        let manifest = json!({
            "created_at": self.created_at,
            "anonymized": anonymize,
            "revision": self.view.revision,
            "nodes": nodes,
            "missing_nodes": missing,
        });
        files.push(json_file("manifest.json", &manifest));

        files
    }
}

impl NodePart {
    fn files(&self, folder: &str, filter: &mut TextFilter) -> [(String, String); 4] {
        let configuration = filter.object(&self.configuration, fields::node_configuration);
        let state = filter.object(&self.state, fields::node_state);
        let log: String = self.log.iter().map(|record| filter.log_record(record)).collect();
        [
            json_file(&format!("{folder}/configuration.json"), &configuration),
            json_file(&format!("{folder}/state.json"), &state),
            (format!("{folder}/metrics.txt"), filter.metrics(&self.metrics)),
            (format!("{folder}/log.txt"), log),
        ]
    }
}

fn json_file(path: &str, value: &Value) -> (String, String) {
    (path.to_owned(), format!("{value:#}\n"))
}

fn pack(files: &[(String, String)], created_at: UnixMillis) -> io::Result<Vec<u8>> {
    let mut entries = Vec::new();
    for (path, text) in files {
        let entry = NewEntry {
            name: path.as_bytes(),
            size: text.len() as u64,
            modified: created_at.to_timestamp(),
            level: DEFLATE_LEVEL,
        };
        entries.push(io::Result::Ok((entry, text.as_bytes())));
    }
    let mut archive = Cursor::new(Vec::new());
    write_archive(entries, &mut archive, None)?;
    Ok(archive.into_inner())
}

//! `/api/v1/audit`: shows how far the journals are replicated, verifies their copies on all nodes, and exports them.
//!
//! All files, including this node's, are read through the peer routes in [`argosy_audit::inventory`].

use std::collections::BTreeMap;
use std::io;
use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use argosy_api::audit::{AuditStatus, CopyStatus, ExportAudit, GetAuditStatus, JournalStatus, VerifyAudit};
use argosy_api::{Operation, Problem};
use argosy_audit::inventory;
use argosy_audit::inventory::{INVENTORY_ROUTE, Inventory, READ_ROUTE, ReadRequest, WAIT_ROUTE};
use argosy_cluster::NodeId;
use argosy_events::verify::files::ChunkReader;
use argosy_events::verify::{JournalCopy, Report};
use argosy_events::{AuditWarning, Event, JournalId, party};
use argosy_model::catalog::tables::checkpoints::CommittedJournals;
use argosy_node::peers::MemberResponse;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::header;

use crate::request::dispatch::{Call, Route, raw_route, route};
use crate::{AdminApi, limits};

const EXPORT_MEDIA_TYPE: &str = "application/octet-stream";
/// Timeout for reading one chunk of a file.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval at which a line feed is sent while a verification runs.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Time that the removal of a node waits for it to report the end of its journal.
const COLLECT_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) fn routes() -> Vec<Route> {
    vec![route(status), raw_route(verify), raw_route(export)]
}

/// Gives this node a moment to receive the last records of `node`, which is about to be removed.
pub(crate) async fn collect_journal(api: &AdminApi, node: NodeId) {
    if let Ok(inventory) = inventory_of(api, node, false, COLLECT_TIMEOUT).await {
        let this = api.node.id();
        let request = inventory.wait_request();
        let _ = api.node.call(this, WAIT_ROUTE, &request, limits::PEER_DEADLINE).await;
    }
}

async fn inventory_of(api: &AdminApi, node: NodeId, with_files: bool, timeout: Duration) -> io::Result<Inventory> {
    let response = api.node.call(node, INVENTORY_ROUTE, &with_files, timeout).await;
    response.map_err(io::Error::other)
}

/// The inventories of the members that responded.
struct Inventories {
    nodes: Vec<(NodeId, String, Inventory)>,
    /// A message for each member that did not respond.
    unreachable: Vec<String>,
}

impl Inventories {
    async fn collect(api: &AdminApi, with_files: bool) -> Self {
        let mut nodes = Vec::new();
        let mut unreachable = Vec::new();
        for MemberResponse { id, member, result } in api
            .node
            .call_all(INVENTORY_ROUTE, &with_files, limits::PEER_DEADLINE)
            .await
        {
            match result {
                Ok(inventory) => nodes.push((id, member.name, inventory)),
                Err(error) => unreachable.push(format!("{} is unreachable: {error}", member.name)),
            }
        }
        Self { nodes, unreachable }
    }

    /// Returns every journal that has not expired entirely, with the highest sequence number known of it.
    fn ends(&self, committed: &CommittedJournals) -> BTreeMap<JournalId, u64> {
        let checkpoints = committed.0.iter();
        let checkpoints =
            checkpoints.filter_map(|(id, state)| Some((id.parse().ok()?, state.checkpoints.last()?.sequence)));
        let mut ends: BTreeMap<JournalId, u64> = checkpoints.collect();
        for (id, copy) in self.nodes.iter().flat_map(|(.., inventory)| &inventory.copies) {
            let end = ends.entry(id.clone()).or_default();
            *end = copy.head.sequence.max(*end);
        }
        ends
    }
}

async fn status(call: Call, _: GetAuditStatus) -> Result<AuditStatus, Problem> {
    let committed = call.node.view().operational.journals.clone();
    let inventories = Inventories::collect(&call, false).await;

    let describe = |(id, last): (JournalId, u64)| {
        let copies = inventories.nodes.iter().map(|(_, node, inventory)| {
            let copy = inventory.copies.get(&id).cloned().unwrap_or_default();
            CopyStatus {
                node: node.clone(),
                first: copy.first,
                last: copy.head.sequence,
                bytes: copy.bytes,
            }
        });

        let writer = inventories.nodes.iter().find(|(.., inventory)| inventory.local == id);
        let state = committed.get(&id);
        JournalStatus {
            id: id.to_string(),
            writer: writer.map(|(_, node, _)| node.clone()),
            last,
            expired: state.expired,
            checkpoint: state.checkpoints.last().map(|checkpoint| checkpoint.sequence),
            copies: copies.collect(),
        }
    };

    let journals = inventories.ends(&committed).into_iter().map(describe).collect();

    let mut problems = inventories.unreachable;
    for (_, node, inventory) in &inventories.nodes {
        problems.extend(inventory.problems.iter().map(|problem| format!("{node}: {problem}")));
    }

    Ok(AuditStatus { journals, problems })
}

async fn verify(Call { api, caller, .. }: Call, VerifyAudit { query }: VerifyAudit) -> Result<Response, Problem> {
    let journal = query.journal.as_deref().map(str::parse::<JournalId>);
    let journal = journal.transpose().map_err(Problem::malformed)?;
    api.node.journal.record(Event::AuditRead {
        request: caller.audit(&Ok::<_, Problem>(())),
        operation: "verify",
        query: journal.as_ref().map(|id| format!("journal={id}")).unwrap_or_default(),
    });
    let work = party::scope(caller.party(), verify_cluster(api, journal));
    let chunks = stream::unfold(Some(Box::pin(work)), |work| async {
        let mut work = work?;
        Some(match tokio::time::timeout(HEARTBEAT_INTERVAL, &mut work).await {
            Ok(report) => (
                report.and_then(|report| Ok(VerifyAudit::encode_response(&report)?.into_bytes())),
                None,
            ),
            Err(_) => (Ok(b"\n".to_vec()), Some(work)),
        })
    });
    Ok(([(header::CONTENT_TYPE, "application/json")], Body::from_stream(chunks)).into_response())
}

/// Verifies the copies on all reachable members. Dropping the future ends the verification.
async fn verify_cluster(api: Arc<AdminApi>, only: Option<JournalId>) -> io::Result<Report> {
    let _permit = api.verification_permits.acquire().await;
    // What is expected of the journals is determined before their files are listed, and what has expired afterwards.
    let committed = api.node.view().operational.journals.clone();
    let mut ends = Inventories::collect(&api, false).await.ends(&committed);
    ends.retain(|id, _| only.as_ref().is_none_or(|only| id == only));
    let Inventories { nodes, unreachable } = Inventories::collect(&api, true).await;
    let is_complete = unreachable.is_empty();
    let mut report = Report {
        unchecked: unreachable,
        ..Report::default()
    };
    if let Err(error) = api.node.linearize(limits::READ_DEADLINE).await {
        let reason = format!("this node may lack recent checkpoints and expiries: {}", error.reason);
        report.unchecked.push(reason);
    }
    let expired = api.node.view().operational.journals.clone();

    let alive = Arc::new(());
    let is_whole_log = only.is_none();
    let is_alive = Arc::downgrade(&alive);
    let runtime = tokio::runtime::Handle::current();
    let reader = api.clone();
    let read = move |node, request| {
        is_alive.upgrade().ok_or(io::ErrorKind::ConnectionAborted)?;
        runtime.block_on(read_chunk(&reader, node, request)).map(Cursor::new)
    };
    let work = move || {
        for (id, end) in ends {
            let expired = expired.get(&id).expired;
            let longest = nodes.iter().max_by_key(|(.., inventory)| inventory.end(&id));
            let mut copies = Vec::new();
            for (node, name, inventory) in &nodes {
                // Any other replica may be behind.
                let is_longest = longest.is_some_and(|(longest, ..)| longest == node);
                let must_be_whole = inventory.local == id || is_complete && is_longest;
                let copy = inventory.copies.get(&id);
                let Some(copy) = copy.cloned().or(must_be_whole.then(Default::default)) else {
                    continue;
                };
                let node = *node;
                let read = read.clone();
                let chunks = inventory::read_requests(id.clone(), copy.files).map(move |request| read(node, request));
                copies.push(JournalCopy {
                    location: name.clone(),
                    contents: Box::new(ChunkReader::new(chunks)),
                    expired,
                    end: copy.head.sequence.max(if must_be_whole { end } else { 0 }),
                });
            }
            report.verify(&id, copies, &argosy_events::verify::heads(&committed.get(&id)));
        }
        report
    };
    let report = argosy_util::task::blocking(work).await?;
    drop(alive);
    let findings = report.finding_count();
    if findings > 0 {
        api.node.journal.record(Event::AuditVerificationFailed { findings });
        let text = "the last verification failed; run `argosy events verify`".to_owned();
        api.node
            .journal
            .set_warning(AuditWarning::VerificationFailed, Some(text));
    } else if is_whole_log && report.unchecked.is_empty() {
        api.node.journal.set_warning(AuditWarning::VerificationFailed, None);
        api.node.journal.set_warning(AuditWarning::FileAltered, None);
    }
    Ok(report)
}

async fn read_chunk(api: &AdminApi, node: NodeId, request: ReadRequest) -> io::Result<Bytes> {
    let response = api.node.call(node, READ_ROUTE, &request, READ_TIMEOUT).await;
    response.map_err(io::Error::other)
}

async fn export(Call { api, caller, .. }: Call, _: ExportAudit) -> Result<Response, Problem> {
    let internal = |error: io::Error| Problem::internal(format!("cannot list the journals: {error}"));
    let committed = api.node.view().operational.journals.clone();
    let inventory = inventory_of(&api, api.node.id(), true, READ_TIMEOUT).await;
    let inventory = inventory.map_err(internal);

    api.node.journal.record(Event::AuditRead {
        request: caller.audit(&inventory),
        operation: "export",
        query: String::new(),
    });

    let manifest = inventory?.manifest(&api.node.name, api.node.clock.now(), &committed);
    let mut first_line = serde_json::to_vec(&manifest).map_err(|error| internal(error.into()))?;
    first_line.push(b'\n');

    let journals = stream::iter(manifest.journals);
    let requests = journals.flat_map(|(id, entry)| stream::iter(inventory::read_requests(id, entry.files)));
    let files = requests.then(move |request| {
        let api = api.clone();
        async move {
            let chunk = read_chunk(&api, api.node.id(), request).await;
            chunk.inspect_err(|error| tracing::warn!(%error, "failed to export the audit log"))
        }
    });

    let body = Body::from_stream(stream::iter([Ok(Bytes::from(first_line))]).chain(files));
    Ok(([(header::CONTENT_TYPE, EXPORT_MEDIA_TYPE)], body).into_response())
}

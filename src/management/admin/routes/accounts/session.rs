//! `/api/v1/sessions` and `/api/v1/traffic`: the active sessions on all nodes, and their traffic in the last hour.

use std::collections::BTreeMap;

use argosy_api::options::UnreachableNode;
use argosy_api::usage::{
    CloseSession, ClosedSession, GetTraffic, ListSessions, Session, SessionPage, Traffic, TrafficMinute,
};
use argosy_api::{Problem, ProblemCode};
use argosy_events::{Allowance, Event};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::SessionId;

use crate::limits;
use crate::peers::{CLOSE_SESSION, ListSessionsRequest, SESSIONS, TRAFFIC};
use crate::request::dispatch::{Call, Route, route};
use crate::request::options::{cut_page, page_size};
use crate::security::budgets;
use crate::traffic::{MINUTE_MILLIS, MINUTES, Minute};

pub(super) fn routes() -> Vec<Route> {
    vec![route(list_sessions), route(close), route(traffic)]
}

async fn list_sessions(call: Call, ListSessions { filter, mut page }: ListSessions) -> Result<SessionPage, Problem> {
    let limit = page_size(&page);
    // One more shows whether there is a next page.
    page.limit = Some(limit + 1);
    let request = ListSessionsRequest {
        filter,
        page,
        tenants: call.caller.tenants().cloned(),
    };

    let mut all = SessionPage::default();
    for response in call.node.call_all(SESSIONS, &request, limits::PEER_DEADLINE).await {
        let node = response.member.name;
        all.count += response.result.as_ref().map_or(0, |page| page.count);
        match response.result.map_err(|error| error.to_string()) {
            _ if request.filter.node.as_ref().is_some_and(|selected| *selected != node) => {}
            Ok(page) => all.sessions.extend(page.sessions.into_iter().map(|session| Session {
                node: node.clone(),
                ..session
            })),
            Err(reason) => all.unreachable.push(UnreachableNode { node, reason }),
        }
    }

    all.sessions.sort_by(|left, right| left.id.cmp(&right.id));
    all.next = cut_page(&mut all.sessions, limit).map(|last| last.id.clone());
    Ok(all)
}

/// Counts the sessions that the caller may see, by the name of each node that responds.
pub(crate) async fn count_by_node(call: &Call) -> BTreeMap<String, usize> {
    let mut request = ListSessionsRequest {
        tenants: call.caller.tenants().cloned(),
        ..ListSessionsRequest::default()
    };
    request.page.limit = Some(1);
    let responses = call.node.call_all(SESSIONS, &request, limits::PEER_DEADLINE).await;
    responses
        .into_iter()
        .filter_map(|response| Some((response.member.name, response.result.ok()?.count)))
        .collect()
}

async fn close(call: Call, CloseSession { id }: CloseSession) -> Result<ClosedSession, Problem> {
    let session: SessionId = id.parse().map_err(Problem::malformed)?;
    let node = close_on_any_node(&call, session).await;
    if node.is_err() {
        // Unlike a success, a failure can be repeated.
        budgets::check_audit(&call, call.caller.party().as_ref(), Allowance::Reserve)?;
    }
    call.node.journal.record(Event::SessionCloseRequested {
        request: call.caller.audit(&node),
        session,
        target: node.as_ref().ok().cloned(),
    });
    Ok(ClosedSession {
        closed: session.to_string(),
        node: node?,
    })
}

/// Sends the close request to every node, and returns the name of the node that had the session.
async fn close_on_any_node(call: &Call, id: SessionId) -> Result<String, Problem> {
    call.confirm_role().await?;

    let mut unreachable = Vec::new();
    for response in call
        .node
        .call_all(
            CLOSE_SESSION,
            &(id, call.caller.tenants().cloned()),
            limits::PEER_DEADLINE,
        )
        .await
    {
        let node = response.member.name;
        match response.result.map_err(|error| error.to_string()) {
            Ok(true) => return Ok(node),
            Ok(false) => {}
            Err(reason) => unreachable.push(UnreachableNode { node, reason }),
        }
    }

    if unreachable.is_empty() {
        return Err(Problem::new(ProblemCode::NotFound, format!("no node has session {id}")));
    }

    let detail = format!("no reachable node has session {id}, but some nodes are unreachable");
    Err(Problem::failed(detail).with_unreachable(unreachable))
}

async fn traffic(call: Call, _: GetTraffic) -> Result<Traffic, Problem> {
    let mut nodes = Vec::new();
    let mut unreachable = Vec::new();
    for response in call.node.call_all(TRAFFIC, &(), limits::PEER_DEADLINE).await {
        match response.result {
            Ok(minutes) => nodes.push(minutes),
            Err(_) => unreachable.push(response.member.name),
        }
    }

    let current = call.node.clock.now().0.div_euclid(MINUTE_MILLIS);
    let minutes = (current + 1 - MINUTES..=current).map(|number| {
        let Minute {
            mut traffic,
            mut sessions,
        } = Minute::default();
        for minute in nodes.iter().filter_map(|minutes| minutes.get(&number)) {
            traffic.add(minute.traffic);
            sessions += minute.sessions;
        }

        TrafficMinute {
            start: UnixMillis(number * MINUTE_MILLIS),
            bytes_in: traffic.bytes_in,
            bytes_out: traffic.bytes_out,
            sessions,
            failed_logins: traffic.failed_logins,
            failed_files: traffic.failed_files,
        }
    });

    let minutes = minutes.collect();
    Ok(Traffic { minutes, unreachable })
}

//! The routes of event handlers beyond those of every kind: their status, test deliveries and dead letters.

use argosy_api::handlers::{
    DeadLetter, DeadLetters, DiscardDeadLetters, HandlerError, HandlerNode, HandlerProgress, HandlerState,
    HandlerStatus, HandlerStatuses, HandlerTest, LetterSelection, ListDeadLetters, ListHandlerStatus, RetryDeadLetters,
    TestHandler,
};
use argosy_api::options::Count;
use argosy_api::{Problem, ProblemCode};
use argosy_automation::actions::unsealer;
use argosy_automation::engine::{Engine, HANDLERS, NodeReport};
use argosy_events::Event;
use argosy_model::catalog::tables::handler_cursors::HandlerOp;
use argosy_model::catalog::{EventHandler, Kind, Object, OperationalOp, View};
use argosy_model::health::Finding;
use argosy_model::ids::Name;
use argosy_model::units::TimeSpan;
use argosy_node::peers::MemberResponse;
use argosy_util::text::truncate;
use serde_json::json;

use crate::changes::propose;
use crate::request::dispatch::{Call, Route, route};
use crate::request::options::{current_view, find, read_view};
use crate::{AdminApi, limits};

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(status),
        route(test),
        route(list),
        route(|call, RetryDeadLetters { name, selection }| change(call, name, selection, HandlerOp::Retry)),
        route(|call, DiscardDeadLetters { name, selection }| change(call, name, selection, HandlerOp::Discard)),
    ]
}

/// Returns one line for each handler that is failing or has dead letters.
pub(crate) async fn warnings(api: &AdminApi) -> Vec<Finding> {
    let mut warnings = Vec::new();
    for handler in statuses(api, &api.node.view()).await {
        let name = &handler.name;
        let mut warn = |message| warnings.push(Finding::about(Kind::EventHandler, name, message));
        if let Some(failing) = handler
            .nodes
            .into_iter()
            .find(|node| node.state == HandlerState::Failing)
        {
            let error = failing
                .progress
                .and_then(|progress| progress.last_error)
                .unwrap_or_default();
            warn(format!("event handler {name} is failing on {}: {error}", failing.node));
        }
        if handler.dead_letters != 0 {
            warn(format!(
                "event handler {name} has dead letters; run `argosy event-handler dead-letter list {name}`"
            ));
        }
    }
    warnings
}

async fn status(call: Call, _: ListHandlerStatus) -> Result<HandlerStatuses, Problem> {
    let handlers = statuses(&call, &call.view()).await;
    Ok(HandlerStatuses { handlers })
}

async fn statuses(api: &AdminApi, view: &View) -> Vec<HandlerStatus> {
    if view.event_handlers.is_empty() {
        return Vec::new();
    }
    let responses = api.node.call_all(HANDLERS, &(), limits::PEER_DEADLINE).await;
    view.event_handlers
        .values()
        .map(|handler| summarize(view, handler, &responses))
        .collect()
}

fn summarize(view: &View, handler: &Object<EventHandler>, responses: &[MemberResponse<NodeReport>]) -> HandlerStatus {
    let state = |is_failing| match view.operational.pause {
        _ if !handler.spec.enabled => HandlerState::Disabled,
        Some(_) => HandlerState::Paused,
        None if is_failing => HandlerState::Failing,
        None => HandlerState::Running,
    };

    let mut nodes = Vec::new();
    let mut errors = Vec::new();
    for MemberResponse { member, result, .. } in responses {
        let report = result
            .as_ref()
            .ok()
            .map(|node| node.handlers.get(&handler.name).cloned().unwrap_or_default());
        let failure = report.as_ref().and_then(|report| report.last_error.clone());
        errors.extend(failure.map(|failure| HandlerError {
            node: member.name.clone(),
            at: failure.at,
            message: failure.message,
        }));

        let is_failing = report.as_ref().map(|report| report.failing_since.is_some());
        nodes.push(HandlerNode {
            node: member.name.clone(),
            state: is_failing.map_or(HandlerState::Unreachable, state),
            progress: report.map(|report| HandlerProgress {
                backlog: report.backlog,
                lag: TimeSpan::secs(report.lag_seconds),
                delivered: report.delivered,
                expired: report.expired,
                failing_since: report.failing_since,
                last_error: report.last_error.map(|failure| failure.message),
            }),
        });
    }

    let reports = || nodes.iter().filter_map(|node| node.progress.as_ref());
    HandlerStatus {
        name: handler.name.clone(),
        state: state(reports().any(|report| report.failing_since.is_some())),
        backlog: reports().map(|report| report.backlog).sum(),
        lag: reports().map(|report| report.lag).max().unwrap_or_default(),
        dead_letters: view.operational.handlers.dead_letters(&handler.name).len(),
        last_error: errors.into_iter().max_by_key(|error| error.at),
        nodes,
    }
}

fn engine(api: &AdminApi) -> Result<&Engine, Problem> {
    let engine = api.handlers.as_deref();
    engine.ok_or_else(|| Problem::new(ProblemCode::Unavailable, "this node runs no event handlers"))
}

async fn test(call: Call, TestHandler { name }: TestHandler) -> Result<HandlerTest, Problem> {
    call.confirm_role().await?;
    let view = current_view(&call).await?;
    let handler = find(&view.event_handlers, &name)?;
    let (sample, result) = engine(&call)?.test(&handler, view, unsealer(call.node.clone())).await;
    let result = result.map_err(Problem::failed);
    call.node.journal.record_for(
        Some(handler.id),
        Event::HandlerTested {
            request: call.caller.audit(&result),
            handler: name,
        },
    );
    Ok(HandlerTest {
        node: call.node.name.clone(),
        delivered: result.is_ok(),
        error: result.err().map(|problem| problem.detail),
        event: json!(sample.to_json()),
    })
}

async fn list(call: Call, ListDeadLetters { name, read }: ListDeadLetters) -> Result<DeadLetters, Problem> {
    let view = read_view(&call, &read).await?;
    find(&view.event_handlers, &name)?;

    let mut dead_letters = Vec::new();
    for (id, letter) in Vec::from_iter(view.operational.handlers.dead_letters(&name)) {
        let event = engine(&call)?.find_event(&id).await;
        let event = event.map_err(|error| Problem::internal(format!("failed to read event {id}: {error}")))?;
        let tenants = call.tenant_ids();
        let event = event.filter(|record| record.fields().is_ok_and(|fields| fields.is_in(tenants.as_ref())));

        // The handler may have had no tenant at the time, and an error can quote its event.
        let error = if event.is_none() && tenants.is_some() {
            "the event has expired or is outside your tenants".to_owned()
        } else {
            letter.error
        };

        dead_letters.push(DeadLetter {
            id,
            failed_at: letter.failed_at,
            error,
            retry: letter.retry,
            event: event.map(|record| json!(record.to_json())),
        });
    }

    dead_letters.sort_by_key(|letter| letter.failed_at);

    call.node.journal.record(Event::AuditRead {
        request: call.caller.audit(&Ok(())),
        operation: "dead-letters",
        query: format!("handler={name}"),
    });
    Ok(DeadLetters { dead_letters })
}

async fn change(
    call: Call,
    handler: Name,
    selection: LetterSelection,
    operation: fn(Vec<String>) -> HandlerOp,
) -> Result<Count, Problem> {
    let LetterSelection { mut ids, all } = selection;
    if all != ids.is_empty() {
        return Err(Problem::invalid(
            "",
            "must have either `ids`, a list of event IDs, or `all` with the value true",
        ));
    }

    let view = current_view(&call).await?;
    find(&view.event_handlers, &handler)?;
    let letters = view.operational.handlers.dead_letters(&handler);

    // A full list omits dead letters, so any event that the handler has passed can be retried.
    let is_retry = matches!(operation(Vec::new()), HandlerOp::Retry(_));
    let was_passed = |id: &str| {
        let (journal, sequence) = id.rsplit_once('-')?;
        let cursor = view
            .operational
            .handlers
            .positions
            .get(&handler)?
            .cursors
            .get(journal)?;
        sequence
            .parse::<u64>()
            .ok()
            .filter(|number| number <= cursor && number.to_string() == sequence)
    };

    if let Some(unknown) = ids
        .iter()
        .find(|id| !(letters.contains_key(*id) || is_retry && was_passed(id).is_some()))
    {
        let unknown: String = truncate(unknown, 100);
        let detail = format!("event-handler `{handler}` has no dead letter `{unknown}`; nothing was changed");
        return Err(Problem::new(ProblemCode::NotFound, detail));
    }

    if all {
        ids = letters.keys().cloned().collect();
    }
    ids.sort();
    ids.dedup();

    let count = ids.len() as u64;
    let change = operation(ids);
    propose::commit_operations(&call, &call.caller, vec![OperationalOp::Handler { handler, change }]).await?;
    Ok(Count { count })
}

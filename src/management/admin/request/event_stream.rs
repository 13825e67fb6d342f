//! Responses that stream server-sent events.

use std::fmt::Display;

use argosy_api::Problem;
use argosy_model::catalog::actor_rights;
use argosy_model::catalog::{Actor, AdminRole, Rights};
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{HeaderValue, header};
use tokio::sync::mpsc;

use crate::connection::ShutdownSignal;
use crate::security::authn::Caller;
use crate::security::session;
use crate::{AdminApi, limits};

/// Returns a response, the sender of its frames, and a slot that is reserved for the last frame.
pub(crate) fn open() -> Result<(Response, mpsc::Sender<Bytes>, mpsc::OwnedPermit<Bytes>), Problem> {
    let (frames, receiver) = mpsc::channel(limits::MAX_STREAM_FRAMES);
    let end_slot = frames.clone().try_reserve_owned();
    let end_slot = end_slot.map_err(|_| Problem::internal("failed to start the stream"))?;
    let body = futures_util::stream::unfold(receiver, async |mut receiver| {
        let frame: Bytes = receiver.recv().await?;
        Some((Ok::<_, std::convert::Infallible>(frame), receiver))
    });
    let content_type = [(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"))];
    Ok((
        (content_type, Body::from_stream(body)).into_response(),
        frames,
        end_slot,
    ))
}

/// Resolves when the node shuts down. A dropped sender is not a shutdown signal.
pub(crate) async fn shutdown(signal: Option<ShutdownSignal>) {
    if let Some(ShutdownSignal(mut stop)) = signal
        && stop.wait_for(|stop| *stop).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// Returns the reason if `caller` has been banned or no longer has the role `required`.
pub(crate) async fn denial(api: &AdminApi, caller: &Caller, required: AdminRole) -> Option<String> {
    let mut actor = caller.actor.clone();
    if let Actor::Session(session) = &mut actor
        && let Err(error) = session::recheck(api, session).await
    {
        return Some(error.to_string());
    }
    api.ban_reason(caller.origin)
        .or_else(|| match actor_rights(&api.node.view(), &actor, api.node.clock.now()) {
            Ok(rights) if rights.tenants != caller.rights.tenants => {
                Some("the administrator's tenants have changed".to_owned())
            }
            Ok(Rights { role, .. }) => {
                (role < required).then(|| format!("the role {} is not allowed to read this", role.as_str()))
            }
            Err(denial) => Some(denial.to_string()),
        })
}

/// Formats a server-sent event (HTML standard, section 9.2). `data` must be a single line.
pub(crate) fn format_event(name: &str, id: Option<impl Display>, data: &impl Display) -> String {
    let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    format!("event: {name}\n{id}data: {data}\n\n")
}

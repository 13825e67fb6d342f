//! Follows the events of all nodes, and moves to another server if one fails or is cut off from the others.

use std::time::Instant;

use argosy_api::Operation;
use argosy_api::audit::{EventFilter, FollowEvents, FollowStatus};
use serde::Deserialize;
use serde_json::Value;

use super::warn_about_missing;
use crate::client::event_stream::{self, Cursor};
use crate::client::{Client, unexpected_response};
use crate::error::CliError;
use crate::limits::{FIRST_SWITCH_DELAY, MAX_SWITCH_DELAY};

/// Passes each event after `cursor` to `write` once, and `None` when a stream starts or is idle. Ends when `write`
/// returns false. Cancel safe.
pub async fn follow(
    client: &Client,
    mut filter: EventFilter,
    cursor: &mut Cursor,
    mut write: impl FnMut(Option<&Value>) -> Result<bool, CliError>,
    warn: impl Fn(&str),
) -> Result<(), CliError> {
    // A duration before now would skip the events that have accumulated since the last run.
    if cursor.is_set() {
        filter.since = None;
    }

    let request = |resume| {
        FollowEvents {
            filter: filter.clone(),
            resume,
        }
        .to_request()
    };

    let mut warned = Vec::new();
    let mut attempts = 1;
    loop {
        let mut complete_at = Instant::now();
        let mut switches = false;
        let on_event = |name: &str, data: &Value| {
            if name == "record" {
                return write(Some(data));
            }

            let status = FollowStatus::deserialize(data).map_err(unexpected_response)?;
            warn_about_missing(&status.missing, &mut warned, &warn);
            if status.expired > 0 {
                warn(&format!(
                    "up to {} events are lost, because they expired before they were read",
                    status.expired
                ));
            }

            if status.missing.is_empty() {
                complete_at = Instant::now();
                attempts = 1;
            }
            // Either this node is cut off, or another one is down and no server has its events.
            let delay = argosy_util::backoff::delay(FIRST_SWITCH_DELAY, MAX_SWITCH_DELAY, attempts);
            switches = client.has_fallback() && complete_at.elapsed() >= delay;
            Ok(write(None)? && !switches)
        };

        let on_interrupt = |reason: &str, _: &str| warn(&format!("stream interrupted ({reason}); resuming"));
        event_stream::read(client, request, cursor, on_event, on_interrupt).await?;
        if !switches {
            return Ok(());
        }
        attempts += 1;
    }
}

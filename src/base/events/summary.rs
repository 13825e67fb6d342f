//! Describes an event in one line, for the CLI and the console. Clients choose the names in events, so every function
//! removes control characters.

use std::net::SocketAddr;

use argosy_model::catalog::ObjectKey;
use argosy_util::text::sanitize;
use serde::Deserialize;
use serde_json::Value;

use crate::{ChangeStep, EventType};

/// Length at which [`details`] is cut off, in characters.
const MAX_DETAILS_WIDTH: usize = 300;
/// The fields that [`details`] omits.
const NOT_IN_DETAILS: &str = "id time local_time node number event severity outcome reason_code reason account actor \
    groups peer session service prev_hash hash tracking_id sender destinations members pending reminder reminders \
    receipt mic tenant_id partner_id related_partners account_id object_id sender_id";

/// Returns a value as one line without control characters.
pub fn plain(value: &Value) -> String {
    let text = match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    sanitize(&text).replace('\n', "\u{FFFD}")
}

/// Returns the administrator or account that caused `event`, or an empty string.
pub fn user(event: &Value) -> String {
    plain(event.get("actor").unwrap_or(&event["account"]))
}

/// Returns the client's IP address, or an empty string.
pub fn address(event: &Value) -> String {
    let peer = event["peer"].as_str().and_then(|peer| peer.parse::<SocketAddr>().ok());
    peer.map(|peer| peer.ip().to_canonical().to_string())
        .unwrap_or_default()
}

/// Returns the fields of `event` that are not among the space-separated `names`.
fn other_fields<'a>(event: &'a Value, names: &'a str) -> impl Iterator<Item = (&'a String, &'a Value)> {
    let fields = event.as_object().into_iter().flatten();
    fields.filter(move |(name, value)| !value.is_null() && names.split(' ').all(|known| known != name.as_str()))
}

/// Describes what `event` is about, without its type, time, user and address.
pub fn details(event: &Value) -> String {
    let mut parts = Vec::new();
    let pair = |(name, value): (&String, &Value)| format!("{}={}", sanitize(name), plain(value));

    if event["path"].is_string() && event["account"].is_string() && event["transfer"].is_null() {
        parts.push(plain(&event["path"]));
        parts.extend(
            event["target"]
                .is_string()
                .then(|| format!("-> {}", plain(&event["target"]))),
        );
        let size = event["size"]
            .as_u64()
            .or(event["bytes"].as_u64().filter(|bytes| *bytes > 0));
        parts.extend(size.map(|size| format!("{size} bytes")));
    } else if event["transfer"].is_string() && event["storage"].is_string() && event["path"].is_string() {
        let file = |storage: &str, path: &str| format!("{}:{}", plain(&event[storage]), plain(&event[path]));
        parts.push(format!("{}: {}", plain(&event["transfer"]), file("storage", "path")));
        parts.extend(
            event["target"]
                .is_string()
                .then(|| format!("-> {}", file("target_storage", "target"))),
        );
        parts.extend(event["size"].as_u64().map(|size| format!("{size} bytes")));
        let shown =
            format!("{NOT_IN_DETAILS} transfer storage path target_storage target size sha256 destination partial");
        parts.extend(other_fields(event, &shown).map(pair));
    } else if event["event"] == EventType::TransferStep.name() {
        let [transfer, storage, path, step, detail] =
            ["transfer", "storage", "storage_path", "step", "detail"].map(|field| plain(&event[field]));
        parts.push(format!("{transfer}: {storage}:{path} {step}"));
        parts.extend((!detail.is_empty()).then_some(detail));
    } else if event["event"] == EventType::CatalogChanged.name() {
        parts.push(format!(
            "revision {}: {}",
            plain(&event["revision"]),
            changed_objects(event)
        ));
        parts.extend(event["requested_by"].as_str().map(|name| format!("for {name}")));
    } else {
        parts.extend(other_fields(event, NOT_IN_DETAILS).map(pair));
    }

    parts.extend(
        event["reason"]
            .is_string()
            .then(|| format!("({})", plain(&event["reason"]))),
    );

    let text = parts.join(" ");
    match text.char_indices().nth(MAX_DETAILS_WIDTH) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

/// Returns [`describe_steps`] for a `catalog-changed` event as JSON.
pub fn changed_objects(event: &Value) -> String {
    let steps = Vec::<ChangeStep>::deserialize(&event["objects"]).unwrap_or_default();
    describe_steps(&steps, event["changes"].as_array().map_or(&[], Vec::as_slice))
}

/// Lists the steps of a `catalog-changed` event, each with the names of the fields that it has in `changes`.
pub fn describe_steps(steps: &[ChangeStep], changes: &[Value]) -> String {
    fn items(list: &Value) -> impl Iterator<Item = &Value> {
        list.as_array().into_iter().flatten()
    }
    let describe = |step: &ChangeStep| {
        let object = plain(&step.to_string().into());
        let changes = changes
            .iter()
            .filter(|change| ObjectKey::deserialize(*change).is_ok_and(|key| step.object() == Some(&key)));
        let fields = changes.flat_map(|change| {
            let fields = items(&change["fields"]).map(|field| &field["field"]);
            fields.chain(items(&change["secrets_changed"]))
        });
        let names: Vec<_> = fields
            .map(|name| plain(name).trim_start_matches("spec.").to_owned())
            .collect();
        if names.is_empty() {
            object
        } else {
            format!("{object} ({})", names.join(", "))
        }
    };
    steps.iter().map(describe).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn details_name_the_changed_fields_and_are_bounded() {
        let change = json!({ "kind": "account", "name": "a", "secrets_changed": ["password"],
            "fields": [{ "field": "spec.enabled", "after": false }] });
        let event = json!({ "event": "catalog-changed", "revision": 7, "changes": [change],
            "objects": ["put account `a`", "retry dead letters of event-handler `a`: 2"] });
        assert_eq!(
            details(&event),
            "revision 7: put account `a` (enabled, password); retry dead letters of event-handler `a`: 2"
        );
        let step = json!({ "event": "transfer-step", "transfer": "t", "storage": "s", "storage_path": "/a",
            "step": "zip", "detail": "" });
        assert_eq!(details(&step), "t: s:/a zip");
        let long = details(&json!({ "query": "é".repeat(1000) }));
        assert_eq!(long.chars().count(), MAX_DETAILS_WIDTH + "...".len());
    }
}

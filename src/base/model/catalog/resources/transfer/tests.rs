use serde_json::{Value, json};

use super::*;

/// Returns a transfer from `files:/in` to `files:/out`, with the top-level fields of `changes`.
fn transfer(changes: &Value) -> Transfer {
    let mut spec = json!({
        "source": { "storage": "files", "path": "/in" },
        "destinations": [{ "storage": "files", "path": "/out" }],
    });
    spec.as_object_mut()
        .unwrap()
        .extend(changes.as_object().unwrap().clone());
    serde_json::from_value(spec).unwrap()
}

#[test]
fn rejects_contradictory_specs() {
    let source = |field: &str, value: Value| json!({ "source": { "storage": "files", "min_age": "1d", field: value } });
    let destination = |field: &str, value: &str| json!({ "destinations": [{ "storage": "files", field: value }] });
    let old = json!({ "storage": "files", "min_age": "1d" });
    assert_eq!(transfer(&json!({})).validate(), Ok(()));
    for (changes, field) in [
        (json!({ "destinations": [], "after": "delete" }), "destinations"),
        (json!({ "mode": "retention" }), "destinations"),
        (
            json!({ "mode": "retention", "destinations": [], "after": "delete" }),
            "source.min_age",
        ),
        (
            json!({ "mode": "retention", "destinations": [], "source": old }),
            "after",
        ),
        (json!({ "after": "archive" }), "archive"),
        (json!({ "archive": { "path": "/old" } }), "archive"),
        (json!({ "trigger": { "cron": "0 25 * * *" } }), "trigger.cron"),
        (json!({ "trigger": { "cron": "0 6 30 2 *" } }), "trigger.cron"),
        (
            json!({ "trigger": { "cron": "0 6 * * *", "manual": true } }),
            "trigger.manual",
        ),
        (
            json!({ "destinations": [{ "storage": "a" }, { "storage": "a" }] }),
            "destinations[1]",
        ),
        (source("max_age", json!("1h")), "source.max_age"),
        (source("include", json!(["a/*.csv"])), "source.include[0]"),
        (source("marker", json!("{name}")), "source.marker"),
        (source("marker", json!("{name}-{date}.ok")), "source.marker"),
        (source("include", json!([".argosy-*"])), "source.include[0]"),
        (source("include", json!(["{date:%}"])), "source.include"),
        (source("path", json!("/in/{name}")), "source.path"),
        (source("path", json!("/in/{date:%H%M}")), "source"),
        (json!({ "after": "rename" }), "rename"),
        (json!({ "after": "rename", "rename": "{stem}-sent{ext}" }), "rename"),
        (
            json!({ "error_folder": { "path": "/e", "name": "{seq}" } }),
            "error_folder.name",
        ),
        (json!({ "batch": { "zip": "{name}.zip" } }), "batch.zip"),
        (destination("path", "/out/{sender}"), "destinations[0].path"),
        (destination("marker", "{name}"), "destinations[0].marker"),
        (
            destination("marker_content", "sha256"),
            "destinations[0].marker_content",
        ),
        (destination("name", "{1}"), "destinations[0].name"),
        (destination("name", "../{name}"), "destinations[0].name"),
        (destination("name", "{name"), "destinations[0].name"),
        (destination("name", "{date:%}"), "destinations[0].name"),
        (
            destination("temporary_name", "upload.tmp"),
            "destinations[0].temporary_name",
        ),
    ] {
        assert_eq!(transfer(&changes).validate().unwrap_err().path, field, "{changes}");
    }
}

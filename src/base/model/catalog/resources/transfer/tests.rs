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
        (
            json!({ "mode": "retention", "destinations": [], "source": old, "after": "archive" }),
            "archive",
        ),
        (
            json!({ "require_release": true, "batch": { "zip": "all.zip" } }),
            "require_release",
        ),
        (
            json!({ "require_release": true, "source": { "storage": "files", "strict_order": true } }),
            "require_release",
        ),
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
        (source("include", json!(["${today}.csv"])), "source.include"),
        (source("include", json!(["{date:%}"])), "source.include"),
        (source("path", json!("/in/{name}")), "source.path"),
        (source("path", json!("/in/{date:%H%M}")), "source"),
        (json!({ "after": "rename" }), "rename"),
        (json!({ "after": "rename", "rename": "{stem}-sent{ext}" }), "rename"),
        (json!({ "batch": { "zip": "{name}.zip" } }), "batch.zip"),
        (source("path", json!("/fin/.ARGOSY-archive/a")), "source.path"),
        (destination("path", "/.argosy{date:-}keys"), "destinations[0].path"),
        (
            json!({ "error_folder": { "path": "/.argosy-archive" } }),
            "error_folder.path",
        ),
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

#[test]
fn rejects_contradictory_conversions() {
    for (mut step, field) in [
        (json!({}), Some("to")),
        (json!({ "line_ending": "nel" }), Some("line_ending")),
        (
            json!({ "to": "windows-1252", "line_ending": "nel" }),
            Some("line_ending"),
        ),
        (
            json!({ "from": "utf-16be", "from_record_length": 81 }),
            Some("from_record_length"),
        ),
        (
            json!({ "to": "utf-16", "to_record_length": 80 }),
            Some("to_record_length"),
        ),
        (json!({ "to": "ibm037", "line_ending": "nel" }), None),
        (json!({ "from": "utf-16", "to_record_length": 81 }), None),
    ] {
        step["type"] = json!("convert");
        let shared = json!({ "steps": [step] });
        let own = json!({ "destinations": [{ "storage": "files", "steps": [step] }] });
        for (changes, parent) in [(shared, "steps[0]"), (own, "destinations[0].steps[0]")] {
            let path = transfer(&changes).validate().err().map(|error| error.path);
            assert_eq!(path, field.map(|field| format!("{parent}.{field}")), "{changes}");
        }
    }
}

#[test]
fn default_archive_is_on_an_own_storage_and_within_the_tenant() {
    use crate::catalog::testing::object;

    let mut view = View::default();
    for (name, spec) in [
        ("files", json!({ "type": "posix", "root": "/a" })),
        (
            "safe",
            json!({ "type": "posix", "root": "/b", "encryption": { "enabled": true } }),
        ),
        ("partner", json!({ "type": "sftp", "host": "a" })),
        ("sales", json!({ "type": "posix", "root": "/c" })),
        ("alias", json!({ "type": "posix", "root": "/c/d" })),
    ] {
        let storage = object::<Storage>(name, serde_json::from_value(spec).unwrap());
        view.storages.insert(storage.name.clone(), storage);
    }
    let tenant = json!({ "folders": [{ "storage": "files", "path": "/hr" }, { "storage": "files", "path": "/in" }] });
    let tenant = object::<Tenant>("finance", serde_json::from_value(tenant).unwrap());
    view.tenants.insert(tenant.name.clone(), tenant);
    let sales = json!({ "folders": [{ "storage": "sales", "path": "/" }] });
    let sales = object::<Tenant>("sales", serde_json::from_value(sales).unwrap());
    view.tenants.insert(sales.name.clone(), sales);
    for (from, to, tenant, expected) in [
        ("files", &["safe"][..], None, Some("files:/")),
        ("files", &["partner"], Some("finance"), Some("files:/in")),
        ("partner", &["partner", "files"], None, Some("files:/")),
        ("partner", &["files", "safe"], None, Some("safe:/")),
        ("partner", &["partner"], None, None),
        ("partner", &["sales", "files"], None, Some("files:/")),
        ("sales", &["alias"], None, None),
        ("sales", &["partner"], Some("sales"), Some("sales:/")),
    ] {
        let destinations = Vec::from_iter(to.iter().map(|storage| json!({ "storage": storage })));
        let fields =
            json!({ "source": { "storage": from, "path": "/in/a" }, "destinations": destinations, "tenant": tenant });
        let base = transfer(&fields).default_archive_base(&view);
        assert_eq!(base.map(|base| base.to_string()).as_deref(), expected, "{fields}");
    }
}

//! An empty or omitted list never widens access or an audience.

use argosy_model::schema::{accepts_any, nested_fields};

use super::*;

/// The ways to change a stored object.
#[derive(Debug, Clone, Copy)]
enum Route {
    Put,
    Patch,
    Apply,
    Merge,
    Overwrite,
}

async fn send(node: &TestNode, route: Route, kind: Kind, fields: &Value) -> TestResponse {
    let url = format!("/api/v1/{}/x", kind.metadata().plural);
    let objects = json!([{ "kind": kind, "name": "x", "spec": fields }]);
    let document = match route {
        Route::Put => return node.request("PUT", &url, &[], &spec(fields)).await,
        Route::Patch => return node.request("PATCH", &url, &[], &spec(fields)).await,
        Route::Apply => json!({ "objects": objects }),
        Route::Merge => json!({ "objects": objects, "source": "a.yaml" }),
        Route::Overwrite => json!({ "objects": objects, "source": "a.yaml", "overwrite": true }),
    };
    node.request("POST", "/api/v1/apply", &[], &document.to_string()).await
}

fn handler(filter: Value) -> Value {
    json!({ "filter": filter, "action": { "type": "file", "format": "csv" } })
}

fn transfer(destinations: &[&Value]) -> Value {
    json!({ "source": { "storage": "files", "path": "/in" }, "destinations": destinations })
}

#[tokio::test]
async fn only_any_lifts_a_stored_list() {
    let hours = json!({ "restrictions": { "hours": [] } });
    let accounts = handler(json!({ "accounts": ["alice"] }));
    let limited = json!({ "storage": "files", "path": "/a", "include": ["*.csv"] });
    let omitted = json!({ "storage": "files", "path": "/a" });
    let lifted = json!({ "storage": "files", "path": "/a", "include": "any" });
    let other = json!({ "storage": "files", "path": "/b" });
    let both = transfer(&[&limited, &other]);

    // The stored spec, the new one, and the field that is refused.
    #[rustfmt::skip]
    let cases = [
        (Kind::Account, &hours, json!({ "restrictions": null }), Some("restrictions.hours")),
        (Kind::Account, &hours, json!({ "restrictions": { "hours": "any" } }), None),
        (Kind::EventHandler, &accounts, handler(json!(null)), Some("filter.accounts")),
        (Kind::EventHandler, &accounts, handler(json!({ "accounts": null })), Some("filter.accounts")),
        (Kind::EventHandler, &accounts, handler(json!({ "accounts": [] })), Some("filter.accounts")),
        (Kind::EventHandler, &accounts, handler(json!({ "accounts": "any" })), None),
        (Kind::Transfer, &both, transfer(&[&other, &omitted]), Some("destinations[1].include")),
        (Kind::Transfer, &both, transfer(&[&omitted]), Some("destinations[0].include")),
        (Kind::Transfer, &both, transfer(&[&other, &lifted]), None),
        (Kind::Transfer, &both, transfer(&[&other, &limited]), None),
        (Kind::Transfer, &both, transfer(&[&other]), None),
    ];
    for (kind, stored, new, refused) in cases {
        for route in [Route::Put, Route::Patch, Route::Apply, Route::Merge, Route::Overwrite] {
            let node = TestNode::new();
            node.put("storages/files", json!({ "root": "/srv/files" })).await;
            let created = send(&node, Route::Merge, kind, stored).await;
            assert_eq!(created.status, 200, "{}", created.text);

            let response = send(&node, route, kind, &new).await;
            let context = format!("{route:?} {new}: {}", response.text);
            match refused {
                Some(field) => {
                    assert!(
                        response.body["field"].as_str().expect(&context).ends_with(field),
                        "{context}"
                    );
                    assert!(response.text.contains("write `any`"), "{context}");
                }
                None => assert_eq!(response.status, 200, "{context}"),
            }
        }
    }
}

#[tokio::test]
async fn omitted_principals_do_not_return_to_the_default() {
    let node = TestNode::new();
    node.put("accounts/x", json!({ "principals": [] })).await;

    let refused = send(&node, Route::Put, Kind::Account, &json!({})).await;
    assert_eq!(refused.body["field"], "spec.principals", "{}", refused.text);

    node.put("accounts/x", json!({ "principals": ["{username}"] })).await;
}

#[tokio::test]
async fn merge_keeps_a_filter_and_never_empties_it() {
    // The first file, an administrator's edit, the second file, and whether that is accepted.
    for (first, edit, second, is_accepted) in [
        (json!(null), json!(["a"]), json!(null), true),
        (json!(["a", "b"]), json!(["a"]), json!(["b"]), false),
    ] {
        let node = TestNode::new();
        let kind = Kind::EventHandler;
        for (route, accounts) in [(Route::Merge, first), (Route::Patch, edit)] {
            let response = send(&node, route, kind, &handler(json!({ "accounts": accounts }))).await;
            assert_eq!(response.status, 200, "{}", response.text);
        }

        let mut file = handler(json!({ "accounts": second }));
        file["max_attempts"] = json!(3);
        let response = send(&node, Route::Merge, kind, &file).await;
        assert_eq!(response.status == 200, is_accepted, "{}", response.text);

        let stored = node.request("GET", "/api/v1/event-handlers/x", &[], "").await;
        assert_eq!(stored.body["spec"]["filter"]["accounts"], json!(["a"]));
    }
}

#[tokio::test]
async fn export_with_credentials_replaces_a_more_restricted_object() {
    let primary = TestNode::new();
    primary.put("accounts/x", json!({})).await;
    let url = "/api/v1/export?with_credentials=true";
    let export = primary.request("GET", url, &[], "").await;

    let standby = TestNode::new();
    let limited = json!({ "allowed_networks": [], "principals": [], "restrictions": { "hours": [] } });
    standby.put("accounts/x", limited).await;

    let applied = standby.request("POST", "/api/v1/apply", &[], &export.text).await;
    assert_eq!(applied.status, 200, "{}", applied.text);
}

/// Returns the names of the lists that do not stand for "all" when they are empty.
fn plain_lists(kind: Kind) -> &'static str {
    match kind {
        Kind::Account => {
            "allow certificates days deny files_denied grants groups keys locked_credentials mounts previous_hashes \
             principals temporary_credentials tokens"
        }
        Kind::Authority => "certificates crls keys revoked_ids revoked_keys revoked_serials",
        Kind::Calendar => "dates",
        Kind::Certificate => "contacts names",
        Kind::EventHandler => "exclude_events headers pinned_certificates to",
        Kind::Group => "allow days deny files_denied grants groups mounts",
        Kind::IdentityProvider => {
            "allow allowed_folders credential_types deny grants group_mappings groups pinned_certificates scopes \
             servers"
        }
        Kind::Partner => {
            "certificates contacts folders gateways identifiers legal_holds our_accounts partner_groups \
             pinned_certificates receipt_urls"
        }
        Kind::ReportSchedule => "to",
        Kind::Script => "writable_storages",
        Kind::Service => {
            "authorities certificates cipher_suites ciphers days files_denied gateways groups host_key_algorithms \
             host_keys key_exchanges macs passive_networks proxy_networks signature_algorithms user_authorities"
        }
        Kind::Settings => "except_networks exempt_networks kinds operators required_for temporary_names",
        Kind::SmtpServer | Kind::VaultServer => "pinned_certificates",
        Kind::Storage => "admin_endpoints gateways headers host_keys pinned_certificates",
        Kind::StorageKey => "marked_in used_in",
        Kind::Tenant => "calendars certificates folders gateways groups pgp_keys scanners scripts smtp_servers",
        Kind::Transfer => "destinations exclude keys names recipients signers steps to",
        _ => "",
    }
}

#[test]
fn every_list_is_classified() {
    let mut unknown = Vec::new();
    for kind in Kind::ALL {
        for (path, field) in nested_fields(kind.schema()) {
            let name = path.rsplit('.').next().unwrap();
            let is_plain = plain_lists(kind).split(' ').any(|plain| plain == name);
            if field["type"] == "array" && !accepts_any(field) && !is_plain {
                unknown.push(format!("{kind} {path}"));
            }
        }
    }
    assert!(
        unknown.is_empty(),
        "use `AllowList` or `x-any-if-empty`, or add these to `plain_lists`: {unknown:?}"
    );
}

#[tokio::test]
async fn new_provider_must_say_whom_it_admits() {
    let node = TestNode::new();
    let path = "/api/v1/identity-providers/corp";
    let mut provider = json!({ "type": "http", "url": "https://example.org/" });

    let refusal = node.request("PUT", path, &[], &spec(&provider)).await;
    assert_eq!(refusal.status, 422, "{}", refusal.text);
    assert!(refusal.text.contains("spec.allowed_groups"), "{}", refusal.text);

    provider["allowed_groups"] = json!("any");
    node.put("identity-providers/corp", provider).await;
    // The file of a provider that admits everyone already needs no change.
    node.put(
        "identity-providers/corp",
        json!({ "type": "http", "url": "https://example.org/new" }),
    )
    .await;
}

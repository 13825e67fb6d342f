//! Tests the authorization of every documented admin API route, anonymously and with each role.
//!
//! The expected roles are written by hand, independently of the table that the node enforces.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::support::{AdminClient, Cluster, collection_path, concurrent_guard};

/// Roles in order of increasing privilege. `nobody` is an unauthenticated caller.
const ROLES: [&str; 5] = ["nobody", "viewer", "auditor", "operator", "owner"];

/// Each kind with the minimum role that may modify it. Viewers may read all kinds.
const KINDS: &[(&str, &str)] = &[
    ("account", "operator"),
    ("group", "operator"),
    ("ban", "operator"),
    ("totp", "operator"),
    ("expected-file", "operator"),
    ("report-schedule", "owner"),
    ("event-handler", "owner"),
    ("identity-provider", "owner"),
    ("scanner", "owner"),
    ("pgp-key", "owner"),
    ("calendar", "owner"),
    ("partner", "operator"),
    ("smtp-server", "owner"),
    ("script", "owner"),
    ("authority", "owner"),
    ("administrator", "owner"),
    ("api-token", "owner"),
    ("service", "owner"),
    ("gateway", "owner"),
    ("host-key", "owner"),
    ("certificate", "owner"),
    ("storage", "owner"),
    ("vault-server", "owner"),
    ("transfer", "owner"),
    ("backup-schedule", "owner"),
    ("settings", "owner"),
    ("tenant", "owner"),
];

/// All other routes, each with the minimum role that may use it.
const OTHER_ROUTES: &[(&str, &str, &str)] = &[
    ("GET", "/health/live", "nobody"),
    ("GET", "/health/ready", "nobody"),
    ("GET", "/health/cluster", "nobody"),
    ("GET", "/metrics", "nobody"),
    ("POST", "/api/v1/login", "nobody"),
    ("GET", "/api/v1/login/providers", "nobody"),
    ("GET", "/api/v1/login/sso", "nobody"),
    ("GET", "/api/v1/login/callback", "nobody"),
    ("POST", "/api/v1/logout", "nobody"),
    ("GET", "/api/v1/doctor", "viewer"),
    ("GET", "/api/v1/whoami", "viewer"),
    ("POST", "/api/v1/whoami/link", "viewer"),
    ("POST", "/api/v1/whoami/password", "viewer"),
    ("POST", "/api/v1/whoami/totp", "viewer"),
    ("POST", "/api/v1/whoami/totp/confirm", "viewer"),
    ("GET", "/api/v1/openapi.json", "viewer"),
    ("GET", "/api/v1/status", "viewer"),
    ("GET", "/api/v1/traffic", "viewer"),
    ("GET", "/api/v1/files", "auditor"),
    ("GET", "/api/v1/files/{id}", "auditor"),
    ("GET", "/api/v1/files/{id}/proof", "auditor"),
    ("POST", "/api/v1/partner-key-tests", "operator"),
    ("POST", "/api/v1/resends", "operator"),
    ("GET", "/api/v1/archive", "auditor"),
    ("GET", "/api/v1/archive/{name}/download", "auditor"),
    ("POST", "/api/v1/restores", "operator"),
    ("POST", "/api/v1/erasures", "owner"),
    ("GET", "/api/v1/file-counts", "viewer"),
    ("GET", "/api/v1/alerts", "viewer"),
    ("POST", "/api/v1/alerts/retry", "operator"),
    ("POST", "/api/v1/alerts/dismiss", "operator"),
    ("GET", "/api/v1/partner-status", "viewer"),
    ("GET", "/api/v1/partners/{name}/status", "viewer"),
    ("POST", "/api/v1/partners/{name}/test", "operator"),
    ("POST", "/api/v1/partners/{name}/pause", "operator"),
    ("POST", "/api/v1/partners/{name}/resume", "operator"),
    ("GET", "/api/v1/deadlines", "viewer"),
    ("GET", "/api/v1/reports/{report}", "auditor"),
    ("POST", "/api/v1/reports/{report}/mail", "owner"),
    ("GET", "/api/v1/events", "auditor"),
    ("GET", "/api/v1/events/follow", "auditor"),
    ("POST", "/api/v1/identity-providers/{name}/reassign", "owner"),
    ("POST", "/api/v1/identity-providers/{name}/test", "owner"),
    ("POST", "/api/v1/scanners/{name}/test", "owner"),
    ("POST", "/api/v1/storages/{name}/test", "owner"),
    ("POST", "/api/v1/smtp-servers/{name}/test", "owner"),
    ("POST", "/api/v1/storages/{name}/confirm-files", "owner"),
    ("POST", "/api/v1/storages/{name}/record-backup", "owner"),
    ("GET", "/api/v1/storages/{name}/usage", "viewer"),
    ("GET", "/api/v1/storages/{name}/encryption", "viewer"),
    ("GET", "/api/v1/storages/{name}/move", "viewer"),
    ("POST", "/api/v1/storages/{name}/move", "owner"),
    ("POST", "/api/v1/storages/{name}/cancel-move", "owner"),
    ("POST", "/api/v1/storages/{name}/rotate-key", "owner"),
    ("POST", "/api/v1/api-tokens/{name}/rotate", "owner"),
    ("POST", "/api/v1/gateways/{name}/rotate", "owner"),
    ("POST", "/api/v1/certificates/{name}/renew", "owner"),
    ("GET", "/api/v1/host-keys/{name}/rotation", "viewer"),
    ("POST", "/api/v1/host-keys/{name}/rotation", "owner"),
    ("GET", "/api/v1/pgp-keys/{name}/rotation", "viewer"),
    ("POST", "/api/v1/pgp-keys/{name}/rotation", "owner"),
    ("GET", "/api/v1/certificates/{name}/rotation", "viewer"),
    ("POST", "/api/v1/certificates/{name}/rotation", "owner"),
    ("POST", "/api/v1/certificates/{name}/request", "owner"),
    ("POST", "/api/v1/storages/{name}/migrate", "owner"),
    ("GET", "/api/v1/storage-keys", "viewer"),
    ("GET", "/api/v1/storage-keys/{name}", "viewer"),
    ("DELETE", "/api/v1/storage-keys/{name}", "owner"),
    ("POST", "/api/v1/storage-keys/{name}/destroy", "owner"),
    ("POST", "/api/v1/storage-keys/{name}/restore", "owner"),
    ("GET", "/api/v1/storages/{name}/entries", "auditor"),
    ("GET", "/api/v1/stored-files/{name}", "auditor"),
    ("POST", "/api/v1/stored-files/{name}/move", "operator"),
    ("POST", "/api/v1/stored-files/{name}/delete", "operator"),
    ("GET", "/api/v1/stored-files/{name}/download", "auditor"),
    ("POST", "/api/v1/stored-files/{name}/upload", "operator"),
    ("GET", "/api/v1/accounts/{name}/last-login", "viewer"),
    ("GET", "/api/v1/external-users", "auditor"),
    ("GET", "/api/v1/event-handler-status", "viewer"),
    ("POST", "/api/v1/event-handlers/{name}/test", "owner"),
    ("GET", "/api/v1/event-handlers/{name}/dead-letters", "auditor"),
    ("POST", "/api/v1/event-handlers/{name}/dead-letters/retry", "owner"),
    ("POST", "/api/v1/event-handlers/{name}/dead-letters/discard", "owner"),
    ("GET", "/api/v1/transfer-status", "viewer"),
    ("GET", "/api/v1/transfers/{name}/status", "viewer"),
    ("POST", "/api/v1/transfers/{name}/run", "operator"),
    ("POST", "/api/v1/transfers/{name}/pause", "operator"),
    ("POST", "/api/v1/transfers/{name}/resume", "operator"),
    ("GET", "/api/v1/transfers/{name}/files", "auditor"),
    ("POST", "/api/v1/transfers/{name}/files/retry", "operator"),
    ("POST", "/api/v1/transfers/{name}/files/release", "operator"),
    ("POST", "/api/v1/transfers/{name}/files/skip", "operator"),
    ("POST", "/api/v1/transfers/{name}/files/forget", "owner"),
    ("GET", "/api/v1/sessions", "viewer"),
    ("POST", "/api/v1/sessions/{id}/close", "operator"),
    ("POST", "/api/v1/apply", "operator"),
    ("POST", "/api/v1/rollback", "operator"),
    ("POST", "/api/v1/undo", "operator"),
    ("POST", "/api/v1/partners/{name}/delete", "operator"),
    ("GET", "/api/v1/deleted-partners", "viewer"),
    ("DELETE", "/api/v1/deleted-partners/{name}", "operator"),
    ("GET", "/api/v1/export", "viewer"),
    ("GET", "/api/v1/change-requests", "viewer"),
    ("GET", "/api/v1/change-requests/{id}", "viewer"),
    ("POST", "/api/v1/change-requests/{id}/approve", "operator"),
    ("POST", "/api/v1/change-requests/{id}/reject", "operator"),
    ("GET", "/api/v1/issued-passwords", "owner"),
    ("POST", "/api/v1/partners/{name}/onboarding", "operator"),
    ("GET", "/api/v1/partners/{name}/sheet", "viewer"),
    ("GET", "/api/v1/accounts/{name}/endpoints", "viewer"),
    ("POST", "/api/v1/accounts/{name}/invitation", "operator"),
    ("DELETE", "/api/v1/accounts/{name}/invitation", "operator"),
    ("GET", "/api/v1/accounts/{name}/temporary-credentials", "viewer"),
    ("POST", "/api/v1/accounts/{name}/temporary-credentials", "operator"),
    (
        "DELETE",
        "/api/v1/accounts/{name}/temporary-credentials/{id}",
        "operator",
    ),
    ("GET", "/api/v1/audit/status", "viewer"),
    ("GET", "/api/v1/audit/verify", "auditor"),
    ("GET", "/api/v1/audit/export", "auditor"),
    ("POST", "/api/v1/backups", "owner"),
    ("POST", "/api/v1/support-bundles", "owner"),
    ("GET", "/api/v1/history", "viewer"),
    ("GET", "/api/v1/history/diff", "viewer"),
    ("GET", "/api/v1/history/{revision}", "viewer"),
    ("GET", "/api/v1/accounts/{name}/access", "viewer"),
    ("POST", "/api/v1/accounts/{name}/folders", "operator"),
    ("GET", "/api/v1/quotas", "viewer"),
    ("POST", "/api/v1/quotas/rescan", "operator"),
    ("GET", "/api/v1/shares", "auditor"),
    ("DELETE", "/api/v1/shares/{name}", "operator"),
    ("GET", "/api/v1/schedule-status", "viewer"),
    ("POST", "/api/v1/report-schedules/{name}/send", "owner"),
    ("POST", "/api/v1/backup-schedules/{name}/run", "owner"),
    ("GET", "/api/v1/jobs", "viewer"),
    ("POST", "/api/v1/jobs/pause", "owner"),
    ("POST", "/api/v1/jobs/resume", "owner"),
    ("POST", "/api/v1/totp-enrollments/{name}/enroll", "operator"),
    ("GET", "/api/v1/nodes", "viewer"),
    ("DELETE", "/api/v1/nodes/{id}", "owner"),
    ("POST", "/api/v1/nodes/{id}/transfer-leader", "owner"),
    ("GET", "/api/v1/nodes/{id}/drain", "viewer"),
    ("POST", "/api/v1/nodes/{id}/drain", "owner"),
    ("POST", "/api/v1/nodes/{id}/undrain", "owner"),
    ("POST", "/api/v1/nodes/{id}/promote", "owner"),
    ("POST", "/api/v1/nodes/{id}/demote", "owner"),
    ("POST", "/api/v1/join-tokens", "owner"),
    ("POST", "/api/v1/nodes/{id}/rotate-key", "owner"),
    ("GET", "/api/v1/cluster-ca", "viewer"),
    ("POST", "/api/v1/cluster-ca/retire", "owner"),
    ("POST", "/api/v1/cluster-ca/rotate", "owner"),
    ("GET", "/api/v1/join-tokens", "viewer"),
    ("GET", "/api/v1/join-tokens/{name}", "viewer"),
    ("DELETE", "/api/v1/join-tokens/{name}", "owner"),
];

fn expected_routes() -> Vec<(String, String, &'static str)> {
    let mut rows: Vec<_> = OTHER_ROUTES
        .iter()
        .map(|&(method, path, role)| (method.to_owned(), path.to_owned(), role))
        .collect();
    for &(kind, writer) in KINDS {
        let list = collection_path(kind);
        let item = format!("{list}/{{name}}");
        rows.push(("GET".to_owned(), list, "viewer"));
        rows.push(("GET".to_owned(), item.clone(), "viewer"));
        for method in ["PUT", "PATCH", "DELETE"] {
            rows.push((method.to_owned(), item.clone(), writer));
        }
    }
    rows
}

/// Creates an administrator with `role` and returns a client that uses its token.
fn client_with_role(api: &AdminClient, role: &str) -> AdminClient {
    let name = format!("a-{role}");
    api.put(&format!("/api/v1/administrators/{name}"), &json!({"role": role}))
        .assert_ok();
    let created = api
        .put(&format!("/api/v1/api-tokens/{name}"), &json!({"administrator": name}))
        .assert_ok()
        .json();
    api.with_token(Some(created["secrets"][0]["secret"].as_str().unwrap()))
}

#[test]
fn every_route_requires_expected_role() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let owner = cluster.api(0);
    let document: Value = owner.get("/api/v1/openapi.json").assert_ok().json();
    let documented: BTreeSet<(String, String)> = document["paths"]
        .as_object()
        .unwrap()
        .iter()
        .flat_map(|(path, methods)| {
            let methods = methods.as_object().unwrap().keys();
            methods.map(|method| (method.to_ascii_uppercase(), path.clone()))
        })
        .collect();
    let expected: BTreeSet<_> = expected_routes()
        .into_iter()
        .map(|(method, path, _)| (method, path))
        .collect();
    assert_eq!(
        documented, expected,
        "the documented routes differ from this test's table"
    );

    let callers = ROLES.map(|role| match role {
        "nobody" => owner.with_token(None),
        role => client_with_role(&owner, role),
    });
    for (method, path, min_role) in expected_routes() {
        // No object has these names, so permitted requests change nothing. The CA is retired before it is rotated, so
        // the overlap lets these clients continue.
        let uri = path
            .replace("{name}", "nobody")
            .replace("{report}", "volume")
            .replace("{id}", &"0".repeat(32))
            .replace("{revision}", "1");
        // A valid request for a stream would never finish.
        let uri = if path.ends_with("/follow") {
            format!("{uri}?kinds=robot")
        } else {
            uri
        };
        for (role, api) in ROLES.into_iter().zip(&callers) {
            let response = api.request(&method, &uri, &[], b"").unwrap();
            let rank = |role: &str| ROLES.iter().position(|known| *known == role).unwrap();
            let context = format!("{role}: {method} {uri}: {} {}", response.status, response.text());
            match (rank(role) >= rank(min_role), role) {
                (true, _) => assert!(
                    ![401, 403].contains(&response.status) && response.status < 500,
                    "{context}"
                ),
                (false, "nobody") => assert_eq!(response.status, 401, "{context}"),
                (false, _) => assert_eq!(response.status, 403, "{context}"),
            }
        }
    }
}

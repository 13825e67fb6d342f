//! Tests that the admin API rejects invalid requests with a clear error and changes nothing.

use std::time::Duration;

use serde_json::{Value, json};

use crate::support::{Account, AdminClient, Cluster, collection_path, concurrent_guard};

const KINDS: [&str; 7] = [
    "account",
    "administrator",
    "api-token",
    "service",
    "host-key",
    "storage",
    "settings",
];

/// Returns the objects of every kind in [`KINDS`], without the log revision.
fn catalog(api: &AdminClient) -> Value {
    KINDS
        .iter()
        .map(|kind| {
            (
                (*kind).to_owned(),
                api.get(&collection_path(kind)).assert_ok().json()["objects"].clone(),
            )
        })
        .collect()
}

/// Creates an administrator with `role` and returns a client that uses its token.
fn client_with_role(cluster: &Cluster, role: &str) -> AdminClient {
    let api = cluster.api(0);
    api.put(&format!("/api/v1/administrators/{role}-1"), &json!({"role": role}))
        .assert_ok();
    let token = format!("/api/v1/api-tokens/{role}-1");
    let created = api
        .put(&token, &json!({"administrator": format!("{role}-1")}))
        .assert_ok()
        .json();
    let secret = created["secrets"][0]["secret"]
        .as_str()
        .unwrap_or_else(|| panic!("no secret in {created}"));
    api.with_token(Some(secret))
}

struct Case {
    description: &'static str,
    method: &'static str,
    path: String,
    headers: Vec<(&'static str, String)>,
    body: Vec<u8>,
    statuses: &'static [u16],
}

fn case(
    description: &'static str,
    method: &'static str,
    path: &str,
    body: impl Into<Vec<u8>>,
    statuses: &'static [u16],
) -> Case {
    Case {
        description,
        method,
        path: path.to_owned(),
        headers: Vec::new(),
        body: body.into(),
        statuses,
    }
}

impl Case {
    fn with_header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }
}

/// Asserts that each case is rejected with a problem document and one of its statuses, and leaves the catalog
/// unchanged.
#[track_caller]
fn assert_rejected(owner: &AdminClient, caller: &AdminClient, cases: Vec<Case>) {
    let before = catalog(owner);
    for case in cases {
        let headers: Vec<_> = case
            .headers
            .iter()
            .map(|(name, value)| (*name, value.as_str()))
            .collect();
        let response = caller.request(case.method, &case.path, &headers, &case.body);
        let response = response.unwrap_or_else(|error| panic!("{}: no response: {error}", case.description));
        assert!(
            case.statuses.contains(&response.status),
            "{}: unexpected status {}: {}",
            case.description,
            response.status,
            response.text()
        );
        let problem = response.assert_problem(case.statuses).json();
        assert!(
            problem["detail"].as_str().unwrap_or_default().len() > 10,
            "{}: no detail: {problem}",
            case.description
        );
        assert_eq!(catalog(owner), before, "{}: the catalog changed", case.description);
    }
}

fn encoded_account_path(name: &str) -> String {
    let mut path = "/api/v1/accounts/".to_owned();
    for byte in name.bytes() {
        path += &format!("%{byte:02X}");
    }
    path
}

#[test]
fn rejects_malformed_requests() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    Account::create(&cluster);
    let api = cluster.api(0);
    let account = "/api/v1/accounts/new";
    let large = format!("{{\"spec\":{{\"pad\":\"{}\"}}}}", "x".repeat(12 << 20));
    let deep = "[".repeat(100_000);
    assert_rejected(
        &api,
        &api,
        vec![
            case("body is not JSON", "PUT", account, "enabled = true", &[400]),
            case("truncated body", "PUT", account, "{\"enabled\":", &[400]),
            case("no body", "PUT", account, "", &[400, 422]),
            case("binary body", "PUT", account, vec![0xff, 0xfe, 0x00], &[400]),
            case("array body", "PUT", account, "[]", &[400, 422]),
            case("deeply nested body", "PUT", account, deep, &[400, 422]),
            case(
                "unknown field",
                "PUT",
                account,
                r#"{"spec":{"enabled":true,"homme":"/x"}}"#,
                &[400, 422],
            ),
            case(
                "wrong type",
                "PUT",
                account,
                r#"{"spec":{"enabled":"yes"}}"#,
                &[400, 422],
            ),
            case("oversized body", "PUT", account, large, &[413]),
            case("unknown kind", "PUT", "/api/v1/nothing/x", r#"{"spec":{}}"#, &[404]),
            case("no such object", "GET", "/api/v1/accounts/nobody", "", &[404]),
            case(
                "no such object to delete",
                "DELETE",
                "/api/v1/accounts/nobody",
                "",
                &[404],
            ),
            case("unsupported method", "POST", account, r#"{"spec":{}}"#, &[405]),
            case(
                "unknown query parameter",
                "PUT",
                "/api/v1/accounts/new?wiat=enforced",
                r#"{"spec":{}}"#,
                &[400],
            ),
            case(
                "invalid query parameter value",
                "PUT",
                "/api/v1/accounts/new?wait=yes",
                r#"{"spec":{}}"#,
                &[400, 422],
            ),
            case("invalid request ID", "PUT", account, r#"{"spec":{}}"#, &[400]).with_header("x-request-id", "42"),
            case("invalid If-Match", "PUT", account, r#"{"spec":{}}"#, &[400, 412]).with_header("if-match", "seven"),
            case(
                "invalid session ID",
                "POST",
                "/api/v1/sessions/..%2f/close",
                "",
                &[400, 404],
            ),
            case(
                "apply with an unknown field",
                "POST",
                "/api/v1/apply",
                r#"{"objekts":[]}"#,
                &[400, 422],
            ),
        ],
    );
    cluster.assert_no_panics();
}

#[test]
fn rejects_invalid_names() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let api = cluster.api(0);
    let long = "x".repeat(129);
    let names = [
        "..",
        ".",
        "a\nb",
        "a/b",
        "a\\b",
        "nul\0",
        "tab\t",
        " front",
        "back ",
        "-flag",
        "bidi\u{202e}txt",
        "zero\u{200b}",
        &long,
    ];
    let cases = names.map(|name| {
        case(
            "invalid name",
            "PUT",
            &encoded_account_path(name),
            r#"{"spec":{}}"#,
            &[400, 404, 422],
        )
    });
    assert_rejected(&api, &api, cases.into());
    // Names that merely look dangerous are accepted as data.
    for name in ["' OR 1=1 --", "%2e%2e", "<script>", "ü", "a b"] {
        api.put(&encoded_account_path(name), &json!({})).assert_ok();
        assert_eq!(api.get(&encoded_account_path(name)).assert_ok().json()["name"], name);
    }
}

#[test]
fn rejects_invalid_values() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let api = cluster.api(0);
    let account = Account::create(&cluster);
    let put = |description, spec: Value| {
        case(
            description,
            "PUT",
            "/api/v1/accounts/new",
            json!({"spec": spec}).to_string(),
            &[400, 422],
        )
    };
    let service = |description, spec: Value| {
        case(
            description,
            "PUT",
            "/api/v1/services/new",
            json!({"spec": spec}).to_string(),
            &[400, 422],
        )
    };
    let files = |folder: &str| json!({"home": {"storage": "files", "folder": folder}});
    assert_rejected(
        &api,
        &api,
        vec![
            put(
                "path as a key",
                json!({"keys": [{"key": "ssh-ed25519 ../../etc/passwd"}]}),
            ),
            put("garbage as a key", json!({"keys": [{"key": "AAAA"}]})),
            put(
                "key with two lines",
                json!({"keys": [{"key": "ssh-ed25519 AAAA\nssh-ed25519 BBBB"}]}),
            ),
            put(
                "key comment with a newline",
                json!({"keys": [{"key": "ssh-ed25519 AAAA", "comment": "a\nb"}]}),
            ),
            put("invalid prefix length", json!({"allowed_networks": ["10.0.0.0/33"]})),
            put(
                "network with host bits set",
                json!({"allowed_networks": ["10.0.0.1/8"]}),
            ),
            put("empty password", json!({"password": ""})),
            put(
                "home on an unknown storage",
                json!({"home": {"storage": "nowhere", "folder": "/"}}),
            ),
            put("home with a NUL byte", files("/a\u{0}b")),
            put(
                "mount at the root",
                json!({"mounts": [{"path": "/", "storage": "files", "folder": "/"}]}),
            ),
            put(
                "unknown operation",
                json!({"home": {"storage": "files", "folder": "/", "grants": [{"path": "/", "allow": ["fly"]}]}}),
            ),
            put(
                "grant outside its mount",
                json!({"mounts": [{"path": "/m", "storage": "files", "folder": "/", "grants": [{"path": "/n", "allow": ["read"]}]}]}),
            ),
            put("invalid regex", json!({"grants": [{"regex": "("}]})),
            put(
                "regex that compiles too large",
                json!({"grants": [{"regex": "((a{999}){999}){999}"}]}),
            ),
            put("session limit of zero", json!({"max_sessions": 0})),
            put("negative session limit", json!({"max_sessions": -1})),
            service("port 0", json!({"type": "sftp", "port": 0})),
            service("port 65536", json!({"type": "sftp", "port": 65_536})),
            service("unknown protocol", json!({"type": "telnet", "port": 2323})),
            service(
                "unknown host key",
                json!({"type": "sftp", "port": 2323, "host_keys": ["no"]}),
            ),
            case(
                "relative root",
                "PUT",
                "/api/v1/storages/new",
                r#"{"spec":{"root":"srv"}}"#,
                &[400, 422],
            ),
            case(
                "root with ..",
                "PUT",
                "/api/v1/storages/new",
                r#"{"spec":{"root":"/srv/../etc"}}"#,
                &[400, 422],
            ),
            case(
                "invalid private key",
                "PUT",
                "/api/v1/host-keys/new",
                r#"{"spec":{"private_key":"x"}}"#,
                &[400, 422],
            ),
            case(
                "unknown role",
                "PUT",
                "/api/v1/administrators/new",
                r#"{"spec":{"role":"god"}}"#,
                &[400, 422],
            ),
            case(
                "token for an unknown administrator",
                "PUT",
                "/api/v1/api-tokens/new",
                r#"{"spec":{"administrator":"no"}}"#,
                &[400, 422],
            ),
            case("storage in use", "DELETE", "/api/v1/storages/files", "", &[409]),
        ],
    );
    drop(account);
}

#[test]
fn enforces_preconditions() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let api = cluster.api(0);
    let account = Account::create(&cluster);
    let first = api.get(&account.api_path()).assert_ok();
    let tag = first.header("etag").expect("no ETag").to_owned();
    let changed = json!({"enabled": false});
    let path = account.api_path();
    assert_rejected(
        &api,
        &api,
        vec![
            case(
                "stale If-Match",
                "PUT",
                &path,
                json!({"spec": changed}).to_string(),
                &[412],
            )
            .with_header("if-match", "\"1\""),
            case("stale If-Match on delete", "DELETE", &path, "", &[412]).with_header("if-match", "\"1\""),
            case(
                "create of an existing object",
                "PUT",
                &path,
                json!({"spec": changed}).to_string(),
                &[412],
            )
            .with_header("if-none-match", "*"),
            case(
                "update of a missing object",
                "PUT",
                "/api/v1/accounts/no",
                r#"{"spec":{}}"#,
                &[404, 412],
            )
            .with_header("if-match", "*"),
        ],
    );
    let response = api.put_with_headers(&path, &[("if-match", &tag)], &changed).assert_ok();
    assert_ne!(response.header("etag"), Some(tag.as_str()));
    api.put_with_headers(&path, &[("if-match", &tag)], &changed)
        .assert_problem(&[412]);
    assert_eq!(api.get(&path).json()["spec"]["enabled"], false);
}

#[test]
fn requires_valid_token_and_sufficient_role() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let owner = cluster.api(0);
    let viewer = client_with_role(&cluster, "viewer");
    let operator = client_with_role(&cluster, "operator");
    let writes = |kind: &str| {
        case(
            "a write",
            "PUT",
            &format!("{}/new", collection_path(kind)),
            r#"{"spec":{}}"#,
            &[403],
        )
    };
    assert_rejected(&owner, &viewer, KINDS.map(writes).into());
    assert_rejected(&owner, &operator, KINDS[1..].iter().map(|kind| writes(kind)).collect());
    let smuggled = json!({"objects": [{"kind": "administrator", "name": "mallory", "spec": {"role": "owner"}}]});
    assert_rejected(
        &owner,
        &operator,
        vec![
            case(
                "owner created through apply",
                "POST",
                "/api/v1/apply",
                smuggled.to_string(),
                &[403],
            ),
            case("join token creation", "POST", "/api/v1/join-tokens", "", &[403]),
            case("node removal", "DELETE", "/api/v1/nodes/1", "", &[403]),
        ],
    );
    operator.put("/api/v1/accounts/by-operator", &json!({})).assert_ok();
    assert_eq!(viewer.get("/api/v1/accounts/by-operator").status, 200);
    let good = cluster.token.clone();
    let mut flipped = good.clone();
    let last = flipped.pop().unwrap();
    flipped.push(if last == 'a' { 'b' } else { 'a' });
    let cases = [
        None,
        Some(""),
        Some("argosy_"),
        Some(flipped.as_str()),
        Some("../../etc/passwd"),
        Some(&good[..20]),
    ];
    // Responses are delayed more with each invalid token from an address, so send these concurrently.
    std::thread::scope(|scope| {
        for token in cases {
            let caller = owner.with_token(token).with_timeout(Duration::from_secs(10));
            let owner = &owner;
            scope.spawn(move || {
                let reads = KINDS.map(|kind| case("a read", "GET", &collection_path(kind), "", &[401, 429]));
                assert_rejected(owner, &caller, reads.into_iter().take(2).collect());
                assert_rejected(
                    owner,
                    &caller,
                    vec![case(
                        "a write",
                        "PUT",
                        "/api/v1/accounts/new",
                        r#"{"spec":{}}"#,
                        &[401, 429],
                    )],
                );
            });
        }
    });
    assert_rejected(
        &owner,
        &owner.with_token(None),
        vec![
            case("other authorization scheme", "GET", "/api/v1/accounts", "", &[401])
                .with_header("authorization", "AWS4-HMAC-SHA256 Credential=crushadmin/"),
            case("two tokens", "GET", "/api/v1/accounts", "", &[401])
                .with_header("authorization", &format!("Bearer {good}"))
                .with_header("authorization", "Bearer argosy_x"),
            case(
                "token in the query string",
                "GET",
                &format!("/api/v1/accounts?token={good}"),
                "",
                &[401],
            ),
            case(
                "path traversal with ..;",
                "GET",
                "/health/live/..;/api/v1/accounts",
                "",
                &[401, 404],
            ),
            case(
                "path traversal with ..",
                "GET",
                "/health/live/../../api/v1/accounts",
                "",
                &[401, 404],
            ),
        ],
    );
}

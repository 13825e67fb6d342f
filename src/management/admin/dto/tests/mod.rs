//! Specs round-trip through the API, and invalid ones are rejected with the field and a reason.

mod allow_lists;
mod passwords;
mod services;
mod storages;

use argosy_api::kinds::output_schema;
use argosy_crypto::host_key::{HostKeyAlgorithm, generate_host_key};
use argosy_model::ids::Name;
use serde_json::{Value, json};

use super::*;
use crate::testing::TestNode;

fn key(kind: Kind, name: &str) -> ObjectKey {
    ObjectKey {
        kind,
        name: Name::parse(name).unwrap(),
    }
}

fn build_one(node: &TestNode, kind: Kind, name: &str, spec: Value) -> Result<ParsedSpec, Problem> {
    let view = node.api.node.view();
    let context = ParseContext::new(&view, &node.api.node, UnixMillis(0));
    build(&key(kind, name), spec, "spec", &context)
}

fn public_key() -> String {
    generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().public
}

#[test]
fn omitted_secret_depends_on_current_object() {
    let node = TestNode::new();
    for (kind, spec, uses_current) in [
        (Kind::Account, json!({}), true),
        (Kind::Account, json!({ "password": null }), true),
        (Kind::Account, json!({ "password": null, "tokens": [] }), false),
        (Kind::Administrator, json!({ "role": "owner" }), true),
        (Kind::Administrator, json!({ "role": "owner", "password": null }), false),
    ] {
        let built = build_one(&node, kind, "a", spec.clone()).unwrap();
        assert_eq!(built.uses_current, uses_current, "{spec}");
    }
}

#[test]
fn identity_provider_accepts_only_the_fields_of_its_type() {
    let node = TestNode::new();
    let url = "https://example.org/";
    for (spec, field) in [
        (json!({ "url": url }), "spec.type"),
        (json!({ "type": "kerberos" }), "spec.type"),
        (json!({ "type": "http" }), "spec.url"),
        (json!({ "type": "http", "url": url, "base_dn": "dc=a" }), "spec.base_dn"),
        (json!({ "type": "http", "url": url, "timeout": "1h" }), "spec.timeout"),
    ] {
        let problem = build_one(&node, Kind::IdentityProvider, "a", spec).err().unwrap();
        assert_eq!(problem.to_json()["field"], field, "{}", problem.detail);
    }
    let home = json!({ "storage": "s", "folder": "/{username}" });
    let minimal = json!({ "type": "http", "url": url, "tls": {}, "home": home, "allowed_groups": "any" });
    let built = build_one(&node, Kind::IdentityProvider, "a", minimal.clone()).unwrap();
    assert_eq!(export(&built.spec, false).spec, Some(minimal));
    let again = build_one(&node, Kind::IdentityProvider, "a", output_json(&built.spec)).unwrap();
    assert_eq!(again.spec, built.spec);
}

#[test]
fn script_with_windows_line_endings_is_accepted() {
    let spec = json!({ "source": "#!/bin/sh\r\ntrue\r\n" });
    build_one(&TestNode::new(), Kind::Script, "a", spec).unwrap();
}

#[test]
fn specs_round_trip() {
    let node = TestNode::new();
    let key_line = public_key();
    let rows = [
        (Kind::Account, "a", json!({})),
        (
            Kind::Account,
            "b",
            json!({
                "enabled": false, "expires_at": "2027-01-31T12:00:00.000Z",
                "keys": [{ "key": key_line, "comment": "laptop", "expires_at": null }],
                "home": { "storage": "files", "folder": "/b" },
                "mounts": [{ "path": "/in", "storage": "files", "folder": "/", "grants": [
                    { "path": "/in/x", "allow": ["read", "list"], "deny": ["delete"] },
                ] }],
                "allowed_networks": ["10.0.0.0/8", "192.0.2.1/32", "2001:db8::/32"], "max_sessions": 4,
                "required_auth": "password+key", "principals": ["b@example.org"], "password_must_change": true,
                "groups": ["partners", "staff"],
                "grants": [{ "glob": "/in/**/*.csv", "allow": ["write"], "deny": [] },
                           { "regex": "/out/[0-9]+", "allow": [], "deny": ["read"] }],
                "restrictions": {
                    "max_upload_size": "10B", "files_allowed": ["*.csv"], "files_denied": ["/^.*[.]exe$/"],
                    "hours": [{ "days": ["mon", "sun"], "from": "22:00", "to": "06:30", "time_zone": "Europe/Berlin" }],
                    "upload_rate": "2KiB",
                    "download_rate": null,
                },
            }),
        ),
        (
            Kind::Administrator,
            "anna",
            json!({ "role": "operator", "enabled": true }),
        ),
        (
            Kind::Service,
            "sftp",
            json!({ "port": 22, "host_keys": ["main"], "banner": "Hello\n", "address": "10.0.0.1",
                    "nodes": { "n1": { "port": 2222, "address": null, "enabled": false } } }),
        ),
        (
            Kind::Storage,
            "files",
            json!({ "root": "/srv/files", "durability": "relaxed", "keep_partial_uploads": false, "reserve": "0B",
                    "list_partial_uploads": true, "case_insensitive": true }),
        ),
        (
            Kind::Storage,
            "bucket",
            json!({ "type": "s3", "bucket": "files", "prefix": "a/b", "ambient_credentials": true, "server_side_encryption": "kms" }),
        ),
        (
            Kind::Settings,
            "cluster",
            json!({ "login_delay": "0s", "max_staleness": "1m", "max_inactivity": "90d",
                    "passwords": { "min_length": 14, "min_entropy": 50, "max_age": "365d", "history_count": 3 },
                    "throttle": { "max_failures_per_address": 5, "max_failures_per_account": 50, "ban_duration": "1m",
                                  "exempt_networks": ["10.0.0.0/8"] } }),
        ),
        (
            Kind::Group,
            "partners",
            json!({ "description": "who\ncomes", "groups": ["all"],
                    "mounts": [{ "path": "/shared", "storage": "files", "folder": "/s", "grants": [
                        { "glob": "/shared/*", "allow": ["read"], "deny": [] }] }],
                    "grants": [{ "path": "/", "allow": ["list"], "deny": [] }] }),
        ),
        (
            Kind::Authority,
            "ca",
            json!({ "type": "ssh-user", "keys": [key_line], "revoked_serials": [7, 18446744073709551615_u64],
                    "revoked_ids": ["laptop"], "revoked_keys": ["SHA256:abc"] }),
        ),
        (
            Kind::Ban,
            "b1",
            json!({ "network": "192.0.2.0/24", "reason": "abuse", "until": "2027-01-31T12:00:00.000Z" }),
        ),
        (
            Kind::Ban,
            "b2",
            json!({ "account": "alice", "reason": "", "until": null }),
        ),
    ];
    for (kind, name, spec) in rows {
        let built = build_one(&node, kind, name, spec.clone()).unwrap();
        let output = output_json(&built.spec);
        assert_contains(&output, &spec, kind.as_str());
        let rebuilt = build_one(&node, kind, name, output.clone()).unwrap();
        assert_eq!(output_json(&rebuilt.spec), output, "{kind}");
        let exported = export(&built.spec, false).spec.unwrap();
        assert_eq!(
            build_one(&node, kind, name, exported).unwrap().spec,
            built.spec,
            "{kind}"
        );
    }
}

fn output_json(spec: &Spec) -> Value {
    spec_to_json(spec)
}

/// Asserts that `output` contains every value in `input`.
fn assert_contains(output: &Value, input: &Value, path: &str) {
    match (output, input) {
        (Value::Object(output), Value::Object(input)) => {
            for (name, input) in input {
                assert_contains(
                    output.get(name).unwrap_or(&Value::Null),
                    input,
                    &format!("{path}.{name}"),
                );
            }
        }
        (Value::Array(output), Value::Array(input)) => {
            assert_eq!(output.len(), input.len(), "{path}");
            for (output, input) in output.iter().zip(input) {
                assert_contains(output, input, path);
            }
        }
        _ => assert_eq!(output, input, "{path}"),
    }
}

#[test]
fn invalid_spec_reports_field_and_reason() {
    let node = TestNode::new();
    let check = |kind: Kind, spec: Value, field: &str, fragment: &str| {
        let Err(problem) = build_one(&node, kind, "cluster", spec.clone()) else {
            panic!("{} {spec} was accepted", kind.as_str());
        };
        assert_eq!(problem.code.status(), 422, "{spec}");
        assert_eq!(problem.to_json()["field"], field, "{spec}: {}", problem.detail);
        assert!(problem.to_string().contains(fragment), "{spec}: {}", problem.detail);
        assert!(!problem.to_string().contains("hunter2"), "{}", problem.detail);
    };
    let line = public_key();
    let account = |spec: Value, field: &str, fragment: &str| check(Kind::Account, spec, field, fragment);
    account(json!([]), "spec", "must be an object, not a list");
    account(json!({ "shell": "/bin/sh" }), "spec.shell", "not a known field");
    account(json!({ "enabled": "yes" }), "spec.enabled", "boolean");
    account(json!({ "expires_at": "tomorrow" }), "spec.expires_at", "not a time");
    account(json!({ "expires_at": 17 }), "spec.expires_at", "must be a string");
    account(
        json!({ "password": "hunter2" }),
        "spec.password",
        "has 7 characters, but at least 12 are required",
    );
    account(
        json!({ "password": "p".repeat(1025) }),
        "spec.password",
        "from 1 to 1024 bytes",
    );
    account(json!({ "password": "hunter2\nhunter2" }), "spec.password", "line break");
    account(
        json!({ "password": ["hunter2 secret"] }),
        "spec.password",
        "must be a string, not a list",
    );
    account(json!({ "keys": line }), "spec.keys", "must be a list, not a string");
    account(
        json!({ "keys": ["nonsense"] }),
        "spec.keys[0].key",
        "begins with the key's algorithm",
    );
    account(
        json!({ "keys": ["ssh-ed25519 hunter2"] }),
        "spec.keys[0].key",
        "failed to parse the key",
    );
    account(
        json!({ "keys": [{ "key": 7 }] }),
        "spec.keys[0].key",
        "must be a string",
    );
    account(json!({ "keys": [{}] }), "spec.keys[0].key", "is missing");
    account(
        json!({ "keys": [{ "key": "../../etc/shadow" }] }),
        "spec.keys[0].key",
        "algorithm",
    );
    account(
        json!({ "keys": [{ "key": line, "x": 1 }] }),
        "spec.keys[0].x",
        "not a known field",
    );
    account(
        json!({ "keys": [{ "key": line, "comment": "a\u{1b}b" }] }),
        "spec.keys[0].comment",
        "control",
    );
    account(json!({ "keys": [line, line] }), "spec.keys[1]", "already");
    account(
        json!({ "keys": vec![line.clone(); 101] }),
        "spec.keys",
        "101 entries, over the limit of 100",
    );
    account(json!({ "home": { "folder": "/a" } }), "spec.home.storage", "is missing");
    account(
        json!({ "home": { "storage": "..", "folder": "/a" } }),
        "spec.home.storage",
        "folders",
    );
    account(json!({ "home": { "storage": "a\nb" } }), "spec.home.storage", "U+000A");
    account(
        json!({ "home": { "storage": "s", "folder": "/../etc" } }),
        "spec.home.folder",
        "contain `.` or `..`",
    );
    account(
        json!({ "home": { "storage": "s", "folder": "a" } }),
        "spec.home.folder",
        "beginning with `/`",
    );
    account(
        json!({ "home": { "storage": "s", "folder": "/a\nb" } }),
        "spec.home.folder",
        "control character",
    );
    account(
        json!({ "home": { "storage": "s", "folder": format!("/{}", "x".repeat(256)) } }),
        "spec.home.folder",
        "255",
    );
    account(
        json!({ "home": { "storage": "s", "path": "/" } }),
        "spec.home.path",
        "not a known field",
    );
    account(
        json!({ "mounts": [{ "path": "/", "storage": "s", "folder": "/" }] }),
        "spec.mounts[0].path",
        "reserved for `home`",
    );
    account(
        json!({ "mounts": [{ "storage": "s" }] }),
        "spec.mounts[0].path",
        "is missing",
    );
    let without_folder = json!({ "mounts": [{ "path": "/a", "storage": "s" }] });
    account(without_folder, "spec.mounts[0].folder", "is missing");
    let mount = |path: &str| json!({ "path": path, "storage": "s", "folder": "/" });
    let twice = json!({ "mounts": [mount("/a"), mount("/a/")] });
    account(twice, "spec.mounts[1].path", "already");
    let grant =
        |grant: Value| json!({ "mounts": [{ "path": "/a", "storage": "s", "folder": "/", "grants": [grant] }] });
    account(
        grant(json!({ "path": "/ab" })),
        "spec.mounts[0].grants[0].path",
        "outside its mount",
    );
    account(
        grant(json!({ "path": "/a", "allow": ["fly"] })),
        "spec.mounts[0].grants[0].allow[0]",
        "must be one of `read`",
    );
    account(
        grant(json!({ "may": [] })),
        "spec.mounts[0].grants[0].may",
        "not a known field",
    );
    account(
        json!({ "allowed_networks": ["10.0.0.0/33"] }),
        "spec.allowed_networks[0]",
        "an IP address or a network",
    );
    account(
        json!({ "allowed_networks": ["10.0.0.1/8"] }),
        "spec.allowed_networks[0]",
        "did you mean 10.0.0.0/8?",
    );
    account(
        json!({ "allowed_networks": [8] }),
        "spec.allowed_networks[0]",
        "must be a string",
    );
    account(json!({ "max_sessions": 0 }), "spec.max_sessions", "from 1 to");
    account(json!({ "max_sessions": -1 }), "spec.max_sessions", "from 1 to");
    account(json!({ "max_sessions": 1.5 }), "spec.max_sessions", "from 1 to");

    check(Kind::Administrator, json!({}), "spec.role", "is missing");
    check(Kind::Administrator, json!({ "role": "god" }), "spec.role", "viewer");
    check(Kind::ApiToken, json!({}), "spec.administrator", "is missing");
    check(
        Kind::ApiToken,
        json!({ "administrator": "a/b" }),
        "spec.administrator",
        "separator",
    );
    check(
        Kind::ApiToken,
        json!({ "administrator": "a", "secret": "hunter2" }),
        "spec.secret",
        "not a known field",
    );

    let service = |spec: Value, field: &str, fragment: &str| check(Kind::Service, spec, field, fragment);
    service(json!({ "host_keys": ["k"] }), "spec.port", "is missing");
    service(json!({ "port": 0, "host_keys": ["k"] }), "spec.port", "from 1 to 65535");
    service(
        json!({ "port": 65536, "host_keys": ["k"] }),
        "spec.port",
        "from 1 to 65535",
    );
    service(
        json!({ "port": "22", "host_keys": ["k"] }),
        "spec.port",
        "must be a number",
    );
    service(json!({ "port": 22 }), "spec.host_keys", "needs a host key");
    service(
        json!({ "port": 22, "host_keys": ["k"], "type": "telnet" }),
        "spec.type",
        "must be one of `sftp`",
    );
    service(
        json!({ "port": 22, "host_keys": ["k"], "banner": "\u{1b}[2J" }),
        "spec.banner",
        "control",
    );
    service(
        json!({ "port": 22, "host_keys": ["k"], "banner": "x".repeat(4097) }),
        "spec.banner",
        "4096",
    );
    service(
        json!({ "port": 22, "host_keys": ["k"], "max_sessions": 0 }),
        "spec.max_sessions",
        "from 1 to",
    );
    service(
        json!({ "port": 22, "host_keys": ["k"], "address": "nowhere" }),
        "spec.address",
        "IP address",
    );
    service(
        json!({ "port": 22, "host_keys": ["k"], "nodes": { "a/b": {} } }),
        "spec.nodes",
        "separator",
    );
    service(
        json!({ "port": 22, "host_keys": ["k"], "nodes": { "a": { "x": 1 } } }),
        "spec.nodes.a.x",
        "not a known",
    );

    check(
        Kind::HostKey,
        json!({ "algorithm": "dsa" }),
        "spec.algorithm",
        "must be one of `ed25519`",
    );
    check(
        Kind::HostKey,
        json!({ "private_key": "hunter2" }),
        "spec.private_key",
        "not a private key",
    );
    check(
        Kind::HostKey,
        json!({ "private_key": 1 }),
        "spec.private_key",
        "must be a string",
    );

    let storage = |root: &str, fragment: &str| check(Kind::Storage, json!({ "root": root }), "spec.root", fragment);
    storage("srv/files", "absolute");
    storage("/srv/../etc", "`..`");
    storage("/", "entire file system");
    storage("/srv\n", "control");
    storage(&format!("/{}", "x".repeat(5000)), "limit");
    check(Kind::Storage, json!({}), "spec.root", "is missing");
    check(
        Kind::Storage,
        json!({ "root": "/a", "durability": "some" }),
        "spec.durability",
        "strict",
    );
    check(
        Kind::Storage,
        json!({ "root": "/a", "reserve": -1 }),
        "spec.reserve",
        "expected a size",
    );

    check(
        Kind::Settings,
        json!({ "login_delay": "600001ms" }),
        "spec.login_delay",
        "from 0s to 10m",
    );
}

#[test]
fn settings_must_be_named_cluster() {
    let problem = build_one(&TestNode::new(), Kind::Settings, "other", json!({}))
        .err()
        .unwrap();
    assert!(problem.to_string().contains("must be `cluster`"), "{}", problem.detail);
}

#[test]
fn rejects_too_many_passwords_before_hashing() {
    let node = TestNode::new();
    let view = node.api.node.view();
    let context = ParseContext::new(&view, &node.api.node, UnixMillis(0));
    context.hashes.set(limits::MAX_HASHES_PER_CHANGE);
    let spec = json!({ "password": "long enough now" });
    let problem = build(&key(Kind::Account, "a"), spec, "spec", &context).err().unwrap();
    assert_eq!(problem.code, ProblemCode::TooLarge);
}

#[test]
fn key_line_yields_comment_and_fingerprint() {
    let line = public_key();
    let spec = json!({ "keys": [format!("{line} alice@laptop")] });
    let built = build_one(&TestNode::new(), Kind::Account, "a", spec).unwrap();
    let output = output_json(&built.spec);
    assert_eq!(output["keys"][0]["comment"], "alice@laptop");
    assert_eq!(output["keys"][0]["key"], line.as_str());
    assert!(
        output["keys"][0]["fingerprint"]
            .as_str()
            .unwrap()
            .starts_with("SHA256:")
    );
}

#[test]
fn responses_match_output_schema() {
    let node = TestNode::new();
    for (kind, sample) in [
        (Kind::Account, json!({})),
        (Kind::Administrator, json!({ "role": "owner" })),
        (Kind::ApiToken, json!({ "administrator": "anna" })),
        (Kind::Authority, json!({ "keys": [public_key()] })),
        (Kind::Ban, json!({ "account": "mallory" })),
        (
            Kind::Certificate,
            json!({ "self_signed": { "names": ["files.example.org"] } }),
        ),
        (Kind::Group, json!({})),
        (Kind::HostKey, json!({})),
        (Kind::Service, json!({ "port": 22, "host_keys": ["main"] })),
        (Kind::Settings, json!({})),
        (Kind::Storage, json!({ "root": "/srv" })),
    ] {
        let output = output_json(&build_one(&node, kind, "cluster", sample).unwrap().spec);
        // These fields are omitted unless they apply.
        let omitted = [
            "network",
            "password_imported",
            "temporary_credentials",
            "invitation_expires_at",
        ];
        let schema = argosy_model::schema::variant(output_schema(kind), &output);
        let described = properties(schema).filter(|(name, _)| omitted.iter().all(|field| name != field));
        let described: Vec<_> = described.map(|(name, _)| name).collect();
        assert_eq!(
            output.as_object().unwrap().keys().collect::<Vec<_>>(),
            described,
            "{kind}"
        );
        assert!(!output.to_string().contains(Secret::MARKER), "{output}");
    }
}

#[test]
fn every_declared_default_is_valid_input() {
    for kind in Kind::ALL {
        argosy_model::schema::for_each_node(&mut input_schema(kind).clone(), &mut |node| {
            for keyword in ["default", "x-min", "x-max"] {
                if let Some(value) = node.get(keyword).filter(|value| !value.is_null()) {
                    let checked = validate::check(node, &mut value.clone(), keyword);
                    assert_eq!(checked, Ok(()), "{kind}: {node}");
                }
            }
        });
    }
}

#[test]
fn export_omits_static_and_derived_defaults() {
    let node = TestNode::new();
    for (kind, minimal) in [
        (Kind::Account, json!({})),
        (
            Kind::Account,
            json!({ "home": { "storage": "s", "folder": "/" }, "keys": [{ "key": public_key() }] }),
        ),
        (Kind::Storage, json!({ "root": "/srv", "reserve": "5GiB" })),
        (Kind::Service, json!({ "type": "ftp", "port": 21 })),
        (
            Kind::Service,
            json!({ "type": "ftp", "port": 21, "ftp": { "active": false } }),
        ),
        (Kind::Settings, json!({ "login_delay": "1m" })),
    ] {
        let built = build_one(&node, kind, "cluster", minimal.clone()).unwrap();
        assert_eq!(export(&built.spec, false).spec, Some(minimal));
    }
}

#[test]
fn normalizes_storage_root() {
    for root in ["/srv/files", "/srv/files//", "//srv///files"] {
        let built = build_one(&TestNode::new(), Kind::Storage, "s", json!({ "root": root })).unwrap();
        assert_eq!(output_json(&built.spec)["root"], "/srv/files", "{root}");
    }
}

#[test]
fn crl_url_must_be_http_or_https() {
    let check = |url: &str| {
        let mut spec = json!({ "crl_url": url });
        validate::check(input_schema(Kind::Authority), &mut spec, "spec")
    };
    for url in [
        "http://crl.example.org/ca.crl",
        "https://crl.example.org/ca.crl",
        "https://[2001:db8::1]:8443/",
    ] {
        assert_eq!(check(url), Ok(()));
    }
    for url in [
        "",
        "crl.example.org",
        "/ca.crl",
        "ftp://crl.example.org/ca.crl",
        "https://",
        "https://user:password@crl.example.org/ca.crl",
        &format!("https://crl.example.org/{}", "x".repeat(4096)),
    ] {
        assert_eq!(check(url).unwrap_err().to_json()["field"], "spec.crl_url", "{url}");
    }
}

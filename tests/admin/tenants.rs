//! The boundary of a tenant, as its administrator and its accounts meet it.

use serde_json::{Value, json};

use crate::support::administrator::words;
use crate::support::background::BackgroundClient;
use crate::support::cluster::ADMIN_PORT;
use crate::support::process::{self, Process};
use crate::support::{Account, Administrator, Cluster, Login, Service, concurrent_guard, eventually, limits};

/// The name of the other tenant, and of an object of nearly every kind.
pub const VICTIM: &str = "victim";
/// Part of the content and the file names of the other tenant. No request contains it.
pub const SECRET: &str = "hush";
/// A name that nothing has.
const ABSENT: &str = "absent";

/// Starts a node with the tenants `finance` and [`VICTIM`].
pub fn start() -> Cluster {
    let cluster = Cluster::start(1);
    let tenant =
        |name| format!("- kind: tenant\n  name: {name}\n  spec: {{folders: [{{storage: files, path: /{name}}}]}}\n");
    let file = format!("objects:\n{}{}", tenant("finance"), tenant(VICTIM));
    cluster.cli(0, &words("apply -f -"), file.as_bytes()).assert_ok();
    cluster
}

fn put(cluster: &Cluster, path: &str, spec: Value) {
    cluster
        .api(0)
        .put(&format!("/api/v1/{path}?wait=enforced"), &spec)
        .assert_ok();
}

/// Creates the account `name` of `tenant`, whose home is `/TENANT/NAME`.
fn create_account(cluster: &Cluster, tenant: &str, name: &str) -> Account {
    let mut account = Account::new(cluster);
    account.name = name.to_owned();
    account.home = cluster.path(&format!("files/{tenant}/{name}"));
    account.spec["tenant"] = tenant.into();
    account.spec["home"]["folder"] = format!("/{tenant}/{name}").into();
    account.spec["sharing"] = json!({"allow": "all"});
    account.allow_links();
    account.put(cluster, 0);
    account
}

/// Waits until the owner finds an entry in `list` of the response for `path`, and returns its ID.
fn first_id(cluster: &Cluster, path: &str, list: &str) -> String {
    eventually(path, limits::CLIENT, || {
        let response = cluster.api(0).get(&format!("/api/v1/{path}")).json();
        let id = &response[list][0]["id"];
        (!id.is_null())
            .then(|| id.to_string().trim_matches('"').to_owned())
            .ok_or(response.to_string())
    })
}

/// What [`populate`] has left to attack.
pub struct Victim {
    /// Where one of its files is in the archive.
    archived: Value,
    /// The first part of a path that has an ID, and the ID.
    ids: Vec<(&'static str, String)>,
    /// A revision that changed its account.
    revision: u64,
    _session: BackgroundClient,
}

/// Gives the other tenant, and the cluster, something of everything.
pub fn populate(cluster: &Cluster) -> Victim {
    put(
        cluster,
        "tenants/victim",
        json!({"folders": [{"storage": "files", "path": "/victim"}], "description": SECRET,
        "allow_private_network": true, "max_size": "1GiB"}),
    );
    let mut account = create_account(cluster, VICTIM, VICTIM);
    let revision = account.update(cluster, 0, json!({"description": SECRET})).revision();
    let at = |path: &str| json!({"storage": "files", "path": format!("/victim/{path}")});
    #[rustfmt::skip]
    let objects = [
        ("groups", json!({"tenant": VICTIM, "description": SECRET})),
        ("storages", json!({"tenant": VICTIM, "type": "sftp", "host": "127.0.0.1", "port": 1, "username": SECRET, "password": "x", "allow_private_network": true})),
        ("pgp-keys", json!({"tenant": VICTIM, "user_id": SECRET})),
        ("expected-files", json!({"tenant": VICTIM, "account": VICTIM, "include": [SECRET], "cron": "0 23 * * *"})),
        ("transfers", json!({"tenant": VICTIM, "source": at(VICTIM), "destinations": [at(SECRET)], "after": "keep"})),
        ("event-handlers", json!({"tenant": VICTIM, "max_attempts": 1, "filter": {"events": ["file-arrived"]},
            "action": {"type": "webhook", "url": "http://127.0.0.1:1/hush", "allow_private_network": true}})),
        ("partners", json!({"tenant": VICTIM, "identifiers": [VICTIM], "as2": {"local_name": SECRET, "partner_name": SECRET}})),
        ("smtp-servers", json!({"host": "hush.invalid", "from": "a@example.org"})),
        ("scripts", json!({"source": "#!/bin/sh\necho hush\n"})),
        ("scanners", json!({"type": "clamd", "address": "hush.invalid:1"})),
        ("calendars", json!({"dates": ["12-25"]})),
        ("host-keys", json!({})),
        ("certificates", json!({"self_signed": {"names": ["hush.invalid"]}})),
        ("bans", json!({"network": "192.0.2.0/24", "reason": SECRET})),
    ];
    for (plural, spec) in objects {
        put(cluster, &format!("{plural}/{VICTIM}"), spec);
    }
    let login = Login::new(cluster, &account, 0);
    let file = account.write_local_file(cluster, "file", b"content");
    login.sftp(&format!("put {} hush.txt", file.display())).assert_ok();
    login
        .sftp(&format!("put {} old.tmp\nrm old.tmp", file.display()))
        .assert_ok();
    let mut session = login.spawn_python("sftp_commands.py", json!({}));
    session.expect("started");

    let service = Service::create_as(cluster, "http", &json!({}));
    let mut curl = process::command("curl");
    curl.args([
        "--fail",
        "--user",
        &format!("{VICTIM}:{}", account.password),
        "--json",
        r#"{"kind": "download", "path": "/hush.txt"}"#,
    ]);
    curl.arg(format!(
        "http://{}/api/files/v1/shares",
        cluster.nodes[0].socket_addr(service.port)
    ));
    process::run(curl, b"").assert_ok();
    let expires_at = argosy_model::clock::Clock::system().now() + std::time::Duration::from_secs(3600);
    let credential = json!({"name": VICTIM, "expires_at": expires_at.to_rfc3339()});
    cluster
        .api(0)
        .post("/api/v1/accounts/victim/temporary-credentials", &credential)
        .assert_ok();
    put(cluster, "accounts/victim-2", json!({"tenant": VICTIM}));
    put(
        cluster,
        "totp-enrollments/account:victim-2",
        json!({"secret": "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP"}),
    );
    first_id(cluster, "event-handlers/victim/dead-letters", "dead_letters");
    let file = first_id(cluster, "files?state=delivered", "files");

    let vera = Administrator::create(cluster, VICTIM, "--role operator --tenant victim");
    Administrator::create(cluster, "second-owner", "--role owner");
    cluster.cli(0, &words("settings set --approval true"), b"").assert_ok();
    vera.assert_refused(
        "file expected set victim --include hush-hush-2 --reason hush",
        "stored as change request",
    );
    // Approval would hide an attack that succeeds.
    let turn_off = words("settings set --approval false --emergency-override --reason test");
    cluster.cli(0, &turn_off, b"").assert_ok();
    let ids = vec![
        ("sessions", first_id(cluster, "sessions?protocol=sftp", "sessions")),
        ("shares", first_id(cluster, "shares", "shares")),
        ("files", file),
        ("change-requests", first_id(cluster, "change-requests", "requests")),
        ("totp-enrollments", "account:victim-2".to_owned()),
        ("nodes", "1".to_owned()),
        ("settings", "cluster".to_owned()),
    ];
    let archive = cluster.api(0).get("/api/v1/archive?reason=deleted").assert_ok().json();
    Victim {
        archived: archive["files"][0]["location"].as_object().unwrap().clone().into(),
        ids,
        revision,
        _session: session,
    }
}

impl Victim {
    fn id(&self, collection: &str) -> Option<&str> {
        self.ids
            .iter()
            .find(|(known, _)| *known == collection)
            .map(|(_, id)| id.as_str())
    }

    /// Returns valid bodies for an operation, which aim at the objects called `name`.
    fn bodies(&self, method: &str, path: &str, name: &str) -> Vec<Value> {
        let key = json!({"kind": "account", "name": name});
        match path.rsplit('/').next().unwrap() {
            _ if method == "PATCH" => vec![json!({"spec": {}}), json!({"spec": {"tenant": "finance"}})],
            _ if method == "PUT" => vec![json!({"spec": {"tenant": VICTIM}})],
            _ if path.starts_with("/api/v1/alerts/") => vec![json!({"ids": [name]})],
            "apply" => vec![
                json!({"deletes": [key]}),
                json!({"objects": [{"kind": "group", "name": "finance.own", "spec": {"groups": [name]}}]}),
                json!({"objects": [{"kind": "account", "name": "finance.own", "spec": {"tenant": name}}]}),
                json!({"objects": [{"kind": "account", "name": "finance.own", "spec": {"home": {"storage": name}}}]}),
                json!({"objects": [{"kind": "expected-file", "name": "finance.own", "spec": {"account": name, "cron": "0 1 * * *"}}]}),
                json!({"deletes": [{"kind": "group", "name": "finance.own"}], "expected": [{"kind": "account", "name": name, "revision": 1}]}),
            ],
            "undo" => vec![json!({"revision": self.revision, "revive": [key]})],
            "rollback" => vec![
                json!({"revision": self.revision - 1}),
                json!({"revision": self.revision - 1, "objects": [key]}),
            ],
            "delete" => vec![json!({}), json!({"delete_files": true})],
            "resends" => vec![
                json!({"ids": [self.id("files")]}),
                json!({"ids": [self.id("files")], "transfer": name}),
            ],
            "restores" => vec![
                json!({"files": [self.archived]}),
                json!({"files": [self.archived], "folder": {"storage": "files", "path": "/finance"}}),
            ],
            "erasures" => vec![json!({"files": [self.archived]}), json!({"ids": [self.id("files")]})],
            "retry" | "skip" | "discard" => vec![json!({"all": true})],
            "release" => vec![json!({"all": true})],
            "pause" => vec![json!({}), json!({"until": "2099-01-01T00:00:00Z"})],
            "rotation" => vec![json!({}), json!({"step": "retire"})],
            "onboarding" => vec![
                json!({"spec": {"tenant": "finance"}, "via": "login"}),
                json!({"route": "planted", "via": "login"}),
            ],
            "move" => vec![
                json!({"path": "/finance/stolen"}),
                json!({"storage": name, "path": "/planted"}),
            ],
            "upload" => vec![json!("planted")],
            "forget" => vec![json!({"paths": ["/a"]})],
            "folders" => vec![
                json!({"paths": ["/planted"]}),
                json!({"paths": ["/planted"], "storage": "files"}),
            ],
            "partner-key-tests" => vec![json!({"key": {"name": "{name}"}, "tenant": name, "name": name})],
            "temporary-credentials" => vec![json!({"expires_at": "2099-01-01T00:00:00Z"})],
            "test" => vec![json!({}), json!({"write": true, "folder": "/victim"})],
            "password" => vec![json!({"current_password": "x", "new_password": "y"})],
            "confirm" => vec![json!({"offer": "x", "code": "000000"})],
            "invitation" | "approve" => vec![json!({})],
            _ => Vec::new(),
        }
    }

    /// Returns the requests for an operation of the OpenAPI document, which aim at the objects called `name`.
    fn requests(&self, method: &str, path: &str, operation: &Value, name: &str) -> Vec<(String, String)> {
        let id = self.id(path.split('/').nth(3).unwrap_or_default()).unwrap_or(name);
        let target = path
            .replace("{name}", id)
            .replace("{id}", id)
            .replace("{revision}", &self.revision.to_string());
        let reports = argosy_model::catalog::ReportName::ALL
            .map(|report| target.replace("{report}", json!(report).as_str().unwrap()));
        let mut targets = if path.contains("{report}") {
            reports.to_vec()
        } else {
            vec![target.clone()]
        };
        if path.starts_with("/api/v1/storages/{name}/") || path.starts_with("/api/v1/stored-files/") {
            targets.push(path.replace("{name}", "files"));
        }
        if path.ends_with("/diff") {
            targets = vec![format!("{target}?kind=account&name={name}&from=1")];
        }
        let parameters = operation["parameters"].as_array().into_iter().flatten();
        for parameter in parameters.filter(|parameter| parameter["in"] == "query" && !path.ends_with("/diff")) {
            let value = match parameter["name"].as_str().unwrap() {
                "account" | "actor" | "group" | "name" | "storage" | "tenant" | "transfer" => name.to_owned(),
                "path" if path == "/api/v1/archive" => format!("files:/{name}"),
                "path" => format!("/{name}"),
                "revision" => self.revision.to_string(),
                "dry_run" | "with_credentials" => "true".to_owned(),
                "tracking_id" => self.id("files").unwrap().to_owned(),
                "session" => self.id("sessions").unwrap().to_owned(),
                _ => continue,
            };
            let plain = targets.iter().filter(|target| !target.contains('?'));
            targets.extend(Vec::from_iter(
                plain.map(|target| format!("{target}?{}={value}", parameter["name"].as_str().unwrap())),
            ));
        }
        let mut bodies = vec![String::new()];
        if operation["requestBody"].is_object() && operation["x-tenants"] == true {
            bodies = self.bodies(method, path, name).iter().map(Value::to_string).collect();
            assert!(!bodies.is_empty(), "add a body for {method} {path}");
        }
        targets
            .iter()
            .flat_map(|target| bodies.iter().map(|body| (target.clone(), body.clone())))
            .collect()
    }
}

/// Returns an OpenAPI document in which no parameter is a reference.
fn with_inline_parameters(document: &Value) -> Value {
    let mut inlined = document.clone();
    for methods in inlined["paths"].as_object_mut().unwrap().values_mut() {
        for operation in methods.as_object_mut().unwrap().values_mut() {
            for parameter in operation["parameters"].as_array_mut().unwrap() {
                *parameter = argosy_model::openapi::resolve(document, parameter).clone();
            }
        }
    }
    inlined
}

/// Returns what an attack could have changed, as the owner sees it.
fn state(cluster: &Cluster) -> Vec<Value> {
    let get = |path: &str, pointer: &str| {
        cluster
            .api(0)
            .get(&format!("/api/v1/{path}"))
            .assert_ok()
            .json()
            .pointer(pointer)
            .unwrap()
            .clone()
    };
    let mut find = process::command("find");
    find.arg(cluster.path("files/victim"))
        .args(["-not", "-path", "*/.argosy*"]);
    vec![
        get("history", "/entries/0"),
        get("archive?reason=deleted", "/files"),
        get("sessions?protocol=sftp", "/count"),
        get("shares", "/shares"),
        get("change-requests", "/requests"),
        get("event-handlers/victim/dead-letters", "/dead_letters/0/id"),
        get(
            "events?type=transfer-requested,resend-requested,handler-tested,storage-tested,invitation-sent&outcome=success",
            "/events",
        ),
        process::run(find, b"").assert_ok().stdout.into(),
    ]
}

/// Reads a stream until it has reached a new change of the caller's own, and returns it.
fn read_stream(cluster: &Cluster, fiona: &Administrator<'_>, target: &str, sentinel: &str) -> String {
    let mut curl = process::command("curl");
    let log = cluster.path(sentinel);
    curl.args(["-Ns", "--oauth2-bearer", &fiona.token, "--cacert"])
        .arg(cluster.nodes[0].data_dir.join("cluster/ca.crt"));
    curl.arg(format!("https://{}{target}", cluster.nodes[0].socket_addr(ADMIN_PORT)));
    let _curl = Process::start("curl", curl, &log);
    fiona.run(&format!("group create finance.{sentinel}"));
    eventually(target, limits::CLIENT, || {
        let text = std::fs::read_to_string(&log).unwrap();
        if text.contains(sentinel) { Ok(text) } else { Err(text) }
    })
}

#[test]
fn no_operation_reaches_or_reveals_another_tenant() {
    let _guard = concurrent_guard();
    let cluster = start();
    let fiona = Administrator::create(&cluster, "fiona", "--role operator --tenant finance");
    let victim = populate(&cluster);
    let owner = cluster.api(0);
    let before = state(&cluster);
    let document = with_inline_parameters(&owner.get("/api/v1/openapi.json").json());
    let mut problems = Vec::new();
    let mut revealing = std::collections::BTreeSet::new();
    let mut streams = Vec::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        // What needs no credential has nothing to do with hers.
        for (method, operation) in methods
            .as_object()
            .unwrap()
            .iter()
            .filter(|(_, operation)| operation["security"] != json!([]))
        {
            let method = &method.to_uppercase();
            if operation["responses"]["200"]["content"]["text/event-stream"].is_object() {
                streams.push(path.as_str());
                continue;
            }
            let send =
                |(target, body): &(String, String)| fiona.api.request(method, target, &[], body.as_bytes()).unwrap();
            let requests = [VICTIM, ABSENT].map(|name| victim.requests(method, path, operation, name));
            for (request, control) in requests[0].iter().zip(&requests[1]) {
                let response = send(request);
                let is_named = format!("{request:?}").contains(VICTIM);
                let status = response.status;
                let text = response.text();
                let mut report =
                    |what: &str| problems.push(format!("{method} {request:?} {what}: {status} {text:.400}"));
                if text.contains(SECRET) || text.contains(VICTIM) && !is_named {
                    report("reveals");
                } else if status >= 500 || status == 400 || operation["x-tenants"] != true && status != 403 {
                    report("has the wrong status");
                } else if method != "PUT" && status != 404 {
                    // Another's object must look like none.
                    let other = send(control);
                    let detail = |body: Value| body["detail"].to_string().replace(VICTIM, ABSENT);
                    if (status, detail(response.json())) != (other.status, detail(other.json())) {
                        report(&format!("differs from {}", other.text()));
                    }
                }
                if method == "GET" && owner.get(&request.0).text().contains(SECRET) {
                    revealing.insert(path);
                }
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    assert_eq!(state(&cluster), before);
    assert!(
        revealing.len() >= 30,
        "the owner finds the secret only in {revealing:?}"
    );

    assert_eq!(streams, ["/api/v1/events/follow"]);
    let events = read_stream(&cluster, &fiona, "/api/v1/events/follow?since=1d", "followed");
    assert!(!events.contains(SECRET), "{events}");
    let counts = fiona.api.get("/api/v1/file-counts").json();
    assert!(
        counts["days"]
            .as_array()
            .unwrap()
            .iter()
            .all(|day| day["totals"]["arrived"]["files"]
                .as_u64()
                .or(day["arrived"]["files"].as_u64())
                == Some(0)),
        "{counts}"
    );
    assert_eq!(fiona.api.get("/api/v1/sessions").json()["count"], 0);
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: slow"]
fn objects_cannot_leave_their_tenant() {
    let _guard = concurrent_guard();
    let cluster = start();
    let fiona = Administrator::create(&cluster, "fiona", "--role operator --tenant finance");
    put(&cluster, "scripts/central", json!({"source": "#!/bin/sh\n"}));
    put(
        &cluster,
        "pgp-keys/other",
        json!({"tenant": VICTIM, "user_id": "other"}),
    );
    put(
        &cluster,
        "groups/all",
        json!({"mounts": [{"path": "/all", "storage": "files", "folder": "/"}]}),
    );
    put(&cluster, "storages/alias", json!({"root": cluster.path("files")}));
    let at = |path: &str| json!({"storage": "files", "path": path});
    let transfer = |fields: Value| {
        let mut spec = json!({"source": at("/finance/in"), "destinations": [at("/finance/out")]});
        spec.as_object_mut()
            .unwrap()
            .extend(fields.as_object().unwrap().clone());
        spec
    };
    let server = |host: &str, is_private| json!({"type": "sftp", "host": host, "username": "u", "password": "p", "allow_private_network": is_private});
    const OUTSIDE: &str = "outside tenant `finance`";
    const NOT_SHARED: &str = "tenant `finance` does not have";
    #[rustfmt::skip]
    let cases = [
        ("accounts", json!({"home": {"storage": "files", "folder": "/"}}), OUTSIDE),
        ("accounts", json!({"home": {"storage": "files", "folder": "/finance2"}}), OUTSIDE),
        ("accounts", json!({"home": {"storage": "files", "folder": "/finance/..\\victim"}}), ""),
        ("accounts", json!({"home": {"storage": "files", "folder": "/finance/../victim"}}), ""),
        ("accounts", json!({"home": {"storage": "alias", "folder": "/finance"}}), OUTSIDE),
        ("accounts", json!({"mounts": [{"path": "/v", "storage": "files", "folder": "/victim"}]}), OUTSIDE),
        ("accounts", json!({"home": {"storage": "files", "after_download": {"action": "archive", "archive": "/../../victim"}}}), ""),
        ("accounts", json!({"groups": ["all"]}), NOT_SHARED),
        ("accounts", json!({"tenant": VICTIM}), "one of your tenants"),
        ("groups", json!({"mounts": [{"path": "/u", "storage": "files", "folder": "/{username}"}]}), OUTSIDE),
        ("groups", json!({"mounts": [{"path": "/u", "storage": "files", "folder": "/finance{username}"}]}), OUTSIDE),
        ("transfers", transfer(json!({"source": at("/victim")})), OUTSIDE),
        ("transfers", transfer(json!({"destinations": [at("/victim")]})), OUTSIDE),
        ("transfers", transfer(json!({"after": "archive", "archive": {"path": "/victim"}})), OUTSIDE),
        ("transfers", transfer(json!({"error_folder": {"path": "/victim"}})), OUTSIDE),
        ("transfers", transfer(json!({"after_script": "central"})), NOT_SHARED),
        ("transfers", transfer(json!({"steps": [{"type": "pgp-encrypt", "recipients": ["other"]}]})), NOT_SHARED),
        ("storages", json!({"root": "/etc"}), "must be an SFTP, FTP, SMB, WebDAV or HTTP server"),
        ("storages", server("127.0.0.1", true), "may not reach them"),
        ("event-handlers", json!({"action": {"type": "webhook", "url": "http://127.0.0.1/", "allow_private_network": true}}), "may not reach them"),
        ("event-handlers", json!({"action": {"type": "script", "script": "central"}}), NOT_SHARED),
        ("event-handlers", json!({"action": {"type": "file"}}), "must be `email` or `webhook`"),
        ("event-handlers", json!({"tenant": null, "action": {"type": "webhook", "url": "https://example.org/", "template": "{{ [[0] * 9999] * 9999 == 1 }}"}}), "simple filters"),
        ("scripts", json!({"source": "#!/bin/sh\n"}), "whole cluster"),
        ("administrators", json!({"role": "viewer"}), "whole cluster"),
        ("tenants", json!({}), "whole cluster"),
    ];
    for (plural, spec, expected) in cases {
        let response = fiona.api.put(&format!("/api/v1/{plural}/finance.attempt"), &spec);
        assert!(
            (400..500).contains(&response.status) && response.text().contains(expected),
            "{spec}: {}",
            response.text()
        );
    }
    fiona
        .api
        .put("/api/v1/transfers/finance.inside", &transfer(json!({})))
        .assert_ok();
    // A name can resolve to a private address.
    fiona
        .api
        .put("/api/v1/storages/finance.near", &server("localhost", false))
        .assert_ok();
    fiona.assert_refused("storage test finance.near", "private");

    // An owner cannot break the boundary either, and moves it only where nothing is left outside.
    let owner = Administrator::with_token(&cluster, &cluster.token);
    owner.assert_refused("tenant create nested --folder files:/finance/sub", "overlaps");
    owner.assert_refused("tenant create twin --folder alias:/finance", "overlaps");
    owner.assert_refused("tenant set finance --folder files:/elsewhere", OUTSIDE);
    owner.assert_refused("tenant set finance --shared-group all", OUTSIDE);
    owner.assert_refused("tenant delete finance", "remove the reference");
    owner.assert_refused(
        "administrator create boss --role owner --tenant finance",
        "needs the role",
    );
    owner.run("tenant set finance --shared-script central --max-accounts 1");
    fiona
        .api
        .put(
            "/api/v1/transfers/finance.inside",
            &transfer(json!({"after_script": "central"})),
        )
        .assert_ok();
    fiona.assert_refused("script delete central", "whole cluster");
    fiona.run("account create finance.first");
    fiona.assert_refused("account create finance.second", "limit of 1 accounts");
    fiona.assert_refused("pgp-key create other --user-id x", "`finance.other`");

    let limited = Administrator::with_token(
        &cluster,
        &owner.run("administrator token create limited --administrator admin --tenant finance"),
    );
    assert!(limited.run("profile whoami").starts_with("admin (operator of finance)"));
    limited.assert_refused("node list", "limited to tenants");
    assert!(owner.run("account list --tenant finance").contains("TENANT"));
    owner.run("settings set --metrics-network 192.0.2.0/24");
    fiona.api.get("/metrics").assert_problem(&[403]);
}

#[test]
#[ignore = "full: repeats a rule in a tenant"]
fn tenant_administrator_runs_own_transfers_within_the_limits() {
    let _guard = concurrent_guard();
    let cluster = start();
    let fiona = Administrator::create(&cluster, "fiona", "--role operator --tenant finance");
    let owner = Administrator::with_token(&cluster, &cluster.token);
    fiona.run("account create finance.plain --home-storage files");
    assert!(fiona.run("account list").contains("files:/finance/finance.plain"));
    let account = create_account(&cluster, "finance", "acme");
    let at = |path: &str| json!({"storage": "files", "path": path});
    let transfer = json!({"source": at("/finance/acme"), "destinations": [at("/finance/erp")], "after": "delete"});
    fiona
        .api
        .put("/api/v1/transfers/finance.erp?wait=enforced", &transfer)
        .assert_enforced();
    let login = Login::new(&cluster, &account, 0);
    let file = account.write_local_file(&cluster, "file", &[7; 3000]);
    login.sftp(&format!("put {} order.csv", file.display())).assert_ok();
    eventually("the delivery", limits::CLIENT, || {
        let files = fiona.run("file list");
        (files.contains("order.csv") && files.contains("delivered"))
            .then_some(())
            .ok_or(files)
    });
    let events = fiona.run("events search -o json");
    assert!(
        events.contains("file-arrived") && events.contains("transfer-delivered") && !events.contains("node-started"),
        "{events}"
    );
    assert!(fiona.run("history").contains("erp") && fiona.run("report volume").contains("acme"));

    // An existing link must not become a way out as the folder of a mount or of a transfer.
    std::fs::create_dir_all(cluster.path("files/victim")).unwrap();
    std::fs::write(cluster.path("files/victim/hush.txt"), "content").unwrap();
    std::os::unix::fs::symlink("../victim", cluster.path("files/finance/door")).unwrap();
    fiona.run(
        "account mount add acme --path /door --storage files --folder /finance/door --allow all --adopt-files --wait",
    );
    let listing = login.sftp("ls /door\nget /door/hush.txt /dev/null").assert_failed();
    assert!(!listing.stdout.contains("/door/hush.txt\n/"), "{}", listing.stdout);
    let entries = fiona
        .api
        .get("/api/v1/storages/files/entries?path=/finance/door")
        .text();
    assert!(!entries.contains(SECRET), "{entries}");
    let sweep = json!({"source": at("/finance/door"), "destinations": [at("/finance/loot")], "paused": true});
    fiona
        .api
        .put("/api/v1/transfers/finance.sweep?wait=enforced", &sweep)
        .assert_ok();
    let plan = fiona.cli("transfer run finance.sweep --dry-run").combined();
    assert!(!plan.contains(SECRET), "{plan}");

    owner.run("tenant set finance --max-size 5000B --wait");
    eventually("the quota", limits::CLIENT, || {
        let quotas = fiona.run("account quota list -o json");
        quotas.contains("3000").then_some(()).ok_or(quotas)
    });
    login
        .sftp(&format!("put {} second.csv", file.display()))
        .assert_failed();
    let service = Service::create(&cluster, &json!({}));
    owner.run(&format!("tenant set finance --service {} --wait", service.name));
    assert!(!login.succeeds() && service.login(&account, 0).succeeds());
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: repeats a rule in a tenant"]
fn new_tenant_and_transfer_inherit_nothing_with_their_names() {
    let _guard = concurrent_guard();
    let cluster = start();
    let api = cluster.api(0);
    let at = |path: &str| json!({"storage": "files", "path": format!("/finance/{path}")});
    let transfer = |source| json!({"tenant": "finance", "source": at(source), "destinations": [at("erp")]});
    let account = create_account(&cluster, "finance", SECRET);
    put(&cluster, "transfers/erp", transfer(SECRET));
    let file = account.write_local_file(&cluster, "file", b"content");
    Login::new(&cluster, &account, 0)
        .sftp(&format!("put {} hush.txt", file.display()))
        .assert_ok();
    let file = first_id(&cluster, "files?state=delivered", "files");
    first_id(&cluster, "events?type=transfer-completed", "events");
    first_id(&cluster, "events?type=session-ended", "events");
    for path in ["transfers/erp", "accounts/hush", "tenants/finance"] {
        api.delete(&format!("/api/v1/{path}")).assert_ok();
    }

    put(
        &cluster,
        "tenants/finance",
        json!({"folders": [{"storage": "files", "path": "/finance"}]}),
    );
    put(&cluster, "transfers/erp", transfer("new"));
    let fiona = Administrator::create(&cluster, "fiona", "--role operator --tenant finance");
    for command in [
        "file list",
        "events search -o json",
        "history",
        "report volume",
        "report changes",
    ] {
        let output = fiona.run(command);
        assert!(!output.contains(SECRET), "{command}: {output}");
    }
    fiona.api.get(&format!("/api/v1/files/{file}")).assert_problem(&[404]);
    eventually("the new transfer has a node and no history", limits::CLIENT, || {
        let status = api.get("/api/v1/transfers/erp/status").json();
        let is_fresh = status["node"].is_string() && status["history"]["delivered_today"] == 0;
        is_fresh.then_some(()).ok_or(status.to_string())
    });
}

//! Runs the golden access matrix (`tests/matrix/access.json`) over SFTP, SCP, FTP, both kinds of FTPS, HTTP and HTTPS
//! against real nodes. Also tests changes to a shared folder's groups while their members are logged in.
//!
//! A unit test in `access` checks the same matrix against the permission logic directly.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::support::account::{public_key, test_key};
use crate::support::background::BackgroundClient;
use crate::support::ldap::{Slapd, put_provider, user_dn};
use crate::support::{Account, Cluster, Login, Service, concurrent_guard, eventually, limits, shared_cluster};

const MATRIX: &str = include_str!("../matrix/access.json");

/// State that a path must be in before an operation is attempted on it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Precondition {
    File,
    Folder,
    Absent,
}

/// Each operation with its precondition.
const OPERATIONS: [(&str, Precondition); 11] = [
    ("read", Precondition::File),
    ("list", Precondition::Folder),
    ("write", Precondition::Absent),
    ("overwrite", Precondition::File),
    ("append", Precondition::File),
    ("rename", Precondition::File),
    ("delete", Precondition::File),
    ("mkdir", Precondition::Absent),
    ("rmdir", Precondition::Folder),
    ("set-attributes", Precondition::File),
    ("links", Precondition::Absent),
];

/// Each SSH protocol with the operations that it supports. An empty list means all.
const SSH_PROTOCOLS: [(&str, &[&str]); 2] = [("sftp", &[]), ("scp", &["read", "list", "write", "overwrite", "mkdir"])];

/// Creates an account from `spec` instead of the default test spec, and adds a key and a password.
fn create_account(cluster: &Cluster, name: &str, spec: &Value) -> Account {
    let mut spec = spec.clone();
    spec["keys"] = json!([{"key": public_key(test_key(0))}]);
    let password = "tkvx wpzb Qj5".to_owned();
    spec["password"] = json!(password);
    let account = Account {
        name: name.to_owned(),
        password,
        key: test_key(0).to_owned(),
        spec,
        home: cluster.path("files").join("matrix").join(name),
        bucket: None,
        codec: Default::default(),
    };
    account.put(cluster, 0);
    account
}

fn put_object(cluster: &Cluster, kind: &str, name: &str, spec: &Value) {
    let path = format!(
        "{}/{name}?wait=enforced&timeout=10s",
        crate::support::collection_path(kind)
    );
    cluster.api(0).put(&path, spec).assert_enforced();
}

/// Returns an account's mounts as (virtual path, storage folder), longest path first. The account's own mounts take
/// precedence over those of its groups.
fn mounts(objects: &Objects, spec: &Value) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut add = |mount: &Value, mount_path: &str| {
        let folder = mount["folder"].as_str().unwrap().to_owned();
        if !found.iter().any(|(existing, _)| existing == mount_path) {
            found.push((mount_path.to_owned(), folder));
        }
    };
    if spec["home"].is_object() {
        add(&spec["home"], "/");
    }
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut pending = vec![spec.clone()];
    while !pending.is_empty() {
        let current = pending.remove(0);
        for mount in list(&current["mounts"]) {
            add(&mount, mount["path"].as_str().unwrap());
        }
        for group in list(&current["groups"]) {
            pending.push(objects[&("group".to_owned(), group.as_str().unwrap().to_owned())].clone());
        }
    }
    found.sort_by_key(|(mount_path, _)| std::cmp::Reverse(mount_path.len()));
    found
}

fn resolve_on_disk(root: &Path, mounts: &[(String, String)], path: &str) -> PathBuf {
    let covers =
        |mount_path: &str| mount_path == "/" || path == mount_path || path.starts_with(&format!("{mount_path}/"));
    let (mount_path, folder) = mounts.iter().find(|(mount_path, _)| covers(mount_path)).unwrap();
    let relative = path[mount_path.len()..].trim_start_matches('/');
    root.join(folder.trim_start_matches('/')).join(relative)
}

fn prepare(disk_path: &Path, precondition: Precondition) {
    let _ = std::fs::remove_dir_all(disk_path);
    let _ = std::fs::remove_file(disk_path);
    let _ = std::fs::remove_file(format!("{}-moved", disk_path.display()));
    std::fs::create_dir_all(disk_path.parent().unwrap()).unwrap();
    match precondition {
        Precondition::File => std::fs::write(disk_path, b"before").unwrap(),
        Precondition::Folder => std::fs::create_dir(disk_path).unwrap(),
        Precondition::Absent => {}
    }
}

/// Returns the matrix with object and folder names that are unique to `run`. Runs execute concurrently and would
/// otherwise create and remove the same files.
fn matrix_for_run(run: &str) -> Value {
    let text = MATRIX.replace("\"mx-", &format!("\"mx-{run}-"));
    let text = text.replace("\"/matrix/", &format!("\"/matrix-{run}/"));
    serde_json::from_str(&text).unwrap()
}

#[test]
fn sftp_and_scp_follow_access_matrix() {
    let shared = shared_cluster();
    for (protocol, supported) in SSH_PROTOCOLS {
        let is_supported = |(name, _): &(&str, _)| supported.is_empty() || supported.contains(name);
        let operations: Vec<_> = OPERATIONS.into_iter().filter(is_supported).collect();
        check_matrix(&shared, protocol, &operations, |account, node| {
            Login::new(&shared, account, node).spawn_python("matrix.py", json!({"protocol": protocol}))
        });
    }
}

#[test]
#[ignore = "full: repeats a rule for another protocol"]
fn ftps_follows_access_matrix() {
    check_matrix_over_ftp(&shared_cluster(), "ftps");
}

#[test]
#[ignore = "full: repeats a rule for another protocol"]
fn file_api_and_webdav_follow_access_matrix() {
    let shared = shared_cluster();
    check_matrix_over_http(&shared, "https", "api");
    check_matrix_over_http(&shared, "https", "dav");
}

#[test]
#[ignore = "full: runs the matrix four times"]
fn plain_and_implicit_tls_services_follow_access_matrix() {
    let shared = shared_cluster();
    check_matrix_over_ftp(&shared, "ftp");
    check_matrix_over_ftp(&shared, "ftps-implicit");
    check_matrix_over_http(&shared, "http", "api");
    check_matrix_over_http(&shared, "http", "dav");
}

fn check_matrix_over_ftp(shared: &Cluster, kind: &str) {
    let operations: Vec<_> = OPERATIONS.into_iter().filter(|(name, _)| *name != "links").collect();
    let service = Service::create_with_tls(shared, kind, &json!({}));
    check_matrix(shared, kind, &operations, |account, node| {
        let login = service.login(account, node).with_password();
        login.spawn_python("ftp_matrix.py", json!({"protocol": kind}))
    });
}

/// Operations that neither the file API nor WebDAV supports.
const UNSUPPORTED_OVER_HTTP: [&str; 2] = ["append", "links"];

fn check_matrix_over_http(shared: &Cluster, kind: &str, interface: &str) {
    let operations: Vec<_> = OPERATIONS
        .into_iter()
        .filter(|(name, _)| !UNSUPPORTED_OVER_HTTP.contains(name))
        .collect();
    let service = Service::create_with_tls(shared, kind, &json!({}));
    check_matrix(shared, &format!("{kind}-{interface}"), &operations, |account, node| {
        let login = service.login(account, node).with_password();
        login.spawn_python("http_matrix.py", json!({"protocol": kind, "interface": interface}))
    });
}

/// The specs of the matrix's objects, by kind and name.
type Objects = BTreeMap<(String, String), Value>;

/// A matrix whose objects exist in a cluster.
struct Matrix {
    rows: Value,
    objects: Objects,
    accounts: BTreeMap<String, Account>,
}

fn create_matrix(shared: &Cluster, run: &str, create_user: impl Fn(&str, &Value) -> Account) -> Matrix {
    let matrix = matrix_for_run(run);
    let mut objects = BTreeMap::new();
    let mut accounts = BTreeMap::new();
    for row in matrix["objects"].as_array().unwrap() {
        let kind = row["kind"].as_str().unwrap();
        let name = row["name"].as_str().unwrap();
        objects.insert((kind.to_owned(), name.to_owned()), row["spec"].clone());
        match kind {
            "account" => {
                accounts.insert(name.to_owned(), create_user(name, &row["spec"]));
            }
            _ => put_object(shared, kind, name, &row["spec"]),
        }
    }
    let rows = matrix["rows"].clone();
    Matrix {
        rows,
        objects,
        accounts,
    }
}

fn check_matrix(
    shared: &Cluster,
    run: &str,
    operations: &[(&str, Precondition)],
    connect: impl Fn(&Account, usize) -> BackgroundClient,
) {
    let matrix = create_matrix(shared, run, |name, spec| create_account(shared, name, spec));
    check_rows(shared, &matrix, operations, connect);
}

fn check_rows(
    shared: &Cluster,
    matrix: &Matrix,
    operations: &[(&str, Precondition)],
    connect: impl Fn(&Account, usize) -> BackgroundClient,
) {
    let Matrix {
        rows,
        objects,
        accounts,
    } = matrix;
    let root = shared.path("files");
    let mut clients: BTreeMap<&str, BackgroundClient> = BTreeMap::new();
    let mut mismatches = Vec::new();
    for (number, row) in rows.as_array().unwrap().iter().enumerate() {
        let account = row["account"].as_str().unwrap();
        let path = row["path"].as_str().unwrap();
        let client = clients.entry(account).or_insert_with(|| {
            let mut client = connect(&accounts[account], number % 3);
            client.expect("started");
            client
        });
        let disk_path = resolve_on_disk(&root, &mounts(objects, &accounts[account].spec), path);
        for (operation, precondition) in operations {
            prepare(&disk_path, *precondition);
            client.send(&format!("{operation} {path}"));
            let denied = client.expect("command")["denied"].clone();
            let allowed = row["allow"].as_array().unwrap().contains(&json!(operation));
            if denied != json!(!allowed) {
                mismatches.push(format!("{account}: {operation} {path}: denied: {denied}"));
            }
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    shared.assert_no_panics();
}

/// Creates a directory user, and a provider for that user alone that gives the home and the groups of `spec`.
fn create_directory_user(cluster: &Cluster, slapd: &Slapd, name: &str, spec: &Value) -> Account {
    let mut user = slapd.add_user(cluster, name);
    user.spec = spec.clone();
    let mut provider = slapd.provider_spec();
    provider["user_filter"] = json!(format!("(uid={name})"));
    provider["home"] = spec["home"].clone();
    if let Some(folder) = spec["home"]["folder"].as_str() {
        provider["home"]["folder"] = json!(format!("{folder}/{{username}}"));
        user.spec["home"]["folder"] = json!(format!("{folder}/{name}"));
    }
    let mut mappings = Vec::new();
    for group in spec["groups"].as_array().into_iter().flatten() {
        let external = format!("{name}-in-{}", group.as_str().unwrap());
        slapd.add_group(&external, &[user_dn(name)]);
        mappings.push(json!({"external": external, "groups": [group]}));
    }
    provider["group_mappings"] = json!(mappings);
    put_provider(cluster, name, &provider);
    user
}

#[test]
#[ignore = "full: runs the matrix 36 times"]
fn ldap_users_follow_access_matrix_on_every_node_and_without_quorum() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let slapd = Slapd::start();
    let mut matrix = create_matrix(&cluster, "ldap", |name, spec| {
        create_directory_user(&cluster, &slapd, name, spec)
    });
    // Only an account has mounts and grants of its own.
    matrix.rows.as_array_mut().unwrap().retain(|row| {
        let spec = &matrix.accounts[row["account"].as_str().unwrap()].spec;
        spec["mounts"].is_null() && spec["grants"].is_null()
    });
    let services = ["ftp", "ftps", "ftps-implicit", "http", "https"]
        .map(|kind| (kind, Service::create_with_tls(&cluster, kind, &json!({}))));
    let select = |is_supported: &dyn Fn(&str) -> bool| -> Vec<_> {
        OPERATIONS.into_iter().filter(|(name, _)| is_supported(name)).collect()
    };
    // One client address for each service, because a test process has a limited number of them.
    let login_as = |login: &Login, account: &Account| Login {
        account: account.clone(),
        ..login.clone()
    };
    let anybody = matrix.accounts.values().next().unwrap();
    let check_node = |node: usize| {
        let ssh = Login::new(&cluster, anybody, node);
        for (protocol, supported) in SSH_PROTOCOLS {
            let operations = select(&|name| supported.is_empty() || supported.contains(&name));
            check_rows(&cluster, &matrix, &operations, |account, _| {
                login_as(&ssh, account).spawn_python("matrix.py", json!({"protocol": protocol}))
            });
        }
        for (kind, service) in &services {
            let (script, interfaces, unsupported): (_, &[&str], &[&str]) = if kind.starts_with("ftp") {
                ("ftp_matrix.py", &[""], &["links"])
            } else {
                ("http_matrix.py", &["api", "dav"], &UNSUPPORTED_OVER_HTTP)
            };
            let login = service.login(anybody, node).with_password();
            for interface in interfaces {
                check_rows(
                    &cluster,
                    &matrix,
                    &select(&|name| !unsupported.contains(&name)),
                    |account, _| {
                        login_as(&login, account)
                            .spawn_python(script, json!({"protocol": kind, "interface": interface}))
                    },
                );
            }
        }
    };
    (0..3).for_each(check_node);
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    eventually("the node reports the loss of quorum", limits::LINE, || {
        let status = cluster.api(0).get("/health/cluster").status;
        (status == 503).then_some(()).ok_or_else(|| status.to_string())
    });
    check_node(0);
}

/// The textbook example: one folder, one group with read access and one with full access.
#[test]
#[ignore = "full: slow"]
fn group_changes_apply_to_open_sessions() {
    let shared = shared_cluster();
    let mount = |grants: Value| json!({"mounts": [{"path": "/shared", "storage": "files", "folder": "/textbook", "grants": grants}]});
    put_object(
        &shared,
        "group",
        "tb-readers",
        &mount(json!([{"allow": ["read", "list"]}])),
    );
    put_object(&shared, "group", "tb-writers", &mount(json!([{"allow": ["all"]}])));
    let spec = |groups: Value| json!({"groups": groups});
    let reader = create_account(&shared, "tb-reader", &spec(json!(["tb-readers"])));
    let writer = create_account(&shared, "tb-writer", &spec(json!(["tb-writers"])));
    let mut both = create_account(&shared, "tb-both", &spec(json!(["tb-readers", "tb-writers"])));
    let folder = shared.path("files").join("textbook");
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("plan"), b"the plan").unwrap();

    let connect = |account: &Account, node: usize| {
        let mut client = Login::new(&shared, account, node).spawn_python("idle.py", json!({}));
        client.expect("started");
        client
    };
    let mut clients = [connect(&reader, 0), connect(&writer, 1), connect(&both, 2)];
    let mut check = |line: &str, expected: [bool; 3]| {
        for (client, expected) in clients.iter_mut().zip(expected) {
            client.send(line);
            let report = client.expect("command");
            assert_eq!(report["error"].is_null(), expected, "{report}");
        }
    };
    check("list /shared", [true, true, true]);
    check("get /shared/plan", [true, true, true]);
    check("put /shared/new", [false, true, true]);
    check("list /", [true, true, true]);
    check("put /new", [false, false, false]);

    // A denial added to one group applies immediately to the open session of the member of both groups.
    let mut stricter = mount(json!([{"allow": ["read", "list"]}]));
    stricter["grants"] = json!([{"glob": "/shared/*.locked", "deny": ["write", "overwrite"]}]);
    put_object(&shared, "group", "tb-readers", &stricter);
    check("put /shared/a.locked", [false, true, false]);
    check("put /shared/a.open", [false, true, true]);

    // A denial from a parent group has the same effect. An account's own grant overrides its groups' denials.
    put_object(
        &shared,
        "group",
        "tb-blind",
        &json!({"grants": [{"path": "/shared", "deny": ["read"]}]}),
    );
    stricter["groups"] = json!(["tb-blind"]);
    put_object(&shared, "group", "tb-readers", &stricter);
    check("get /shared/plan", [false, true, false]);
    both.update(
        &shared,
        1,
        json!({"grants": [{"path": "/shared/plan", "allow": ["read"]}]}),
    );
    check("get /shared/plan", [false, true, true]);

    // Leaving the group removes access to the folder without a new login.
    both.update(&shared, 2, json!({"groups": [], "grants": []}));
    check("get /shared/plan", [false, true, false]);
    let in_use = shared
        .api(0)
        .delete("/api/v1/groups/tb-readers")
        .assert_problem(&[409])
        .text();
    assert!(
        in_use.contains("is in use by account") && in_use.contains("reference"),
        "{in_use}"
    );
    let inherits = |group: &str, from: &str| {
        shared
            .api(0)
            .put(&format!("/api/v1/groups/{group}"), &json!({"groups": [from]}))
    };
    inherits("tb-readers", "tb-readers").assert_problem(&[422]);
    inherits("tb-guests", "tb-readers").assert_ok();
    let cycle = inherits("tb-readers", "tb-guests").assert_problem(&[422]).text();
    assert!(
        cycle.contains("tb-guests") && cycle.contains("break the cycle"),
        "{cycle}"
    );
}

#[test]
fn upload_is_not_published_after_group_loses_write() {
    let shared = shared_cluster();
    let group =
        |grants: Value| json!({"mounts": [{"path": "/box", "storage": "files", "folder": "/taken", "grants": grants}]});
    put_object(&shared, "group", "taken", &group(json!([{"allow": ["all"]}])));
    let member = create_account(&shared, "taken-member", &json!({"groups": ["taken"]}));
    let mut client = Login::new(&shared, &member, 0).spawn_python("slow_put.py", json!({"path": "/box/file"}));
    client.expect("started");
    put_object(&shared, "group", "taken", &group(json!([{"allow": ["read", "list"]}])));
    let ended = client.expect_within("ended", limits::CLIENT);
    assert!(!ended["ended"].is_null(), "{ended}");
    assert!(
        !shared.path("files").join("taken/file").exists(),
        "the upload was published"
    );
}

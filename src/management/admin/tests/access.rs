//! Permission checks of `argosy_model::access`, on objects that the admin API parses.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;

use argosy_model::access::{Access, CaseInsensitiveStorages, Decision, decide, may_move_folder};
use argosy_model::catalog::limits::MAX_INHERITED;
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{
    Account, Grant, GrantScope, Group, Kind, Mount, ObjectKey, Operation, Operations, Restrictions, Service, Spec,
    TokenAccess, TokenScope, View,
};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use serde_json::Value;

use crate::dto::{self, ParseContext};
use crate::testing::TestNode;

fn path(text: &str) -> VirtualPath {
    VirtualPath::parse(text.as_bytes()).unwrap()
}

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

/// Builds a view from objects with `kind`, `name` and `spec` in the format of the admin API.
fn view(objects: &Value) -> Arc<View> {
    let node = TestNode::new();
    let mut view = View::default();
    for row in objects.as_array().unwrap() {
        let text = |field: &str| row[field].as_str().unwrap().to_owned();
        let key = ObjectKey {
            kind: Kind::parse(&text("kind")).unwrap(),
            name: name(&text("name")),
        };
        let empty = View::default();
        let context = ParseContext::new(&empty, &node.api.node, UnixMillis(0));
        let built = dto::build(&key, row["spec"].clone(), "spec", &context).unwrap();
        match built.spec {
            Spec::Account(spec) => {
                view.accounts.insert(key.name, object(&text("name"), spec));
            }
            Spec::Group(spec) => {
                view.groups.insert(key.name, object(&text("name"), spec));
            }
            Spec::Service(spec) => {
                view.services.insert(key.name, object(&text("name"), spec));
            }
            Spec::Storage(spec) => {
                view.storages.insert(key.name, object(&text("name"), spec));
            }
            other => panic!("{other:?}"),
        }
    }
    Arc::new(view)
}

fn access(view: &Arc<View>, account: &str) -> Access {
    Access::new(view.clone(), view.account(account).unwrap())
}

/// Checks the access matrix, which every protocol's tests also use, directly against `decide`.
#[test]
fn decisions_match_access_matrix() {
    let matrix: Value = serde_json::from_str(include_str!("../../../../tests/matrix/access.json")).unwrap();
    let view = view(&matrix["objects"]);
    for row in matrix["rows"].as_array().unwrap() {
        let account = row["account"].as_str().unwrap();
        let target = row["path"].as_str().unwrap();
        let expected: BTreeSet<&str> = row["allow"]
            .as_array()
            .unwrap()
            .iter()
            .flat_map(Value::as_str)
            .collect();
        let access = access(&view, account);
        let allowed = Operation::ALL
            .into_iter()
            .filter(|operation| access.decide(*operation, &path(target)) == Decision::Allow);
        let allowed: BTreeSet<&str> = allowed.map(Operation::as_str).collect();
        assert_eq!(allowed, expected, "{account} at {target}");
    }
}

#[test]
fn nested_mounts_default_deny_and_longest_prefix() {
    use Decision::{Allow, Deny, NoMount};
    use Operation::{Delete, List, MakeFolder, Overwrite, Read, Write};
    let view = view(&serde_json::json!([{"kind": "account", "name": "alice", "spec": {
        "home": {"storage": "files", "grants": [{"allow": ["all"], "deny": ["links"]}]},
        "mounts": [
            {"path": "/shared", "storage": "files", "folder": "/s", "grants": [
                {"allow": ["read", "list"]},
                {"path": "/shared/in", "allow": ["write", "delete"], "deny": ["read"]}]},
            {"path": "/closed", "storage": "files", "folder": "/c"},
            {"path": "/shared/deep", "storage": "files", "folder": "/d", "grants": []},
        ]}},
        {"kind": "account", "name": "homeless", "spec": {
            "mounts": [{"path": "/shared", "storage": "files", "folder": "/s", "grants": [{"allow": ["read"]}]}]}}]));
    let alice = access(&view, "alice");
    for (operation, target, decision) in [
        (Read, "/", Allow),
        (Delete, "/any/where", Allow),
        (Read, "/shared", Allow),
        (Write, "/shared/a", Deny),
        (Write, "/shared/in/a", Allow),
        (List, "/shared/in", Allow),
        (Read, "/shared/in/a", Deny),
        (Overwrite, "/shared/in/a", Deny),
        (Write, "/shared/inside", Deny),
        (Write, "/sharedx", Allow),
        (Read, "/closed/a", Deny),
        (Read, "/shared/deep/a", Deny),
        (MakeFolder, "/shared", Deny),
    ] {
        assert_eq!(
            alice.decide(operation, &path(target)),
            decision,
            "{operation:?} at {target}"
        );
    }
    let homeless = access(&view, "homeless");
    assert_eq!(homeless.decide(List, &path("/")), NoMount);
    assert_eq!(homeless.decide(Read, &path("/shared/x")), Allow);
}

#[test]
fn may_within_checks_folder_without_file_names() {
    use Operation::{Read, Write};
    let account = |name: &str, grants: Value, account_grants: Value, mounts: Value| {
        serde_json::json!({"kind": "account", "name": name, "spec": {
            "home": {"storage": "files", "grants": grants}, "grants": account_grants, "mounts": mounts}})
    };
    let none = || serde_json::json!([]);
    let reads = serde_json::json!({"path": "/", "allow": ["read", "list"]});
    let view = view(&serde_json::json!([
        account("reader", serde_json::json!([reads]), none(), none()),
        account(
            "sender",
            serde_json::json!([reads, {"path": "/out/today", "allow": ["write"]}]),
            none(),
            none()
        ),
        account(
            "denied",
            serde_json::json!([{"path": "/", "allow": ["all"]}]),
            serde_json::json!([{"path": "/", "deny": ["write"]}]),
            none()
        ),
        account(
            "member",
            none(),
            none(),
            serde_json::json!([{"path": "/team/box", "storage": "files", "folder": "/b", "grants": [{"allow": ["write"]}]}])
        ),
        account(
            "named",
            serde_json::json!([{"glob": "/in/*.pdf", "allow": ["write"]}]),
            none(),
            none()
        ),
    ]));
    for (account, operation, folder, expected) in [
        ("reader", Read, "/", true),
        ("reader", Read, "/deep/down", true),
        ("reader", Write, "/", false),
        ("sender", Write, "/", true),
        ("sender", Write, "/out", true),
        ("sender", Write, "/out/today/noon", true),
        ("sender", Write, "/in", false),
        ("denied", Read, "/", true),
        ("denied", Write, "/", false),
        ("member", Write, "/", true),
        ("member", Write, "/team", true),
        ("member", Write, "/else", false),
        ("member", Read, "/team", false),
        ("named", Write, "/", true),
        ("named", Read, "/", false),
    ] {
        let found = access(&view, account).may_within(operation, &path(folder));
        assert_eq!(found, expected, "{account}: {operation:?} in {folder}");
    }
}

#[test]
fn exceeding_inheritance_limit_denies_access() {
    let mut view = View::default();
    let mut view_with_groups = |count: usize| {
        let names: Vec<Name> = (0..count).map(|number| name(&format!("g{number}"))).collect();
        for name in &names {
            view.groups
                .insert(name.clone(), object(name.as_str(), Group::default()));
        }
        let mut account = account_with_home();
        account.groups = names.into_iter().map(Into::into).collect();
        view.accounts.insert(name("alice"), object("alice", account));
        Arc::new(view.clone())
    };
    let at_limit = access(&view_with_groups(MAX_INHERITED), "alice");
    assert_eq!(at_limit.decide(Operation::Read, &path("/a")), Decision::Allow);
    let over_limit = access(&view_with_groups(MAX_INHERITED + 1), "alice");
    assert_eq!(over_limit.decide(Operation::Read, &path("/a")), Decision::Deny);
}

fn account_with_home() -> Account {
    Account {
        home: Some(Mount {
            path: VirtualPath::root(),
            storage: name("files").into(),
            folder: VirtualPath::root(),
            scanner: None,
            after_download: Default::default(),
            grants: vec![argosy_model::catalog::Grant::full_access()],
            quota: Default::default(),
        }),
        ..Account::default()
    }
}

/// A cycle cannot be committed, but the check must terminate even if one exists.
#[test]
fn group_cycle_terminates() {
    let mut view = View::default();
    for (group, parent) in [("a", "b"), ("b", "a")] {
        let spec = Group {
            groups: vec![name(parent).into()],
            ..Group::default()
        };
        view.groups.insert(name(group), object(group, spec));
    }
    let mut account = account_with_home();
    account.groups = vec![name("a").into()];
    view.accounts.insert(name("alice"), object("alice", account));
    let access = access(&Arc::new(view), "alice");
    assert_eq!(access.decide(Operation::Read, &path("/a")), Decision::Allow);
}

#[test]
fn folder_move_must_preserve_denials() {
    let check = |account: Value, from: &str, to: &str, expected: bool| {
        let view = view(&serde_json::json!([
            {"kind": "group", "name": "no-exe", "spec": {"grants": [{"glob": "/**/*.exe", "deny": ["read"]}]}},
            {"kind": "group", "name": "no-secret", "spec": {"grants": [{"path": "/in/a/secret", "deny": ["read"]}]}},
            {"kind": "group", "name": "no-log", "spec": {"grants": [{"regex": "/logs/[0-9]+/.*", "deny": ["delete"]}]}},
            {"kind": "account", "name": "alice", "spec": account}]));
        let found = may_move_folder(&access(&view, "alice"), &path(from), &path(to));
        assert_eq!(found, expected, "{from} to {to}");
    };
    let home = serde_json::json!({"storage": "files"});
    let with = |field: &str, value: Value| serde_json::json!({"home": home, field: value});
    check(serde_json::json!({"home": home}), "/in/a", "/out/a", true);
    // A denial on a path below the folder counts, even if it is inherited.
    let secret = with("groups", serde_json::json!(["no-secret"]));
    check(secret.clone(), "/in/a", "/out/a", false);
    check(secret.clone(), "/in", "/out", false);
    check(secret.clone(), "/in/b", "/out/b", true);
    check(secret.clone(), "/in/a/secret/deep", "/in/a/secret/other", true);
    check(secret, "/out", "/in/a", false);
    // A pattern is irrelevant if it cannot match below either path, or matches the same files below both.
    let log = with("groups", serde_json::json!(["no-log"]));
    check(log.clone(), "/in/a", "/out/a", true);
    check(log.clone(), "/logs/1", "/out/1", false);
    check(log.clone(), "/logs", "/out", false);
    check(log, "/logs/1/a", "/logs/2/a", true);
    check(with("groups", serde_json::json!(["no-exe"])), "/in/a", "/out/b", true);
    // The account's own grant at the destination would override its group's denial.
    let stronger = serde_json::json!({"home": home, "groups": ["no-exe"],
        "grants": [{"path": "/free", "allow": ["read"]}]});
    check(stronger.clone(), "/in/a", "/free/a", false);
    check(stronger, "/in/a", "/out/a", true);
    // A mount's pattern does not apply outside the mount.
    let mounts = serde_json::json!({"home": home, "mounts": [{"path": "/box", "storage": "files", "folder": "/b",
        "grants": [{"allow": ["all"]}, {"glob": "/**/*.exe", "deny": ["read"]}]}]});
    check(mounts.clone(), "/box/a", "/box/b", true);
    check(mounts.clone(), "/box/a", "/out/a", false);
    check(mounts, "/in/a", "/in/b", true);
    // A pattern that allows renaming the folder may grant nothing on its contents.
    let with_glob = |glob: &str| {
        serde_json::json!({"home": {"storage": "files", "grants": [
        {"glob": glob, "allow": ["all"]}, {"path": "/free", "allow": ["all"]}]}})
    };
    check(with_glob("/in/*"), "/in/a", "/free/a", false);
    check(with_glob("/in/*"), "/free/a", "/in/a", false);
    check(with_glob("/in/*"), "/free/a", "/free/b", true);
    check(with_glob("/in/*"), "/in/a", "/in/b", true);
    check(with_glob("/in/{*,*/*}"), "/in/a", "/free/a", false);
    check(with_glob("/in/**"), "/in/a", "/free/a", true);
    // A pattern that matches only files does not block a rename that is allowed without it.
    let temporary = serde_json::json!([{"glob": "/**/*.tmp", "allow": ["all"]}]);
    check(with("grants", temporary.clone()), "/in/a", "/out/deep/a", true);
    let listed = serde_json::json!({"grants": temporary, "home": {"storage": "files", "grants": [
        {"path": "/in", "allow": ["list", "rename"]}, {"path": "/out", "allow": ["all"]}]}});
    check(listed, "/out/a", "/in/a", true);
}

#[test]
fn rename_gains_no_permission_for_content() {
    use Operation::{Append, Delete, Overwrite, Read};
    let view = view(
        &serde_json::json!([{"kind": "account", "name": "alice", "spec": {"home": {
        "storage": "files", "grants": [
            {"path": "/", "allow": ["write", "rename"]},
            {"path": "/all", "allow": ["all"]},
            {"glob": "/all/**/*.key", "deny": ["read"]},
            {"glob": "/all/**/*.cfg", "deny": ["overwrite"]},
            {"glob": "/all/**/*.sum", "deny": ["append"]},
            {"path": "/all/secret", "deny": ["read"]},
            {"glob": "/drop/*.tmp", "allow": ["overwrite", "delete"]},
            {"path": "/archive", "allow": ["read", "list"]},
            {"path": "/outbox", "allow": ["read", "list", "delete"]},
            {"path": "/desk", "allow": ["all"]},
            {"path": "/listed", "allow": ["list"]},
            {"glob": "/top/*", "allow": ["list"]},
            {"path": "/deep/a/pub", "allow": ["read"]},
            {"glob": "/csv/**/*.csv", "allow": ["read"]},
            {"glob": "/glob/**", "allow": ["read", "list"]},
        ]}}}]),
    );
    let alice = access(&view, "alice");
    for (from, to, gained) in [
        ("/all/a.key", "/all/a.txt", Some(Read)),
        ("/all/a.key", "/all/b.key", None),
        ("/all/a.txt", "/all/a.key", None),
        ("/all/a.cfg", "/all/a.txt", Some(Overwrite)),
        ("/all/a.sum", "/all/a.txt", Some(Append)),
        ("/all/secret/a", "/all/a", Some(Read)),
        ("/drop/x.part", "/drop/x.csv", None),
        ("/drop/x.tmp", "/drop/x.csv", None),
        ("/drop/x.csv", "/drop/x.tmp", Some(Delete)),
        ("/drop/x.csv", "/archive/x.csv", Some(Read)),
        ("/archive/a", "/desk/a", Some(Delete)),
        ("/outbox/a", "/desk/a", None),
    ] {
        assert_eq!(alice.gained_by_rename(&path(from), &path(to)), gained, "{from} to {to}");
    }
    for (from, to, allowed) in [
        ("/all/a", "/all/b/c", true),
        ("/all/secret/a", "/all/a", false),
        ("/all/b/secret", "/all/secret/b", true),
        ("/drop/batch.part", "/drop/batch", true),
        ("/drop/a", "/archive/a", false),
        ("/archive/a", "/drop/a", true),
        ("/archive/a", "/desk/a", false),
        ("/outbox/a", "/desk/a", true),
        ("/drop/a", "/listed/a", false),
        ("/drop/a", "/top/a", false),
        ("/drop/a", "/deep/a", false),
        ("/drop/a", "/deep/b", true),
        ("/drop/a", "/csv/a", false),
        ("/csv/a", "/csv/b", true),
        ("/csv/a", "/archive/a", false),
        ("/archive/a", "/csv/a", true),
        ("/glob/a", "/archive/a", true),
        ("/drop/a", "/glob/a", false),
    ] {
        assert_eq!(
            may_move_folder(&alice, &path(from), &path(to)),
            allowed,
            "{from} to {to}"
        );
    }
}

#[test]
fn account_and_service_restrictions_both_apply() {
    let limits = |max: u64, allowed: serde_json::Value, denied: &[&str]| {
        let spec = serde_json::json!([{"kind": "account", "name": "x", "spec": {"restrictions": {
            "max_upload_size": max, "files_allowed": allowed, "files_denied": denied}}}]);
        view(&spec).account("x").unwrap().spec.restrictions.deref().clone()
    };
    let check = |account: &Restrictions, service: &Restrictions, target: &str, accepted: bool| {
        let mut view = View::default();
        let spec = Account {
            restrictions: account.clone().into(),
            ..account_with_home()
        };
        view.accounts.insert(name("alice"), object("alice", spec));
        let mut spec = Service::sftp(22, Vec::new());
        spec.restrictions = service.clone();
        view.services.insert(name("sftp"), object("sftp", spec));
        let access = access(&Arc::new(view), "alice");
        assert_eq!(
            access.check_file_filters(&name("sftp"), &path(target)).is_ok(),
            accepted,
            "{target}"
        );
        let max = [account.max_upload_size, service.max_upload_size]
            .into_iter()
            .flatten()
            .min();
        assert_eq!(access.max_upload_size(&name("sftp")), max.map(|size| size.0));
    };
    let none = Restrictions::default();
    let csv = limits(10, serde_json::json!(["*.csv"]), &[]);
    let no_exe = limits(20, "any".into(), &["*.exe"]);
    let nothing = limits(20, serde_json::json!([]), &[]);
    check(&none, &none, "/a.exe", true);
    check(&csv, &none, "/in/a.CSV", true);
    check(&csv, &none, "/in.csv/a.txt", false);
    check(&none, &no_exe, "/a.txt", true);
    check(&none, &no_exe, "/SETUP.Exe", false);
    check(&csv, &no_exe, "/a.csv", true);
    check(&csv, &no_exe, "/a.exe", false);
    check(&no_exe, &csv, "/", true);
    check(&nothing, &csv, "/a.csv", false);
}

#[test]
fn empty_grant_has_no_effect() {
    let mut account = account_with_home();
    account.grants = vec![Grant {
        scope: GrantScope::Below(VirtualPath::root()),
        allow: Operations::NONE,
        deny: Operations::NONE,
    }];
    let mut view = View::default();
    view.accounts.insert(name("alice"), object("alice", account));
    let access = access(&Arc::new(view), "alice");
    assert_eq!(access.decide(Operation::Write, &path("/a")), Decision::Allow);
}

/// This is not a benchmark. It only catches a slowdown by orders of magnitude.
#[test]
fn decision_is_fast() {
    let matrix: Value = serde_json::from_str(include_str!("../../../../tests/matrix/access.json")).unwrap();
    let view = view(&matrix["objects"]);
    let account = view.account("mx-both-audited").unwrap();
    let target = path("/shared/deep/a");
    // Use the fastest batch, because a busy machine can delay any of them.
    let batches = (0..10).map(|_| {
        let started = std::time::Instant::now();
        for _ in 0..1_000 {
            assert_eq!(decide(&view, &account, Operation::Read, &target), Decision::Allow);
        }
        started.elapsed()
    });
    let per_decision = batches.min().unwrap() / 1_000;
    eprintln!("a decision with three groups takes {per_decision:?}");
    assert!(per_decision < std::time::Duration::from_millis(1), "{per_decision:?}");
}

#[test]
fn denial_covers_every_spelling_on_every_storage() {
    use Decision::{Allow, Deny};
    for storage in [
        serde_json::json!({"root": "/srv/disk"}),
        serde_json::json!({"root": "/srv/smb", "case_insensitive": true}),
        serde_json::json!({"type": "webdav", "url": "https://files.example"}),
    ] {
        let view = view(&serde_json::json!([
            {"kind": "storage", "name": "files", "spec": storage},
            {"kind": "account", "name": "alice", "spec": {
                "home": {"storage": "files", "grants": [{"allow": ["all"], "deny": ["links"]}]},
                "mounts": [{"path": "/box", "storage": "files", "folder": "/b", "grants": [{"allow": ["read"]}]}],
                "grants": [{"path": "/a/caf\u{e9}", "deny": ["all"]}, {"path": "/BOX/secret", "deny": ["all"]},
                    {"glob": "/b/U\u{308}*", "deny": ["all"]}, {"glob": "/c/?", "deny": ["all"]}],
                "restrictions": {"files_denied": ["*.\u{c4}"]}}}]));
        let alice = access(&view, "alice");

        for (target, expected) in [
            ("/a/cafe\u{301}/x", Deny),
            ("/A/CAFE\u{301}", Deny),
            ("/a/cafe", Allow),
            ("/box/Secret", Deny),
            ("/B/\u{fc}bung", Deny),
            ("/b/ubung", Allow),
            ("/c/e\u{301}", Deny),
        ] {
            let decision = alice.decide(Operation::Read, &path(target));
            assert_eq!(decision, expected, "{target} on {storage}");
        }

        for target in ["/x.a\u{308}", "/x.\u{e4}.", "/x.A\u{308}:stream"] {
            let result = alice.check_file_filters(&name("sftp"), &path(target));
            assert!(result.is_err(), "{target} on {storage}");
        }
    }
}

#[test]
fn remote_storage_ignores_case_only_in_denials() {
    use Decision::{Allow, Deny, NoMount};
    let view = view(&serde_json::json!([
        {"kind": "storage", "name": "remote", "spec": {"type": "webdav", "url": "https://files.example"}},
        {"kind": "account", "name": "alice", "spec": {
            "home": {"storage": "remote", "grants": [{"allow": ["rename"]}]},
            "mounts": [{"path": "/pub/box", "storage": "remote", "folder": "/b", "grants": [{"allow": ["read"]}]}],
            "grants": [{"path": "/pub", "allow": ["read"]}, {"path": "/pub/a/secret", "deny": ["all"]},
                {"glob": "/pub/b/*.bak", "deny": ["all"]}, {"path": "/open", "allow": ["read"]}],
            "restrictions": {"files_denied": ["*.\u{c4}"]}}}]));
    let alice = access(&view, "alice");
    for (target, expected) in [
        ("/pub/x", Allow),
        ("/PUB/x", NoMount),
        ("/open/x", Allow),
        ("/OPEN/x", Deny),
        ("/pub/a/SECRET/x", Deny),
        ("/pub/B/x.BAK", Deny),
        ("/pub/BOX/x", NoMount),
    ] {
        assert_eq!(alice.decide(Operation::Read, &path(target)), expected, "{target}");
    }
    for (from, expected) in [("/pub/A", false), ("/pub/B", false), ("/pub/C", true)] {
        assert_eq!(
            may_move_folder(&alice, &path(from), &path("/pub/d")),
            expected,
            "{from}"
        );
    }
    assert!(alice.check_file_filters(&name("sftp"), &path("/x.\u{e4}")).is_err());
}

#[test]
fn rename_on_remote_storage_gains_nothing_under_another_spelling() {
    let view = view(&serde_json::json!([
        {"kind": "storage", "name": "remote", "spec": {"type": "webdav", "url": "https://files.example"}},
        {"kind": "account", "name": "alice", "spec": {
            "home": {"storage": "remote", "grants": [{"allow": ["rename"]}, {"path": "/pub", "allow": ["read"]}]}}}]));
    let alice = access(&view, "alice");
    for (from, gain) in [("/in/x", Some(Operation::Read)), ("/PUB/x", None)] {
        assert_eq!(alice.gained_by_rename(&path(from), &path("/PUB/y")), gain);
        assert_eq!(may_move_folder(&alice, &path(from), &path("/PUB/y")), gain.is_none());
    }
}

#[test]
fn case_insensitive_storage_ignores_case_in_grants() {
    use Decision::{Allow, Deny, NoMount};
    let view = |case_insensitive: bool| {
        view(&serde_json::json!([
            {"kind": "storage", "name": "smb", "spec": {"root": "/srv/smb", "case_insensitive": case_insensitive}},
            {"kind": "storage", "name": "disk", "spec": {"root": "/srv/disk"}},
            {"kind": "account", "name": "alice", "spec": {
                "home": {"storage": "smb", "grants": [{"allow": ["all"], "deny": ["links"]}]},
                "mounts": [{"path": "/box/in", "storage": "disk", "folder": "/b", "grants": [
                    {"allow": ["all"]}, {"path": "/box/in/secret", "deny": ["all"]}]}],
                "grants": [{"path": "/secret", "deny": ["all"]}, {"path": "/a/b/secret", "deny": ["all"]},
                    {"glob": "/**/*.Bak", "deny": ["all"]}],
                "restrictions": {"files_denied": ["*.\u{c4}"]}}}]))
    };
    let detected = Arc::new(CaseInsensitiveStorages::from([(name("smb"), "/srv/smb".to_owned())]));
    let by_setting = access(&view(true), "alice");
    let by_detection = access(&view(false), "alice").with_case_insensitive(Some(detected));
    let sensitive = access(&view(false), "alice");
    for insensitive in [by_setting, by_detection] {
        for (target, if_insensitive, if_sensitive) in [
            ("/secret/a", Deny, Deny),
            ("/SECRET/a", Deny, Deny),
            ("/\u{17f}ecret", Deny, Deny),
            ("/d/a.BAK", Deny, Deny),
            ("/d/a.txt", Allow, Allow),
            // A mount point and its parent folders must be spelled exactly.
            ("/box/in/a", Allow, Allow),
            ("/box/in/SECRET", Deny, Deny),
            ("/box/out", Allow, Allow),
            ("/box/IN/a", NoMount, Allow),
            ("/BOX/in/a", NoMount, Allow),
            ("/BOX", NoMount, Allow),
        ] {
            assert_eq!(
                insensitive.decide(Operation::Read, &path(target)),
                if_insensitive,
                "{target}"
            );
            assert_eq!(
                sensitive.decide(Operation::Read, &path(target)),
                if_sensitive,
                "{target} (case-sensitive)"
            );
        }
        for (access, is_sensitive) in [(&insensitive, false), (&sensitive, true)] {
            assert!(!may_move_folder(access, &path("/A/B"), &path("/c")));
            assert!(may_move_folder(access, &path("/A/C"), &path("/c")));
            assert!(access.check_file_filters(&name("sftp"), &path("/x.\u{e4}")).is_err());
            let mut scoped = access.clone();
            let folder = path("/in");
            scoped.set_scope(TokenScope {
                access: TokenAccess::All,
                folder,
            });
            let expected = if is_sensitive {
                Decision::OutsideTokenScope
            } else {
                Allow
            };
            assert_eq!(scoped.decide(Operation::Read, &path("/IN/a")), expected);
            assert_eq!(scoped.is_visible_in_scope(&path("/IN/a")), !is_sensitive);
        }
    }
}

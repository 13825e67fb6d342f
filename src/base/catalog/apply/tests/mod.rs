use std::collections::BTreeMap;

use argosy_model::catalog::*;
use argosy_model::path::VirtualPath;

use super::*;

mod approvers;
mod as2;
mod bans;
mod budgets;
mod crls;
mod crossing;
mod ephemeral;
mod join_tokens;
mod operational;
mod partners;
mod rejections;
mod removals;
mod resets;
mod self_service;
mod shares;
mod storage_keys;
mod tenant_logins;
mod tenant_names;
mod transfers;

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn key(kind: Kind, text: &str) -> ObjectKey {
    ObjectKey { kind, name: name(text) }
}

fn account(storage: &str) -> Spec {
    Spec::Account(Account {
        enabled: true,
        expires_at: None,
        password: None,
        keys: Vec::new(),
        home: Some(Mount {
            path: VirtualPath::root(),
            storage: name(storage).into(),
            folder: VirtualPath::root(),
            scanner: None,
            after_download: Default::default(),
            grants: Vec::new(),
            quota: Default::default(),
        }),
        mounts: Vec::new(),
        allowed_networks: AllowList::Any,
        max_sessions: None,
        ..Account::default()
    })
}

fn storage() -> Spec {
    Spec::Storage(Storage::in_folder("/srv"))
}

fn owner() -> Spec {
    Spec::Administrator(Administrator {
        file_content: false,
        email: None,
        tenants: AllowList::Any,
        enabled: true,
        role: AdminRole::Owner,
        password: None,
    })
}

/// A catalog and its stored rows. Each change advances the revision by one.
struct Fixture {
    catalog: Catalog,
    revision: u64,
    rows: BTreeMap<Vec<u8>, Arc<[u8]>>,
}

impl Fixture {
    fn new() -> Self {
        let mut fixture = Self {
            catalog: Catalog::default(),
            revision: 0,
            rows: BTreeMap::new(),
        };
        assert_eq!(fixture.apply_as_root(put("root", owner())), Outcome::Applied);
        assert_eq!(fixture.apply_as_root(put("files", storage())), Outcome::Applied);
        fixture
    }

    fn apply_as_root(&mut self, transaction: Transaction) -> Outcome {
        self.apply_as(root(), transaction)
    }

    fn apply_as(&mut self, actor: Actor, transaction: Transaction) -> Outcome {
        self.revision += 1;
        let context = ApplyContext {
            revision: self.revision,
            feature_level: Catalog::MAX_FEATURE_LEVEL,
        };
        let applied = self.catalog.apply(
            context,
            &Command {
                from: None,
                actor,
                at: UnixMillis(100),
                transaction,
            }
            .encode(),
        );
        for Change { key, value } in applied.changes {
            assert!(
                !matches!(applied.outcome, Outcome::Rejected(_)),
                "a rejected change wrote a row"
            );
            match value {
                Some(value) => self.rows.insert(key, value),
                None => self.rows.remove(&key),
            };
        }
        applied.outcome
    }

    /// Returns whether the latest change has a history row in the regular retention class.
    fn last_change_is_regular(&self) -> bool {
        self.rows.contains_key(&history::row_key(self.revision, 0))
    }

    /// Checks that restoring from the stored rows yields the same catalog.
    #[track_caller]
    fn check_restored(&self) {
        let mut rows = self.rows.iter().map(|(key, value)| (&key[..], value));
        let restored = Catalog::restore(&mut rows).unwrap();
        assert_eq!(
            (&restored.view, &restored.history),
            (&self.catalog.view, &self.catalog.history)
        );
    }
}

fn root() -> Actor {
    Actor::Root {
        node: "node-1".to_owned(),
        user: None,
    }
}

fn put(text: &str, spec: Spec) -> Transaction {
    Transaction {
        puts: vec![(name(text), spec)],
        ..Transaction::default()
    }
}

fn delete(kind: Kind, text: &str) -> Transaction {
    Transaction {
        deletes: vec![key(kind, text)],
        ..Transaction::default()
    }
}

#[test]
fn stale_precondition_changes_nothing() {
    let mut fixture = Fixture::new();
    fixture.apply_as_root(put("alice", account("files")));
    let revision = fixture.catalog.view.account("alice").unwrap().revision;
    let table = [
        (Precondition::Absent, false),
        (Precondition::Present, true),
        (Precondition::Revision(revision + 2), true),
        (Precondition::Revision(1), false),
    ];
    for (expected, applies) in table {
        let mut change = put("alice", account("files"));
        change.expected.push((key(Kind::Account, "alice"), expected));
        let before = fixture.catalog.view.clone();
        let outcome = fixture.apply_as_root(change);
        assert_eq!(outcome == Outcome::Applied, applies, "{expected:?}: {outcome:?}");
        if !applies {
            assert_eq!(fixture.catalog.view, before);
        }
    }
}

#[test]
fn rejects_missing_reference_and_deletion_of_used_object() {
    let mut fixture = Fixture::new();
    assert!(matches!(
        fixture.apply_as_root(put("bob", account("none"))),
        Outcome::Rejected(Rejection::MissingReference { .. })
    ));
    assert_eq!(fixture.apply_as_root(put("alice", account("files"))), Outcome::Applied);
    assert!(matches!(
        fixture.apply_as_root(delete(Kind::Storage, "files")),
        Outcome::Rejected(Rejection::InUse { .. })
    ));
    let mut both = delete(Kind::Storage, "files");
    both.deletes.push(key(Kind::Account, "alice"));
    assert_eq!(fixture.apply_as_root(both), Outcome::Applied);
    assert!(matches!(
        fixture.apply_as_root(put("sftp", Spec::Service(Service::sftp(22, vec![name("main")])))),
        Outcome::Rejected(Rejection::MissingReference { .. })
    ));
}

#[test]
fn transaction_is_atomic() {
    let mut fixture = Fixture::new();
    let before = fixture.catalog.view.clone();
    let mut change = put("alice", account("files"));
    change.puts.push((name("bob"), account("none")));
    assert!(matches!(
        fixture.apply_as_root(change),
        Outcome::Rejected(Rejection::MissingReference { .. })
    ));
    assert_eq!(fixture.catalog.view, before);
}

#[test]
fn rejects_two_services_on_same_port() {
    let mut fixture = Fixture::new();
    assert_eq!(
        fixture.apply_as_root(put("a", Spec::Service(Service::sftp(22, Vec::new())))),
        Outcome::Applied
    );
    let outcome = fixture.apply_as_root(put("b", Spec::Service(Service::sftp(22, Vec::new()))));
    assert!(matches!(
        outcome,
        Outcome::Rejected(Rejection::Invalid(Violation::PortConflict { port: 22, .. }))
    ));
}

#[test]
fn rejects_deletion_of_last_owner() {
    let mut fixture = Fixture::new();
    assert!(matches!(
        fixture.apply_as_root(delete(Kind::Administrator, "root")),
        Outcome::Rejected(Rejection::Invalid { .. })
    ));
    fixture.apply_as_root(put("second", owner()));
    assert_eq!(
        fixture.apply_as_root(delete(Kind::Administrator, "root")),
        Outcome::Applied
    );
}

#[test]
fn change_requires_role_and_valid_credential() {
    let mut fixture = Fixture::new();
    let operator = Administrator {
        file_content: false,
        email: None,
        tenants: AllowList::Any,
        enabled: true,
        role: AdminRole::Operator,
        password: None,
    };
    fixture.apply_as_root(put("olga", Spec::Administrator(operator.clone())));
    let token = |expiry| {
        Spec::ApiToken(ApiToken {
            tenants: AllowList::Any,
            administrator: name("olga").into(),
            secret_hash: [0; 32],
            expires_at: expiry,
        })
    };
    fixture.apply_as_root(put("t", token(None)));
    let olga = || Actor::Administrator {
        name: name("olga"),
        token: name("t"),
        secret_hash: [0; 32],
    };

    assert_eq!(
        fixture.apply_as(olga(), put("alice", account("files"))),
        Outcome::Applied
    );
    assert_eq!(fixture.catalog.view.account("alice").unwrap().changed_by, "olga");
    let is_forbidden = |outcome| matches!(outcome, Outcome::Rejected(Rejection::Forbidden { .. }));
    assert!(is_forbidden(fixture.apply_as(olga(), put("other", storage()))));
    assert!(is_forbidden(fixture.apply_as(olga(), put("olga", owner()))));

    fixture.apply_as_root(put("t", token(Some(UnixMillis(100)))));
    assert!(
        is_forbidden(fixture.apply_as(olga(), put("alice", account("files")))),
        "an expired token was accepted"
    );
    let Spec::ApiToken(original) = token(None) else {
        unreachable!()
    };
    let rotated = ApiToken {
        secret_hash: [1; 32],
        ..original
    };
    fixture.apply_as_root(put("t", Spec::ApiToken(rotated)));
    assert!(
        is_forbidden(fixture.apply_as(olga(), put("alice", account("files")))),
        "a rotated token was accepted"
    );
    fixture.apply_as_root(put("t", token(Some(UnixMillis(101)))));
    assert_eq!(
        fixture.apply_as(olga(), put("alice", account("files"))),
        Outcome::Applied
    );
    fixture.apply_as_root(put(
        "olga",
        Spec::Administrator(Administrator {
            enabled: false,
            ..operator
        }),
    ));
    assert!(
        is_forbidden(fixture.apply_as(olga(), put("alice", account("files")))),
        "a disabled administrator was accepted"
    );
    fixture.apply_as_root(delete(Kind::ApiToken, "t"));
    assert!(
        is_forbidden(fixture.apply_as(olga(), put("alice", account("files")))),
        "a deleted token was accepted"
    );
}

#[test]
fn restores_same_catalog_from_rows() {
    let mut fixture = Fixture::new();
    fixture.apply_as_root(put("alice", account("files")));
    fixture.apply_as_root(put("bob", account("files")));
    fixture.apply_as_root(delete(Kind::Account, "bob"));
    let mut rows = fixture.rows.iter().map(|(key, value)| (&key[..], value));
    let rebuilt = Catalog::restore(&mut rows).unwrap();
    assert_eq!(rebuilt.view, fixture.catalog.view);
}

#[test]
fn rejects_duplicate_object_in_transaction() {
    let mut fixture = Fixture::new();
    let mut change = put("alice", account("files"));
    change.deletes.push(key(Kind::Account, "alice"));
    assert!(matches!(
        fixture.apply_as_root(change),
        Outcome::Rejected(Rejection::Invalid { .. })
    ));
}

fn group(groups: &[&str]) -> Spec {
    Spec::Group(Group {
        groups: groups.iter().map(|text| name(text).into()).collect(),
        ..Group::default()
    })
}

#[test]
fn rejects_group_cycles_of_any_length() {
    let mut fixture = Fixture::new();
    for (child, parents) in [("a", vec![]), ("b", vec!["a"]), ("c", vec!["b"])] {
        assert_eq!(fixture.apply_as_root(put(child, group(&parents))), Outcome::Applied);
    }
    for (child, parent) in [("a", "c"), ("a", "a")] {
        let Outcome::Rejected(Rejection::Invalid(reason)) = fixture.apply_as_root(put(child, group(&[parent]))) else {
            panic!("the cycle from {child} to {parent} was accepted");
        };
        assert!(reason.to_string().contains("inherit from itself"), "{reason}");
    }
    let both = Transaction {
        puts: vec![(name("x"), group(&["y"])), (name("y"), group(&["x"]))],
        ..Transaction::default()
    };
    assert!(matches!(
        fixture.apply_as_root(both),
        Outcome::Rejected(Rejection::Invalid { .. })
    ));
}

#[test]
fn rejects_change_that_exceeds_member_inheritance_limit() {
    use argosy_model::catalog::limits::MAX_INHERITED;
    let account_with = |groups: Vec<Name>| {
        Spec::Account(Account {
            groups: groups.into_iter().map(Into::into).collect(),
            ..Account::default()
        })
    };
    let names: Vec<String> = (0..MAX_INHERITED).map(|number| format!("n{number}")).collect();
    let named: Vec<Name> = names.iter().map(|text| name(text)).collect();
    let mut fixture = Fixture::new();
    let all = Transaction {
        puts: named.iter().map(|name| (name.clone(), group(&[]))).collect(),
        ..Transaction::default()
    };
    assert_eq!(fixture.apply_as_root(all), Outcome::Applied);
    // The account is at the limit, so one more inherited group exceeds it.
    assert_eq!(
        fixture.apply_as_root(put("bob", account_with(named.clone()))),
        Outcome::Applied
    );
    assert_eq!(fixture.apply_as_root(put("more", group(&[]))), Outcome::Applied);
    assert!(matches!(
        fixture.apply_as_root(put("n7", group(&["more"]))),
        Outcome::Rejected(Rejection::Invalid(Violation::MemberInheritsTooMany { account })) if account == name("bob")
    ));
    // The change is accepted if the account leaves one group in the same transaction.
    let mut with_fewer_groups = put("n7", group(&["more"]));
    with_fewer_groups
        .puts
        .push((name("bob"), account_with(named[1..].to_vec())));
    assert_eq!(fixture.apply_as_root(with_fewer_groups), Outcome::Applied);
}

#[test]
fn limits_the_objects_of_a_tenant() {
    let mut fixture = Fixture::new();
    let of_unit = || {
        Spec::Group(Group {
            tenant: Some(name("unit").into()),
            ..Group::default()
        })
    };
    let mut full = put("unit", Spec::Tenant(Tenant::default()));
    let names = (0..argosy_model::catalog::limits::MAX_TENANT_OBJECTS).map(|number| name(&format!("g{number}")));
    full.puts.extend(names.map(|name| (name, of_unit())));
    assert_eq!(fixture.apply_as_root(full), Outcome::Applied);
    let violation = Violation::TooManyTenantObjects { tenant: name("unit") };
    assert_eq!(
        fixture.apply_as_root(put("more", of_unit())),
        Outcome::Rejected(violation.into())
    );
}

#[test]
fn rejects_missing_group_and_deletion_of_used_group() {
    let mut fixture = Fixture::new();
    let member = |group_name: &str| {
        Spec::Account(Account {
            groups: vec![name(group_name).into()],
            ..Account::default()
        })
    };
    assert!(matches!(
        fixture.apply_as_root(put("alice", member("partners"))),
        Outcome::Rejected(Rejection::MissingReference { .. })
    ));
    fixture.apply_as_root(put("partners", group(&[])));
    assert_eq!(
        fixture.apply_as_root(put("alice", member("partners"))),
        Outcome::Applied
    );
    let delete = Transaction {
        deletes: vec![key(Kind::Group, "partners")],
        ..Transaction::default()
    };
    let rejection = Rejection::InUse {
        key: key(Kind::Group, "partners"),
        by: vec![key(Kind::Account, "alice")],
        has_more: false,
    };
    assert_eq!(fixture.apply_as_root(delete), Outcome::Rejected(rejection));
}

#[test]
fn history_records_each_change_and_prunes_oldest() {
    let mut fixture = Fixture::new();
    fixture.apply_as_root(put("alice", account("files")));
    let revision = fixture.revision;
    let record = codec::decode_record(&fixture.rows[&history::row_key(revision, 0)]).unwrap();
    assert_eq!((record.revision, record.actor.as_str()), (revision, "root@node-1"));
    assert_eq!((record.before, record.key), (None, key(Kind::Account, "alice")));
    assert_eq!(record.after.unwrap().spec, account("files"));
    for _ in 0..limits::MAX_HISTORY_REVISIONS {
        fixture.apply_as_root(put("bob", account("files")));
    }
    let rows = fixture.rows.keys().filter(|key| history::parse_row_key(key).is_some());
    assert_eq!(rows.count(), limits::MAX_HISTORY_REVISIONS);
    assert!(!fixture.rows.contains_key(&history::row_key(revision, 0)));
    fixture.check_restored();
}

#[test]
fn last_use_only_advances_and_is_deleted_with_account() {
    let mut fixture = Fixture::new();
    fixture.apply_as_root(put("alice", account("files")));
    let usage_report = |day| Transaction {
        last_used: vec![(name("alice"), day), (name("nobody"), day)],
        ..Transaction::default()
    };
    for day in [20_000, 19_999, 20_001] {
        assert_eq!(fixture.apply_as_root(usage_report(day)), Outcome::Applied);
    }
    assert_eq!(fixture.catalog.view.last_used.get("alice"), Some(&LastUse(20_001)));
    assert_eq!(fixture.catalog.view.last_used.len(), 1);
    let delete = Transaction {
        deletes: vec![key(Kind::Account, "alice")],
        ..Transaction::default()
    };
    fixture.apply_as_root(delete);
    assert!(fixture.catalog.view.last_used.is_empty());
    assert!(!fixture.rows.contains_key(&b"last-used/alice"[..]));
}

#[test]
fn id_lasts_until_the_deletion_and_is_not_reused() {
    for spec in [account("files"), group(&[])] {
        let kind = spec.kind();
        let mut fixture = Fixture::new();
        let mut id_after = |transaction| {
            assert_eq!(fixture.apply_as_root(transaction), Outcome::Applied);
            fixture.catalog.view.id_of(&key(kind, "a"))
        };
        let first = id_after(put("a", spec.clone())).unwrap();
        assert_eq!(id_after(put("a", spec.clone())), Some(first));
        assert_eq!(id_after(delete(kind, "a")), None);
        assert_ne!(id_after(put("a", spec)).unwrap(), first);
        let after_restore = ObjectId::new(&key(kind, "a"), first.first_revision(), UnixMillis(101));
        assert_ne!(after_restore, first);
    }
}

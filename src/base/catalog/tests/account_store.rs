//! The store of accounts, as the state machine fills and restores it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use argosy_model::catalog::view::ObjectStore;
use argosy_model::catalog::*;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_state_machine::{ApplyContext, Change, StateMachine};
use imbl::OrdMap;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use crate::Catalog;

/// The last second of the year 9998. Timestamps are stored as RFC 3339, which has four-digit years.
const MAX_MILLIS: i64 = 253_370_764_799_000;

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn object(name: Name, spec: Account, revision: u64) -> Object<Account> {
    Object {
        name,
        spec,
        revision,
        id: Default::default(),
        changed_by: "root@node-1".to_owned(),
        changed_at: UnixMillis(5),
    }
}

/// Draws from a small set so that names recur. One name is a substring of others, and one has the maximum length.
fn names() -> impl Strategy<Value = Name> {
    let longest = "n".repeat(argosy_model::ids::MAX_NAME_BYTES);
    let texts = ["a", "aa", "files", "partners", "ü", &longest].map(name);
    prop::sample::select(texts.to_vec())
}

fn mounts(storages: impl Strategy<Value = Name>) -> impl Strategy<Value = Mount> {
    let path = prop::sample::select(vec!["/", "/a/files", "/a/partners"]);
    (path.clone(), storages, path).prop_map(|(mount_path, storage, folder)| Mount {
        path: VirtualPath::parse(mount_path.as_bytes()).unwrap(),
        storage: storage.into(),
        folder: VirtualPath::parse(folder.as_bytes()).unwrap(),
        scanner: None,
        after_download: Default::default(),
        grants: Vec::new(),
        quota: Default::default(),
    })
}

fn accounts() -> impl Strategy<Value = Account> {
    let text = "[a-z]{0,200}";
    let key = (text, text, option::of(-MAX_MILLIS..MAX_MILLIS)).prop_map(|(key, comment, expiry)| AuthorizedKey {
        key,
        comment,
        expires_at: expiry.map(UnixMillis),
    });
    let rule = prop_oneof![
        text.prop_map(CertificateRule::Subject),
        any::<[u8; 32]>().prop_map(CertificateRule::Fingerprint),
    ];
    let required_auth = prop::sample::select(vec![
        RequiredAuth::Any,
        RequiredAuth::Password,
        RequiredAuth::Key,
        RequiredAuth::PasswordAndKey,
    ]);
    let credentials = (
        option::of(text),
        vec(key, 0..3),
        vec(rule, 0..3),
        vec(text, 0..3),
        required_auth,
    );
    let inherited = vec(names(), 0..3);
    let homes = mounts(names()).prop_map(|mount| Mount {
        path: VirtualPath::parse(b"/").unwrap(),
        ..mount
    });
    let mount_fields = (option::of(homes), vec(mounts(names()), 0..2));
    let rest = (any::<bool>(), option::of(-MAX_MILLIS..MAX_MILLIS), option::of(1_u32..9));
    (credentials, inherited, mount_fields, rest).prop_map(
        |((password, keys, certificates, principals, required_auth), groups, (home, mounts), rest)| Account {
            enabled: rest.0,
            expires_at: rest.1.map(UnixMillis),
            max_sessions: rest.2,
            password_state: PasswordState {
                previous_hashes: password.iter().cloned().map(PasswordHash).collect(),
                ..PasswordState::default()
            },
            password: password.map(PasswordHash),
            keys,
            certificates,
            principals,
            required_auth,
            groups: groups.into_iter().map(Into::into).collect(),
            home,
            mounts,
            ..Account::default()
        },
    )
}

/// A put or delete of an account, or of an object that accounts can refer to.
#[derive(Debug, Clone)]
enum Step {
    Put(Name, Box<Account>),
    PutOther(Kind, Name),
    Delete(Kind, Name),
}

fn steps() -> impl Strategy<Value = Step> {
    let other = prop::sample::select(vec![Kind::Storage, Kind::Group]);
    let any = prop::sample::select(vec![Kind::Account, Kind::Storage, Kind::Group]);
    prop_oneof![
        4 => (names(), accounts()).prop_map(|(name, account)| Step::Put(name, Box::new(account))),
        3 => (other, names()).prop_map(|(kind, name)| Step::PutOther(kind, name)),
        2 => (any, names()).prop_map(|(kind, name)| Step::Delete(kind, name)),
    ]
}

/// A reference model that stores decoded objects in ordinary maps.
#[derive(Default)]
struct ReferenceModel {
    accounts: BTreeMap<Name, Object<Account>>,
    others: BTreeSet<ObjectKey>,
}

impl ReferenceModel {
    /// Returns the objects that `account` refers to.
    fn references(account: &Account) -> BTreeSet<ObjectKey> {
        let key = |kind: Kind| {
            move |name: &Name| ObjectKey {
                kind,
                name: name.clone(),
            }
        };
        let mounts = account.home.iter().chain(&account.mounts);
        let storages = mounts.map(|mount| key(Kind::Storage)(&mount.storage));
        let groups = account
            .groups
            .iter()
            .map(|reference| reference.name())
            .map(key(Kind::Group));
        storages.chain(groups).collect()
    }

    fn step(&mut self, step: &Step, revision: u64) -> Result<(), &'static str> {
        match step {
            Step::Put(name, account) => {
                if !Self::references(account).is_subset(&self.others) {
                    return Err("dangling");
                }
                let mut object = object(name.clone(), Account::clone(account), revision);
                let new_id = ObjectId::new(&ObjectKey::new(Kind::Account, name), revision, object.changed_at);
                object.id = self.accounts.get(name).map_or(new_id, |earlier| earlier.id);
                self.accounts.insert(name.clone(), object);
            }
            Step::PutOther(kind, name) => drop(self.others.insert(ObjectKey {
                kind: *kind,
                name: name.clone(),
            })),
            Step::Delete(Kind::Account, name) => drop(self.accounts.remove(name)),
            Step::Delete(kind, name) => {
                let key = ObjectKey {
                    kind: *kind,
                    name: name.clone(),
                };
                let mut all_references = self.accounts.values().map(|account| Self::references(&account.spec));
                if self.others.contains(&key) && all_references.any(|references| references.contains(&key)) {
                    return Err("in use");
                }
                self.others.remove(&key);
            }
        }
        Ok(())
    }
}

fn transaction(step: &Step) -> Transaction {
    let put = |name: &Name, spec| Transaction {
        puts: vec![(name.clone(), spec)],
        ..Transaction::default()
    };
    match step {
        Step::Put(name, account) => put(name, Spec::Account(Account::clone(account))),
        Step::PutOther(Kind::Group, name) => put(name, Spec::Group(Group::default())),
        Step::PutOther(_, name) => put(name, Spec::Storage(Storage::in_folder("/srv"))),
        Step::Delete(kind, name) => Transaction {
            deletes: vec![ObjectKey {
                kind: *kind,
                name: name.clone(),
            }],
            ..Transaction::default()
        },
    }
}

/// Asserts that every accessor of the account store agrees with the reference model.
fn assert_matches_model(view: &View, model: &ReferenceModel) {
    let store = &view.accounts;
    assert_eq!(
        (store.len(), store.is_empty()),
        (model.accounts.len(), model.accounts.is_empty())
    );
    let all: Vec<_> = store.iter().map(|object| Object::clone(&object)).collect();
    assert_eq!(all, model.accounts.values().cloned().collect::<Vec<_>>());
    let names = model.accounts.keys().map(Name::as_str);
    assert_eq!(store.names(None).collect::<Vec<_>>(), names.collect::<Vec<_>>());
    for (name, object) in &model.accounts {
        // The first lookup decodes the row, and the second hits the cache.
        for _ in 0..2 {
            assert_eq!(*store.get(name).unwrap(), *object);
        }
        assert_eq!(store.revision_of(name), Some(object.revision));
        assert_eq!(
            store.object(name.as_str()),
            Some(object.clone().map_spec(Spec::Account))
        );
        let actual: Vec<_> = store.names(Some(name)).collect();
        let expected = model.accounts.keys().filter(|other| *other > name);
        assert_eq!(actual, expected.map(Name::as_str).collect::<Vec<_>>());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn store_matches_reference_model(sequence in vec(steps(), 1..60)) {
        let mut catalog = Catalog::default();
        let mut model = ReferenceModel::default();
        let mut rows: BTreeMap<Vec<u8>, Arc<[u8]>> = BTreeMap::new();
        for (step, revision) in sequence.iter().zip(1..) {
            let before = catalog.view(revision - 1);
            let command = Command {
                actor: Actor::Root { node: "node-1".to_owned(), user: None, },
                from: None,
                at: UnixMillis(5),
                transaction: transaction(step),
            };
            let applied = catalog.apply(ApplyContext { revision, feature_level: 1 }, &command.encode());
            let result = match applied.outcome {
                Outcome::Applied => Ok(()),
                Outcome::Rejected(Rejection::MissingReference { .. }) => Err("dangling"),
                Outcome::Rejected(Rejection::InUse { .. }) => Err("in use"),
                other => panic!("{other:?}"),
            };
            prop_assert_eq!(result, model.step(step, revision), "{:?}", step);
            let view = catalog.view(revision);
            assert_matches_model(&view, &model);
            let changed = before.accounts.changed(&view.accounts);
            let expected = match step {
                Step::Put(name, _) if result.is_ok() => vec![(name.clone(), Some(revision))],
                Step::Delete(Kind::Account, name) if before.accounts.contains_key(name) => vec![(name.clone(), None)],
                _ => Vec::new(),
            };
            prop_assert_eq!(changed, expected);
            for Change { key, value } in applied.changes {
                match value {
                    Some(value) => rows.insert(key, value),
                    None => rows.remove(&key),
                };
            }
        }
        let restored = Catalog::restore(&mut rows.iter().map(|(key, value)| (&key[..], value))).unwrap();
        prop_assert_eq!(restored.view(0), catalog.view(0));
        assert_matches_model(&restored.view(0), &model);
    }

    #[test]
    fn row_scans_find_references_and_distinct_memberships(first in accounts(), second in accounts(), target in names()) {
        let mut store = Accounts::default();
        for (text, spec) in [("one", &first), ("other", &second)] {
            store.insert(name(text), Arc::new(object(name(text), spec.clone(), 1)));
        }
        let mentioning: Vec<_> = store.mentioning(target.as_str()).map(|account| account.name.clone()).collect();
        for (text, spec) in [("one", &first), ("other", &second)] {
            let refers = ReferenceModel::references(spec).iter().any(|key| key.name == target);
            prop_assert!(!refers || mentioning.contains(&name(text)), "{text} refers to {target} but was not found");
        }
        let memberships = |account: &Account| account.groups.clone();
        let none = memberships(&Account::default());
        let mut expected: Vec<_> = vec![memberships(&first), memberships(&second)];
        expected.dedup();
        expected.retain(|memberships| *memberships != none);
        let found: Vec<_> = store.distinct_by_membership().map(|account| memberships(&account.spec)).collect();
        prop_assert_eq!(found, expected);
    }
}

#[test]
fn bulk_insert_and_restore_fill_btree_nodes() {
    // Counts B-tree leaves: the first key of every leaf but one is also referenced from a branch node.
    #[track_caller]
    fn check<'a>(keys: impl Iterator<Item = &'a Arc<[u8]>>, other_refs: usize, count: usize) {
        let nodes = 1 + keys.filter(|key| Arc::strong_count(key) > 1 + other_refs).count();
        assert!(nodes * 14 < count, "{nodes} nodes for {count}");
    }
    let put = |number: u32| (name(&format!("partner-{number:04}")), Spec::Account(Account::default()));
    let command = Command {
        actor: Actor::Root {
            node: "node-1".to_owned(),
            user: None,
        },
        from: None,
        at: UnixMillis(5),
        transaction: Transaction {
            puts: (0..5_000).map(put).collect(),
            ..Transaction::default()
        },
    };
    let context = ApplyContext {
        revision: 1,
        feature_level: 1,
    };
    let mut catalog = Catalog::default();
    let applied = catalog.apply(context, &command.encode());
    let mut rows: OrdMap<Arc<[u8]>, Arc<[u8]>> = OrdMap::new();
    for Change { key, value } in applied.changes {
        rows.insert(key.into(), value.unwrap());
    }
    check(rows.keys(), 0, 10_000);
    // `rows` and the result of `account_rows` each hold one more reference to each value.
    let account_rows = |catalog: &Catalog| {
        let accounts = catalog.view(1).accounts;
        Vec::from_iter(accounts.names(None).map(|name| accounts.row(name).unwrap()))
    };
    check(account_rows(&catalog).iter(), 2, 5_000);
    drop(catalog);
    let restored = Catalog::restore(&mut rows.iter().map(|(key, value)| (&key[..], value))).unwrap();
    check(account_rows(&restored).iter(), 2, 5_000);
}

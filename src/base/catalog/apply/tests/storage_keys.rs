//! Which storage a key serves.

use serde_json::{Value, json};

use super::*;

fn encrypted(mut spec: Value) -> Spec {
    spec["encryption"] = json!({"enabled": true});
    Spec::Storage(serde_json::from_value(spec).unwrap())
}

fn remote(tenant: Option<&str>, host: &str) -> Spec {
    encrypted(json!({"type": "sftp", "tenant": tenant, "host": host, "username": "user", "required": false}))
}

impl Fixture {
    #[track_caller]
    fn commit(&mut self, transaction: Transaction) {
        assert_eq!(self.apply_as_root(transaction), Outcome::Applied);
    }

    /// Returns a fixture in which the storage `vault` has the key `first`.
    fn with_key(storage: Spec) -> Self {
        let mut fixture = Self::new();
        for tenant in ["a", "b"] {
            fixture.commit(put(tenant, Spec::Tenant(Tenant::default())));
        }
        fixture.commit(put("vault", storage));
        let mut spec = StorageKey {
            storage: name("vault"),
            storage_revision: fixture.revision,
            storage_tenant: None,
            location: String::new(),
            used_in: Vec::new(),
            marked_in: Vec::new(),
            generation: 1,
            created_at: UnixMillis(0),
            state: StorageKeyState::InUse,
            restorable_until: None,
            backed_up: false,
            vault_server: None,
            wrapped_by: None,
            secret: Secret::default(),
        };
        let view = &fixture.catalog.view;
        spec.assign(view, view.storages.get("vault").unwrap());
        fixture.commit(put("first", spec.into()));
        fixture
    }

    /// Assigns keys as the leader does, and returns the key `first` if `storage` has it.
    fn key_of(&mut self, storage: &str) -> Option<StorageKey> {
        let view = self.catalog.view.clone();
        let storage = view.storages.get(storage).unwrap();
        for key in view.keys_to_assign(storage) {
            let mut spec = key.spec.clone();
            spec.assign(&view, storage);
            self.commit(put(key.name.as_str(), spec.into()));
        }
        self.check_restored();
        self.catalog
            .view
            .keys_of(&storage.name)
            .first()
            .map(|key| key.spec.clone())
    }
}

#[test]
fn key_of_a_deleted_storage_goes_only_to_the_same_place_and_tenant() {
    for (first_tenant, storage, tenant, host, is_given) in [
        (None, "vault", None, "own", true),
        (None, "other", None, "own", true),
        (Some("a"), "vault", Some("a"), "own", true),
        (None, "vault", None, "elsewhere", false),
        (None, "vault", Some("a"), "own", false),
        (None, "other", Some("a"), "own", false),
        (Some("a"), "vault", Some("b"), "own", false),
        (Some("a"), "vault", Some("a"), "elsewhere", false),
    ] {
        let mut fixture = Fixture::with_key(remote(first_tenant, "own"));
        fixture.commit(delete(Kind::Storage, "vault"));
        fixture.commit(put(storage, remote(tenant, host)));
        let state = fixture.key_of(storage).map(|key| key.state);
        assert_eq!(
            state,
            is_given.then_some(StorageKeyState::Retiring),
            "{storage} of {tenant:?} on {host}"
        );
    }
}

#[test]
fn key_of_an_existing_storage_goes_to_no_other() {
    for (first, second) in [(Some("a"), Some("b")), (Some("a"), None), (None, Some("a"))] {
        let mut fixture = Fixture::with_key(remote(first, "own"));
        fixture.commit(put("other", remote(second, "own")));
        assert_eq!(fixture.key_of("other"), None);
        let moved = fixture.apply_as_root(put("other", remote(first, "own")));
        assert!(matches!(moved, Outcome::Rejected(_)));
    }
}

#[test]
fn storages_overlap_only_within_a_tenant() {
    for (first, second) in [(Some("a"), Some("b")), (Some("a"), None), (None, Some("a"))] {
        let mut fixture = Fixture::with_key(remote(first, "own"));
        let plain = json!({"type": "sftp", "tenant": second, "host": "own", "username": "user", "required": false});
        fixture.commit(put("other", Spec::Storage(serde_json::from_value(plain).unwrap())));
        let view = &fixture.catalog.view;
        assert_eq!(view.overlapping_storages(&name("vault")).count(), 0);
    }
}

#[test]
fn storages_overlap_however_the_server_is_spelled() {
    let ftp = |host: &str| json!({"type": "ftp", "host": host});
    let webdav = |url: &str, root: &str| json!({"type": "webdav", "url": url, "root": root});
    let s3 = |endpoint: &str| json!({"type": "s3", "endpoint": endpoint, "region": "r", "bucket": "files"});
    for (first, second, is_same) in [
        (ftp("a.example"), ftp("A.Example."), true),
        (ftp("a.example"), ftp("b.example"), false),
        (ftp("2001:db8::1"), ftp("2001:DB8:0::01"), true),
        (s3("https://a.example"), s3("https://A.example.:443"), true),
        (s3("https://a.example"), s3("https://a.example:80"), false),
        (s3("http://[::1]"), s3("http://[0::1]:80"), true),
        (webdav("https://a/x", "y"), webdav("https://A", "x/y"), true),
        (webdav("https://a/x", "y"), webdav("https://a/z/../x", "y"), true),
        (webdav("https://a/x", "y"), webdav("https://a/z", "y"), false),
    ] {
        let plain = |spec: &Value| Spec::Storage(serde_json::from_value(spec.clone()).unwrap());
        let mut fixture = Fixture::new();
        fixture.commit(put("first", plain(&first)));
        fixture.commit(put("second", plain(&second)));
        let view = &fixture.catalog.view;
        let root = |storage: &str| view.place(&StoragePath::new(&name(storage), &VirtualPath::root()));
        assert_eq!(root("first") == root("second"), is_same, "{second}");

        let mut fixture = Fixture::with_key(encrypted(first));
        let outcome = fixture.apply_as_root(put("second", plain(&second)));
        assert_eq!(outcome != Outcome::Applied, is_same, "{second}: {outcome:?}");

        // The encrypted files stay when their storage is deleted.
        fixture.commit(delete(Kind::Storage, "vault"));
        let outcome = fixture.apply_as_root(put("third", plain(&second)));
        assert_eq!(outcome != Outcome::Applied, is_same, "{second}: {outcome:?}");
    }
}

#[test]
fn key_is_unused_only_after_each_of_its_places_was_searched() {
    let at = |root: &str| encrypted(json!({"root": root}));
    let mut fixture = Fixture::with_key(at("/one"));
    for (root, is_searched, used_in) in [
        ("/two", true, &["/one"][..]),
        ("/one", false, &["/one"]),
        // The files may have been taken along.
        ("/two", false, &["/one", "/two"]),
        ("/one", true, &["/two"]),
        ("/two", true, &[]),
        // This may be a snapshot.
        ("/three", false, &["/three"]),
    ] {
        fixture.commit(put("vault", at(root)));
        let mut key = fixture.key_of("vault").unwrap();
        if is_searched {
            key.release_location();
        }
        assert_eq!(key.used_in, used_in, "{root}");
        assert_eq!(key.state == StorageKeyState::Unused, used_in.is_empty(), "{root}");
        fixture.commit(put("first", key.into()));
    }
}

#[test]
fn no_other_storage_reaches_the_ciphertext() {
    let plain = |root: &str| Spec::Storage(Storage::in_folder(root));
    let mut fixture = Fixture::with_key(encrypted(json!({"root": "/one"})));
    let disabled = Violation::EncryptionDisabled { storage: name("vault") };
    let outcome = fixture.apply_as_root(put("vault", plain("/one")));
    assert_eq!(outcome, Outcome::Rejected(disabled.into()));
    for inner in [plain("/one/home"), encrypted(json!({"root": "/one/home"}))] {
        let overlap = Violation::EncryptedOverlap {
            storage: name("inner"),
            other: name("vault"),
        };
        let outcome = fixture.apply_as_root(put("inner", inner));
        assert_eq!(outcome, Outcome::Rejected(overlap.into()));
    }
    fixture.commit(delete(Kind::Storage, "vault"));
    let in_use = Violation::EncryptedLocation {
        storage: name("vault"),
        key: name("first"),
    };
    let outcome = fixture.apply_as_root(put("vault", plain("/one")));
    assert_eq!(outcome, Outcome::Rejected(in_use.into()));
}

#[test]
fn only_a_destroyed_key_is_erased() {
    let mut fixture = Fixture::with_key(remote(None, "own"));
    let erase = Transaction {
        operational: vec![OperationalOp::EraseKey(name("first"))],
        ..delete(Kind::StorageKey, "first")
    };
    let refused = Outcome::Rejected(Violation::KeyNotDestroyed { key: name("first") }.into());
    assert_eq!(fixture.apply_as_root(erase.clone()), refused);
    let mut key = fixture.key_of("vault").unwrap();
    key.state = StorageKeyState::Destroyed;
    fixture.commit(put("first", key.into()));
    assert_eq!(fixture.apply_as_root(delete(Kind::StorageKey, "first")), refused);
    fixture.commit(erase);
}

use argosy_model::catalog::limits::MAX_SHARES_PER_ACCOUNT;
use argosy_model::catalog::tables::shares::{Share, ShareOp, SharePolicy, ShareTarget, SharedFile, SharedVersion};
use argosy_model::units::TimeSpan;

use super::*;

pub(super) fn only(operation: OperationalOp) -> Transaction {
    Transaction {
        operational: vec![operation],
        ..Transaction::default()
    }
}

pub(super) fn share(id: &str, expires_at: i64) -> Share {
    Share {
        id: name(id),
        token_hash: [0; 32],
        external: None,
        message: String::new(),
        recipients: Vec::new(),
        restricted: false,
        contents: None,
        activity: None,
        downloaded_at: None,
        account: name("alice"),
        path: VirtualPath::root(),
        location: StoragePath {
            storage: name("files"),
            path: VirtualPath::root(),
        },
        target: ShareTarget::Upload { max_file_size: 1 },
        password: None,
        created_at: UnixMillis(0),
        expires_at: UnixMillis(expires_at),
        max_uses: Some(2),
        uses: 0,
    }
}

fn create(id: &str, expires_at: i64) -> ShareOp {
    ShareOp::Create(Box::new(share(id, expires_at)))
}

#[test]
fn link_to_files_is_limited_to_them_and_records_each_download_once() {
    use argosy_model::access::{Access, Decision};
    use argosy_model::catalog::Operation;
    use argosy_model::credential::Credential;

    let path = |text: &str| VirtualPath::parse(text.as_bytes()).unwrap();
    let file = |text| SharedFile {
        path: path(text),
        version: SharedVersion {
            tag: 1,
            size: 1,
            modified: UnixMillis(0),
        },
        downloaded_at: None,
    };
    let link = Share {
        target: ShareTarget::Download(vec![file("/a"), file("/sub/b")]),
        ..share("a", 200)
    };
    let mut fixture = Fixture::new();
    fixture.apply_as_root(put("alice", account("files")));
    fixture.apply_as_root(only(OperationalOp::Share(ShareOp::Create(Box::new(link)))));

    let view = View::clone(&fixture.catalog.view);
    let mut owner = Object::clone(&view.account("alice").unwrap());
    owner.spec.sharing.allow = Some(AllowedShares::All);
    let access = Access::new(view.into(), owner.into()).with_credential(&Credential::Share(name("a")));
    for (text, is_linked) in [
        ("/a", true),
        ("/sub/b", true),
        ("/", false),
        ("/A", false),
        ("/a/x", false),
        ("/sub/c", false),
    ] {
        for operation in [Operation::Read, Operation::List] {
            let decision = access.decide(operation, &path(text));
            assert_eq!(decision != Decision::OutsideTokenScope, is_linked, "{text}");
        }
    }
    assert!(!access.is_visible_in_scope(&path("/sub/c")));

    for (file, is_first) in [
        (Some("/a"), true),
        (Some("/a"), false),
        (None, true),
        (Some("/sub/b"), false),
    ] {
        let operation = ShareOp::Downloaded {
            id: name("a"),
            file: file.map(path),
            at: UnixMillis(1),
        };
        let outcome = fixture.apply_as_root(only(OperationalOp::Share(operation)));
        assert_eq!(outcome == Outcome::Applied, is_first, "{file:?}");
    }
    fixture.check_restored();
}

#[test]
fn uses_are_limited_without_history() {
    let mut fixture = Fixture::new();
    let history = fixture.catalog.history.clone();
    for (operation, violation) in [
        (create("expired", 100), None),
        (create("a", 200), None),
        (create("b", 200), None),
        (ShareOp::Use(name("a")), None),
        (ShareOp::Use(name("a")), None),
        (ShareOp::Use(name("a")), Some(Violation::ShareUsedUp)),
        (ShareOp::Revoke(name("b")), None),
        (ShareOp::Use(name("b")), Some(Violation::ShareRevoked)),
    ] {
        let expected = violation.map_or(Outcome::Applied, |violation| Outcome::Rejected(violation.into()));
        assert_eq!(fixture.apply_as_root(only(OperationalOp::Share(operation))), expected);
    }
    let shares = &fixture.catalog.view.operational.shares;
    assert_eq!(shares.all().keys().collect::<Vec<_>>(), [&name("a")]);
    assert_eq!(fixture.catalog.history, history);
    fixture.check_restored();
}

#[test]
fn unexpired_links_of_an_account_are_limited() {
    let mut shares = argosy_model::catalog::tables::shares::Shares::default();
    let mut add = |id: &str, expires_at, now| shares.apply(&create(id, expires_at), UnixMillis(now), &mut Vec::new());
    for number in 0..MAX_SHARES_PER_ACCOUNT {
        assert_eq!(add(&format!("link-{number}"), 200, 100), Ok(()));
    }
    assert_eq!(add("more", 300, 100), Err(Violation::TooManyAccountShares));
    assert_eq!(add("more", 300, 200), Ok(()));
}

#[test]
fn deleting_the_owner_or_recovering_removes_links() {
    let delete = Transaction {
        deletes: vec![key(Kind::Account, "alice")],
        ..Transaction::default()
    };
    for removal in [
        delete,
        only(OperationalOp::Reset {
            reason: String::new(),
            is_restore: true,
        }),
    ] {
        let mut fixture = Fixture::new();
        let create = only(OperationalOp::Share(create("a", 200)));
        for transaction in [put("alice", account("files")), create, removal] {
            assert_eq!(fixture.apply_as_root(transaction), Outcome::Applied);
        }
        assert_eq!(fixture.catalog.view.operational.shares, Default::default());
        assert!(!fixture.rows.contains_key(&b"share/a"[..]));
    }
}

#[test]
fn account_overrides_groups_and_limits_existing_links() {
    let mut fixture = Fixture::new();
    let mut group = Group::default();
    group.sharing.allow = Some(AllowedShares::All);
    group.sharing.max_lifetime = Some(TimeSpan::mins(1));
    fixture.apply_as_root(put("staff", Spec::Group(group)));
    let view = &fixture.catalog.view;
    let share = share("a", 90_000);
    let mut owner = Account::default();
    assert_eq!(share.valid_until(view, &owner), None);
    owner.groups = vec![name("staff").into()];
    assert_eq!(share.valid_until(view, &owner), Some(UnixMillis(60_000)));
    owner.sharing.allow = Some(AllowedShares::Downloads);
    assert_eq!(share.valid_until(view, &owner), None);
    assert!(SharePolicy::of(view, &owner).downloads);
}

#[test]
fn password_change_revokes_links() {
    let mut fixture = Fixture::new();
    let with_password = |hash: &str| {
        let mut account = Account::default();
        account.password_state.changed_at = Some(UnixMillis(i64::from(hash == "new")));
        account.password = Some(PasswordHash(format!("$argon2id${hash}")));
        put("alice", Spec::Account(account))
    };
    fixture.apply_as_root(with_password("old"));
    fixture.apply_as_root(only(OperationalOp::Share(create("a", 200))));
    for (hash, links) in [("old", 1), ("new", 0), ("old", 0)] {
        fixture.apply_as_root(with_password(hash));
        assert_eq!(fixture.catalog.view.operational.shares.all().len(), links);
    }
}

#[test]
fn link_to_a_folder_ends_when_that_changes_partner() {
    let owner = serde_json::json!({ "folders": [{ "storage": "files", "path": "/erp/acme" }] });
    let create = put("acme", Kind::Partner.deserialize_spec(&owner).unwrap());
    let mut fixture = Fixture::new();
    let mut spec = account("files");
    if let Spec::Account(account) = &mut spec {
        account.allow_nested_homes = true;
    }
    fixture.apply_as_root(put("alice", spec));

    for change in [create, delete(Kind::Partner, "acme")] {
        for (id, path) in [("inside", "/erp/acme/inbox"), ("beside", "/other/acme")] {
            let mut link = share(id, 1 << 40);
            link.location.path = VirtualPath::parse(path.as_bytes()).unwrap();
            fixture.apply_as_root(only(OperationalOp::Share(ShareOp::Create(Box::new(link)))));
        }
        assert_eq!(fixture.catalog.view.operational.shares.all().len(), 2);
        fixture.check_restored();

        assert_eq!(fixture.apply_as_root(change), Outcome::Applied);
        let remaining = Vec::from_iter(fixture.catalog.view.operational.shares.all().keys().cloned());
        assert_eq!(remaining, [name("beside")]);
    }
}

#[test]
fn limit_applies_to_each_file_and_an_archive_counts_for_all() {
    let path = |text: &str| VirtualPath::parse(text.as_bytes()).unwrap();
    let mut contents = argosy_model::catalog::tables::shares::FolderContents::default();
    for name in ["/a", "/b"] {
        let version = argosy_model::catalog::tables::shares::ListedVersion {
            size: 1,
            modified: UnixMillis(0),
            tag: 1,
        };
        contents.insert(&path(name), Some(version));
    }
    let link = Share {
        target: ShareTarget::Folder,
        contents: Some(contents),
        activity: Some(Default::default()),
        ..share("a", 200)
    };

    let mut fixture = Fixture::new();
    fixture.apply_as_root(only(OperationalOp::Share(ShareOp::Create(Box::new(link)))));
    for (file, is_allowed, remaining) in [
        (Some("/a"), true, 2),
        (None, true, 1),
        (Some("/a"), false, 1),
        (None, false, 1),
        (Some("/b"), true, 0),
    ] {
        let operation = file.map_or(ShareOp::Use(name("a")), |file| ShareOp::UseFile(name("a"), path(file)));
        let outcome = fixture.apply_as_root(only(OperationalOp::Share(operation)));
        let share = &fixture.catalog.view.operational.shares.all()["a"];
        assert_eq!(
            (outcome == Outcome::Applied, share.remaining_uses()),
            (is_allowed, Some(remaining))
        );
    }
    fixture.check_restored();
}

#[test]
fn latest_ended_links_are_kept_until_their_account_is_deleted() {
    let mut fixture = Fixture::new();
    fixture.apply_as_root(put("alice", account("files")));
    for number in 0..101 {
        let link = Share {
            activity: Some(Default::default()),
            ..share(&format!("link-{number:03}"), 1 << 40)
        };
        for operation in [ShareOp::Create(Box::new(link.clone())), ShareOp::Revoke(link.id)] {
            assert_eq!(
                fixture.apply_as_root(only(OperationalOp::Share(operation))),
                Outcome::Applied
            );
        }
    }

    let shares = &fixture.catalog.view.operational.shares;
    let ended = Vec::from_iter(shares.ended_of(&name("alice").into()));
    assert!(shares.all().is_empty());
    assert_eq!((ended.len(), ended[0].share.id.as_str()), (100, "link-001"));
    assert_eq!(ended[0].summary(&fixture.catalog.view).state, "revoked");
    fixture.check_restored();

    fixture.apply_as_root(delete(Kind::Account, "alice"));
    assert_eq!(fixture.catalog.view.operational.shares, Default::default());
}

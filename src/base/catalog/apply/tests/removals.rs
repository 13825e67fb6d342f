use argosy_model::catalog::tables::removals::{FileRequest, Removal, RemovalDone, RemovalState};
use serde_json::{Value, json};

use super::*;

fn change(kind: Kind, text: &str, spec: &Value) -> Transaction {
    put(text, kind.deserialize_spec(spec).unwrap())
}

fn login(text: &str, partner: Option<&str>, folder: &str) -> Transaction {
    let Spec::Account(mut spec) = account("files") else {
        unreachable!()
    };
    spec.partner = partner.map(|partner| name(partner).into());
    spec.allow_nested_homes = partner.is_none();
    spec.home.as_mut().unwrap().folder = VirtualPath::parse(folder.as_bytes()).unwrap();
    put(text, Spec::Account(spec))
}

fn route(partner: Option<&str>, from: &str, to: &str) -> Transaction {
    let at = |path: &str| json!({ "storage": "files", "path": path });
    change(
        Kind::Transfer,
        "route",
        &json!({ "partner": partner, "source": at(from), "destinations": [at(to)] }),
    )
}

fn acme() -> Transaction {
    let folders = json!([{ "storage": "files", "path": "/partners/acme" }]);
    change(Kind::Partner, "acme", &json!({ "folders": folders }))
}

/// Creates the partner `acme` with an account, applies `further`, and deletes the partner with its objects.
fn deleted_after(further: Transaction) -> (Fixture, Arc<Removal>) {
    let mut fixture = Fixture::new();
    for transaction in [acme(), login("acme", Some("acme"), "/partners/acme"), further] {
        assert_eq!(fixture.apply_as_root(transaction), Outcome::Applied);
    }
    let mut deletion = delete(Kind::Partner, "acme");
    deletion
        .deletes
        .extend(fixture.catalog.view.objects_of_partner(&name("acme")));
    assert_eq!(fixture.apply_as_root(deletion), Outcome::Applied);
    let removal = fixture
        .catalog
        .view
        .operational
        .removals
        .values()
        .next()
        .unwrap()
        .clone();
    (fixture, removal)
}

fn finish_moving(fixture: &mut Fixture, removal: &Removal) {
    let done = RemovalDone {
        id: removal.id,
        state: RemovalState::Moving,
        has_kept_files: true,
    };
    let transaction = Transaction {
        operational: vec![OperationalOp::RemovalDone(done)],
        ..Transaction::default()
    };
    assert_eq!(fixture.apply_as_root(transaction), Outcome::Applied);
}

#[test]
fn only_the_partners_own_folders_go_with_it() {
    let own = Some("acme");
    for (further, expected) in [
        (route(own, "/partners/acme/in", "/erp/acme"), "/partners/acme"),
        (
            route(own, "/out/to-acme/{date:%Y}", "/partners/acme/out"),
            "/partners/acme",
        ),
        (route(own, "/erp/out", "/partners/acme/out"), "/partners/acme"),
        (route(None, "/partners", "/erp"), "/partners/acme"),
        (login("staff", None, "/partners"), "/partners/acme"),
        (login("second", own, "/sales/acme"), "/partners/acme"),
        (login("second", own, "/"), "/partners/acme"),
        (login("second", own, "/.argosy-archive"), "/partners/acme"),
        (delete(Kind::Account, "acme"), "/partners/acme"),
        (route(None, "/partners/acme/in", "/erp"), ""),
        (login("staff", None, "/partners/ACME"), ""),
    ] {
        let case = format!("{further:?}");
        let (fixture, removal) = deleted_after(further);
        let paths = Vec::from_iter(removal.locations().map(|location| location.path.to_string()));
        assert_eq!(paths.join(" "), expected, "{case}");
        let mut rows = fixture.rows.iter().map(|(key, value)| (&key[..], value));
        assert_eq!(
            Catalog::restore(&mut rows).unwrap().view.operational,
            fixture.catalog.view.operational
        );
    }
}

#[test]
fn successor_waits_for_the_files_and_never_gets_them_back() {
    let (mut fixture, removal) = deleted_after(login("staff", None, "/partners"));
    for early in [
        acme(),
        login("acme", None, "/elsewhere"),
        login("new", None, "/partners/acme/in"),
    ] {
        let key = early.keys().next().unwrap();
        assert_eq!(
            fixture.apply_as_root(early),
            Outcome::Rejected(Violation::RemovalPending { key }.into())
        );
    }
    finish_moving(&mut fixture, &removal);
    assert_eq!(
        fixture.apply_as_root(login("new", None, "/partners/acme")),
        Outcome::Applied
    );
    let rollback = Transaction {
        file_requests: vec![FileRequest::Restore(removal.id)],
        ..acme()
    };
    assert!(matches!(
        fixture.apply_as_root(rollback.clone()),
        Outcome::Rejected(Rejection::Invalid(Violation::RestoredFolderTaken { .. }))
    ));
    fixture.apply_as_root(delete(Kind::Account, "new"));
    assert_eq!(fixture.apply_as_root(rollback), Outcome::Applied);
    // A late report of the earlier work must not end the new one.
    finish_moving(&mut fixture, &removal);
    let removals = &fixture.catalog.view.operational.removals;
    assert_eq!(removals.of(removal.id).unwrap().state, RemovalState::Restoring);
}

#[test]
fn shared_folder_is_withheld_from_a_new_partner_until_the_purge() {
    let (mut fixture, removal) = deleted_after(route(None, "/partners/acme/in", "/erp"));
    finish_moving(&mut fixture, &removal);
    assert_eq!(
        fixture.apply_as_root(change(Kind::Partner, "acme", &json!({}))),
        Outcome::Applied
    );
    let successor = login("acme", Some("acme"), "/partners/acme");
    for heir in [successor.clone(), acme()] {
        assert!(matches!(
            fixture.apply_as_root(heir),
            Outcome::Rejected(Rejection::Invalid(Violation::FolderWithheld { .. }))
        ));
    }
    let purge = Transaction {
        file_requests: vec![FileRequest::Purge(removal.id)],
        ..Transaction::default()
    };
    assert_eq!(fixture.apply_as_root(purge), Outcome::Applied);
    assert_eq!(fixture.apply_as_root(successor), Outcome::Applied);
}

#[test]
fn default_home_of_an_account_is_moved_aside_before_its_name_is_used_again() {
    for (home, is_moved) in [("/bob", true), ("/team/bob", false)] {
        let mut fixture = Fixture::new();
        for transaction in [login("bob", None, home), delete(Kind::Account, "bob")] {
            assert_eq!(fixture.apply_as_root(transaction), Outcome::Applied);
        }

        let removal = fixture.catalog.view.operational.removals.values().next().cloned();
        assert_eq!(
            removal.as_ref().is_some_and(|it| !it.folders.is_empty()),
            is_moved,
            "{home}"
        );

        if let Some(removal) = removal {
            assert_ne!(fixture.apply_as_root(login("bob", None, home)), Outcome::Applied);
            finish_moving(&mut fixture, &removal);
        }
        assert_eq!(fixture.apply_as_root(login("bob", None, home)), Outcome::Applied);
    }
}

#[test]
fn folder_that_cannot_be_moved_is_withheld_even_from_an_account_that_joins_later() {
    let mut storage = Fixture::new().catalog.view.storages.get("files").unwrap().spec.clone();
    storage.read_only = true;
    let (mut fixture, removal) = deleted_after(put("files", Spec::from(storage)));
    finish_moving(&mut fixture, &removal);
    for transaction in [
        change(Kind::Partner, "acme", &json!({})),
        login("new", None, "/partners/acme"),
    ] {
        assert_eq!(fixture.apply_as_root(transaction), Outcome::Applied);
    }
    assert!(matches!(
        fixture.apply_as_root(login("new", Some("acme"), "/partners/acme")),
        Outcome::Rejected(Rejection::Invalid(Violation::FolderWithheld { .. }))
    ));
}

#[test]
fn object_in_use_lists_its_referrers_up_to_a_limit() {
    let mut fixture = Fixture::new();
    for count in 1..=limits::MAX_LISTED_REFERRERS + 1 {
        fixture.apply_as_root(put(&format!("user{count}"), account("files")));
        let outcome = fixture.apply_as_root(delete(Kind::Storage, "files"));
        let Outcome::Rejected(Rejection::InUse { by, has_more, .. }) = outcome else {
            panic!("{outcome:?}")
        };
        assert_eq!(by.len() + usize::from(has_more), count);
    }
}

#[test]
fn folder_from_a_template_goes_only_with_the_account_that_uploads_to_it() {
    let member = |text: &str, partner: Option<&str>| {
        change(Kind::Account, text, &json!({ "partner": partner, "groups": ["g"] }))
    };
    let own = Some("acme");

    for (template, operation, account, expected) in [
        (
            "/drop/{username}",
            "write",
            member("edi", own),
            "/drop/edi /partners/acme",
        ),
        ("/drop/{username}", "read", member("edi", own), "/partners/acme"),
        ("/partners/ac{username}", "write", member("me", None), ""),
    ] {
        let mount = json!({ "path": "/m", "storage": "files", "folder": template, "grants": [{ "path": "/m", "allow": [operation] }] });
        let mut further = change(Kind::Group, "g", &json!({ "mounts": [mount] }));
        further.puts.extend(account.puts);

        let (_, removal) = deleted_after(further);
        let paths = Vec::from_iter(removal.locations().map(|location| location.path.to_string()));
        assert_eq!(paths.join(" "), expected, "{template} {operation}");
    }
}

fn drop_box(operation: Option<&str>) -> Transaction {
    let mounts = Vec::from_iter(operation.map(|operation| {
        let grants = json!([{ "path": "/m", "allow": [operation] }]);
        json!({ "path": "/m", "storage": "files", "folder": "/drop/{username}", "grants": grants })
    }));
    change(Kind::Group, "g", &json!({ "mounts": mounts }))
}

fn member_of(kind: Kind, text: &str, groups: &[&str]) -> Transaction {
    change(kind, text, &json!({ "groups": groups }))
}

/// Applies `changes`, deletes the account `bob`, and lets the job finish.
fn bob_deleted_after(changes: Vec<Transaction>) -> (Fixture, Arc<Removal>) {
    let mut fixture = Fixture::new();
    for transaction in changes.into_iter().chain([delete(Kind::Account, "bob")]) {
        assert_eq!(fixture.apply_as_root(transaction), Outcome::Applied);

        let mut rows = fixture.rows.iter().map(|(key, value)| (&key[..], value));
        assert_eq!(
            Catalog::restore(&mut rows).unwrap().view.operational,
            fixture.catalog.view.operational
        );
    }
    assert!(fixture.catalog.view.operational.past_use.is_empty());

    let removal = fixture
        .catalog
        .view
        .operational
        .removals
        .values()
        .next()
        .cloned()
        .unwrap();
    finish_moving(&mut fixture, &removal);
    (fixture, removal)
}

#[test]
fn folder_that_an_account_has_lost_goes_with_it() {
    let bob = |groups: &[&str]| member_of(Kind::Account, "bob", groups);
    let team = |groups: &[&str]| member_of(Kind::Group, "team", groups);

    for (losses, expected) in [
        (vec![bob(&[])], "/drop/bob"),
        (vec![team(&[])], "/drop/bob"),
        (vec![drop_box(None)], "/drop/bob"),
        (vec![drop_box(Some("read")), bob(&[])], "/drop/bob"),
        (vec![team(&[]), delete(Kind::Group, "g")], "/drop/bob"),
        (
            vec![login("bob", None, "/bob"), login("bob", None, "/other")],
            "/bob /drop/bob",
        ),
    ] {
        let case = format!("{losses:?}");
        let mut changes = vec![drop_box(Some("write")), team(&["g"]), bob(&["team"])];
        changes.extend(losses);

        let (mut fixture, removal) = bob_deleted_after(changes);
        let paths = Vec::from_iter(removal.locations().map(|location| location.path.to_string()));
        assert_eq!(paths.join(" "), expected, "{case}");

        let rollback = Transaction {
            file_requests: vec![FileRequest::Restore(removal.id)],
            ..bob(&[])
        };
        assert_eq!(fixture.apply_as_root(rollback), Outcome::Applied);
        assert_eq!(fixture.catalog.view.operational.past_use.len(), 1, "{case}");
    }
}

#[test]
fn mount_that_is_added_again_does_not_give_a_withheld_folder_to_a_successor() {
    let bob = member_of(Kind::Account, "bob", &["g"]);
    let (mut fixture, _) = bob_deleted_after(vec![drop_box(Some("read")), bob.clone(), drop_box(None)]);

    assert_eq!(fixture.apply_as_root(bob), Outcome::Applied);
    assert!(matches!(
        fixture.apply_as_root(drop_box(Some("read"))),
        Outcome::Rejected(Rejection::Invalid(Violation::FolderWithheld { .. }))
    ));
}

//! The findings about routes, folders and files. The admin API tests those of every kind through its dry run.

use argosy_api::findings::FindingCode as Code;
use argosy_model::ids::Name;
use serde_json::{Value, json};

use super::*;

pub fn between(before: &View, after: &View, keys: Vec<ObjectKey>) -> Vec<Finding> {
    let change = Change {
        before: Arc::new(before.clone()),
        after: Arc::new(after.clone()),
        keys,
        file_requests: Vec::new(),
        tenants: None,
    };
    review(&change).unwrap().findings.finish()
}

/// Writes an object, or with null deletes it.
fn put(view: &mut View, kind: Kind, name: &str, spec: &Value) -> ObjectKey {
    let key = ObjectKey::new(kind, &Name::parse(name).unwrap());
    let spec = (!spec.is_null()).then(|| kind.deserialize_spec(spec).unwrap());
    view.substitute(&key, spec).unwrap();
    key
}

fn at(path: &str) -> Value {
    json!({ "storage": "files", "path": path })
}

fn only(path: &str, glob: &str) -> Value {
    json!({ "storage": "files", "path": path, "include": [glob] })
}

fn route(from: Value, to: &[Value]) -> Value {
    json!({ "source": from, "destinations": to, "after": "delete" })
}

fn account(partner: Option<&str>, folder: &str) -> Value {
    let grants = json!([{ "path": "/", "allow": ["read", "write"] }]);
    json!({ "partner": partner, "home": { "path": "/", "storage": "files", "folder": folder, "grants": grants } })
}

/// Acme's uploads go to `/erp`, and from there to `/books`.
fn site() -> View {
    let mut view = View::default();
    for (kind, name, spec) in [
        (Kind::Storage, "files", json!({ "type": "posix", "root": "/srv" })),
        (
            Kind::Partner,
            "acme",
            json!({ "company": "Acme", "folders": [at("/partners/acme")] }),
        ),
        (Kind::Account, "acme", account(Some("acme"), "/partners/acme/in")),
        (Kind::Account, "bob", account(None, "/bob")),
        (Kind::Account, "eve", account(None, "/team")),
        (Kind::Transfer, "first", route(at("/partners/acme/in"), &[at("/erp")])),
        (Kind::Transfer, "second", route(at("/erp"), &[at("/books")])),
        (
            Kind::ExpectedFile,
            "orders",
            json!({ "transfer": "second", "cron": "0 6 * * *" }),
        ),
    ] {
        put(&mut view, kind, name, &spec);
    }
    view
}

fn findings_of(kind: Kind, name: &str, spec: &Value) -> Vec<Finding> {
    let before = site();
    let mut after = before.clone();
    let key = put(&mut after, kind, name, spec);
    between(&before, &after, vec![key])
}

#[test]
fn indirect_effects_are_named() {
    let inbox = || at("/partners/acme/in");
    let filtered = route(inbox(), &[only("/erp", "PO-*")]);
    let mut limited = account(Some("acme"), "/partners/acme/in");
    limited["home"]["quota_files"] = json!(10);

    #[rustfmt::skip]
    let rows = [
        (Kind::Transfer, "first", filtered.clone(), Code::FilesNotRouted, "only files that match PO-*."),
        (Kind::Transfer, "first", filtered.clone(), Code::FilesNotRouted, "leave files in files:/partners/acme/in if"),
        (Kind::Transfer, "first", filtered, Code::FilesNotRouted, "Expected file `orders` and transfer `second` will miss"),
        (Kind::Transfer, "first", Value::Null, Code::FilesNotRouted, "The files of Acme in files:/partners/acme/in will stay"),
        (Kind::Transfer, "first", route(inbox(), &[at("/crm")]), Code::FilesNotRouted, "transfer `second` will miss"),
        (Kind::Transfer, "new", route(at("/a"), &[only("/b", "*.csv")]), Code::FilesNotRouted, "leave files in files:/a"),
        (Kind::Transfer, "new", route(at("/ERP"), &[at("/b")]), Code::CompetingTransfers, "transfer `second` may take"),
        (Kind::Account, "acme", account(Some("acme"), "/partners/acme/new"), Code::FilesNotRouted, "`first` will no longer get"),
        (Kind::Partner, "acme", json!({ "archive_period": "1d" }), Code::FilesRemoved, "older than 1d, instead of 14d"),
        (Kind::Account, "acme", limited, Code::QuotaGap, "not the rest of files:/partners/acme"),
        (Kind::Partner, "acme", json!({ "folders": [at("/bob")] }), Code::OthersFilesReached, "has the files of account `bob`"),
        (Kind::Partner, "acme", json!({ "folders": [at("/x")], "quota_files": 1 }), Code::QuotaGap, "the home of account `acme`"),
        (Kind::Account, "bob", account(None, "/partners"), Code::OthersFilesReached, "the files of partner `acme`"),
        (Kind::Account, "bob", account(None, "/Partners/acme/x"), Code::OthersFilesReached, "the files of partner `acme`"),
        (Kind::Account, "bob", account(None, "/erp"), Code::WiderAccess, "can now reach files:/erp"),
        (Kind::Account, "bob", Value::Null, Code::FilesMoved, "files:/bob will be moved aside"),
        (Kind::Account, "eve", Value::Null, Code::FilesStay, "files:/team will not be emptied"),
    ];

    for (kind, name, spec, code, text) in rows {
        let found = findings_of(kind, name, &spec);
        let finding = found.iter().find(|one| one.code == code && one.text.contains(text));

        let finding = finding.unwrap_or_else(|| panic!("{text}: {found:#?}"));
        assert_eq!(finding.objects[0].known().unwrap().name.as_str(), name, "{finding:?}");
    }
}

/// Returns the effects on access of giving `before` the account `name` with `spec`.
fn effects_of(before: View, name: &str, spec: &Value) -> Vec<(String, bool)> {
    let mut after = before.clone();
    let change = Change {
        keys: vec![put(&mut after, Kind::Account, name, spec)],
        before: Arc::new(before),
        after: Arc::new(after),
        file_requests: Vec::new(),
        tenants: None,
    };

    let changes = review(&change).unwrap().access.changes.into_iter();
    let effects = changes.flat_map(|change| change.effects);
    effects.map(|effect| (effect.text, effect.widens)).collect()
}

#[test]
fn removed_mount_is_a_loss_and_widens_only_what_is_not_the_partners_own() {
    for (name, partner, home) in [("acme", Some("acme"), "/partners/acme/in"), ("bob", None, "/bob")] {
        let plain = account(partner, home);
        let mut mounting = plain.clone();
        let grants = json!([{ "path": "/prices", "allow": ["read"] }]);
        mounting["mounts"] = json!([{ "path": "/prices", "storage": "files", "folder": "/prices", "grants": grants }]);
        let mut before = site();
        put(&mut before, Kind::Account, name, &mounting);

        let effects = effects_of(before, name, &plain);
        let has = |text: &str, widens| effects.contains(&(text.to_owned(), widens));
        if partner.is_some() {
            assert!(has("can no longer download from /prices", false), "{effects:?}");
            assert!(effects.iter().all(|(_, widens)| !widens), "{effects:?}");
        } else {
            assert!(has("can no longer reach the files that were in /prices", false));
            assert!(has(
                "can now reach files:/bob/prices through /prices, if that exists",
                true
            ));
        }
    }
}

#[test]
fn pattern_is_named_only_with_the_folders_in_which_it_can_match() {
    let mut spec = account(None, "/bob");
    spec["home"]["grants"] = json!([
        { "path": "/download", "allow": ["read"] },
        { "path": "/upload", "allow": ["list"] },
        { "regex": "/upload/.+", "allow": ["write"] },
    ]);

    let effects = effects_of(site(), "bob", &spec);
    let effects = effects.iter().map(|(text, _)| text.as_str());
    let about_pattern = Vec::from_iter(effects.filter(|text| text.contains("/upload/.+")));
    assert!(
        about_pattern.iter().any(|text| text.contains("/upload (")),
        "{about_pattern:?}"
    );
    assert!(
        about_pattern.iter().all(|text| !text.contains("/download")),
        "{about_pattern:?}"
    );
}

#[test]
fn filters_that_cover_the_source_leave_nothing() {
    let rest = json!({ "storage": "files", "path": "/c", "exclude": ["*.csv"] });
    for spec in [
        route(only("/a", "*.csv"), &[only("/b", "*.csv")]),
        route(at("/a"), &[only("/b", "*.csv"), at("/c")]),
        route(at("/a"), &[only("/b", "*.csv"), rest]),
    ] {
        assert_eq!(findings_of(Kind::Transfer, "new", &spec), [], "{spec}");
    }
}

#[test]
fn only_faults_last() {
    let mut view = site();
    assert_eq!(lasting_faults(&Arc::new(view.clone())), []);

    put(&mut view, Kind::Transfer, "third", &route(at("/erp"), &[at("/copy")]));
    let found = lasting_faults(&Arc::new(view));
    assert_eq!(
        Vec::from_iter(found.iter().map(|one| one.code)),
        [Code::CompetingTransfers]
    );
}

#[test]
fn many_findings_of_one_code_hide_no_other() {
    let key = ObjectKey::new(Kind::Account, &Name::parse("a").unwrap());
    let mut findings = Findings::default();
    for number in 0..100 {
        findings.warn(Code::AccessLost, &key, number);
    }
    findings.warn(Code::TrustExtended, &key, "last");

    let found = findings.finish();
    assert_eq!(found[20].text, "The review has 80 more findings of this type.");
    assert_eq!(found[21].text, "Account `a`: last.");
}

#[test]
fn reset_lists_what_it_revokes() {
    let token = json!({
        "name": "laptop",
        "secret_hash": "00".repeat(32),
        "scope": { "access": "all", "folder": "/" },
        "created_at": argosy_model::clock::UnixMillis(0),
    });
    let spec = json!({ "enabled": false, "password": "old", "tokens": [token] });

    let mut before = View::default();
    put(&mut before, Kind::Account, "bob", &spec);
    let mut after = before.clone();
    let key = put(&mut after, Kind::Account, "bob", &json!({ "enabled": false }));

    let found = between(&before, &after, vec![key]);
    assert!(found.iter().any(|one| one.text.contains("`laptop`")), "{found:#?}");
}

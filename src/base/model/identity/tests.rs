use serde_json::{Value, json};

use super::*;
use crate::access::{Access, Decision};
use crate::catalog::testing::object;
use crate::catalog::{AdminRole, Group, Operation, Resource, Storage, Totp, TotpOwner};
use crate::path::VirtualPath;

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn provider(kind: &str, mut fields: Value) -> IdentityProvider {
    fields["type"] = kind.into();
    serde_json::from_value(fields).unwrap()
}

fn home(folder: &str) -> Value {
    json!({ "storage": "files", "folder": folder })
}

fn mounts(path: &str, folder: &str) -> Value {
    json!([{ "path": path, "storage": "files", "folder": folder, "grants": [{ "allow": ["read"] }] }])
}

/// Returns a view with the provider `corp`, and the groups `everyone` and `staff`. `staff` has a folder for each member.
fn view(spec: IdentityProvider) -> View {
    let mut view = View::default();
    let staff = serde_json::from_value(json!({ "mounts": mounts("/out", "/out/{username}") })).unwrap();
    view.storages.insert(name("files"), object("files", Storage::default()));
    view.groups.insert(name("staff"), object("staff", staff));
    view.groups
        .insert(name("everyone"), object("everyone", Group::default()));
    view.identity_providers.insert(name("corp"), object("corp", spec));
    view
}

fn user(username: &str, groups: &[&str]) -> ExternalIdentity {
    ExternalIdentity {
        groups: groups.iter().map(ToString::to_string).collect(),
        ..ExternalIdentity::new(name("corp"), name(username), UnixMillis(0))
    }
}

fn folders(view: &View, account: Arc<Object<Account>>) -> Vec<String> {
    let access = Access::new(Arc::new(view.clone()), account);
    access.mounts().map(|mount| mount.folder.to_string()).collect()
}

#[test]
fn account_follows_the_spec_and_the_groups() {
    let fields = json!({
        "home": home("/corp/{username}-{username}"),
        "groups": ["everyone"],
        "allowed_groups": ["Users"],
        "group_mappings": [
            { "external": "Staff", "groups": ["staff", "everyone"], "admin_role": "viewer" },
            { "external": "Admins", "admin_role": "owner" },
        ],
        "max_sessions": 3,
    });
    let spec = provider("ldap", fields.clone());
    let view = view(spec.clone());
    let bob = user("bob", &["staff", "users"]);
    let account = bob.account(&view).unwrap();
    assert_eq!((account.name.as_str(), account.spec.max_sessions), ("bob", Some(3)));
    assert_eq!(account.spec.groups, [name("staff"), name("everyone")]);
    assert_eq!(folders(&view, account.clone()), ["/corp/bob-bob", "/out/bob"]);
    let access = Access::new(Arc::new(view.clone()), account);
    let path = VirtualPath::parse(b"/out/a").unwrap();
    let decisions = [Operation::Read, Operation::Write].map(|operation| access.decide(operation, &path));
    assert_eq!(decisions, [Decision::Allow, Decision::Deny]);

    assert_eq!(
        spec.relevant_groups(["users", "other", "STAFF", "users"]),
        ["STAFF", "users"]
    );
    for (groups, role) in [
        (&["users"][..], None),
        (&["users", "staff"], Some(AdminRole::Viewer)),
        (&["users", "staff", "admins"], Some(AdminRole::Owner)),
        (&["admins"], None),
    ] {
        assert_eq!(
            spec.admin_rights(&user("bob", groups)),
            role.map(Into::into),
            "{groups:?}"
        );
    }
    assert_eq!(
        user("bob", &["staff"]).account(&view),
        Err(NoAccount::NotInAllowedGroups)
    );
    assert!(!provider("oidc", fields).admits(&bob), "only LDAP ignores case");
}

#[test]
fn name_cannot_escape_or_collide() {
    let mut view = view(provider("http", json!({ "home": home("/{username}") })));
    for unsafe_name in [".argosy-staging", ".snapshot", "..."] {
        assert_eq!(user(unsafe_name, &[]).account(&view), Err(NoAccount::UnsafeName));
    }
    let account = user("a{username}", &[]).account(&view).unwrap();
    assert_eq!(folders(&view, account), ["/a{username}"]);
    assert!(serde_json::from_value::<ExternalIdentity>(json!(user("bob", &[]))).is_ok());

    assert!(user("Bob", &[]).account(&view).is_ok());
    let mut storage = Storage::default();
    storage.posix_mut().case_insensitive = true;
    view.storages.insert(name("files"), object("files", storage));
    assert_eq!(user("Bob", &[]).account(&view), Err(NoAccount::AmbiguousName));
    assert!(user("bob", &[]).account(&view).is_ok());

    let member = Account {
        groups: vec![name("staff").into()],
        ..Account::default()
    };
    assert_eq!(folders(&view, object("Eve", member.clone())), ["/out/Eve"]);
    assert!(folders(&view, object(".eve", member)).is_empty());
}

#[test]
fn home_of_external_user_contains_no_other_folder_unless_allowed() {
    for allowed in [false, true] {
        let mut view = view(provider(
            "ldap",
            json!({ "home": home("/{username}"), "allow_nested_homes": allowed }),
        ));
        let acme = serde_json::from_value(json!({ "home": home("/partners/acme") })).unwrap();
        view.accounts.insert(name("acme"), object("acme", acme));
        assert!(user("partner", &[]).account(&view).is_ok());
        for username in ["partners", "out"] {
            assert_eq!(user(username, &[]).account(&view).is_ok(), allowed, "{username}");
        }
        assert!(user("\u{430}cme", &[]).account(&view).is_err());
    }
}

#[test]
fn second_factor_follows_the_subject() {
    let owner = |username| TotpOwner {
        is_administrator: true,
        provider: Some(name("corp")),
        name: name(username),
    };
    let mut view = View::default();
    let enrolled = owner("bob").object_name().unwrap();
    let totp = Totp {
        subject: Some("1".to_owned()),
        ..Totp::default()
    };
    view.totps.insert(enrolled.clone(), object(enrolled.as_str(), totp));
    for (username, subject, found) in [
        ("bob", "1", true),
        ("Bob", "1", true),
        ("robert", "1", true),
        ("bob", "2", false),
    ] {
        assert_eq!(
            owner(username).enrollment(&view, Some(subject)).is_some(),
            found,
            "{username} {subject}"
        );
    }
}

#[test]
fn accounts_of_a_tenant_decide_nothing_about_external_users() {
    let mut view = view(provider("http", json!({ "home": home("/{username}") })));
    let tenant = serde_json::from_value(json!({ "folders": [{ "storage": "files", "path": "/farm" }] })).unwrap();
    view.tenants.insert(name("farm"), object("farm", tenant));
    for local in ["farm.other", "farm.bob", "farm.b\u{43e}b"] {
        view.accounts.insert(name(local), object(local, Account::default()));
        for reserved in ["farm.bob", "FARM.bob", "f\u{430}rm.bob", "farm.bob@example.org"] {
            assert_eq!(user(reserved, &[]).account(&view), Err(NoAccount::TenantPrefix));
        }
        for free in ["bob", "farrn.bob", "farmer.bob", "bob.farm"] {
            assert_eq!(user(free, &[]).account(&view).err(), None, "{free}");
        }
    }
    let occupant = ObjectKey::new(Kind::Tenant, &name("farm"));
    assert_eq!(user("farm", &[]).account(&view), Err(NoAccount::FolderTaken(occupant)));
}

#[test]
fn namesake_gets_a_folder_only_after_its_release() {
    use crate::catalog::tables::folder_holders::HolderOp;

    let mappings = json!([{ "external": "Staff", "groups": ["staff"] }]);
    let mut view = view(provider("http", json!({ "group_mappings": mappings })));
    let person = |subject: &str, groups| ExternalIdentity {
        subject: subject.to_owned(),
        ..user("bob", groups)
    };
    let apply = |view: &mut View, provider, change| {
        let holders = &mut view.operational.folder_holders;
        holders.apply(&name(provider), &change, &mut Vec::new());
    };
    let record = |view: &mut View, identity: &ExternalIdentity| {
        let id = identity.account(view).unwrap().id;
        apply(view, "corp", HolderOp::Record { user: name("bob"), id });
    };

    let first = person("1", &["Staff"]);
    let second = person("2", &["Staff"]);
    record(&mut view, &first);
    assert!(first.account(&view).is_ok());

    // Without a template, the name selects no files.
    record(&mut view, &person("2", &[]));
    apply(&mut view, "cor", HolderOp::Release { user: None });
    assert_eq!(second.account(&view), Err(NoAccount::FolderOfNamesake));

    apply(&mut view, "corp", HolderOp::Release { user: None });
    record(&mut view, &second);
    assert_eq!(first.account(&view), Err(NoAccount::FolderOfNamesake));
}

#[test]
fn local_names_are_found_in_any_case() {
    let mut view = view(provider("http", json!({})));
    for local in ["Åsa", "ÅSA", "Åsa", "bob"] {
        view.accounts.insert(name(local), object(local, Account::default()));
    }
    assert_eq!(user("BOB", &[]).account(&view), Err(NoAccount::LocalName));
    for (removed, remains) in [("absent", true), ("Åsa", true), ("Åsa", true), ("ÅSA", false)] {
        view.accounts.remove(removed);
        assert_eq!(view.accounts.contains_ignoring_case("åSa"), remains, "{removed}");
    }
}

#[test]
fn rejects_invalid_specs() {
    for (fields, path) in [
        (json!({ "home": home("/shared") }), "home.folder"),
        (json!({ "group_mappings": [{ "external": "x" }] }), "group_mappings[0]"),
    ] {
        assert_eq!(provider("http", fields).validate().unwrap_err().path, path);
    }
    assert!(serde_json::from_value::<IdentityProvider>(json!({ "type": "http", "base_dn": "" })).is_err());
}

#[test]
fn service_asks_all_enabled_providers_unless_it_lists_some() {
    let mut view = view(provider("http", json!({})));
    for (other, enabled) in [("a", true), ("off", false)] {
        let spec = provider("http", json!({ "enabled": enabled }));
        view.identity_providers.insert(name(other), object(other, spec));
    }
    for (listed, expected) in [
        (json!("any"), &["a", "corp"][..]),
        (json!(["corp", "off", "a"]), &["corp", "a"]),
        (json!([]), &[]),
    ] {
        let service: Service = serde_json::from_value(json!({ "identity_providers": listed })).unwrap();
        let providers = service.providers(&view);
        let names: Vec<_> = providers.iter().map(|provider| provider.name.as_str()).collect();
        assert_eq!(names, expected);
    }
}

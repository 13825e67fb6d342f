//! The folders of the users of identity providers.

use argosy_model::catalog::testing::object;
use argosy_model::catalog::{
    Actor, Command, Group, IdentityProvider, Outcome, Rejection, Storage, Transaction, View, Violation,
};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use serde_json::{Value, json};

use crate::Catalog;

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

#[test]
fn providers_cannot_share_folders() {
    let view = view(provider(
        "ldap",
        json!({ "home": home("/users/a-{username}"), "groups": ["staff"] }),
    ));
    for (fields, is_shared) in [
        (json!({ "home": home("/users/a-{username}") }), true),
        (json!({ "home": home("/USERS/{username}") }), true),
        (json!({ "home": home("/users/a-b/{username}") }), true),
        (json!({ "home": home("/{username}") }), true),
        (json!({ "home": home("/out/{username}/in") }), true),
        (
            json!({ "group_mappings": [{ "external": "x", "groups": ["staff"] }] }),
            true,
        ),
        (json!({ "home": home("/users/b-{username}") }), false),
        (
            json!({ "home": home("/portal/{username}"), "groups": ["everyone"] }),
            false,
        ),
    ] {
        let command = Command {
            actor: Actor::Root {
                node: "test".to_owned(),
                user: None,
            },
            from: None,
            at: UnixMillis(0),
            transaction: Transaction {
                puts: vec![(name("portal"), provider("http", fields.clone()).into())],
                ..Transaction::default()
            },
        };
        match Catalog::dry_run(&view, &command.encode()) {
            Outcome::Rejected(Rejection::Invalid(Violation::SharedFolderTemplate { .. })) if is_shared => {}
            Outcome::Applied if !is_shared => {}
            outcome => panic!("{fields}: {outcome:?}"),
        }
    }
}

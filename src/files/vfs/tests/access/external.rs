//! Tests of the users of identity providers.

use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::testing::object;
use argosy_model::catalog::{AllowList, Group, GroupMapping, IdentityProvider, Operation};
use argosy_model::identity::ExternalIdentity;
use argosy_session::testing::external;

use crate::tests::fixture::{Fixture, User, account, grant, mount, name, path};
use crate::{NewUpload, VfsError};

/// Adds a provider whose users have their own homes and share `/shared`, and returns a session of its user `carol`.
fn carol_of(fixture: &Fixture, provider: &str) -> User {
    let everyone = Group {
        mounts: vec![mount(
            "/shared",
            "/shared",
            Some(vec![grant("/shared", &Operation::ALL)]),
        )],
        ..Group::default()
    };
    let spec = IdentityProvider {
        home: Some(mount("/", &format!("/{provider}/{{username}}"), None)),
        groups: vec![name("everyone").into()],
        group_mappings: vec![GroupMapping {
            tenants: AllowList::Any,
            external: "Staff".to_owned(),
            groups: vec![name("staff").into()],
            admin_role: None,
        }],
        ..IdentityProvider::default()
    };
    fixture.update_view(|view| {
        view.groups.insert(name("everyone"), object("everyone", everyone));
        view.identity_providers.insert(name(provider), object(provider, spec));
    });
    User {
        vfs: fixture.node(1),
        session: fixture.session_of(external(provider, "carol")),
    }
}

#[tokio::test]
async fn users_with_the_same_name_have_their_own_homes_and_partial_uploads() {
    let fixture = Fixture::new();
    let corp = carol_of(&fixture, "corp");
    let portal = carol_of(&fixture, "portal");
    corp.upload("/a", b"1").await.unwrap();
    assert_eq!(std::fs::read(fixture.root().join("corp/carol/a")).unwrap(), b"1");
    assert_eq!(portal.size("/a").await, Err(VfsError::NotFound));

    let file = corp.start_upload("/shared/big", b"12345").await;
    corp.interrupt(file).await;
    assert_eq!(carol_of(&fixture, "corp").size("/shared/big").await, Ok(5));
    assert_eq!(portal.size("/shared/big").await, Err(VfsError::NotFound));

    let new = NewUpload {
        path: path("/shared/tus"),
        length: Some(5),
        overwrite: false,
        leaves_mark: false,
        metadata: String::new(),
        ttl: Duration::from_secs(3600),
    };
    let id = corp.vfs.create_resumable(&corp.session, &new).await.unwrap();
    for (user, is_own) in [(&corp, true), (&portal, false)] {
        let state = user.vfs.resumable_state(&user.session, id).await;
        assert_eq!(matches!(state, Ok(Some(_))), is_own);
    }
}

#[tokio::test]
async fn changes_apply_to_open_files() {
    let fixture = Fixture::new();
    let staff = Group {
        mounts: vec![mount(
            "/out",
            "/out/{username}",
            Some(vec![grant("/out", &Operation::ALL)]),
        )],
        ..Group::default()
    };
    fixture.update_view(|view| {
        view.groups.insert(name("staff"), object("staff", staff));
    });
    let carol = carol_of(&fixture, "corp");
    let original = carol.session.identity().unwrap();
    carol.session.replace_identity(Arc::new(ExternalIdentity {
        groups: vec!["Staff".to_owned()],
        ..ExternalIdentity::clone(&original)
    }));
    carol.upload("/out/a", b"1").await.unwrap();
    assert!(fixture.root().join("out/carol/a").exists());
    let file = carol.start_upload("/out/b", b"1").await;
    carol.session.replace_identity(original);
    assert!(matches!(file.write_at(1, "2".into()).await, Err(VfsError::Revoked(_))));

    fixture.set_account("Carol", account("/local"));
    assert!(matches!(carol.upload("/c", b"1").await, Err(VfsError::Revoked(_))));
}

//! Tests for the permissions that each operation requires. Each table row runs with only those permissions, and with
//! all but one of them.

use std::os::unix::fs::symlink;
use std::time::Duration;

use argosy_model::catalog::Operation;
use argosy_model::catalog::Operation::*;
use bytes::Bytes;

use crate::tests::fixture::{Fixture, User, grant, path, reading, resuming, writing};
use crate::{AttributeChange, NewUpload, OpenOptions, VfsError};

/// An operation under test.
#[derive(Debug, Clone, Copy)]
enum Action {
    ReadFile,
    NewFile,
    TruncateFile,
    WriteInPlace,
    AppendTo,
    AppendToNew,
    RemoveFile,
    RemoveEmptyFolder,
    NewFolder,
    ChangeMode,
    ChangeSize,
    MoveFile,
    MoveOver,
    CreateSymlink,
    ListFolder,
}

async fn perform(user: &User, action: Action) -> Result<(), VfsError> {
    let append = OpenOptions {
        append: true,
        ..resuming()
    };
    let write = |target: &'static str, options: OpenOptions| async move {
        let file = user.open(target, &options).await?;
        file.write_at(0, Bytes::from_static(b"x")).await?;
        file.commit().await
    };
    let vfs = &user.vfs;
    let session = &user.session;
    match action {
        Action::ReadFile => user.open("/dir/old", &reading()).await?.read_at(0, 1).await.map(|_| ()),
        Action::NewFile => write("/dir/new", writing()).await,
        Action::TruncateFile => write("/dir/old", writing()).await,
        Action::WriteInPlace => write("/dir/old", resuming()).await,
        Action::AppendTo => write("/dir/old", append).await,
        Action::AppendToNew => write("/dir/new", append).await,
        Action::RemoveFile => user.remove("/dir/old").await,
        Action::RemoveEmptyFolder => vfs.remove_folder(session, &path("/dir/empty")).await,
        Action::NewFolder => user.create_folder("/dir/folder").await,
        Action::ChangeMode => {
            let change = AttributeChange {
                mode: Some(0o600),
                ..AttributeChange::default()
            };
            vfs.set_attributes(session, &path("/dir/old"), &change).await
        }
        Action::ChangeSize => {
            let change = AttributeChange {
                size: Some(0),
                ..AttributeChange::default()
            };
            vfs.set_attributes(session, &path("/dir/old"), &change).await
        }
        Action::MoveFile => user.rename("/dir/old", "/dir/new", true).await,
        Action::MoveOver => user.rename("/dir/old", "/dir/other", true).await,
        Action::CreateSymlink => vfs.create_symlink(session, b"old", &path("/dir/link")).await,
        Action::ListFolder => user.list("/dir").await.map(|_| ()),
    }
}

fn setup() -> Fixture {
    let fixture = Fixture::in_memory();
    fixture.write_file("dir/old", b"old");
    fixture.write_file("dir/other", b"other");
    std::fs::create_dir(fixture.on_disk("dir/empty")).unwrap();
    fixture
}

#[tokio::test]
async fn each_operation_requires_exactly_its_permissions() {
    for (action, permissions) in [
        (Action::ReadFile, &[Read][..]),
        (Action::NewFile, &[Write]),
        (Action::TruncateFile, &[Overwrite]),
        (Action::WriteInPlace, &[Overwrite]),
        (Action::AppendTo, &[Append]),
        (Action::AppendToNew, &[Write]),
        (Action::RemoveFile, &[Delete]),
        (Action::RemoveEmptyFolder, &[RemoveFolder]),
        (Action::NewFolder, &[MakeFolder]),
        (Action::ChangeMode, &[SetAttributes]),
        (Action::ChangeSize, &[SetAttributes, Overwrite]),
        (Action::MoveFile, &[Rename]),
        (Action::MoveOver, &[Rename, Overwrite]),
        (Action::CreateSymlink, &[Links]),
        (Action::ListFolder, &[List]),
    ] {
        let with = setup();
        with.set_grants(vec![grant("/dir", permissions)]);
        assert_eq!(
            perform(&User::alice(&with), action).await,
            Ok(()),
            "{action:?} with {permissions:?}"
        );
        for permission in permissions {
            let without = setup();
            let others: Vec<Operation> = Operation::ALL.into_iter().filter(|other| other != permission).collect();
            without.set_grants(vec![grant("/dir", &others)]);
            let result = perform(&User::alice(&without), action).await;
            assert_eq!(
                result,
                Err(VfsError::Denied(*permission)),
                "{action:?} without {permission:?}"
            );
            assert_eq!(without.read_file("dir/old").unwrap(), b"old");
            assert_eq!(without.read_file("dir/new"), None);
        }
    }
}

#[tokio::test]
async fn stat_requires_list_on_parent_or_any_permission_on_path() {
    for (grants, visible) in [
        (vec![grant("/dir", &[List])], true),
        (vec![grant("/dir/old", &[Delete])], true),
        (vec![grant("/", &[List])], true),
        (vec![grant("/dir/other", &[Read])], false),
        (vec![], false),
    ] {
        let fixture = setup();
        fixture.set_grants(grants.clone());
        let result = User::alice(&fixture).lstat("/dir/old").await;
        assert_eq!(result.is_ok(), visible, "{grants:?}");
        if !visible {
            assert_eq!(result, Err(VfsError::Denied(List)));
        }
    }
}

#[tokio::test]
async fn denied_open_does_not_reveal_what_exists() {
    let fixture = Fixture::in_memory();
    fixture.write_file("secret/file", b"s");
    fixture.write_file("secret/folder/file", b"s");
    fixture.write_file("pub/file", b"p");
    symlink("../secret", fixture.on_disk("pub/link")).unwrap();
    fixture.set_grants(vec![grant("/pub", &Operation::ALL)]);
    let alice = User::alice(&fixture);
    let exclusive = OpenOptions {
        exclusive: true,
        ..writing()
    };
    for target in [
        "/secret/missing",
        "/secret/file",
        "/secret/folder",
        "/secret/file/below",
        "/pub/link/missing",
        "/pub/link/file",
        "/pub/link/folder",
    ] {
        for (options, permission) in [
            (reading(), Read),
            (writing(), Write),
            (resuming(), Write),
            (exclusive.clone(), Write),
        ] {
            let error = alice.open(target, &options).await.err();
            assert_eq!(error, Some(VfsError::Denied(permission)), "{target} {options:?}");
        }
        let new = NewUpload {
            path: path(target),
            length: Some(1),
            overwrite: false,
            leaves_mark: false,
            metadata: String::new(),
            ttl: Duration::from_secs(60),
        };
        let result = alice.vfs.create_resumable(&alice.session, &new).await;
        assert_eq!(result, Err(VfsError::Denied(Write)), "{target}");
    }
}

#[tokio::test]
async fn additional_mount_without_grants_denies_everything() {
    let fixture = Fixture::in_memory();
    let mut spec = crate::tests::fixture::account("/alice");
    spec.mounts = vec![crate::tests::fixture::mount("/box", "/pool", None)];
    fixture.set_account("alice", spec);
    let alice = User::alice(&fixture);
    assert_eq!(alice.list("/box").await.err(), Some(VfsError::Denied(List)));
    assert_eq!(alice.upload("/box/a", b"").await, Err(VfsError::Denied(Write)));
}

#[tokio::test]
async fn expired_or_removed_account_is_revoked() {
    let fixture = setup();
    let alice = User::alice(&fixture);
    let mut spec = crate::tests::fixture::account("/alice");
    spec.expires_at = Some(argosy_model::clock::UnixMillis(1));
    fixture.set_account("alice", spec);
    assert!(matches!(alice.lstat("/dir").await, Err(VfsError::Revoked(_))));
    fixture.update_view(|view| {
        view.accounts.remove("alice");
    });
    assert!(matches!(alice.list("/").await.err(), Some(VfsError::Revoked(_))));
    assert!(matches!(alice.upload("/a", b"").await, Err(VfsError::Revoked(_))));
}

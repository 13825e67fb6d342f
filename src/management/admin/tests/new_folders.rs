//! The files that users get with a new folder.

use std::io;
use std::sync::Arc;

use argosy_api::diagnostics::{FolderEntry, FolderListing};
use argosy_model::access::{Access, Explanation};
use argosy_model::catalog::{Object, Operation, Storage};
use argosy_model::clock::UnixMillis;
use argosy_model::health::DiskSpace;
use argosy_model::path::VirtualPath;
use futures_util::future::{self, BoxFuture};

use super::*;

const ADOPT: &str = "argosy-adopt-files: true";

/// Storages on which the name of a folder decides what it contains. Below `/srv/used`, every folder has a file.
struct FakeFiles;

impl crate::AccountFiles for FakeFiles {
    fn list(
        &self,
        storage: Arc<Object<Storage>>,
        path: VirtualPath,
        _: String,
    ) -> BoxFuture<'_, io::Result<FolderListing>> {
        let entry = |name: &str, size| FolderEntry {
            name: name.to_owned(),
            size,
            modified: UnixMillis(0),
        };
        let entries = match path.file_name().unwrap_or_default() {
            _ if storage.spec.location().path == "/srv/used" => Ok(vec![entry("old", Some(1))]),
            b"full" => Ok(vec![entry("old", Some(1))]),
            b"nested" => Ok(vec![entry("full", None), entry("empty", None)]),
            b"prepared" => Ok(vec![entry("empty", None)]),
            b"at-limit" => Ok((0..63).map(|_| entry("empty", None)).collect()),
            b"endless" => Ok(vec![entry("endless", None)]),
            b"empty" => Ok(Vec::new()),
            b"broken" => Err(io::Error::other("/srv/files is not mounted")),
            _ => Err(io::ErrorKind::NotFound.into()),
        };
        Box::pin(future::ready(entries.map(|entries| FolderListing {
            entries,
            truncated: false,
        })))
    }

    fn explain(&self, _: Access, _: &Name, _: Operation, _: &VirtualPath) -> Explanation {
        unreachable!()
    }

    fn create_folder(&self, _: Arc<Object<Storage>>, _: VirtualPath) -> BoxFuture<'_, io::Result<()>> {
        unreachable!()
    }

    fn look_up(&self, _: Arc<Object<Storage>>, _: VirtualPath) -> BoxFuture<'_, io::Result<()>> {
        unreachable!()
    }

    fn generate_key(&self, _: Arc<Object<Storage>>) -> BoxFuture<'_, io::Result<Transaction>> {
        unreachable!()
    }

    fn space(&self, _: Arc<Object<Storage>>) -> BoxFuture<'_, Option<DiskSpace>> {
        unreachable!()
    }
}

async fn site() -> TestNode {
    let node = TestNode::with_files(Arc::new(FakeFiles));
    node.put("storages/files", json!({ "root": "/srv/files" })).await;
    node
}

fn account(folder: &str) -> Value {
    json!({ "home": { "storage": "files", "folder": folder, "grants": [{ "path": "/", "allow": ["read"] }] } })
}

#[tokio::test]
async fn files_in_a_new_home_must_be_adopted() {
    const HAS_FILES: &str = "already has files";
    const UNCHECKED: &str = "could not be checked";
    let node = site().await;
    // The first row creates the account, and the second keeps its home.
    for (folder, expected) in [
        ("/full", Some(HAS_FILES)),
        ("/full", None),
        ("/nested", Some(HAS_FILES)),
        ("/missing", None),
        ("/prepared", None),
        ("/at-limit", None),
        ("/endless", Some(UNCHECKED)),
        ("/broken", Some(UNCHECKED)),
    ] {
        for url in ["/api/v1/accounts/bob?dry_run=true", "/api/v1/accounts/bob"] {
            if let Some(reason) = expected {
                let refusal = node.request("PUT", url, &[], &spec(&account(folder))).await;
                assert_eq!(refusal.status, 422, "{}", refusal.text);
                assert!(refusal.text.contains(reason), "{}", refusal.text);
            }

            let headers: &[&str] = if expected.is_some() { &[ADOPT] } else { &[] };
            let response = node.request("PUT", url, headers, &spec(&account(folder))).await;
            let text = response.text;
            assert_eq!(response.status, 200, "{text}");
            let found = [HAS_FILES, UNCHECKED].into_iter().find(|part| text.contains(*part));
            assert_eq!(found, expected, "{folder}: {text}");
            assert!(!text.contains("not mounted"), "{text}");
        }
    }
}

fn mount(folder: &str) -> Value {
    json!([{ "path": "/more", "storage": "files", "folder": folder, "grants": [{ "allow": ["read"] }] }])
}

fn provider(home: &str, groups: &[&str]) -> Value {
    let home = &account(home)["home"];
    json!({ "type": "http", "url": "https://idp.example", "allowed_groups": "any", "home": home, "groups": groups })
}

#[tokio::test]
async fn every_way_to_a_folder_with_files_needs_an_adoption() {
    let remote = json!({ "home": { "storage": "server", "folder": "/empty" } });
    for (path, method, fields, reason) in [
        (
            "storages/files",
            "PATCH",
            json!({ "root": "/srv/used" }),
            "at the storage's new location already has files",
        ),
        (
            "accounts/ann",
            "PATCH",
            json!({ "mounts": mount("/full") }),
            "files:/full already",
        ),
        (
            "accounts/full",
            "PATCH",
            json!({ "groups": ["personal"] }),
            "files:/own/full already",
        ),
        (
            "groups/base",
            "PATCH",
            json!({ "mounts": mount("/full") }),
            "files:/full already",
        ),
        (
            "groups/base",
            "PATCH",
            json!({ "mounts": mount("/a/{username}") }),
            "files:/a/full already",
        ),
        (
            "groups/base",
            "PATCH",
            json!({ "groups": ["personal"] }),
            "files:/own/full already",
        ),
        (
            "identity-providers/idp",
            "PUT",
            provider("/full/{username}", &[]),
            "files:/full already",
        ),
        (
            "identity-providers/idp",
            "PUT",
            provider("/new/{username}", &["visitors"]),
            "files:/b/nested already",
        ),
        (
            "partners/acme",
            "PATCH",
            json!({ "folders": [{ "storage": "files", "path": "/full" }] }),
            "files:/full already",
        ),
        (
            "accounts/bob",
            "PUT",
            account("/ann"),
            "is for the files of account `ann`",
        ),
        (
            "accounts/bob",
            "PUT",
            account("/acme/empty"),
            "is for the files of partner `acme`",
        ),
        ("accounts/bob", "PUT", remote, "could not be checked"),
    ] {
        let node = site().await;
        node.put(
            "storages/server",
            json!({ "type": "webdav", "url": "https://dav.example" }),
        )
        .await;
        node.put("groups/base", json!({})).await;
        node.put("groups/staff", json!({ "groups": ["base"] })).await;
        node.put("groups/personal", json!({ "mounts": mount("/own/{username}") }))
            .await;
        node.put("groups/visitors", json!({ "mounts": mount("/b/nested/{username}") }))
            .await;
        node.put("accounts/ann", account("/ann")).await;
        node.put("accounts/full", json!({ "groups": ["staff"] })).await;
        node.put(
            "partners/acme",
            json!({ "folders": [{ "storage": "files", "path": "/acme" }] }),
        )
        .await;

        let url = format!("/api/v1/{path}");
        let refusal = node.request(method, &url, &[], &spec(&fields)).await;
        assert_eq!(refusal.status, 422, "{fields}: {}", refusal.text);
        assert!(refusal.text.contains(reason), "{fields}: {}", refusal.text);

        // The console asks for the adoption if the review has this finding.
        let adopted = node.request(method, &url, &[ADOPT], &spec(&fields)).await;
        assert_eq!(adopted.status, 200, "{fields}: {}", adopted.text);
        assert!(adopted.text.contains("files-present"), "{fields}: {}", adopted.text);
    }
}

#[tokio::test]
async fn rollback_to_a_location_with_files_needs_an_adoption() {
    let node = site().await;
    node.put("storages/files", json!({ "root": "/srv/used" })).await;
    let created = node
        .request("PUT", "/api/v1/accounts/ann", &[ADOPT], &spec(&account("/ann")))
        .await;
    let created: Value = serde_json::from_str(&created.text).unwrap();
    node.put("storages/files", json!({ "root": "/srv/new" })).await;

    let target = json!({ "revision": created["revision"] }).to_string();
    let refusal = node.request("POST", "/api/v1/rollback", &[], &target).await;
    assert!(refusal.text.contains("already has files"), "{}", refusal.text);
    assert_eq!(
        node.request("POST", "/api/v1/rollback", &[ADOPT], &target).await.status,
        200
    );
}

#[tokio::test]
async fn bulk_creation_counts_the_homes_that_it_does_not_name() {
    let node = site().await;
    let mut objects = Vec::new();
    for number in 0..limits::MAX_WARNINGS + 2 {
        let name = format!("a{number}");
        let fields = account(&format!("/{name}/full"));
        objects.push(json!({ "kind": "account", "name": name, "spec": fields }));
    }
    let document = json!({ "objects": objects }).to_string();
    assert_eq!(node.request("POST", "/api/v1/apply", &[], &document).await.status, 422);
    let response = node.request("POST", "/api/v1/apply", &[ADOPT], &document).await;
    assert!(response.text.contains("2 more findings"), "{}", response.text);
}

#[tokio::test]
async fn approver_adopts_the_files_that_a_folder_has_by_then() {
    let node = site().await;
    let olga = create_administrator(&node, "olga", "owner").await;
    let bert = create_administrator(&node, "bert", "owner").await;
    node.put("settings/cluster", json!({ "approval": true })).await;

    let olga = format!("authorization: Bearer {olga}");
    let headers = [olga.as_str(), "argosy-reason: needed", ADOPT];
    let home = spec(&account("/full"));
    let requested = node.request("PUT", "/api/v1/accounts/bob", &headers, &home).await;
    assert_eq!(requested.status, 202, "{}", requested.text);

    let id = *node.view().change_requests.all.keys().next().unwrap();
    let url = format!("/api/v1/change-requests/{id}/approve");
    let bert = format!("authorization: Bearer {bert}");
    let refusal = node.request("POST", &url, &[&bert], "{}").await;
    assert_eq!(refusal.status, 422, "{}", refusal.text);
    assert!(node.view().account("bob").is_none());

    let approved = node.request("POST", &url, &[&bert, ADOPT], "{}").await;
    assert_eq!(approved.status, 200, "{}", approved.text);
    assert!(node.view().account("bob").is_some());
}

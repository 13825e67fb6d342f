//! The files that an account gets with its home.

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

/// A storage on which the name of a folder decides what it contains.
struct FakeFiles;

impl crate::AccountFiles for FakeFiles {
    fn list(&self, _: Arc<Object<Storage>>, path: VirtualPath, _: String) -> BoxFuture<'_, io::Result<FolderListing>> {
        let entry = |name: &str, size| FolderEntry {
            name: name.to_owned(),
            size,
            modified: UnixMillis(0),
        };
        let entries = match path.file_name().unwrap() {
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
            if expected == Some(HAS_FILES) {
                let refusal = node.request("PUT", url, &[], &spec(&account(folder))).await;
                assert_eq!(refusal.status, 422, "{}", refusal.text);
                assert!(refusal.text.contains(HAS_FILES), "{}", refusal.text);
            }

            let headers: &[&str] = if expected == Some(HAS_FILES) { &[ADOPT] } else { &[] };
            let response = node.request("PUT", url, headers, &spec(&account(folder))).await;
            let text = response.text;
            assert_eq!(response.status, 200, "{text}");
            let found = [HAS_FILES, UNCHECKED].into_iter().find(|part| text.contains(*part));
            assert_eq!(found, expected, "{folder}: {text}");
            assert!(!text.contains("not mounted"), "{text}");
        }
    }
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

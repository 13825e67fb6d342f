//! Tests which `lstat` calls a listing of a bucket answers.

use std::sync::Arc;
use std::time::Instant;

use argosy_model::catalog::{Secret, Storage};
use argosy_storage::object::ObjectContext;
use argosy_storage::testing::{Flavor, ObjectServer};

use crate::limits::LISTING_TTL;
use crate::tests::fixture::{Fixture, User, account, path};
use crate::{LatestListing, VfsHooks};

#[tokio::test]
#[ignore = "needs MinIO"]
async fn listing_answers_only_the_expansion_of_a_wildcard() {
    let fixture = Fixture::in_memory();
    let bucket = ObjectServer::shared(Flavor::Minio).bucket();
    let mut spec = bucket.spec();
    let key = &mut spec["secret_access_key"];
    *key = serde_json::json!(Secret::new(key.as_str().unwrap().into()));
    fixture.update_storage(|storage| *storage = serde_json::from_value::<Storage>(spec).unwrap());
    let hooks = VfsHooks {
        object_context: Some(Box::new(|_| ObjectContext {
            unseal: Arc::new(|_, secret| Box::pin(async move { Some(secret.sealed.into()) })),
            ..ObjectContext::default()
        })),
        ..VfsHooks::default()
    };
    let User { vfs, session } = User::new(&fixture, &fixture.node_with_hooks(hooks), "alice");
    bucket.put("alice/a", b"1");
    bucket.put("alice/c", b"1");
    // The size of `b` is 1 in the listing, and 2 afterwards.
    for (steps, expected) in [
        ("/a", Some(1)),
        ("", Some(2)),
        ("/a /b", Some(2)),
        ("/c", Some(2)),
        ("/a /missing", Some(2)),
        ("/a forget", Some(2)),
        ("replace /a", Some(2)),
        ("/a revoke", None),
        ("/a move", None),
    ] {
        fixture.set_account("alice", account("/alice"));
        bucket.put("alice/b", b"1");
        let started = Instant::now();
        let latest = LatestListing::default();
        let mut listing = latest.list(&vfs, &session, &path("/")).await.unwrap();
        while !listing.next(10).await.unwrap().is_empty() {}
        bucket.put("alice/b", b"22");
        for step in steps.split_whitespace() {
            match step {
                "forget" => latest.forget(),
                "replace" => {
                    bucket.put("alice/a", b"22");
                }
                "revoke" => fixture.set_grants(Vec::new()),
                "move" => fixture.set_account("alice", account("/elsewhere")),
                name => drop(latest.lstat(&vfs, &session, &path(name)).await),
            }
        }
        let found = latest.lstat(&vfs, &session, &path("/b")).await;
        let size = found.ok().map(|file| file.size);
        let may_have_expired = expected == Some(1) && started.elapsed() >= LISTING_TTL;
        assert!(size == expected || may_have_expired, "{steps}: {size:?}");
    }
}

//! Tests of WebDAV locks: which requests they block, which they allow, and when they are released.

use std::time::Duration;

use argosy_model::catalog::{Grant, GrantScope, Operation, Operations};
use argosy_model::path::VirtualPath;
use tokio::io::AsyncWriteExt;

use super::fixture::{Fixture, basic_auth};
use crate::limits::MAX_REPORTED_LOCKS;

const EXCLUSIVE: &str = "<D:lockinfo xmlns:D='DAV:'><D:lockscope><D:exclusive/></D:lockscope><D:locktype><D:write/>\
                         </D:locktype><D:owner><D:href>me</D:href></D:owner></D:lockinfo>";

async fn dav_request(
    fixture: &Fixture,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> (u16, String) {
    let response = fixture
        .request(method, &format!("/dav{path}"), headers, body.as_bytes())
        .await;
    (response.status, response.text())
}

/// Acquires a lock and returns its token in angle brackets.
async fn acquire_lock(fixture: &Fixture, path: &str, headers: &[(&str, &str)], body: &str) -> String {
    let response = fixture
        .request("LOCK", &format!("/dav{path}"), headers, body.as_bytes())
        .await;
    assert!(matches!(response.status, 200 | 201), "{response:?}");
    response.header("lock-token").unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_blocks_requests_without_its_token() {
    let fixture = Fixture::new();
    std::fs::create_dir_all(fixture.file("d")).unwrap();
    let token = acquire_lock(&fixture, "/d/f", &[("Timeout", "Second-60")], EXCLUSIVE).await;
    assert_eq!(std::fs::read(fixture.file("d/f")).unwrap(), b"");
    let if_header = format!("({token})");
    let tagged_if_header = format!("</dav/d/f> ({token})");
    let to = ("Destination", "/dav/g");
    for (method, path, headers, status) in [
        ("PUT", "/d/f", &[][..], 423),
        ("DELETE", "/d/f", &[], 423),
        ("DELETE", "/d", &[], 423),
        ("MOVE", "/d/f", &[to], 423),
        ("MOVE", "/d", &[to], 423),
        ("LOCK", "/d/f", &[], 423),
        ("LOCK", "/d", &[], 423),
        ("PUT", "/d/other", &[], 201),
        ("COPY", "/d/f", &[to], 201),
        ("GET", "/d/f", &[], 200),
        (
            "PUT",
            "/d/f",
            &[("If", "(<urn:uuid:181d4fae-7d8c-11d0-a765-00a0c91e6bf2>)")],
            423,
        ),
        ("PUT", "/d/f", &[("If", "nonsense")], 400),
        ("PUT", "/d/f", &[("If", &*if_header)], 204),
        ("PUT", "/d/f", &[("If", &*tagged_if_header)], 204),
        ("PUT", "/d/other", &[("If", "(<DAV:no-lock>)")], 412),
        ("PUT", "/d/other", &[("If", "(Not <DAV:no-lock>)")], 204),
        ("UNLOCK", "/d/other", &[("Lock-Token", &*token)], 409),
        ("UNLOCK", "/d/f", &[("Lock-Token", "x")], 400),
        ("UNLOCK", "/d/f", &[("Lock-Token", &*token)], 204),
        ("PUT", "/d/f", &[], 204),
    ] {
        let body = if method == "LOCK" { EXCLUSIVE } else { "" };
        let (actual, text) = dav_request(&fixture, method, path, headers, body).await;
        assert_eq!(actual, status, "{method} {path} {headers:?}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn folder_lock_covers_descendants_and_ends_on_delete() {
    let fixture = Fixture::new();
    std::fs::create_dir_all(fixture.file("d/e")).unwrap();
    let token = acquire_lock(&fixture, "/d", &[], EXCLUSIVE).await;
    let if_header = format!("</dav/d/> ({token})");
    for (method, path, headers, status) in [
        ("PUT", "/d/e/f", &[][..], 423),
        ("MKCOL", "/d/new", &[], 423),
        ("PUT", "/d/e/f", &[("If", &*if_header)], 201),
        ("LOCK", "/d/e/f", &[("If", &*if_header)], 200),
        ("DELETE", "/d", &[("If", &*if_header)], 204),
        ("MKCOL", "/d", &[], 201),
    ] {
        let (actual, text) = dav_request(&fixture, method, path, headers, "").await;
        assert_eq!(actual, status, "{method} {path} {headers:?}: {text}");
    }
    let shallow = acquire_lock(&fixture, "/d", &[("Depth", "0")], EXCLUSIVE).await;
    assert_eq!(
        dav_request(&fixture, "PUT", "/d/f", &[], "").await.0,
        423,
        "a depth-0 lock must prevent new entries in the folder"
    );
    let (_, text) = dav_request(&fixture, "PROPFIND", "/d", &[("Depth", "1")], "").await;
    let bare = shallow.trim_matches(['<', '>']);
    assert!(
        text.contains(bare) && text.contains("<D:lockroot><D:href>/dav/d</D:href>"),
        "{text}"
    );
    assert!(
        text.contains("<owner xmlns=\"DAV:\"><href xmlns=\"DAV:\">me</href></owner>"),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn conflict_reveals_locked_path_only_with_permission() {
    let fixture = Fixture::new();
    std::fs::create_dir_all(fixture.file("d/closed")).unwrap();
    acquire_lock(&fixture, "/d/closed/plan", &[], EXCLUSIVE).await;
    for (deny, reported_path) in [(Operations::NONE, "/dav/d/closed/plan"), (Operations::ALL, "/dav/d")] {
        fixture.change_alice(|alice| {
            let grant = |path: &[u8], allow, deny| Grant {
                scope: GrantScope::Below(VirtualPath::parse(path).unwrap()),
                allow,
                deny,
            };
            alice.home.as_mut().unwrap().grants = vec![
                grant(b"/", Operations::ALL, Operations::NONE),
                grant(b"/d/closed", Operations::NONE, deny),
            ];
        });
        for (method, body) in [("DELETE", ""), ("MOVE", ""), ("LOCK", EXCLUSIVE)] {
            let (status, text) = dav_request(&fixture, method, "/d", &[("Destination", "/dav/g")], body).await;
            let href = format!("<D:href>{reported_path}</D:href>");
            assert!(status == 423 && text.contains(&href), "{method}: {status} {text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_removal_releases_only_locks_of_removed_files() {
    let fixture = Fixture::new();
    let _other = fixture.mount_other_storage();
    fixture.change_alice(|alice| {
        alice.home.as_mut().unwrap().grants = vec![
            Grant {
                scope: GrantScope::Below(VirtualPath::root()),
                allow: Operations::ALL,
                deny: Operations::NONE,
            },
            Grant {
                scope: GrantScope::Below(VirtualPath::parse(b"/d/kept").unwrap()),
                allow: Operations::NONE,
                deny: Operations::NONE.with(Operation::Delete),
            },
        ];
    });
    for method in ["DELETE", "MOVE"] {
        std::fs::create_dir_all(fixture.file("d")).unwrap();
        let removed_token = acquire_lock(&fixture, "/d/gone", &[], EXCLUSIVE).await;
        let remaining_token = acquire_lock(&fixture, "/d/kept", &[], EXCLUSIVE).await;
        let if_header = format!("</dav/d/gone> ({removed_token}) </dav/d/kept> ({remaining_token})");
        let to = ("Destination", "/dav/other/d");
        let (status, text) = dav_request(&fixture, method, "/d", &[("If", &*if_header), to], "").await;
        assert!(
            status == 207 && text.contains("<D:href>/dav/d/kept</D:href>"),
            "{method}: {text}"
        );
        assert!(!fixture.file("d/gone").exists(), "{method}");
        assert_eq!(
            dav_request(&fixture, "PUT", "/d/gone", &[], "x").await.0,
            201,
            "{method}"
        );
        assert_eq!(
            dav_request(&fixture, "PUT", "/d/kept", &[], "x").await.0,
            423,
            "{method}"
        );
        let unlocked = dav_request(&fixture, "UNLOCK", "/d/kept", &[("Lock-Token", &*remaining_token)], "").await;
        assert_eq!(unlocked.0, 204, "{method}");
        std::fs::remove_dir_all(fixture.file("d")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn overwrite_releases_locks_after_client_disconnects() {
    // After a COPY, the source still exists and is still locked.
    for (method, source_status) in [("MOVE", 201), ("COPY", 423)] {
        let fixture = Fixture::new();
        for folder in ["new", "old"] {
            std::fs::create_dir(fixture.file(folder)).unwrap();
        }
        for entry in 0..300 {
            std::fs::File::create(fixture.file(&format!("old/{entry}"))).unwrap();
        }
        let new = acquire_lock(&fixture, "/new/f", &[], EXCLUSIVE).await;
        let old = acquire_lock(&fixture, "/old/f", &[], EXCLUSIVE).await;
        let request = format!(
            "{method} /dav/new HTTP/1.1\r\nHost: h\r\nAuthorization: {}\r\nDestination: /dav/old\r\n\
             If: </dav/new/f> ({new}) </dav/old/f> ({old})\r\n\r\n",
            basic_auth("alice", "secret")
        );
        let mut client = fixture.connect().await;
        client.write_all(request.as_bytes()).await.unwrap();
        let released = tokio::time::timeout(Duration::from_secs(60), async {
            while fixture.file("old/0").exists() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            drop(client);
            while dav_request(&fixture, "PUT", "/old/f", &[], "x").await.0 != 204 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
        assert!(released.await.is_ok(), "{method}");
        std::fs::create_dir_all(fixture.file("new")).unwrap();
        assert_eq!(
            dav_request(&fixture, "PUT", "/new/f", &[], "x").await.0,
            source_status,
            "{method}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_shared_lock_token_allows_writing() {
    let fixture = Fixture::new();
    let shared = EXCLUSIVE.replace("exclusive", "shared");
    let first = acquire_lock(&fixture, "/f", &[], &shared).await;
    let second = acquire_lock(&fixture, "/f", &[], &shared).await;
    assert_ne!(first, second);
    assert_eq!(dav_request(&fixture, "LOCK", "/f", &[], EXCLUSIVE).await.0, 423);
    assert_eq!(dav_request(&fixture, "PUT", "/f", &[], "x").await.0, 423);
    for token in [&first, &second] {
        let if_header = format!("({token})");
        assert_eq!(
            dav_request(&fixture, "PUT", "/f", &[("If", &if_header)], "x").await.0,
            204
        );
    }
    let long = EXCLUSIVE.replace("me", &"x".repeat(2000));
    assert_eq!(dav_request(&fixture, "LOCK", "/g", &[], &long).await.0, 400);
    assert!(!fixture.file("g").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_limited_number_of_locks_but_enforces_all() {
    let fixture = Fixture::new();
    let shared = EXCLUSIVE.replace("exclusive", "shared");
    let mut tokens = Vec::new();
    for _ in 0..=MAX_REPORTED_LOCKS {
        tokens.push(acquire_lock(&fixture, "/f", &[], &shared).await);
    }
    let (status, text) = dav_request(&fixture, "PROPFIND", "/f", &[("Depth", "0")], "").await;
    assert_eq!(
        (status, text.matches("<D:activelock>").count()),
        (207, MAX_REPORTED_LOCKS)
    );
    for token in tokens {
        assert_eq!(dav_request(&fixture, "PUT", "/f", &[], "x").await.0, 423);
        assert_eq!(
            dav_request(&fixture, "UNLOCK", "/f", &[("Lock-Token", &*token)], "")
                .await
                .0,
            204
        );
    }
    assert_eq!(dav_request(&fixture, "PUT", "/f", &[], "x").await.0, 204);
}

#[tokio::test(flavor = "multi_thread")]
async fn link_target_stays_locked_when_link_is_removed() {
    let fixture = Fixture::new();
    std::fs::write(fixture.file("f"), b"kept").unwrap();
    std::fs::create_dir(fixture.file("old")).unwrap();
    let token = acquire_lock(&fixture, "/f", &[], EXCLUSIVE).await;
    let if_header = format!("</dav/f> ({token})");
    for (method, to, status) in [
        ("DELETE", "/", 204),
        ("MOVE", "/dav/new", 201),
        ("MOVE", "/dav/old", 204),
    ] {
        std::os::unix::fs::symlink("f", fixture.file("link")).unwrap();
        let headers = [("If", &*if_header), ("Destination", to)];
        let (actual, text) = dav_request(&fixture, method, "/link", &headers, "").await;
        assert_eq!(actual, status, "{method} to {to}: {text}");
        assert!(!fixture.file("link").is_symlink());
        assert_eq!(
            dav_request(&fixture, "PUT", "/f", &[], "x").await.0,
            423,
            "{method} to {to}"
        );
    }
    // The same applies when the link is overwritten.
    std::fs::create_dir(fixture.file("x")).unwrap();
    let headers = [("If", &*if_header), ("Destination", "/dav/old")];
    assert_eq!(dav_request(&fixture, "MOVE", "/x", &headers, "").await.0, 204);
    assert_eq!(dav_request(&fixture, "PUT", "/f", &[], "x").await.0, 423);
    assert_eq!(std::fs::read(fixture.file("f")).unwrap(), b"kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn read_only_account_cannot_lock_through_link() {
    let fixture = Fixture::new();
    std::fs::write(fixture.file("f"), b"theirs").unwrap();
    std::fs::create_dir(fixture.file("own")).unwrap();
    std::os::unix::fs::symlink("../f", fixture.file("own/file")).unwrap();
    std::os::unix::fs::symlink("..", fixture.file("own/all")).unwrap();
    let grant = |path: &[u8], allow| Grant {
        scope: GrantScope::Below(VirtualPath::parse(path).unwrap()),
        allow,
        deny: Operations::NONE,
    };
    let read_and_list = Operations::NONE.with(Operation::Read).with(Operation::List);
    fixture.change_alice(|alice| {
        alice.home.as_mut().unwrap().grants = vec![grant(b"/", read_and_list), grant(b"/own", Operations::ALL)];
    });
    for (path, status) in [("/f", 403), ("/own/file", 403), ("/own/all", 403), ("/own", 200)] {
        let (actual, text) = dav_request(&fixture, "LOCK", path, &[], EXCLUSIVE).await;
        assert_eq!(actual, status, "{path}: {text}");
    }
}

//! Tests of the file API.

use std::time::Duration;

use argosy_model::catalog::{Grant, GrantScope, Operation, Operations};
use argosy_model::path::VirtualPath;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::fixture::{Fixture, TREE, basic_auth};
use super::uploads::staged_files;
use crate::limits::SMALL_FILE_BYTES;

fn tree_url(path: &str) -> String {
    format!("{TREE}{path}")
}

#[tokio::test(flavor = "multi_thread")]
async fn downloads_uploaded_file_in_full_and_in_ranges() {
    let fixture = Fixture::new();
    let content: Vec<u8> = (0..1_500_000_u32).map(|n| (n * 7 % 251) as u8).collect();
    let put = fixture.request("PUT", &tree_url("/a%20b.bin"), &[], &content).await;
    assert_eq!(put.status, 201, "{put:?}");
    assert_eq!(std::fs::read(fixture.file("a b.bin")).unwrap(), content);
    let etag = put.header("etag").unwrap().to_owned();
    let download = fixture.request("GET", &tree_url("/a%20b.bin"), &[], b"").await;
    assert_eq!((download.status, download.header("etag")), (200, Some(&*etag)));
    assert!(download.body == content && download.header("accept-ranges") == Some("bytes"));
    for (range, from, to) in [
        ("bytes=0-0", 0, 1),
        ("bytes=100-1299999", 100, 1_300_000),
        ("bytes=-5", 1_499_995, 1_500_000),
        ("bytes=1499990-", 1_499_990, 1_500_000),
    ] {
        let part = fixture
            .request("GET", &tree_url("/a%20b.bin"), &[("Range", range)], b"")
            .await;
        assert_eq!((part.status, part.body == content[from..to]), (206, true), "{range}");
        let content_range = format!("bytes {from}-{}/1500000", to - 1);
        assert_eq!(part.header("content-range"), Some(&*content_range));
    }
    let multipart = fixture
        .request("GET", &tree_url("/a%20b.bin"), &[("Range", "bytes=0-1,10-11")], b"")
        .await;
    assert_eq!(multipart.status, 206);
    assert_eq!(
        multipart.header("content-length").unwrap(),
        multipart.body.len().to_string()
    );
    assert!(multipart.text().contains("Content-Range: bytes 10-11/1500000"));
    let unsatisfiable = fixture
        .request("GET", &tree_url("/a%20b.bin"), &[("Range", "bytes=1500000-")], b"")
        .await;
    assert_eq!(
        (unsatisfiable.status, unsatisfiable.header("content-range")),
        (416, Some("bytes */1500000"))
    );
    let not_modified = fixture
        .request("GET", &tree_url("/a%20b.bin"), &[("If-None-Match", &etag)], b"")
        .await;
    assert_eq!((not_modified.status, not_modified.body.len()), (304, 0));
    let head = fixture.request("HEAD", &tree_url("/a%20b.bin"), &[], b"").await;
    assert_eq!(
        (head.status, head.body.len(), head.header("content-length")),
        (200, 0, Some("1500000"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn download_resumes_only_if_file_is_unchanged() {
    let fixture = Fixture::new();
    let put = fixture.request("PUT", &tree_url("/f"), &[], b"before").await;
    let resume_headers = [("Range", "bytes=2-"), ("If-Range", put.header("etag").unwrap())];
    for (status, expected) in [(206, "fore"), (200, "another")] {
        for target in [&*tree_url("/f"), "/dav/f"] {
            let response = fixture.request("GET", target, &resume_headers, b"").await;
            assert_eq!(
                (response.status, response.text()),
                (status, expected.to_owned()),
                "{target}"
            );
        }
        fixture.request("PUT", &tree_url("/f"), &[], b"another").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn downloads_files_around_small_file_threshold() {
    let fixture = Fixture::new();
    for size in [0, 1, SMALL_FILE_BYTES, SMALL_FILE_BYTES + 1] {
        let content = vec![b'x'; size];
        std::fs::write(fixture.file("f"), &content).unwrap();
        let response = fixture.request("GET", &tree_url("/f"), &[], b"").await;
        let length = size.to_string();
        assert_eq!(
            (response.status, response.header("content-length")),
            (200, Some(&*length))
        );
        assert!(response.body == content, "{size} bytes");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn head_and_not_modified_are_not_recorded_as_downloads() {
    let fixture = Fixture::new();
    std::fs::write(fixture.file("f"), b"content").unwrap();
    for target in [tree_url("/f"), "/dav/f".to_owned()] {
        let head = fixture.request("HEAD", &target, &[], b"").await;
        let if_none_match = [("If-None-Match", head.header("etag").unwrap())];
        let not_modified = fixture.request("GET", &target, &if_none_match, b"").await;
        assert_eq!((head.status, not_modified.status), (200, 304), "{target}");
    }
    assert_eq!(fixture.request("GET", &tree_url("/f"), &[], b"").await.body, b"content");
    fixture.wait_for_events("file-downloaded", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_ranges_as_downloads_and_disconnects_as_aborts() {
    let fixture = Fixture::new();
    let large = std::fs::File::create(fixture.file("f")).unwrap();
    large.set_len(64 * 1024 * 1024).unwrap();
    for (range, status) in [("bytes=1-2", 206), ("bytes=0-0,5-5", 206), ("bytes=99999999-", 416)] {
        let response = fixture.request("GET", &tree_url("/f"), &[("Range", range)], b"").await;
        assert_eq!(response.status, status, "{range}");
    }
    let mut client = fixture.connect().await;
    let file = tree_url("/f");
    let authorization = basic_auth("alice", "secret");
    let request = format!("GET {file} HTTP/1.1\r\nHost: h\r\nAuthorization: {authorization}\r\n\r\n");
    client.write_all(request.as_bytes()).await.unwrap();
    client.read_u8().await.unwrap();
    drop(client);
    fixture.wait_for_events("download-aborted", 1).await;
    fixture.wait_for_events("file-downloaded", 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn later_pages_come_from_the_first_reading_until_a_name_changes() {
    let fixture = Fixture::new();
    let folder = fixture.file("d");
    std::fs::create_dir(&folder).unwrap();
    for name in ["e", "a", "d", "c", "b", "f"] {
        std::fs::write(folder.join(name), "").unwrap();
    }
    let mut next = Some(tree_url("/d/?limit=2"));
    let mut page = async || {
        let page = fixture.request("GET", &next.take().unwrap(), &[], b"").await.json();
        next = page["next"].as_str().map(str::to_owned);
        let describe = |entry: &serde_json::Value| format!("{}{}", entry["name"].as_str().unwrap(), entry["size"]);
        Vec::from_iter(page["entries"].as_array().unwrap().iter().map(describe))
    };

    assert_eq!(page().await, ["a0", "b0"]);
    std::fs::write(folder.join("c"), "new").unwrap();
    assert_eq!(page().await, ["c0", "d0"]);

    let modified = || std::fs::metadata(&folder).unwrap().modified().unwrap();
    let before = modified();
    while modified() == before {
        std::fs::remove_file(folder.join("f")).unwrap();
        std::fs::write(folder.join("f"), "new").unwrap();
    }
    assert_eq!(page().await, ["e0", "f3"]);
    assert_eq!(next, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_of_a_tree_outlasts_its_client() {
    const FILES: u64 = 300;

    for target in [tree_url("/d?recursive"), "/dav/d".to_owned()] {
        let fixture = Fixture::new();
        std::fs::create_dir_all(fixture.file("d/inner")).unwrap();
        for number in 0..FILES {
            std::fs::write(fixture.file(&format!("d/inner/{number}")), "x").unwrap();
        }

        let mut client = fixture.connect().await;
        let authorization = basic_auth("alice", "secret");
        let request = format!("DELETE {target} HTTP/1.1\r\nHost: h\r\nAuthorization: {authorization}\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        let started = async {
            while fixture.event_counts("file-deleted").0 == 0 {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(60), started)
            .await
            .unwrap();
        drop(client);

        fixture.wait_for_events("folder-removed", 2).await;
        assert_eq!(fixture.event_counts("file-deleted"), (FILES, 0));
        assert!(!fixture.file("d").exists());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn listing_without_trailing_slash_records_no_failure() {
    let fixture = Fixture::new();
    std::fs::create_dir(fixture.file("d")).unwrap();
    assert_eq!(fixture.request("GET", &tree_url("/d"), &[], b"").await.status, 200);
    assert_eq!(fixture.event_counts("folder-listed"), (1, 0));
    assert_eq!(fixture.event_counts("file-open-failed"), (0, 0));
    assert_eq!(fixture.request("GET", &tree_url("/none"), &[], b"").await.status, 404);
    assert_eq!(fixture.event_counts("file-open-failed"), (0, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn preconditions_prevent_lost_updates() {
    let fixture = Fixture::new();
    fixture.keep_partial_uploads();
    let create_only = [("If-None-Match", "*")];
    let first = fixture.request("PUT", &tree_url("/f"), &create_only, b"one").await;
    assert_eq!(first.status, 201);
    let etag = first.header("etag").unwrap().to_owned();
    assert_eq!(
        fixture
            .request("PUT", &tree_url("/f"), &create_only, b"two")
            .await
            .status,
        412
    );
    let second = fixture
        .request("PUT", &tree_url("/f"), &[("If-Match", &etag)], b"two")
        .await;
    assert_eq!(second.status, 204);
    assert_ne!(second.header("etag"), Some(&*etag));
    for method in ["PUT", "DELETE"] {
        let stale = fixture
            .request(method, &tree_url("/f"), &[("If-Match", &etag)], b"")
            .await;
        assert_eq!(stale.status, 412, "{method}");
    }
    assert_eq!(std::fs::read(fixture.file("f")).unwrap(), b"two");
    let digest = "sha-256=:LCa0a2j/xo/5m0U8HTBBNBNCLXBkg7+g+YpeiGJm564=:";
    let checked = fixture
        .request("PUT", &tree_url("/g"), &[("Repr-Digest", digest)], b"foo")
        .await;
    assert_eq!(checked.status, 201, "{checked:?}");
    let mismatch = fixture
        .request("PUT", &tree_url("/h"), &[("Repr-Digest", digest)], b"bar")
        .await;
    assert_eq!((mismatch.status, fixture.file("h").exists()), (400, false));
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    while !staged_files(&fixture).is_empty() {
        assert!(
            tokio::time::Instant::now() < deadline,
            "the rejected upload was kept as a partial upload"
        );
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_concurrent_conditional_put_succeeds() {
    let fixture = Fixture::new();
    let authorization = basic_auth("alice", "secret");
    for (target, status) in [(tree_url("/f"), "204"), ("/dav/f".to_owned(), "204")] {
        std::fs::write(fixture.file("f"), b"before").unwrap();
        let etag = fixture
            .request("HEAD", &target, &[], b"")
            .await
            .header("etag")
            .unwrap()
            .to_owned();
        let head = format!(
            "PUT {target} HTTP/1.1\r\nHost: h\r\nConnection: close\r\nAuthorization: {authorization}\r\n\
             If-Match: {etag}\r\nContent-Length: 4\r\n\r\nsl"
        );
        let mut slow = fixture.connect().await;
        slow.write_all(head.as_bytes()).await.unwrap();
        // Wait until the slow upload has passed its precondition and has a staged file.
        while staged_files(&fixture).is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let fast = fixture.request("PUT", &target, &[("If-Match", &etag)], b"fast").await;
        assert_eq!(fast.status.to_string(), status, "{fast:?}");
        slow.write_all(b"ow").await.unwrap();
        let mut response = String::new();
        slow.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 412"), "{response}");
        assert_eq!(std::fs::read(fixture.file("f")).unwrap(), b"fast");
        assert_eq!(staged_files(&fixture), Vec::<String>::new());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn serves_old_content_until_replacement_is_complete() {
    let fixture = Fixture::new();
    std::fs::write(fixture.file("f"), b"before").unwrap();
    let target = tree_url("/f");
    let authorization = basic_auth("alice", "secret");
    let head = format!(
        "PUT {target} HTTP/1.1\r\nHost: h\r\nConnection: close\r\nAuthorization: {authorization}\r\n\
         Content-Length: 4\r\n\r\nha"
    );
    let mut slow = fixture.connect().await;
    slow.write_all(head.as_bytes()).await.unwrap();
    while staged_files(&fixture).is_empty() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    for target in [&*target, "/dav/f"] {
        let response = fixture.request("GET", target, &[], b"").await;
        assert_eq!(
            (response.status, response.text()),
            (200, "before".to_owned()),
            "{target}"
        );
    }
    slow.write_all(b"lf").await.unwrap();
    let mut response = String::new();
    slow.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 204"), "{response}");
    assert_eq!(std::fs::read(fixture.file("f")).unwrap(), b"half");
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_upload_is_not_copied_and_does_not_block_put() {
    let fixture = Fixture::new();
    fixture.keep_partial_uploads();
    std::fs::create_dir(fixture.file("d")).unwrap();
    let authorization = basic_auth("alice", "secret");
    let half = vec![b'x'; 1_000_000];
    for (target, name) in [(tree_url("/d/f"), "f"), ("/dav/d/g".to_owned(), "g")] {
        let head = format!(
            "PUT {target} HTTP/1.1\r\nHost: h\r\nAuthorization: {authorization}\r\nIf-None-Match: *\r\n\
             Content-Length: 2000000\r\n\r\n"
        );
        let mut interrupted = fixture.connect().await;
        interrupted.write_all(head.as_bytes()).await.unwrap();
        interrupted.write_all(&half).await.unwrap();
        drop(interrupted);
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        while !staged_files(&fixture).iter().any(|name| name.contains("-k-")) {
            assert!(tokio::time::Instant::now() < deadline, "no partial upload was kept");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let stat = fixture
            .request("GET", &tree_url(&format!("/d/{name}?stat")), &[], b"")
            .await
            .json();
        assert_eq!(stat["status"], 404, "{stat}");
        let to = format!("/dav/also-without-{name}");
        for (method, target, headers) in [
            ("POST", tree_url(&format!("/d?copy-to=/without-{name}")), &[][..]),
            ("COPY", "/dav/d".to_owned(), &[("Destination", &*to)]),
        ] {
            let copied = fixture.request(method, &target, headers, b"").await;
            assert_eq!(copied.status, 201, "{copied:?}");
        }
        assert!(!fixture.file(&format!("without-{name}/{name}")).exists());
        let again = fixture
            .request("PUT", &target, &[("If-None-Match", "*")], b"whole")
            .await;
        assert_eq!(again.status, 201, "{again:?}");
        assert_eq!(std::fs::read(fixture.file(&format!("d/{name}"))).unwrap(), b"whole");
        assert_eq!(staged_files(&fixture), Vec::<String>::new());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn creates_paginates_and_removes_folders() {
    let fixture = Fixture::new();
    assert_eq!(
        fixture.request("POST", &tree_url("/d?mkdir"), &[], b"").await.status,
        201
    );
    assert_eq!(
        fixture.request("POST", &tree_url("/d?mkdir"), &[], b"").await.status,
        409
    );
    for n in 0..25 {
        std::fs::write(fixture.file(&format!("d/{n:02} é")), b"x").unwrap();
    }
    let mut names = Vec::new();
    let mut next = tree_url("/d/?limit=10");
    let mut pages = 0;
    loop {
        let page = fixture.request("GET", &next, &[], b"").await.json();
        let entries = page["entries"].as_array().unwrap();
        names.extend(entries.iter().map(|entry| entry["name"].as_str().unwrap().to_owned()));
        pages += 1;
        match page["next"].as_str() {
            Some(more) => next = more.to_owned(),
            None => break,
        }
    }
    let expected: Vec<_> = (0..25).map(|n| format!("{n:02} é")).collect();
    assert_eq!((names, pages), (expected, 3));
    let lines = fixture
        .request("GET", &tree_url("/d/"), &[("Accept", "application/x-ndjson")], b"")
        .await;
    assert_eq!(lines.text().lines().count(), 25);
    assert_eq!(fixture.request("HEAD", &tree_url("/d"), &[], b"").await.status, 200);
    assert_eq!(fixture.request("HEAD", &tree_url("/none"), &[], b"").await.status, 404);
    assert_eq!(fixture.request("DELETE", &tree_url("/d"), &[], b"").await.status, 409);
    for root in ["?recursive", "/?recursive", "//?recursive"] {
        assert_eq!(
            fixture.request("DELETE", &tree_url(root), &[], b"").await.status,
            403,
            "{root}"
        );
    }
    assert_eq!(
        fixture
            .request("DELETE", &tree_url("/d?recursive"), &[], b"")
            .await
            .status,
        204
    );
    assert!(!fixture.file("d").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn head_on_folder_does_not_list_it() {
    let fixture = Fixture::new();
    std::fs::create_dir(fixture.file("d")).unwrap();
    fixture.change_alice(|alice| {
        alice.home.as_mut().unwrap().grants = vec![Grant {
            scope: GrantScope::Below(VirtualPath::root()),
            allow: Operations::NONE.with(Operation::Write),
            deny: Operations::NONE,
        }];
    });
    for (method, path, status) in [
        ("HEAD", "/d", 200),
        ("HEAD", "/d/", 200),
        ("HEAD", "/d/?limit=0", 400),
        ("HEAD", "/none", 404),
    ] {
        let response = fixture.request(method, &tree_url(path), &[], b"").await;
        assert_eq!(response.status, status, "{method} {path}: {response:?}");
    }
    assert_eq!(fixture.event_counts("folder-listed"), (0, 0));
    assert_eq!(fixture.request("GET", &tree_url("/d/"), &[], b"").await.status, 403);
    assert_eq!(fixture.event_counts("folder-listed"), (0, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn moves_copies_stats_and_patches_files() {
    let fixture = Fixture::new();
    std::fs::create_dir_all(fixture.file("d/e")).unwrap();
    std::fs::write(fixture.file("d/e/f"), b"foo").unwrap();
    std::fs::write(fixture.file("x"), b"other").unwrap();
    let status_of = |method: &'static str, target: &str| {
        let target = tree_url(target);
        let fixture = &fixture;
        async move { fixture.request(method, &target, &[], b"").await.status }
    };
    assert_eq!(status_of("POST", "/d?copy-to=/c").await, 201);
    assert_eq!(std::fs::read(fixture.file("c/e/f")).unwrap(), b"foo");
    assert_eq!(status_of("POST", "/d?copy-to=/d/e/g").await, 422);
    assert_eq!(status_of("POST", "/x?copy-to=/c/e/f").await, 409);
    assert_eq!(status_of("POST", "/x?copy-to=/c/e/f&overwrite").await, 201);
    assert_eq!(std::fs::read(fixture.file("c/e/f")).unwrap(), b"other");
    assert_eq!(status_of("POST", "/d/e/f?move-to=/x").await, 409);
    assert_eq!(status_of("POST", "/d/e/f?move-to=/moved%2B").await, 201);
    assert_eq!(std::fs::read(fixture.file("moved+")).unwrap(), b"foo");
    assert_eq!(status_of("POST", "/x").await, 400);
    assert_eq!(status_of("POST", "/x?move-to=relative").await, 400);
    let stat = fixture
        .request("GET", &tree_url("/moved%2B?checksum=sha-256"), &[], b"")
        .await
        .json();
    assert_eq!((stat["size"].as_u64(), stat["type"].as_str()), (Some(3), Some("file")));
    let checksum = "2c26b46b68ffc68ff99b453c1d30413413422d706483bfa0f98a5e886266e7ae";
    assert_eq!(stat["checksum"]["value"], checksum);
    let change = br#"{"modified": "2001-02-03T04:05:06Z", "mode": "0600"}"#;
    let patched = fixture.request("PATCH", &tree_url("/x"), &[], change).await.json();
    assert_eq!(
        (
            &patched["mode"],
            patched["modified"].as_str().unwrap().starts_with("2001-02-03")
        ),
        (&"0600".into(), true)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn moves_across_storages() {
    let fixture = Fixture::new();
    let other = fixture.mount_other_storage();
    std::fs::create_dir(fixture.file("d")).unwrap();
    std::fs::write(fixture.file("d/f"), b"foo").unwrap();
    std::fs::write(fixture.file("x"), b"bar").unwrap();
    for (from, to, status) in [
        ("/d", "/other/d", 201),
        ("/x", "/other/d/f", 409),
        ("/x", "/other/d/f&overwrite", 201),
        ("/other/d", "/back", 201),
    ] {
        let response = fixture
            .request("POST", &tree_url(&format!("{from}?move-to={to}")), &[], b"")
            .await;
        assert_eq!(response.status, status, "{from} to {to}: {response:?}");
    }
    assert_eq!(std::fs::read(fixture.file("back/f")).unwrap(), b"bar");
    assert!(!fixture.file("d").exists() && !fixture.file("x").exists() && !other.path().join("d").exists());
    // An entry that cannot be moved is named in the error. An account that may not delete the source gets no copy
    // either.
    std::os::unix::fs::symlink("f", fixture.file("back/link")).unwrap();
    let unmovable = fixture
        .request("POST", &tree_url("/back?move-to=/other/d"), &[], b"")
        .await;
    assert!(
        unmovable.status == 422 && unmovable.text().contains("`/back/link`"),
        "{unmovable:?}"
    );
    fixture.change_alice(|alice| {
        alice.home.as_mut().unwrap().grants = vec![Grant {
            scope: GrantScope::Below(VirtualPath::root()),
            allow: Operations::ALL,
            deny: Operations::NONE.with(Operation::Delete),
        }];
    });
    std::fs::write(fixture.file("kept"), b"kept").unwrap();
    let denied = fixture
        .request("POST", &tree_url("/kept?move-to=/other/kept"), &[], b"")
        .await;
    assert_eq!(
        (denied.status, other.path().join("kept").exists()),
        (403, false),
        "{denied:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn requires_credentials_and_shares_session_across_requests() {
    let fixture = Fixture::new();
    let unauthenticated = fixture.bare_request("GET", &tree_url("/"), &[], b"").await;
    assert_eq!(unauthenticated.status, 401);
    assert!(unauthenticated.header("www-authenticate").unwrap().starts_with("Basic"));
    for authorization in [
        basic_auth("alice", "wrong"),
        basic_auth("nobody", "secret"),
        "Bearer x".to_owned(),
        "Basic ?".to_owned(),
    ] {
        let rejected = fixture
            .bare_request("GET", &tree_url("/"), &[("Authorization", &authorization)], b"")
            .await;
        assert_eq!(rejected.status, 401, "{authorization}");
    }
    for _ in 0..3 {
        assert_eq!(fixture.request("GET", &tree_url("/"), &[], b"").await.status, 200);
    }
    assert_eq!(fixture.registry.count(), 1);
    fixture.change_alice(|account| account.enabled = false);
    for session in fixture.registry.list() {
        session.close(argosy_session::CloseReason::Revoked("disabled".to_owned()));
    }
    assert_eq!(fixture.request("GET", &tree_url("/"), &[], b"").await.status, 401);
    let swept = async {
        while fixture.registry.count() > 0 {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    let limit = std::time::Duration::from_secs(30);
    tokio::time::timeout(limit, swept)
        .await
        .expect("the closed session was not removed");
}

#[tokio::test(flavor = "multi_thread")]
async fn session_peer_comes_from_proxy_header() {
    let fixture = Fixture::with_service(|service| service.proxy_networks = vec!["127.0.0.0/8".parse().unwrap()]);
    let authorization = basic_auth("alice", "secret");
    let request = format!(
        "PROXY TCP4 203.0.113.7 203.0.113.1 4711 80\r\nGET {} HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\
         Authorization: {authorization}\r\n\r\n",
        tree_url("/")
    );
    let response = fixture.send_raw(request.as_bytes()).await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    let sessions = fixture.registry.list();
    let peers: Vec<_> = sessions.iter().map(|session| session.peer.to_string()).collect();
    assert_eq!(peers, ["203.0.113.7:4711"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn serves_many_requests_on_one_connection() {
    let fixture = Fixture::new();
    std::fs::write(fixture.file("f"), b"0123456789").unwrap();
    let mut stream = fixture.connect().await;
    let authorization = basic_auth("alice", "secret");
    for _ in 0..50 {
        let request = format!(
            "GET {} HTTP/1.1\r\nHost: h\r\nAuthorization: {authorization}\r\n\r\n",
            tree_url("/f")
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut received = Vec::new();
        while !received.ends_with(b"0123456789") {
            let mut buffer = [0; 4096];
            let read = tokio::time::timeout(Duration::from_secs(60), stream.read(&mut buffer));
            let read = read.await.unwrap().unwrap();
            assert!(read > 0, "closed after {}", String::from_utf8_lossy(&received));
            received.extend_from_slice(&buffer[..read]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_logins_with_same_credentials_share_session() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let fixture = Fixture::with_service(|service| service.max_connections_per_address = 5_000);
    std::fs::write(fixture.file("f"), b"0123456789").unwrap();
    let authorization = basic_auth("alice", "secret");
    let request = format!(
        "GET {} HTTP/1.1\r\nHost: h\r\nAuthorization: {authorization}\r\nConnection: close\r\n\r\n",
        tree_url("/f")
    );
    let mut streams = Vec::new();
    for _ in 0..40 {
        let mut stream = fixture.connect().await;
        stream.write_all(request.as_bytes()).await.unwrap();
        streams.push(stream);
    }
    for mut stream in streams {
        let mut received = String::new();
        let read = tokio::time::timeout(Duration::from_secs(60), stream.read_to_string(&mut received));
        read.await.unwrap().unwrap();
        assert!(received.starts_with("HTTP/1.1 200 "), "{received}");
    }
    assert_eq!(fixture.registry.list().len(), 1);
}

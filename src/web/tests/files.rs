//! The file API as programs use it.

use std::time::Duration;

use argosy_model::catalog::{Grant, GrantScope, Operation, Operations};
use argosy_model::path::VirtualPath;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::fixture::{TREE, World, basic};
use super::uploads::staged;
use crate::limits::AT_ONCE_BYTES;

fn at(path: &str) -> String {
    format!("{TREE}{path}")
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_put_is_got_back_whole_and_in_ranges() {
    let world = World::plain();
    let content: Vec<u8> = (0..1_500_000_u32).map(|n| (n * 7 % 251) as u8).collect();
    let put = world.ask("PUT", &at("/a%20b.bin"), &[], &content).await;
    assert_eq!(put.status, 201, "{put:?}");
    assert_eq!(std::fs::read(world.file("a b.bin")).unwrap(), content);
    let etag = put.header("etag").unwrap().to_owned();
    let got = world.ask("GET", &at("/a%20b.bin"), &[], b"").await;
    assert_eq!((got.status, got.header("etag")), (200, Some(&*etag)));
    assert!(got.body == content && got.header("accept-ranges") == Some("bytes"));
    for (range, from, to) in [
        ("bytes=0-0", 0, 1),
        ("bytes=100-1299999", 100, 1_300_000),
        ("bytes=-5", 1_499_995, 1_500_000),
        ("bytes=1499990-", 1_499_990, 1_500_000),
    ] {
        let part = world.ask("GET", &at("/a%20b.bin"), &[("Range", range)], b"").await;
        assert_eq!((part.status, part.body == content[from..to]), (206, true), "{range}");
        let shown = format!("bytes {from}-{}/1500000", to - 1);
        assert_eq!(part.header("content-range"), Some(&*shown));
    }
    let several = world
        .ask("GET", &at("/a%20b.bin"), &[("Range", "bytes=0-1,10-11")], b"")
        .await;
    assert_eq!(several.status, 206);
    assert_eq!(
        several.header("content-length").unwrap(),
        several.body.len().to_string()
    );
    assert!(several.text().contains("Content-Range: bytes 10-11/1500000"));
    let none = world
        .ask("GET", &at("/a%20b.bin"), &[("Range", "bytes=1500000-")], b"")
        .await;
    assert_eq!(
        (none.status, none.header("content-range")),
        (416, Some("bytes */1500000"))
    );
    let same = world
        .ask("GET", &at("/a%20b.bin"), &[("If-None-Match", &etag)], b"")
        .await;
    assert_eq!((same.status, same.body.len()), (304, 0));
    let head = world.ask("HEAD", &at("/a%20b.bin"), &[], b"").await;
    assert_eq!(
        (head.status, head.body.len(), head.header("content-length")),
        (200, 0, Some("1500000"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_download_goes_on_where_it_stopped_only_while_the_file_is_the_same() {
    let world = World::plain();
    let put = world.ask("PUT", &at("/f"), &[], b"before").await;
    let rest = [("Range", "bytes=2-"), ("If-Range", put.header("etag").unwrap())];
    for (status, expected) in [(206, "fore"), (200, "another")] {
        for target in [&*at("/f"), "/dav/f"] {
            let got = world.ask("GET", target, &rest, b"").await;
            assert_eq!((got.status, got.text()), (status, expected.to_owned()), "{target}");
        }
        world.ask("PUT", &at("/f"), &[], b"another").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_comes_whole_whether_it_is_read_at_once_or_in_pieces() {
    let world = World::plain();
    for size in [0, 1, AT_ONCE_BYTES, AT_ONCE_BYTES + 1] {
        let content = vec![b'x'; size];
        std::fs::write(world.file("f"), &content).unwrap();
        let got = world.ask("GET", &at("/f"), &[], b"").await;
        let length = size.to_string();
        assert_eq!((got.status, got.header("content-length")), (200, Some(&*length)));
        assert!(got.body == content, "{size} bytes");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn who_only_looks_whether_a_file_is_there_or_new_has_not_downloaded_it() {
    let world = World::plain();
    std::fs::write(world.file("f"), b"content").unwrap();
    for target in [at("/f"), "/dav/f".to_owned()] {
        let head = world.ask("HEAD", &target, &[], b"").await;
        let known = [("If-None-Match", head.header("etag").unwrap())];
        let same = world.ask("GET", &target, &known, b"").await;
        assert_eq!((head.status, same.status), (200, 304), "{target}");
    }
    assert_eq!(world.ask("GET", &at("/f"), &[], b"").await.body, b"content");
    world.records("file-downloaded", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_that_came_is_a_download_and_a_file_that_breaks_off_is_none() {
    let world = World::plain();
    let large = std::fs::File::create(world.file("f")).unwrap();
    large.set_len(64 * 1024 * 1024).unwrap();
    for (range, status) in [("bytes=1-2", 206), ("bytes=0-0,5-5", 206), ("bytes=99999999-", 416)] {
        let answer = world.ask("GET", &at("/f"), &[("Range", range)], b"").await;
        assert_eq!(answer.status, status, "{range}");
    }
    let mut leaving = world.connect().await;
    let (file, proof) = (at("/f"), basic("alice", "secret"));
    let request = format!("GET {file} HTTP/1.1\r\nHost: h\r\nAuthorization: {proof}\r\n\r\n");
    leaving.write_all(request.as_bytes()).await.unwrap();
    leaving.read_u8().await.unwrap();
    drop(leaving);
    world.records("download-aborted", 1).await;
    world.records("file-downloaded", 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_lists_a_folder_without_its_last_slash_was_refused_nothing() {
    let world = World::plain();
    std::fs::create_dir(world.file("d")).unwrap();
    assert_eq!(world.ask("GET", &at("/d"), &[], b"").await.status, 200);
    assert_eq!(world.recorded("folder-listed"), (1, 0));
    assert_eq!(world.recorded("file-open-failed"), (0, 0));
    assert_eq!(world.ask("GET", &at("/none"), &[], b"").await.status, 404);
    assert_eq!(world.recorded("file-open-failed"), (0, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn conditions_keep_one_writer_from_undoing_another() {
    let world = World::plain();
    world.keep_partial_uploads();
    let only_new = [("If-None-Match", "*")];
    let first = world.ask("PUT", &at("/f"), &only_new, b"one").await;
    assert_eq!(first.status, 201);
    let etag = first.header("etag").unwrap().to_owned();
    assert_eq!(world.ask("PUT", &at("/f"), &only_new, b"two").await.status, 412);
    let second = world.ask("PUT", &at("/f"), &[("If-Match", &etag)], b"two").await;
    assert_eq!(second.status, 204);
    assert_ne!(second.header("etag"), Some(&*etag));
    for method in ["PUT", "DELETE"] {
        let stale = world.ask(method, &at("/f"), &[("If-Match", &etag)], b"").await;
        assert_eq!(stale.status, 412, "{method}");
    }
    assert_eq!(std::fs::read(world.file("f")).unwrap(), b"two");
    let digest = "sha-256=:LCa0a2j/xo/5m0U8HTBBNBNCLXBkg7+g+YpeiGJm564=:";
    let checked = world.ask("PUT", &at("/g"), &[("Repr-Digest", digest)], b"foo").await;
    assert_eq!(checked.status, 201, "{checked:?}");
    let wrong = world.ask("PUT", &at("/h"), &[("Repr-Digest", digest)], b"bar").await;
    assert_eq!((wrong.status, world.file("h").exists()), (400, false));
    let soon = tokio::time::Instant::now() + Duration::from_secs(60);
    while !staged(&world).is_empty() {
        assert!(tokio::time::Instant::now() < soon, "it is kept to be gone on with");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_that_write_at_once_in_the_place_of_the_same_file_one_is_refused() {
    let world = World::plain();
    let proof = basic("alice", "secret");
    for (target, status) in [(at("/f"), "204"), ("/dav/f".to_owned(), "204")] {
        std::fs::write(world.file("f"), b"before").unwrap();
        let etag = world
            .ask("HEAD", &target, &[], b"")
            .await
            .header("etag")
            .unwrap()
            .to_owned();
        let head = format!(
            "PUT {target} HTTP/1.1\r\nHost: h\r\nConnection: close\r\nAuthorization: {proof}\r\n\
             If-Match: {etag}\r\nContent-Length: 4\r\n\r\nsl"
        );
        let mut slow = world.connect().await;
        slow.write_all(head.as_bytes()).await.unwrap();
        // It was let in, and has a staged file.
        while staged(&world).is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let fast = world.ask("PUT", &target, &[("If-Match", &etag)], b"fast").await;
        assert_eq!(fast.status.to_string(), status, "{fast:?}");
        slow.write_all(b"ow").await.unwrap();
        let mut said = String::new();
        slow.read_to_string(&mut said).await.unwrap();
        assert!(said.starts_with("HTTP/1.1 412"), "{said}");
        assert_eq!(std::fs::read(world.file("f")).unwrap(), b"fast");
        assert_eq!(staged(&world), Vec::<String>::new());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_got_as_it_was_until_the_one_that_replaces_it_is_whole() {
    let world = World::plain();
    std::fs::write(world.file("f"), b"before").unwrap();
    let (target, proof) = (at("/f"), basic("alice", "secret"));
    let head = format!(
        "PUT {target} HTTP/1.1\r\nHost: h\r\nConnection: close\r\nAuthorization: {proof}\r\n\
         Content-Length: 4\r\n\r\nha"
    );
    let mut slow = world.connect().await;
    slow.write_all(head.as_bytes()).await.unwrap();
    while staged(&world).is_empty() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    for target in [&*target, "/dav/f"] {
        let got = world.ask("GET", target, &[], b"").await;
        assert_eq!((got.status, got.text()), (200, "before".to_owned()), "{target}");
    }
    slow.write_all(b"lf").await.unwrap();
    let mut said = String::new();
    slow.read_to_string(&mut said).await.unwrap();
    assert!(said.starts_with("HTTP/1.1 204"), "{said}");
    assert_eq!(std::fs::read(world.file("f")).unwrap(), b"half");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_kept_of_a_broken_upload_is_no_file_and_in_the_way_of_none() {
    let world = World::plain();
    world.keep_partial_uploads();
    std::fs::create_dir(world.file("d")).unwrap();
    let (proof, half) = (basic("alice", "secret"), vec![b'x'; 1_000_000]);
    for (target, name) in [(at("/d/f"), "f"), ("/dav/d/g".to_owned(), "g")] {
        let head = format!(
            "PUT {target} HTTP/1.1\r\nHost: h\r\nAuthorization: {proof}\r\nIf-None-Match: *\r\n\
             Content-Length: 2000000\r\n\r\n"
        );
        let mut broken = world.connect().await;
        broken.write_all(head.as_bytes()).await.unwrap();
        broken.write_all(&half).await.unwrap();
        drop(broken);
        let soon = tokio::time::Instant::now() + Duration::from_secs(60);
        while !staged(&world).iter().any(|name| name.contains("-k-")) {
            assert!(tokio::time::Instant::now() < soon, "nothing is kept");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let told = world.ask("GET", &at(&format!("/d/{name}?stat")), &[], b"").await.json();
        assert_eq!(told["partial"], true, "{told}");
        let to = format!("/dav/also-without-{name}");
        for (method, target, headers) in [
            ("POST", at(&format!("/d?copy-to=/without-{name}")), &[][..]),
            ("COPY", "/dav/d".to_owned(), &[("Destination", &*to)]),
        ] {
            let copied = world.ask(method, &target, headers, b"").await;
            assert_eq!(copied.status, 201, "{copied:?}");
        }
        assert!(!world.file(&format!("without-{name}/{name}")).exists());
        let again = world.ask("PUT", &target, &[("If-None-Match", "*")], b"whole").await;
        assert_eq!(again.status, 201, "{again:?}");
        assert_eq!(std::fs::read(world.file(&format!("d/{name}"))).unwrap(), b"whole");
        assert_eq!(staged(&world), Vec::<String>::new());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn folders_are_made_listed_by_pages_and_removed() {
    let world = World::plain();
    assert_eq!(world.ask("POST", &at("/d?mkdir"), &[], b"").await.status, 201);
    assert_eq!(world.ask("POST", &at("/d?mkdir"), &[], b"").await.status, 409);
    for n in 0..25 {
        std::fs::write(world.file(&format!("d/{n:02} é")), b"x").unwrap();
    }
    let (mut names, mut next, mut pages) = (Vec::new(), at("/d/?limit=10"), 0);
    loop {
        let page = world.ask("GET", &next, &[], b"").await.json();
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
    let lines = world
        .ask("GET", &at("/d/"), &[("Accept", "application/x-ndjson")], b"")
        .await;
    assert_eq!(lines.text().lines().count(), 25);
    assert_eq!(world.ask("HEAD", &at("/d"), &[], b"").await.status, 200);
    assert_eq!(world.ask("HEAD", &at("/none"), &[], b"").await.status, 404);
    assert_eq!(world.ask("DELETE", &at("/d"), &[], b"").await.status, 409);
    for top in ["?recursive", "/?recursive", "//?recursive"] {
        assert_eq!(world.ask("DELETE", &at(top), &[], b"").await.status, 403, "{top}");
    }
    assert_eq!(world.ask("DELETE", &at("/d?recursive"), &[], b"").await.status, 204);
    assert!(!world.file("d").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn that_a_folder_is_there_is_told_without_reading_it() {
    let world = World::plain();
    std::fs::create_dir(world.file("d")).unwrap();
    world.change_alice(|alice| {
        alice.home.as_mut().unwrap().grants = Some(vec![Grant {
            reach: GrantScope::Below(VirtualPath::root()),
            allow: Operations::NONE.with(Operation::Write),
            deny: Operations::NONE,
        }]);
    });
    for (method, path, status) in [
        ("HEAD", "/d", 200),
        ("HEAD", "/d/", 200),
        ("HEAD", "/d/?limit=0", 400),
        ("HEAD", "/none", 404),
    ] {
        let answer = world.ask(method, &at(path), &[], b"").await;
        assert_eq!(answer.status, status, "{method} {path}: {answer:?}");
    }
    assert_eq!(world.recorded("folder-listed"), (0, 0));
    assert_eq!(world.ask("GET", &at("/d/"), &[], b"").await.status, 403);
    assert_eq!(world.recorded("folder-listed"), (0, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_moved_copied_and_described() {
    let world = World::plain();
    std::fs::create_dir_all(world.file("d/e")).unwrap();
    std::fs::write(world.file("d/e/f"), b"foo").unwrap();
    std::fs::write(world.file("x"), b"other").unwrap();
    let ask = |method: &'static str, target: &str| {
        let target = at(target);
        let world = &world;
        async move { world.ask(method, &target, &[], b"").await.status }
    };
    assert_eq!(ask("POST", "/d?copy-to=/c").await, 201);
    assert_eq!(std::fs::read(world.file("c/e/f")).unwrap(), b"foo");
    assert_eq!(ask("POST", "/d?copy-to=/d/e/g").await, 422);
    assert_eq!(ask("POST", "/x?copy-to=/c/e/f").await, 409);
    assert_eq!(ask("POST", "/x?copy-to=/c/e/f&overwrite").await, 201);
    assert_eq!(std::fs::read(world.file("c/e/f")).unwrap(), b"other");
    assert_eq!(ask("POST", "/d/e/f?move-to=/x").await, 409);
    assert_eq!(ask("POST", "/d/e/f?move-to=/moved%2B").await, 201);
    assert_eq!(std::fs::read(world.file("moved+")).unwrap(), b"foo");
    assert_eq!(ask("POST", "/x").await, 400);
    assert_eq!(ask("POST", "/x?move-to=relative").await, 400);
    let stat = world
        .ask("GET", &at("/moved%2B?checksum=sha-256"), &[], b"")
        .await
        .json();
    assert_eq!((stat["size"].as_u64(), stat["type"].as_str()), (Some(3), Some("file")));
    let sum = "2c26b46b68ffc68ff99b453c1d30413413422d706483bfa0f98a5e886266e7ae";
    assert_eq!(stat["checksum"]["value"], sum);
    let change = br#"{"modified": "2001-02-03T04:05:06Z", "mode": "0600"}"#;
    let patched = world.ask("PATCH", &at("/x"), &[], change).await.json();
    assert_eq!(
        (
            &patched["mode"],
            patched["modified"].as_str().unwrap().starts_with("2001-02-03")
        ),
        (&"0600".into(), true)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_moved_to_another_storage_is_there_whole_and_here_no_more() {
    let world = World::plain();
    let other = world.other_storage();
    std::fs::create_dir(world.file("d")).unwrap();
    std::fs::write(world.file("d/f"), b"foo").unwrap();
    std::fs::write(world.file("x"), b"bar").unwrap();
    for (from, to, status) in [
        ("/d", "/other/d", 201),
        ("/x", "/other/d/f", 409),
        ("/x", "/other/d/f&overwrite", 201),
        ("/other/d", "/back", 201),
    ] {
        let answer = world.ask("POST", &at(&format!("{from}?move-to={to}")), &[], b"").await;
        assert_eq!(answer.status, status, "{from} to {to}: {answer:?}");
    }
    assert_eq!(std::fs::read(world.file("back/f")).unwrap(), b"bar");
    assert!(!world.file("d").exists() && !world.file("x").exists() && !other.path().join("d").exists());
    // Who may not remove it has no second one made of it; and what does not come along is named.
    std::os::unix::fs::symlink("f", world.file("back/link")).unwrap();
    let left = world.ask("POST", &at("/back?move-to=/other/d"), &[], b"").await;
    assert!(left.status == 422 && left.text().contains("`/back/link`"), "{left:?}");
    world.change_alice(|alice| {
        alice.home.as_mut().unwrap().grants = Some(vec![Grant {
            reach: GrantScope::Below(VirtualPath::root()),
            allow: Operations::ALL,
            deny: Operations::NONE.with(Operation::Delete),
        }]);
    });
    std::fs::write(world.file("kept"), b"kept").unwrap();
    let kept = world.ask("POST", &at("/kept?move-to=/other/kept"), &[], b"").await;
    assert_eq!(
        (kept.status, other.path().join("kept").exists()),
        (403, false),
        "{kept:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proof_is_asked_for_and_requests_share_a_session() {
    let world = World::plain();
    let nothing = world.ask_plainly("GET", &at("/"), &[], b"").await;
    assert_eq!(nothing.status, 401);
    assert!(nothing.header("www-authenticate").unwrap().starts_with("Basic"));
    for proof in [
        basic("alice", "wrong"),
        basic("nobody", "secret"),
        "Bearer x".to_owned(),
        "Basic ?".to_owned(),
    ] {
        let refused = world
            .ask_plainly("GET", &at("/"), &[("Authorization", &proof)], b"")
            .await;
        assert_eq!(refused.status, 401, "{proof}");
    }
    for _ in 0..3 {
        assert_eq!(world.ask("GET", &at("/"), &[], b"").await.status, 200);
    }
    assert_eq!(world.registry.count(), 1);
    world.change_alice(|account| account.enabled = false);
    for session in world.registry.list() {
        session.close(argosy_session::CloseReason::Revoked("disabled".to_owned()));
    }
    assert_eq!(world.ask("GET", &at("/"), &[], b"").await.status, 401);
    assert_eq!(world.registry.count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_a_balancer_a_session_is_that_of_the_client_whom_its_header_names() {
    let world = World::new(|service| service.proxy_networks = vec!["127.0.0.0/8".parse().unwrap()]);
    let proof = basic("alice", "secret");
    let request = format!(
        "PROXY TCP4 203.0.113.7 203.0.113.1 4711 80\r\nGET {} HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\
         Authorization: {proof}\r\n\r\n",
        at("/")
    );
    let said = world.raw(request.as_bytes()).await;
    assert!(said.starts_with("HTTP/1.1 200"), "{said}");
    let sessions = world.registry.list();
    let peers: Vec<_> = sessions.iter().map(|session| session.peer.to_string()).collect();
    assert_eq!(peers, ["203.0.113.7:4711"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_requests_go_over_one_connection() {
    let world = World::plain();
    std::fs::write(world.file("f"), b"0123456789").unwrap();
    let mut stream = world.connect().await;
    let proof = basic("alice", "secret");
    for _ in 0..50 {
        let request = format!("GET {} HTTP/1.1\r\nHost: h\r\nAuthorization: {proof}\r\n\r\n", at("/f"));
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut seen = Vec::new();
        while !seen.ends_with(b"0123456789") {
            let mut part = [0; 4096];
            let read = tokio::time::timeout(Duration::from_secs(60), stream.read(&mut part));
            let read = read.await.unwrap().unwrap();
            assert!(read > 0, "closed after {}", String::from_utf8_lossy(&seen));
            seen.extend_from_slice(&part[..read]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_proof_on_many_connections_at_once_is_judged_once() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let world = World::new(|service| {
        service.max_unauthenticated = 100;
        service.max_unauthenticated_per_address = 100;
    });
    std::fs::write(world.file("f"), b"0123456789").unwrap();
    let proof = basic("alice", "secret");
    let request = format!(
        "GET {} HTTP/1.1\r\nHost: h\r\nAuthorization: {proof}\r\nConnection: close\r\n\r\n",
        at("/f")
    );
    let mut streams = Vec::new();
    for _ in 0..40 {
        let mut stream = world.connect().await;
        stream.write_all(request.as_bytes()).await.unwrap();
        streams.push(stream);
    }
    for mut stream in streams {
        let mut seen = String::new();
        let read = tokio::time::timeout(Duration::from_secs(60), stream.read_to_string(&mut seen));
        read.await.unwrap().unwrap();
        assert!(seen.starts_with("HTTP/1.1 200 "), "{seen}");
    }
    assert_eq!(world.registry.list().len(), 1);
}

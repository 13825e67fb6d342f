//! What is no request, or one for another place, gets an answer and changes nothing.

use std::time::Duration;

use argosy_model::units::{ByteSize, TimeSpan};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::fixture::{TREE, World, basic};
use super::uploads::staged;

#[tokio::test(flavor = "multi_thread")]
async fn a_path_that_leads_out_is_refused_in_every_encoding() {
    let world = World::plain();
    std::fs::write(world.file("inside"), b"x").unwrap();
    let secret = world.folder.path().parent().unwrap().join("argosy-http-secret");
    std::fs::write(&secret, b"secret").unwrap();
    std::os::unix::fs::symlink(&secret, world.file("link")).unwrap();
    for (path, status) in [
        ("/../argosy-http-secret", 400),
        ("/%2e%2e/argosy-http-secret", 400),
        ("/%2E./argosy-http-secret", 400),
        ("/..%2fargosy-http-secret", 400),
        ("/..%5cargosy-http-secret", 404),
        ("/..;/argosy-http-secret", 404),
        ("/%252e%252e/argosy-http-secret", 404),
        ("/%c0%ae%c0%ae/argosy-http-secret", 404),
        ("/inside%00", 400),
        ("/inside%", 400),
        ("//../argosy-http-secret", 400),
        ("/link", 403),
    ] {
        let answer = world.ask("GET", &format!("{TREE}{path}"), &[], b"").await;
        assert_eq!(answer.status, status, "{path}: {answer:?}");
        assert!(
            !answer.text().contains("secret\n") && answer.body != b"secret",
            "{path}"
        );
    }
    std::fs::remove_file(secret).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_can_be_read_in_two_ways_has_one_answer_and_the_connection_is_closed() {
    let world = World::plain();
    let proof = basic("alice", "secret");
    // The length is as chunked says it, and nothing after it is looked at (RFC 9112, 6.1).
    for headers in [
        "Content-Length: 5\r\nTransfer-Encoding: chunked\r\n",
        "Transfer-Encoding: chunked\r\nContent-Length: 5\r\n",
    ] {
        let next = format!("DELETE {TREE}/f HTTP/1.1\r\nHost: h\r\nAuthorization: {proof}\r\n\r\n");
        let head = format!("PUT {TREE}/f HTTP/1.1\r\nHost: h\r\nAuthorization: {proof}\r\n{headers}\r\n");
        let said = world.raw(format!("{head}3\r\nabc\r\n0\r\n\r\n{next}").as_bytes()).await;
        assert_eq!(said.matches("HTTP/1.1").count(), 1, "{headers}: {said}");
        assert!(
            said.contains("400 Bad Request") || std::fs::read(world.file("f")).unwrap() == b"abc",
            "{said}"
        );
        drop(std::fs::remove_file(world.file("f")));
    }
    for (headers, body) in [
        ("Content-Length: 1\r\nContent-Length: 2\r\n", "ab"),
        ("Transfer-Encoding: xchunked\r\n", "0\r\n\r\n"),
        ("Transfer-Encoding : chunked\r\n", "0\r\n\r\n"),
        ("Content-Length: +1\r\n", "a"),
    ] {
        let request = format!("PUT {TREE}/f HTTP/1.1\r\nHost: h\r\nAuthorization: {proof}\r\n{headers}\r\n{body}");
        let said = world.raw(request.as_bytes()).await;
        assert!(said.starts_with("HTTP/1.1 400"), "{headers}: {said}");
        assert_eq!(said.matches("HTTP/1.1").count(), 1, "{headers}: {said}");
    }
    assert!(!world.file("f").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn what_does_not_apply_is_405_and_what_is_not_there_404() {
    let world = World::plain();
    for method in ["PROPFIND", "TRACE", "BREW", "CONNECT"] {
        let answer = world.ask(method, &format!("{TREE}/"), &[], b"").await;
        assert_eq!(answer.status, 405, "{method}");
        assert!(answer.header("allow").unwrap().contains("GET"), "{method}");
    }
    for target in [
        "/api/files/v1/other",
        "/api/files/v2/tree/",
        "/api/files/v1/trees",
        "/nothing",
    ] {
        assert_eq!(world.ask("GET", target, &[], b"").await.status, 404, "{target}");
    }
    for target in ["/?what=1", "/?limit=0", "/?limit=x", "/?checksum=crc"] {
        let answer = world.ask("GET", &format!("{TREE}{target}"), &[], b"").await;
        assert_eq!(answer.status, 400, "{target}");
        assert_eq!(answer.header("content-type"), Some("application/problem+json"));
    }
    assert_eq!(
        world.ask("PUT", &format!("{TREE}/folder/"), &[], b"x").await.status,
        400
    );
    let part = [("Content-Range", "bytes 0-1/3")];
    assert_eq!(world.ask("PUT", &format!("{TREE}/f"), &part, b"xy").await.status, 400);
    assert!(
        std::fs::read_dir(world.folder.path())
            .unwrap()
            .all(|entry| { entry.unwrap().file_name().to_string_lossy().starts_with('.') })
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_that_breaks_off_or_is_too_long_leaves_nothing_behind() {
    let world = World::new(|service| service.http.max_body_size = ByteSize(100_000));
    let proof = basic("alice", "secret");
    let head = format!("PUT {TREE}/f HTTP/1.1\r\nHost: h\r\nAuthorization: {proof}\r\n");
    let mut stream = world.connect().await;
    let cut = format!("{head}Content-Length: 50000\r\n\r\n{}", "x".repeat(20_000));
    stream.write_all(cut.as_bytes()).await.unwrap();
    drop(stream);
    let mut stream = world.connect().await;
    let cut = format!(
        "{head}Transfer-Encoding: chunked\r\n\r\n4e20\r\n{}\r\n",
        "x".repeat(20_000)
    );
    stream.write_all(cut.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
    let mut said = Vec::new();
    drop(
        tokio::time::timeout(Duration::from_secs(60), stream.read_to_end(&mut said))
            .await
            .unwrap(),
    );
    let long = world.ask("PUT", &format!("{TREE}/f"), &[], &vec![b'x'; 100_001]).await;
    assert_eq!(long.status, 413, "{long:?}");
    let chunked = format!(
        "{head}Connection: close\r\nTransfer-Encoding: chunked\r\n\r\n186A1\r\n{}\r\n0\r\n\r\n",
        "x".repeat(100_001)
    );
    let said = world.raw(chunked.as_bytes()).await;
    assert!(said.starts_with("HTTP/1.1 413"), "{said}");
    assert_eq!(world.ask("GET", &format!("{TREE}/f"), &[], b"").await.status, 404);
    // Whoever broke off did not wait for the end of its upload.
    let gone = async {
        while !walk(world.folder.path()).is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let gone = tokio::time::timeout(Duration::from_secs(60), gone).await;
    assert!(gone.is_ok(), "{:?}", walk(world.folder.path()));
}

/// A frame of HTTP/2 for the first stream; settings (4) are for the connection.
fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    let stream = u32::from(kind != 4).to_be_bytes();
    [&length[1..], &[kind, flags], &stream, payload].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_whose_stream_is_reset_without_an_error_replaces_nothing() {
    let world = World::plain();
    std::fs::write(world.file("f"), b"old").unwrap();
    let (target, proof) = (format!("{TREE}/f"), basic("alice", "secret"));
    let mut head = Vec::new();
    for (name, value) in [
        (":method", "PUT"),
        (":scheme", "http"),
        (":path", &*target),
        (":authority", "h"),
        ("authorization", &*proof),
    ] {
        // As it is, and not for the table.
        head.push(0);
        for text in [name, value] {
            head.push(u8::try_from(text.len()).unwrap());
            head.extend_from_slice(text.as_bytes());
        }
    }
    let begins = [
        &b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..],
        &frame(4, 0, b""),
        &frame(1, 4, &head),
    ]
    .concat();
    let mut stream = world.connect().await;
    stream.write_all(&begins).await.unwrap();
    let until = async |begun: bool| {
        while staged(&world).is_empty() == begun {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let soon = Duration::from_secs(60);
    tokio::time::timeout(soon, until(true)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(200)).await;
    stream.write_all(&frame(3, 0, &[0; 4])).await.unwrap();
    tokio::time::timeout(soon, until(false)).await.unwrap();
    assert_eq!(std::fs::read(world.file("f")).unwrap(), b"old");
}

/// Every file below, hidden ones too.
fn walk(folder: &std::path::Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(walk(&path));
        } else {
            found.push(path.display().to_string());
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn who_says_nothing_or_takes_nothing_is_closed() {
    let world = World::new(|service| {
        service.login_grace = TimeSpan::secs(1);
        service.http.header_timeout = TimeSpan::secs(1);
        service.http.body_idle = TimeSpan::secs(2);
    });
    for said in ["", "GET / HTTP/1.1\r\n", "PRI * HTTP/2.0\r\n\r\n"] {
        let mut stream = world.connect().await;
        stream.write_all(said.as_bytes()).await.unwrap();
        let mut all = Vec::new();
        let closed = tokio::time::timeout(Duration::from_secs(60), stream.read_to_end(&mut all)).await;
        assert!(closed.is_ok(), "{said:?} is kept");
    }
    std::fs::write(world.file("big"), vec![0; 64 << 20]).unwrap();
    // Who asks is not to be closed before that.
    world.change_service(|service| {
        service.login_grace = TimeSpan::secs(60);
        service.http.header_timeout = TimeSpan::secs(60);
    });
    let mut stream = world.connect().await;
    let proof = basic("alice", "secret");
    let request = format!("GET {TREE}/big HTTP/1.1\r\nHost: h\r\nAuthorization: {proof}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    world.records("download-aborted", 1).await;
    let mut all = Vec::new();
    drop(stream.read_to_end(&mut all).await);
    assert!(
        all.len() < 64 << 20,
        "the whole file came to one who took nothing for long"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn who_waits_for_a_rate_of_ours_does_not_stand_still() {
    let world = World::new(|service| {
        service.http.body_idle = TimeSpan::secs(2);
        service.restrictions.session_upload_rate = Some(ByteSize(60_000));
        service.restrictions.session_download_rate = Some(ByteSize(60_000));
    });
    // The second piece may pass four seconds after the first.
    let content = vec![b'x'; 300_000];
    let target = format!("{TREE}/f");
    assert_eq!(world.ask("PUT", &target, &[], &content).await.status, 201);
    assert!(world.ask("GET", &target, &[], b"").await.body == content);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_redirects_serves_nothing_else() {
    let world = World::new(|service| service.http.redirect_port = Some(8443));
    let answer = world.ask("GET", &format!("{TREE}/a?b=c"), &[], b"").await;
    assert_eq!(answer.status, 308);
    assert_eq!(
        answer.header("location"),
        Some("https://files.example.org:8443/api/files/v1/tree/a?b=c")
    );
}

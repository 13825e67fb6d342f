//! Tests that malformed, misdirected and stalled requests are handled and change nothing.

use std::time::Duration;

use argosy_model::units::{ByteSize, TimeSpan};
use argosy_protocol_core::limits::Timeouts;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::fixture::{Fixture, TREE, basic_auth};
use super::uploads::staged_files;

#[tokio::test(flavor = "multi_thread")]
async fn rejects_path_traversal_in_every_encoding() {
    let fixture = Fixture::new();
    std::fs::write(fixture.file("inside"), b"x").unwrap();
    let secret = fixture.folder.path().parent().unwrap().join("argosy-http-secret");
    std::fs::write(&secret, b"secret").unwrap();
    std::os::unix::fs::symlink(&secret, fixture.file("link")).unwrap();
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
        let response = fixture.request("GET", &format!("{TREE}{path}"), &[], b"").await;
        assert_eq!(response.status, status, "{path}: {response:?}");
        assert!(
            !response.text().contains("secret\n") && response.body != b"secret",
            "{path}"
        );
    }
    std::fs::remove_file(secret).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn ambiguous_framing_gets_one_response_then_closes() {
    let fixture = Fixture::new();
    let authorization = basic_auth("alice", "secret");
    // The chunked encoding determines the length, and nothing after the body is processed (RFC 9112, section 6.1).
    for headers in [
        "Content-Length: 5\r\nTransfer-Encoding: chunked\r\n",
        "Transfer-Encoding: chunked\r\nContent-Length: 5\r\n",
    ] {
        let next = format!("DELETE {TREE}/f HTTP/1.1\r\nHost: h\r\nAuthorization: {authorization}\r\n\r\n");
        let head = format!("PUT {TREE}/f HTTP/1.1\r\nHost: h\r\nAuthorization: {authorization}\r\n{headers}\r\n");
        let response = fixture
            .send_raw(format!("{head}3\r\nabc\r\n0\r\n\r\n{next}").as_bytes())
            .await;
        assert_eq!(response.matches("HTTP/1.1").count(), 1, "{headers}: {response}");
        assert!(
            response.contains("400 Bad Request") || std::fs::read(fixture.file("f")).unwrap() == b"abc",
            "{response}"
        );
        drop(std::fs::remove_file(fixture.file("f")));
    }
    for (headers, body) in [
        ("Content-Length: 1\r\nContent-Length: 2\r\n", "ab"),
        ("Transfer-Encoding: xchunked\r\n", "0\r\n\r\n"),
        ("Transfer-Encoding : chunked\r\n", "0\r\n\r\n"),
        ("Content-Length: +1\r\n", "a"),
    ] {
        let request =
            format!("PUT {TREE}/f HTTP/1.1\r\nHost: h\r\nAuthorization: {authorization}\r\n{headers}\r\n{body}");
        let response = fixture.send_raw(request.as_bytes()).await;
        assert!(response.starts_with("HTTP/1.1 400"), "{headers}: {response}");
        assert_eq!(response.matches("HTTP/1.1").count(), 1, "{headers}: {response}");
    }
    assert!(!fixture.file("f").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_methods_paths_and_parameters_get_client_errors() {
    let fixture = Fixture::new();
    for method in ["PROPFIND", "TRACE", "BREW", "CONNECT"] {
        let response = fixture.request(method, &format!("{TREE}/"), &[], b"").await;
        assert_eq!(response.status, 405, "{method}");
        assert!(response.header("allow").unwrap().contains("GET"), "{method}");
    }
    for target in [
        "/api/files/v1/other",
        "/api/files/v2/tree/",
        "/api/files/v1/trees",
        "/nothing",
    ] {
        assert_eq!(fixture.request("GET", target, &[], b"").await.status, 404, "{target}");
    }
    for target in ["/?what=1", "/?limit=0", "/?limit=x", "/?checksum=crc"] {
        let response = fixture.request("GET", &format!("{TREE}{target}"), &[], b"").await;
        assert_eq!(response.status, 400, "{target}");
        assert_eq!(response.header("content-type"), Some("application/problem+json"));
        assert_eq!(response.json()["code"], "malformed");
    }
    assert_eq!(
        fixture
            .request("PUT", &format!("{TREE}/folder/"), &[], b"x")
            .await
            .status,
        400
    );
    let content_range = [("Content-Range", "bytes 0-1/3")];
    assert_eq!(
        fixture
            .request("PUT", &format!("{TREE}/f"), &content_range, b"xy")
            .await
            .status,
        400
    );
    assert!(
        std::fs::read_dir(fixture.folder.path())
            .unwrap()
            .all(|entry| { entry.unwrap().file_name().to_string_lossy().starts_with('.') })
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_or_oversized_upload_leaves_nothing() {
    let fixture = Fixture::with_service(|service| service.restrictions.max_upload_size = Some(ByteSize(100_000)));
    let authorization = basic_auth("alice", "secret");
    let head = format!("PUT {TREE}/f HTTP/1.1\r\nHost: h\r\nAuthorization: {authorization}\r\n");
    let mut stream = fixture.connect().await;
    let truncated = format!("{head}Content-Length: 50000\r\n\r\n{}", "x".repeat(20_000));
    stream.write_all(truncated.as_bytes()).await.unwrap();
    drop(stream);
    let mut stream = fixture.connect().await;
    let truncated = format!(
        "{head}Transfer-Encoding: chunked\r\n\r\n4e20\r\n{}\r\n",
        "x".repeat(20_000)
    );
    stream.write_all(truncated.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
    let mut response = Vec::new();
    drop(
        tokio::time::timeout(Duration::from_secs(60), stream.read_to_end(&mut response))
            .await
            .unwrap(),
    );
    let oversized = fixture
        .request("PUT", &format!("{TREE}/f"), &[], &vec![b'x'; 100_001])
        .await;
    assert_eq!(oversized.status, 413, "{oversized:?}");
    let chunked = format!(
        "{head}Connection: close\r\nTransfer-Encoding: chunked\r\n\r\n186A1\r\n{}\r\n0\r\n\r\n",
        "x".repeat(100_001)
    );
    let response = fixture.send_raw(chunked.as_bytes()).await;
    assert!(response.starts_with("HTTP/1.1 413"), "{response}");
    assert_eq!(fixture.request("GET", &format!("{TREE}/f"), &[], b"").await.status, 404);
    // The client that disconnected did not wait for its upload to be cleaned up.
    let cleaned_up = async {
        while !walk(fixture.folder.path()).is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let cleaned_up = tokio::time::timeout(Duration::from_secs(60), cleaned_up).await;
    assert!(cleaned_up.is_ok(), "{:?}", walk(fixture.folder.path()));
}

/// Builds an HTTP/2 frame for stream 1, or for the connection (stream 0) if it is a SETTINGS frame (type 4).
fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    let stream = u32::from(kind != 4).to_be_bytes();
    [&length[1..], &[kind, flags], &stream, payload].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_reset_with_no_error_does_not_replace_file() {
    let fixture = Fixture::new();
    std::fs::write(fixture.file("f"), b"old").unwrap();
    let target = format!("{TREE}/f");
    let authorization = basic_auth("alice", "secret");
    let mut head = Vec::new();
    for (name, value) in [
        (":method", "PUT"),
        (":scheme", "http"),
        (":path", &*target),
        (":authority", "h"),
        ("authorization", &*authorization),
    ] {
        // HPACK literal header field without indexing.
        head.push(0);
        for text in [name, value] {
            head.push(u8::try_from(text.len()).unwrap());
            head.extend_from_slice(text.as_bytes());
        }
    }
    let opening_frames = [
        &b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..],
        &frame(4, 0, b""),
        &frame(1, 4, &head),
    ]
    .concat();
    let mut stream = fixture.connect().await;
    stream.write_all(&opening_frames).await.unwrap();
    let wait_for_staged = async |present: bool| {
        while staged_files(&fixture).is_empty() == present {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let timeout = Duration::from_secs(60);
    tokio::time::timeout(timeout, wait_for_staged(true)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(200)).await;
    stream.write_all(&frame(3, 0, &[0; 4])).await.unwrap();
    tokio::time::timeout(timeout, wait_for_staged(false)).await.unwrap();
    assert_eq!(std::fs::read(fixture.file("f")).unwrap(), b"old");
}

/// Lists all files below `folder` recursively, including hidden ones.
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
async fn closes_connections_that_stop_sending_or_reading() {
    let timeouts = Timeouts {
        login: Duration::from_secs(1),
        body_idle: Duration::from_secs(2),
    };
    let fixture = Fixture::with_timeouts(timeouts, |service| service.http.header_timeout = TimeSpan::secs(1));
    for sent in ["", "GET / HTTP/1.1\r\n", "PRI * HTTP/2.0\r\n\r\n"] {
        let mut stream = fixture.connect().await;
        stream.write_all(sent.as_bytes()).await.unwrap();
        let mut received = Vec::new();
        let closed = tokio::time::timeout(Duration::from_secs(60), stream.read_to_end(&mut received)).await;
        assert!(closed.is_ok(), "the connection stayed open after sending {sent:?}");
    }
    // Only the body idle timeout can close the next connection.
    let fixture = Fixture::with_body_idle_timeout(2, |service| service.http.header_timeout = TimeSpan::secs(60));
    std::fs::write(fixture.file("big"), vec![0; 64 << 20]).unwrap();
    let mut stream = fixture.connect().await;
    let authorization = basic_auth("alice", "secret");
    let request = format!("GET {TREE}/big HTTP/1.1\r\nHost: h\r\nAuthorization: {authorization}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    fixture.wait_for_events("download-aborted", 1).await;
    let mut received = Vec::new();
    drop(stream.read_to_end(&mut received).await);
    assert!(
        received.len() < 64 << 20,
        "a client that stalled past the idle timeout received the whole file"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn rate_limit_delay_does_not_count_as_idle() {
    let fixture = Fixture::with_body_idle_timeout(2, |service| {
        service.restrictions.upload_rate = Some(ByteSize(60_000));
        service.restrictions.download_rate = Some(ByteSize(60_000));
    });
    // The rate limit delays the second chunk until four seconds after the first.
    let content = vec![b'x'; 300_000];
    let target = format!("{TREE}/f");
    assert_eq!(fixture.request("PUT", &target, &[], &content).await.status, 201);
    assert!(fixture.request("GET", &target, &[], b"").await.body == content);
}

#[tokio::test(flavor = "multi_thread")]
async fn redirecting_service_only_redirects() {
    let fixture = Fixture::with_service(|service| service.http.redirect_port = Some(8443));
    let response = fixture.request("GET", &format!("{TREE}/a?b=c"), &[], b"").await;
    assert_eq!(response.status, 308);
    assert_eq!(
        response.header("location"),
        Some("https://files.example.org:8443/api/files/v1/tree/a?b=c")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn half_closed_request_is_served_unless_its_body_is_in_doubt() {
    let fixture = Fixture::new();
    let authorization = basic_auth("alice", "secret");
    let sized = "Content-Length: 3\r\n\r\nabc";
    // The method, the name, the version, the rest of the request, and the status.
    for (method, name, version, rest, status) in [
        ("PUT", "sized", "1.1", sized, 201),
        ("PUT", "old", "1.0", sized, 201),
        ("PUT", "line", "1.1", "Content-Length: 3\r\n\r\nabc\r\n", 201),
        (
            "PUT",
            "trailer",
            "1.1",
            "Transfer-Encoding: chunked\r\n\r\n3;a=b\r\nabc\r\n0\r\nX: y\r\n\r\n",
            201,
        ),
        ("GET", "sized", "1.1", "\r\n", 200),
        (
            "MKCOL",
            "folder",
            "1.1",
            "Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
            201,
        ),
        (
            "MKCOL",
            "other",
            "1.1",
            "Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n",
            415,
        ),
        (
            "PROPFIND",
            "sized",
            "1.1",
            "Depth: 0\r\nContent-Length: 2\r\n\r\n\r\n",
            207,
        ),
        ("PUT", "short", "1.1", "Content-Length: 4\r\n\r\nabc", 400),
        (
            "PUT",
            "unfinished",
            "1.1",
            "Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n",
            400,
        ),
        ("PUT", "unsized", "1.0", "\r\nabc", 411),
        (
            "PUT",
            "coded",
            "1.1",
            "Transfer-Encoding: gzip, chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n",
            501,
        ),
    ] {
        let request =
            format!("{method} /dav/{name} HTTP/{version}\r\nHost: h\r\nAuthorization: {authorization}\r\n{rest}");
        let mut stream = fixture.connect().await;
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut response = String::new();
        let read = tokio::time::timeout(Duration::from_secs(60), stream.read_to_string(&mut response));
        read.await.unwrap().unwrap();
        assert!(
            response.starts_with(&format!("HTTP/{version} {status}")),
            "{method} {name}: {response}"
        );
        if method == "PUT" {
            let stored = std::fs::read_to_string(fixture.file(name)).ok();
            assert_eq!(stored.as_deref(), (status == 201).then_some("abc"), "{name}");
        }
    }
}

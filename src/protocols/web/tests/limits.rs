//! Tests that exceed each limit that protects a node from a single client, and tests of how connections end when a node
//! drains.

use std::time::{Duration, Instant};

use argosy_model::catalog::{Grant, GrantScope, Operation, Operations};
use argosy_model::path::VirtualPath;
use argosy_model::units::TimeSpan;
use argosy_session::CloseReason;
use argosy_vfs::tree;
use bytes::Bytes;
use futures_util::future::join_all;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::fixture::{Fixture, TREE, basic_auth};
use super::uploads::{create_upload, staged_files};
use crate::limits::{MAX_CONCURRENT_SORTS, MAX_HEAD_BYTES, MAX_JSON_BYTES, MAX_STREAMS};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Asserts that every recursive operation rejects the tree `/d` and changes nothing.
async fn assert_tree_rejected(fixture: &Fixture) {
    for (method, target) in [
        ("DELETE", format!("{TREE}/d?recursive")),
        ("POST", format!("{TREE}/d?copy-to=/e")),
        ("GET", "/api/files/v1/archive?path=/d".to_owned()),
        ("DELETE", "/dav/d".to_owned()),
    ] {
        let response = fixture.request(method, &target, &[], b"").await;
        assert_eq!(response.status, 413, "{method} {target}: {}", response.text());
    }
    assert!(fixture.file("d").exists() && !fixture.file("e").exists());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "full: creates 100,000 files"]
async fn oversized_tree_is_rejected_but_can_be_paginated_full_tier() {
    let fixture = Fixture::new();
    std::fs::create_dir(fixture.file("d")).unwrap();
    for entry in 0..=tree::MAX_ENTRIES {
        std::fs::File::create(fixture.file(&format!("d/{entry:06}"))).unwrap();
    }
    assert_tree_rejected(&fixture).await;
    check_api_pagination(&fixture).await;
    let cookie = super::pages::sign_in(&fixture).await;
    let page = fixture
        .bare_request("GET", "/files/d/", &[("Cookie", &cookie)], b"")
        .await
        .text();
    for part in [
        "100,001 items. Sorting is limited to 50,000 items, so these are listed by name, 500 per page.",
        "&#38;after=000499\">Next page</a>",
    ] {
        assert!(page.contains(part), "{part}: {}", &page[..page.len().min(4000)]);
    }
    assert_eq!(page.matches("<tr data-path").count(), 500);
    check_html_pagination(&fixture, &cookie).await;
    // Including the folder itself, the tree now has exactly the maximum number of entries.
    for entry in ["d/000000", "d/000001"] {
        std::fs::remove_file(fixture.file(entry)).unwrap();
    }
    let fits = fixture.request("HEAD", "/api/files/v1/archive?path=/d", &[], b"").await;
    assert_eq!(fits.status, 200);
}

/// Checks the first HTML pages of `/d` while the folder is modified.
async fn check_html_pagination(fixture: &Fixture, cookie: &str) {
    let row = |name: &str, bytes: usize| {
        format!("<tr data-path=\"/d/{name}\" data-kind=\"file\" data-permissions=\"rnd\" data-bytes=\"{bytes}\">")
    };
    for (after, first, bytes, last) in [
        ("", "000000", 0, "000499"),
        ("?after=000499", "000500", 3, "000999"),
        ("?after=000999", "000999x", 4, "001498"),
    ] {
        let page = super::pages::get(fixture, &format!("/files/d/{after}"), cookie)
            .await
            .text();
        let rows = page.matches("<tr data-path").count();
        assert!(page.contains(&row(first, bytes)), "{after}: {first}");
        assert!(page.contains(&row(last, 0)), "{after}: {last}");
        assert!(
            page.contains("100,00") && page.contains(&format!("&#38;after={last}\">Next page</a>")),
            "{after}"
        );
        assert_eq!(rows, 500, "{after}");
        match last {
            "000499" => std::fs::write(fixture.file("d/000500"), b"new").unwrap(),
            "000999" => std::fs::write(fixture.file("d/000999x"), b"four").unwrap(),
            _ => {}
        }
    }
    std::fs::remove_file(fixture.file("d/000999x")).unwrap();
}

/// Reads all API pages of `/d` while the folder is modified. New entries must appear.
async fn check_api_pagination(fixture: &Fixture) {
    let mut names = Vec::new();
    let mut next = Some(format!("{TREE}/d/?limit=9000"));
    while let Some(target) = next {
        let page = fixture.request("GET", &target, &[], b"").await.json();
        for entry in page["entries"].as_array().unwrap() {
            names.push(entry["name"].as_str().unwrap().to_owned());
        }
        if names.len() == 18_000 {
            std::fs::write(fixture.file("d/018500x"), b"four").unwrap();
        }
        next = page["next"].as_str().map(str::to_owned);
    }
    let mut expected: Vec<_> = (0..=tree::MAX_ENTRIES).map(|entry| format!("{entry:06}")).collect();
    expected.insert(18_501, "018500x".to_owned());
    assert!(names == expected, "{} names", names.len());
    std::fs::remove_file(fixture.file("d/018500x")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_tree_that_is_too_deep() {
    let fixture = Fixture::new();
    let deep = |levels| format!("d{}", "/x".repeat(levels));
    std::fs::create_dir_all(fixture.file(&deep(tree::MAX_DEPTH))).unwrap();
    assert_tree_rejected(&fixture).await;
    std::fs::remove_dir(fixture.file(&deep(tree::MAX_DEPTH))).unwrap();
    let deleted = fixture
        .request("DELETE", &format!("{TREE}/d?recursive"), &[], b"")
        .await;
    assert_eq!(
        (deleted.status, fixture.file("d").exists()),
        (204, false),
        "a tree at the depth limit must be deleted"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn path_bytes_limit_rejects_tree_and_truncates_search() {
    let fixture = Fixture::new();
    let folder = format!("d{}", format!("/{}", "x".repeat(250)).repeat(13));
    std::fs::create_dir_all(fixture.file(&folder)).unwrap();
    for entry in 0..=tree::MAX_TOTAL_PATH_BYTES / folder.len() {
        std::fs::File::create(fixture.file(&format!("{folder}/file{entry}"))).unwrap();
    }
    assert_tree_rejected(&fixture).await;
    let cookie = super::pages::sign_in(&fixture).await;
    let page = super::pages::get(&fixture, "/files/?q=file", &cookie).await.text();
    assert!(page.contains("Some subfolders were not searched"));
    assert_eq!(page.matches("<tr data-path").count(), 500);
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_failures_listed_in_multistatus() {
    let fixture = Fixture::new();
    std::fs::create_dir(fixture.file("d")).unwrap();
    for entry in 0..tree::MAX_FAILURES + 5 {
        std::fs::File::create(fixture.file(&format!("d/{entry}"))).unwrap();
    }
    fixture.change_alice(|alice| {
        alice.home.as_mut().unwrap().grants = vec![Grant {
            scope: GrantScope::Below(VirtualPath::root()),
            allow: Operations::NONE.with(Operation::List).with(Operation::RemoveFolder),
            deny: Operations::NONE,
        }];
    });
    let response = fixture.request("DELETE", "/dav/d", &[], b"").await;
    let reported = response.text().matches("403 Forbidden").count();
    assert_eq!((response.status, reported), (207, tree::MAX_FAILURES));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_oversized_heads_and_bodies() {
    let fixture = Fixture::new();
    std::fs::write(fixture.file("f"), b"x").unwrap();
    let target = format!("{TREE}/f");
    let space = " ".repeat(MAX_JSON_BYTES);
    for (end, status) in [(2, 200), (1, 400)] {
        let body = format!("{{}}{}", &space[end..]);
        let response = fixture.request("PATCH", &target, &[], body.as_bytes()).await;
        assert_eq!(response.status, status, "{} bytes", body.len());
    }
    for (bytes, status) in [
        (MAX_HEAD_BYTES - 1024, 200),
        (MAX_HEAD_BYTES, 431),
        (MAX_HEAD_BYTES * 20, 431),
    ] {
        let response = fixture
            .request("GET", &target, &[("X-Long", &"a".repeat(bytes))], b"")
            .await;
        assert_eq!(response.status, status, "{bytes} bytes");
    }
    let long = format!("{TREE}/f?{}", "a".repeat(MAX_HEAD_BYTES / 2));
    assert_eq!(fixture.request("GET", &long, &[], b"").await.status, 414);
}

type Client = SendRequest<Empty<Bytes>>;

async fn connect_http2(fixture: &Fixture) -> Client {
    let stream = TokioIo::new(fixture.connect().await);
    let (client, connection) = handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    client
}

/// Waits until the server has closed the connection.
async fn wait_until_closed(client: &Client) {
    let closed = async {
        while !client.is_closed() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, closed).await.unwrap();
}

fn get(path: &str) -> Request<Empty<Bytes>> {
    Request::get(format!("http://h{TREE}{path}"))
        .header(header::AUTHORIZATION, basic_auth("alice", "secret"))
        .body(Empty::new())
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn request_beyond_stream_limit_waits() {
    let fixture = Fixture::new();
    std::fs::write(fixture.file("big"), vec![0; 8 << 20]).unwrap();
    let mut client = connect_http2(&fixture).await;
    // Complete one request first, so that the client has received the server's SETTINGS.
    client.ready().await.unwrap();
    client.send_request(get("/none")).await.unwrap();
    let mut open = Vec::new();
    for _ in 0..MAX_STREAMS {
        let response = timeout(TIMEOUT, client.send_request(get("/big")))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        open.push(response);
    }
    let mut next = std::pin::pin!(client.send_request(get("/big")));
    assert!(timeout(Duration::from_millis(300), &mut next).await.is_err());
    drop(open.pop());
    assert_eq!(timeout(TIMEOUT, next).await.unwrap().unwrap().status(), StatusCode::OK);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_browser_requests_start_one_session() {
    let fixture = Fixture::new();
    std::fs::write(fixture.file("big"), vec![0; 8 << 20]).unwrap();
    let cookie = super::pages::sign_in(&fixture).await;
    for session in fixture.registry.list() {
        session.close(CloseReason::Administrator);
    }
    let mut client = connect_http2(&fixture).await;
    client.ready().await.unwrap();
    let mut requests = Vec::new();
    for _ in 0..40 {
        let mut request = get("/big");
        request.headers_mut().remove(header::AUTHORIZATION);
        request.headers_mut().insert(header::COOKIE, cookie.parse().unwrap());
        requests.push(client.send_request(request));
    }
    let responses = timeout(TIMEOUT, join_all(requests)).await.unwrap();
    for response in &responses {
        assert_eq!(response.as_ref().unwrap().status(), StatusCode::OK);
    }
    assert_eq!(fixture.registry.list().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn session_limit_applies_to_existing_connections() {
    let fixture = Fixture::new();
    let mut client = connect_http2(&fixture).await;
    client.ready().await.unwrap();
    let first = client.send_request(get("/")).await.unwrap();
    assert_eq!(first.status(), StatusCode::OK);
    fixture.change_service(|service| service.max_sessions = 1);
    // The same credentials in a different spelling start a separate session.
    let mut other = get("/");
    let authorization = basic_auth("alice", "secret").replacen("Basic", "BASIC", 1);
    other
        .headers_mut()
        .insert(header::AUTHORIZATION, authorization.parse().unwrap());
    let second = client.send_request(other).await.unwrap();
    assert_eq!(second.status(), StatusCode::TOO_MANY_REQUESTS);
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_limit_rejects_until_one_closes() {
    let fixture = Fixture::with_service(|service| service.max_connections_per_address = 1);
    let mut client = connect_http2(&fixture).await;
    let signed_in = client.send_request(get("/")).await.unwrap();
    assert_eq!(signed_in.status(), StatusCode::OK);
    let excess = fixture.request("GET", &format!("{TREE}/"), &[], b"").await;
    assert_eq!((excess.status, excess.header("retry-after")), (503, Some("5")));
    assert_eq!(excess.json()["type"], "urn:argosy:problem:too-many-connections");
    drop((signed_in, client));
    let authorization = basic_auth("alice", "secret");
    let request =
        format!("HEAD {TREE}/ HTTP/1.1\r\nHost: h\r\nConnection: close\r\nAuthorization: {authorization}\r\n\r\n");
    let accepted = async {
        while !fixture.send_raw(request.as_bytes()).await.starts_with("HTTP/1.1 200") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, accepted).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn closes_stalled_reader_that_still_acknowledges_pings() {
    let fixture = Fixture::with_body_idle_timeout(3, |service| service.http.header_timeout = TimeSpan::secs(1));
    std::fs::write(fixture.file("big"), vec![0; 64 << 20]).unwrap();
    let mut client = connect_http2(&fixture).await;
    let response = client.send_request(get("/big")).await.unwrap();
    wait_until_closed(&client).await;
    assert!(response.into_body().collect().await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn closes_idle_connections() {
    let fixture = Fixture::with_service(|service| {
        service.idle_timeout = TimeSpan::secs(2);
        service.http.header_timeout = TimeSpan::secs(60);
    });
    let authorization = basic_auth("alice", "secret");
    let request = format!("HEAD {TREE}/ HTTP/1.1\r\nHost: h\r\nAuthorization: {authorization}\r\n\r\n");
    let mut stream = fixture.connect().await;
    stream.write_all(request.as_bytes()).await.unwrap();
    // On a busy machine the idle timeout can expire before the first request is sent, so retry.
    let client = loop {
        let started = Instant::now();
        let mut client = connect_http2(&fixture).await;
        match client
            .send_request(get("/none"))
            .await
            .map(|response| response.status())
        {
            Ok(status) => {
                assert_eq!(status, StatusCode::NOT_FOUND);
                break client;
            }
            Err(error) => assert!(started.elapsed() >= Duration::from_secs(2), "{error}"),
        }
    };
    let mut response = Vec::new();
    timeout(TIMEOUT, stream.read_to_end(&mut response))
        .await
        .unwrap()
        .unwrap();
    assert!(response.starts_with(b"HTTP/1.1 200"), "{}", response.escape_ascii());
    wait_until_closed(&client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_finishes_http1_responses_then_closes() {
    let mut fixture = Fixture::new();
    std::fs::write(fixture.file("big"), vec![b'x'; 64 << 20]).unwrap();
    let authorization = basic_auth("alice", "secret");
    let request = format!("GET {TREE}/big HTTP/1.1\r\nHost: h\r\nAuthorization: {authorization}\r\n\r\n");
    let mut idle = fixture.connect().await;
    let mut busy = fixture.connect().await;
    idle.write_all(request.replace("GET", "HEAD").as_bytes()).await.unwrap();
    let mut head = [0; 8];
    idle.read_exact(&mut head).await.unwrap();
    busy.write_all(request.as_bytes()).await.unwrap();
    busy.read_exact(&mut head).await.unwrap();
    fixture.drain().await;
    let mut rest = Vec::new();
    timeout(TIMEOUT, idle.read_to_end(&mut rest)).await.unwrap().unwrap();
    rest.clear();
    timeout(TIMEOUT, busy.read_to_end(&mut rest)).await.unwrap().unwrap();
    let head_len = rest.windows(4).position(|window| window == b"\r\n\r\n").unwrap();
    assert_eq!(rest.len() - head_len - 4, 64 << 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_finishes_http2_responses_and_rejects_new_requests() {
    let mut fixture = Fixture::new();
    std::fs::write(fixture.file("big"), vec![b'x'; 64 << 20]).unwrap();
    let mut idle = connect_http2(&fixture).await;
    let mut busy = connect_http2(&fixture).await;
    assert_eq!(
        idle.send_request(get("/none")).await.unwrap().status(),
        StatusCode::NOT_FOUND
    );
    let response = busy.send_request(get("/big")).await.unwrap();
    fixture.drain().await;
    wait_until_closed(&idle).await;
    let body = timeout(TIMEOUT, response.into_body().collect()).await.unwrap().unwrap();
    assert_eq!(body.to_bytes().len(), 64 << 20);
    let rejected = timeout(TIMEOUT, busy.send_request(get("/big"))).await.unwrap();
    assert!(rejected.is_err(), "{rejected:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_finishes_running_uploads_then_closes() {
    let mut fixture = Fixture::new();
    let authorization = basic_auth("alice", "secret");
    let upload_url = create_upload(&fixture, "/steps", 8).await;
    let tus = "Tus-Resumable: 1.0.0\r\nUpload-Offset: 0\r\nContent-Type: application/offset+octet-stream\r\n";
    let mut running = Vec::new();
    for (method, target, extra_headers, name, status) in [
        ("PUT", format!("{TREE}/whole"), "", "whole", 201),
        ("PUT", "/dav/shared".to_owned(), "", "shared", 201),
        ("PATCH", upload_url, tus, "steps", 204),
    ] {
        let head = format!(
            "{method} {target} HTTP/1.1\r\nHost: h\r\nAuthorization: {authorization}\r\n{extra_headers}Content-Length: 8\r\n\r\nhalf"
        );
        let mut stream = fixture.connect().await;
        stream.write_all(head.as_bytes()).await.unwrap();
        running.push((stream, name, status));
    }
    let all_staged = async {
        while staged_files(&fixture)
            .iter()
            .filter(|name| name.contains("-a-"))
            .count()
            < running.len()
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, all_staged).await.unwrap();
    fixture.drain().await;
    // Give the connections time to notice the drain, so that an upload that it wrongly aborts has been aborted by now.
    tokio::time::sleep(Duration::from_millis(300)).await;
    for (mut stream, name, status) in running {
        assert!(!fixture.file(name).exists(), "{name}");
        stream.write_all(b"more").await.unwrap();
        let mut response = String::new();
        timeout(TIMEOUT, stream.read_to_string(&mut response))
            .await
            .unwrap()
            .unwrap();
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status} ")),
            "{name}: {response}"
        );
        assert_eq!(std::fs::read(fixture.file(name)).unwrap(), b"halfmore", "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn serves_listings_beyond_concurrent_sort_limit() {
    let fixture = Fixture::new();
    let cookie = super::pages::sign_in(&fixture).await;
    let headers = [("Cookie", &*cookie)];
    let tree = format!("{TREE}/");
    let pages = (0..3 * MAX_CONCURRENT_SORTS).map(|index| {
        let target = if index % 2 == 0 { "/files/" } else { &*tree };
        fixture.bare_request("GET", target, &headers, b"")
    });
    for page in futures_util::future::join_all(pages).await {
        assert_eq!(page.status, 200, "{page:?}");
    }
}

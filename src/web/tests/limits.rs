//! Bounds that keep one client from taking a node, each gone over once; and the end of connections when a node drains.

use std::time::{Duration, Instant};

use argosy_model::catalog::{Grant, GrantScope, Mount, Operation, Operations};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_model::units::TimeSpan;
use argosy_service::tree;
use argosy_session::CloseReason;
use bytes::Bytes;
use futures_util::future::join_all;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::fixture::{TREE, World, basic};
use super::uploads::{begun, staged};
use crate::limits::{HEAD_BYTES_MAX, JSON_BYTES_MAX, SORTED_MAX, STREAMS_MAX};

const SOON: Duration = Duration::from_secs(60);

/// What goes through a whole tree refuses this one, and touches nothing.
async fn refuses_tree(world: &World) {
    for (method, target) in [
        ("DELETE", format!("{TREE}/d?recursive")),
        ("POST", format!("{TREE}/d?copy-to=/e")),
        ("GET", "/api/files/v1/archive?path=/d".to_owned()),
        ("DELETE", "/dav/d".to_owned()),
    ] {
        let answer = world.ask(method, &target, &[], b"").await;
        assert_eq!(answer.status, 413, "{method} {target}: {}", answer.text());
    }
    assert!(world.file("d").exists() && !world.file("e").exists());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "full: creates 100,000 files"]
async fn a_tree_with_too_many_entries_is_left_alone_and_its_page_says_how_it_is_shown() {
    let world = World::plain();
    std::fs::create_dir(world.file("d")).unwrap();
    for entry in 0..=tree::ENTRIES_MAX {
        std::fs::File::create(world.file(&format!("d/{entry:06}"))).unwrap();
    }
    refuses_tree(&world).await;
    pages_through(&world).await;
    let cookie = super::pages::cookie(&world).await;
    let page = world
        .ask_plainly("GET", "/files/d/", &[("Cookie", &cookie)], b"")
        .await
        .text();
    for part in [
        "100,001 entries. These are more than the 50,000 that are sorted: they are shown by name, 500 at a time.",
        "&#38;after=000499\">Next page</a>",
    ] {
        assert!(page.contains(part), "{part}: {}", &page[..page.len().min(4000)]);
    }
    assert_eq!(page.matches("<tr data-path").count(), 500);
    shows_page_after_page(&world, &cookie).await;
    forgets_what_was_mounted(&world, &cookie).await;
    // With the folder itself it is as many as there may be.
    for entry in ["d/000000", "d/000001"] {
        std::fs::remove_file(world.file(entry)).unwrap();
    }
    let fits = world.ask("HEAD", "/api/files/v1/archive?path=/d", &[], b"").await;
    assert_eq!(fits.status, 200);
}

/// Nothing came to `/d` or went for a while.
fn let_rest(world: &World) {
    let long_ago = std::time::SystemTime::now() - Duration::from_secs(60);
    std::fs::File::open(world.file("d"))
        .unwrap()
        .set_modified(long_ago)
        .unwrap();
}

/// The first pages of `/d` for people: the folder is not read again for each, unless something came.
async fn shows_page_after_page(world: &World, cookie: &str) {
    // What is kept from before the folder changed is not taken in place of what is kept from now.
    let_rest(world);
    super::pages::get(world, "/files/d/", cookie).await;
    let_rest(world);
    let row = |name: &str, bytes: usize| {
        format!("<tr data-path=\"/d/{name}\" data-kind=\"file\" data-may=\"rnd\" data-bytes=\"{bytes}\">")
    };
    for (after, first, bytes, last) in [
        ("", "000000", 0, "000499"),
        // Was read with the first page.
        ("?after=000499", "000500", 0, "000999"),
        ("?after=000999", "000999x", 4, "001498"),
    ] {
        let page = super::pages::get(world, &format!("/files/d/{after}"), cookie)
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
            "000499" => std::fs::write(world.file("d/000500"), b"new").unwrap(),
            "000999" => std::fs::write(world.file("d/000999x"), b"four").unwrap(),
            _ => {}
        }
    }
    std::fs::remove_file(world.file("d/000999x")).unwrap();
}

/// What was mounted in `/d` is shown no more once it is taken away, though nothing came to the folder on the disk or went.
async fn forgets_what_was_mounted(world: &World, cookie: &str) {
    let_rest(world);
    for (first, second) in [
        (
            format!("{TREE}/d/?limit=500"),
            format!("{TREE}/d/?limit=500&after=000499"),
        ),
        ("/files/d/".to_owned(), "/files/d/?after=000499".to_owned()),
    ] {
        world.change_alice(|alice| {
            alice.mounts = vec![Mount {
                path: VirtualPath::parse(b"/d/000600x").unwrap(),
                storage: Name::parse("disk").unwrap().into(),
                folder: VirtualPath::root(),
                grants: None,
            }];
        });
        let page = super::pages::get(world, &first, cookie).await.text();
        assert!(page.contains("000499"), "{first}");
        world.change_alice(|alice| alice.mounts.clear());
        let page = super::pages::get(world, &second, cookie).await.text();
        assert!(page.contains("000600") && !page.contains("000600x"), "{second}");
    }
}

/// All pages of `/d`, while somebody works in it: what came is there, and the folder is not read again for each page.
async fn pages_through(world: &World) {
    let_rest(world);
    let (mut names, mut sizes) = (Vec::new(), 0);
    let mut next = Some(format!("{TREE}/d/?limit=9000"));
    while let Some(target) = next {
        let page = world.ask("GET", &target, &[], b"").await.json();
        for entry in page["entries"].as_array().unwrap() {
            names.push(entry["name"].as_str().unwrap().to_owned());
            sizes += entry["size"].as_u64().unwrap();
        }
        match names.len() {
            // Was read with the first page, and has not been seen yet.
            9_000 => std::fs::write(world.file("d/010000"), b"new").unwrap(),
            18_000 => {
                assert_eq!(sizes, 0, "the second page was read anew");
                std::fs::write(world.file("d/018500x"), b"four").unwrap();
            }
            _ => {}
        }
        next = page["next"].as_str().map(str::to_owned);
    }
    let mut expected: Vec<_> = (0..=tree::ENTRIES_MAX).map(|entry| format!("{entry:06}")).collect();
    expected.insert(18_501, "018500x".to_owned());
    assert!(names == expected, "{} names", names.len());
    assert_eq!(sizes, 4);
    std::fs::remove_file(world.file("d/018500x")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tree_that_is_too_deep_is_left_alone() {
    let world = World::plain();
    let deep = |levels| format!("d{}", "/x".repeat(levels));
    std::fs::create_dir_all(world.file(&deep(tree::DEPTH_MAX))).unwrap();
    refuses_tree(&world).await;
    std::fs::remove_dir(world.file(&deep(tree::DEPTH_MAX))).unwrap();
    let gone = world.ask("DELETE", &format!("{TREE}/d?recursive"), &[], b"").await;
    assert_eq!((gone.status, world.file("d").exists()), (204, false), "one less deep");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tree_whose_paths_are_too_long_together_is_left_alone_and_searched_in_part() {
    let world = World::plain();
    let folder = format!("d{}", format!("/{}", "x".repeat(250)).repeat(13));
    std::fs::create_dir_all(world.file(&folder)).unwrap();
    for entry in 0..=tree::PATHS_BYTES_MAX / folder.len() {
        std::fs::File::create(world.file(&format!("{folder}/file{entry}"))).unwrap();
    }
    refuses_tree(&world).await;
    let cookie = super::pages::cookie(&world).await;
    let found = super::pages::get(&world, "/files/?q=file", &cookie).await.text();
    assert!(found.contains("Not all folders below were looked through"));
    assert_eq!(found.matches("<tr data-path").count(), 500);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_lists_so_many_refusals_and_no_more() {
    let world = World::plain();
    std::fs::create_dir(world.file("d")).unwrap();
    for entry in 0..tree::FAILURES_MAX + 5 {
        std::fs::File::create(world.file(&format!("d/{entry}"))).unwrap();
    }
    world.change_alice(|alice| {
        alice.home.as_mut().unwrap().grants = Some(vec![Grant {
            reach: GrantScope::Below(VirtualPath::root()),
            allow: Operations::NONE.with(Operation::List).with(Operation::RemoveFolder),
            deny: Operations::NONE,
        }]);
    });
    let answer = world.ask("DELETE", "/dav/d", &[], b"").await;
    let told = answer.text().matches("403 Forbidden").count();
    assert_eq!((answer.status, told), (207, tree::FAILURES_MAX));
}

#[tokio::test(flavor = "multi_thread")]
async fn heads_and_bodies_that_are_too_long_are_told_so() {
    let world = World::plain();
    std::fs::write(world.file("f"), b"x").unwrap();
    let target = format!("{TREE}/f");
    let space = " ".repeat(JSON_BYTES_MAX);
    for (end, status) in [(2, 200), (1, 400)] {
        let body = format!("{{}}{}", &space[end..]);
        let answer = world.ask("PATCH", &target, &[], body.as_bytes()).await;
        assert_eq!(answer.status, status, "{} bytes", body.len());
    }
    for (bytes, status) in [
        (HEAD_BYTES_MAX - 1024, 200),
        (HEAD_BYTES_MAX, 431),
        (HEAD_BYTES_MAX * 20, 431),
    ] {
        let answer = world.ask("GET", &target, &[("X-Long", &"a".repeat(bytes))], b"").await;
        assert_eq!(answer.status, status, "{bytes} bytes");
    }
    let long = format!("{TREE}/f?{}", "a".repeat(HEAD_BYTES_MAX / 2));
    assert_eq!(world.ask("GET", &long, &[], b"").await.status, 414);
}

type Client = SendRequest<Empty<Bytes>>;

async fn http2(world: &World) -> Client {
    let stream = TokioIo::new(world.connect().await);
    let (client, connection) = handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    client
}

/// Waits until the server has ended the connection.
async fn until_closed(client: &Client) {
    let closed = async {
        while !client.is_closed() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(SOON, closed).await.unwrap();
}

fn get(path: &str) -> Request<Empty<Bytes>> {
    Request::get(format!("http://h{TREE}{path}"))
        .header(header::AUTHORIZATION, basic("alice", "secret"))
        .body(Empty::new())
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_connection_has_so_many_requests_at_a_time_and_the_next_waits() {
    let world = World::plain();
    std::fs::write(world.file("big"), vec![0; 8 << 20]).unwrap();
    let mut client = http2(&world).await;
    // The server's settings come first.
    client.ready().await.unwrap();
    client.send_request(get("/none")).await.unwrap();
    let mut open = Vec::new();
    for _ in 0..STREAMS_MAX {
        let answer = timeout(SOON, client.send_request(get("/big"))).await.unwrap().unwrap();
        assert_eq!(answer.status(), StatusCode::OK);
        open.push(answer);
    }
    let mut next = std::pin::pin!(client.send_request(get("/big")));
    assert!(timeout(Duration::from_millis(300), &mut next).await.is_err());
    drop(open.pop());
    assert_eq!(timeout(SOON, next).await.unwrap().unwrap().status(), StatusCode::OK);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_browser_asks_at_once_begins_one_session() {
    let world = World::plain();
    std::fs::write(world.file("big"), vec![0; 8 << 20]).unwrap();
    let cookie = super::pages::cookie(&world).await;
    for session in world.registry.list() {
        session.close(CloseReason::Administrator);
    }
    let mut client = http2(&world).await;
    client.ready().await.unwrap();
    let mut asked = Vec::new();
    for _ in 0..40 {
        let mut request = get("/big");
        request.headers_mut().remove(header::AUTHORIZATION);
        request.headers_mut().insert(header::COOKIE, cookie.parse().unwrap());
        asked.push(client.send_request(request));
    }
    let answers = timeout(SOON, join_all(asked)).await.unwrap();
    for answer in &answers {
        assert_eq!(answer.as_ref().unwrap().status(), StatusCode::OK);
    }
    assert_eq!(world.registry.list().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_on_sessions_holds_on_connections_that_are_older_than_it() {
    let world = World::plain();
    let mut client = http2(&world).await;
    client.ready().await.unwrap();
    let first = client.send_request(get("/")).await.unwrap();
    assert_eq!(first.status(), StatusCode::OK);
    world.change_service(|service| service.max_sessions = 1);
    // Written otherwise, the same proof is another one.
    let mut other = get("/");
    let proof = basic("alice", "secret").replacen("Basic", "BASIC", 1);
    other
        .headers_mut()
        .insert(header::AUTHORIZATION, proof.parse().unwrap());
    let second = client.send_request(other).await.unwrap();
    assert_eq!(second.status(), StatusCode::TOO_MANY_REQUESTS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_has_all_its_connections_takes_no_other_until_one_ends() {
    let world = World::new(|service| service.max_connections = 1);
    let mut client = http2(&world).await;
    let signed_in = client.send_request(get("/")).await.unwrap();
    assert_eq!(signed_in.status(), StatusCode::OK);
    let mut over = world.connect().await;
    let said = timeout(SOON, over.read(&mut [0; 8])).await;
    assert!(!matches!(said.expect("it is kept"), Ok(1..)));
    drop((signed_in, client));
    let proof = basic("alice", "secret");
    let request = format!("HEAD {TREE}/ HTTP/1.1\r\nHost: h\r\nConnection: close\r\nAuthorization: {proof}\r\n\r\n");
    let taken = async {
        while !world.raw(request.as_bytes()).await.starts_with("HTTP/1.1 200") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(SOON, taken).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn who_takes_nothing_is_closed_though_it_answers_every_ping() {
    let world = World::new(|service| {
        service.http.header_timeout = TimeSpan::secs(1);
        service.http.body_idle = TimeSpan::secs(3);
    });
    std::fs::write(world.file("big"), vec![0; 64 << 20]).unwrap();
    let mut client = http2(&world).await;
    let answer = client.send_request(get("/big")).await.unwrap();
    until_closed(&client).await;
    assert!(answer.into_body().collect().await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_on_which_nothing_more_is_asked_ends() {
    let world = World::new(|service| {
        service.idle = TimeSpan::secs(2);
        service.http.header_timeout = TimeSpan::secs(60);
    });
    let proof = basic("alice", "secret");
    let request = format!("HEAD {TREE}/ HTTP/1.1\r\nHost: h\r\nAuthorization: {proof}\r\n\r\n");
    let mut stream = world.connect().await;
    stream.write_all(request.as_bytes()).await.unwrap();
    // Nothing is asked either while a busy machine does not come to it.
    let client = loop {
        let (begun, mut client) = (Instant::now(), http2(&world).await);
        match client.send_request(get("/none")).await.map(|answer| answer.status()) {
            Ok(status) => {
                assert_eq!(status, StatusCode::NOT_FOUND);
                break client;
            }
            Err(error) => assert!(begun.elapsed() >= Duration::from_secs(2), "{error}"),
        }
    };
    let mut said = Vec::new();
    timeout(SOON, stream.read_to_end(&mut said)).await.unwrap().unwrap();
    assert!(said.starts_with(b"HTTP/1.1 200"), "{}", said.escape_ascii());
    until_closed(&client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_drains_ends_answers_of_http_1_whole_and_then_the_connection() {
    let mut world = World::plain();
    std::fs::write(world.file("big"), vec![b'x'; 64 << 20]).unwrap();
    let proof = basic("alice", "secret");
    let request = format!("GET {TREE}/big HTTP/1.1\r\nHost: h\r\nAuthorization: {proof}\r\n\r\n");
    let (mut idle, mut busy) = (world.connect().await, world.connect().await);
    idle.write_all(request.replace("GET", "HEAD").as_bytes()).await.unwrap();
    let mut head = [0; 8];
    idle.read_exact(&mut head).await.unwrap();
    busy.write_all(request.as_bytes()).await.unwrap();
    busy.read_exact(&mut head).await.unwrap();
    world.drain().await;
    let mut rest = Vec::new();
    timeout(SOON, idle.read_to_end(&mut rest)).await.unwrap().unwrap();
    rest.clear();
    timeout(SOON, busy.read_to_end(&mut rest)).await.unwrap().unwrap();
    let cut = rest.windows(4).position(|four| four == b"\r\n\r\n").unwrap();
    assert_eq!(rest.len() - cut - 4, 64 << 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_drains_ends_answers_of_http_2_whole_and_takes_no_further_request() {
    let mut world = World::plain();
    std::fs::write(world.file("big"), vec![b'x'; 64 << 20]).unwrap();
    let (mut idle, mut busy) = (http2(&world).await, http2(&world).await);
    assert_eq!(
        idle.send_request(get("/none")).await.unwrap().status(),
        StatusCode::NOT_FOUND
    );
    let answer = busy.send_request(get("/big")).await.unwrap();
    world.drain().await;
    until_closed(&idle).await;
    let whole = timeout(SOON, answer.into_body().collect()).await.unwrap().unwrap();
    assert_eq!(whole.to_bytes().len(), 64 << 20);
    let refused = timeout(SOON, busy.send_request(get("/big"))).await.unwrap();
    assert!(refused.is_err(), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_drains_takes_uploads_that_run_whole_and_then_ends_the_connection() {
    let mut world = World::plain();
    let (proof, steps) = (basic("alice", "secret"), begun(&world, "/steps", 8).await);
    let tus = "Tus-Resumable: 1.0.0\r\nUpload-Offset: 0\r\nContent-Type: application/offset+octet-stream\r\n";
    let mut running = Vec::new();
    for (method, target, more, name, status) in [
        ("PUT", format!("{TREE}/whole"), "", "whole", 201),
        ("PUT", "/dav/shared".to_owned(), "", "shared", 201),
        ("PATCH", steps, tus, "steps", 204),
    ] {
        let head = format!(
            "{method} {target} HTTP/1.1\r\nHost: h\r\nAuthorization: {proof}\r\n{more}Content-Length: 8\r\n\r\nhalf"
        );
        let mut stream = world.connect().await;
        stream.write_all(head.as_bytes()).await.unwrap();
        running.push((stream, name, status));
    }
    let let_in = async {
        while staged(&world).iter().filter(|name| name.contains("-a-")).count() < running.len() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(SOON, let_in).await.unwrap();
    world.drain().await;
    // Connections hear of it within a moment; an upload that it would break off is broken off by then.
    tokio::time::sleep(Duration::from_millis(300)).await;
    for (mut stream, name, status) in running {
        assert!(!world.file(name).exists(), "{name}");
        stream.write_all(b"more").await.unwrap();
        let mut said = String::new();
        timeout(SOON, stream.read_to_string(&mut said)).await.unwrap().unwrap();
        assert!(said.starts_with(&format!("HTTP/1.1 {status} ")), "{name}: {said}");
        assert_eq!(std::fs::read(world.file(name)).unwrap(), b"halfmore", "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn more_folders_than_one_session_may_have_sorted_at_one_time_are_all_shown() {
    let world = World::plain();
    let cookie = super::pages::cookie(&world).await;
    let (headers, tree) = ([("Cookie", &*cookie)], format!("{TREE}/"));
    let pages = (0..3 * SORTED_MAX).map(|at| {
        let target = if at % 2 == 0 { "/files/" } else { &*tree };
        world.ask_plainly("GET", target, &headers, b"")
    });
    for page in futures_util::future::join_all(pages).await {
        assert_eq!(page.status, 200, "{page:?}");
    }
}

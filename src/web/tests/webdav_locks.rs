//! Locks of WebDAV: who is kept out, who is let in, and how they end.

use std::time::Duration;

use argosy_model::catalog::{Grant, GrantScope, Operation, Operations};
use argosy_model::path::VirtualPath;
use tokio::io::AsyncWriteExt;

use super::fixture::{World, basic};
use crate::limits::LOCKS_TOLD_MAX;

const EXCLUSIVE: &str = "<D:lockinfo xmlns:D='DAV:'><D:lockscope><D:exclusive/></D:lockscope><D:locktype><D:write/>\
                         </D:locktype><D:owner><D:href>me</D:href></D:owner></D:lockinfo>";

async fn ask(world: &World, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> (u16, String) {
    let answer = world
        .ask(method, &format!("/dav{path}"), headers, body.as_bytes())
        .await;
    (answer.status, answer.text())
}

/// Takes a lock; gives its token in angle brackets.
async fn take(world: &World, path: &str, headers: &[(&str, &str)], body: &str) -> String {
    let answer = world
        .ask("LOCK", &format!("/dav{path}"), headers, body.as_bytes())
        .await;
    assert!(matches!(answer.status, 200 | 201), "{answer:?}");
    answer.header("lock-token").unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_keeps_out_whoever_does_not_show_its_token() {
    let world = World::plain();
    std::fs::create_dir_all(world.file("d")).unwrap();
    let token = take(&world, "/d/f", &[("Timeout", "Second-60")], EXCLUSIVE).await;
    assert_eq!(std::fs::read(world.file("d/f")).unwrap(), b"");
    let shown = format!("({token})");
    let elsewhere = format!("</dav/d/f> ({token})");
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
        ("PUT", "/d/f", &[("If", &*shown)], 204),
        ("PUT", "/d/f", &[("If", &*elsewhere)], 204),
        ("PUT", "/d/other", &[("If", "(<DAV:no-lock>)")], 412),
        ("PUT", "/d/other", &[("If", "(Not <DAV:no-lock>)")], 204),
        ("UNLOCK", "/d/other", &[("Lock-Token", &*token)], 409),
        ("UNLOCK", "/d/f", &[("Lock-Token", "x")], 400),
        ("UNLOCK", "/d/f", &[("Lock-Token", &*token)], 204),
        ("PUT", "/d/f", &[], 204),
    ] {
        let body = if method == "LOCK" { EXCLUSIVE } else { "" };
        let (found, text) = ask(&world, method, path, headers, body).await;
        assert_eq!(found, status, "{method} {path} {headers:?}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_on_a_folder_is_on_all_in_it_and_goes_with_it() {
    let world = World::plain();
    std::fs::create_dir_all(world.file("d/e")).unwrap();
    let token = take(&world, "/d", &[], EXCLUSIVE).await;
    let shown = format!("</dav/d/> ({token})");
    for (method, path, headers, status) in [
        ("PUT", "/d/e/f", &[][..], 423),
        ("MKCOL", "/d/new", &[], 423),
        ("PUT", "/d/e/f", &[("If", &*shown)], 201),
        ("LOCK", "/d/e/f", &[("If", &*shown)], 200),
        ("DELETE", "/d", &[("If", &*shown)], 204),
        ("MKCOL", "/d", &[], 201),
    ] {
        let (found, text) = ask(&world, method, path, headers, "").await;
        assert_eq!(found, status, "{method} {path} {headers:?}: {text}");
    }
    let alone = take(&world, "/d", &[("Depth", "0")], EXCLUSIVE).await;
    assert_eq!(ask(&world, "PUT", "/d/f", &[], "").await.0, 423, "its names are locked");
    let (_, text) = ask(&world, "PROPFIND", "/d", &[("Depth", "1")], "").await;
    let bare = alone.trim_matches(['<', '>']);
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
async fn a_lock_in_the_way_is_named_to_who_may_look_there_alone() {
    let world = World::plain();
    std::fs::create_dir_all(world.file("d/closed")).unwrap();
    take(&world, "/d/closed/plan", &[], EXCLUSIVE).await;
    for (deny, named) in [(Operations::NONE, "/dav/d/closed/plan"), (Operations::ALL, "/dav/d")] {
        world.change_alice(|alice| {
            let grant = |at: &[u8], allow, deny| Grant {
                reach: GrantScope::Below(VirtualPath::parse(at).unwrap()),
                allow,
                deny,
            };
            alice.home.as_mut().unwrap().grants = Some(vec![
                grant(b"/", Operations::ALL, Operations::NONE),
                grant(b"/d/closed", Operations::NONE, deny),
            ]);
        });
        for (method, body) in [("DELETE", ""), ("MOVE", ""), ("LOCK", EXCLUSIVE)] {
            let (status, text) = ask(&world, method, "/d", &[("Destination", "/dav/g")], body).await;
            let href = format!("<D:href>{named}</D:href>");
            assert!(status == 423 && text.contains(&href), "{method}: {status} {text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_gone_of_a_folder_is_locked_no_more_and_what_stays_is() {
    let world = World::plain();
    let _other = world.other_storage();
    world.change_alice(|alice| {
        alice.home.as_mut().unwrap().grants = Some(vec![
            Grant {
                reach: GrantScope::Below(VirtualPath::root()),
                allow: Operations::ALL,
                deny: Operations::NONE,
            },
            Grant {
                reach: GrantScope::Below(VirtualPath::parse(b"/d/kept").unwrap()),
                allow: Operations::NONE,
                deny: Operations::NONE.with(Operation::Delete),
            },
        ]);
    });
    for method in ["DELETE", "MOVE"] {
        std::fs::create_dir_all(world.file("d")).unwrap();
        let gone = take(&world, "/d/gone", &[], EXCLUSIVE).await;
        let kept = take(&world, "/d/kept", &[], EXCLUSIVE).await;
        let shown = format!("</dav/d/gone> ({gone}) </dav/d/kept> ({kept})");
        let to = ("Destination", "/dav/other/d");
        let (status, text) = ask(&world, method, "/d", &[("If", &*shown), to], "").await;
        assert!(
            status == 207 && text.contains("<D:href>/dav/d/kept</D:href>"),
            "{method}: {text}"
        );
        assert!(!world.file("d/gone").exists(), "{method}");
        assert_eq!(ask(&world, "PUT", "/d/gone", &[], "x").await.0, 201, "{method}");
        assert_eq!(ask(&world, "PUT", "/d/kept", &[], "x").await.0, 423, "{method}");
        let unlocked = ask(&world, "UNLOCK", "/d/kept", &[("Lock-Token", &*kept)], "").await;
        assert_eq!(unlocked.0, 204, "{method}");
        std::fs::remove_dir_all(world.file("d")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_replaced_is_locked_no_more_though_the_client_did_not_wait_for_it() {
    // What was copied is still there, and locked.
    for (method, source) in [("MOVE", 201), ("COPY", 423)] {
        let world = World::plain();
        for folder in ["new", "old"] {
            std::fs::create_dir(world.file(folder)).unwrap();
        }
        for entry in 0..300 {
            std::fs::File::create(world.file(&format!("old/{entry}"))).unwrap();
        }
        let new = take(&world, "/new/f", &[], EXCLUSIVE).await;
        let old = take(&world, "/old/f", &[], EXCLUSIVE).await;
        let request = format!(
            "{method} /dav/new HTTP/1.1\r\nHost: h\r\nAuthorization: {}\r\nDestination: /dav/old\r\n\
             If: </dav/new/f> ({new}) </dav/old/f> ({old})\r\n\r\n",
            basic("alice", "secret")
        );
        let mut client = world.connect().await;
        client.write_all(request.as_bytes()).await.unwrap();
        let soon = tokio::time::timeout(Duration::from_secs(60), async {
            while world.file("old/0").exists() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            drop(client);
            while ask(&world, "PUT", "/old/f", &[], "x").await.0 != 204 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
        assert!(soon.await.is_ok(), "{method}");
        std::fs::create_dir_all(world.file("new")).unwrap();
        assert_eq!(ask(&world, "PUT", "/new/f", &[], "x").await.0, source, "{method}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_locks_stand_beside_each_other_and_one_token_is_enough() {
    let world = World::plain();
    let shared = EXCLUSIVE.replace("exclusive", "shared");
    let one = take(&world, "/f", &[], &shared).await;
    let other = take(&world, "/f", &[], &shared).await;
    assert_ne!(one, other);
    assert_eq!(ask(&world, "LOCK", "/f", &[], EXCLUSIVE).await.0, 423);
    assert_eq!(ask(&world, "PUT", "/f", &[], "x").await.0, 423);
    for token in [&one, &other] {
        let shown = format!("({token})");
        assert_eq!(ask(&world, "PUT", "/f", &[("If", &shown)], "x").await.0, 204);
    }
    let long = EXCLUSIVE.replace("me", &"x".repeat(2000));
    assert_eq!(ask(&world, "LOCK", "/g", &[], &long).await.0, 400);
    assert!(!world.file("g").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn of_very_many_locks_on_one_file_some_are_told_and_all_hold() {
    let world = World::plain();
    let shared = EXCLUSIVE.replace("exclusive", "shared");
    let mut tokens = Vec::new();
    for _ in 0..=LOCKS_TOLD_MAX {
        tokens.push(take(&world, "/f", &[], &shared).await);
    }
    let (status, text) = ask(&world, "PROPFIND", "/f", &[("Depth", "0")], "").await;
    assert_eq!((status, text.matches("<D:activelock>").count()), (207, LOCKS_TOLD_MAX));
    for token in tokens {
        assert_eq!(ask(&world, "PUT", "/f", &[], "x").await.0, 423);
        assert_eq!(ask(&world, "UNLOCK", "/f", &[("Lock-Token", &*token)], "").await.0, 204);
    }
    assert_eq!(ask(&world, "PUT", "/f", &[], "x").await.0, 204);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_link_leads_to_stays_locked_when_the_link_goes() {
    let world = World::plain();
    std::fs::write(world.file("f"), b"kept").unwrap();
    std::fs::create_dir(world.file("old")).unwrap();
    let token = take(&world, "/f", &[], EXCLUSIVE).await;
    let shown = format!("</dav/f> ({token})");
    for (method, to, status) in [
        ("DELETE", "/", 204),
        ("MOVE", "/dav/new", 201),
        ("MOVE", "/dav/old", 204),
    ] {
        std::os::unix::fs::symlink("f", world.file("link")).unwrap();
        let headers = [("If", &*shown), ("Destination", to)];
        let (found, text) = ask(&world, method, "/link", &headers, "").await;
        assert_eq!(found, status, "{method} to {to}: {text}");
        assert!(!world.file("link").is_symlink());
        assert_eq!(ask(&world, "PUT", "/f", &[], "x").await.0, 423, "{method} to {to}");
    }
    // A link in the place of which something else comes.
    std::fs::create_dir(world.file("x")).unwrap();
    let headers = [("If", &*shown), ("Destination", "/dav/old")];
    assert_eq!(ask(&world, "MOVE", "/x", &headers, "").await.0, 204);
    assert_eq!(ask(&world, "PUT", "/f", &[], "x").await.0, 423);
    assert_eq!(std::fs::read(world.file("f")).unwrap(), b"kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn who_may_only_read_locks_nothing_by_way_of_a_link_either() {
    let world = World::plain();
    std::fs::write(world.file("f"), b"theirs").unwrap();
    std::fs::create_dir(world.file("own")).unwrap();
    std::os::unix::fs::symlink("../f", world.file("own/file")).unwrap();
    std::os::unix::fs::symlink("..", world.file("own/all")).unwrap();
    let grant = |at: &[u8], allow| Grant {
        reach: GrantScope::Below(VirtualPath::parse(at).unwrap()),
        allow,
        deny: Operations::NONE,
    };
    let sees = Operations::NONE.with(Operation::Read).with(Operation::List);
    world.change_alice(|alice| {
        alice.home.as_mut().unwrap().grants = Some(vec![grant(b"/", sees), grant(b"/own", Operations::ALL)]);
    });
    for (path, status) in [("/f", 403), ("/own/file", 403), ("/own/all", 403), ("/own", 200)] {
        let (found, text) = ask(&world, "LOCK", path, &[], EXCLUSIVE).await;
        assert_eq!(found, status, "{path}: {text}");
    }
}

//! Copies of folders, by the file API and by WebDAV: whole under their name, or not there.

use std::time::Duration;

use argosy_model::catalog::{Grant, GrantScope, Operation, Operations};
use argosy_model::path::VirtualPath;
use tokio::io::AsyncWriteExt;

use super::fixture::{Answer, TREE, World, basic};
use super::uploads::staged;

/// Copies `/d` to `to`.
async fn copy(world: &World, dav: bool, to: &str) -> Answer {
    if dav {
        let to = format!("/dav{to}");
        return world.ask("COPY", "/dav/d", &[("Destination", &to)], b"").await;
    }
    world.ask("POST", &format!("{TREE}/d?copy-to={to}"), &[], b"").await
}

/// A folder `/d` with files and a folder.
fn tree(world: &World) {
    std::fs::create_dir_all(world.file("d/e")).unwrap();
    for name in ["a", "e/f", "z"] {
        std::fs::write(world.file("d").join(name), name).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_is_whole_here_and_on_another_storage_and_is_told_of_by_its_name() {
    let world = World::plain();
    let other = world.other_storage();
    tree(&world);
    for (dav, to, there) in [
        (false, "/c", world.file("c")),
        (true, "/dav-c", world.file("dav-c")),
        (false, "/other/c", other.path().join("c")),
        (true, "/other/dav-c", other.path().join("dav-c")),
    ] {
        let (made, uploaded) = (world.recorded("folder-created"), world.recorded("file-uploaded"));
        let copied = copy(&world, dav, to).await;
        assert_eq!(copied.status, 201, "{to}: {copied:?}");
        for name in ["a", "e/f", "z"] {
            assert_eq!(std::fs::read(there.join(name)).unwrap(), name.as_bytes(), "{to}");
        }
        assert_eq!(world.recorded("folder-created"), (made.0 + 2, made.1));
        assert_eq!(world.recorded("file-uploaded"), (uploaded.0 + 3, uploaded.1));
    }
    assert_eq!(staged(&world), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_which_one_file_is_refused_leaves_nothing() {
    let world = World::plain();
    world.keep_partial_uploads();
    tree(&world);
    let grant = |at: &[u8], allow, deny| Grant {
        reach: GrantScope::Below(VirtualPath::parse(at).unwrap()),
        allow,
        deny,
    };
    world.change_alice(|alice| {
        alice.home.as_mut().unwrap().grants = Some(vec![
            grant(b"/", Operations::ALL, Operations::NONE),
            grant(b"/c/e/f", Operations::NONE, Operations::NONE.with(Operation::Write)),
        ]);
    });
    let refused = copy(&world, false, "/c").await;
    assert_eq!(refused.status, 403, "{refused:?}");
    assert!(!world.file("c").exists() && staged(&world).is_empty());
    // WebDAV names what was refused, and does the rest.
    let partly = copy(&world, true, "/c").await;
    assert!(
        partly.status == 207 && partly.text().contains("/dav/c/e/f"),
        "{partly:?}"
    );
    assert!(world.file("c/a").exists() && !world.file("c/e/f").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn of_several_that_are_to_replace_nothing_one_gets_the_name() {
    let world = World::plain();
    for method in ["COPY", "MOVE"] {
        let names: Vec<String> = (0..16).map(|number| format!("{method}-{number}")).collect();
        for name in &names {
            std::fs::write(world.file(name), name).unwrap();
        }
        let to = format!("/dav/{method}");
        let asks = names.iter().map(|name| {
            let (world, to) = (&world, &*to);
            async move {
                let headers = [("Destination", to), ("Overwrite", "F")];
                let answer = world.ask(method, &format!("/dav/{name}"), &headers, b"").await;
                (answer.status, name.clone())
            }
        });
        let mut answers = futures_util::future::join_all(asks).await;
        answers.sort();
        let is_left = |(status, name): &(u16, String)| *status == 412 && world.file(name).exists();
        assert!(
            answers[0].0 == 201 && answers[1..].iter().all(is_left),
            "{method}: {answers:?}"
        );
        assert_eq!(std::fs::read_to_string(world.file(method)).unwrap(), answers[0].1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_for_which_there_is_no_room_leaves_nothing() {
    let world = World::plain();
    tree(&world);
    world.fill();
    for dav in [false, true] {
        let refused = copy(&world, dav, "/c").await;
        assert_eq!(refused.status, 507, "{refused:?}");
        assert!(!world.file("c").exists() && staged(&world).is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_whose_client_leaves_is_whole_or_leaves_nothing() {
    let world = World::plain();
    world.keep_partial_uploads();
    std::fs::create_dir(world.file("d")).unwrap();
    for entry in 0..300 {
        std::fs::write(world.file(&format!("d/{entry}")), b"x").unwrap();
    }
    let proof = basic("alice", "secret");
    for (request, to) in [
        (
            format!("POST {TREE}/d?copy-to=/c HTTP/1.1\r\nContent-Length: 0\r\n"),
            "c",
        ),
        ("COPY /dav/d HTTP/1.1\r\nDestination: /dav/e\r\n".to_owned(), "e"),
    ] {
        let mut client = world.connect().await;
        let request = format!("{request}Host: h\r\nAuthorization: {proof}\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        let soon = tokio::time::timeout(Duration::from_secs(60), async {
            while staged(&world).is_empty() && !world.file(to).exists() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            drop(client);
            while !staged(&world).is_empty() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
        soon.await.unwrap();
        let there = std::fs::read_dir(world.file(to)).map(Iterator::count);
        assert!(matches!(there, Ok(300) | Err(_)), "{to}: {there:?}");
    }
}

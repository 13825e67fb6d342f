//! Clients that change one file at the same moment: each is told what is true of its own change, and no change is lost.

use futures_util::future::join_all;

use super::fixture::{TREE, World};

#[tokio::test(flavor = "multi_thread")]
async fn each_of_several_puts_is_told_the_etag_of_its_own_file() {
    let world = World::plain();
    for target in [format!("{TREE}/f"), "/dav/f".to_owned()] {
        for _ in 0..10 {
            let puts = (1..=5_usize).map(|size| {
                let (world, target) = (&world, &target);
                async move { (size, world.ask("PUT", target, &[], &b"12345"[..size]).await) }
            });
            for (size, answer) in join_all(puts).await {
                // Its end is the size.
                let own = answer
                    .header("etag")
                    .is_some_and(|tag| tag.ends_with(&format!("-{size}\"")));
                assert!(own, "{target}, {size} bytes: {answer:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn of_properties_that_several_clients_set_none_is_lost() {
    let world = World::plain();
    world.ask("PUT", "/dav/f", &[], b"x").await;
    let names: Vec<String> = (0..40).map(|number| format!("<p{number} xmlns=\"u\"/>")).collect();
    for some in names.chunks(8) {
        let changes = some.iter().map(|name| {
            let world = &world;
            async move {
                let body = format!("<propertyupdate xmlns='DAV:'><set><prop>{name}</prop></set></propertyupdate>");
                world.ask("PROPPATCH", "/dav/f", &[], body.as_bytes()).await
            }
        });
        for answer in join_all(changes).await {
            assert!(answer.text().contains("200 OK"), "{answer:?}");
        }
    }
    let told = world.ask("PROPFIND", "/dav/f", &[("Depth", "0")], b"").await.text();
    let lost: Vec<&String> = names.iter().filter(|name| !told.contains(name.as_str())).collect();
    assert!(lost.is_empty(), "{lost:?}");
}

//! Tests of concurrent changes to one file: each response describes that client's change, and no change is lost.

use futures_util::future::join_all;

use super::fixture::{Fixture, TREE};

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_puts_each_return_their_own_etag() {
    let fixture = Fixture::new();
    for target in [format!("{TREE}/f"), "/dav/f".to_owned()] {
        for _ in 0..10 {
            let puts = (1..=5_usize).map(|size| {
                let fixture = &fixture;
                let target = &target;
                async move { (size, fixture.request("PUT", target, &[], &b"12345"[..size]).await) }
            });
            for (size, response) in join_all(puts).await {
                // An ETag ends with the file size.
                let matches_size = response
                    .header("etag")
                    .is_some_and(|tag| tag.ends_with(&format!("-{size}\"")));
                assert!(matches_size, "{target}, {size} bytes: {response:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_proppatches_lose_no_property() {
    let fixture = Fixture::new();
    fixture.request("PUT", "/dav/f", &[], b"x").await;
    let names: Vec<String> = (0..40).map(|number| format!("<p{number} xmlns=\"u\"/>")).collect();
    for batch in names.chunks(8) {
        let changes = batch.iter().map(|name| {
            let fixture = &fixture;
            async move {
                let body = format!("<propertyupdate xmlns='DAV:'><set><prop>{name}</prop></set></propertyupdate>");
                fixture.request("PROPPATCH", "/dav/f", &[], body.as_bytes()).await
            }
        });
        for response in join_all(changes).await {
            assert!(response.text().contains("200 OK"), "{response:?}");
        }
    }
    let properties = fixture
        .request("PROPFIND", "/dav/f", &[("Depth", "0")], b"")
        .await
        .text();
    let lost: Vec<&String> = names
        .iter()
        .filter(|name| !properties.contains(name.as_str()))
        .collect();
    assert!(lost.is_empty(), "{lost:?}");
}

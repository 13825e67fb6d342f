//! Tests of the flags of `argosy transfer`.

use argosy_model::catalog::{AfterDelivery, OverwriteRule};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_flags_set_source_destinations_and_archive() {
    let server = TestServer::new().await;
    let spec = || server.node.cluster.view().transfers.get("t").unwrap().spec.clone();
    server.run("storage create files --root /srv/files", 0);
    server.run("transfer create t --from /in --to files:/out", 2);
    server.run("transfer create t --from files:/in", 2);
    server.run(
        "transfer create t --from files:/in --include *.pdf --to files:/a --to files:/b --overwrite skip --archive files:/old",
        0,
    );
    let rules: Vec<_> = spec()
        .destinations
        .iter()
        .map(|to| (to.path.to_string(), to.overwrite))
        .collect();
    assert_eq!(rules, ["/a", "/b"].map(|path| (path.to_owned(), OverwriteRule::Skip)));
    assert_eq!(spec().after, AfterDelivery::Archive);
    for (flags, is_default) in [
        ("--after archive", false),
        ("--archive default", true),
        ("--archive files:/old", false),
    ] {
        server.run(&format!("transfer set t {flags}"), 0);
        assert_eq!(spec().uses_default_archive(), is_default, "{flags}");
    }

    server.run("transfer set t --from files:/new --after delete", 0);
    let changed = spec();
    assert_eq!(
        (changed.source.path.to_string(), changed.source.include.len()),
        ("/new".to_owned(), 1)
    );
    assert_eq!((changed.archive, changed.destinations.len()), (None, 2));

    let rename = OverwriteRule::Rename;
    let fail = OverwriteRule::Fail;
    for (flags, expected) in [
        ("--overwrite rename", &[rename, rename][..]),
        ("--to files:/c --to files:/b", &[fail, rename]),
        ("--to files:/b --verify hash", &[rename]),
        ("--to files:/d --name-template none", &[rename]),
    ] {
        server.run(&format!("transfer set t {flags}"), 0);
        let rules: Vec<_> = spec().destinations.iter().map(|to| to.overwrite).collect();
        assert_eq!(rules, expected, "{flags}");
    }
    server.run("transfer set t --to none --mode retention --min-age 30d", 0);
    server.run("transfer set t --overwrite skip", 2);
    for (verb, paused) in [("pause", true), ("pause", true), ("resume", false)] {
        server.run(&format!("transfer {verb} t"), 0);
        assert_eq!(spec().paused, paused);
    }
}

//! Tests of folder copies through the file API and WebDAV. A copy that fails is removed.

use argosy_model::catalog::{Grant, GrantScope, Operation, Operations, Restrictions};
use argosy_model::path::VirtualPath;
use argosy_model::units::ByteSize;

use super::fixture::{Fixture, TREE, TestResponse};
use super::uploads::staged_files;

/// Copies `/d` to `to`, with WebDAV if `dav` is set and with the file API otherwise.
async fn copy(fixture: &Fixture, dav: bool, to: &str) -> TestResponse {
    if dav {
        let to = format!("/dav{to}");
        return fixture.request("COPY", "/dav/d", &[("Destination", &to)], b"").await;
    }
    fixture
        .request("POST", &format!("{TREE}/d?copy-to={to}"), &[], b"")
        .await
}

/// Creates the folder `/d` with three files, one of them in a subfolder.
fn create_tree(fixture: &Fixture) {
    std::fs::create_dir_all(fixture.file("d/e")).unwrap();
    for name in ["a", "e/f", "z"] {
        std::fs::write(fixture.file("d").join(name), name).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_within_and_across_storages_and_records_events() {
    let fixture = Fixture::new();
    let other = fixture.mount_other_storage();
    create_tree(&fixture);
    for (dav, to, destination) in [
        (false, "/c", fixture.file("c")),
        (true, "/dav-c", fixture.file("dav-c")),
        (false, "/other/c", other.path().join("c")),
        (true, "/other/dav-c", other.path().join("dav-c")),
    ] {
        let created = fixture.event_counts("folder-created");
        let uploaded = fixture.event_counts("upload-stored");
        let copied = copy(&fixture, dav, to).await;
        assert_eq!(copied.status, 201, "{to}: {copied:?}");
        for name in ["a", "e/f", "z"] {
            assert_eq!(std::fs::read(destination.join(name)).unwrap(), name.as_bytes(), "{to}");
        }
        assert_eq!(fixture.event_counts("folder-created"), (created.0 + 2, created.1));
        assert_eq!(fixture.event_counts("upload-stored"), (uploaded.0 + 3, uploaded.1));
    }
    assert_eq!(staged_files(&fixture), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn denied_file_aborts_api_copy_but_not_webdav_copy() {
    let fixture = Fixture::new();
    fixture.keep_partial_uploads();
    create_tree(&fixture);
    let grant = |path: &[u8], allow, deny| Grant {
        scope: GrantScope::Below(VirtualPath::parse(path).unwrap()),
        allow,
        deny,
    };
    fixture.change_alice(|alice| {
        alice.home.as_mut().unwrap().grants = vec![
            grant(b"/", Operations::ALL, Operations::NONE),
            grant(b"/c/e/f", Operations::NONE, Operations::NONE.with(Operation::Write)),
        ];
    });
    let rejected = copy(&fixture, false, "/c").await;
    assert_eq!(rejected.status, 403, "{rejected:?}");
    assert!(!fixture.file("c").exists() && staged_files(&fixture).is_empty());
    // WebDAV reports the denied file and copies the rest.
    let partial = copy(&fixture, true, "/c").await;
    assert!(
        partial.status == 207 && partial.text().contains("/dav/c/e/f"),
        "{partial:?}"
    );
    assert!(fixture.file("c/a").exists() && !fixture.file("c/e/f").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_concurrent_request_wins_without_overwrite() {
    let fixture = Fixture::new();
    for method in ["COPY", "MOVE"] {
        let names: Vec<String> = (0..16).map(|number| format!("{method}-{number}")).collect();
        for name in &names {
            std::fs::write(fixture.file(name), name).unwrap();
        }
        let to = format!("/dav/{method}");
        let requests = names.iter().map(|name| {
            let fixture = &fixture;
            let to = &*to;
            async move {
                let headers = [("Destination", to), ("Overwrite", "F")];
                let response = fixture.request(method, &format!("/dav/{name}"), &headers, b"").await;
                (response.status, name.clone())
            }
        });
        let mut responses = futures_util::future::join_all(requests).await;
        responses.sort();
        let lost_race = |(status, name): &(u16, String)| *status == 412 && fixture.file(name).exists();
        assert!(
            responses[0].0 == 201 && responses[1..].iter().all(lost_race),
            "{method}: {responses:?}"
        );
        assert_eq!(std::fs::read_to_string(fixture.file(method)).unwrap(), responses[0].1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_to_full_storage_leaves_nothing() {
    let fixture = Fixture::new();
    create_tree(&fixture);
    fixture.fill_storage();
    for dav in [false, true] {
        let rejected = copy(&fixture, dav, "/c").await;
        assert_eq!(rejected.status, 507, "{rejected:?}");
        assert!(!fixture.file("c").exists() && staged_files(&fixture).is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_or_move_that_fails_within_a_file_is_removed() {
    let fixture = Fixture::new();
    fixture.keep_partial_uploads();
    let other = fixture.mount_other_storage();
    create_tree(&fixture);
    std::fs::write(fixture.file("d/e/large"), [0; 100]).unwrap();
    fixture.change_alice(|alice| {
        let restrictions = Restrictions {
            max_upload_size: Some(ByteSize(10)),
            ..Restrictions::default()
        };
        alice.restrictions = restrictions.into();
    });
    for query in ["copy-to=/c", "move-to=/other/c"] {
        let rejected = fixture.request("POST", &format!("{TREE}/d?{query}"), &[], b"").await;
        assert_eq!(rejected.status, 413, "{query}: {rejected:?}");
        assert!(!fixture.file("c").exists() && !other.path().join("c").exists());
        assert_eq!(staged_files(&fixture), Vec::<String>::new());
        assert!(fixture.file("d/a").exists() && fixture.file("d/e/large").exists());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn moves_and_copies_do_not_make_denied_files_readable() {
    let fixture = Fixture::new();
    create_tree(&fixture);
    fixture.change_alice(|alice| {
        alice.grants = vec![Grant {
            scope: GrantScope::Below(VirtualPath::parse(b"/d").unwrap()),
            allow: Operations::NONE,
            deny: Operations::NONE.with(Operation::Read),
        }];
    });
    for (dav_method, parameter, from) in [
        ("MOVE", "move-to", "/d/a"),
        ("MOVE", "move-to", "/d/e"),
        ("COPY", "copy-to", "/d/a"),
    ] {
        let dav_url = format!("/dav{from}");
        let api_url = format!("{TREE}{from}?{parameter}=/open");
        let dav = fixture
            .request(dav_method, &dav_url, &[("Destination", "/dav/open")], b"")
            .await;
        let api = fixture.request("POST", &api_url, &[], b"").await;
        assert_eq!((dav.status, api.status), (403, 403), "{dav_method} {from}");
        assert!(!fixture.file("open").exists());
    }
}

//! Tests of resumable uploads (the tus protocol).

use argosy_model::units::ByteSize;
use aws_lc_rs::digest;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio::io::AsyncWriteExt;

use super::fixture::{Fixture, TestResponse, basic_auth};

const UPLOADS: &str = "/api/files/v1/uploads";
const TUS_VERSION: (&str, &str) = ("Tus-Resumable", "1.0.0");
const TUS_CONTENT_TYPE: (&str, &str) = ("Content-Type", "application/offset+octet-stream");

fn path_metadata(path: &str) -> String {
    format!("path {}", STANDARD.encode(path))
}

async fn post_upload(fixture: &Fixture, metadata: &str, length: &str) -> TestResponse {
    let headers = [TUS_VERSION, ("Upload-Length", length), ("Upload-Metadata", metadata)];
    fixture.request("POST", UPLOADS, &headers, b"").await
}

pub(super) async fn create_upload(fixture: &Fixture, path: &str, length: usize) -> String {
    let response = post_upload(fixture, &path_metadata(path), &length.to_string()).await;
    assert_eq!(response.status, 201, "{response:?}");
    response.header("location").unwrap().to_owned()
}

async fn patch(
    fixture: &Fixture,
    url: &str,
    offset: usize,
    extra_headers: &[(&str, &str)],
    body: &[u8],
) -> TestResponse {
    let offset = offset.to_string();
    let mut headers = vec![TUS_VERSION, TUS_CONTENT_TYPE, ("Upload-Offset", &*offset)];
    headers.extend_from_slice(extra_headers);
    fixture.request("PATCH", url, &headers, body).await
}

async fn current_offset(fixture: &Fixture, url: &str) -> Option<u64> {
    let response = fixture.request("HEAD", url, &[TUS_VERSION], b"").await;
    response.header("upload-offset").and_then(|offset| offset.parse().ok())
}

pub(super) fn staged_files(fixture: &Fixture) -> Vec<String> {
    let folder = fixture.file(".argosy-staging");
    let accounts = std::fs::read_dir(folder).into_iter().flatten();
    let files = accounts.flat_map(|account| std::fs::read_dir(account.unwrap().path()).unwrap());
    files
        .map(|file| file.unwrap().file_name().to_string_lossy().into_owned())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn publishes_upload_with_last_byte_and_cleans_up() {
    let fixture = Fixture::new();
    let url = create_upload(&fixture, "/f", 10).await;
    assert_eq!(current_offset(&fixture, &url).await, Some(0));
    let first = patch(&fixture, &url, 0, &[], b"0123").await;
    assert_eq!((first.status, first.header("upload-offset")), (204, Some("4")));
    assert!(first.header("upload-expires").is_some());
    let head = fixture.request("HEAD", &url, &[TUS_VERSION], b"").await;
    assert_eq!(
        (
            head.status,
            head.header("upload-offset"),
            head.header("upload-length"),
            head.header("cache-control")
        ),
        (200, Some("4"), Some("10"), Some("no-store"))
    );
    assert!(!fixture.file("f").exists());
    let listed = fixture.request("GET", "/api/files/v1/tree/", &[], b"").await.json();
    assert_eq!(listed["entries"].as_array().unwrap().len(), 0);
    let last = patch(&fixture, &url, 4, &[], b"456789").await;
    assert_eq!(
        (last.status, last.header("upload-offset")),
        (204, Some("10")),
        "{last:?}"
    );
    assert_eq!(std::fs::read(fixture.file("f")).unwrap(), b"0123456789");
    assert_eq!(fixture.request("HEAD", &url, &[TUS_VERSION], b"").await.status, 404);
    assert_eq!(staged_files(&fixture), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_get_no_basic_challenge_after_sign_out() {
    let fixture = Fixture::new();
    let cookie = super::pages::sign_in(&fixture).await;
    let same_origin = ("Sec-Fetch-Site", "same-origin");
    let cookie_header = ("Cookie", &*cookie);
    let signed_out = fixture
        .bare_request("POST", "/sign-out", &[same_origin, cookie_header], b"")
        .await;
    assert_eq!(signed_out.status, 303);
    let script = ("Sec-Fetch-Dest", "empty");
    for (headers, challenged) in [
        (&[TUS_VERSION, same_origin, cookie_header][..], false),
        (&[TUS_VERSION, same_origin, script], false),
        (&[TUS_VERSION], true),
    ] {
        for (method, target) in [("POST", UPLOADS), ("HEAD", "/api/files/v1/uploads/00")] {
            let response = fixture.bare_request(method, target, headers, b"").await;
            let challenge = response.header("www-authenticate").is_some();
            assert_eq!((response.status, challenge), (401, challenged), "{method} {headers:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_requests_without_advancing_offset() {
    let fixture = Fixture::with_service(|service| service.restrictions.max_upload_size = Some(ByteSize(1000)));
    let url = create_upload(&fixture, "/f", 10).await;
    assert_eq!(patch(&fixture, &url, 0, &[], b"0123").await.status, 204);
    for (offset, extra_headers, body, status) in [
        (3, &[][..], &b"x"[..], 409),
        (5, &[], b"x", 409),
        (4, &[], b"4567890", 413),
        (4, &[("Upload-Checksum", "sha256 AAAA")], b"4567", 460),
        (4, &[("Upload-Checksum", "crc32 AAAA")], b"4567", 400),
        (4, &[("Upload-Length", "11")], b"4567", 400),
    ] {
        let response = patch(&fixture, &url, offset, extra_headers, body).await;
        assert_eq!(response.status, status, "{response:?}");
        assert_eq!(self::current_offset(&fixture, &url).await, Some(4), "{status}");
    }
    let checksum = format!("sha256 {}", STANDARD.encode(digest::digest(&digest::SHA256, b"4567")));
    assert_eq!(
        patch(&fixture, &url, 4, &[("Upload-Checksum", &checksum)], b"4567")
            .await
            .status,
        204
    );
    assert_eq!(patch(&fixture, &url, 8, &[], b"89").await.status, 204);
    assert_eq!(std::fs::read(fixture.file("f")).unwrap(), b"0123456789");
    let no_version = fixture.request("HEAD", &url, &[], b"").await;
    assert_eq!(
        (no_version.status, no_version.header("tus-version")),
        (412, Some("1.0.0"))
    );
    for (metadata, length, status) in [
        (path_metadata("/f"), "1", 409),
        (path_metadata("/f/"), "1", 400),
        (path_metadata("f"), "1", 400),
        (path_metadata("/../f"), "1", 400),
        (path_metadata("/none/f"), "1", 404),
        (path_metadata("/.argosy-staging/f"), "1", 422),
        ("path ?".to_owned(), "1", 400),
        (String::new(), "1", 400),
        (path_metadata("/g"), "1001", 413),
        (path_metadata("/g"), "-1", 400),
    ] {
        let response = post_upload(&fixture, &metadata, length).await;
        assert_eq!(response.status, status, "{metadata} {length}: {response:?}");
    }
    assert_eq!(staged_files(&fixture), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn replaces_file_only_with_overwrite() {
    let fixture = Fixture::new();
    let url = create_upload(&fixture, "/f", 3).await;
    std::fs::write(fixture.file("f"), b"other").unwrap();
    assert_eq!(patch(&fixture, &url, 0, &[], b"new").await.status, 409);
    assert_eq!(std::fs::read(fixture.file("f")).unwrap(), b"other");
    assert_eq!(fixture.request("DELETE", &url, &[TUS_VERSION], b"").await.status, 204);
    assert_eq!(fixture.request("DELETE", &url, &[TUS_VERSION], b"").await.status, 404);
    let again = post_upload(&fixture, &format!("{},overwrite", path_metadata("/f")), "3").await;
    let url = again.header("location").unwrap();
    assert_eq!(patch(&fixture, url, 0, &[], b"new").await.status, 204);
    assert_eq!(std::fs::read(fixture.file("f")).unwrap(), b"new");
    assert_eq!(staged_files(&fixture), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn supports_creation_with_upload_and_deferred_length() {
    let fixture = Fixture::new();
    let metadata = path_metadata("/f");
    let headers = [
        TUS_VERSION,
        TUS_CONTENT_TYPE,
        ("Upload-Defer-Length", "1"),
        ("Upload-Metadata", &*metadata),
    ];
    let first = fixture.request("POST", UPLOADS, &headers, b"0123").await;
    assert_eq!(
        (first.status, first.header("upload-offset")),
        (201, Some("4")),
        "{first:?}"
    );
    let url = first.header("location").unwrap();
    let head = fixture.request("HEAD", url, &[TUS_VERSION], b"").await;
    assert_eq!(head.header("upload-defer-length"), Some("1"));
    // The length cannot be less than the bytes already received.
    assert_eq!(
        patch(&fixture, url, 4, &[("Upload-Length", "3")], b"").await.status,
        400
    );
    assert_eq!(
        patch(&fixture, url, 4, &[("Upload-Length", "6")], b"4").await.status,
        204
    );
    assert_eq!(patch(&fixture, url, 5, &[], b"5").await.status, 204);
    assert_eq!(std::fs::read(fixture.file("f")).unwrap(), b"012345");
    let empty = post_upload(&fixture, &path_metadata("/empty"), "0").await;
    assert_eq!(
        (empty.status, std::fs::read(fixture.file("empty")).unwrap()),
        (201, Vec::new()),
        "{empty:?}"
    );
    let options = fixture.bare_request("OPTIONS", UPLOADS, &[], b"").await;
    assert_eq!((options.status, options.header("tus-version")), (204, Some("1.0.0")));
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_is_locked_during_patch_and_resumes_after_abort() {
    let fixture = Fixture::new();
    let url = create_upload(&fixture, "/f", 200_000).await;
    let head = format!(
        "PATCH {url} HTTP/1.1\r\nHost: h\r\nAuthorization: {}\r\nTus-Resumable: 1.0.0\r\n\
         Content-Type: application/offset+octet-stream\r\nUpload-Offset: 0\r\nContent-Length: 200000\r\n\r\n",
        basic_auth("alice", "secret")
    );
    let mut stream = fixture.connect().await;
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(&[b'x'; 100_000]).await.unwrap();
    let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(60);
    while !staged_files(&fixture).iter().any(|name| name.contains("-a-")) {
        assert!(
            tokio::time::Instant::now() < deadline,
            "the upload did not become active"
        );
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    assert_eq!(patch(&fixture, &url, 1, &[], b"y").await.status, 423);
    assert_eq!(fixture.request("HEAD", &url, &[TUS_VERSION], b"").await.status, 423);
    assert_eq!(fixture.request("DELETE", &url, &[TUS_VERSION], b"").await.status, 423);
    drop(stream);
    let received = loop {
        match current_offset(&fixture, &url).await {
            Some(offset) => break offset,
            None => assert!(tokio::time::Instant::now() < deadline, "the upload is still locked"),
        }
    };
    assert!(received > 0 && received <= 100_000, "received {received} bytes");
    let rest = vec![b'x'; 200_000 - usize::try_from(received).unwrap()];
    let last = patch(&fixture, &url, usize::try_from(received).unwrap(), &[], &rest).await;
    assert_eq!(last.status, 204, "{last:?}");
    assert!(std::fs::read(fixture.file("f")).unwrap() == vec![b'x'; 200_000]);
    assert_eq!(staged_files(&fixture), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn removes_expired_uploads_and_limits_upload_count() {
    let fixture = Fixture::new();
    let url = create_upload(&fixture, "/f", 10).await;
    let account = std::fs::read_dir(fixture.file(".argosy-staging"))
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    let record = account.join(format!("upload-{}", url.rsplit('/').next().unwrap()));
    let text = std::fs::read_to_string(&record).unwrap();
    assert!(text.contains("\"keep_seconds\":86400"), "{text}");
    std::fs::write(&record, text.replace("86400", "0")).unwrap();
    assert_eq!(fixture.request("HEAD", &url, &[TUS_VERSION], b"").await.status, 404);
    assert_eq!(staged_files(&fixture), Vec::<String>::new());
    let url = create_upload(&fixture, "/f", 10).await;
    for n in 1..argosy_vfs::limits::MAX_RESUMABLE_UPLOADS {
        std::fs::write(account.join(format!("upload-{n:032x}")), text.as_bytes()).unwrap();
    }
    let rejected = post_upload(&fixture, &path_metadata("/g"), "10").await;
    assert_eq!(rejected.status, 503, "{rejected:?}");
    fixture.change_alice(|account| account.enabled = false);
    for session in fixture.registry.list() {
        session.close(argosy_session::CloseReason::Revoked("disabled".to_owned()));
    }
    assert_eq!(patch(&fixture, &url, 0, &[], b"x").await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn stores_bodies_around_the_chunk_size_unchanged() {
    const CHUNK: usize = crate::limits::TRANSFER_CHUNK_BYTES;
    let fixture = Fixture::new();
    for size in [CHUNK - 1, CHUNK, CHUNK + 1, 9 * CHUNK + 7] {
        let content: Vec<u8> = (0..size).map(|index| (index % 251) as u8).collect();
        for headers in [&[][..], &[("Transfer-Encoding", "chunked")]] {
            let response = fixture.request("PUT", "/api/files/v1/tree/f", headers, &content).await;
            assert_eq!(response.status, 201, "{response:?}");
            assert!(
                std::fs::read(fixture.file("f")).unwrap() == content,
                "{size} {headers:?}"
            );
            std::fs::remove_file(fixture.file("f")).unwrap();
        }
        let url = create_upload(&fixture, "/g", size).await;
        assert_eq!(patch(&fixture, &url, 0, &[], &content[..5]).await.status, 204);
        assert_eq!(patch(&fixture, &url, 5, &[], &content[5..]).await.status, 204);
        assert!(std::fs::read(fixture.file("g")).unwrap() == content, "{size}");
        std::fs::remove_file(fixture.file("g")).unwrap();
    }
}

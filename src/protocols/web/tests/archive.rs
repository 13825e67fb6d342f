//! Tests of ZIP archive downloads. Each archive is unpacked through its central directory.

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt;

use argosy_model::catalog::fields::pattern::{Scope, Syntax};
use argosy_model::catalog::{Account, Grant, GrantScope, Operation, Operations, Pattern, Restrictions};
use argosy_model::path::VirtualPath;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::fixture::{Fixture, TREE, TestResponse, basic_auth, decode_chunked};
use crate::limits::{MAX_ARCHIVE_FORM_BYTES, MAX_ARCHIVE_PATHS, MAX_CONCURRENT_ARCHIVES};

const ARCHIVE: &str = "/api/files/v1/archive";
const END_SIGNATURE: &[u8] = b"PK\x05\x06";

/// Returns the entries of a ZIP archive, after verifying their CRCs.
fn unpack(zip: &[u8]) -> BTreeMap<String, Vec<u8>> {
    let mut archive = zip::ZipArchive::new(std::io::Cursor::new(zip)).unwrap();
    let mut entries = BTreeMap::new();
    for index in 0..archive.len() {
        let mut entry = archive.by_index(index).unwrap();
        let mode = if entry.is_dir() { 0o040_755 } else { 0o100_644 };
        assert_eq!(entry.unix_mode(), Some(mode));
        assert!(entry.is_dir() || entry.compression() == zip::CompressionMethod::Deflated);
        let mut content = Vec::new();
        std::io::copy(&mut entry, &mut content).unwrap();
        entries.insert(String::from_utf8(entry.name_raw().to_vec()).unwrap(), content);
    }
    entries
}

/// Returns content that stays large in an archive, because it repeats only beyond the window of Deflate.
fn incompressible(size: usize) -> Vec<u8> {
    argosy_util::crypto::random::<{ 1 << 16 }>().unwrap().repeat(size >> 16)
}

async fn get(fixture: &Fixture, query: &str) -> TestResponse {
    fixture.request("GET", &format!("{ARCHIVE}?{query}"), &[], b"").await
}

fn entry_names(response: &TestResponse) -> Vec<String> {
    assert_eq!(response.status, 200, "{response:?}");
    unpack(&response.body).into_keys().collect()
}

fn write(fixture: &Fixture, name: &[u8], content: &[u8]) {
    std::fs::write(fixture.folder.path().join(std::ffi::OsStr::from_bytes(name)), content).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn archives_whole_folder_without_following_links() {
    let fixture = Fixture::new();
    std::fs::create_dir_all(fixture.file("a \"b\"/deep/er")).unwrap();
    std::fs::create_dir_all(fixture.file("a \"b\"/empty")).unwrap();
    let large: Vec<u8> = (0..1_500_000_u32).map(|n| (n * 7 % 251) as u8).collect();
    write(&fixture, b"a \"b\"/deep/er/large", &large);
    write(&fixture, b"a \"b\"/none", b"");
    write(&fixture, b"a \"b\"/..\\..\\evil", b"1");
    write(&fixture, b"a \"b\"/C:evil", b"2");
    write(&fixture, b"a \"b\"/C_evil", b"3");
    write(&fixture, b"a \"b\"/M\xfcller", b"4");
    std::os::unix::fs::symlink("/etc/passwd", fixture.file("a \"b\"/out")).unwrap();
    std::os::unix::fs::symlink("..", fixture.file("a \"b\"/round")).unwrap();
    let response = get(&fixture, "path=/a+%22b%22").await;
    let headers = ["content-type", "content-disposition"].map(|name| response.header(name).unwrap());
    let disposition = "attachment; filename=\"a _b_.zip\"; filename*=UTF-8''a%20%22b%22.zip";
    assert_eq!(headers, ["application/zip", disposition]);
    let entries = unpack(&response.body);
    let sizes: Vec<_> = entries
        .iter()
        .map(|(name, content)| (&name[5..], content.len()))
        .collect();
    let expected = [
        ("/", 0),
        ("/.._.._evil", 1),
        ("/C_evil", 1),
        ("/C_evil (2)", 1),
        ("/M_ller", 1),
        ("/deep/", 0),
        ("/deep/er/", 0),
        ("/deep/er/large", 1_500_000),
        ("/empty/", 0),
        ("/none", 0),
    ];
    assert_eq!(sizes, expected);
    assert!(entries["a \"b\"/deep/er/large"] == large && entries["a \"b\"/C_evil"] == b"3");
    // Each file is recorded with its own event, as if it had been downloaded separately.
    let recorded = || {
        (
            fixture.event_counts("file-downloaded"),
            fixture.event_counts("folder-listed"),
        )
    };
    for _ in 0..6_000 {
        if recorded() == ((6, 0), (4, 0)) {
            break;
        }
        // A download is recorded only after its file is closed.
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    assert_eq!(recorded(), ((6, 0), (4, 0)));
    let head = fixture.request("HEAD", &format!("{ARCHIVE}?path=/"), &[], b"").await;
    assert_eq!((head.status, head.body.len()), (200, 0));
    let everything = get(&fixture, "path=/").await;
    assert!(entry_names(&everything).contains(&"files/a \"b\"/none".to_owned()));
    assert!(!entry_names(&everything).iter().any(|name| name.contains("argosy")));
}

#[tokio::test(flavor = "multi_thread")]
async fn archives_rows_selected_on_folder_page() {
    let fixture = Fixture::new();
    std::fs::create_dir_all(fixture.file("in")).unwrap();
    let mut form = Vec::new();
    for row in 0..500 {
        let name = [format!("{row:03} ").into_bytes(), b"\xff".repeat(200)].concat();
        write(&fixture, &[b"in/", &*name].concat(), format!("{row}").as_bytes());
        let path = argosy_util::percent::encode_path(&[b"/in/", &*name].concat());
        form.push(format!(
            "href={}",
            format!("{TREE}{path}").replace('%', "%25").replace('/', "%2F")
        ));
    }
    let form = form.join("&");
    assert!(
        form.len() > 300_000,
        "the form must exceed the size limit for other forms"
    );
    let cookie = super::pages::sign_in(&fixture).await;
    let headers = [
        ("Cookie", &*cookie),
        ("Content-Type", "application/x-www-form-urlencoded"),
        ("Sec-Fetch-Site", "same-origin"),
    ];
    let response = fixture.bare_request("POST", ARCHIVE, &headers, form.as_bytes()).await;
    assert!(response.header("content-disposition").unwrap().contains("\"in.zip\""));
    let all = unpack(&response.body);
    assert_eq!(all.len(), 500);
    assert_eq!(all[&format!("007 {}", "_".repeat(200))], b"7");
    let forged = fixture
        .bare_request("POST", ARCHIVE, &headers[..2], form.as_bytes())
        .await;
    assert_eq!(forged.status, 403);
    // Select the same name in two folders, one path twice, and a symbolic link that is named explicitly.
    write(&fixture, b"f", b"top");
    write(&fixture, b"in/f", b"in");
    std::os::unix::fs::symlink("in/f", fixture.file("link")).unwrap();
    let selection = get(&fixture, "path=/f&path=/in/f&path=/f&path=/link").await;
    assert_eq!(entry_names(&selection), ["f", "f (2)", "link"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn omits_files_that_account_cannot_read() {
    let fixture = Fixture::new();
    for folder in ["a/open", "a/shut", "a/blind"] {
        std::fs::create_dir_all(fixture.file(folder)).unwrap();
        write(&fixture, format!("{folder}/f").as_bytes(), b"x");
    }
    write(&fixture, b"a/open/f.exe", b"x");
    let grant = |path: &[u8], allow, deny| Grant {
        scope: GrantScope::Below(VirtualPath::parse(path).unwrap()),
        allow,
        deny,
    };
    let read_and_list = Operations::NONE.with(Operation::Read).with(Operation::List);
    let none = Operations::NONE;
    fixture.change_alice(|alice: &mut Account| {
        alice.home.as_mut().unwrap().grants = vec![
            grant(b"/", read_and_list, none),
            grant(b"/a/shut", none, none.with(Operation::Read)),
            grant(b"/a/blind", none, none.with(Operation::List)),
        ];
        let executables = Pattern::parse(Syntax::Glob, Scope::FileName, "*.exe").unwrap();
        alice.restrictions = Restrictions {
            files_denied: vec![executables],
            ..Restrictions::default()
        }
        .into();
    });
    assert_eq!(
        entry_names(&get(&fixture, "path=/a").await),
        ["a/", "a/blind/", "a/open/", "a/open/f", "a/shut/"]
    );
    for (path, status) in [
        ("/a/shut/f", 403),
        ("/a/open/f.exe", 403),
        ("/a/blind", 403),
        ("/a/none", 404),
    ] {
        let rejected = get(&fixture, &format!("path=/a/open&path={path}")).await;
        assert_eq!(rejected.status, status, "{path}");
        assert!(
            rejected.json()["detail"].as_str().unwrap().contains(path),
            "{rejected:?}"
        );
    }
    let unauthenticated = fixture
        .bare_request("GET", &format!("{ARCHIVE}?path=/a"), &[], b"")
        .await;
    assert_eq!(unauthenticated.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn archive_is_visibly_truncated_after_read_failure() {
    let fixture = Fixture::new();
    std::fs::create_dir(fixture.file("d")).unwrap();
    let authorization = basic_auth("alice", "secret");
    let request = format!(
        "GET {ARCHIVE}?path=/d HTTP/1.1\r\nHost: h\r\nConnection: close\r\nAuthorization: {authorization}\r\n\r\n"
    );
    for (case, complete) in [("nothing", true), ("gone", false), ("cut", false), ("disabled", false)] {
        write(&fixture, b"d/1", &incompressible(32 << 20));
        write(&fixture, b"d/2", b"last");
        let mut stream = fixture.connect().await;
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut received = vec![0; 100_000];
        stream.read_exact(&mut received).await.unwrap();
        match case {
            "gone" => std::fs::remove_file(fixture.file("d/2")).unwrap(),
            "cut" => std::fs::File::options()
                .write(true)
                .open(fixture.file("d/1"))
                .unwrap()
                .set_len(24 << 20)
                .unwrap(),
            "disabled" => fixture.change_alice(|alice| alice.enabled = false),
            _ => {}
        }
        drop(stream.read_to_end(&mut received).await);
        assert!(received.starts_with(b"HTTP/1.1 200"));
        assert_eq!(
            received.ends_with(b"\r\n0\r\n\r\n"),
            complete,
            "{case}: terminating chunk"
        );
        assert_eq!(
            received[received.len() - 100..]
                .windows(4)
                .any(|window| window == END_SIGNATURE),
            complete,
            "{case}"
        );
        if complete {
            let head_len = received.windows(4).position(|window| window == b"\r\n\r\n").unwrap();
            assert_eq!(unpack(&decode_chunked(&received[head_len + 4..]))["d/2"], b"last");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_and_excess_archive_requests() {
    let fixture = Fixture::new();
    write(&fixture, b"big", &incompressible(16 << 20));
    std::os::unix::fs::symlink("/etc/passwd", fixture.file("out")).unwrap();
    for (query, status) in [
        ("", 400),
        ("path=", 400),
        ("path=big", 400),
        ("path=/../big", 400),
        ("path=/%00", 400),
        ("path=/big&what=1", 400),
        ("href=/big", 400),
        ("href=/api/files/v1/treebig", 400),
        ("href=/api/files/v1/tree/%252e%252e/big", 400),
        ("path=%", 400),
        ("path=/none", 404),
        ("path=/out", 403),
    ] {
        assert_eq!(get(&fixture, query).await.status, status, "{query}");
    }
    let many = vec!["path=/big"; MAX_ARCHIVE_PATHS + 1].join("&");
    let long = format!("path=/{}", "a".repeat(MAX_ARCHIVE_FORM_BYTES));
    for form in [many, long] {
        assert_eq!(fixture.request("POST", ARCHIVE, &[], form.as_bytes()).await.status, 400);
    }
    assert_eq!(fixture.request("PUT", ARCHIVE, &[], b"x").await.status, 405);
    // A client that stops reading holds one archive slot, and frees it when it disconnects.
    let authorization = basic_auth("alice", "secret");
    let request = format!("GET {ARCHIVE}?path=/big HTTP/1.1\r\nHost: h\r\nAuthorization: {authorization}\r\n\r\n");
    let mut stalled = Vec::new();
    for _ in 0..MAX_CONCURRENT_ARCHIVES {
        let mut stream = fixture.connect().await;
        stream.write_all(request.as_bytes()).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), b'H');
        stalled.push(stream);
    }
    let rejected = get(&fixture, "path=/big").await;
    assert_eq!((rejected.status, rejected.header("retry-after")), (429, Some("5")));
    drop(stalled.pop());
    while get(&fixture, "path=/big").await.status != 200 {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_forms_count_toward_archive_limit() {
    let fixture = Fixture::new();
    let authorization = basic_auth("alice", "secret");
    let request = format!(
        "POST {ARCHIVE} HTTP/1.1\r\nHost: h\r\nAuthorization: {authorization}\r\nContent-Length: 100\r\n\r\npath=/none"
    );
    // Start the session first, because concurrent requests would each start their own.
    assert_eq!(get(&fixture, "path=/none").await.status, 404);
    let mut stalled = Vec::new();
    let rejected = tokio::time::timeout(std::time::Duration::from_secs(60), async {
        // A stalled request may be rejected if it arrives while a probe holds a slot. The next one then takes that
        // slot.
        while stalled.len() < MAX_CONCURRENT_ARCHIVES || get(&fixture, "path=/none").await.status != 429 {
            let mut stream = fixture.connect().await;
            stream.write_all(request.as_bytes()).await.unwrap();
            stalled.push(stream);
        }
    });
    assert!(rejected.await.is_ok(), "a request beyond the limit was still processed");
}

#[tokio::test(flavor = "multi_thread")]
async fn file_api_methods_match_openapi_document() {
    let fixture = Fixture::new();
    let document = fixture
        .request("GET", "/api/files/v1/openapi.json", &[], b"")
        .await
        .json();
    for (path, operations) in document["paths"].as_object().unwrap() {
        let id = "0".repeat(32);
        let target = path.replace("{path}", "none").replace("{id}", &id);
        for method in ["GET", "HEAD", "PUT", "POST", "PATCH", "DELETE"] {
            let response = fixture
                .request(method, &target, &[("Tus-Resumable", "1.0.0")], b"")
                .await;
            let documented = operations.get(method.to_ascii_lowercase()).is_some();
            assert_eq!(response.status != 405, documented, "{method} {path}: {response:?}");
        }
    }
}

//! Replays the request sequences that Windows Explorer, macOS Finder, GNOME Files and Cyberduck send when a user opens
//! a drive, saves a file and organizes files. The requests are in each client's own format, and every response that the
//! client depends on is checked.
//!
//! Invalid requests and the behavior of each method are tested in `webdav` and `webdav_locks`.

use base64::Engine;

use super::fixture::Fixture;

/// A request and its expected response. In header values, `{lock}` is replaced by the token of the most recent lock.
struct Step {
    method: &'static str,
    target: &'static str,
    headers: &'static [(&'static str, &'static str)],
    body: &'static str,
    status: u16,
    /// Substrings that must appear in the head or body of the response.
    expected: &'static [&'static str],
}

const fn step(
    (method, target): (&'static str, &'static str),
    headers: &'static [(&'static str, &'static str)],
    body: &'static str,
    status: u16,
    expected: &'static [&'static str],
) -> Step {
    Step {
        method,
        target,
        headers,
        body,
        status,
        expected,
    }
}

/// Sends each step of `sequence` with `agent` as the user agent, and checks its response.
async fn replay(fixture: &Fixture, agent: &str, sequence: &[Step]) {
    let mut lock = String::new();
    for (index, step) in sequence.iter().enumerate() {
        let filled: Vec<_> = step
            .headers
            .iter()
            .map(|(name, value)| (*name, value.replace("{lock}", &lock)))
            .collect();
        let mut headers = vec![("User-Agent", agent)];
        headers.extend(filled.iter().map(|(name, value)| (*name, &**value)));
        let response = fixture
            .request(step.method, step.target, &headers, step.body.as_bytes())
            .await;
        let response_text = format!("{}\n\n{}", response.head, response.text());
        let context = format!("{agent}, request {index}: {} {}", step.method, step.target);
        assert_eq!(response.status, step.status, "{context}: {response_text}");
        for part in step.expected {
            assert!(response_text.contains(part), "{context}: no {part} in {response_text}");
        }
        if let Some(token) = response.header("lock-token") {
            lock = token.trim_matches(['<', '>']).to_owned();
        }
    }
}

const DEPTH_0: (&str, &str) = ("Depth", "0");
const DEPTH_1: (&str, &str) = ("Depth", "1");
const IF_LOCK: (&str, &str) = ("If", "(<{lock}>)");
const LOCK_TOKEN: (&str, &str) = ("Lock-Token", "<{lock}>");
const NO_TRANSLATE: (&str, &str) = ("Translate", "f");

const WINDOWS_LOCK: &str = "<?xml version=\"1.0\" encoding=\"utf-8\" ?><D:lockinfo xmlns:D=\"DAV:\"><D:lockscope>\
    <D:exclusive/></D:lockscope><D:locktype><D:write/></D:locktype><D:owner><D:href>OFFICE\\alice</D:href></D:owner>\
    </D:lockinfo>";
const WINDOWS_TIMES: &str = "<?xml version=\"1.0\" encoding=\"utf-8\" ?><D:propertyupdate xmlns:D=\"DAV:\" \
    xmlns:Z=\"urn:schemas-microsoft-com:\"><D:set><D:prop>\
    <Z:Win32CreationTime>Sat, 03 Feb 2001 04:05:00 GMT</Z:Win32CreationTime>\
    <Z:Win32LastAccessTime>Sat, 03 Feb 2001 04:05:05 GMT</Z:Win32LastAccessTime>\
    <Z:Win32LastModifiedTime>Sat, 03 Feb 2001 04:05:06 GMT</Z:Win32LastModifiedTime>\
    <Z:Win32FileAttributes>00000020</Z:Win32FileAttributes></D:prop></D:set></D:propertyupdate>";
const WINDOWS_HIDDEN: &str = "<?xml version=\"1.0\" encoding=\"utf-8\" ?><D:propertyupdate xmlns:D=\"DAV:\" \
    xmlns:Z=\"urn:schemas-microsoft-com:\"><D:set><D:prop><Z:Win32FileAttributes>00000000</Z:Win32FileAttributes>\
    </D:prop></D:set></D:propertyupdate>";

#[tokio::test(flavor = "multi_thread")]
async fn windows_maps_drive_saves_and_renames_document() {
    let fixture = Fixture::new();
    // Windows walks down from the root of the host before it authenticates.
    for (target, depth, expected) in [
        ("/", DEPTH_0, "<D:href>/</D:href>"),
        ("/", DEPTH_1, "<D:href>/dav/</D:href>"),
    ] {
        let response = fixture
            .bare_request("PROPFIND", target, &[depth, NO_TRANSLATE], b"")
            .await;
        let text = response.text();
        assert_eq!(response.status, 207, "{text}");
        assert!(text.contains(expected) && text.contains("<D:collection/>"), "{text}");
        assert_eq!(
            text.matches("<D:response>").count(),
            if depth == DEPTH_0 { 1 } else { 2 }
        );
    }
    let new = "/dav/New%20Text%20Document.txt";
    let steps = [
        step(
            ("OPTIONS", "/"),
            &[NO_TRANSLATE],
            "",
            200,
            &["ms-author-via: DAV", "1, 2, 3"],
        ),
        step(
            ("PROPFIND", "/dav"),
            &[DEPTH_0, NO_TRANSLATE],
            "",
            207,
            &["<D:href>/dav/</D:href>"],
        ),
        step(
            ("PROPFIND", "/dav"),
            &[DEPTH_1, NO_TRANSLATE],
            "",
            207,
            &["<D:collection/>"],
        ),
        step(("PROPFIND", "/dav/desktop.ini"), &[DEPTH_0, NO_TRANSLATE], "", 404, &[]),
        step(("PROPFIND", new), &[DEPTH_0, NO_TRANSLATE], "", 404, &[]),
        step(("PUT", new), &[NO_TRANSLATE], "", 201, &[]),
        step(
            ("LOCK", new),
            &[("Timeout", "Second-3600")],
            WINDOWS_LOCK,
            200,
            &["OFFICE\\alice", "Second-3"],
        ),
        step(("PROPPATCH", new), &[IF_LOCK], WINDOWS_TIMES, 207, &["HTTP/1.1 200 OK"]),
        step(("HEAD", new), &[NO_TRANSLATE], "", 200, &[]),
        step(("PUT", new), &[NO_TRANSLATE, IF_LOCK], "Dear Bob", 204, &[]),
        step(("PROPPATCH", new), &[IF_LOCK], WINDOWS_TIMES, 207, &["HTTP/1.1 200 OK"]),
        step(("UNLOCK", new), &[LOCK_TOKEN], "", 204, &[]),
        step(
            ("PROPFIND", new),
            &[DEPTH_0, NO_TRANSLATE],
            "",
            207,
            &[
                "<D:getcontentlength>8<",
                "<D:getlastmodified>Sat, 03 Feb 2001 04:05:06 GMT<",
                ">00000020<",
            ],
        ),
        step(
            ("MOVE", new),
            &[
                ("Destination", "http://files.example.org/dav/Letter.txt"),
                ("Overwrite", "F"),
            ],
            "",
            201,
            &[],
        ),
        step(("GET", "/dav/Letter.txt"), &[NO_TRANSLATE], "", 200, &["Dear Bob"]),
        step(("MKCOL", "/dav/New%20folder"), &[], "", 201, &[]),
        step(
            ("PROPPATCH", "/dav/New%20folder"),
            &[],
            WINDOWS_HIDDEN,
            207,
            &["HTTP/1.1 200 OK"],
        ),
        step(
            ("PROPFIND", "/dav/New%20folder"),
            &[DEPTH_1, NO_TRANSLATE],
            "",
            207,
            &["<D:href>/dav/New%20folder/</D:href>"],
        ),
        step(("DELETE", "/dav/New%20folder"), &[], "", 204, &[]),
    ];
    replay(&fixture, "Microsoft-WebDAV-MiniRedir/10.0.19045", &steps).await;
}

const FINDER_LOCK: &str = "<?xml version=\"1.0\" encoding=\"utf-8\"?>\n<D:lockinfo xmlns:D=\"DAV:\">\n<D:lockscope>\
    <D:exclusive/></D:lockscope>\n<D:locktype><D:write/></D:locktype>\n<D:owner>\n\
    <D:href>http://www.apple.com/webdav_fs/</D:href>\n</D:owner>\n</D:lockinfo>\n";
const FINDER_STAT: &str = "<?xml version=\"1.0\" encoding=\"utf-8\"?>\n<D:propfind xmlns:D=\"DAV:\">\n<D:prop>\n\
    <D:getlastmodified/>\n<D:getcontentlength/>\n<D:creationdate/>\n<D:resourcetype/>\n</D:prop>\n</D:propfind>\n";
const FINDER_QUOTA: &str = "<?xml version=\"1.0\" encoding=\"utf-8\"?>\n<D:propfind xmlns:D=\"DAV:\">\n<D:prop>\n\
    <D:quota-available-bytes/>\n<D:quota-used-bytes/>\n<D:quota/>\n<D:quotaused/>\n</D:prop>\n</D:propfind>\n";

#[tokio::test(flavor = "multi_thread")]
async fn finder_copies_file_with_resource_fork() {
    let fixture = Fixture::new();
    let chunked = &[
        ("Transfer-Encoding", "chunked"),
        ("X-Expected-Entity-Length", "19"),
        IF_LOCK,
    ];
    let photo = "/dav/photo.jpg";
    let fork = "/dav/._photo.jpg";
    let lock = &[("Timeout", "Second-600"), DEPTH_0];
    let steps = [
        step(("OPTIONS", "/dav/"), &[], "", 200, &["1, 2, 3"]),
        step(
            ("PROPFIND", "/dav/"),
            &[DEPTH_0],
            FINDER_STAT,
            207,
            &["<D:collection/>", "<D:creationdate>"],
        ),
        step(
            ("PROPFIND", "/dav/"),
            &[DEPTH_0],
            FINDER_QUOTA,
            207,
            &["<D:quota-available-bytes>", "<quota xmlns=\"DAV:\"/>"],
        ),
        step(
            ("PROPFIND", "/dav/.metadata_never_index"),
            &[DEPTH_0],
            FINDER_STAT,
            404,
            &[],
        ),
        step(("PROPFIND", "/dav/.DS_Store"), &[DEPTH_0], FINDER_STAT, 404, &[]),
        step(("PROPFIND", photo), &[DEPTH_0], FINDER_STAT, 404, &[]),
        step(("PUT", photo), &[], "", 201, &[]),
        step(
            ("PROPFIND", photo),
            &[DEPTH_0],
            FINDER_STAT,
            207,
            &["<D:getcontentlength>0<"],
        ),
        step(("LOCK", photo), lock, FINDER_LOCK, 200, &["webdav_fs"]),
        step(("PUT", photo), chunked, "not quite a picture", 204, &[]),
        // During a slow copy, Finder refreshes the lock.
        step(
            ("LOCK", photo),
            &[("Timeout", "Second-600"), IF_LOCK],
            "",
            200,
            &["Second-"],
        ),
        step(("UNLOCK", photo), &[LOCK_TOKEN], "", 204, &[]),
        step(("LOCK", fork), lock, FINDER_LOCK, 201, &["webdav_fs"]),
        step(("PUT", fork), chunked, "what Finder knows  ", 204, &[]),
        step(("UNLOCK", fork), &[LOCK_TOKEN], "", 204, &[]),
        step(
            ("PROPFIND", "/dav/"),
            &[DEPTH_1],
            FINDER_STAT,
            207,
            &["/dav/photo.jpg", "/dav/._photo.jpg", ">19<"],
        ),
        step(("GET", photo), &[("Range", "bytes=0-2")], "", 206, &["not"]),
        step(("DELETE", fork), &[], "", 204, &[]),
    ];
    replay(&fixture, "WebDAVFS/3.0.0 (03008000) Darwin/23.6.0 (arm64)", &steps).await;
}

const GNOME_STAT: &str = "<?xml version=\"1.0\" encoding=\"utf-8\" ?>\n <D:propfind xmlns:D=\"DAV:\">\n  <D:prop>\n\
    <D:resourcetype/>\n<D:getcontentlength/>\n  </D:prop>\n </D:propfind>";

#[tokio::test(flavor = "multi_thread")]
async fn gnome_mounts_share_saves_and_renames_file() {
    let fixture = Fixture::new();
    const DESTINATION: (&str, &str) = ("Destination", "http://files.example.org/dav/c.txt");
    let steps = [
        step(("OPTIONS", "/dav"), &[], "", 200, &["1, 2, 3"]),
        step(("PROPFIND", "/dav"), &[DEPTH_1], GNOME_STAT, 207, &["<D:collection/>"]),
        // To find the root of the share, gvfs walks up as long as OPTIONS advertises WebDAV. It fails if a path
        // advertises WebDAV but does not support it.
        step(("OPTIONS", "/"), &[], "", 200, &["1, 2, 3"]),
        step(
            ("PROPFIND", "/"),
            &[DEPTH_1],
            GNOME_STAT,
            207,
            &["<D:href>/</D:href>", "<D:href>/dav/</D:href>"],
        ),
        step(("PROPFIND", "/dav/caf%C3%A9.txt"), &[DEPTH_0], GNOME_STAT, 404, &[]),
        step(("PUT", "/dav/caf%C3%A9.txt"), &[], "one", 201, &[]),
        step(
            ("MOVE", "/dav/caf%C3%A9.txt"),
            &[DESTINATION, ("Overwrite", "F")],
            "",
            201,
            &[],
        ),
        step(
            ("PROPFIND", "/dav/"),
            &[DEPTH_1],
            GNOME_STAT,
            207,
            &["/dav/c.txt", ">3<"],
        ),
        step(("PUT", "/dav/c.txt"), &[], "two", 204, &[]),
        step(("GET", "/dav/c.txt"), &[], "", 200, &["two"]),
        step(("DELETE", "/dav/c.txt"), &[], "", 204, &[]),
    ];
    replay(&fixture, "gvfs/1.50.3", &steps).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cyberduck_syncs_folder_with_modification_times() {
    let fixture = Fixture::new();
    let allprop = "<?xml version=\"1.0\" encoding=\"UTF-8\"?><D:propfind xmlns:D=\"DAV:\"><D:allprop/></D:propfind>";
    let set_mtime = "<?xml version=\"1.0\" encoding=\"UTF-8\"?><D:propertyupdate xmlns:D=\"DAV:\"><D:set><D:prop>\
        <S:lastmodified xmlns:S=\"SAR:\">Sat, 03 Feb 2001 04:05:06 GMT</S:lastmodified></D:prop></D:set>\
        </D:propertyupdate>";
    let put_headers = &[
        ("Expect", "100-continue"),
        ("X-OC-MTime", "981173106"),
        ("Content-Type", "text/csv"),
    ];
    let move_headers = &[
        ("Destination", "http://files.example.org/dav/2026/"),
        ("Overwrite", "T"),
    ];
    let steps = [
        step(("HEAD", "/dav/"), &[], "", 200, &[]),
        step(("PROPFIND", "/dav/"), &[DEPTH_1], allprop, 207, &["<D:collection/>"]),
        step(("MKCOL", "/dav/sent/"), &[], "", 201, &[]),
        step(("PUT", "/dav/sent/a.csv"), put_headers, "1;2;3", 201, &["accepted"]),
        step(
            ("PROPPATCH", "/dav/sent/a.csv"),
            &[],
            set_mtime,
            207,
            &["HTTP/1.1 200 OK"],
        ),
        step(
            ("PROPFIND", "/dav/sent/"),
            &[DEPTH_1],
            allprop,
            207,
            &["Sat, 03 Feb 2001 04:05:06 GMT", "SAR:", ">5<"],
        ),
        step(("MOVE", "/dav/sent/"), move_headers, "", 201, &[]),
        step(("GET", "/dav/2026/a.csv"), &[], "", 200, &["1;2;3"]),
        step(("DELETE", "/dav/2026/"), &[], "", 204, &[]),
    ];
    replay(&fixture, "Cyberduck/9.0.0.41777 (Mac OS X/14.6) (aarch64)", &steps).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn accepts_utf8_and_latin1_passwords() {
    let fixture = Fixture::new();
    fixture.change_alice(|alice| alice.password = Some(argosy_auth::hash_password("caf\u{e9}").unwrap()));
    for (bytes, status) in [
        ("alice:caf\u{e9}".as_bytes(), 207),
        (b"alice:caf\xe9", 207),
        (b"alice:caf\xe8", 401),
    ] {
        let authorization = format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(bytes));
        let headers = [("Authorization", &*authorization), DEPTH_0];
        let response = fixture.bare_request("PROPFIND", "/dav/", &headers, b"").await;
        assert_eq!(response.status, status, "{}", bytes.escape_ascii());
    }
}

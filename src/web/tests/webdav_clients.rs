//! What the file managers of Windows, macOS and GNOME, and Cyberduck, ask one after the other when a person opens a
//! drive, saves a file and puts things in order; in their own words, with every answer that they go on by.
//!
//! What they ask wrongly, and what each method does, is tested in `webdav` and `webdav_locks`.

use base64::Engine;

use super::fixture::World;

/// A request and what must come of it. `{lock}` stands for the token of the lock that was taken last.
struct Step {
    method: &'static str,
    target: &'static str,
    headers: &'static [(&'static str, &'static str)],
    body: &'static str,
    status: u16,
    /// Each stands in the answer, in its head or its body.
    holds: &'static [&'static str],
}

const fn step(
    (method, target): (&'static str, &'static str),
    headers: &'static [(&'static str, &'static str)],
    body: &'static str,
    status: u16,
    holds: &'static [&'static str],
) -> Step {
    Step {
        method,
        target,
        headers,
        body,
        status,
        holds,
    }
}

/// Asks all as `agent`.
async fn replay(world: &World, agent: &str, steps: &[Step]) {
    let mut lock = String::new();
    for (at, step) in steps.iter().enumerate() {
        let filled: Vec<_> = step
            .headers
            .iter()
            .map(|(name, value)| (*name, value.replace("{lock}", &lock)))
            .collect();
        let mut headers = vec![("User-Agent", agent)];
        headers.extend(filled.iter().map(|(name, value)| (*name, &**value)));
        let answer = world
            .ask(step.method, step.target, &headers, step.body.as_bytes())
            .await;
        let all = format!("{}\n\n{}", answer.head, answer.text());
        let what = format!("{agent}, request {at}: {} {}", step.method, step.target);
        assert_eq!(answer.status, step.status, "{what}: {all}");
        for part in step.holds {
            assert!(all.contains(part), "{what}: no {part} in {all}");
        }
        if let Some(token) = answer.header("lock-token") {
            lock = token.trim_matches(['<', '>']).to_owned();
        }
    }
}

const ZERO: (&str, &str) = ("Depth", "0");
const ONE: (&str, &str) = ("Depth", "1");
const SHOWN: (&str, &str) = ("If", "(<{lock}>)");
const UNLOCKED: (&str, &str) = ("Lock-Token", "<{lock}>");
const RAW: (&str, &str) = ("Translate", "f");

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
async fn windows_maps_a_drive_saves_a_document_and_renames_it() {
    let world = World::plain();
    // It walks down from the top of the host, before it says who it is.
    for (target, depth, holds) in [("/", ZERO, "<D:href>/</D:href>"), ("/", ONE, "<D:href>/dav/</D:href>")] {
        let answer = world.ask_plainly("PROPFIND", target, &[depth, RAW], b"").await;
        let text = answer.text();
        assert_eq!(answer.status, 207, "{text}");
        assert!(text.contains(holds) && text.contains("<D:collection/>"), "{text}");
        assert_eq!(text.matches("<D:response>").count(), if depth == ZERO { 1 } else { 2 });
    }
    let new = "/dav/New%20Text%20Document.txt";
    let steps = [
        step(("OPTIONS", "/"), &[RAW], "", 200, &["ms-author-via: DAV", "1, 2, 3"]),
        step(("PROPFIND", "/dav"), &[ZERO, RAW], "", 207, &["<D:href>/dav/</D:href>"]),
        step(("PROPFIND", "/dav"), &[ONE, RAW], "", 207, &["<D:collection/>"]),
        step(("PROPFIND", "/dav/desktop.ini"), &[ZERO, RAW], "", 404, &[]),
        step(("PROPFIND", new), &[ZERO, RAW], "", 404, &[]),
        step(("PUT", new), &[RAW], "", 201, &[]),
        step(
            ("LOCK", new),
            &[("Timeout", "Second-3600")],
            WINDOWS_LOCK,
            200,
            &["OFFICE\\alice", "Second-3"],
        ),
        step(("PROPPATCH", new), &[SHOWN], WINDOWS_TIMES, 207, &["HTTP/1.1 200 OK"]),
        step(("HEAD", new), &[RAW], "", 200, &[]),
        step(("PUT", new), &[RAW, SHOWN], "Dear Bob", 204, &[]),
        step(("PROPPATCH", new), &[SHOWN], WINDOWS_TIMES, 207, &["HTTP/1.1 200 OK"]),
        step(("UNLOCK", new), &[UNLOCKED], "", 204, &[]),
        step(
            ("PROPFIND", new),
            &[ZERO, RAW],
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
        step(("GET", "/dav/Letter.txt"), &[RAW], "", 200, &["Dear Bob"]),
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
            &[ONE, RAW],
            "",
            207,
            &["<D:href>/dav/New%20folder/</D:href>"],
        ),
        step(("DELETE", "/dav/New%20folder"), &[], "", 204, &[]),
    ];
    replay(&world, "Microsoft-WebDAV-MiniRedir/10.0.19045", &steps).await;
}

const FINDER_LOCK: &str = "<?xml version=\"1.0\" encoding=\"utf-8\"?>\n<D:lockinfo xmlns:D=\"DAV:\">\n<D:lockscope>\
    <D:exclusive/></D:lockscope>\n<D:locktype><D:write/></D:locktype>\n<D:owner>\n\
    <D:href>http://www.apple.com/webdav_fs/</D:href>\n</D:owner>\n</D:lockinfo>\n";
const FINDER_LOOK: &str = "<?xml version=\"1.0\" encoding=\"utf-8\"?>\n<D:propfind xmlns:D=\"DAV:\">\n<D:prop>\n\
    <D:getlastmodified/>\n<D:getcontentlength/>\n<D:creationdate/>\n<D:resourcetype/>\n</D:prop>\n</D:propfind>\n";
const FINDER_ROOM: &str = "<?xml version=\"1.0\" encoding=\"utf-8\"?>\n<D:propfind xmlns:D=\"DAV:\">\n<D:prop>\n\
    <D:quota-available-bytes/>\n<D:quota-used-bytes/>\n<D:quota/>\n<D:quotaused/>\n</D:prop>\n</D:propfind>\n";

#[tokio::test(flavor = "multi_thread")]
async fn finder_opens_a_volume_and_copies_a_file_with_its_fork() {
    let world = World::plain();
    let chunked = &[
        ("Transfer-Encoding", "chunked"),
        ("X-Expected-Entity-Length", "19"),
        SHOWN,
    ];
    let (photo, fork) = ("/dav/photo.jpg", "/dav/._photo.jpg");
    let lock = &[("Timeout", "Second-600"), ZERO];
    let steps = [
        step(("OPTIONS", "/dav/"), &[], "", 200, &["1, 2, 3"]),
        step(
            ("PROPFIND", "/dav/"),
            &[ZERO],
            FINDER_LOOK,
            207,
            &["<D:collection/>", "<D:creationdate>"],
        ),
        step(
            ("PROPFIND", "/dav/"),
            &[ZERO],
            FINDER_ROOM,
            207,
            &["<D:quota-available-bytes>", "<quota xmlns=\"DAV:\"/>"],
        ),
        step(
            ("PROPFIND", "/dav/.metadata_never_index"),
            &[ZERO],
            FINDER_LOOK,
            404,
            &[],
        ),
        step(("PROPFIND", "/dav/.DS_Store"), &[ZERO], FINDER_LOOK, 404, &[]),
        step(("PROPFIND", photo), &[ZERO], FINDER_LOOK, 404, &[]),
        step(("PUT", photo), &[], "", 201, &[]),
        step(
            ("PROPFIND", photo),
            &[ZERO],
            FINDER_LOOK,
            207,
            &["<D:getcontentlength>0<"],
        ),
        step(("LOCK", photo), lock, FINDER_LOCK, 200, &["webdav_fs"]),
        step(("PUT", photo), chunked, "not quite a picture", 204, &[]),
        // A slow copy: the lock is renewed on the way.
        step(
            ("LOCK", photo),
            &[("Timeout", "Second-600"), SHOWN],
            "",
            200,
            &["Second-"],
        ),
        step(("UNLOCK", photo), &[UNLOCKED], "", 204, &[]),
        step(("LOCK", fork), lock, FINDER_LOCK, 201, &["webdav_fs"]),
        step(("PUT", fork), chunked, "what Finder knows  ", 204, &[]),
        step(("UNLOCK", fork), &[UNLOCKED], "", 204, &[]),
        step(
            ("PROPFIND", "/dav/"),
            &[ONE],
            FINDER_LOOK,
            207,
            &["/dav/photo.jpg", "/dav/._photo.jpg", ">19<"],
        ),
        step(("GET", photo), &[("Range", "bytes=0-2")], "", 206, &["not"]),
        step(("DELETE", fork), &[], "", 204, &[]),
    ];
    replay(&world, "WebDAVFS/3.0.0 (03008000) Darwin/23.6.0 (arm64)", &steps).await;
}

const GNOME_LOOK: &str = "<?xml version=\"1.0\" encoding=\"utf-8\" ?>\n <D:propfind xmlns:D=\"DAV:\">\n  <D:prop>\n\
    <D:resourcetype/>\n<D:getcontentlength/>\n  </D:prop>\n </D:propfind>";

#[tokio::test(flavor = "multi_thread")]
async fn gnome_opens_a_place_saves_a_file_and_renames_it() {
    let world = World::plain();
    const TO: (&str, &str) = ("Destination", "http://files.example.org/dav/c.txt");
    let steps = [
        step(("OPTIONS", "/dav"), &[], "", 200, &["1, 2, 3"]),
        step(("PROPFIND", "/dav"), &[ONE], GNOME_LOOK, 207, &["<D:collection/>"]),
        // Where the place ends: it goes up as long as this is WebDAV, and breaks where that is said and not so.
        step(("OPTIONS", "/"), &[], "", 200, &["1, 2, 3"]),
        step(
            ("PROPFIND", "/"),
            &[ONE],
            GNOME_LOOK,
            207,
            &["<D:href>/</D:href>", "<D:href>/dav/</D:href>"],
        ),
        step(("PROPFIND", "/dav/caf%C3%A9.txt"), &[ZERO], GNOME_LOOK, 404, &[]),
        step(("PUT", "/dav/caf%C3%A9.txt"), &[], "one", 201, &[]),
        step(("MOVE", "/dav/caf%C3%A9.txt"), &[TO, ("Overwrite", "F")], "", 201, &[]),
        step(("PROPFIND", "/dav/"), &[ONE], GNOME_LOOK, 207, &["/dav/c.txt", ">3<"]),
        step(("PUT", "/dav/c.txt"), &[], "two", 204, &[]),
        step(("GET", "/dav/c.txt"), &[], "", 200, &["two"]),
        step(("DELETE", "/dav/c.txt"), &[], "", 204, &[]),
    ];
    replay(&world, "gvfs/1.50.3", &steps).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cyberduck_synchronises_a_folder_with_times() {
    let world = World::plain();
    let all = "<?xml version=\"1.0\" encoding=\"UTF-8\"?><D:propfind xmlns:D=\"DAV:\"><D:allprop/></D:propfind>";
    let own = "<?xml version=\"1.0\" encoding=\"UTF-8\"?><D:propertyupdate xmlns:D=\"DAV:\"><D:set><D:prop>\
        <S:lastmodified xmlns:S=\"SAR:\">Sat, 03 Feb 2001 04:05:06 GMT</S:lastmodified></D:prop></D:set>\
        </D:propertyupdate>";
    let sent = &[
        ("Expect", "100-continue"),
        ("X-OC-MTime", "981173106"),
        ("Content-Type", "text/csv"),
    ];
    let to = &[
        ("Destination", "http://files.example.org/dav/2026/"),
        ("Overwrite", "T"),
    ];
    let steps = [
        step(("HEAD", "/dav/"), &[], "", 200, &[]),
        step(("PROPFIND", "/dav/"), &[ONE], all, 207, &["<D:collection/>"]),
        step(("MKCOL", "/dav/sent/"), &[], "", 201, &[]),
        step(("PUT", "/dav/sent/a.csv"), sent, "1;2;3", 201, &["accepted"]),
        step(("PROPPATCH", "/dav/sent/a.csv"), &[], own, 207, &["HTTP/1.1 200 OK"]),
        step(
            ("PROPFIND", "/dav/sent/"),
            &[ONE],
            all,
            207,
            &["Sat, 03 Feb 2001 04:05:06 GMT", "SAR:", ">5<"],
        ),
        step(("MOVE", "/dav/sent/"), to, "", 201, &[]),
        step(("GET", "/dav/2026/a.csv"), &[], "", 200, &["1;2;3"]),
        step(("DELETE", "/dav/2026/"), &[], "", 204, &[]),
    ];
    replay(&world, "Cyberduck/9.0.0.41777 (Mac OS X/14.6) (aarch64)", &steps).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_is_known_in_the_encoding_of_old_clients_too() {
    let world = World::plain();
    world.change_alice(|alice| alice.password = Some(argosy_auth::hash_password("caf\u{e9}").unwrap()));
    for (bytes, status) in [
        ("alice:caf\u{e9}".as_bytes(), 207),
        (b"alice:caf\xe9", 207),
        (b"alice:caf\xe8", 401),
    ] {
        let proof = format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(bytes));
        let headers = [("Authorization", &*proof), ZERO];
        let answer = world.ask_plainly("PROPFIND", "/dav/", &headers, b"").await;
        assert_eq!(answer.status, status, "{}", bytes.escape_ascii());
    }
}

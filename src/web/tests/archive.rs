//! Several files and folders as one archive, taken apart again by its directory.

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt;

use argosy_model::catalog::fields::pattern::{Scope, Syntax};
use argosy_model::catalog::{Account, Grant, GrantScope, Operation, Operations, Pattern, Restrictions};
use argosy_model::path::VirtualPath;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::fixture::{Answer, TREE, World, basic, unchunked};
use crate::limits::{ARCHIVE_FORM_BYTES_MAX, ARCHIVE_PATHS_MAX, ARCHIVES_MAX};

const ARCHIVE: &str = "/api/files/v1/archive";
const END: &[u8] = b"PK\x05\x06";

fn number(bytes: &[u8], at: usize, length: usize) -> usize {
    let bytes = bytes[at..at + length].iter().rev();
    bytes.fold(0, |number, byte| number << 8 | usize::from(*byte))
}

/// What is in an archive; what stands in blocks is put together, and sums are checked.
fn unpack(zip: &[u8]) -> BTreeMap<String, Vec<u8>> {
    let end = zip.len() - 22;
    assert_eq!(&zip[end..end + 4], END, "no end");
    let (count, mut at) = (number(zip, end + 10, 2), number(zip, end + 16, 4));
    let mut all = BTreeMap::new();
    for _ in 0..count {
        assert_eq!(&zip[at..at + 4], b"PK\x01\x02");
        let [name, extra] = [28, 30].map(|field| number(zip, at + field, 2));
        let [sum, size, local] = [16, 24, 42].map(|field| number(zip, at + field, 4));
        let title = String::from_utf8(zip[at + 46..at + 46 + name].to_vec()).unwrap();
        let mut from = local + 30 + number(zip, local + 26, 2) + number(zip, local + 28, 2);
        let mut content = Vec::new();
        while number(zip, at + 10, 2) == 8 {
            let (last, length) = (zip[from] == 1, number(zip, from + 1, 2));
            content.extend_from_slice(&zip[from + 5..from + 5 + length]);
            from += 5 + length;
            if last {
                break;
            }
        }
        assert_eq!(
            (content.len(), crc32fast::hash(&content) as usize),
            (size, sum),
            "{title}"
        );
        assert!(all.insert(title, content).is_none(), "twice");
        at += 46 + name + extra;
    }
    assert_eq!(at, end, "more than is told");
    all
}

async fn get(world: &World, query: &str) -> Answer {
    world.ask("GET", &format!("{ARCHIVE}?{query}"), &[], b"").await
}

fn names(answer: &Answer) -> Vec<String> {
    assert_eq!(answer.status, 200, "{answer:?}");
    unpack(&answer.body).into_keys().collect()
}

fn write(world: &World, name: &[u8], content: &[u8]) {
    std::fs::write(world.folder.path().join(std::ffi::OsStr::from_bytes(name)), content).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_comes_with_all_that_is_in_it_and_nothing_from_outside() {
    let world = World::plain();
    std::fs::create_dir_all(world.file("a \"b\"/deep/er")).unwrap();
    std::fs::create_dir_all(world.file("a \"b\"/empty")).unwrap();
    let large: Vec<u8> = (0..1_500_000_u32).map(|n| (n * 7 % 251) as u8).collect();
    write(&world, b"a \"b\"/deep/er/large", &large);
    write(&world, b"a \"b\"/none", b"");
    write(&world, b"a \"b\"/..\\..\\evil", b"1");
    write(&world, b"a \"b\"/C:evil", b"2");
    write(&world, b"a \"b\"/C_evil", b"3");
    write(&world, b"a \"b\"/M\xfcller", b"4");
    std::os::unix::fs::symlink("/etc/passwd", world.file("a \"b\"/out")).unwrap();
    std::os::unix::fs::symlink("..", world.file("a \"b\"/round")).unwrap();
    let answer = get(&world, "path=/a+%22b%22").await;
    let said = ["content-type", "content-disposition"].map(|name| answer.header(name).unwrap());
    let name = "attachment; filename=\"a _b_.zip\"; filename*=UTF-8''a%20%22b%22.zip";
    assert_eq!(said, ["application/zip", name]);
    let all = unpack(&answer.body);
    let told: Vec<_> = all.iter().map(|(name, content)| (&name[5..], content.len())).collect();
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
    assert_eq!(told, expected);
    assert!(all["a \"b\"/deep/er/large"] == large && all["a \"b\"/C_evil"] == b"3");
    // Each file by its own event, as if it had been asked for alone.
    let recorded = || (world.recorded("file-downloaded"), world.recorded("folder-listed"));
    for _ in 0..6_000 {
        if recorded() == ((6, 0), (4, 0)) {
            break;
        }
        // A file's end is written down once it is closed.
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    assert_eq!(recorded(), ((6, 0), (4, 0)));
    let head = world.ask("HEAD", &format!("{ARCHIVE}?path=/"), &[], b"").await;
    assert_eq!((head.status, head.body.len()), (200, 0));
    let everything = get(&world, "path=/").await;
    assert!(names(&everything).contains(&"files/a \"b\"/none".to_owned()));
    assert!(!names(&everything).iter().any(|name| name.contains("argosy")));
}

#[tokio::test(flavor = "multi_thread")]
async fn picked_rows_come_as_the_page_sends_them() {
    let world = World::plain();
    std::fs::create_dir_all(world.file("in")).unwrap();
    let mut form = Vec::new();
    for row in 0..500 {
        let name = [format!("{row:03} ").into_bytes(), b"\xff".repeat(200)].concat();
        write(&world, &[b"in/", &*name].concat(), format!("{row}").as_bytes());
        let path = super::super::uri::encode(&[b"/in/", &*name].concat());
        form.push(format!(
            "href={}",
            format!("{TREE}{path}").replace('%', "%25").replace('/', "%2F")
        ));
    }
    let form = form.join("&");
    assert!(form.len() > 300_000, "more than other forms may have");
    let cookie = super::pages::cookie(&world).await;
    let headers = [
        ("Cookie", &*cookie),
        ("Content-Type", "application/x-www-form-urlencoded"),
        ("Sec-Fetch-Site", "same-origin"),
    ];
    let answer = world.ask_plainly("POST", ARCHIVE, &headers, form.as_bytes()).await;
    assert!(answer.header("content-disposition").unwrap().contains("\"in.zip\""));
    let all = unpack(&answer.body);
    assert_eq!(all.len(), 500);
    assert_eq!(all[&format!("007 {}", "_".repeat(200))], b"7");
    let forged = world.ask_plainly("POST", ARCHIVE, &headers[..2], form.as_bytes()).await;
    assert_eq!(forged.status, 403);
    // From two folders, one name twice; and a link that is named itself.
    write(&world, b"f", b"top");
    write(&world, b"in/f", b"in");
    std::os::unix::fs::symlink("in/f", world.file("link")).unwrap();
    let some = get(&world, "path=/f&path=/in/f&path=/f&path=/link").await;
    assert_eq!(names(&some), ["f", "f (2)", "link"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_an_account_may_not_read_is_in_no_archive() {
    let world = World::plain();
    for folder in ["a/open", "a/shut", "a/blind"] {
        std::fs::create_dir_all(world.file(folder)).unwrap();
        write(&world, format!("{folder}/f").as_bytes(), b"x");
    }
    write(&world, b"a/open/f.exe", b"x");
    let grant = |at: &[u8], allow, deny| Grant {
        reach: GrantScope::Below(VirtualPath::parse(at).unwrap()),
        allow,
        deny,
    };
    let (some, none) = (
        Operations::NONE.with(Operation::Read).with(Operation::List),
        Operations::NONE,
    );
    world.change_alice(|alice: &mut Account| {
        alice.home.as_mut().unwrap().grants = Some(vec![
            grant(b"/", some, none),
            grant(b"/a/shut", none, none.with(Operation::Read)),
            grant(b"/a/blind", none, none.with(Operation::List)),
        ]);
        let programs = Pattern::parse(Syntax::Glob, Scope::FileName, "*.exe").unwrap();
        alice.restrictions = Restrictions {
            files_denied: vec![programs],
            ..Restrictions::default()
        }
        .into();
    });
    assert_eq!(
        names(&get(&world, "path=/a").await),
        ["a/", "a/blind/", "a/open/", "a/open/f", "a/shut/"]
    );
    for (path, status) in [
        ("/a/shut/f", 403),
        ("/a/open/f.exe", 403),
        ("/a/blind", 403),
        ("/a/none", 404),
    ] {
        let refused = get(&world, &format!("path=/a/open&path={path}")).await;
        assert_eq!(refused.status, status, "{path}");
        assert!(refused.json()["detail"].as_str().unwrap().contains(path), "{refused:?}");
    }
    let nobody = world.ask_plainly("GET", &format!("{ARCHIVE}?path=/a"), &[], b"").await;
    assert_eq!(nobody.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_of_which_a_file_cannot_be_read_never_looks_whole() {
    let world = World::plain();
    std::fs::create_dir(world.file("d")).unwrap();
    let proof = basic("alice", "secret");
    let request =
        format!("GET {ARCHIVE}?path=/d HTTP/1.1\r\nHost: h\r\nConnection: close\r\nAuthorization: {proof}\r\n\r\n");
    for (what, whole) in [("nothing", true), ("gone", false), ("cut", false), ("disabled", false)] {
        write(&world, b"d/1", &vec![b'x'; 64 << 20]);
        write(&world, b"d/2", b"last");
        let mut stream = world.connect().await;
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut all = vec![0; 100_000];
        stream.read_exact(&mut all).await.unwrap();
        match what {
            "gone" => std::fs::remove_file(world.file("d/2")).unwrap(),
            "cut" => std::fs::File::options()
                .write(true)
                .open(world.file("d/1"))
                .unwrap()
                .set_len(40 << 20)
                .unwrap(),
            "disabled" => world.change_alice(|alice| alice.enabled = false),
            _ => {}
        }
        drop(stream.read_to_end(&mut all).await);
        assert!(all.starts_with(b"HTTP/1.1 200"));
        assert_eq!(all.ends_with(b"\r\n0\r\n\r\n"), whole, "{what}: the end of the answer");
        assert_eq!(
            all[all.len() - 100..].windows(4).any(|four| four == END),
            whole,
            "{what}"
        );
        if whole {
            let cut = all.windows(4).position(|four| four == b"\r\n\r\n").unwrap();
            assert_eq!(unpack(&unchunked(&all[cut + 4..]))["d/2"], b"last");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_for_no_archive_is_told_why() {
    let world = World::plain();
    write(&world, b"big", &vec![0; 16 << 20]);
    std::os::unix::fs::symlink("/etc/passwd", world.file("out")).unwrap();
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
        assert_eq!(get(&world, query).await.status, status, "{query}");
    }
    let many = vec!["path=/big"; ARCHIVE_PATHS_MAX + 1].join("&");
    let long = format!("path=/{}", "a".repeat(ARCHIVE_FORM_BYTES_MAX));
    for form in [many, long] {
        assert_eq!(world.ask("POST", ARCHIVE, &[], form.as_bytes()).await.status, 400);
    }
    assert_eq!(world.ask("PUT", ARCHIVE, &[], b"x").await.status, 405);
    // Those who do not read theirs to the end keep no more than their own places.
    let proof = basic("alice", "secret");
    let request = format!("GET {ARCHIVE}?path=/big HTTP/1.1\r\nHost: h\r\nAuthorization: {proof}\r\n\r\n");
    let mut waiting = Vec::new();
    for _ in 0..ARCHIVES_MAX {
        let mut stream = world.connect().await;
        stream.write_all(request.as_bytes()).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), b'H');
        waiting.push(stream);
    }
    let refused = get(&world, "path=/big").await;
    assert_eq!((refused.status, refused.header("retry-after")), (429, Some("5")));
    drop(waiting.pop());
    while get(&world, "path=/big").await.status != 200 {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn forms_that_do_not_come_to_their_end_are_held_for_as_many_archives_as_there_may_be() {
    let world = World::plain();
    let proof = basic("alice", "secret");
    let request = format!(
        "POST {ARCHIVE} HTTP/1.1\r\nHost: h\r\nAuthorization: {proof}\r\nContent-Length: 100\r\n\r\npath=/none"
    );
    // Several at once would each begin a session.
    assert_eq!(get(&world, "path=/none").await.status, 404);
    let mut waiting = Vec::new();
    let refused = tokio::time::timeout(std::time::Duration::from_secs(60), async {
        // One that came while another was looked at may have been refused: then the next has its place.
        while waiting.len() < ARCHIVES_MAX || get(&world, "path=/none").await.status != 429 {
            let mut stream = world.connect().await;
            stream.write_all(request.as_bytes()).await.unwrap();
            waiting.push(stream);
        }
    });
    assert!(refused.await.is_ok(), "one more was looked at");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_document_tells_every_method_that_is_answered_and_no_other() {
    let world = World::plain();
    let document = world.ask("GET", "/api/files/v1/openapi.json", &[], b"").await.json();
    for (path, told) in document["paths"].as_object().unwrap() {
        let id = "0".repeat(32);
        let target = path.replace("{path}", "none").replace("{id}", &id);
        for method in ["GET", "HEAD", "PUT", "POST", "PATCH", "DELETE"] {
            let answer = world.ask(method, &target, &[("Tus-Resumable", "1.0.0")], b"").await;
            let documented = told.get(method.to_ascii_lowercase()).is_some();
            assert_eq!(answer.status != 405, documented, "{method} {path}: {answer:?}");
        }
    }
}

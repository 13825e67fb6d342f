//! WebDAV as clients speak it, good and bad: properties, trees, destinations, XML.

use std::time::Duration;

use argosy_model::catalog::{Grant, GrantScope, Operation, Operations};
use argosy_model::path::VirtualPath;
use tokio::io::AsyncWriteExt;

use super::fixture::{World, basic};
use super::uploads::staged;

const HOST: &str = "http://files.example.org";

fn at(path: &str) -> String {
    format!("/dav{path}")
}

/// The status, and the body as text.
async fn ask(world: &World, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> (u16, String) {
    let answer = world.ask(method, &at(path), headers, body.as_bytes()).await;
    (answer.status, answer.text())
}

#[tokio::test(flavor = "multi_thread")]
async fn it_says_what_it_is_to_everybody_and_its_files_to_nobody_without_a_proof() {
    let world = World::plain();
    for target in ["/", "/dav", "/dav/", "/dav/none/x", "*"] {
        let answer = world.ask_plainly("OPTIONS", target, &[], b"").await;
        let said = (answer.status, answer.header("dav"), answer.header("ms-author-via"));
        assert_eq!(said, (200, Some("1, 2, 3"), Some("DAV")), "{target}");
    }
    for method in ["PROPFIND", "GET", "PUT", "DELETE", "LOCK"] {
        let refused = world.ask_plainly(method, "/dav/", &[], b"").await;
        assert_eq!(refused.status, 401, "{method}");
        assert!(refused.header("www-authenticate").unwrap().starts_with("Basic"));
    }
    let off = World::new(|service| {
        service.http.webdav = false;
        service.http.file_manager = false;
    });
    assert_eq!(off.ask("PROPFIND", "/dav/", &[], b"").await.status, 404);
    assert_eq!(off.ask("OPTIONS", "/", &[], b"").await.status, 404);
    let (status, _) = ask(&world, "PATCH", "/", &[], "").await;
    assert_eq!(status, 405);
}

#[tokio::test(flavor = "multi_thread")]
async fn files_and_folders_are_made_read_replaced_and_removed() {
    let world = World::plain();
    for (method, path, body, status) in [
        ("MKCOL", "/d", "", 201),
        ("MKCOL", "/d", "", 405),
        ("MKCOL", "/none/d", "", 409),
        ("MKCOL", "/e", "x", 415),
        ("PUT", "/d/f", "one", 201),
        ("PUT", "/d/f", "two", 204),
        ("PUT", "/d/._f", "fork", 201),
        ("PUT", "/d", "x", 405),
        ("PUT", "/d/f/", "x", 405),
        ("PUT", "/none/f", "x", 409),
        ("PUT", "/d/f/g", "x", 409),
        ("GET", "/d/f", "", 200),
        ("GET", "/d/", "", 200),
        ("GET", "/d/none", "", 404),
        ("DELETE", "/", "", 403),
        ("DELETE", "/d/none", "", 404),
        ("DELETE", "/d", "", 204),
        ("DELETE", "/d", "", 404),
        ("GET", "/..%2f..%2fetc/passwd", "", 400),
        ("GET", "/%2e%2e/x", "", 400),
        ("PUT", "/../x", "x", 400),
    ] {
        let (found, text) = ask(&world, method, path, &[], body).await;
        assert_eq!(found, status, "{method} {path}: {text}");
    }
    let dated = [("X-OC-MTime", "981173106")];
    let put = world.ask("PUT", &at("/dated"), &dated, b"x").await;
    assert_eq!((put.status, put.header("x-oc-mtime")), (201, Some("accepted")));
    let (_, text) = ask(&world, "PROPFIND", "/dated", &[("Depth", "0")], "").await;
    assert!(text.contains("Sat, 03 Feb 2001 04:05:06 GMT"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_place_elsewhere_or_in_itself_is_no_destination() {
    let world = World::plain();
    std::fs::create_dir_all(world.file("d/e")).unwrap();
    std::fs::write(world.file("d/e/f"), b"foo").unwrap();
    std::fs::write(world.file("x"), b"other").unwrap();
    std::os::unix::fs::symlink("d", world.file("link")).unwrap();
    for (method, path, to, extra, status) in [
        ("MOVE", "/x", "http://evil.example.org/dav/y", None, 502),
        ("MOVE", "/x", "http://files.example.org.evil.org/dav/y", None, 502),
        ("MOVE", "/x", "http://files.example.org@evil.org/dav/y", None, 502),
        ("MOVE", "/x", "ftp://files.example.org/dav/y", None, 502),
        ("COPY", "/x", "//evil.example.org/dav/y", None, 400),
        ("COPY", "/x", "http://files.example.org/api/files/v1/tree/y", None, 502),
        ("COPY", "/x", "/davy", None, 502),
        ("COPY", "/x", "/dav/../y", None, 400),
        ("COPY", "/x", "/dav/%2e%2e/y", None, 400),
        ("COPY", "/x", "/dav/a%2fb", None, 400),
        ("COPY", "/x", "/dav/a%00b", None, 400),
        ("COPY", "/x", "y", None, 400),
        ("COPY", "/x", "/dav/none/y", None, 409),
        ("COPY", "/x", "/dav/x", None, 403),
        ("COPY", "/d", "/dav/d/e/g", None, 403),
        ("MOVE", "/d/e", "/dav/d", None, 403),
        ("COPY", "/d/e", "/dav/link/e", None, 403),
        ("COPY", "/link/e", "/dav/d", None, 403),
        ("MOVE", "/", "/dav/y", None, 403),
        ("COPY", "/x", "/dav/d/e/f", Some(("Overwrite", "F")), 412),
        ("COPY", "/x", "/dav/d/e/f", Some(("Overwrite", "maybe")), 400),
        ("COPY", "/x", "/dav/d/e/f", Some(("Depth", "1")), 400),
        ("COPY", "/none", "/dav/y", None, 404),
    ] {
        let mut headers = vec![("Destination", to)];
        headers.extend(extra);
        let (found, text) = ask(&world, method, path, &headers, "").await;
        assert_eq!(found, status, "{method} {path} to {to} {extra:?}: {text}");
    }
    assert_eq!(std::fs::read(world.file("d/e/f")).unwrap(), b"foo");
    let whole = format!("{HOST}/dav/c%20%C3%A9/");
    for (method, path, to, depth, status) in [
        ("COPY", "/d", &*whole, "infinity", 201),
        ("COPY", "/d", &*whole, "infinity", 204),
        ("COPY", "/d", "/dav/shallow", "0", 201),
        ("COPY", "/x", "http://FILES.example.org:80/dav/shallow", "infinity", 204),
        ("MOVE", "/d", "/dav/shallow", "infinity", 204),
    ] {
        let (found, text) = ask(&world, method, path, &[("Destination", to), ("Depth", depth)], "").await;
        assert_eq!(found, status, "{method} {path} to {to}: {text}");
    }
    assert_eq!(std::fs::read(world.file("c é/e/f")).unwrap(), b"foo");
    assert_eq!(std::fs::read(world.file("shallow/e/f")).unwrap(), b"foo");
    assert!(!world.file("d").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_to_another_storage_takes_away_nothing_that_it_did_not_copy() {
    let world = World::plain();
    let other = world.other_storage();
    std::fs::create_dir(world.file("d")).unwrap();
    std::fs::write(world.file("d/f"), b"foo").unwrap();
    std::os::unix::fs::symlink("f", world.file("d/link")).unwrap();
    let (status, text) = ask(&world, "MOVE", "/d", &[("Destination", "/dav/other/d")], "").await;
    assert!(status == 207 && text.contains("<D:href>/dav/d/link</D:href>"), "{text}");
    assert_eq!(std::fs::read(other.path().join("d/f")).unwrap(), b"foo");
    assert!(world.file("d/link").is_symlink() && !world.file("d/f").exists());
    std::fs::remove_file(world.file("d/link")).unwrap();
    std::fs::write(world.file("d/g"), b"bar").unwrap();
    for (from, to) in [("/d", "/dav/other/e"), ("/other/e/g", "/dav/g")] {
        let (status, text) = ask(&world, "MOVE", from, &[("Destination", to)], "").await;
        assert_eq!(status, 201, "{from}: {text}");
    }
    assert_eq!(std::fs::read(world.file("g")).unwrap(), b"bar");
    assert!(!world.file("d").exists() && !other.path().join("e/g").exists());
}

/// Names that something has only while one thing takes the place of another.
fn put_aside(world: &World) -> usize {
    let all = std::fs::read_dir(world.folder.path()).unwrap();
    let names = all.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names
        .filter(|name| name.starts_with(".replaced-") || name.starts_with(".copying-"))
        .count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_over_a_folder_comes_to_its_end_though_its_client_leaves() {
    let world = World::plain();
    for folder in ["new", "old"] {
        std::fs::create_dir(world.file(folder)).unwrap();
    }
    std::fs::write(world.file("new/f"), b"new").unwrap();
    for entry in 0..300 {
        std::fs::File::create(world.file(&format!("old/{entry}"))).unwrap();
    }
    let mut client = world.connect().await;
    let request = format!(
        "MOVE /dav/new HTTP/1.1\r\nHost: h\r\nAuthorization: {}\r\nDestination: /dav/old\r\n\r\n",
        basic("alice", "secret")
    );
    client.write_all(request.as_bytes()).await.unwrap();
    let soon = tokio::time::timeout(Duration::from_secs(60), async {
        while world.file("new").exists() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        drop(client);
        while put_aside(&world) > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    soon.await.unwrap();
    assert_eq!(std::fs::read(world.file("old/f")).unwrap(), b"new");
    assert_eq!(std::fs::read_dir(world.file("old")).unwrap().count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn to_replace_what_the_account_may_not_remove_is_refused_and_changes_nothing() {
    let world = World::plain();
    for folder in ["new", "old"] {
        std::fs::create_dir(world.file(folder)).unwrap();
        std::fs::write(world.file(&format!("{folder}/{folder}")), b"x").unwrap();
    }
    world.change_alice(|alice| {
        let allow = Operation::ALL.into_iter().filter(|one| *one != Operation::Delete);
        alice.home.as_mut().unwrap().grants = Some(vec![Grant {
            reach: GrantScope::Below(VirtualPath::root()),
            allow: allow.collect(),
            deny: Operations::NONE,
        }]);
    });
    for method in ["MOVE", "COPY"] {
        let (status, text) = ask(&world, method, "/new", &[("Destination", "/dav/old")], "").await;
        assert_eq!(status, 403, "{method}: {text}");
        assert!(world.file("new/new").exists() && world.file("old/old").exists());
        assert_eq!(put_aside(&world), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_for_which_there_is_no_room_leaves_what_it_was_to_replace() {
    let world = World::plain();
    for folder in ["new", "old"] {
        std::fs::create_dir(world.file(folder)).unwrap();
        std::fs::write(world.file(&format!("{folder}/{folder}")), b"x").unwrap();
    }
    world.fill();
    for from in ["/new", "/new/new"] {
        let (status, text) = ask(&world, "COPY", from, &[("Destination", "/dav/old")], "").await;
        assert_eq!(status, 507, "{from}: {text}");
        assert!(world.file("old/old").exists() && !world.file("old/new").exists());
        assert_eq!(put_aside(&world), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_whose_client_leaves_takes_the_place_of_a_folder_as_a_whole_or_not_at_all() {
    let world = World::plain();
    for folder in ["new", "old"] {
        std::fs::create_dir(world.file(folder)).unwrap();
    }
    std::fs::write(world.file("old/f"), b"old").unwrap();
    for entry in 0..300 {
        std::fs::File::create(world.file(&format!("new/{entry}"))).unwrap();
    }
    let mut client = world.connect().await;
    let request = format!(
        "COPY /dav/new HTTP/1.1\r\nHost: h\r\nAuthorization: {}\r\nDestination: /dav/old\r\n\r\n",
        basic("alice", "secret")
    );
    client.write_all(request.as_bytes()).await.unwrap();
    let soon = tokio::time::timeout(Duration::from_secs(60), async {
        while put_aside(&world) == 0 && staged(&world).is_empty() && world.file("old/f").exists() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        drop(client);
        while put_aside(&world) > 0 || !staged(&world).is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    soon.await.unwrap();
    let there = std::fs::read_dir(world.file("old")).unwrap().count();
    assert!(there == 300 || there == 1 && world.file("old/f").exists(), "{there}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_from_another_storage_whose_client_leaves_takes_the_place_of_a_folder_as_a_whole_or_not_at_all() {
    let world = World::plain();
    let other = world.other_storage();
    let new = other.path().join("new");
    for folder in [&new, &world.file("old")] {
        std::fs::create_dir(folder).unwrap();
    }
    std::fs::write(world.file("old/f"), b"old").unwrap();
    for entry in 0..300 {
        std::fs::File::create(new.join(entry.to_string())).unwrap();
    }
    let mut client = world.connect().await;
    let request = format!(
        "MOVE /dav/other/new HTTP/1.1\r\nHost: h\r\nAuthorization: {}\r\nDestination: /dav/old\r\n\r\n",
        basic("alice", "secret")
    );
    client.write_all(request.as_bytes()).await.unwrap();
    let soon = tokio::time::timeout(Duration::from_secs(60), async {
        while put_aside(&world) == 0 && staged(&world).is_empty() && world.file("old/f").exists() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        drop(client);
        while put_aside(&world) > 0 || !staged(&world).is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    soon.await.unwrap();
    let there = std::fs::read_dir(world.file("old")).unwrap().count();
    let stayed = there == 1 && world.file("old/f").exists() && std::fs::read_dir(new).unwrap().count() == 300;
    assert!(there == 300 || stayed, "{there}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_from_another_storage_takes_the_place_of_whatever_is_there() {
    let world = World::plain();
    let other = world.other_storage();
    std::fs::create_dir(other.path().join("d")).unwrap();
    std::fs::write(other.path().join("d/f"), b"foo").unwrap();
    std::fs::write(other.path().join("g"), b"bar").unwrap();
    std::fs::write(world.file("x"), b"old").unwrap();
    for from in ["/other/d", "/other/g"] {
        let (status, text) = ask(&world, "MOVE", from, &[("Destination", "/dav/x")], "").await;
        assert_eq!(status, 204, "{from}: {text}");
        assert_eq!(put_aside(&world), 0);
        assert!(from == "/other/g" || world.file("x/f").exists());
    }
    assert_eq!(std::fs::read(world.file("x")).unwrap(), b"bar");
    assert!(!other.path().join("d").exists() && !other.path().join("g").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn who_may_not_rename_copies_over_a_folder_all_the_same() {
    let world = World::plain();
    for folder in ["new", "old"] {
        std::fs::create_dir(world.file(folder)).unwrap();
        std::fs::write(world.file(&format!("{folder}/{folder}")), b"x").unwrap();
    }
    world.change_alice(|alice| {
        let allow = Operation::ALL.into_iter().filter(|one| *one != Operation::Rename);
        alice.home.as_mut().unwrap().grants = Some(vec![Grant {
            reach: GrantScope::Below(VirtualPath::root()),
            allow: allow.collect(),
            deny: Operations::NONE,
        }]);
    });
    let (status, text) = ask(&world, "COPY", "/new", &[("Destination", "/dav/old")], "").await;
    assert_eq!(status, 204, "{text}");
    assert!(world.file("old/new").exists() && !world.file("old/old").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn properties_are_told_as_they_are_asked_for() {
    let world = World::plain();
    std::fs::create_dir_all(world.file("d")).unwrap();
    std::fs::write(world.file("d/a&b <é>"), b"12345").unwrap();
    let (status, text) = ask(&world, "PROPFIND", "/d", &[("Depth", "1")], "").await;
    assert_eq!(status, 207);
    for part in [
        "<D:href>/dav/d/</D:href>",
        "<D:href>/dav/d/a%26b%20%3C%C3%A9%3E</D:href>",
        "<D:displayname>a&amp;b &lt;é&gt;</D:displayname>",
        "<D:getcontentlength>5</D:getcontentlength>",
        "<D:resourcetype><D:collection/></D:resourcetype>",
        "<D:supportedlock><D:lockentry>",
        "</D:multistatus>",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("quota"), "{text}");
    let (status, text) = ask(&world, "PROPFIND", "/d", &[], "").await;
    assert!(status == 403 && text.contains("propfind-finite-depth"), "{text}");
    let some = "<propfind xmlns='DAV:'><prop><quota-available-bytes/><getetag/><x xmlns='u'/></prop></propfind>";
    let (_, text) = ask(&world, "PROPFIND", "/d", &[("Depth", "0")], some).await;
    let (there, missing) = text.split_once("200 OK").unwrap();
    assert!(there.contains("<D:quota-available-bytes>"), "{text}");
    assert!(
        missing.contains("<getetag xmlns=\"DAV:\"/><x xmlns=\"u\"/></D:prop><D:status>HTTP/1.1 404"),
        "{text}"
    );
    let names = "<propfind xmlns='DAV:'><propname/></propfind>";
    let (_, text) = ask(&world, "PROPFIND", "/d/", &[("Depth", "0")], names).await;
    assert!(
        text.contains("<resourcetype xmlns=\"DAV:\"/>") && !text.contains("getetag"),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_that_is_told_in_several_pieces_is_told_whole_and_nothing_twice() {
    let world = World::plain();
    for entry in 0..600 {
        std::fs::File::create(world.file(&format!("{entry:03}"))).unwrap();
    }
    for entry in (0..600).step_by(50) {
        let own = format!("<D:set><D:prop><u:a>{entry:03}</u:a></D:prop></D:set>");
        set(&world, &format!("/{entry:03}"), &own).await;
    }
    let twice = "<propfind xmlns='DAV:'><allprop/><include><x xmlns='u'/><x xmlns='u'/></include></propfind>";
    let (_, text) = ask(&world, "PROPFIND", "/", &[("Depth", "1")], twice).await;
    for entry in 0..600 {
        let named = format!("<D:href>/dav/{entry:03}</D:href>");
        assert_eq!(text.matches(&named).count(), 1, "{entry}");
        let (_, told) = text.split_once(&named).unwrap();
        let own = format!("<a xmlns=\"urn:u\">{entry:03}</a>");
        let is_told = told.split("</D:response>").next().unwrap().contains(&own);
        assert_eq!(is_told, entry % 50 == 0, "{entry}");
    }
    assert_eq!(text.matches("<x xmlns=\"u\"/>").count(), 601);
    assert!(text.ends_with("</D:multistatus>\n"));
}

/// As one client sets a property and another reads it.
async fn set(world: &World, path: &str, inner: &str) -> (u16, String) {
    let body = format!(
        "<D:propertyupdate xmlns:D='DAV:' xmlns:u='urn:u' xmlns:w='urn:schemas-microsoft-com:'>{inner}\
         </D:propertyupdate>"
    );
    ask(world, "PROPPATCH", path, &[], &body).await
}

#[tokio::test(flavor = "multi_thread")]
async fn what_clients_set_stays_with_the_file_wherever_it_goes() {
    let world = World::plain();
    ask(&world, "MKCOL", "/d", &[], "").await;
    ask(&world, "PUT", "/d/f", &[], "one").await;
    let value = "<u:a xml:lang='en'>x &amp; <b xmlns=''/></u:a>";
    for path in ["/d/f", "/d"] {
        let (status, text) = set(&world, path, &format!("<D:set><D:prop>{value}</D:prop></D:set>")).await;
        assert!(status == 207 && text.contains("200 OK"), "{text}");
    }
    let kept = "<a xmlns=\"urn:u\" xml:lang=\"en\">x &amp; <b xmlns=\"\"/></a>";
    let shows = async |path: &str| {
        let (_, text) = ask(&world, "PROPFIND", path, &[("Depth", "0")], "").await;
        text.contains(kept)
    };
    ask(&world, "PUT", "/d/f", &[], "two").await;
    assert!(shows("/d/f").await, "a PUT has lost it");
    ask(&world, "MOVE", "/d", &[("Destination", "/dav/e")], "").await;
    assert!(shows("/e").await && shows("/e/f").await, "a MOVE has lost it");
    ask(&world, "COPY", "/e", &[("Destination", "/dav/c")], "").await;
    assert!(shows("/c").await && shows("/c/f").await, "a COPY has lost it");
    ask(&world, "PUT", "/plain", &[], "plain").await;
    ask(&world, "COPY", "/plain", &[("Destination", "/dav/c/f")], "").await;
    assert!(
        !shows("/c/f").await,
        "a COPY keeps the properties of what it has replaced"
    );
    let (_, listed) = ask(&world, "PROPFIND", "/e", &[("Depth", "1")], "").await;
    assert_eq!(listed.matches(kept).count(), 2, "{listed}");
    let (_, text) = set(&world, "/e/f", "<D:remove><D:prop><u:a/></D:prop></D:remove>").await;
    assert!(text.contains("200 OK") && !shows("/e/f").await, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_properties_of_a_request_are_set_or_none() {
    let world = World::plain();
    ask(&world, "PUT", "/f", &[], "one").await;
    let two = "<D:set><D:prop><u:a>1</u:a><D:getetag>x</D:getetag></D:prop></D:set>";
    let (_, text) = set(&world, "/f", two).await;
    assert!(
        text.contains("<a xmlns=\"urn:u\"/></D:prop><D:status>HTTP/1.1 424")
            && text.contains("403 Forbidden")
            && text.contains("cannot-modify-protected-property"),
        "{text}"
    );
    let (_, text) = ask(&world, "PROPFIND", "/f", &[("Depth", "0")], "").await;
    assert!(!text.contains("urn:u"), "{text}");
    let windows = "<D:set><D:prop><w:Win32LastModifiedTime>Sat, 03 Feb 2001 04:05:06 GMT</w:Win32LastModifiedTime>\
                   <w:Win32FileAttributes>00000020</w:Win32FileAttributes></D:prop></D:set>";
    let (_, text) = set(&world, "/f", windows).await;
    assert!(text.contains("200 OK") && !text.contains("424"), "{text}");
    let (_, text) = ask(&world, "PROPFIND", "/f", &[("Depth", "0")], "").await;
    assert!(
        text.contains("<D:getlastmodified>Sat, 03 Feb 2001 04:05:06 GMT") && text.contains(">00000020<"),
        "{text}"
    );
    let long = format!("<D:set><D:prop><u:a>{}</u:a></D:prop></D:set>", "x".repeat(20_000));
    let (_, text) = set(&world, "/f", &long).await;
    assert!(text.contains("507 Insufficient"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn xml_that_is_deep_long_or_of_more_than_itself_is_refused() {
    let world = World::plain();
    let deep = "<a>".repeat(20_000);
    let long = format!("<a>{}</a>", "x".repeat(70_000));
    let entity =
        "<!DOCTYPE a [<!ENTITY e SYSTEM 'file:///etc/passwd'>]><propfind xmlns='DAV:'><prop>&e;</prop></propfind>";
    let many = format!("<propfind xmlns='DAV:'><prop>{}</prop></propfind>", "<a/>".repeat(300));
    for (method, body, status) in [
        ("PROPFIND", &*deep, 400),
        ("PROPFIND", &*long, 413),
        ("PROPFIND", entity, 400),
        ("PROPFIND", "<propfind xmlns='DAV:'/>", 400),
        ("PROPFIND", "<a/>", 400),
        ("PROPFIND", &*many, 400),
        ("PROPPATCH", "", 400),
        ("PROPPATCH", "<propertyupdate xmlns='DAV:'/>", 400),
        ("PROPPATCH", entity, 400),
        ("LOCK", &*deep, 400),
        ("LOCK", "<lockinfo xmlns='DAV:'/>", 400),
    ] {
        let (found, text) = ask(&world, method, "/", &[("Depth", "0")], body).await;
        assert_eq!(found, status, "{method} {body:.50}: {text}");
    }
    let half = format!(
        "PROPFIND /dav/ HTTP/1.1\r\nHost: h\r\nAuthorization: {}\r\nContent-Length: 99999999\r\n\r\n<a>",
        basic("alice", "secret")
    );
    assert!(world.raw(half.as_bytes()).await.starts_with("HTTP/1.1 413"));
}

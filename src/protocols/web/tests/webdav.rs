//! Tests of valid and invalid WebDAV requests: properties, trees, destinations and XML.

use std::time::Duration;

use argosy_model::catalog::{Grant, GrantScope, Operation, Operations};
use argosy_model::path::VirtualPath;
use tokio::io::AsyncWriteExt;

use super::fixture::{Fixture, basic_auth};
use super::uploads::staged_files;

const HOST: &str = "http://files.example.org";

fn dav_url(path: &str) -> String {
    format!("/dav{path}")
}

/// Sends a WebDAV request as alice and returns the status and body text.
async fn dav_request(
    fixture: &Fixture,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> (u16, String) {
    let response = fixture.request(method, &dav_url(path), headers, body.as_bytes()).await;
    (response.status, response.text())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_options_is_allowed_without_credentials() {
    let fixture = Fixture::new();
    for target in ["/", "/dav", "/dav/", "/dav/none/x", "*"] {
        let response = fixture.bare_request("OPTIONS", target, &[], b"").await;
        let actual = (
            response.status,
            response.header("dav"),
            response.header("ms-author-via"),
        );
        assert_eq!(actual, (200, Some("1, 2, 3"), Some("DAV")), "{target}");
    }
    for method in ["PROPFIND", "GET", "PUT", "DELETE", "LOCK"] {
        let rejected = fixture.bare_request(method, "/dav/", &[], b"").await;
        assert_eq!(rejected.status, 401, "{method}");
        assert!(rejected.header("www-authenticate").unwrap().starts_with("Basic"));
    }
    let disabled = Fixture::with_service(|service| {
        service.http.webdav = false;
        service.http.web_client = false;
    });
    assert_eq!(disabled.request("PROPFIND", "/dav/", &[], b"").await.status, 404);
    assert_eq!(disabled.request("OPTIONS", "/", &[], b"").await.status, 404);
    let (status, _) = dav_request(&fixture, "PATCH", "/", &[], "").await;
    assert_eq!(status, 405);
}

#[tokio::test(flavor = "multi_thread")]
async fn creates_reads_replaces_and_removes_files_and_folders() {
    let fixture = Fixture::new();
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
        let (actual, text) = dav_request(&fixture, method, path, &[], body).await;
        assert_eq!(actual, status, "{method} {path}: {text}");
    }
    let mtime_header = [("X-OC-MTime", "981173106")];
    let put = fixture.request("PUT", &dav_url("/dated"), &mtime_header, b"x").await;
    assert_eq!((put.status, put.header("x-oc-mtime")), (201, Some("accepted")));
    let (_, text) = dav_request(&fixture, "PROPFIND", "/dated", &[("Depth", "0")], "").await;
    assert!(text.contains("Sat, 03 Feb 2001 04:05:06 GMT"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn validates_copy_and_move_destinations() {
    let fixture = Fixture::new();
    std::fs::create_dir_all(fixture.file("d/e")).unwrap();
    std::fs::write(fixture.file("d/e/f"), b"foo").unwrap();
    std::fs::write(fixture.file("x"), b"other").unwrap();
    std::os::unix::fs::symlink("d", fixture.file("link")).unwrap();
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
        let (actual, text) = dav_request(&fixture, method, path, &headers, "").await;
        assert_eq!(actual, status, "{method} {path} to {to} {extra:?}: {text}");
    }
    assert_eq!(std::fs::read(fixture.file("d/e/f")).unwrap(), b"foo");
    let absolute_url = format!("{HOST}/dav/c%20%C3%A9/");
    for (method, path, to, depth, status) in [
        ("COPY", "/d", &*absolute_url, "infinity", 201),
        ("COPY", "/d", &*absolute_url, "infinity", 204),
        ("COPY", "/d", "/dav/shallow", "0", 201),
        ("COPY", "/x", "http://FILES.example.org:80/dav/shallow", "infinity", 204),
        ("MOVE", "/d", "/dav/shallow", "infinity", 204),
    ] {
        let (actual, text) = dav_request(&fixture, method, path, &[("Destination", to), ("Depth", depth)], "").await;
        assert_eq!(actual, status, "{method} {path} to {to}: {text}");
    }
    assert_eq!(std::fs::read(fixture.file("c é/e/f")).unwrap(), b"foo");
    assert_eq!(std::fs::read(fixture.file("shallow/e/f")).unwrap(), b"foo");
    assert!(!fixture.file("d").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn cross_storage_move_removes_only_what_it_copied() {
    let fixture = Fixture::new();
    let other = fixture.mount_other_storage();
    std::fs::create_dir(fixture.file("d")).unwrap();
    std::fs::write(fixture.file("d/f"), b"foo").unwrap();
    std::os::unix::fs::symlink("f", fixture.file("d/link")).unwrap();
    let (status, text) = dav_request(&fixture, "MOVE", "/d", &[("Destination", "/dav/other/d")], "").await;
    assert!(status == 207 && text.contains("<D:href>/dav/d/link</D:href>"), "{text}");
    assert_eq!(std::fs::read(other.path().join("d/f")).unwrap(), b"foo");
    assert!(fixture.file("d/link").is_symlink() && !fixture.file("d/f").exists());
    std::fs::remove_file(fixture.file("d/link")).unwrap();
    std::fs::write(fixture.file("d/g"), b"bar").unwrap();
    for (from, to) in [("/d", "/dav/other/e"), ("/other/e/g", "/dav/g")] {
        let (status, text) = dav_request(&fixture, "MOVE", from, &[("Destination", to)], "").await;
        assert_eq!(status, 201, "{from}: {text}");
    }
    assert_eq!(std::fs::read(fixture.file("g")).unwrap(), b"bar");
    assert!(!fixture.file("d").exists() && !other.path().join("e/g").exists());
}

/// Counts the temporary entries that exist only while a destination is being replaced.
fn count_temporary_entries(fixture: &Fixture) -> usize {
    let entries = std::fs::read_dir(fixture.folder.path()).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names
        .filter(|name| name.starts_with(".replaced-") || name.starts_with(".copying-"))
        .count()
}

#[tokio::test(flavor = "multi_thread")]
async fn move_over_folder_completes_after_client_disconnects() {
    let fixture = Fixture::new();
    for folder in ["new", "old"] {
        std::fs::create_dir(fixture.file(folder)).unwrap();
    }
    std::fs::write(fixture.file("new/f"), b"new").unwrap();
    for entry in 0..300 {
        std::fs::File::create(fixture.file(&format!("old/{entry}"))).unwrap();
    }
    let mut client = fixture.connect().await;
    let request = format!(
        "MOVE /dav/new HTTP/1.1\r\nHost: h\r\nAuthorization: {}\r\nDestination: /dav/old\r\n\r\n",
        basic_auth("alice", "secret")
    );
    client.write_all(request.as_bytes()).await.unwrap();
    let settled = tokio::time::timeout(Duration::from_secs(60), async {
        while fixture.file("new").exists() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        drop(client);
        while count_temporary_entries(&fixture) > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    settled.await.unwrap();
    assert_eq!(std::fs::read(fixture.file("old/f")).unwrap(), b"new");
    assert_eq!(std::fs::read_dir(fixture.file("old")).unwrap().count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn overwrite_requires_delete_permission() {
    let fixture = Fixture::new();
    for folder in ["new", "old"] {
        std::fs::create_dir(fixture.file(folder)).unwrap();
        std::fs::write(fixture.file(&format!("{folder}/{folder}")), b"x").unwrap();
    }
    fixture.change_alice(|alice| {
        let allow = Operation::ALL
            .into_iter()
            .filter(|operation| *operation != Operation::Delete);
        alice.home.as_mut().unwrap().grants = vec![Grant {
            scope: GrantScope::Below(VirtualPath::root()),
            allow: allow.collect(),
            deny: Operations::NONE,
        }];
    });
    for method in ["MOVE", "COPY"] {
        let (status, text) = dav_request(&fixture, method, "/new", &[("Destination", "/dav/old")], "").await;
        assert_eq!(status, 403, "{method}: {text}");
        assert!(fixture.file("new/new").exists() && fixture.file("old/old").exists());
        assert_eq!(count_temporary_entries(&fixture), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_to_full_storage_preserves_destination() {
    let fixture = Fixture::new();
    for folder in ["new", "old"] {
        std::fs::create_dir(fixture.file(folder)).unwrap();
        std::fs::write(fixture.file(&format!("{folder}/{folder}")), b"x").unwrap();
    }
    fixture.fill_storage();
    for from in ["/new", "/new/new"] {
        let (status, text) = dav_request(&fixture, "COPY", from, &[("Destination", "/dav/old")], "").await;
        assert_eq!(status, 507, "{from}: {text}");
        assert!(fixture.file("old/old").exists() && !fixture.file("old/new").exists());
        assert_eq!(count_temporary_entries(&fixture), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_over_folder_is_atomic_when_client_disconnects() {
    let fixture = Fixture::new();
    for folder in ["new", "old"] {
        std::fs::create_dir(fixture.file(folder)).unwrap();
    }
    std::fs::write(fixture.file("old/f"), b"old").unwrap();
    for entry in 0..300 {
        std::fs::File::create(fixture.file(&format!("new/{entry}"))).unwrap();
    }
    let mut client = fixture.connect().await;
    let request = format!(
        "COPY /dav/new HTTP/1.1\r\nHost: h\r\nAuthorization: {}\r\nDestination: /dav/old\r\n\r\n",
        basic_auth("alice", "secret")
    );
    client.write_all(request.as_bytes()).await.unwrap();
    let settled = tokio::time::timeout(Duration::from_secs(60), async {
        while count_temporary_entries(&fixture) == 0
            && staged_files(&fixture).is_empty()
            && fixture.file("old/f").exists()
        {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        drop(client);
        while count_temporary_entries(&fixture) > 0 || !staged_files(&fixture).is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    settled.await.unwrap();
    let entry_count = std::fs::read_dir(fixture.file("old")).unwrap().count();
    assert!(
        entry_count == 300 || entry_count == 1 && fixture.file("old/f").exists(),
        "{entry_count}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn cross_storage_move_is_atomic_when_client_disconnects() {
    let fixture = Fixture::new();
    let other = fixture.mount_other_storage();
    let new = other.path().join("new");
    for folder in [&new, &fixture.file("old")] {
        std::fs::create_dir(folder).unwrap();
    }
    std::fs::write(fixture.file("old/f"), b"old").unwrap();
    for entry in 0..300 {
        std::fs::File::create(new.join(entry.to_string())).unwrap();
    }
    let mut client = fixture.connect().await;
    let request = format!(
        "MOVE /dav/other/new HTTP/1.1\r\nHost: h\r\nAuthorization: {}\r\nDestination: /dav/old\r\n\r\n",
        basic_auth("alice", "secret")
    );
    client.write_all(request.as_bytes()).await.unwrap();
    let settled = tokio::time::timeout(Duration::from_secs(60), async {
        while count_temporary_entries(&fixture) == 0
            && staged_files(&fixture).is_empty()
            && fixture.file("old/f").exists()
        {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        drop(client);
        while count_temporary_entries(&fixture) > 0 || !staged_files(&fixture).is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    settled.await.unwrap();
    let entry_count = std::fs::read_dir(fixture.file("old")).unwrap().count();
    let unchanged =
        entry_count == 1 && fixture.file("old/f").exists() && std::fs::read_dir(new).unwrap().count() == 300;
    assert!(entry_count == 300 || unchanged, "{entry_count}");
}

#[tokio::test(flavor = "multi_thread")]
async fn cross_storage_move_replaces_file_or_folder() {
    let fixture = Fixture::new();
    let other = fixture.mount_other_storage();
    std::fs::create_dir(other.path().join("d")).unwrap();
    std::fs::write(other.path().join("d/f"), b"foo").unwrap();
    std::fs::write(other.path().join("g"), b"bar").unwrap();
    std::fs::write(fixture.file("x"), b"old").unwrap();
    for from in ["/other/d", "/other/g"] {
        let (status, text) = dav_request(&fixture, "MOVE", from, &[("Destination", "/dav/x")], "").await;
        assert_eq!(status, 204, "{from}: {text}");
        assert_eq!(count_temporary_entries(&fixture), 0);
        assert!(from == "/other/g" || fixture.file("x/f").exists());
    }
    assert_eq!(std::fs::read(fixture.file("x")).unwrap(), b"bar");
    assert!(!other.path().join("d").exists() && !other.path().join("g").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_over_folder_needs_no_rename_permission() {
    let fixture = Fixture::new();
    for folder in ["new", "old"] {
        std::fs::create_dir(fixture.file(folder)).unwrap();
        std::fs::write(fixture.file(&format!("{folder}/{folder}")), b"x").unwrap();
    }
    fixture.change_alice(|alice| {
        let allow = Operation::ALL
            .into_iter()
            .filter(|operation| *operation != Operation::Rename);
        alice.home.as_mut().unwrap().grants = vec![Grant {
            scope: GrantScope::Below(VirtualPath::root()),
            allow: allow.collect(),
            deny: Operations::NONE,
        }];
    });
    let (status, text) = dav_request(&fixture, "COPY", "/new", &[("Destination", "/dav/old")], "").await;
    assert_eq!(status, 204, "{text}");
    assert!(fixture.file("old/new").exists() && !fixture.file("old/old").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn propfind_returns_requested_properties() {
    let fixture = Fixture::new();
    std::fs::create_dir_all(fixture.file("d")).unwrap();
    std::fs::write(fixture.file("d/a&b <é>"), b"12345").unwrap();
    let (status, text) = dav_request(&fixture, "PROPFIND", "/d", &[("Depth", "1")], "").await;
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
    let (status, text) = dav_request(&fixture, "PROPFIND", "/d", &[], "").await;
    assert!(status == 403 && text.contains("propfind-finite-depth"), "{text}");
    let named_properties =
        "<propfind xmlns='DAV:'><prop><quota-available-bytes/><getetag/><x xmlns='u'/></prop></propfind>";
    let (_, text) = dav_request(&fixture, "PROPFIND", "/d", &[("Depth", "0")], named_properties).await;
    let (present, missing) = text.split_once("200 OK").unwrap();
    assert!(present.contains("<D:quota-available-bytes>"), "{text}");
    assert!(
        missing.contains("<getetag xmlns=\"DAV:\"/><x xmlns=\"u\"/></D:prop><D:status>HTTP/1.1 404"),
        "{text}"
    );
    let propname = "<propfind xmlns='DAV:'><propname/></propfind>";
    let (_, text) = dav_request(&fixture, "PROPFIND", "/d/", &[("Depth", "0")], propname).await;
    assert!(
        text.contains("<resourcetype xmlns=\"DAV:\"/>") && !text.contains("getetag"),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn chunked_propfind_lists_each_entry_once() {
    let fixture = Fixture::new();
    for entry in 0..600 {
        std::fs::File::create(fixture.file(&format!("{entry:03}"))).unwrap();
    }
    for entry in (0..600).step_by(50) {
        let property = format!("<D:set><D:prop><u:a>{entry:03}</u:a></D:prop></D:set>");
        proppatch(&fixture, &format!("/{entry:03}"), &property).await;
    }
    let duplicate_include =
        "<propfind xmlns='DAV:'><allprop/><include><x xmlns='u'/><x xmlns='u'/></include></propfind>";
    let (_, text) = dav_request(&fixture, "PROPFIND", "/", &[("Depth", "1")], duplicate_include).await;
    for entry in 0..600 {
        let href = format!("<D:href>/dav/{entry:03}</D:href>");
        assert_eq!(text.matches(&href).count(), 1, "{entry}");
        let (_, after_href) = text.split_once(&href).unwrap();
        let property = format!("<a xmlns=\"urn:u\">{entry:03}</a>");
        let has_property = after_href.split("</D:response>").next().unwrap().contains(&property);
        assert_eq!(has_property, entry % 50 == 0, "{entry}");
    }
    assert_eq!(text.matches("<x xmlns=\"u\"/>").count(), 601);
    assert!(text.ends_with("</D:multistatus>\n"));
}

/// Sends a PROPPATCH with `inner` as the content of its `propertyupdate` element.
async fn proppatch(fixture: &Fixture, path: &str, inner: &str) -> (u16, String) {
    let body = format!(
        "<D:propertyupdate xmlns:D='DAV:' xmlns:u='urn:u' xmlns:w='urn:schemas-microsoft-com:'>{inner}\
         </D:propertyupdate>"
    );
    dav_request(fixture, "PROPPATCH", path, &[], &body).await
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_properties_survive_put_move_and_copy() {
    let fixture = Fixture::new();
    dav_request(&fixture, "MKCOL", "/d", &[], "").await;
    dav_request(&fixture, "PUT", "/d/f", &[], "one").await;
    let value = "<u:a xml:lang='en'>x &amp; <b xmlns=''/></u:a>";
    for path in ["/d/f", "/d"] {
        let (status, text) = proppatch(&fixture, path, &format!("<D:set><D:prop>{value}</D:prop></D:set>")).await;
        assert!(status == 207 && text.contains("200 OK"), "{text}");
    }
    let stored = "<a xmlns=\"urn:u\" xml:lang=\"en\">x &amp; <b xmlns=\"\"/></a>";
    let has_property = async |path: &str| {
        let (_, text) = dav_request(&fixture, "PROPFIND", path, &[("Depth", "0")], "").await;
        text.contains(stored)
    };
    dav_request(&fixture, "PUT", "/d/f", &[], "two").await;
    assert!(has_property("/d/f").await, "PUT lost the property");
    dav_request(&fixture, "MOVE", "/d", &[("Destination", "/dav/e")], "").await;
    assert!(
        has_property("/e").await && has_property("/e/f").await,
        "MOVE lost the property"
    );
    dav_request(&fixture, "COPY", "/e", &[("Destination", "/dav/c")], "").await;
    assert!(
        has_property("/c").await && has_property("/c/f").await,
        "COPY lost the property"
    );
    dav_request(&fixture, "PUT", "/plain", &[], "plain").await;
    dav_request(&fixture, "COPY", "/plain", &[("Destination", "/dav/c/f")], "").await;
    assert!(
        !has_property("/c/f").await,
        "COPY kept the properties of the file that it replaced"
    );
    let (_, listed) = dav_request(&fixture, "PROPFIND", "/e", &[("Depth", "1")], "").await;
    assert_eq!(listed.matches(stored).count(), 2, "{listed}");
    let (_, text) = proppatch(&fixture, "/e/f", "<D:remove><D:prop><u:a/></D:prop></D:remove>").await;
    assert!(text.contains("200 OK") && !has_property("/e/f").await, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn proppatch_is_atomic() {
    let fixture = Fixture::new();
    dav_request(&fixture, "PUT", "/f", &[], "one").await;
    let with_protected = "<D:set><D:prop><u:a>1</u:a><D:getetag>x</D:getetag></D:prop></D:set>";
    let (_, text) = proppatch(&fixture, "/f", with_protected).await;
    assert!(
        text.contains("<a xmlns=\"urn:u\"/></D:prop><D:status>HTTP/1.1 424")
            && text.contains("403 Forbidden")
            && text.contains("cannot-modify-protected-property"),
        "{text}"
    );
    let (_, text) = dav_request(&fixture, "PROPFIND", "/f", &[("Depth", "0")], "").await;
    assert!(!text.contains("urn:u"), "{text}");
    let windows = "<D:set><D:prop><w:Win32LastModifiedTime>Sat, 03 Feb 2001 04:05:06 GMT</w:Win32LastModifiedTime>\
                   <w:Win32FileAttributes>00000020</w:Win32FileAttributes></D:prop></D:set>";
    let (_, text) = proppatch(&fixture, "/f", windows).await;
    assert!(text.contains("200 OK") && !text.contains("424"), "{text}");
    let (_, text) = dav_request(&fixture, "PROPFIND", "/f", &[("Depth", "0")], "").await;
    assert!(
        text.contains("<D:getlastmodified>Sat, 03 Feb 2001 04:05:06 GMT") && text.contains(">00000020<"),
        "{text}"
    );
    let long = format!("<D:set><D:prop><u:a>{}</u:a></D:prop></D:set>", "x".repeat(20_000));
    let (_, text) = proppatch(&fixture, "/f", &long).await;
    assert!(text.contains("507 Insufficient"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_deep_oversized_and_external_entity_xml() {
    let fixture = Fixture::new();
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
        let (actual, text) = dav_request(&fixture, method, "/", &[("Depth", "0")], body).await;
        assert_eq!(actual, status, "{method} {body:.50}: {text}");
    }
    let incomplete = format!(
        "PROPFIND /dav/ HTTP/1.1\r\nHost: h\r\nAuthorization: {}\r\nContent-Length: 99999999\r\n\r\n<a>",
        basic_auth("alice", "secret")
    );
    assert!(
        fixture
            .send_raw(incomplete.as_bytes())
            .await
            .starts_with("HTTP/1.1 413")
    );
}

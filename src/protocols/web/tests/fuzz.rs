//! Fuzz targets for HTTP requests and for the XML of WebDAV.

use argosy_model::path::VirtualPath;
use argosy_model::units::ByteSize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::fixture::{Fixture, basic_auth};
use crate::dav::xml;

/// A property is stored and returned to other clients, so it must be written as it was read.
#[test]
fn fuzz_webdav_xml() {
    argosy_fuzz::run("webdav_xml", |input| {
        let Ok(element) = xml::parse(input) else { return };
        let mut written = String::new();
        element.write(&mut written);
        match xml::parse(written.as_bytes()) {
            Ok(again) => assert_eq!(again, element),
            Err(error) => panic!("{error:?}: {written}"),
        }
    });
}

/// Each part of the input is a method with a target, header lines, an empty line and a body. None causes an internal error.
#[test]
fn fuzz_http() {
    let runtime = argosy_fuzz::runtime();
    let fixture = runtime.block_on(async { Fixture::new() });
    fixture.disable_throttle();
    fixture.change_alice(|account| account.restrictions.max_upload_size = Some(ByteSize(1 << 20)));
    let authorization = basic_auth("alice", "secret");
    let mut round = 0;
    argosy_fuzz::run("http", |input| {
        // Locks outlive an input, so each gets its own home folder.
        round += 1;
        argosy_fuzz::empty_folder(fixture.folder.path());
        let home = fixture.folder.path().join(round.to_string());
        std::fs::create_dir_all(home.join("d")).unwrap();
        std::fs::write(home.join("a"), "first line\n").unwrap();
        std::fs::write(home.join("d/b"), [7; 5000]).unwrap();
        let folder = VirtualPath::resolve(&VirtualPath::root(), round.to_string().as_bytes()).unwrap();
        fixture.change_alice(|account| account.home.as_mut().unwrap().folder = folder);
        for part in argosy_fuzz::parts(input).into_iter().take(8) {
            let end = part.windows(2).position(|window| window == b"\n\n");
            let (head, body) = end.map_or((part, &[][..]), |end| (&part[..end], &part[end + 2..]));
            let mut lines = head.split(|byte| *byte == b'\n');
            let fixed = format!(
                " HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nAuthorization: {authorization}\r\nContent-Length: {}",
                body.len()
            );
            let mut request = vec![lines.next().unwrap(), fixed.as_bytes()];
            request.extend(lines.flat_map(|line| [b"\r\n", line]));
            request.extend([b"\r\n\r\n", body]);
            let response = runtime.block_on(async {
                let mut stream = fixture.connect().await;
                let mut response = Vec::new();
                let _ = stream.write_all(&request.concat()).await;
                let _ = stream.read_to_end(&mut response).await;
                response
            });
            assert!(!response.starts_with(b"HTTP/1.1 500"), "{}", response.escape_ascii());
        }
    });
}

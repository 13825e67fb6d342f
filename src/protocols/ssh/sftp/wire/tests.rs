use bytes::BufMut;
use proptest::collection::vec;
use proptest::prelude::*;

use super::{put_attributes, put_string, *};
use crate::sftp::limits::MAX_IDS;

/// Builds a client packet without its length field.
fn packet(kind: u8, id: u32, fields: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut packet = BytesMut::new();
    packet.put_u8(kind);
    packet.put_u32(id);
    fields(&mut packet);
    packet.freeze()
}

#[track_caller]
fn check(kind: u8, fields: impl FnOnce(&mut BytesMut), expected: Request) {
    let packet = packet(kind, 7, fields);
    let parsed = parse(packet.clone());
    assert_eq!(
        parsed,
        Packet::Request {
            id: 7,
            request: expected
        }
    );
    for len in 5..packet.len() {
        let parsed = parse(packet.slice(..len));
        assert_eq!(parsed, Packet::Malformed { id: 7 }, "truncated to {len} bytes");
    }
}

fn bytes(text: &'static [u8]) -> Bytes {
    Bytes::from_static(text)
}

#[test]
fn parses_requests_and_rejects_truncated_ones() {
    let string = |text: &'static [u8]| move |out: &mut BytesMut| put_string(out, text);
    let path = bytes(b"/a\xff");
    let handle = bytes(b"h");
    let all_attributes = WireAttributes {
        size: Some(1 << 40),
        owner: Some((1, 2)),
        permissions: Some(0o644),
        times: Some((3, 4)),
    };
    let sent = all_attributes.clone();
    check(
        3,
        move |out| {
            put_string(out, b"/a\xff");
            out.put_u32(0x1a);
            put_attributes(out, &sent);
        },
        Request::Open {
            path: path.clone(),
            flags: 0x1a,
            attributes: all_attributes,
        },
    );
    check(4, string(b"h"), Request::Close { handle: handle.clone() });
    check(
        5,
        |out| {
            put_string(out, b"h");
            out.put_u64(u64::MAX);
            out.put_u32(9);
        },
        Request::Read {
            handle: handle.clone(),
            offset: u64::MAX,
            length: 9,
        },
    );
    check(
        6,
        |out| {
            put_string(out, b"h");
            out.put_u64(5);
            put_string(out, b"abc");
        },
        Request::Write {
            handle: handle.clone(),
            offset: 5,
            chunk: bytes(b"abc"),
        },
    );
    check(7, string(b"/a\xff"), Request::Lstat { path: path.clone() });
    check(8, string(b"h"), Request::Fstat { handle: handle.clone() });
    check(11, string(b"/a\xff"), Request::Opendir { path: path.clone() });
    check(12, string(b"h"), Request::Readdir { handle: handle.clone() });
    check(13, string(b"/a\xff"), Request::Remove { path: path.clone() });
    check(15, string(b"/a\xff"), Request::Rmdir { path: path.clone() });
    check(16, string(b""), Request::Realpath { path: Bytes::new() });
    check(17, string(b"/a\xff"), Request::Stat { path: path.clone() });
    check(19, string(b"/a\xff"), Request::Readlink { path: path.clone() });
    let two_paths = |out: &mut BytesMut| {
        put_string(out, b"/a\xff");
        put_string(out, b"b");
    };
    check(
        18,
        two_paths,
        Request::Rename {
            from: path.clone(),
            to: bytes(b"b"),
        },
    );
    check(
        20,
        two_paths,
        Request::Symlink {
            target: path.clone(),
            link: bytes(b"b"),
        },
    );
    let no_attributes = WireAttributes::default;
    let without_attributes = |text: &'static [u8]| {
        move |out: &mut BytesMut| {
            put_string(out, text);
            out.put_u32(0);
        }
    };
    check(
        9,
        without_attributes(b"/a\xff"),
        Request::Setstat {
            path: path.clone(),
            attributes: no_attributes(),
        },
    );
    check(
        10,
        without_attributes(b"h"),
        Request::Fsetstat {
            handle: handle.clone(),
            attributes: no_attributes(),
        },
    );
    check(
        14,
        without_attributes(b"/a\xff"),
        Request::Mkdir {
            path: path.clone(),
            attributes: no_attributes(),
        },
    );
    for (name, expected) in [
        (
            &b"posix-rename@openssh.com"[..],
            Request::PosixRename {
                from: path.clone(),
                to: bytes(b"b"),
            },
        ),
        (
            b"hardlink@openssh.com",
            Request::Hardlink {
                existing: path.clone(),
                link: bytes(b"b"),
            },
        ),
        (b"fsync@openssh.com", Request::Fsync { handle: path.clone() }),
        (b"statvfs@openssh.com", Request::Statvfs { path: path.clone() }),
        (b"fstatvfs@openssh.com", Request::Fstatvfs { handle: path.clone() }),
        (b"limits@openssh.com", Request::Extended(Extended::Limits)),
        (b"nobody's", Request::Unknown),
    ] {
        let parsed = parse(packet(200, 1, |out| {
            put_string(out, name);
            two_paths(out);
        }));
        assert_eq!(
            parsed,
            Packet::Request {
                id: 1,
                request: expected
            }
        );
    }
}

#[track_caller]
fn check_extended(name: &'static [u8], fields: impl FnOnce(&mut BytesMut), expected: Extended) {
    check(
        200,
        |out| {
            put_string(out, name);
            fields(out);
        },
        Request::Extended(expected),
    );
}

#[test]
fn parses_extensions_and_rejects_truncated_ones() {
    let path = || bytes(b"/a\xff");
    check_extended(
        b"lsetstat@openssh.com",
        |out| {
            put_string(out, b"/a\xff");
            out.put_u32(flag::PERMISSIONS);
            out.put_u32(0o600);
        },
        Extended::Lsetstat {
            path: path(),
            attributes: WireAttributes {
                permissions: Some(0o600),
                ..WireAttributes::default()
            },
        },
    );
    let string = |out: &mut BytesMut| put_string(out, b"/a\xff");
    check_extended(
        b"expand-path@openssh.com",
        string,
        Extended::ExpandPath { path: path() },
    );
    check_extended(b"home-directory", string, Extended::HomeDirectory { user: path() });
    check_extended(
        b"users-groups-by-id@openssh.com",
        |out| {
            put_string(out, b"\0\0\0\x07\xff\xff\xff\xff");
            put_string(out, b"\0\0\0\x01");
        },
        Extended::NamesById {
            users: vec![7, u32::MAX],
            groups: vec![1],
        },
    );
    check_extended(
        b"copy-data",
        |out| {
            put_string(out, b"h");
            out.put_u64(1);
            out.put_u64(2);
            put_string(out, b"g");
            out.put_u64(3);
        },
        Extended::CopyData {
            from: bytes(b"h"),
            from_offset: 1,
            length: 2,
            to: bytes(b"g"),
            to_offset: 3,
        },
    );
    for (name, file) in [
        (&b"check-file-name"[..], FileRef::Path(path())),
        (b"check-file-handle", FileRef::Handle(path())),
        (b"check-file", FileRef::Handle(path())),
    ] {
        let fields = |out: &mut BytesMut| {
            put_string(out, b"/a\xff");
            put_string(out, b"md5,sha1");
            out.put_u64(1);
            out.put_u64(2);
            out.put_u32(256);
        };
        let expected = Extended::CheckFile {
            file,
            hashes: bytes(b"md5,sha1"),
            start: 1,
            length: 2,
            block_size: 256,
        };
        check_extended(name, fields, expected);
    }
    for (name, file) in [
        (&b"md5-hash"[..], FileRef::Path(path())),
        (b"md5-hash-handle", FileRef::Handle(path())),
    ] {
        let fields = |out: &mut BytesMut| {
            put_string(out, b"/a\xff");
            out.put_u64(1);
            out.put_u64(2);
            put_string(out, b"quick");
        };
        let expected = Extended::Md5Hash {
            file,
            start: 1,
            length: 2,
            quick_check_hash: bytes(b"quick"),
        };
        check_extended(name, fields, expected);
    }
}

#[test]
fn rejects_misaligned_or_oversized_id_list() {
    for (count, extra_bytes, accepted) in [(0, 0, true), (MAX_IDS, 0, true), (MAX_IDS + 1, 0, false), (1, 1, false)] {
        let parsed = parse(packet(200, 1, |out| {
            put_string(out, b"users-groups-by-id@openssh.com");
            put_string(out, &vec![0; 4 * count + extra_bytes]);
            put_string(out, b"");
        }));
        let is_request = matches!(parsed, Packet::Request { .. });
        assert_eq!(is_request, accepted, "{count} {extra_bytes}");
    }
}

#[test]
fn unknown_packet_type_keeps_request_id() {
    for kind in [0, 2, 21, 99, 101, 201, 255] {
        let parsed = parse(packet(kind, 3, |_| ()));
        assert_eq!(
            parsed,
            Packet::Request {
                id: 3,
                request: Request::Unknown
            },
            "{kind}"
        );
    }
    assert_eq!(parse(packet(1, 3, |_| ())), Packet::Init { version: 3 });
    assert_eq!(parse(Bytes::new()), Packet::Malformed { id: 0 });
    assert_eq!(parse(bytes(b"\x05\0\0")), Packet::Malformed { id: 0 });
}

#[test]
fn extended_attributes_are_skipped_and_limited() {
    let mkdir = |count: u32, pairs: u32| {
        parse(packet(14, 1, |out| {
            put_string(out, b"d");
            out.put_u32(flag::EXTENDED | flag::PERMISSIONS);
            out.put_u32(0o700);
            out.put_u32(count);
            for _ in 0..pairs {
                put_string(out, b"name");
                put_string(out, b"value");
            }
        }))
    };
    let attributes = WireAttributes {
        permissions: Some(0o700),
        ..WireAttributes::default()
    };
    let expected = Packet::Request {
        id: 1,
        request: Request::Mkdir {
            path: bytes(b"d"),
            attributes,
        },
    };
    assert_eq!(mkdir(2, 2), expected);
    for (count, pairs) in [(3, 2), (u32::MAX, 0), (65, 65)] {
        assert_eq!(mkdir(count, pairs), Packet::Malformed { id: 1 }, "{count}");
    }
}

#[test]
fn rejects_invalid_length_before_allocating() {
    for length in [0, MAX_PACKET_BYTES as u32 + 1, u32::MAX] {
        let mut framer = Framer::default();
        assert_eq!(
            framer.next(&mut &length.to_be_bytes()[..]),
            Err(PacketLengthError(length))
        );
        assert_eq!(framer.allocated_bytes(), 0);
    }
}

#[test]
fn serializes_replies() {
    let to_vec = |reply: Reply| match reply {
        Reply::Control(bytes) => bytes.to_vec(),
        Reply::Data(data) => data.to_vec(),
    };
    assert_eq!(
        to_vec(status(258, Status::NoSuchFile, "no")),
        b"\0\0\0\x15\x65\0\0\x01\x02\0\0\0\x02\0\0\0\x02no\0\0\0\x02en"
    );
    assert_eq!(&data_header(1, 3), b"\0\0\0\x0c\x67\0\0\0\x01\0\0\0\x03");
    assert_eq!(to_vec(handle(1, b"h")), b"\0\0\0\x0a\x66\0\0\0\x01\0\0\0\x01h");
    assert_eq!(to_vec(numbers(1, &[5])), b"\0\0\0\x0d\xc9\0\0\0\x01\0\0\0\0\0\0\0\x05");
    let attributes = WireAttributes {
        permissions: Some(1),
        ..WireAttributes::default()
    };
    assert_eq!(
        to_vec(super::attributes(1, &attributes)),
        b"\0\0\0\x0d\x69\0\0\0\x01\0\0\0\x04\0\0\0\x01"
    );
    assert_eq!(
        to_vec(strings(1, &[b"a", b""], b"xyz")),
        b"\0\0\0\x11\xc9\0\0\0\x01\0\0\0\x01a\0\0\0\0xyz"
    );
    assert_eq!(
        concat_strings([&b"ab"[..], b""].into_iter()),
        &b"\0\0\0\x02ab\0\0\0\0"[..]
    );
    let version = to_vec(version());
    assert_eq!(&version[4..9], b"\x02\0\0\0\x03");
    let mut announced = FieldReader(Bytes::from(version).slice(9..));
    let mut names = Vec::new();
    while let (Some(name), Some(value)) = (announced.bytes(), announced.bytes()) {
        assert!(!value.is_empty());
        names.push(name);
    }
    for name in &names {
        let parsed = parse(packet(200, 1, |out| {
            put_string(out, name);
            out.put_slice(&[0; 64]);
        }));
        let known = matches!(&parsed, Packet::Request { request, .. } if *request != Request::Unknown);
        assert!(known, "{name:?} is announced but not supported");
    }
    assert_eq!(names.len(), 16);
}

proptest! {
    #[test]
    fn framing_is_independent_of_read_boundaries(
        packets in vec(vec(any::<u8>(), 1..300), 0..20),
        cuts in vec(1_usize..200, 1..50),
    ) {
        let mut stream = Vec::new();
        for packet in &packets {
            stream.extend_from_slice(&(packet.len() as u32).to_be_bytes());
            stream.extend_from_slice(packet);
        }
        let mut framer = Framer::default();
        let mut found = Vec::new();
        let mut rest = &stream[..];
        for cut in cuts.iter().cycle() {
            if rest.is_empty() {
                break;
            }
            let (mut now, later) = rest.split_at((*cut).min(rest.len()));
            rest = later;
            while let Some(packet) = framer.next(&mut now).unwrap() {
                found.push(packet.to_vec());
            }
        }
        prop_assert_eq!(found, packets);
    }

    #[test]
    fn arbitrary_input_never_panics_or_overallocates(bytes in vec(any::<u8>(), 0..2000)) {
        parse(Bytes::from(bytes.clone()));
        let mut framer = Framer::default();
        let mut input = &bytes[..];
        while let Ok(Some(packet)) = framer.next(&mut input) {
            parse(packet);
        }
        prop_assert!(framer.allocated_bytes() <= MAX_PACKET_BYTES + 64);
    }

    #[test]
    fn attributes_round_trip(
        size in any::<Option<u64>>(),
        owner in any::<Option<(u32, u32)>>(),
        permissions in any::<Option<u32>>(),
        times in any::<Option<(u32, u32)>>(),
    ) {
        let attributes = WireAttributes { size, owner, permissions, times };
        let mut out = BytesMut::new();
        put_attributes(&mut out, &attributes);
        let mut fields = FieldReader(out.freeze());
        prop_assert_eq!(fields.attributes(), Some(attributes));
        prop_assert!(fields.0.is_empty());
    }
}

use argosy_vfs::HashAlgorithm;
use proptest::prelude::*;

use super::command::{AuthMechanism, EpsvArgument, ListOptions, ProtectionLevel, Representation, parse};
use super::*;

fn frame_lines(chunks: &[&[u8]]) -> Vec<Line> {
    let mut framer = LineFramer::default();
    let mut lines = Vec::new();
    for chunk in chunks {
        framer.push(chunk);
        while let Some(line) = framer.next_line().unwrap() {
            lines.push(line);
        }
        assert!(framer.buffer.len() < MAX_LINE_BYTES);
    }
    lines
}

fn valid(text: &[u8]) -> Line {
    Line::Valid(text.to_vec())
}

#[test]
fn splits_at_line_feed_and_strips_telnet_commands() {
    for (sent, expected) in [
        (&b"NOOP\r\n"[..], vec![valid(b"NOOP")]),
        (b"NOOP\n", vec![valid(b"NOOP")]),
        (b"A\r\nB\r\nC", vec![valid(b"A"), valid(b"B")]),
        (b"\r\n", vec![valid(b"")]),
        (b"CWD a\rb\r\n", vec![valid(b"CWD a\rb")]),
        (b"\xff\xf4\xff\xf2ABOR\r\n", vec![valid(b"ABOR")]),
        (b"\xff\xfb\x03NO\xff\xfd\x01OP\r\n", vec![valid(b"NOOP")]),
        (b"CWD \xff\xff\r\n", vec![valid(b"CWD \xff")]),
        (b"CWD a\xff\r\n", vec![valid(b"CWD a")]),
        (b"CWD a\0b\r\nNOOP\r\n", vec![Line::ContainsNul, valid(b"NOOP")]),
        (b"CWD \xc3\xa9\x80\r\n", vec![valid(b"CWD \xc3\xa9\x80")]),
    ] {
        assert_eq!(frame_lines(&[sent]), expected, "{}", sent.escape_ascii());
        let single_bytes: Vec<&[u8]> = sent.chunks(1).collect();
        assert_eq!(frame_lines(&single_bytes), expected, "{}", sent.escape_ascii());
    }
}

#[test]
fn discards_overlong_line_and_continues() {
    let long = vec![b'x'; 1024 * 1024];
    assert_eq!(frame_lines(&[&long, b"\r\nNOOP\r\n"]), [Line::TooLong, valid(b"NOOP")]);
    let chunks: Vec<&[u8]> = long.chunks(1000).chain([&b"\nNOOP\r\n"[..]]).collect();
    assert_eq!(frame_lines(&chunks), [Line::TooLong, valid(b"NOOP")]);
    let at_limit = [&vec![b'x'; MAX_LINE_BYTES - 2][..], b"\r\n"].concat();
    assert!(matches!(frame_lines(&[&at_limit])[..], [Line::Valid(_)]));
    let over_limit = [&vec![b'x'; MAX_LINE_BYTES - 1][..], b"\r\n"].concat();
    assert_eq!(frame_lines(&[&over_limit]), [Line::TooLong]);
}

#[test]
fn fails_on_unterminated_line() {
    let mut framer = LineFramer::default();
    let chunk = vec![b'x'; 64 * 1024];
    for _ in 0..=MAX_LINE_DISCARD_BYTES / chunk.len() {
        framer.push(&chunk);
        if framer.next_line().is_err() {
            return;
        }
    }
    panic!("the discard limit was not enforced");
}

#[test]
fn clear_discards_input_sent_before_tls() {
    let mut framer = LineFramer::default();
    framer.push(b"AUTH TLS\r\nUSER eve\r\nPAS");
    assert_eq!(framer.next_line(), Ok(Some(valid(b"AUTH TLS"))));
    framer.clear();
    framer.push(b"S x\r\n");
    assert_eq!(framer.next_line(), Ok(Some(valid(b"S x"))));
}

#[test]
fn parses_verbs_and_arguments() {
    let path = |text: &str| text.as_bytes().to_vec();
    let cdup = Command::Cdup;
    let hash = HashAlgorithm::Sha256;
    let time = |text| super::time::parse(text).unwrap();
    for (line, expected) in [
        ("user alice", Ok(Command::User("alice".to_owned()))),
        ("USER", Err(ParseError::InvalidArgument("USER name"))),
        ("cDuP", Ok(cdup.clone())),
        ("XCUP", Ok(cdup)),
        ("AUTH tls", Ok(Command::Auth(AuthMechanism::Tls))),
        ("AUTH KERBEROS_V4", Ok(Command::Auth(AuthMechanism::Other))),
        ("PBSZ 0", Ok(Command::Pbsz(0))),
        ("PBSZ x", Err(ParseError::InvalidArgument("PBSZ 0"))),
        ("PROT p", Ok(Command::Prot(ProtectionLevel::Private))),
        ("PROT E", Ok(Command::Prot(ProtectionLevel::Unsupported))),
        ("PROT X", Ok(Command::Prot(ProtectionLevel::Unknown))),
        ("PROT", Err(ParseError::InvalidArgument("PROT C or PROT P"))),
        ("EPSV", Ok(Command::Epsv(EpsvArgument::Any))),
        ("EPSV ALL", Ok(Command::Epsv(EpsvArgument::All))),
        (
            "EPSV 2",
            Ok(Command::Epsv(EpsvArgument::Family(address::AddressFamily::V6))),
        ),
        ("EPSV 7", Ok(Command::Epsv(EpsvArgument::UnsupportedFamily))),
        ("EPRT |9|x|5000|", Err(ParseError::UnsupportedFamily)),
        ("TYPE L 8", Ok(Command::Type(Representation::Image))),
        ("TYPE a n", Ok(Command::Type(Representation::Ascii))),
        ("TYPE E", Ok(Command::Type(Representation::Other))),
        ("TYPE", Err(ParseError::InvalidArgument("TYPE A, TYPE I or TYPE L 8"))),
        ("MODE Z", Ok(Command::Mode(false))),
        ("STRU f", Ok(Command::Stru(true))),
        ("REST 18446744073709551615", Ok(Command::Rest(u64::MAX))),
        (
            "REST 18446744073709551616",
            Err(ParseError::InvalidArgument("REST offset")),
        ),
        ("REST -1", Err(ParseError::InvalidArgument("REST offset"))),
        ("ALLO 10 R 20", Ok(Command::Allo(10))),
        ("RETR  a b ", Ok(Command::Retr(path(" a b ")))),
        ("STOU", Ok(Command::Stou(Vec::new()))),
        (
            "LIST -la -R dir",
            Ok(Command::List(
                ListOptions {
                    all: true,
                    long: true,
                    ..ListOptions::default()
                },
                path("dir"),
            )),
        ),
        ("LIST -R", Ok(Command::List(ListOptions::default(), Vec::new()))),
        ("NLST -- -la", Ok(Command::Nlst(ListOptions::default(), path("-la")))),
        ("MLSD -la", Ok(Command::Mlsd(path("-la")))),
        (
            "MFMT 20260101000000 a b",
            Ok(Command::Mfmt(time("20260101000000"), path("a b"))),
        ),
        (
            "MFMT yesterday a",
            Err(ParseError::InvalidArgument("MFMT YYYYMMDDHHMMSS path")),
        ),
        ("XSHA256 a b 5", Ok(Command::Xhash(hash, path("a b 5"), None))),
        (
            "XSHA256 \"a b\" 0 9",
            Ok(Command::Xhash(hash, path("a b"), Some((0, Some(9))))),
        ),
        (
            "XSHA256 \"a",
            Err(ParseError::InvalidArgument("XSHA256 path [start end]")),
        ),
        ("SITE CHMOD 100644 a", Ok(Command::SiteChmod(0o644, path("a")))),
        ("SITE chmod 0644 a b", Ok(Command::SiteChmod(0o644, path("a b")))),
        (
            "SITE CHMOD 99 a",
            Err(ParseError::InvalidArgument("SITE CHMOD 644 path")),
        ),
        (
            "SITE CHMOD 777777 a",
            Err(ParseError::InvalidArgument("SITE CHMOD 644 path")),
        ),
        (
            "SITE UTIME 202601010000 a",
            Ok(Command::SiteUtime(
                time("20260101000000"),
                time("20260101000000"),
                path("a"),
            )),
        ),
        (
            "SITE UTIME a b 20260101000000 20260102000000 20260103000000 UTC",
            Ok(Command::SiteUtime(
                time("20260101000000"),
                time("20260102000000"),
                path("a b"),
            )),
        ),
        ("SITE EXEC rm", Err(ParseError::NotImplemented)),
        ("SITE CPFR /etc/passwd", Err(ParseError::NotImplemented)),
        ("OPTS UTF8 ON", Ok(Command::OptsUtf8)),
        ("OPTS UTF8 OFF", Err(ParseError::UnsupportedOption)),
        (
            "OPTS MLST type;size;",
            Ok(Command::OptsMlst(vec!["type".to_owned(), "size".to_owned()])),
        ),
        ("OPTS HASH SHA-1", Ok(Command::OptsHash(Some(HashAlgorithm::Sha1)))),
        ("OPTS HASH CRC32", Err(ParseError::UnsupportedOption)),
        ("HOST x", Err(ParseError::NotImplemented)),
        ("XYZZY", Err(ParseError::UnknownCommand)),
        ("", Err(ParseError::UnknownCommand)),
        ("\u{e9}", Err(ParseError::UnknownCommand)),
    ] {
        assert_eq!(parse(line.as_bytes()), expected, "{line}");
    }
}

#[test]
fn reply_text_cannot_inject_lines() {
    let reply = Reply::new(257, [&b"\"/a\r\n230 in\xff\""[..], b" is the folder"].concat());
    let text = reply.to_bytes();
    assert_eq!(text, b"257-\"/a?\r\n257 230 in\xff\xff\" is the folder\r\n");
    let multiline = Reply::multiline(211, "Features:", [b"UTF8".to_vec(), b"211 x\r\n200 y".to_vec()], "End");
    let expected = "211-Features:\r\n UTF8\r\n 211 x??200 y\r\n211 End\r\n";
    assert_eq!(String::from_utf8(multiline.to_bytes()).unwrap(), expected);
}

proptest! {
    #[test]
    fn framing_is_independent_of_chunk_size(bytes in proptest::collection::vec(any::<u8>(), 0..400), chunk_size in 1usize..40) {
        let chunks: Vec<&[u8]> = bytes.chunks(chunk_size).collect();
        prop_assert_eq!(frame_lines(&[&bytes]), frame_lines(&chunks));
    }

    #[test]
    fn parser_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200), verb in "[A-Za-z]{0,8}") {
        let _ = parse(&bytes);
        let _ = parse(&[verb.as_bytes(), b" ", &bytes].concat());
    }

    #[test]
    fn only_last_line_terminates_reply(
        code in 100u16..600,
        text in proptest::collection::vec(any::<u8>(), 0..200),
    ) {
        let sent = Reply::new(code, &text).to_bytes();
        prop_assert!(sent.ends_with(b"\r\n"));
        let final_prefix = format!("{code} ");
        let reply_lines: Vec<&[u8]> = sent[..sent.len() - 2].split(|byte| *byte == b'\n').collect();
        let final_lines = reply_lines.iter().filter(|line| line.starts_with(final_prefix.as_bytes())).count();
        prop_assert_eq!(final_lines, 1);
        prop_assert!(reply_lines.last().unwrap().starts_with(final_prefix.as_bytes()));
    }
}

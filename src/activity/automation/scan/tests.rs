use futures_util::{StreamExt, stream};
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

fn summary(result: Result<Verdict, ScanError>) -> String {
    match result {
        Ok(Verdict::Clean) => "clean".to_owned(),
        Ok(Verdict::Infected(threat)) => format!("infected {threat}"),
        Err(error) => format!("{error:?}").split(['(', ' ']).next().unwrap().to_owned(),
    }
}

#[tokio::test]
async fn only_exact_clamd_response_is_clean() {
    let endless = "a".repeat(100_000);
    for (response, expected) in [
        ("stream: OK\0", "clean"),
        ("stream: Win.OK FOUND\0", "infected Win.OK"),
        ("stream: a\x1b\nb FOUND\0", "infected a b"),
        ("stream: Heuristics.Limits.Exceeded.MaxFileSize FOUND\0", "Unsupported"),
        ("INSTREAM size limit exceeded. ERROR\0", "Unsupported"),
        ("stream: Can't allocate memory ERROR\0stream: OK\0", "Response"),
        ("stream: OK", "Response"),
        ("HTTP/1.1 200 OK\0", "Response"),
        (&endless, "Response"),
        ("", "Io"),
    ] {
        assert_eq!(
            summary(clamd::receive(response.as_bytes()).await),
            expected,
            "{response:?}"
        );
    }
}

#[tokio::test]
async fn only_icap_status_204_is_clean() {
    let endless = format!("ICAP/1.0 204 OK\n{}\n", "X: y\n".repeat(10_000));
    for (response, expected) in [
        ("ICAP/1.0 204 Unmodified\nISTag: x\n\n", "clean"),
        (
            "ICAP/1.0 200 OK\nX-Infection-Found: Type=0; Resolution=2; Threat=A.B;\n\n",
            "infected A.B",
        ),
        ("ICAP/1.0 204 OK\nx-virus-id: A B\n\n", "infected A B"),
        ("ICAP/1.0 204 OK\nX-Infection-Found : Threat=E;\n\n", "infected E"),
        ("ICAP/1.0 204 OK\n X-Virus-ID: E\n\n", "infected E"),
        ("ICAP/1.0 204 OK\n\tX-Violations-Found : 1\n\n", "infected unknown"),
        (
            "ICAP/1.0 403 Forbidden\nX-Violations-Found: 1\n\t-\n\n",
            "infected unknown",
        ),
        (
            "ICAP/1.0 200 OK\nEncapsulated: res-hdr=0, res-body=9\n\nHTTP/1.1 403 No\n",
            "infected unknown",
        ),
        (
            "ICAP/1.0 200 OK\nEncapsulated: res-hdr=0, res-body=9\n\nHTTP/1.1 200 OK\n",
            "NoVerdict",
        ),
        ("ICAP/1.0 403 Forbidden\n\n", "Response"),
        ("ICAP/1.0 500 Server error\n\n", "Response"),
        ("HTTP/1.1 204 No Content\n\n", "Response"),
        ("ICAP/1.0 204 Unmodified\n", "Io"),
        (&endless, "Io"),
    ] {
        let response = response.replace('\n', "\r\n");
        assert_eq!(
            summary(icap::receive(response.as_bytes()).await),
            expected,
            "{response:?}"
        );
    }
}

#[tokio::test]
async fn incomplete_scans_have_no_verdict_and_only_outages_are_reported() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let spec = json!({"type": "clamd", "address": listener.local_addr().unwrap(), "max_size": "1GiB"});
    let mut scanner = Object {
        name: Name::parse("av").unwrap(),
        revision: 1,
        id: Default::default(),
        changed_by: String::new(),
        changed_at: argosy_model::clock::UnixMillis(0),
        spec: Scanner::deserialize(spec).unwrap(),
    };
    let scanners = Scanners::new(ScriptPolicy::default(), &Metrics::default());
    let view = View::default();
    let unsealer: Unsealer = Arc::new(|_, _| unreachable!());
    let scan = async |scanner: &Object<Scanner>, size, content| {
        let view = &view;
        let unsealer = &unsealer;
        let name = b"a";
        let context = ScanContext {
            view,
            scanner,
            unsealer,
        };
        summary(scanners.scan(&context, ScanFile { name, size, content }).await)
    };
    let endless = || stream::repeat(Bytes::from(vec![0; 65_536])).map(Ok).boxed();

    assert_eq!(scan(&scanner, (1 << 30) + 1, endless()).await, "TooLarge");
    assert_eq!(scanners.warnings().len(), 0);

    let answer_early = async {
        let (mut socket, _) = listener.accept().await.unwrap();
        socket.read_u8().await.unwrap();
        socket.write_all(b"stream: OK\0").await.unwrap();
    };
    assert_eq!(tokio::join!(scan(&scanner, 1, endless()), answer_early).0, "Io");
    assert_eq!(scanners.warnings().len(), 1);

    let unreadable = stream::iter([Err(io::Error::other("bad disk"))]).boxed();
    assert_eq!(scan(&scanner, 1, unreadable).await, "Content");
    scanner.spec.timeout = TimeSpan(Duration::from_millis(50));
    assert_eq!(scan(&scanner, 0, stream::empty().boxed()).await, "Timeout");
}

/// Returns whether a scan found nothing, and checks the text that it would otherwise record.
fn is_clean(result: Result<Verdict, ScanError>) -> bool {
    if let Ok(Verdict::Infected(text)) | Err(ScanError::Response(text) | ScanError::Unsupported(text)) = &result {
        assert!(text.chars().count() <= MAX_QUOTED_CHARS, "{text:?}");
        assert!(!text.contains(char::is_control), "{text:?}");
    }
    matches!(result, Ok(Verdict::Clean))
}

#[test]
fn fuzz_clamd_replies() {
    let runtime = argosy_fuzz::runtime();
    argosy_fuzz::run("clamd_replies", |input| {
        let result = runtime.block_on(clamd::receive(input));
        assert_eq!(is_clean(result), input.starts_with(b"stream: OK\0"));
    });
}

#[test]
fn fuzz_icap_replies() {
    let runtime = argosy_fuzz::runtime();
    argosy_fuzz::run("icap_replies", |input| {
        if !is_clean(runtime.block_on(icap::receive(input))) {
            return;
        }
        let text = String::from_utf8_lossy(input).to_ascii_lowercase();
        assert_eq!(Vec::from_iter(text.split_whitespace().take(2)), ["icap/1.0", "204"]);
        let lines = Vec::from_iter(text.split_inclusive('\n'));
        let end = lines.iter().position(|line| line.trim_start_matches('\r') == "\n");
        let head = &lines[..end.expect("the response is incomplete")];
        for (name, value) in head.iter().filter_map(|line| line.split_once(':')) {
            assert!(!["x-infection-found", "x-virus-id", "x-virus-name"].contains(&name));
            assert!(name != "x-violations-found" || value.trim() == "0");
        }
    });
}

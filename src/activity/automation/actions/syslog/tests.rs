use argosy_model::catalog::actions::SyslogFormat;
use argosy_model::units::ByteSize;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

use super::*;
use crate::actions::testing::{HOSTILE_NAME, failed_login};

fn spec(format: SyslogFormat) -> SyslogAction {
    SyslogAction {
        host: "127.0.0.1".parse().unwrap(),
        format,
        ..SyslogAction::default()
    }
}

#[test]
fn messages_escape_hostile_names() {
    let record = failed_login(HOSTILE_NAME, &[("bytes", 7.into())]);
    let header = format!("<132>1 {} n1 argosy - login-failed - ", record.fields().unwrap().time);
    let json = message::format(&spec(SyslogFormat::Json), &record).unwrap();
    assert_eq!(json, format!("{header}{}", record.line()));

    let expected = format!(
        "{header}CEF:0|Argosy|Argosy|{}|11|login-failed|5|rt={} src=192.0.2.7 spt=50000 externalId={} dvchost=n1 \
         outcome=denied reason={} msg=wrong password suser={} app=sftp destinationServiceName=ssh cn1Label=bytes cn1=7 \
         cs6Label=details cs6={{",
        env!("CARGO_PKG_VERSION"),
        record.time().unwrap().0,
        record.id(),
        record.fields().unwrap().reason_code,
        r#"\=1+1,"';-- \\u0000\\�|\r\n9 <0>1 suser\=root 😀"#,
    );
    let cef = message::format(&spec(SyslogFormat::Cef), &record).unwrap();
    assert!(cef.starts_with(&expected), "{cef}\n{expected}");
    assert!(cef.contains(r#""method":"password""#), "{cef}");
}

#[test]
fn large_event_is_shortened_and_stays_valid() {
    let path = Value::from("/\u{1}=\u{1f600}".repeat(580));
    let fields = [
        ("path", path.clone()),
        ("target", path),
        ("groups", json!(vec!["group"; 900])),
    ];
    let record = failed_login(HOSTILE_NAME, &fields);
    for limit in [2048, 8000] {
        let [json, cef] = [SyslogFormat::Json, SyslogFormat::Cef].map(|format| {
            let spec = SyslogAction {
                max_message_size: ByteSize(limit),
                ..spec(format)
            };
            message::format(&spec, &record).unwrap()
        });
        assert!(json.len().max(cef.len()) <= limit as usize);
        assert!(
            cef.contains(r#""truncated":true"#) && cef.contains(record.id()),
            "{cef}"
        );
        let event: Value = serde_json::from_str(&json[json.find('{').unwrap()..]).unwrap();
        assert_eq!((&event["id"], &event["truncated"]), (&json!(record.id()), &json!(true)));
        assert_eq!(event["account"], HOSTILE_NAME);
    }
}

#[tokio::test]
async fn batch_is_delivered_only_if_the_server_reads_it_and_closes() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let events = [failed_login(HOSTILE_NAME, &[])];
    let mut action = Syslog {
        spec: spec(SyslogFormat::Json),
        tls: None,
    };
    action.spec.port = Some(listener.local_addr().unwrap().port());
    let message = message::format(&action.spec, &events[0]).unwrap();
    let read = async |limit: u64| {
        let mut text = String::new();
        let (socket, _) = listener.accept().await.unwrap();
        socket.take(limit).read_to_string(&mut text).await.unwrap();
        text
    };
    for limit in [0, 10] {
        let (result, _) = tokio::join!(action.deliver(&events), read(limit));
        assert!(
            matches!(result, Err(ActionError::Temporary { .. })),
            "{limit}: {result:?}"
        );
    }
    let counted = format!("{} {message}", message.len());
    assert_eq!(tokio::join!(action.deliver(&events), read(u64::MAX)), (Ok(()), counted));
    action.spec.framing = SyslogFraming::Newline;
    assert_eq!(
        tokio::join!(action.deliver(&events), read(u64::MAX)),
        (Ok(()), message + "\n")
    );

    // From here on, nobody accepts the connections or closes them.
    action.spec.confirm_close = false;
    action.deliver(&events).await.unwrap();
    action.spec.confirm_close = true;
    tokio::time::pause();
    action.deliver(&events).await.unwrap_err();
}

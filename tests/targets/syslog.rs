//! The `syslog` action against rsyslog with its default limits.

use serde_json::{Value, json};

use super::{Workload, await_events, await_port, parse_json, read_lines, write_certificates};
use crate::support::process::{self, Process};
use crate::support::{address, shared_cluster, temp_dir};

/// Writes each message to a file that is named after its facility.
const CONFIG: &str = r#"
global(workDirectory="DIR" defaultNetstreamDriverCAFile="DIR/ca.crt"
       defaultNetstreamDriverCertFile="DIR/server.crt" defaultNetstreamDriverKeyFile="DIR/server.key")
module(load="imudp")
module(load="imtcp")
input(type="imudp" address="HOST" port="514" ruleset="remote")
input(type="imtcp" address="HOST" port="514" ruleset="remote")
input(type="imtcp" address="HOST" port="6514" ruleset="remote"
      streamDriver.name="gtls" streamDriver.mode="1" streamDriver.authMode="x509/certvalid")
template(name="file" type="string" string="DIR/%syslogfacility-text%.log")
template(name="line" type="string" string="%app-name% %hostname% %msgid% %timereported:::date-rfc3339% %msg%\n")
ruleset(name="remote") { action(type="omfile" dynaFile="file" template="line") }
"#;

#[test]
#[ignore = "full: slow"]
fn rsyslog_receives_every_event_over_each_transport_and_after_a_restart() {
    let cluster = shared_cluster();
    let folder = temp_dir();
    let host = address::allocate_client();
    let config = folder.path().join("rsyslog.conf");
    let log = folder.path().join("output");
    let text = CONFIG
        .replace("HOST", &host.to_string())
        .replace("DIR", folder.path().to_str().unwrap());
    std::fs::write(&config, text).unwrap();
    let tls = write_certificates(folder.path(), host);
    let start = || {
        let mut command = process::command("/usr/sbin/rsyslogd");
        command.args(["-n", "-i", "NONE", "-f"]).arg(&config);
        let server = Process::start("rsyslogd", command, &log);
        await_port(host, 6514, &log);
        server
    };
    let mut server = start();

    let mut workload = Workload::new(&cluster);
    let anonymous = json!({"ca_certificates": tls["ca_certificates"]});
    for (facility, mut action) in [
        ("local0", json!({})),
        ("local1", json!({"transport": "tls", "tls": tls})),
        ("local2", json!({"format": "cef", "framing": "newline"})),
        ("local3", json!({"transport": "udp"})),
        ("local4", json!({"transport": "tls"})),
        ("local5", json!({"transport": "tls", "tls": anonymous})),
    ] {
        action["type"] = json!("syslog");
        action["host"] = json!(host);
        action["facility"] = json!(facility);
        workload.add_handler(&format!("syslog-{facility}"), action);
    }
    let read = |facility: &str| -> Result<Vec<Value>, String> {
        let lines = read_lines(&folder.path().join(format!("{facility}.log")));
        Ok(lines.iter().map(|line| parse_line(line)).collect())
    };
    let expected = workload.run();
    for facility in ["local0", "local1", "local3"] {
        for (id, event) in await_events(facility, &expected, || read(facility)) {
            assert_eq!(event, expected[&id]);
        }
    }
    await_events("local2", &expected, || read("local2"));
    workload.await_error("syslog-local4", "certificate");
    // With TLS 1.3, the client's handshake succeeds before the server rejects it.
    workload.await_error("syslog-local5", "cannot send");

    server.stop();
    let expected = workload.run();
    workload.await_error("syslog-local0", "refused");
    let _server = start();
    for facility in ["local0", "local1", "local2"] {
        await_events(facility, &expected, || read(facility));
    }
    // A forged or split message would have the facility `kern` or `user`.
    for facility in ["kern", "user", "local4", "local5"] {
        assert!(!folder.path().join(format!("{facility}.log")).exists(), "{facility}");
    }
}

/// Returns the event in a JSON message after comparing it with the header, or the ID in a CEF message.
fn parse_line(line: &str) -> Value {
    let parts: Vec<_> = line.splitn(5, ' ').collect();
    if parts[4].starts_with("CEF:0|Argosy|") {
        assert_eq!(line.matches(" suser=").count(), 1, "{line}");
        return json!({"id": line.split(' ').find_map(|pair| pair.strip_prefix("externalId="))});
    }
    let event = parse_json(parts[4]);
    assert_eq!(
        json!(parts[..4]),
        json!(["argosy", event["node"], event["event"], event["time"]])
    );
    event
}

//! Follows files from a partner's upload through a load balancer to an external server, while a node fails.

use std::fs;
use std::mem::ManuallyDrop;

use argosy_remote::testing::sftp::Sshd;
use serde_json::{Value, json};

use super::{Fixture, TIMEOUT, await_names, names, put_object, search, sftp_storage};
use crate::ftp::curl;
use crate::packaging::haproxy::start_haproxy;
use crate::storage::scanning::{Server, eicar};
use crate::support::account::random_bytes;
use crate::support::background::BackgroundClient;
use crate::support::client::python_command;
use crate::support::{Cluster, Service, address, concurrent_guard, eventually, process};

#[test]
#[ignore = "full: waits for a failover"]
fn upload_is_dispatched_scanned_encrypted_pushed_and_reported_although_a_node_fails() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let external = Sshd::start();
    let clamd = Server::clamd("");
    // Not deleted at the end, when a node is down. HAProxy connects from the default loopback address.
    let https = ManuallyDrop::new(Service::create_with_tls(
        &cluster,
        "https",
        &json!({"proxy_networks": ["127.0.0.1/32"]}),
    ));
    let _haproxy = start_haproxy(&cluster, https.port, 2121);
    let balancer = cluster.next_node().address;
    let client = address::allocate_client().to_string();

    // Only the recipient's GnuPG has the private key.
    let keyring = tempfile::tempdir().unwrap();
    let gpg = |arguments: &[&str]| {
        // The PID namespace ends the agent together with the command.
        let mut command = process::command("unshare");
        command.args(["--pid", "--kill-child", "gpg", "--batch", "--passphrase=", "--homedir"]);
        command.arg(keyring.path()).args(arguments);
        process::run(command, b"").assert_ok().stdout
    };
    gpg(&["--quick-generate-key", "bank@example.org", "future-default", "default"]);
    put_object(
        &cluster,
        "pgp-keys/bank",
        &json!({"public_key": gpg(&["--armor", "--export"])}),
    );
    put_object(
        &cluster,
        "scanners/av",
        &json!({"type": "clamd", "address": clamd.socket()}),
    );
    put_object(&cluster, "storages/bank", &sftp_storage(&external));

    let mut dispatch = Fixture::new(&cluster);
    let mut push = Fixture::new(&cluster);
    let inbox = format!("/{}/in", dispatch.name);
    let outbox = format!("/{}/in", push.name);
    dispatch.put(json!({"source": {"include": ["*.pdf"]}, "destinations": {"path": outbox}}));
    push.put(json!({
        "steps": [{"type": "scan", "scanner": "av"}, {"type": "pgp-encrypt", "recipients": ["bank"]}],
        "destinations": {"storage": "bank", "path": "/"},
        "bandwidth": "64KiB",
    }));

    let arguments = json!({"folder": cluster.path(""), "signing_secret": "whsec_", "password": ""});
    let mut mail = BackgroundClient::start(python_command("notification_servers.py", &arguments.to_string()));
    let port = mail.expect("ports")["ports"]["none"].take();
    let smtp = json!({"host": "127.0.0.1", "port": port, "security": "none", "from": "mft@example.org"});
    put_object(&cluster, "smtp-servers/mail", &smtp);
    let handler = json!({
        "filter": {"events": ["transfer-delivered"], "path": "*.pgp"},
        "action": {"type": "email", "smtp_server": "mail", "to": ["ops@example.org"], "subject": "Sent {{ target }}"},
    });
    put_object(&cluster, "event-handlers/sent", &handler);

    let upload = |name: &str, content: &[u8]| {
        let local = dispatch.account.write_local_file(&cluster, name, content);
        let url = format!("https://{balancer}:{}/api/files/v1/tree/in/{name}", https.port);
        let arguments = [
            "--fail",
            "--insecure",
            "--interface",
            &client,
            "-T",
            local.to_str().unwrap(),
            &url,
        ];
        process::run(curl(&dispatch.account, &arguments), b"").assert_ok();
    };
    let invoice = random_bytes(4, 4 << 20);
    let late = random_bytes(5, 1_000);
    upload("notes.txt", b"not a PDF");
    upload("infected.pdf", eicar().as_bytes());
    assert_eq!(
        push.await_events("transfer-failed", 1)[0]["path"],
        format!("{outbox}/infected.pdf")
    );
    upload("invoice.pdf", &invoice);

    // Kill the node that is sending the invoice.
    eventually("a part of the invoice on the external server", TIMEOUT, || {
        let mut files = fs::read_dir(external.home()).unwrap();
        let has_data = files.any(|file| file.unwrap().metadata().is_ok_and(|file| file.len() > 0));
        has_data.then_some(()).ok_or_else(String::new)
    });
    let victim = push.await_owner(0, None);
    let survivor = (victim + 1) % 3;
    cluster.nodes[victim].kill();
    assert!(!external.home().join("invoice.pdf.pgp").exists());
    push.await_owner(survivor, Some(victim));
    push.spec["bandwidth"] = Value::Null;
    cluster.api(survivor).put(&push.api_path(), &push.spec).assert_ok();
    upload("late.pdf", &late);

    await_names(&external.home(), &["invoice.pdf.pgp", "late.pdf.pgp"]);
    for (name, content) in [("invoice.pdf", &invoice), ("late.pdf", &late)] {
        let encrypted = external.home().join(format!("{name}.pgp"));
        let plain = cluster.path(name);
        gpg(&[
            "--output",
            plain.to_str().unwrap(),
            "--decrypt",
            encrypted.to_str().unwrap(),
        ]);
        assert!(fs::read(plain).unwrap() == *content, "{name}");
    }
    await_names(&push.path("in"), &["infected.pdf"]);
    assert_eq!(names(&dispatch.path("in")), ["notes.txt"]);
    let mut subjects = [(); 2].map(|()| mail.expect("recipients")["headers"]["subject"].to_string());
    subjects.sort();
    assert_eq!(subjects, [r#""Sent /invoice.pdf.pgp""#, r#""Sent /late.pdf.pgp""#]);

    // One search shows the whole path, including what the killed node recorded.
    cluster.nodes[victim].start();
    cluster.wait_ready(victim);
    let uploaded = format!("{inbox}/invoice.pdf");
    let dispatched = format!("{outbox}/invoice.pdf");
    let expected = [
        json!({"event": "file-arrived", "account": dispatch.name, "storage_path": uploaded}),
        json!({"event": "transfer-delivered", "path": uploaded, "target": dispatched}),
        json!({"event": "transfer-step", "step": "scan", "storage_path": dispatched}),
        json!({"event": "transfer-step", "step": "pgp-encrypt", "storage_path": dispatched}),
        json!({"event": "transfer-delivered", "path": dispatched, "target_storage": "bank", "target": "/invoice.pdf.pgp"}),
        json!({"event": "transfer-completed", "path": dispatched, "action": "deleted"}),
    ];
    let matches = |event: &Value, fields: &Value| {
        fields
            .as_object()
            .unwrap()
            .iter()
            .all(|(name, value)| event[name] == *value)
    };
    let events = eventually("the whole path in the audit log", TIMEOUT, || {
        let events = search(&cluster, "--path invoice.pdf");
        match expected
            .iter()
            .find(|fields| !events.iter().any(|event| matches(event, fields)))
        {
            Some(missing) => Err(format!("{missing} is not in {}", json!(events))),
            None => Ok(events),
        }
    });
    let all = |fields: &Value| Vec::from_iter(events.iter().filter(|event| matches(event, fields)));
    assert!(
        all(&expected[0])[0]["peer"]
            .as_str()
            .unwrap()
            .starts_with(&format!("{client}:"))
    );
    assert_eq!((all(&expected[1]).len(), all(&expected[4]).len()), (1, 1), "{events:?}");
    assert_eq!(all(&expected[1])[0]["sha256"], all(&expected[2])[0]["sha256"]);
    assert_ne!(all(&expected[4])[0]["node"], cluster.nodes[victim].name);
    cluster.assert_no_panics();
}

//! AS2 in both directions, against pyas2lib, Bouncy Castle and OpenSSL.

mod attacks;
mod rotation;
mod routing;

use argosy_storage::testing::{Flavor, ObjectServer};

use super::*;
use crate::gateway::Gateway;
use crate::support::account::random_bytes;
use crate::support::administrator::words;
use crate::support::background::BackgroundClient;
use crate::support::client::python_command;
use crate::support::{Service, address, concurrent_guard, process, shared_cluster, temp_dir};

/// The process of `as2_partner.py`.
pub struct Peer {
    process: BackgroundClient,
    folder: tempfile::TempDir,
}

impl Peer {
    pub fn start() -> Self {
        let folder = temp_dir();
        // Failed messages count against their address.
        let argument = json!({"folder": folder.path(), "source": address::allocate_client()});
        let command = python_command("as2_partner.py", &argument.to_string());
        Self {
            process: BackgroundClient::start(command),
            folder,
        }
    }

    /// Sets the certificate of Argosy.
    pub fn trust(&self, certificate: &str) {
        fs::write(self.folder.path().join("argosy.pem"), certificate).unwrap();
    }

    #[track_caller]
    pub fn call(&mut self, method: &str, mut arguments: Value) -> Value {
        arguments["call"] = method.into();
        self.process.send(&arguments.to_string());
        self.process.expect_within("result", 2 * TIMEOUT)["result"].take()
    }

    fn file(&self, content: &[u8]) -> PathBuf {
        let path = self.folder.path().join("file");
        fs::write(&path, content).unwrap();
        path
    }

    /// Returns the ID of a new message.
    pub fn build(&mut self, name: &str, content: &[u8], mut options: Value) -> Value {
        merge(&mut options, json!({"name": name, "file": self.file(content)}));
        self.call("build", options)
    }

    #[track_caller]
    fn await_receipt(&mut self, id: &Value) -> Value {
        eventually("the receipt", TIMEOUT, || {
            Some(self.call("receipt", json!({"id": id})))
                .filter(Value::is_object)
                .ok_or_else(String::new)
        })
    }

    /// Returns the requests with the file `name`.
    pub fn requests(&mut self, name: &str) -> Vec<Value> {
        let all = self.call("received", json!({}));
        all.as_array()
            .unwrap()
            .iter()
            .filter(|request| request["name"] == name)
            .cloned()
            .collect()
    }

    /// Checks with OpenSSL that `receipt` is positive and signed by `signer`, which is `argosy` or `partner`.
    #[track_caller]
    pub fn verify(&self, receipt: &[u8], signer: &str) {
        let mut command = process::command("openssl");
        command.current_dir(self.folder.path());
        command.args(words(&format!(
            "cms -verify -CAfile {signer}.pem -partial_chain -purpose any"
        )));
        let output = process::run(command, receipt);
        assert!(output.assert_ok().stdout.contains("automatically; processed"));
    }
}

/// A partner whose files arrive in `out`, and a transfer that sends it the files in `in`.
struct Exchange<'a> {
    transfer: Fixture<'a>,
    service: Service<'a>,
    peer: Peer,
    spec: Value,
}

impl<'a> Exchange<'a> {
    fn new(cluster: &'a Cluster) -> Self {
        let transfer = Fixture::new(cluster);
        let mut peer = Peer::start();
        let name = transfer.name.clone();
        let partner = peer.call("describe", json!({}));
        let line =
            format!("certificate create {name} --self-signed --name as2.test --algorithm rsa-3072 --auto-renew false");
        cluster.cli(0, &words(&line), b"").assert_ok();
        let certificate = cluster.api(0).get(&format!("/api/v1/certificates/{name}")).json();
        peer.trust(certificate["spec"]["chain"].as_str().unwrap());
        let spec = json!({
            "local_name": "ARGOSY", "partner_name": partner["name"], "url": format!("{}/as2", partner["url"].as_str().unwrap()),
            "certificates": [name], "partner_certificates": partner["certificate"], "receive": {"account": name, "folder": "/out"},
            "allow_plain_http": true,
        });
        let service = Service::create_as(cluster, "http", &json!({}));
        let mut exchange = Self {
            transfer,
            service,
            peer,
            spec,
        };
        exchange.put(json!({}));
        let line = format!(
            "transfer create {name} --from files:/{name}/in --to as2:{name} --stable-for 5s --after delete --wait"
        );
        cluster.cli(0, &words(&line), b"").assert_ok();
        exchange.transfer.put(json!({"destinations": [{"as2_partner": name}]}));
        exchange
    }

    #[track_caller]
    fn put(&mut self, fields: Value) {
        merge(&mut self.spec, fields);
        put_object(
            self.transfer.cluster,
            &format!("partners/{}", self.transfer.name),
            &json!({"as2": self.spec}),
        );
    }

    fn url(&self, node: usize) -> String {
        format!(
            "http://{}/as2",
            self.transfer.cluster.nodes[node].socket_addr(self.service.port)
        )
    }

    fn post(&mut self, id: &Value, node: usize) -> Value {
        self.peer.call("post", json!({"id": id, "url": self.url(node)}))
    }

    /// Posts a new message, and returns the disposition of its receipt.
    #[track_caller]
    fn disposition(&mut self, name: &str, content: &[u8], options: Value) -> Value {
        let id = self.peer.build(name, content, options);
        assert_eq!(self.post(&id, 0), 200);
        self.peer.await_receipt(&id)["disposition"].take()
    }

    /// Asserts that `out` has only this file, and removes it.
    #[track_caller]
    fn collect(&self, name: &str, content: &[u8]) {
        let folder = self.transfer.path("out");
        assert_eq!(
            Vec::from_iter(names(&folder).into_iter().filter(|name| !name.starts_with('.'))),
            [name]
        );
        assert!(
            fs::read(folder.join(name)).unwrap() == content,
            "{name} has other content"
        );
        fs::remove_file(folder.join(name)).unwrap();
    }

    /// Has the transfer deliver a file, and returns the partner's only request with it.
    #[track_caller]
    fn deliver(&mut self, name: &str, content: &[u8]) -> Value {
        self.transfer.upload(0, &[(&format!("in/{name}"), content)]);
        await_names(&self.transfer.path("in"), &[]);
        let [request] = <[Value; 1]>::try_from(self.peer.requests(name)).unwrap();
        assert_eq!(
            [&request["status"], &request["sha256"]],
            ["processed", &sha256(content)],
            "{name}"
        );
        assert_eq!(request["spelled"], true);
        request
    }

    /// Waits until the file `name` has `state`, and returns it.
    #[track_caller]
    fn await_state(&self, name: &str, state: &str) -> Value {
        let path = format!("/api/v1/files?account={}&name={name}", self.transfer.name);
        eventually(&format!("{name} is {state}"), TIMEOUT, || {
            let reply = self.transfer.cluster.api(0).get(&path);
            let file = reply.json()["files"][0].clone();
            Some(file)
                .filter(|file| file["state"] == state)
                .ok_or_else(|| reply.text())
        })
    }

    /// Checks the receipt that Argosy keeps for a file.
    #[track_caller]
    fn verify_evidence(&self, name: &str, state: &str, signer: &str) {
        let file = self.await_state(name, state);
        let receipt = eventually("the receipt in the audit log", TIMEOUT, || {
            let output = self
                .transfer
                .cluster
                .cli(0, &["file", "receipt", file["id"].as_str().unwrap()], b"");
            if output.status.success() {
                Ok(output.stdout)
            } else {
                Err(output.stderr)
            }
        });
        self.peer.verify(receipt.as_bytes(), signer);
    }
}

impl Drop for Exchange<'_> {
    fn drop(&mut self) {
        let api = self.transfer.cluster.api(0);
        let name = &self.transfer.name;
        for collection in ["transfers", "partners", "certificates"] {
            let _ = api.request("DELETE", &format!("/api/v1/{collection}/{name}"), &[], b"");
        }
    }
}

/// Starts a node that answers failed messages at once.
fn cluster_without_delays() -> Cluster {
    let cluster = Cluster::start(1);
    cluster
        .cli(0, &words("settings set --login-delay 0s --wait"), b"")
        .assert_ok();
    cluster
}

fn sha256(content: &[u8]) -> String {
    argosy_util::crypto::sha256(content)
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// Iterates over signing, encryption, the receipt, and whether that is asynchronous.
fn combinations() -> impl Iterator<Item = (bool, bool, &'static str, bool)> {
    let receipts = [
        ("none", false),
        ("unsigned", false),
        ("signed", false),
        ("unsigned", true),
        ("signed", true),
    ];
    (0..4).flat_map(move |bits| receipts.map(|(receipt, is_later)| (bits & 1 != 0, bits & 2 != 0, receipt, is_later)))
}

#[test]
#[ignore = "full: slow"]
fn plain_http_is_refused_unless_it_is_allowed() {
    let cluster = shared_cluster();
    let mut exchange = Exchange::new(&cluster);
    let id = exchange.peer.build("order.edi", b"content", json!({}));

    for (is_allowed, status) in [(false, 403), (true, 200)] {
        exchange.put(json!({"url": "https://as2.test/as2", "allow_plain_http": is_allowed}));
        assert_eq!(exchange.post(&id, 0), status);
    }
}

#[test]
#[ignore = "full: tries every combination"]
fn every_combination_is_received() {
    let cluster = shared_cluster();
    let mut exchange = Exchange::new(&cluster);
    exchange.put(json!({"receive": {"require_signature": false, "require_encryption": false}}));
    let cases = combinations().flat_map(|combination| [(combination, false), (combination, true)]);
    for (index, ((sign, encrypt, receipt, is_later), compress)) in cases.enumerate() {
        let name = format!("{sign}-{encrypt}-{receipt}-{is_later}-{compress}.bin");
        let content = random_bytes(index as u64, index * 9000);
        let mode = (receipt != "none").then_some(if is_later { "ASYNC" } else { "SYNC" });
        let digest = (receipt == "signed").then_some("sha256");
        let options =
            json!({"sign": sign, "encrypt": encrypt, "compress": compress, "mdn_mode": mode, "mdn_digest_alg": digest});
        let id = exchange.peer.build(&name, &content, options);
        assert_eq!(exchange.post(&id, index % 3), 200, "{name}");
        assert!(
            mode.is_none() || exchange.peer.await_receipt(&id)["disposition"] == "processed",
            "{name}"
        );
        exchange.collect(&name, &content);
    }
    let options = json!({"sign_alg": "rsassa_pss", "key_enc_alg": "rsaes_oaep"});
    assert_eq!(exchange.disposition("pss", b"content", options), "processed");
    exchange.verify_evidence("true-true-signed-true-true.bin", "arrived", "argosy");
}

#[test]
#[ignore = "full: tries every combination"]
fn every_combination_is_sent() {
    let cluster = shared_cluster();
    let mut exchange = Exchange::new(&cluster);
    for (index, (sign, encrypt, receipt, is_later)) in combinations().enumerate() {
        let compression = ["none", "before-signing", "after-signing"][index % 3];
        let url = is_later.then(|| exchange.url(index % 3));
        exchange.put(json!({"send": null}));
        exchange.put(json!({"send": {"sign": sign, "encrypt": encrypt, "receipt": receipt, "receipt_url": url, "compression": compression}}));
        let name = format!("{sign}-{encrypt}-{receipt}-{is_later}.bin");
        let request = exchange.deliver(&name, &random_bytes(index as u64, 1 + index * 19_000));
        assert_eq!(
            [&request["sign"], &request["encrypt"], &request["compress"]],
            [sign, encrypt, compression != "none"],
            "{name}"
        );
    }
    exchange.verify_evidence("true-true-signed-false.bin", "delivered", "partner");
    exchange.verify_evidence("true-true-signed-true.bin", "delivered", "partner");
}

#[test]
#[ignore = "full: slow"]
fn bouncy_castle_and_openssl_agree() {
    let cluster = shared_cluster();
    let mut exchange = Exchange::new(&cluster);
    let content = [b"line\nline\r\n".as_slice(), &random_bytes(1, 700_000)].concat();
    for (engine, compression) in [("openssl", "none"), ("bouncy-castle", "before-signing")] {
        let arguments =
            json!({"engine": engine, "file": exchange.peer.file(&content), "name": engine, "url": exchange.url(1)});
        exchange.peer.call("send_with", arguments);
        exchange.collect(engine, &content);
        exchange.put(json!({"send": {"compression": compression}}));
        exchange.deliver(engine, &content);
        assert_eq!(
            exchange.peer.call("open_with", json!({"engine": engine})),
            sha256(&content)
        );
    }
    // pyas2lib cannot read GCM, but keeps the request.
    exchange.put(json!({"send": {"cipher": "aes-256-gcm", "compression": "none"}}));
    cluster.cli(0, &["partner", "test", &exchange.transfer.name], b"");
    let test_file = b"This is a test of the AS2 connection. It can be deleted.\r\n";
    assert_eq!(
        exchange.peer.call("open_with", json!({"engine": "openssl"})),
        sha256(test_file)
    );
}

#[test]
#[ignore = "full: slow"]
fn repeated_message_gets_the_same_receipt_and_makes_no_file() {
    let cluster = shared_cluster();
    let mut exchange = Exchange::new(&cluster);
    let id = exchange.peer.build("../in/order.edi", b"first", json!({"id": "one"}));
    assert_eq!(exchange.post(&id, 0), 200);
    let receipt = exchange.peer.await_receipt(&id);
    exchange.collect("order.edi", b"first");
    for node in [1, 2] {
        assert_eq!(exchange.post(&id, node), 200);
        assert_eq!(exchange.peer.await_receipt(&id), receipt);
    }
    let replay = json!({"id": id, "url": exchange.url(0), "headers": {"Message-ID": "<replay@attacker>"}});
    exchange.peer.call("post", replay);
    assert!(!exchange.transfer.path("out/order.edi").exists());
    let reused = exchange.peer.build("order.edi", b"other", json!({"id": "one"}));
    assert_eq!(exchange.post(&reused, 0), 400);
    assert!(!exchange.transfer.path("out/order.edi").exists());

    // Another message does not replace a file that has not been collected.
    for content in [b"second", b"third "] {
        assert_eq!(exchange.disposition("order.edi", content, json!({})), "processed");
    }
    await_file(&exchange.transfer.path("out/order.edi"), b"second");
    await_file(&exchange.transfer.path("out/order-1.edi"), b"third ");
}

#[test]
#[ignore = "full: tries every combination"]
fn unacceptable_messages_are_refused() {
    let _guard = concurrent_guard();
    let cluster = cluster_without_delays();
    let mut exchange = Exchange::new(&cluster);
    exchange.put(json!({"receive": {"max_size": "1MiB"}}));
    for (options, size, reason) in [
        (json!({"encrypt": false}), 9, "insufficient-message-security"),
        (json!({"sign": false}), 9, "decryption-failed"),
        (json!({"digest_alg": "sha1"}), 9, "decryption-failed"),
        (
            json!({"enc_alg": "tripledes_192_cbc"}),
            9,
            "insufficient-message-security",
        ),
        (json!({"compress": true}), 2 << 20, "unexpected-processing-error"),
    ] {
        let disposition = exchange.disposition("refused", &vec![b'x'; size], options.clone());
        assert_eq!(disposition, format!("processed/error {reason}"), "{options}");
    }
    // Not even a configured URL gets a receipt for a message that is not verified.
    let receipts = exchange.spec["url"].as_str().unwrap().replace("/as2", "/receipts");
    exchange.put(json!({"receive": {"receipt_urls": [receipts]}}));
    let unsigned = json!({"mdn_mode": "ASYNC", "sign": false});
    let id = exchange.peer.build("refused", b"x", unsigned);
    assert_eq!(exchange.post(&id, 0), 400);

    let id = exchange.peer.build("refused", b"x", json!({"mdn_mode": "ASYNC"}));
    let url = exchange.url(0);
    for (headers, status) in [
        (json!({"receipt-delivery-option": "http://127.0.0.1:1/"}), 400),
        (json!({"AS2-To": "argosy"}), 403),
    ] {
        assert_eq!(
            exchange
                .peer
                .call("post", json!({"id": id, "url": url, "headers": headers})),
            status
        );
    }
    exchange.put(json!({"receive": {"require_login": true}}));
    assert_eq!(exchange.post(&id, 0), 401);
    assert!(!exchange.transfer.path("out/refused").exists());

    let weak = json!({"digest": "sha1", "cipher": "3des"});
    exchange.put(json!({"allow_weak_algorithms": true, "send": weak, "receive": {"require_login": false}}));
    let weak = json!({"digest_alg": "sha1", "mdn_digest_alg": "sha1", "enc_alg": "tripledes_192_cbc"});
    assert_eq!(exchange.disposition("weak", b"content", weak), "processed");
    exchange.collect("weak", b"content");
    exchange.deliver("weak", b"content");
}

#[test]
fn file_is_delivered_only_with_a_valid_receipt() {
    let cluster = shared_cluster();
    let mut exchange = Exchange::new(&cluster);
    exchange.put(json!({"send": {"receipt_timeout": "1s", "max_resends": 1}}));
    for (behavior, state, reason, count) in [
        ("no-receipt", "in-doubt", "no receipt", 2),
        ("wrong-digest", "in-doubt", "digest", 1),
        ("refuse", "failed", "unknown-order", 1),
    ] {
        exchange.peer.call("behave", json!({"behavior": behavior}));
        let before = exchange.peer.call("received", json!({})).as_array().unwrap().len();
        exchange.transfer.upload(0, &[(&format!("in/{behavior}"), b"content")]);
        let file = exchange.await_state(behavior, state);
        assert!(file["reason"].as_str().unwrap().contains(reason), "{file}");
        let requests = exchange.peer.call("received", json!({})).as_array().unwrap()[before..].to_vec();
        assert!(
            requests.len() == count && requests.iter().all(|request| request["id"] == requests[0]["id"]),
            "{requests:?}"
        );
        assert!(exchange.transfer.path("in").join(behavior).exists());
        if behavior == "wrong-digest" {
            exchange.transfer.await_status(0, |status| status["in_doubt"] == 2);
            let all = exchange.transfer.cli(0, "file retry --all").assert_ok();
            assert!(all.stdout.starts_with("0 files"), "{}", all.stdout);
            assert!(all.stderr.contains("leaves out 2 files in doubt"), "{}", all.stderr);
        }
    }
    // The refusal of a repetition says nothing about the first request.
    exchange.peer.call("behave", json!({"behavior": "refuse"}));
    let retry = format!("file retry /{}/in/no-receipt", exchange.transfer.name);
    exchange.transfer.cli(0, &retry).assert_ok();
    eventually("the file is in doubt again", TIMEOUT, || {
        let file = exchange.await_state("no-receipt", "in-doubt");
        file["reason"]
            .as_str()
            .unwrap()
            .contains("repetition")
            .then_some(())
            .ok_or_else(|| file.to_string())
    });
    exchange.peer.call("behave", json!({"behavior": "wrong-digest"}));
    let test = ["partner", "test", &exchange.transfer.name];
    assert!(cluster.cli(1, &test, b"").assert_failed().stderr.contains("digest"));
    exchange.peer.call("behave", json!({"behavior": ""}));
    assert!(
        cluster
            .cli(1, &test, b"")
            .assert_ok()
            .stdout
            .contains("with a signed receipt")
    );
    // A refusal can be that of an attacker's copy, so the retry has the same ID.
    exchange
        .transfer
        .cli(0, &format!("file retry /{}/in/refuse", exchange.transfer.name))
        .assert_ok();
    exchange.await_state("refuse", "delivered");
    let requests = exchange.peer.requests("refuse");
    assert_eq!(requests[0]["id"], requests[1]["id"]);
}

#[test]
#[ignore = "full: slow"]
fn positive_receipt_is_never_followed_by_a_second_request() {
    let cluster = shared_cluster();
    let mut exchange = Exchange::new(&cluster);
    exchange.put(json!({"send": {"receipt": "unsigned", "receipt_timeout": "1s"}}));
    exchange.peer.call("behave", json!({"behavior": "no-digest"}));
    exchange.deliver("no-digest", b"content");

    exchange.put(json!({"send": {"receipt": "signed", "receipt_url": exchange.url(1), "receipt_timeout": "1h"}}));
    exchange.peer.call("behave", json!({"behavior": "wrong-digest"}));
    exchange.transfer.upload(0, &[("in/order", b"content")]);
    let file = exchange.await_state("order", "in-doubt");
    assert!(file["reason"].as_str().unwrap().contains("verify_digest"), "{file}");
    exchange.put(json!({"send": {"verify_digest": false}}));
    exchange
        .transfer
        .cli(0, &format!("file retry /{}/in/order", exchange.transfer.name))
        .assert_ok();
    exchange.await_state("order", "delivered");
    assert_eq!(exchange.peer.requests("order").len(), 1);

    exchange.put(json!({"send": {"verify_digest": true}}));
    exchange.transfer.upload(0, &[("in/corrected", b"content")]);
    exchange.await_state("corrected", "in-doubt");
    assert_eq!(exchange.peer.call("correct_receipt", json!({})), 200);
    exchange.await_state("corrected", "delivered");
    assert_eq!(exchange.peer.requests("corrected").len(), 1);
}

#[test]
#[ignore = "full: a rare case of AS2"]
fn receipt_is_accepted_if_encrypted_and_after_a_forged_one() {
    let cluster = shared_cluster();
    let mut exchange = Exchange::new(&cluster);
    exchange.peer.call("behave", json!({"behavior": "encrypt"}));
    exchange.deliver("synchronous", b"content");

    exchange.put(json!({"send": {"receipt_url": exchange.url(1), "receipt_timeout": "1h"}}));
    exchange.deliver("asynchronous", b"content");
    exchange.verify_evidence("asynchronous", "delivered", "partner");

    exchange.peer.call("behave", json!({"behavior": "forged-first"}));
    exchange.deliver("forged", b"content");
}

#[test]
#[ignore = "full: slow"]
fn files_travel_through_a_gateway_and_an_encrypted_bucket() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::start(1);
    put_object(
        &cluster,
        "storages/bucket",
        &ObjectServer::shared(Flavor::coordinated()).bucket().spec(),
    );
    cluster.encrypt("bucket");
    let gateway = Gateway::start(&cluster, "dmz-1");
    let mut exchange = Exchange::new(&cluster);
    let name = exchange.transfer.name.clone();
    cluster
        .cli(0, &["account", "set", &name, "--home-storage", "bucket", "--wait"], b"")
        .assert_ok();
    exchange
        .service
        .update(&json!({"gateways": ["dmz-1"], "publish_unencrypted": true}));
    let url = format!("http://{}:{}/as2", gateway.address, exchange.service.port);
    exchange.put(json!({"gateways": ["dmz-1"], "send": {"receipt_url": url}}));
    // This has two parts in the bucket.
    let content = random_bytes(1, 6 << 20);
    let id = exchange.peer.build("large", &content, json!({"mdn_mode": "ASYNC"}));
    eventually("the gateway listens", TIMEOUT, || {
        let status = exchange.peer.call("post", json!({"id": id, "url": url}));
        (status == 200).then_some(()).ok_or_else(|| status.to_string())
    });
    assert_eq!(exchange.peer.await_receipt(&id)["disposition"], "processed");
    assert_eq!(
        exchange
            .peer
            .call("run_case", json!({"name": "attachments", "url": url})),
        true
    );

    // The transfer returns what has arrived.
    exchange
        .transfer
        .put(json!({"source": {"storage": "bucket", "path": format!("/{name}/out"), "stable_for": "0s"}}));
    exchange.transfer.await_events("transfer-delivered", 3);
    for (name, content) in [("large", &content[..]), ("part", b"one"), ("part-1", b"two")] {
        let hashes = exchange
            .peer
            .requests(name)
            .into_iter()
            .map(|mut request| request["sha256"].take());
        assert_eq!(Vec::from_iter(hashes), [sha256(content)], "{name}");
    }
}

#[test]
#[ignore = "full: a rare case of AS2"]
fn positive_receipt_has_its_file_after_a_failed_scan_and_a_lost_upload() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let mut exchange = Exchange::new(&cluster);
    let mut scanner = json!({"type": "clamd", "address": "127.0.0.1:1"});
    put_object(&cluster, "scanners/down", &scanner);
    cluster
        .cli(0, &words("storage set files --scanner down --wait"), b"")
        .assert_ok();
    let id = exchange.peer.build("order.edi", b"content", json!({}));
    assert_eq!([exchange.post(&id, 0), exchange.post(&id, 0)], [503, 503]);
    let staging = fs::read_dir(cluster.path("files/.argosy-staging")).unwrap().flatten();
    let mut staged = staging
        .flat_map(|folder| fs::read_dir(folder.path()))
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    fs::remove_file(
        staged
            .find(|path| fs::read(path).is_ok_and(|data| data == b"content"))
            .unwrap(),
    )
    .unwrap();
    scanner["on_failure"] = "accept".into();
    put_object(&cluster, "scanners/down", &scanner);
    assert_eq!(exchange.post(&id, 0), 200);
    exchange.collect("order.edi", b"content");
    assert_eq!(
        eventually("the event", TIMEOUT, || search(&cluster, "--type as2-received")
            .pop()
            .ok_or_else(String::new))["repeated"],
        true
    );
}

fn start_with_scripts(cluster: &Cluster, node: usize) {
    cluster.nodes[node].start_with(|command| {
        command.env("ARGOSY_ENABLE_SCRIPTS", "true");
    });
    cluster.wait_ready(node);
}

/// Returns the number of files in and below `folder`.
fn count_files(folder: &Path) -> usize {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries
        .map(|entry| {
            if entry.path().is_dir() {
                count_files(&entry.path())
            } else {
                1
            }
        })
        .sum()
}

#[test]
#[ignore = "full: kills a node seven times"]
fn message_is_published_once_if_the_receiving_node_dies() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    for node in 0..3 {
        cluster.nodes[node].stop();
        start_with_scripts(&cluster, node);
    }
    let mut exchange = Exchange::new(&cluster);
    let content = random_bytes(1, 4 << 20);
    // The scan comes between the commit of the message and the publication of its file.
    let source = format!("cat >/dev/null; curl --silent --noproxy '*' {}", exchange.spec["url"]);
    put_object(&cluster, "scripts/gate", &json!({"source": source}));
    put_object(&cluster, "scanners/gate", &json!({"type": "script", "script": "gate"}));
    cluster
        .cli(0, &words("storage set files --scanner gate --wait"), b"")
        .assert_ok();
    // Some steps last only milliseconds.
    let spin = |condition: &dyn Fn() -> bool| {
        let started = std::time::Instant::now();
        while !condition() {
            assert!(started.elapsed() < TIMEOUT);
        }
    };
    for step in ["in-request", "writing", "scanning", "published", "refuse-receipts"] {
        let mode = if step == "refuse-receipts" { "ASYNC" } else { "SYNC" };
        let id = exchange.peer.build(step, &content, json!({"mdn_mode": mode}));
        let before = count_files(&cluster.path("files"));
        exchange.peer.call("behave", json!({"behavior": step}));
        exchange
            .peer
            .call("post", json!({"id": id, "url": exchange.url(1), "background": true}));
        match step {
            "writing" => spin(&|| count_files(&cluster.path("files")) > before),
            "published" => spin(&|| exchange.transfer.path("out/published").exists()),
            _ => drop(exchange.peer.call("await_gate", json!({}))),
        }
        // Any node may be the one that sends receipts.
        if mode == "ASYNC" {
            for node in [0, 2] {
                cluster.nodes[node].kill();
                start_with_scripts(&cluster, node);
            }
        }
        cluster.nodes[1].kill();
        exchange.peer.call("behave", json!({"behavior": ""}));
        if mode == "SYNC" {
            eventually("the message is accepted", 2 * TIMEOUT, || {
                Some(exchange.post(&id, 2))
                    .filter(|status| status == 200)
                    .ok_or_else(String::new)
            });
        }
        assert_eq!(exchange.peer.await_receipt(&id)["disposition"], "processed", "{step}");
        exchange.collect(step, &content);
        start_with_scripts(&cluster, 1);
        assert_eq!(exchange.post(&id, 1), 200, "{step}");
        assert!(!exchange.transfer.path("out").join(step).exists(), "{step}");
        exchange.verify_evidence(step, "arrived", "argosy");
    }
}

#[test]
#[ignore = "full: kills a node three times"]
fn message_keeps_its_id_if_the_sending_node_dies() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let mut exchange = Exchange::new(&cluster);
    let content = random_bytes(1, 4 << 20);
    for step in ["before-reading", "before-responding", "before-receipt"] {
        let owner = exchange.transfer.await_owner(0, None);
        let other = (owner + 1) % 3;
        if step == "before-receipt" {
            exchange.put(json!({"send": {"receipt_url": exchange.url(other), "receipt_timeout": "20s"}}));
        }
        exchange.peer.call("behave", json!({"behavior": step}));
        exchange.transfer.upload(other, &[(&format!("in/{step}"), &content)]);
        exchange.peer.call("await_gate", json!({}));
        cluster.nodes[owner].kill();
        exchange.peer.call("behave", json!({"behavior": ""}));
        await_names(&exchange.transfer.path("in"), &[]);
        let requests = exchange.peer.requests(step);
        assert!(
            requests.iter().all(|request| request == &requests[0]) && requests[0]["sha256"] == sha256(&content),
            "{requests:?}"
        );
        cluster.nodes[owner].start();
        cluster.wait_ready(owner);
        exchange.verify_evidence(step, "delivered", "partner");
    }
    assert_eq!(exchange.transfer.await_events("transfer-delivered", 3).len(), 3);
}

//! Tests of delivery: outages of the target and of nodes, dead letters, and what administrators see of them.

use std::net::Ipv4Addr;

use serde_json::{Value, json};

use crate::support::background::BackgroundClient;
use crate::support::client::python_command;
use crate::support::process::CommandOutput;
use crate::support::{Account, Cluster, Login, address, concurrent_guard, eventually, limits};

/// A cluster with the handler `erp`, whose target is not running yet.
struct Fixture {
    cluster: Cluster,
    account: Account,
    address: Ipv4Addr,
}

impl Fixture {
    fn start(nodes: usize) -> Self {
        let cluster = Cluster::start(nodes);
        let account = Account::create(&cluster);
        let address = address::allocate_client();
        let fixture = Self {
            cluster,
            account,
            address,
        };
        fixture.upload(nodes - 1, "history.csv");
        let yaml = r#"
objects:
- kind: event-handler
  name: erp
  spec:
    filter: {events: [file-arrived], path: "**/*.csv"}
    action: {type: webhook, url: "http://ADDRESS:9000/hook", allow_private_network: true}
    max_retry_delay: 200ms
"#;
        let yaml = yaml.replace("ADDRESS", &address.to_string());
        fixture
            .cluster
            .cli(0, &["apply", "-f", "-"], yaml.as_bytes())
            .assert_ok();
        fixture
    }

    fn target(&self, strict: bool) -> BackgroundClient {
        let arguments = json!({"address": self.address, "strict": strict});
        let mut target = BackgroundClient::start(python_command("hook_target.py", &arguments.to_string()));
        target.expect("listening");
        target
    }

    fn upload(&self, node: usize, names: &str) {
        let file = self.account.write_local_file(&self.cluster, "source", b"a,b\n");
        let commands = names.split(' ').map(|name| format!("put {} {name}\n", file.display()));
        Login::new(&self.cluster, &self.account, node)
            .sftp(&commands.collect::<String>())
            .assert_ok();
    }

    fn cli(&self, node: usize, line: &str) -> CommandOutput {
        self.cluster.cli(node, &line.split(' ').collect::<Vec<_>>(), b"")
    }

    /// Waits until the output of a command satisfies `check`, and returns it.
    #[track_caller]
    fn await_output(&self, node: usize, line: &str, check: impl Fn(&str) -> bool) -> String {
        eventually(line, limits::LINE, || {
            let output = self.cli(node, line).combined();
            if check(&output) { Ok(output) } else { Err(output) }
        })
    }
}

/// Asserts that the next event is about `path`, and returns it.
#[track_caller]
fn expect(target: &mut BackgroundClient, path: &str) -> Value {
    let event = target.expect("event")["event"].take();
    assert_eq!(event["path"], path, "{event}");
    event
}

#[test]
#[ignore = "full: slow"]
fn events_wait_for_the_target_and_rejected_ones_can_be_retried() {
    let _guard = concurrent_guard();
    let fixture = Fixture::start(1);
    fixture.upload(0, "a.csv other.txt bad-1.csv b.csv bad-2.csv");
    fixture.await_output(0, "event-handler list", |list| {
        list.contains("failing") && list.contains("refused")
    });
    let status = fixture.cli(0, "status").assert_ok().combined();
    assert!(status.contains("event handler erp is failing"), "{status}");
    let metrics = fixture.cluster.api(0).get("/metrics").text();
    assert!(
        metrics.contains("argosy_handler_failing{handler=\"erp\"} 1"),
        "{metrics}"
    );
    fixture.cli(0, "event-handler test erp").assert_failed();

    let mut target = fixture.target(true);
    expect(&mut target, "/a.csv");
    expect(&mut target, "/b.csv");
    let letters = fixture.await_output(0, "event-handler dead-letter list erp", |list| {
        list.contains("/bad-2.csv")
    });
    let row = |path: &str| {
        letters
            .lines()
            .find(|line| line.contains(path) && line.contains("422"))
            .unwrap()
    };
    let [first, second] = ["/bad-1.csv", "/bad-2.csv"].map(|path| row(path).split(' ').next().unwrap());
    fixture.cli(0, "event-handler test erp").assert_ok();
    assert_eq!(expect(&mut target, "/argosy-test.txt")["test"], true);

    drop(target);
    let mut target = fixture.target(false);
    fixture
        .cli(0, "event-handler dead-letter discard erp unknown")
        .assert_failed();
    fixture
        .cli(0, &format!("event-handler dead-letter discard erp {first}"))
        .assert_ok();
    fixture.cli(0, "event-handler dead-letter retry erp --all").assert_ok();
    assert_eq!(expect(&mut target, "/bad-2.csv")["id"], second);
    fixture.await_output(0, "event-handler dead-letter list erp", |list| !list.contains(".csv"));

    let slow = format!(
        "--type webhook --url http://{}:9000/slow --allow-private-network true",
        fixture.address
    );
    fixture
        .cli(
            0,
            &format!("event-handler create slow --event file-arrived {slow} --timeout 10m"),
        )
        .assert_ok();
    fixture.upload(0, "c.csv d.csv");
    expect(&mut target, "/c.csv");
    expect(&mut target, "/d.csv");

    for (flags, hint) in [
        (
            "--event file-arived",
            "--event is not the name of an event\n  hint: did you mean file-arrived?",
        ),
        ("--path /in/[", "--path is not a valid glob"),
        ("--path-regex (", "--path-regex is not a valid regular expression"),
        ("--type syslog", "--host is missing"),
    ] {
        let error = fixture
            .cli(0, &format!("event-handler set erp {flags}"))
            .assert_failed()
            .combined();
        assert!(error.contains(hint), "{error}");
    }
    fixture.cluster.assert_no_panics();
}

#[test]
#[ignore = "full: waits for the leader to take over a journal"]
fn delivery_survives_the_loss_of_a_node_and_of_the_quorum() {
    let _guard = concurrent_guard();
    let fixture = Fixture::start(3);
    let cluster = &fixture.cluster;
    let victim = fixture.cluster.leader(0);
    let others = [(victim + 1) % 3, (victim + 2) % 3];
    fixture.upload(victim, "orphan.csv");
    for node in others {
        fixture.await_output(node, "events search --type file-arrived", |found| {
            found.contains("/orphan.csv")
        });
    }
    cluster.nodes[victim].kill();
    let mut target = fixture.target(true);
    assert_eq!(expect(&mut target, "/orphan.csv")["node"], cluster.nodes[victim].name);

    // The leader commits a dead letter together with its cursors, so the returning node repeats nothing.
    fixture.upload(cluster.leader(others[0]), "bad.csv");
    fixture.await_output(others[0], "event-handler dead-letter list erp", |list| {
        list.contains("/bad.csv")
    });
    cluster.nodes[victim].start();
    cluster.wait_ready(victim);
    drop(target);
    let mut target = fixture.target(false);
    fixture
        .cli(victim, "event-handler dead-letter retry erp --all")
        .assert_ok();
    expect(&mut target, "/bad.csv");

    for node in others {
        cluster.nodes[node].kill();
    }
    fixture.upload(victim, "no-quorum.csv");
    expect(&mut target, "/no-quorum.csv");
    cluster.nodes[victim].stop();
    cluster.nodes[victim].start();
    cluster.wait_ready(victim);
    fixture.upload(victim, "restarted.csv");
    expect(&mut target, "/restarted.csv");
    cluster.assert_no_panics();
}

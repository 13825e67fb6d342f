//! Without a quorum the rest serves what it knows and refuses changes at once; what returns enforces what it missed.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;

use crate::support::account::noise;
use crate::support::cluster::Node;
use crate::support::{Account, Cluster, Login, alone, eventually, limits};

/// More changes than a node keeps in its log for one that is away.
const CHANGES_BEYOND_THE_LOG: usize = 11_000;
/// A snapshot of so small a state is written after every 5,000 changes, and as many stay in the log behind it: only the
/// second, which ends beyond this, leaves none of the first changes there.
const BEFORE_SECOND_SNAPSHOT: u64 = 9_000;
/// How many make the changes at one time.
const WRITERS: usize = 16;
/// A leader tries a member that is away once a second, and a try lasts 2 s where the member's machine still takes the
/// connection. Only with the next one after its own snapshot is written does it see that its log is too short.
const NEXT_TRY: Duration = Duration::from_secs(10);
/// What a node logs when it is given a snapshot.
const JUMPED: &str = "the state has jumped to the leader's snapshot";

/// Does this to all nodes but `last`.
fn to_others(cluster: &Cluster, last: usize, act: fn(&Node)) {
    for at in (0..3).filter(|at| *at != last) {
        act(&cluster.nodes[at]);
    }
}

/// The only node that is left refuses each change, with a reason.
fn refuses_changes_at_once(cluster: &Cluster, last: usize) {
    let api = cluster.api(last);
    for _ in 0..5 {
        let begun = Instant::now();
        let problem = api.put("/api/v1/accounts/late", &json!({})).problem(&[503]).json();
        let took = begun.elapsed();
        assert!(took < limits::REFUSED, "a refusal took {took:?}: {problem}");
        assert!(problem["detail"].as_str().unwrap_or_default().len() > 20, "{problem}");
    }
}

fn takes_changes_again(cluster: &Cluster, at: usize) {
    eventually("changes are taken again", limits::START, || {
        let answer = cluster.api(at).try_put("/api/v1/accounts/late", &[], &json!({}))?;
        if answer.status == 200 {
            Ok(())
        } else {
            Err(answer.text())
        }
    });
}

#[test]
fn the_last_of_three_nodes_serves_stays_ready_and_refuses_changes_at_once() {
    let _alone = alone();
    let cluster = Cluster::start(3);
    let account = Account::create(&cluster);
    account.plant_long("long", 32 << 20);
    let last = (cluster.leader(0) + 1) % 3;
    let mut reader = Login::new(&cluster, &account, last).talk("slow_get.py", json!({"path": "/long"}));
    reader.expect("bytes");
    to_others(&cluster, last, Node::kill);
    refuses_changes_at_once(&cluster, last);
    let api = cluster.api(last);
    eventually("the loss shows", limits::REFUSED, || {
        let status = api.get("/health/cluster").status;
        (status == 503).then_some(()).ok_or_else(|| status.to_string())
    });
    assert_eq!(api.get("/health/ready").status, 200);
    assert_eq!(api.get("/health/live").status, 200);
    assert_eq!(api.get("/api/v1/status").ok().json()["quorum"], false);
    api.get("/api/v1/sessions").ok();
    let refused = api.get(&account.path()).problem(&[503]);
    assert!(refused.text().contains("consistency=local"), "{}", refused.text());
    api.get(&format!("{}?consistency=local", account.path())).ok();
    // Logins by every means, downloads and uploads go on.
    let login = Login::new(&cluster, &account, last);
    assert!(login.works());
    assert!(login.clone().by_password().works());
    let (file, back) = (cluster.path("up"), cluster.path("down"));
    std::fs::write(&file, noise(8, 3_000_000)).unwrap();
    login
        .sftp(&format!("put {} /up\nget /up {}", file.display(), back.display()))
        .ok();
    assert_eq!(std::fs::read(&back).unwrap(), noise(8, 3_000_000));
    reader.expect("bytes");
    assert!(reader.drain().iter().all(|report| report.get("ended").is_none()));
    // It starts alone, too, and serves from what it has.
    cluster.nodes[last].kill();
    cluster.nodes[last].start();
    let begun = Instant::now();
    cluster.wait_ready(last);
    assert!(
        begun.elapsed() < Duration::from_secs(15),
        "ready only after {:?}",
        begun.elapsed()
    );
    assert!(Login::new(&cluster, &account, last).works());
    // With the others back, changes are taken again.
    to_others(&cluster, last, Node::start);
    takes_changes_again(&cluster, last);
    cluster.no_panics();
}

#[test]
fn a_leader_alone_and_a_follower_of_silent_nodes_refuse_changes_at_once() {
    let _alone = alone();
    let cluster = Cluster::start(3);
    let follower = (cluster.leader(0) + 1) % 3;
    to_others(&cluster, follower, Node::freeze);
    // Who has just heard its leader waits for the answer until the connection is given up; what was sent is unknown then.
    let api = cluster.api(follower);
    api.put("/api/v1/accounts/late", &json!({})).problem(&[503, 504]);
    refuses_changes_at_once(&cluster, follower);
    to_others(&cluster, follower, Node::thaw);
    takes_changes_again(&cluster, follower);
    let leader = cluster.leader(follower);
    to_others(&cluster, leader, Node::kill);
    refuses_changes_at_once(&cluster, leader);
    cluster.no_panics();
}

/// Makes so many changes, as root on the node that leads, as node `asked` has it: without a token, a handshake and a way
/// through another node for each, the processor is there for the changes alone, and those of many writers share a sync.
fn many_changes(cluster: &Cluster, asked: usize, count: usize) {
    if count == 0 {
        return;
    }
    let next = AtomicUsize::new(0);
    let leader = &cluster.nodes[cluster.leader(asked)];
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            let next = &next;
            scope.spawn(move || {
                let mut number = next.fetch_add(1, Ordering::Relaxed);
                while number < count {
                    change_as_root(leader, writer, number);
                    number = next.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
    });
    // Another one may lead by now.
    let leader = &cluster.nodes[cluster.leader(asked)];
    eventually("a log without the first changes", limits::START, || {
        let last = last_in_snapshots(leader);
        if last > BEFORE_SECOND_SNAPSHOT {
            Ok(())
        } else {
            Err(format!("the newest snapshot ends at {last}"))
        }
    });
    std::thread::sleep(NEXT_TRY);
}

/// The last log index in a node's snapshots, which begin their names with it.
fn last_in_snapshots(node: &Node) -> u64 {
    let files = std::fs::read_dir(node.data.join("cluster/snapshots")).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let whole = names.filter(|name| name.ends_with(".snapshot"));
    let indexes = whole.filter_map(|name| name.split('-').next()?.parse::<u64>().ok());
    indexes.max().unwrap_or(0)
}

fn change_as_root(node: &Node, writer: usize, number: usize) {
    let body = json!({"spec": {"max_sessions": 1 + number}}).to_string();
    let request = format!(
        "PUT /api/v1/accounts/filler-{writer} HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = UnixStream::connect(node.data.join("admin.sock")).unwrap();
    stream.set_read_timeout(Some(limits::ANSWER)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 "), "change {number}: {answer}");
}

#[test]
fn a_node_that_missed_a_revocation_enforces_it_when_it_returns() {
    let _alone = alone();
    let cluster = Cluster::start(3);
    let away = (cluster.leader(0) + 1) % 3;
    let others: Vec<_> = (0..3).filter(|at| *at != away).collect();
    for changes in [0, CHANGES_BEYOND_THE_LOG] {
        let mut account = Account::create(&cluster);
        let staying = Account::create(&cluster);
        let mut session = Login::new(&cluster, &account, away).talk("idle.py", json!({}));
        let mut stays = Login::new(&cluster, &staying, away).talk("idle.py", json!({}));
        session.expect("started");
        stays.expect("started");
        let text = cluster.nodes[away].said().len();
        cluster.nodes[away].freeze();
        account.commit(&cluster, others[0], json!({"enabled": false}));
        many_changes(&cluster, others[0], changes);
        cluster.nodes[away].thaw();
        session.within("ended", Duration::from_secs(30));
        assert!(!Login::new(&cluster, &account, away).works(), "after {changes} changes");
        // It was told of the revocation itself, or jumps over it: later, where what was on its way told of it before.
        let jumped = || cluster.nodes[away].said()[text..].contains(JUMPED);
        if changes > 0 {
            eventually("a jump to the leader's snapshot", limits::START, || {
                jumped().then_some(()).ok_or_else(|| {
                    let stand = |at: usize| {
                        let status = cluster.api(at).ask("GET", "/api/v1/status", &[], b"")?.json();
                        Ok::<_, String>(format!("{at}: {} of {}", status["applied"], status["last_log"]))
                    };
                    let stands: Vec<_> = (0..3).map(stand).collect();
                    format!("{away} was away; applied: {stands:?}; {}", cluster.nodes[away].tail())
                })
            });
        } else {
            assert!(!jumped(), "a snapshot was sent for a single change");
        }
        stays.say("list /");
        assert!(
            stays.expect("did")["error"].is_null(),
            "a session that nothing concerns was disturbed"
        );
        assert!(Login::new(&cluster, &staying, away).works());
        let path = format!("{}?wait=enforced&timeout=20s", staying.path());
        cluster
            .api(others[0])
            .put(&path, &json!({"home": staying.spec["home"]}))
            .enforced();
    }
    cluster.no_panics();
}

#[test]
#[ignore = "full: makes 11,000 changes"]
fn a_node_that_was_down_for_many_changes_starts_from_a_snapshot_with_the_same_state() {
    let _alone = alone();
    let cluster = Cluster::start(3);
    let away = (cluster.leader(0) + 1) % 3;
    let others: Vec<_> = (0..3).filter(|at| *at != away).collect();
    cluster.nodes[away].kill();
    many_changes(&cluster, others[0], CHANGES_BEYOND_THE_LOG);
    let made = Account::new(&cluster);
    cluster.api(others[0]).put(&made.path(), &made.spec).ok();
    cluster.nodes[away].start();
    cluster.wait_ready(away);
    eventually("the same state on all nodes", Duration::from_secs(60), || {
        let states: Vec<_> = (0..3)
            .map(|at| {
                let status = cluster.api(at).ask("GET", "/api/v1/status", &[], b"")?.json();
                Ok((status["applied"].clone(), status["state_hash"].clone()))
            })
            .collect::<Result<_, String>>()?;
        let same = states.iter().all(|state| *state == states[0] && state.1.is_string());
        if same { Ok(()) } else { Err(format!("{states:?}")) }
    });
    assert!(cluster.nodes[away].said().contains(JUMPED));
    assert!(Login::new(&cluster, &made, away).works());
    cluster.no_panics();
}

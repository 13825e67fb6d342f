use argosy_model::catalog::testing::object;
use argosy_model::catalog::{Account, AllowList};
use argosy_model::ids::Name;
use futures_util::FutureExt;

use super::*;
use crate::testing::Standalone;

const CLIENT_IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
const OTHER_IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(198, 51, 100, 1));

/// An in-process leader that creates bans by writing them to the view.
struct Cluster {
    view: Mutex<Arc<View>>,
    aggregator: Mutex<FailureAggregator>,
    status: Mutex<LeaderStatus>,
}

struct Member(Arc<Cluster>, u64);

impl FailureReporter for Member {
    fn leader_status(&self) -> LeaderStatus {
        *self.0.status.lock()
    }

    fn report(&self, report: FailureReport) -> BoxFuture<'static, Result<FailureTotals, LeaderError>> {
        let cluster = self.0.clone();
        let node = self.1;
        Box::pin(async move {
            if !cluster.status.lock().has_leader {
                return Err(LeaderError::NoLeader);
            }
            let aggregator = cluster.aggregator.lock();
            let mut latest = cluster.view.lock();
            let mut view = View::clone(&latest);
            let mut totals = aggregator.record(node, &report, Instant::now());
            let new_bans = aggregator.required_bans(&latest, &report, &totals, UnixMillis(0));
            for (name, ban) in &new_bans {
                view.bans.insert(name.clone(), object(name.as_str(), ban.clone()));
            }
            aggregator.settle(&new_bans, &report, &mut totals);
            *latest = Arc::new(view);
            Ok(totals)
        })
    }
}

/// Creates three nodes and two accounts: `alice`, allowed from anywhere, and `bob`, allowed only from 198.51.100.0/24.
fn cluster(per_address: u32, per_account: u32) -> (Arc<Cluster>, Vec<Throttle>) {
    let mut view = View::default();
    let mut settings = Settings::default();
    settings.throttle.max_failures_per_address = per_address;
    settings.throttle.max_failures_per_account = per_account;
    settings.throttle.exempt_networks = vec!["203.0.113.0/24".parse().unwrap(), "2001:db8:1:ee::/64".parse().unwrap()];
    let add_account = |view: &mut View, name: &str, allowed_networks| {
        let account = Account {
            enabled: true,
            allowed_networks,
            ..Account::default()
        };
        view.accounts.insert(Name::parse(name).unwrap(), object(name, account));
    };
    add_account(&mut view, "alice", AllowList::Any);
    add_account(
        &mut view,
        "bob",
        AllowList::Only(vec!["198.51.100.0/24".parse().unwrap()]),
    );
    view.settings
        .insert(Name::parse("cluster").unwrap(), object("cluster", settings));
    let cluster = Arc::new(Cluster {
        view: Mutex::new(Arc::new(view)),
        aggregator: Mutex::default(),
        status: Mutex::new(LeaderStatus {
            has_leader: true,
            voters: 3,
        }),
    });
    let nodes = (1..=3).map(|node| start_node(&cluster, node, 0));
    (cluster.clone(), nodes.collect())
}

/// Creates a node with the given start time.
fn start_node(cluster: &Arc<Cluster>, node: u64, started_at: i64) -> Throttle {
    let views: ViewSource = {
        let cluster = cluster.clone();
        Arc::new(move || cluster.view.lock().clone())
    };
    let member = Member(cluster.clone(), node);
    Throttle::new(views, Clock::fixed(UnixMillis(started_at)), Arc::new(member))
}

/// Fails logins on the nodes round-robin until blocked, and returns the number of attempts.
async fn fail_until_blocked(nodes: &[&Throttle], username: &str, client_ip: IpAddr) -> u32 {
    let mut attempts = 0;
    while attempts < 100 {
        let node = nodes[attempts as usize % nodes.len()];
        if node.lockout(username, client_ip, AuthMethod::Password).is_some() {
            break;
        }
        node.record_failure(username, client_ip).await;
        attempts += 1;
    }
    attempts
}

/// Fails logins on the nodes round-robin until blocked, and returns the number of attempts. Each attempt uses a new
/// account and a new /64 of 2001:db8:1::/48, `step` networks after the previous one.
async fn spray_until_blocked(nodes: &[Throttle], step: u16) -> u16 {
    let mut attempts = 0;
    while attempts < 200 {
        let node = &nodes[usize::from(attempts) % nodes.len()];
        let username = format!("account-{attempts}");
        let client_ip = neighbour(attempts * step);
        if node.lockout(&username, client_ip, AuthMethod::Password).is_some() {
            break;
        }
        node.record_failure(&username, client_ip).await;
        attempts += 1;
    }
    attempts
}

fn neighbour(network: u16) -> IpAddr {
    std::net::Ipv6Addr::new(0x2001, 0xdb8, 1, network, 0, 0, 0, 1).into()
}

fn bans(cluster: &Cluster) -> Vec<String> {
    let view = cluster.view.lock();
    view.bans.keys().map(|name| name.as_str().to_owned()).collect()
}

/// A reporter that yields once before it responds.
struct SlowReporter(Member);

impl FailureReporter for SlowReporter {
    fn leader_status(&self) -> LeaderStatus {
        self.0.leader_status()
    }

    fn report(&self, report: FailureReport) -> BoxFuture<'static, Result<FailureTotals, LeaderError>> {
        let response = self.0.report(report);
        Box::pin(async move {
            tokio::task::yield_now().await;
            response.await
        })
    }
}

#[tokio::test]
async fn reports_failure_if_client_disconnects() {
    let (one, _) = cluster(3, 0);
    let views = one.clone();
    let leader = SlowReporter(Member(one.clone(), 1));
    let views: ViewSource = Arc::new(move || views.view.lock().clone());
    let node = Throttle::new(views, Clock::fixed(UnixMillis(0)), Arc::new(leader));
    for _ in 0..3 {
        assert!(node.record_failure("alice", CLIENT_IP).now_or_never().is_none());
    }
    let banned = async {
        while bans(&one).is_empty() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let banned = tokio::time::timeout(Duration::from_secs(60), banned).await;
    banned.expect("the failures did not reach the leader");
}

#[tokio::test]
async fn limit_is_shared_across_nodes() {
    let (one, nodes) = cluster(10, 0);
    assert_eq!(fail_until_blocked(&[&nodes[0]], "alice", CLIENT_IP).await, 10);
    assert_eq!(bans(&one), ["auto-address-192.0.2.1"]);
    let (three, nodes) = cluster(10, 0);
    let all: Vec<_> = nodes.iter().collect();
    assert_eq!(fail_until_blocked(&all, "alice", CLIENT_IP).await, 10);
    assert_eq!(bans(&three), ["auto-address-192.0.2.1"]);
    assert_eq!(nodes[2].lockout("bob", OTHER_IP, AuthMethod::Password), None);
    assert!(matches!(
        nodes[1].lockout("bob", CLIENT_IP, AuthMethod::Password),
        Some(Lockout::Immediate(_))
    ));
}

#[tokio::test]
async fn address_ban_blocks_all_passwords_but_no_keys() {
    let (_cluster, nodes) = cluster(3, 0);
    nodes[0].record_success("alice", CLIENT_IP);
    assert_eq!(fail_until_blocked(&[&nodes[0]], "alice", CLIENT_IP).await, 3);
    assert_eq!(nodes[0].lockout("alice", CLIENT_IP, AuthMethod::Key), None);
}

async fn fail_with(node: &Throttle, username: &str, hash: &str, password: &str, client_ip: IpAddr) {
    let id = node.attempt_id(username, hash, password, client_ip);
    node.record_failure_once(id, false, username, client_ip).await;
}

#[tokio::test]
async fn repeated_attempt_counts_once_across_nodes() {
    for (username, hash, password) in [
        ("bob", "h", "old"),
        ("alice", "changed", "old"),
        ("alice", "h", "other"),
    ] {
        let (cluster, nodes) = cluster(2, 0);
        fail_with(&nodes[0], "alice", "h", "old", OTHER_IP).await;
        for node in nodes.iter().cycle().take(9) {
            fail_with(node, "alice", "h", "old", CLIENT_IP).await;
        }
        assert!(bans(&cluster).is_empty());
        fail_with(&nodes[1], username, hash, password, CLIENT_IP).await;
        assert_eq!(
            bans(&cluster),
            ["auto-address-192.0.2.1"],
            "{username} {hash} {password}"
        );
    }
}

#[tokio::test]
async fn guesses_during_account_ban_count_again_afterwards() {
    let (cluster, nodes) = cluster(0, 1);
    for password in ["before", "during"] {
        fail_with(&nodes[0], "alice", "h", password, CLIENT_IP).await;
    }
    let is_known = |password| {
        let id = nodes[0].attempt_id("alice", "h", password, CLIENT_IP);
        nodes[0].earlier_match(id).is_some()
    };
    assert!(is_known("before") && is_known("during"));
    let mut view = View::clone(&cluster.view.lock());
    view.bans.clear();
    *cluster.view.lock() = Arc::new(view);
    assert!(is_known("before") && !is_known("during"));
}

#[tokio::test]
async fn attempts_that_share_a_limit_share_a_slot() {
    for (per_account, first_ip, second_name, second_ip, waits) in [
        (0, CLIENT_IP, "bob", CLIENT_IP, true),
        (0, CLIENT_IP, "alice", OTHER_IP, false),
        (5, CLIENT_IP, "alice", OTHER_IP, true),
        (0, neighbour(1), "bob", neighbour(0x100), true),
    ] {
        let (_cluster, nodes) = cluster(10, per_account);
        let _first = nodes[0].reserve_slot("alice", first_ip).await.unwrap();
        let second = nodes[0].reserve_slot(second_name, second_ip).now_or_never();
        assert_eq!(second.is_none(), waits, "{second_name} from {second_ip}");
    }
}

/// A leader that rejects every report, as one does that cannot write its log.
struct FailingLeader;

impl FailureReporter for FailingLeader {
    fn leader_status(&self) -> LeaderStatus {
        LeaderStatus {
            has_leader: true,
            voters: 3,
        }
    }

    fn report(&self, report: FailureReport) -> BoxFuture<'static, Result<FailureTotals, LeaderError>> {
        Standalone.report(report)
    }
}

#[tokio::test]
async fn address_limit_is_split_if_reports_fail() {
    let (cluster, _) = cluster(10, 0);
    let views: ViewSource = Arc::new(move || cluster.view.lock().clone());
    let node = Throttle::new(views, Clock::fixed(UnixMillis(0)), Arc::new(FailingLeader));
    assert_eq!(fail_until_blocked(&[&node], "alice", CLIENT_IP).await, 3);
}

#[tokio::test]
async fn rotating_ipv6_networks_bans_enclosing_prefix() {
    for (step, expected, ban) in [
        (1, 40, "auto-network-2001:db8:1::-56"),
        (256, 160, "auto-network-2001:db8:1::-48"),
    ] {
        let (cluster, nodes) = cluster(10, 0);
        assert_eq!(spray_until_blocked(&nodes, step).await, expected, "{ban}");
        assert_eq!(bans(&cluster), [ban]);
        let mut view = View::clone(&cluster.view.lock());
        view.bans.clear();
        *cluster.view.lock() = Arc::new(view);
        assert_eq!(
            spray_until_blocked(&nodes, step).await,
            expected,
            "{ban}, after it was lifted"
        );
    }
}

#[tokio::test]
async fn prefix_ban_exempts_keys_and_recent_logins() {
    let (_cluster, nodes) = cluster(10, 0);
    nodes[0].record_success("alice", neighbour(0xaa));
    assert_eq!(spray_until_blocked(&nodes, 1).await, 40);
    for (username, network, method, is_blocked) in [
        ("alice", 0xaa, AuthMethod::Password, false),
        ("bob", 0xaa, AuthMethod::Password, true),
        ("bob", 0xaa, AuthMethod::Key, false),
        ("bob", 0xee, AuthMethod::Password, false),
        ("bob", 0x100, AuthMethod::Password, false),
    ] {
        let lockout = nodes[0].lockout(username, neighbour(network), method);
        assert_eq!(
            lockout.is_some(),
            is_blocked,
            "{username} from {network:x}: {lockout:?}"
        );
    }
}

#[tokio::test]
async fn single_ipv6_network_cannot_trigger_prefix_ban() {
    let (cluster, nodes) = cluster(10, 0);
    let all: Vec<_> = nodes.iter().collect();
    assert_eq!(fail_until_blocked(&all, "alice", neighbour(0)).await, 10);
    // Simulate attempts that were in flight when the ban started.
    for _ in 0..200 {
        nodes[0].record_failure("alice", neighbour(0)).await;
    }
    nodes[0].record_failure("alice", neighbour(1)).await;
    assert_eq!(bans(&cluster), ["auto-address-2001:db8:1::"]);
}

#[tokio::test]
async fn nat64_client_is_banned_individually() {
    let (cluster, nodes) = cluster(10, 0);
    let all: Vec<_> = nodes.iter().collect();
    let [attacker, other] = ["64:ff9b::192.0.2.1", "64:ff9b::192.0.2.2"].map(|client_ip| client_ip.parse().unwrap());
    assert_eq!(fail_until_blocked(&all, "alice", attacker).await, 10);
    assert_eq!(bans(&cluster), ["auto-address-64:ff9b::c000:201"]);
    assert_eq!(nodes[0].lockout("alice", other, AuthMethod::Password), None);
}

#[tokio::test]
async fn alternating_typos_and_logins_do_not_ban_prefix() {
    for has_leader in [true, false] {
        let (cluster, nodes) = cluster(10, 0);
        cluster.status.lock().has_leader = has_leader;
        for round in 0..120 {
            let node = &nodes[round % nodes.len()];
            node.record_failure("alice", neighbour(0)).await;
            node.record_success("alice", neighbour(0));
        }
        assert!(bans(&cluster).is_empty(), "has_leader: {has_leader}");
        for node in &nodes {
            assert_eq!(
                node.lockout("bob", neighbour(1), AuthMethod::Password),
                None,
                "has_leader: {has_leader}"
            );
        }
    }
}

#[tokio::test]
async fn prefix_limit_is_split_without_leader() {
    let (cluster, nodes) = cluster(10, 0);
    cluster.status.lock().has_leader = false;
    assert_eq!(spray_until_blocked(&nodes, 1).await, 39, "13 on each of 3 nodes");
}

#[tokio::test]
async fn leader_reuses_ban_index() {
    let (cluster, nodes) = cluster(10, 0);
    let fail_and_get_index = async || {
        nodes[0].record_failure("alice", CLIENT_IP).await;
        cluster.aggregator.lock().bans.direct.memo.peek().unwrap()
    };
    let first = fail_and_get_index().await;
    assert!(Arc::ptr_eq(&first, &fail_and_get_index().await));
}

#[tokio::test]
async fn own_logins_do_not_offset_guesses_at_other_accounts() {
    let (cluster, nodes) = cluster(5, 0);
    for _ in 0..5 {
        nodes[0].record_success("mallory", CLIENT_IP);
        nodes[0].record_failure("alice", CLIENT_IP).await;
    }
    assert_eq!(bans(&cluster), ["auto-address-192.0.2.1"]);
}

#[test]
fn login_credits_address_once_per_window() {
    let (_, nodes) = cluster(5, 0);
    let start = Instant::now();
    let credits = |after| nodes[0].record_recent_login("alice", CLIENT_IP, start + Duration::from_secs(after));
    let all = [0, 600, 899, 900, 1500, 1800].map(credits);
    assert_eq!(all, [true, false, false, true, false, true]);
}

#[tokio::test]
async fn lifting_ban_resets_count() {
    let (cluster, nodes) = cluster(5, 0);
    let all: Vec<_> = nodes.iter().collect();
    assert_eq!(fail_until_blocked(&all, "alice", CLIENT_IP).await, 5);
    let mut view = View::clone(&cluster.view.lock());
    view.bans.clear();
    *cluster.view.lock() = Arc::new(view);
    assert_eq!(fail_until_blocked(&all, "alice", CLIENT_IP).await, 5);
}

#[tokio::test]
async fn lifted_account_ban_resets_count_across_leader_change() {
    let (cluster, nodes) = cluster(0, 4);
    assert_eq!(fail_until_blocked(&[&nodes[0]], "alice", CLIENT_IP).await, 4);
    let mut view = View::clone(&cluster.view.lock());
    view.bans.clear();
    *cluster.view.lock() = Arc::new(view);
    cluster.status.lock().has_leader = false;
    assert_eq!(nodes[0].lockout("alice", OTHER_IP, AuthMethod::Password), None);
    cluster.status.lock().has_leader = true;
    *cluster.aggregator.lock() = FailureAggregator::default();
    assert_eq!(fail_until_blocked(&[&nodes[0]], "alice", CLIENT_IP).await, 4);
}

#[tokio::test]
async fn automatic_account_ban_does_not_lock_out_owner() {
    let (cluster, nodes) = cluster(0, 4);
    nodes[0].record_success("alice", OTHER_IP);
    let all: Vec<_> = nodes.iter().collect();
    assert_eq!(fail_until_blocked(&all, "alice", CLIENT_IP).await, 4);
    assert_eq!(bans(&cluster), ["auto-account-alice"]);
    let blocked = |node: usize, client_ip, method| nodes[node].lockout("alice", client_ip, method).is_some();
    assert!(
        blocked(1, CLIENT_IP, AuthMethod::Password),
        "the attacker must be blocked"
    );
    assert!(!blocked(1, CLIENT_IP, AuthMethod::Key), "keys must not be blocked");
    assert!(
        !blocked(0, OTHER_IP, AuthMethod::Password),
        "an address with a recent login must not be blocked"
    );
    assert!(
        blocked(1, OTHER_IP, AuthMethod::Password),
        "a recent login must not exempt the address on other nodes"
    );
    // A manual ban has no exemptions.
    let mut view = View::clone(&cluster.view.lock());
    let ban = argosy_model::catalog::Ban {
        target: argosy_model::catalog::BanTarget::Account(Name::parse("alice").unwrap()),
        reason: String::new(),
        services_only: false,
        gateways_only: false,
        until: None,
        automatic: false,
    };
    view.bans.insert(Name::parse("abuse").unwrap(), object("abuse", ban));
    *cluster.view.lock() = Arc::new(view);
    let blocked = |node: usize, client_ip, method| nodes[node].lockout("alice", client_ip, method).is_some();
    assert!(blocked(0, OTHER_IP, AuthMethod::Password) && blocked(0, OTHER_IP, AuthMethod::Key));
}

#[tokio::test]
async fn disallowed_networks_and_unknown_names_ban_no_account() {
    let (cluster, nodes) = cluster(0, 4);
    let all: Vec<_> = nodes.iter().collect();
    for username in ["bob", "nobody"] {
        assert_eq!(fail_until_blocked(&all, username, CLIENT_IP).await, 100, "{username}");
    }
    assert!(bans(&cluster).is_empty());
    assert_eq!(fail_until_blocked(&all, "bob", OTHER_IP).await, 4);
}

#[tokio::test]
async fn delay_does_not_reveal_network_restricted_account() {
    let (_cluster, nodes) = cluster(0, 0);
    let attacker = |host: u8| IpAddr::from([192, 0, 2, host]);
    for username in ["bob", "nobody"] {
        for (node, host) in [(0, 1), (0, 2), (1, 3)] {
            nodes[node].record_failure(username, attacker(host)).await;
        }
        let delays = [0, 1].map(|node| nodes[node].delay(username, attacker(9)).as_millis());
        assert_eq!(delays, [1000, 2000], "{username}");
    }
    assert_eq!(
        nodes[1].delay("bob", OTHER_IP),
        Duration::ZERO,
        "the owner must not be delayed"
    );
}

#[tokio::test]
async fn delay_does_not_reveal_banned_account() {
    let (cluster, nodes) = cluster(0, 4);
    let attacker = |host: u8| IpAddr::from([192, 0, 2, host]);
    let mut observed = Vec::new();
    for username in ["alice", "nobody"] {
        let mut delays = Vec::new();
        for guess in 0..9_u8 {
            let node = usize::from(guess % 2);
            nodes[node].record_failure(username, attacker(guess)).await;
            delays.push(nodes[node].delay(username, attacker(99)).as_millis());
        }
        observed.push(delays);
    }
    assert_eq!(bans(&cluster), ["auto-account-alice"]);
    assert_eq!(observed[0], observed[1]);
    assert_eq!(observed[1][..5], [500, 1000, 2000, 4000, 8000]);
}

#[tokio::test]
async fn owner_logins_do_not_offset_guesses_from_other_addresses() {
    let (cluster, nodes) = cluster(0, 5);
    let attacker = |host: u8| IpAddr::from([192, 0, 2, host]);
    for host in 1..=3 {
        nodes[0].record_failure("nobody", attacker(host)).await;
        nodes[0].record_failure("alice", attacker(host)).await;
        nodes[0].record_failure("alice", OTHER_IP).await;
        nodes[0].record_success("alice", OTHER_IP);
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
    }
    for username in ["alice", "nobody"] {
        let delay = nodes[0].delay(username, attacker(9));
        assert_eq!(delay, Duration::from_secs(2), "{username}");
    }
    assert_eq!(
        nodes[0].delay("alice", OTHER_IP),
        Duration::ZERO,
        "the owner must not be delayed"
    );
    assert_eq!(fail_until_blocked(&[&nodes[0]], "alice", attacker(9)).await, 2);
    assert_eq!(bans(&cluster), ["auto-account-alice"]);
}

#[tokio::test]
async fn allowlisted_network_is_never_delayed_or_banned() {
    let (cluster, nodes) = cluster(3, 3);
    let office: IpAddr = "203.0.113.9".parse().unwrap();
    let all: Vec<_> = nodes.iter().collect();
    assert_eq!(fail_until_blocked(&all, "alice", office).await, 100);
    assert_eq!(nodes[0].delay("alice", office), Duration::ZERO);
    assert!(bans(&cluster).is_empty());
}

#[tokio::test]
async fn address_limit_is_split_without_leader() {
    let (cluster, nodes) = cluster(10, 0);
    cluster.status.lock().has_leader = false;
    let all: Vec<_> = nodes.iter().collect();
    assert_eq!(
        fail_until_blocked(&all, "alice", CLIENT_IP).await,
        9,
        "3 on each of 3 nodes"
    );
    // Once there is a leader again, its total includes the failures that each node counted locally.
    cluster.status.lock().has_leader = true;
    assert_eq!(fail_until_blocked(&all, "alice", CLIENT_IP).await, 3);
    assert_eq!(bans(&cluster), ["auto-address-192.0.2.1"]);
}

#[tokio::test]
async fn node_restart_does_not_reset_count() {
    let (cluster, mut nodes) = cluster(10, 0);
    for start in 1..=3 {
        for _ in 0..2 {
            nodes[0].record_failure("alice", CLIENT_IP).await;
        }
        nodes[0] = start_node(&cluster, 1, start);
    }
    assert_eq!(fail_until_blocked(&[&nodes[0]], "alice", CLIENT_IP).await, 4);
    assert_eq!(bans(&cluster), ["auto-address-192.0.2.1"]);
}

#[tokio::test]
async fn success_clears_account_count_on_leader() {
    let (cluster, nodes) = cluster(0, 4);
    for _ in 0..3 {
        nodes[0].record_failure("alice", CLIENT_IP).await;
    }
    nodes[0].record_success("alice", CLIENT_IP);
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert_eq!(fail_until_blocked(&[&nodes[1]], "alice", OTHER_IP).await, 4);
    assert_eq!(bans(&cluster), ["auto-account-alice"]);
}

#[test]
fn aggregator_handles_reordering_restarts_and_expiry() {
    let aggregator = FailureAggregator::default();
    let start = Instant::now();
    let report = |started_at, failures, login_succeeded| FailureReport {
        ingress: Ingress::Direct,
        started_at: UnixMillis(started_at),
        address: Some(FailureCount {
            key: CLIENT_IP,
            failures,
        }),
        account: None,
        outside: None,
        settled: 0,
        prefixes: Vec::new(),
        login_succeeded,
        attempt: None,
    };
    let window = crate::limits::FAILURE_WINDOW;
    for (node, started_at, failures, login_succeeded, after, expected) in [
        (1, 7, 3, false, 0, 3),
        (2, 7, 2, false, 0, 5),
        (1, 7, 2, false, 0, 5),
        (1, 7, 4, false, 0, 6),
        // The node restarts twice, then a login succeeds.
        (1, 8, 1, false, 0, 7),
        (1, 8, 2, false, 0, 8),
        (1, 9, 1, false, 0, 9),
        (1, 9, 1, true, 0, 3),
        (3, 7, 1, false, 1, 1),
    ] {
        let now = start + window * after;
        let totals = aggregator.record(node, &report(started_at, failures, login_succeeded), now);
        assert_eq!(totals.address, expected, "node {node}: {failures}");
    }
}

#[tokio::test]
async fn failures_through_gateways_do_not_affect_direct_clients() {
    let administrator = format!("{}root", crate::administrators::LOCKOUT_PREFIX);
    let share = format!("{}link", crate::shares::LOCKOUT_PREFIX);
    for has_leader in [true, false] {
        for (per_address, per_account, name) in [(6, 0, "alice"), (0, 6, "alice"), (0, 6, share.as_str())] {
            let (cluster, nodes) = cluster(per_address, per_account);
            cluster.status.lock().has_leader = has_leader;
            let direct = &nodes[0];
            let relayed = direct.for_gateways();
            let allowed = fail_until_blocked(&[&relayed], name, CLIENT_IP).await;
            assert!(allowed <= 6, "{name}: {allowed}");
            let _held = relayed.reserve_slot(name, CLIENT_IP).await.unwrap();
            for user in [name, administrator.as_str()] {
                assert_eq!(direct.lockout(user, CLIENT_IP, AuthMethod::Password), None);
                assert_eq!(direct.delay(user, CLIENT_IP), Duration::ZERO);
                assert!(direct.reserve_slot(user, CLIENT_IP).await.is_some());
            }
            assert_eq!(fail_until_blocked(&[direct], name, CLIENT_IP).await, allowed);
        }
    }
}

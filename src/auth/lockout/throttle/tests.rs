use argosy_model::catalog::Account;
use argosy_model::catalog::testing::object;
use argosy_model::ids::Name;
use futures_util::FutureExt;

use super::*;

const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
const THERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(198, 51, 100, 1));

/// A leader in the same process; it makes bans by writing them into the view.
struct Cluster {
    view: Mutex<Arc<View>>,
    ledger: Mutex<Ledger>,
    standing: Mutex<Standing>,
}

struct Member(Arc<Cluster>, u64);

impl Leader for Member {
    fn standing(&self) -> Standing {
        *self.0.standing.lock()
    }

    fn report(&self, report: FailureReport) -> BoxFuture<'static, Result<Totals, LeaderError>> {
        let (cluster, node) = (self.0.clone(), self.1);
        Box::pin(async move {
            if !cluster.standing.lock().is_led {
                return Err(LeaderError::NoLeader);
            }
            let ledger = cluster.ledger.lock();
            let mut latest = cluster.view.lock();
            let mut view = View::clone(&latest);
            let mut totals = ledger.enter(node, &report, &view.settings(), Instant::now());
            let due = ledger.due(&latest, &report, &totals, UnixMillis(0));
            for (name, ban) in &due {
                view.bans.insert(name.clone(), object(name.as_str(), ban.clone()));
            }
            ledger.settle(&due, &report, &mut totals);
            *latest = Arc::new(view);
            Ok(totals)
        })
    }
}

/// Three nodes with the account `alice`, which may come from anywhere, and `bob`, from 198.51.100.0/24 alone.
fn cluster(per_address: u32, per_account: u32) -> (Arc<Cluster>, Vec<Throttle>) {
    let mut view = View::default();
    let mut settings = Settings::default();
    settings.throttle.max_failures_per_address = per_address;
    settings.throttle.max_failures_per_account = per_account;
    settings.throttle.allow = vec!["203.0.113.0/24".parse().unwrap(), "2001:db8:1:ee::/64".parse().unwrap()];
    let put = |view: &mut View, name: &str, sources: Vec<ipnet::IpNet>| {
        let account = Account {
            enabled: true,
            allowed_networks: sources.into_iter().map(Into::into).collect(),
            ..Account::default()
        };
        view.accounts.insert(Name::parse(name).unwrap(), object(name, account));
    };
    put(&mut view, "alice", Vec::new());
    put(&mut view, "bob", vec!["198.51.100.0/24".parse().unwrap()]);
    view.settings
        .insert(Name::parse("cluster").unwrap(), object("cluster", settings));
    let cluster = Arc::new(Cluster {
        view: Mutex::new(Arc::new(view)),
        ledger: Mutex::default(),
        standing: Mutex::new(Standing {
            is_led: true,
            voters: 3,
        }),
    });
    let nodes = (1..=3).map(|node| started(&cluster, node, 0));
    (cluster.clone(), nodes.collect())
}

/// A node of it that started at this moment.
fn started(cluster: &Arc<Cluster>, node: u64, at: i64) -> Throttle {
    let views: ViewSource = {
        let cluster = cluster.clone();
        Arc::new(move || cluster.view.lock().clone())
    };
    let member = Member(cluster.clone(), node);
    Throttle::new(views, Clock::fixed(UnixMillis(at)), Arc::new(member))
}

/// Fails at the nodes in turn until kept out; how often it could.
async fn tries(nodes: &[&Throttle], claimed: &str, from: IpAddr) -> u32 {
    let mut tries = 0;
    while tries < 100 {
        let node = nodes[tries as usize % nodes.len()];
        if node.keeps_out(claimed, from, Proof::Password).is_some() {
            break;
        }
        node.failed(claimed, from).await;
        tries += 1;
    }
    tries
}

/// Guesses at the nodes in turn, each at another account and from another /64 of 2001:db8:1::/48, `step` after the one
/// before, until kept out; how often it could.
async fn sprays(nodes: &[Throttle], step: u16) -> u16 {
    let mut tries = 0;
    while tries < 200 {
        let node = &nodes[usize::from(tries) % nodes.len()];
        let (claimed, from) = (format!("account-{tries}"), neighbour(tries * step));
        if node.keeps_out(&claimed, from, Proof::Password).is_some() {
            break;
        }
        node.failed(&claimed, from).await;
        tries += 1;
    }
    tries
}

fn neighbour(network: u16) -> IpAddr {
    std::net::Ipv6Addr::new(0x2001, 0xdb8, 1, network, 0, 0, 0, 1).into()
}

fn bans(cluster: &Cluster) -> Vec<String> {
    let view = cluster.view.lock();
    view.bans.keys().map(|name| name.as_str().to_owned()).collect()
}

/// One whose answer takes a moment.
struct Remote(Member);

impl Leader for Remote {
    fn standing(&self) -> Standing {
        self.0.standing()
    }

    fn report(&self, report: FailureReport) -> BoxFuture<'static, Result<Totals, LeaderError>> {
        let counted = self.0.report(report);
        Box::pin(async move {
            tokio::task::yield_now().await;
            counted.await
        })
    }
}

#[tokio::test]
async fn who_hangs_up_before_the_answer_has_guessed_all_the_same() {
    let (one, _) = cluster(3, 0);
    let (views, leader) = (one.clone(), Remote(Member(one.clone(), 1)));
    let views: ViewSource = Arc::new(move || views.view.lock().clone());
    let node = Throttle::new(views, Clock::fixed(UnixMillis(0)), Arc::new(leader));
    for _ in 0..3 {
        assert!(node.failed("alice", HERE).now_or_never().is_none());
    }
    let banned = async {
        while bans(&one).is_empty() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let banned = tokio::time::timeout(Duration::from_secs(60), banned).await;
    banned.expect("the leader has not counted");
}

#[tokio::test]
async fn an_attack_over_three_nodes_gets_no_more_tries_than_on_one() {
    let (one, nodes) = cluster(10, 0);
    assert_eq!(tries(&[&nodes[0]], "alice", HERE).await, 10);
    assert_eq!(bans(&one), ["auto-address-192.0.2.1"]);
    let (three, nodes) = cluster(10, 0);
    let all: Vec<_> = nodes.iter().collect();
    assert_eq!(tries(&all, "alice", HERE).await, 10);
    assert_eq!(bans(&three), ["auto-address-192.0.2.1"]);
    assert_eq!(nodes[2].keeps_out("bob", THERE, Proof::Password), None);
    assert!(matches!(
        nodes[1].keeps_out("bob", HERE, Proof::Key),
        Some(Lockout::AtOnce(_))
    ));
}

#[tokio::test]
async fn who_guesses_from_ever_new_ipv6_networks_is_banned_with_the_network_around_them() {
    for (step, expected, ban) in [
        (1, 40, "auto-network-2001:db8:1::-56"),
        (256, 160, "auto-network-2001:db8:1::-48"),
    ] {
        let (cluster, nodes) = cluster(10, 0);
        assert_eq!(sprays(&nodes, step).await, expected, "{ban}");
        assert_eq!(bans(&cluster), [ban]);
        let mut view = View::clone(&cluster.view.lock());
        view.bans.clear();
        *cluster.view.lock() = Arc::new(view);
        assert_eq!(sprays(&nodes, step).await, expected, "{ban}, after it was lifted");
    }
}

#[tokio::test]
async fn the_neighbours_of_who_guesses_keep_their_keys_and_where_they_signed_in_from() {
    let (_cluster, nodes) = cluster(10, 0);
    nodes[0].held("alice", neighbour(0xaa));
    assert_eq!(sprays(&nodes, 1).await, 40);
    for (claimed, network, proof, is_out) in [
        ("alice", 0xaa, Proof::Password, false),
        ("bob", 0xaa, Proof::Password, true),
        ("bob", 0xaa, Proof::Key, false),
        ("bob", 0xee, Proof::Password, false),
        ("bob", 0x100, Proof::Password, false),
    ] {
        let kept_out = nodes[0].keeps_out(claimed, neighbour(network), proof);
        assert_eq!(kept_out.is_some(), is_out, "{claimed} from {network:x}: {kept_out:?}");
    }
}

#[tokio::test]
async fn guesses_from_one_ipv6_network_never_ban_its_neighbours() {
    let (cluster, nodes) = cluster(10, 0);
    let all: Vec<_> = nodes.iter().collect();
    assert_eq!(tries(&all, "alice", neighbour(0)).await, 10);
    // Those that were under way as the ban began.
    for _ in 0..200 {
        nodes[0].failed("alice", neighbour(0)).await;
    }
    nodes[0].failed("alice", neighbour(1)).await;
    assert_eq!(bans(&cluster), ["auto-address-2001:db8:1::"]);
}

#[tokio::test]
async fn who_guesses_by_ipv4_through_a_translator_is_banned_alone() {
    let (cluster, nodes) = cluster(10, 0);
    let all: Vec<_> = nodes.iter().collect();
    let [guesser, other] = ["64:ff9b::192.0.2.1", "64:ff9b::192.0.2.2"].map(|from| from.parse().unwrap());
    assert_eq!(tries(&all, "alice", guesser).await, 10);
    assert_eq!(bans(&cluster), ["auto-address-64:ff9b::c000:201"]);
    assert_eq!(nodes[0].keeps_out("alice", other, Proof::Password), None);
}

#[tokio::test]
async fn who_mistypes_and_signs_in_by_turns_does_not_ban_the_neighbours() {
    for is_led in [true, false] {
        let (cluster, nodes) = cluster(10, 0);
        cluster.standing.lock().is_led = is_led;
        for turn in 0..120 {
            let node = &nodes[turn % nodes.len()];
            node.failed("alice", neighbour(0)).await;
            node.held("alice", neighbour(0));
        }
        assert!(bans(&cluster).is_empty(), "led: {is_led}");
        for node in &nodes {
            assert_eq!(
                node.keeps_out("bob", neighbour(1), Proof::Password),
                None,
                "led: {is_led}"
            );
        }
    }
}

#[tokio::test]
async fn without_a_leader_each_node_allows_its_share_to_wider_networks_too() {
    let (cluster, nodes) = cluster(10, 0);
    cluster.standing.lock().is_led = false;
    assert_eq!(sprays(&nodes, 1).await, 39, "13 on each of 3 nodes");
}

#[tokio::test]
async fn the_leader_lists_all_bans_once_and_not_at_each_failed_login() {
    let (cluster, nodes) = cluster(10, 0);
    let listed = async || {
        nodes[0].failed("alice", HERE).await;
        cluster.ledger.lock().bans.0.known().unwrap()
    };
    let first = listed().await;
    assert!(Arc::ptr_eq(&first, &listed().await));
}

#[tokio::test]
async fn logins_to_an_account_of_ones_own_pay_for_no_guess_at_others() {
    let (cluster, nodes) = cluster(5, 0);
    for _ in 0..5 {
        nodes[0].held("mallory", HERE);
        nodes[0].failed("alice", HERE).await;
    }
    assert_eq!(bans(&cluster), ["auto-address-192.0.2.1"]);
}

#[test]
fn an_account_forgives_its_address_a_failure_once_within_the_memory() {
    let (_, nodes) = cluster(5, 0);
    let start = Instant::now();
    let forgives = |after| nodes[0].remember("alice", HERE, start + Duration::from_secs(after));
    let all = [0, 600, 899, 900, 1500, 1800].map(forgives);
    assert_eq!(all, [true, false, false, true, false, true]);
}

#[tokio::test]
async fn a_lifted_ban_leaves_nothing_counted() {
    let (cluster, nodes) = cluster(5, 0);
    let all: Vec<_> = nodes.iter().collect();
    assert_eq!(tries(&all, "alice", HERE).await, 5);
    let mut view = View::clone(&cluster.view.lock());
    view.bans.clear();
    *cluster.view.lock() = Arc::new(view);
    assert_eq!(tries(&all, "alice", HERE).await, 5);
}

#[tokio::test]
async fn an_account_whose_ban_was_lifted_has_all_its_tries_whoever_leads_by_then() {
    let (cluster, nodes) = cluster(0, 4);
    assert_eq!(tries(&[&nodes[0]], "alice", HERE).await, 4);
    let mut view = View::clone(&cluster.view.lock());
    view.bans.clear();
    *cluster.view.lock() = Arc::new(view);
    cluster.standing.lock().is_led = false;
    assert_eq!(nodes[0].keeps_out("alice", THERE, Proof::Password), None);
    cluster.standing.lock().is_led = true;
    *cluster.ledger.lock() = Ledger::default();
    assert_eq!(tries(&[&nodes[0]], "alice", HERE).await, 4);
}

#[tokio::test]
async fn a_ban_of_an_account_for_guesses_does_not_shut_its_owner_out() {
    let (cluster, nodes) = cluster(0, 4);
    nodes[0].held("alice", THERE);
    let all: Vec<_> = nodes.iter().collect();
    assert_eq!(tries(&all, "alice", HERE).await, 4);
    assert_eq!(bans(&cluster), ["auto-account-alice"]);
    let out = |node: usize, from, proof| nodes[node].keeps_out("alice", from, proof).is_some();
    assert!(out(1, HERE, Proof::Password), "whoever guesses");
    assert!(!out(1, HERE, Proof::Key), "a key is no guess");
    assert!(!out(0, THERE, Proof::Password), "where alice signed in from");
    assert!(out(1, THERE, Proof::Password), "a node at which she did not");
    // An administrator's ban holds for all of it.
    let mut view = View::clone(&cluster.view.lock());
    let ban = argosy_model::catalog::Ban {
        target: argosy_model::catalog::BanTarget::Account(Name::parse("alice").unwrap()),
        reason: String::new(),
        until: None,
        automatic: false,
    };
    view.bans.insert(Name::parse("abuse").unwrap(), object("abuse", ban));
    *cluster.view.lock() = Arc::new(view);
    let out = |node: usize, from, proof| nodes[node].keeps_out("alice", from, proof).is_some();
    assert!(out(0, THERE, Proof::Password) && out(0, THERE, Proof::Key));
}

#[tokio::test]
async fn guesses_from_where_an_account_may_not_be_used_and_at_nobody_ban_no_account() {
    let (cluster, nodes) = cluster(0, 4);
    let all: Vec<_> = nodes.iter().collect();
    for claimed in ["bob", "nobody"] {
        assert_eq!(tries(&all, claimed, HERE).await, 100, "{claimed}");
    }
    assert!(bans(&cluster).is_empty());
    assert_eq!(tries(&all, "bob", THERE).await, 4);
}

#[tokio::test]
async fn the_delay_does_not_tell_that_an_account_exists_which_may_be_used_from_elsewhere_alone() {
    let (_cluster, nodes) = cluster(0, 0);
    let stranger = |host: u8| IpAddr::from([192, 0, 2, host]);
    for claimed in ["bob", "nobody"] {
        for (node, host) in [(0, 1), (0, 2), (1, 3)] {
            nodes[node].failed(claimed, stranger(host)).await;
        }
        let delays = [0, 1].map(|node| nodes[node].delay(claimed, stranger(9)).as_millis());
        assert_eq!(delays, [1000, 2000], "{claimed}");
    }
    assert_eq!(nodes[1].delay("bob", THERE), Duration::ZERO, "its owner does not wait");
}

#[tokio::test]
async fn the_delay_does_not_tell_that_an_account_exists_and_is_banned() {
    let (cluster, nodes) = cluster(0, 4);
    let stranger = |host: u8| IpAddr::from([192, 0, 2, host]);
    let mut seen = Vec::new();
    for claimed in ["alice", "nobody"] {
        let mut delays = Vec::new();
        for guess in 0..9_u8 {
            let node = usize::from(guess % 2);
            nodes[node].failed(claimed, stranger(guess)).await;
            delays.push(nodes[node].delay(claimed, stranger(99)).as_millis());
        }
        seen.push(delays);
    }
    assert_eq!(bans(&cluster), ["auto-account-alice"]);
    assert_eq!(seen[0], seen[1]);
    assert_eq!(seen[1][..5], [500, 1000, 2000, 4000, 8000]);
}

#[tokio::test]
async fn the_logins_of_an_accounts_owner_pay_for_no_guess_from_elsewhere() {
    let (cluster, nodes) = cluster(0, 5);
    let stranger = |host: u8| IpAddr::from([192, 0, 2, host]);
    for host in 1..=3 {
        nodes[0].failed("nobody", stranger(host)).await;
        nodes[0].failed("alice", stranger(host)).await;
        nodes[0].failed("alice", THERE).await;
        nodes[0].held("alice", THERE);
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
    }
    for claimed in ["alice", "nobody"] {
        let delay = nodes[0].delay(claimed, stranger(9));
        assert_eq!(delay, Duration::from_secs(2), "{claimed}");
    }
    assert_eq!(
        nodes[0].delay("alice", THERE),
        Duration::ZERO,
        "its owner does not wait"
    );
    assert_eq!(tries(&[&nodes[0]], "alice", stranger(9)).await, 2);
    assert_eq!(bans(&cluster), ["auto-account-alice"]);
}

#[tokio::test]
async fn an_allowed_network_is_never_delayed_or_banned() {
    let (cluster, nodes) = cluster(3, 3);
    let office: IpAddr = "203.0.113.9".parse().unwrap();
    let all: Vec<_> = nodes.iter().collect();
    assert_eq!(tries(&all, "alice", office).await, 100);
    assert_eq!(nodes[0].delay("alice", office), Duration::ZERO);
    assert!(bans(&cluster).is_empty());
}

#[tokio::test]
async fn without_a_leader_each_node_allows_its_share() {
    let (cluster, nodes) = cluster(10, 0);
    cluster.standing.lock().is_led = false;
    let all: Vec<_> = nodes.iter().collect();
    assert_eq!(tries(&all, "alice", HERE).await, 9, "3 on each of 3 nodes");
    // With a leader again, its count goes on from what each node has counted.
    cluster.standing.lock().is_led = true;
    assert_eq!(tries(&all, "alice", HERE).await, 3);
    assert_eq!(bans(&cluster), ["auto-address-192.0.2.1"]);
}

#[tokio::test]
async fn a_node_that_starts_again_gives_no_further_tries() {
    let (cluster, mut nodes) = cluster(10, 0);
    for start in 1..=3 {
        for _ in 0..2 {
            nodes[0].failed("alice", HERE).await;
        }
        nodes[0] = started(&cluster, 1, start);
    }
    assert_eq!(tries(&[&nodes[0]], "alice", HERE).await, 4);
    assert_eq!(bans(&cluster), ["auto-address-192.0.2.1"]);
}

#[tokio::test]
async fn a_login_that_holds_clears_the_account_at_the_leader_too() {
    let (cluster, nodes) = cluster(0, 4);
    for _ in 0..3 {
        nodes[0].failed("alice", HERE).await;
    }
    nodes[0].held("alice", HERE);
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert_eq!(tries(&[&nodes[1]], "alice", THERE).await, 4);
    assert_eq!(bans(&cluster), ["auto-account-alice"]);
}

#[test]
fn the_ledger_adds_up_nodes_keeps_to_the_memory_and_bears_reports_that_overtake() {
    let (ledger, settings) = (Ledger::default(), Settings::default());
    let start = Instant::now();
    let report = |life, failures, started_anew| FailureReport {
        life: UnixMillis(life),
        address: Some(Tallied { whose: HERE, failures }),
        account: None,
        outside: None,
        settled: 0,
        wider: Vec::new(),
        started_anew,
    };
    let memory = settings.failure_window.0;
    for (node, life, failures, anew, after, expected) in [
        (1, 7, 3, false, 0, 3),
        (2, 7, 2, false, 0, 5),
        (1, 7, 2, false, 0, 5),
        (1, 7, 4, false, 0, 6),
        // The node starts again, twice; then a login holds.
        (1, 8, 1, false, 0, 7),
        (1, 8, 2, false, 0, 8),
        (1, 9, 1, false, 0, 9),
        (1, 9, 1, true, 0, 3),
        (3, 7, 1, false, 1, 1),
    ] {
        let now = start + memory * after;
        let totals = ledger.enter(node, &report(life, failures, anew), &settings, now);
        assert_eq!(totals.address, expected, "node {node}: {failures}");
    }
}

//! One folder for many partners, whose routes are outboxes, an SFTP server and AS2.

use super::*;

const PARTNERS: usize = 150;

fn x12(receiver: &str) -> String {
    let header = format!(
        "ISA*00*{0:10}*00*{0:10}*ZZ*{1:15}*ZZ*{receiver:15}*270108*1200*U*00401*000000001*0*P*>~",
        "", "US"
    );
    format!("\u{feff}{header}\r\nGS*IN*US*THEM*20270108*1200*1*X*004010~\r\nGE*0*1~\r\nIEA*1*000000001~\r\n")
}

fn edifact(receiver: &str) -> String {
    format!("UNA:+.? 'UNB+UNOC:3+US:14+{receiver}:14+270108:1200+1'\nUNH+1+INVOIC:D:96A:UN'UNT+2+1'UNZ+1+1'")
}

fn xml(receiver: &str) -> String {
    format!(
        "<?xml version=\"1.0\"?><i:Invoice xmlns:i=\"urn:i\"><i:Buyer><i:ID> 00{receiver} </i:ID></i:Buyer></i:Invoice>"
    )
}

/// Returns the name and the content of the invoice for the partner with this number.
fn invoice(number: usize) -> (String, String) {
    let write = [x12, edifact, xml][number % 3];
    (format!("invoice-{number}"), write(&(10_000 + number).to_string()))
}

#[track_caller]
fn run(cluster: &Cluster, node: usize, line: &str) -> String {
    cluster.cli(node, &words(line), b"").assert_ok().stdout
}

/// Creates the partners `p0` and so on, which log in, from a spreadsheet.
fn import_partners(cluster: &Cluster) {
    let key = crate::support::account::public_key(crate::support::account::test_key(0));
    let rows =
        (0..PARTNERS).map(|number| format!("p{number},p{number},{},dealers,{}\r\n", 10_000 + number, key.trim()));
    let [sheet, objects] = ["partners.csv", "import.yaml"].map(|name| cluster.path(name).display().to_string());

    fs::write(
        &sheet,
        format!(
            "name,partner,identifiers,partner_groups,keys\r\n{}",
            String::from_iter(rows)
        ),
    )
    .unwrap();
    run(cluster, 0, &format!("import csv {sheet} --file {objects}"));
    run(cluster, 0, &format!("apply -f {objects} --batched"));
}

#[test]
#[ignore = "full: slow"]
fn mixed_folder_and_price_list_reach_each_partner_once_while_a_node_is_killed() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    import_partners(&cluster);

    let mut exchange = Exchange::new(&cluster);
    let as2 = exchange.transfer.name.clone();
    exchange.transfer.put(json!({"partner": as2}));
    run(&cluster, 0, &format!("alert assign {} {as2}", 10_000 + PARTNERS));

    let server = Sshd::start();
    let url = format!("sftp://{}@127.0.0.1:{}", Sshd::USER, server.address.port());
    let pin = server.fingerprint("ed25519");
    let create =
        format!("partner create bank --server-url {url} --host-key {pin} --server-password-file - --direction out");
    cluster.cli(0, &words(&create), Sshd::PASSWORD.as_bytes()).assert_ok();
    run(&cluster, 0, &format!("alert assign {} bank --wait", 10_001 + PARTNERS));

    let mut invoices = Fixture::new(&cluster);
    invoices.put(json!({"destinations": [{"partner_key": {"edi": true, "xml": "Buyer/ID"}, "overwrite": "rename"}]}));
    let mut prices = Fixture::new(&cluster);
    prices.put(json!({"destinations": [{"partner_group": "dealers", "overwrite": "rename"}]}));

    let mut files = Vec::from_iter((0..PARTNERS + 2).map(invoice));
    files.push(("typo".to_owned(), xml("99999")));
    files.push(("both".to_owned(), edifact("10001") + &edifact("10002")));
    let paths = Vec::from_iter(files.iter().map(|(name, _)| format!("in/{name}")));
    let uploads = paths
        .iter()
        .zip(&files)
        .map(|(path, (_, content))| (path.as_str(), content.as_bytes()));

    let owner = prices.await_owner(0, None);
    let other = (owner + 1) % 3;
    invoices.upload(other, &Vec::from_iter(uploads));
    prices.upload(other, &[("in/prices", b"prices")]);

    let outbox = |number: usize| {
        invoices
            .account
            .home
            .with_file_name("partners")
            .join(format!("p{number}/outbox"))
    };
    eventually("the first price list", TIMEOUT, || {
        outbox(10).join("prices").metadata().map_err(|error| error.to_string())
    });
    cluster.nodes[owner].kill();

    await_names(&prices.path("in"), &[]);
    await_names(&invoices.path("in"), &["both", "typo"]);
    for (number, (name, content)) in files.iter().enumerate().take(PARTNERS) {
        assert_eq!(names(&outbox(number)), [name, "prices"]);
        assert_eq!(fs::read_to_string(outbox(number).join(name)).unwrap(), *content);
    }
    await_names(&server.home(), &[&files[PARTNERS + 1].0]);
    await_names(&exchange.transfer.path("in"), &[]);
    let requests = exchange.peer.requests(&files[PARTNERS].0);
    assert_eq!(
        requests
            .iter()
            .filter(|request| request["status"] == "processed")
            .count(),
        1,
        "{requests:?}"
    );

    eventually("the alerts", TIMEOUT, || {
        let alerts = run(&cluster, other, "alert list");
        let is_complete =
            alerts.contains("argosy alert assign 0099999 PARTNER") && alerts.contains("is for two partners");
        is_complete.then_some(()).ok_or(alerts)
    });
    run(&cluster, other, "alert assign 0099999 p7");
    await_names(&outbox(7), &["invoice-7", "prices", "typo"]);

    cluster.nodes[owner].start();
    cluster.wait_ready(owner);
}

//! Three partners from onboarding to removal, with OpenSSH, GnuPG and pyas2lib on their side.

use std::fs;

use argosy_remote::testing::sftp::Sshd;
use serde_json::{Value, json};

use crate::support::account::test_key;
use crate::support::administrator::words;
use crate::support::gnupg::GnuPg;
use crate::support::{Account, Administrator, Cluster, Login, Service, concurrent_guard, eventually, limits};
use crate::transfers::as2::Peer;

/// The partners, each with the file that it exchanges.
const PARTNERS: [(&str, &str); 3] = [
    ("acme", "order.csv"),
    ("bank", "payments.csv"),
    ("globex", "invoice.edi"),
];

/// What an administrator does, with the CLI or in the console.
pub trait Interface {
    /// Creates `acme`, which uploads with the first test key.
    fn onboard_drop_box(&mut self);
    /// Creates `bank`, which gets encrypted files every night.
    fn onboard_push(&mut self, server: &Sshd, pgp_key: &str);
    /// Creates `globex` from the `name`, `url` and `certificate` in `details`.
    fn onboard_as2(&mut self, details: &Value);
    /// Returns the text that is sent to the partner.
    fn sheet(&mut self, name: &str) -> String;
    /// Returns the result of the partner's test.
    fn test(&mut self, name: &str) -> String;
    /// Returns the partner's state.
    fn show(&mut self, name: &str) -> String;
    /// Returns the list of the partner's files.
    fn history(&mut self, name: &str) -> String;
    fn disable(&mut self, name: &str);
    fn enable(&mut self, name: &str);
    fn delete(&mut self, name: &str);
}

#[track_caller]
fn run(cluster: &Cluster, line: &str) -> String {
    cluster.cli(0, &words(line), b"").assert_ok().stdout
}

/// Returns the configuration without its revision.
fn export(cluster: &Cluster) -> String {
    let text = run(cluster, "export");
    let is_metadata = |line: &str| line.starts_with("revision:") || line.starts_with("origin:");
    Vec::from_iter(text.lines().filter(|line| !is_metadata(line))).join("\n")
}

struct Cli<'a>(&'a Cluster);

impl Interface for Cli<'_> {
    fn onboard_drop_box(&mut self) {
        let key = test_key(0).display();
        run(
            self.0,
            &format!("partner create acme --key-file {key}.pub --direction in --wait"),
        );
    }

    fn onboard_push(&mut self, server: &Sshd, pgp_key: &str) {
        let line = format!(
            "partner create bank --server-url sftp://{}@{} --host-key {} --direction out --pgp-key-file - --wait",
            Sshd::USER,
            server.address,
            server.fingerprint("ed25519")
        );
        let mut arguments = words(&line);
        arguments.extend(["--schedule", "0 2 * * *"]);
        self.0.cli(0, &arguments, pgp_key.as_bytes()).assert_ok();
    }

    fn onboard_as2(&mut self, details: &Value) {
        let mut arguments =
            words("partner create globex --via as2 --as2-local-name ARGOSY --as2-partner-certificate-file - --wait");
        arguments.extend(["--as2-partner-name", details["name"].as_str().unwrap()]);
        arguments.extend(["--as2-allow-plain-http", "true"]);
        arguments.extend(["--as2-url", details["url"].as_str().unwrap()]);
        let certificate = details["certificate"].as_str().unwrap();
        self.0.cli(0, &arguments, certificate.as_bytes()).assert_ok();
    }

    fn sheet(&mut self, name: &str) -> String {
        run(self.0, &format!("partner sheet {name}"))
    }

    fn test(&mut self, name: &str) -> String {
        run(self.0, &format!("partner test {name}"))
    }

    fn show(&mut self, name: &str) -> String {
        run(self.0, &format!("partner show {name}"))
    }

    fn history(&mut self, name: &str) -> String {
        run(self.0, &format!("file list --partner {name}"))
    }

    fn disable(&mut self, name: &str) {
        run(self.0, &format!("partner disable {name} --wait"));
    }

    fn enable(&mut self, name: &str) {
        run(self.0, &format!("partner enable {name} --wait"));
    }

    fn delete(&mut self, name: &str) {
        run(self.0, &format!("partner delete {name} --yes --wait"));
    }
}

/// Returns the login of the account `name` with the first test key.
fn login(cluster: &Cluster, name: &str) -> Login {
    let mut account = Account::new(cluster);
    name.clone_into(&mut account.name);
    Login::new(cluster, &account, 0)
}

#[track_caller]
fn upload(cluster: &Cluster, account: &str, path: &str, content: &str) {
    let local = cluster.path("upload");
    fs::write(&local, content).unwrap();
    login(cluster, account)
        .sftp(&format!("put {} {path}", local.display()))
        .assert_ok();
}

#[track_caller]
fn await_text(expected: &str, mut read: impl FnMut() -> String) {
    eventually(expected, limits::LINE, || {
        let text = read();
        if text.contains(expected) { Ok(()) } else { Err(text) }
    });
}

#[track_caller]
fn extract(sheet: &str, pattern: &str) -> String {
    let found = regex::Regex::new(pattern).unwrap().find(sheet);
    format!("{}\n", found.expect(sheet).as_str())
}

/// A cluster with a service for AS2, and the account `erp`, which reaches the folders of all partners.
struct Site<'a> {
    cluster: &'a Cluster,
    http: Service<'a>,
}

impl<'a> Site<'a> {
    fn create(cluster: &'a Cluster) -> Self {
        let mut erp = login(cluster, "erp").account;
        erp.spec["mounts"] =
            json!([{"path": "/partners", "storage": "files", "folder": "/partners", "grants": [{"allow": ["all"]}]}]);
        erp.put(cluster, 0);
        let http = Service::create_as(cluster, "http", &json!({}));
        Self { cluster, http }
    }

    /// Returns the content of a file below `/partners`.
    fn read(&self, path: &str) -> Option<String> {
        fs::read_to_string(self.cluster.path("files/partners").join(path)).ok()
    }
}

/// The software of the partners.
struct Companies {
    server: Sshd,
    gpg: GnuPg,
    peer: Peer,
}

impl Companies {
    fn start() -> Self {
        let gpg = GnuPg::create();
        gpg.run("gpg --passphrase= --quick-generate-key treasury future-default");
        Self {
            server: Sshd::start(),
            gpg,
            peer: Peer::start(),
        }
    }

    fn onboard(&mut self, interface: &mut dyn Interface) {
        interface.onboard_drop_box();
        interface.onboard_push(&self.server, &self.gpg.run("gpg --export --armor treasury"));
        interface.onboard_as2(&self.peer.call("describe", json!({})));
    }

    /// Installs the keys on the sheets, after which the test of every partner must succeed.
    fn connect(&self, interface: &mut dyn Interface) {
        let armored = "(?s)-----BEGIN .*?-----END [A-Z ]+-----";
        await_text("refused our key", || interface.show("bank"));
        let sheet = interface.sheet("bank");
        self.server.authorize(&extract(&sheet, r"ssh-\S+ AAAA\S+"));
        fs::write(self.gpg.home.path().join("argosy.asc"), extract(&sheet, armored)).unwrap();
        self.gpg.run("gpg --import argosy.asc");
        self.peer.trust(&extract(&interface.sheet("globex"), armored));
        for (name, _) in PARTNERS {
            let result = interface.test(name);
            assert!(result.contains("test succeeded"), "{result}");
        }
        await_text("Not used yet", || interface.show("bank"));
        assert_eq!(fs::read_dir(self.server.home()).unwrap().count(), 0);
    }

    fn exchange_files(&mut self, site: &Site<'_>) {
        let cluster = site.cluster;
        upload(cluster, "acme", "inbox/order.csv", "7 anvils");
        assert_eq!(site.read("acme/inbox/order.csv").unwrap(), "7 anvils");

        upload(cluster, "erp", "partners/globex/outbox/reply.edi", "accepted");
        upload(cluster, "erp", "partners/bank/outbox/payments.csv", "pay 12");
        // The test has ended the pause after the logins that were refused before the key was installed.
        let output = cluster.cli(0, &words("transfer run bank-out --wait"), b"").assert_ok();
        assert!(!output.stderr.contains("blocked"), "{}", output.stderr);
        let decrypted = self.gpg.run(&format!(
            "gpg --status-file status --decrypt {}/payments.csv.pgp; grep -q GOODSIG status; grep -q DECRYPTION_OKAY status",
            self.server.home().display()
        ));
        assert_eq!(decrypted, "pay 12");

        let id = self.peer.build("invoice.edi", b"total 12", json!({}));
        let url = format!("http://{}/as2", cluster.nodes[0].socket_addr(site.http.port));
        assert_eq!(self.peer.call("post", json!({"id": id, "url": url})), 200);
        assert_eq!(self.peer.call("receipt", json!({"id": id}))["disposition"], "processed");
        assert_eq!(site.read("globex/inbox/invoice.edi").unwrap(), "total 12");
        await_text("processed", || {
            let requests = self.peer.requests("reply.edi");
            requests.iter().map(|request| request["status"].to_string()).collect()
        });
    }
}

/// Takes the three partners through their whole life, in a cluster that nothing else uses.
pub fn assert_lifecycle(cluster: &Cluster, interface: &mut dyn Interface) {
    let site = Site::create(cluster);
    let mut companies = Companies::start();
    let before = export(cluster);
    companies.onboard(interface);
    run(cluster, "transfer set bank-out --stable-for 0s --wait");
    companies.connect(interface);
    companies.exchange_files(&site);
    for (name, file) in PARTNERS {
        await_text(file, || interface.show(name));
        let history = interface.history(name);
        for (owner, file) in PARTNERS {
            assert_eq!(history.contains(file), owner == name, "{name}: {history}");
        }
    }

    let acme = login(cluster, "acme");
    interface.disable("acme");
    acme.sftp("ls").assert_failed();
    await_text("The partner is disabled", || interface.show("acme"));
    interface.enable("acme");
    assert!(acme.sftp("ls inbox").assert_ok().stdout.contains("order.csv"));
    await_text("All is well", || interface.show("acme"));

    for (name, _) in PARTNERS {
        interface.delete(name);
    }
    assert_eq!(export(cluster), before);
    acme.sftp("ls").assert_failed();

    companies.onboard(interface);
    for (name, file) in PARTNERS {
        let shown = interface.show(name) + &interface.history(name);
        assert!(!shown.contains(file) && !shown.contains("Recent logins"), "{shown}");
    }
    assert!(!acme.sftp("ls inbox").assert_ok().stdout.contains("order.csv"));
    assert_eq!(site.read("globex/inbox/invoice.edi"), None);
}

#[test]
#[ignore = "full: slow"]
fn three_partners_come_and_go_with_the_cli() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    assert_lifecycle(&cluster, &mut Cli(&cluster));
}

#[test]
#[ignore = "full: two clusters"]
fn exported_partners_work_on_another_cluster() {
    let _guard = concurrent_guard();
    let staging = Cluster::start(1);
    let _staging_site = Site::create(&staging);
    let production = Cluster::start(1);
    let site = Site::create(&production);
    let mut companies = Companies::start();
    companies.onboard(&mut Cli(&staging));
    let copy = || {
        for (name, _) in PARTNERS {
            let file = run(&staging, &format!("export --partner {name}"));
            assert!(!file.contains("PRIVATE KEY"), "{file}");
            production
                .cli(0, &words("apply -f - --wait"), file.as_bytes())
                .assert_ok();
        }
    };
    copy();
    companies.connect(&mut Cli(&production));
    // A second copy keeps the keys that the partners have installed.
    copy();
    companies.exchange_files(&site);
}

#[test]
#[ignore = "full: another cluster"]
fn partner_of_a_tenant_comes_and_goes_under_approval() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    run(&cluster, "tenant create finance --folder files:/finance");
    run(&cluster, "tenant create sales --folder files:/sales");
    let fiona = Administrator::create(&cluster, "fiona", "--role operator --tenant finance");
    let sam = Administrator::create(&cluster, "sam", "--role operator --tenant sales");
    let [anna, _] = ["anna", "bert"].map(|name| Administrator::create(&cluster, name, "--role owner"));
    run(&cluster, "settings set --approval true");
    let with_approval = |line: &str| {
        let before = export(&cluster);
        let id = crate::admin::approval::request(&fiona, line);
        assert_eq!(export(&cluster), before);
        anna.run(&format!("change-request approve {id} --wait"));
    };
    let before = export(&cluster);
    let create = format!("partner create finance.acme --key-file {}.pub", test_key(0).display());
    let acme = login(&cluster, "finance.acme");

    with_approval(&create);
    fiona.run("partner test finance.acme");
    upload(&cluster, "finance.acme", "inbox/order.csv", "7 anvils");
    await_text("order.csv", || fiona.run("partner show finance.acme"));
    for verb in ["show", "sheet", "test", "disable", "delete"] {
        sam.assert_refused(&format!("partner {verb} finance.acme"), "does not exist");
    }

    fiona.run("partner disable finance.acme --wait");
    acme.sftp("ls").assert_failed();
    with_approval("partner enable finance.acme");
    assert!(acme.sftp("ls inbox").assert_ok().stdout.contains("order.csv"));

    with_approval("partner delete finance.acme --yes");
    assert_eq!(export(&cluster), before);
    await_text("kept", || fiona.run("partner deleted"));
    assert!(!sam.run("partner deleted").contains("acme"));
    with_approval(&create);
    assert!(!acme.sftp("ls inbox").assert_ok().stdout.contains("order.csv"));
    assert!(!fiona.run("partner show finance.acme").contains("order.csv"));
}

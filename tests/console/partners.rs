//! The pages of partners, from the wizard to the deletion.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use argosy_remote::testing::sftp::Sshd;
use argosy_remote::testing::smb::Samba;
use serde_json::Value;

use super::Console;
use crate::partners::lifecycle::{Interface, assert_lifecycle};
use crate::partners::our_side::{collect, start_on_encrypted_bucket, upload};
use crate::support::account::{public_key, test_key};
use crate::support::gnupg::GnuPg;
use crate::support::{Cluster, concurrent_guard, eventually};

struct PartnerPages {
    console: Console,
    audited: BTreeSet<String>,
}

impl PartnerPages {
    /// Checks the page with axe and at the width of a phone, once for each `name`.
    #[track_caller]
    fn audit(&mut self, name: &str) {
        if !self.audited.insert(name.to_owned()) {
            return;
        }
        self.console.assert_accessible();
        self.console.set_viewport(390, 860, false);
        self.console.wait_until("document.documentElement.scrollWidth <= 390");
        self.console.screenshots(&format!("partner-{name}"));
    }

    /// Clicks the control with `text`, and waits for the page that it loads.
    #[track_caller]
    fn follow(&mut self, text: &str) {
        self.console.evaluate("window.isLeft = true");
        self.console.click_text(text);
        self.console
            .wait_until("!window.isLeft && document.querySelector('main') && document.readyState === 'complete'");
    }

    fn text(&mut self, selector: &str) -> String {
        let text = self
            .console
            .evaluate(&format!("document.querySelector('{selector}').innerText"));
        text.as_str().unwrap().to_owned()
    }

    fn open(&mut self, name: &str) {
        self.console.open("/console/partners");
        self.audit("list");
        self.follow(name);
    }

    fn open_menu(&mut self, name: &str) {
        self.open(name);
        self.console.click("#more");
    }

    /// Completes the wizard. Its review must contain `reviewed`.
    fn onboard(&mut self, name: &str, choices: &[&str], fields: &[(&str, &str)], reviewed: &str) {
        self.console.open("/console/partners");
        self.follow("New partner");
        for choice in choices {
            self.console.click_text(choice);
        }
        self.console.fill("Name", name);
        for (label, value) in fields {
            self.console.fill(label, value);
        }
        self.audit(&format!("wizard-{name}"));
        self.console.click_text("Review");
        self.console.wait_for_text(&format!("Create the partner {name}"));
        let review = self.text("dialog[open]");
        assert!(review.contains(reviewed), "{review}");
        self.audit(&format!("review-{name}"));
        self.console.click_text("Save");
        self.console.wait_for_text(&format!("Created the partner {name}"));
        self.audit(&format!("sheet-{name}"));
    }
}

impl Interface for PartnerPages {
    fn onboard_drop_box(&mut self) {
        let key = public_key(test_key(0));
        self.onboard("acme", &["We receive files"], &[("Public key", key.as_str())], "/inbox");
    }

    fn onboard_push(&mut self, server: &Sshd, pgp_key: &str) {
        let address = server.address.to_string();
        let choices = ["We connect to them", "We send files", "Encrypt with OpenPGP"];
        let fields = [
            ("Address", address.as_str()),
            ("Our user name", Sshd::USER),
            ("Transfer files", "Every day at"),
            ("Time of day", "02:00"),
            ("Their OpenPGP key", pgp_key),
        ];
        self.onboard("bank", &choices, &fields, &server.fingerprint("ed25519"));
    }

    fn onboard_as2(&mut self, details: &Value) {
        let fields = [
            ("Our AS2 name", "ARGOSY"),
            ("Their AS2 name", details["name"].as_str().unwrap()),
            ("Their certificate", details["certificate"].as_str().unwrap()),
            ("Their URL", details["url"].as_str().unwrap()),
        ];
        self.onboard("globex", &["AS2", "Allow plain HTTP"], &fields, "AS2");
    }

    fn sheet(&mut self, name: &str) -> String {
        self.open_menu(name);
        self.follow("Sheet");
        self.text("#sheet")
    }

    fn test(&mut self, name: &str) -> String {
        self.open(name);
        // An AS2 message needs a confirmation.
        if name == "globex" {
            self.console.click_text("Test");
        }
        self.follow("Test");
        self.audit(&format!("test-{name}"));
        self.text("#test")
    }

    fn show(&mut self, name: &str) -> String {
        self.open(name);
        self.audit(name);
        self.text("main")
    }

    fn history(&mut self, name: &str) -> String {
        self.open(name);
        self.console.click(".tabs a[href^='/console/files']");
        self.console
            .wait_until("location.pathname === '/console/files' && document.readyState === 'complete'");
        self.audit("files");
        self.text("main")
    }

    fn disable(&mut self, name: &str) {
        self.open_menu(name);
        self.console.click_text("Disable");
        self.follow("Disable");
        self.audit("disabled");
    }

    fn enable(&mut self, name: &str) {
        self.open(name);
        self.follow("Enable");
    }

    fn delete(&mut self, name: &str) {
        self.open_menu(name);
        self.follow("Delete");
        self.console.wait_for_text(&format!("/partners/{name}"));
        self.audit(&format!("delete-{name}"));
        self.follow("Delete partner");
        self.console.wait_for_text(&format!("Partner {name} was deleted"));
    }
}

#[test]
#[ignore = "full: starts Chromium"]
fn three_partners_come_and_go_in_the_console() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let mut pages = PartnerPages {
        console: Console::sign_in(&cluster, "owner"),
        audited: BTreeSet::new(),
    };
    assert_lifecycle(&cluster, &mut pages);

    pages.open_menu("globex");
    pages.follow("Edit");
    pages.audit("edit");
    pages.console.open("/console/partners");
    pages.console.click("#more");
    pages.follow("Deleted partners");
    pages.audit("deleted");
    pages.console.open("/console/rotations/pgp-keys/bank-ours");
    pages.console.wait_for_text("Prepare");
    pages.audit("rotation");
}

#[test]
#[ignore = "full: starts Chromium, and waits a minute for a file on a share"]
fn one_wizard_sets_up_both_ends_of_a_route() {
    let _guard = concurrent_guard();
    let cluster = start_on_encrypted_bucket("both-ends");
    let mut pages = PartnerPages {
        console: Console::sign_in(&cluster, "owner"),
        audited: BTreeSet::new(),
    };

    let share = Samba::start();
    let bank = Sshd::start();
    let gpg = GnuPg::create();
    gpg.run("gpg --passphrase= --quick-generate-key treasury future-default");

    let choices = [
        "We connect to them",
        "We send files",
        "A server or share of ours",
        "Encrypt with OpenPGP",
    ];
    let fields: [(&str, &str); 8] = [
        ("Address", &bank.address.to_string()),
        ("Our user name", Sshd::USER),
        ("Our password", Sshd::PASSWORD),
        ("Our server", "finance"),
        ("Its address", &format!("smb://{}/{}", share.address, Samba::SHARE)),
        ("User name there", Samba::USER),
        ("Password", Samba::PASSWORD),
        ("Their OpenPGP key", &gpg.run("gpg --export --armor treasury")),
    ];
    pages.onboard("bank", &choices, &fields, "finance:/bank/outbox");

    let payment = share.root().join("bank/outbox/pay.csv");
    fs::write(&payment, "pay 12").unwrap();

    let key = public_key(test_key(0));
    let fields = [
        ("Public key", key.as_str()),
        ("Our account", "erp"),
        ("Its SSH public key", &key),
    ];
    pages.onboard("acme", &[], &fields, "/acme/inbox");

    upload(&cluster, "acme", "inbox/order.csv", "order");
    assert_eq!(collect(&cluster, "erp", "acme/inbox/order.csv"), "order");
    assert!(pages.show("acme").contains("download by erp"));

    let delivered = bank.home().join("pay.csv.pgp");
    eventually("the bank has the payment", Duration::from_secs(180), || {
        fs::metadata(&delivered).map_err(|error| error.to_string())
    });
    assert_eq!(
        gpg.run(&format!("gpg --skip-verify --decrypt {}", delivered.display())),
        "pay 12"
    );

    assert!(pages.show("bank").contains(r"\bank\outbox"));
    let tested = pages.test("bank");
    assert!(tested.contains("finance:/bank/outbox exists"), "{tested}");
    assert!(!payment.exists());
}

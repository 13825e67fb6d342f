//! Who gets which mail, and how often.

use std::collections::BTreeMap;

use argosy_automation::mail::Mail;
use argosy_model::catalog::tables::alerts::{Alert, AlertFile, AlertOp, Cause};
use argosy_model::catalog::{Kind, ObjectKey, StoragePath};
use argosy_model::path::VirtualPath;
use argosy_util::error::Message;
use serde_json::{Value, json};

use super::contacts::Origin;
use super::notice::Audience;
use super::*;
use crate::tests::{Fixture, NOW, name};

const OPERATOR: &str = "ops@example.org";
const DAY: u64 = 24 * 3600;

/// The job without its I/O. Unless it is `stable`, another node takes it over before each round.
#[derive(Default)]
struct World {
    view: View,
    origins: Origins,
    outbox: Outbox,
    stored: BTreeMap<String, String>,
    is_stable: bool,
    seconds: u64,
    /// The address for which the mail server accepts nothing.
    refused: &'static str,
}

impl World {
    /// Creates three partners with contacts. The transfer `route` sends from the folder of acme to the server of bank.
    async fn new() -> Self {
        let fixture = Fixture::new();
        let settings = json!({"time_zone": "Europe/Berlin", "mail": {"operators": [OPERATOR]}});
        fixture.put(Kind::Settings, SETTINGS_NAME, settings).await;
        for (partner, company) in [("acme", "Acme"), ("bank", "First Bank"), ("carrier", "Carrier")] {
            let contacts =
                json!([{"email": format!("it@{partner}.example"), "notify": true}, {"email": "ceo@example.org"}]);
            let spec = json!({"company": company, "contacts": contacts});
            fixture.put(Kind::Partner, partner, spec).await;
        }

        let mut world = Self {
            view: View::clone(&fixture.node.view()),
            ..Self::default()
        };
        world.set(Kind::Account, "ann", json!({"partner": "acme"}));
        world.set(Kind::Storage, "server", json!({"partner": "bank", "root": "/srv/bank"}));
        world.set(
            Kind::ExpectedFile,
            "sales",
            json!({"account": "ann", "cron": "0 6 * * *"}),
        );
        let route = json!({"source": {"storage": "files"}, "destinations": [{"as2_partner": "bank"}]});
        world.set(Kind::Transfer, "route", route);
        world
    }

    fn set(&mut self, kind: Kind, object: &str, spec: Value) {
        let spec = kind.deserialize_spec(&spec).unwrap();
        self.view.substitute(&key(kind, object), Some(spec)).unwrap();
    }

    fn now(&self) -> UnixMillis {
        NOW + Duration::from_secs(self.seconds)
    }

    /// Returns an open alert that has begun now, about one file.
    fn alert(&self, cause: Cause, subject: ObjectKey, partner: &str) -> Alert {
        let path = VirtualPath::parse(b"/secret/ours.csv").unwrap();
        let file = AlertFile::new(StoragePath::new(&name("files"), &path), Some("f1".to_owned()));

        Alert {
            cause,
            subject_id: self.view.id_of(&subject).unwrap(),
            subject,
            partner: Some(name(partner)),
            transfers: Vec::new(),
            since: self.now(),
            latest: self.now(),
            opens_at: None,
            has_opened: true,
            dismissed_until: None,
            detail: Message::new("secret.example said no"),
            retry_at: None,
            count: 1,
            files: vec![file],
        }
    }

    fn apply(&mut self, alert: &Alert, operation: &AlertOp) {
        let id = Alert::id_of(alert.cause, alert.subject_id, alert.partner.as_ref());
        self.view.operational.alerts.apply(&id, operation);
    }

    fn put(&mut self, alert: &Alert) {
        self.apply(alert, &AlertOp::Put(Box::new(alert.clone())));
    }

    fn store(&mut self) {
        for (key, value) in self.outbox.take_changes().unwrap() {
            match value {
                Some(value) => self.stored.insert(key, value),
                None => self.stored.remove(&key),
            };
        }
    }

    /// Lets `seconds` pass in at most 100 rounds, and returns the mail that was accepted.
    fn run(&mut self, seconds: u64) -> Vec<Mail> {
        let mut mails = Vec::new();
        let rounds = seconds.min(100);

        for _ in 0..rounds {
            self.seconds += seconds / rounds;
            let now = self.now();

            self.store();
            if !self.is_stable {
                self.outbox = Outbox::default();
                for (key, value) in &self.stored {
                    self.outbox.restore(key.clone(), value.as_bytes()).unwrap();
                }
            }

            for letter in self.outbox.due(&self.view, &self.origins, now) {
                let error = (letter.address == self.refused).then_some("refused");
                if error.is_none() {
                    mails.push(letter.mail(&self.view, "https://node/console"));
                }
                self.outbox.finish(letter, error, now);
            }
        }

        self.store();
        mails
    }

    fn mail_to(&mut self, address: &str, seconds: u64) -> Vec<Mail> {
        let mut mails = self.run(seconds);
        mails.retain(|mail| mail.to == [address]);
        mails
    }

    /// Like [`Self::run`], but returns only the subjects of the operator's mail.
    fn subjects(&mut self, seconds: u64) -> Vec<String> {
        let mails = self.mail_to(OPERATOR, seconds);
        mails.into_iter().map(|mail| mail.subject).collect()
    }
}

fn key(kind: Kind, object: &str) -> ObjectKey {
    ObjectKey::new(kind, &name(object))
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Open,
    Wait,
    AddFile,
    Dismiss,
    End,
    DisablePartner,
    DeleteSubject,
    BreakMail,
    RepairMail,
    /// Seconds pass.
    Run(u64),
}

#[tokio::test]
async fn alert_is_one_mail_and_its_end_another_also_across_failovers() {
    use Step::*;
    const OPENED: &str = "First Bank does not respond";
    const REMINDER: &str = "Reminder: First Bank does not respond";
    const ENDED: &str = "Ended: First Bank does not respond";

    #[rustfmt::skip]
    let cases: &[(&[Step], &[&str])] = &[
        (&[Open, Run(5), End, Run(5)], &[OPENED, ENDED]),
        (&[Wait, Run(100), End, Run(100)], &[]),
        (&[Open, Run(1), End, Run(100)], &[]),
        (&[Open, Dismiss, Run(100), End, Run(100)], &[]),
        (&[BreakMail, Open, Run(100), End, RepairMail, Run(2000)], &[]),
        (&[BreakMail, Open, Run(100), RepairMail, Run(2000)], &[OPENED]),
        (&[Open, Run(5), BreakMail, End, Run(100), RepairMail, Run(2000)], &[OPENED, ENDED]),
        (&[Open, Run(5), Dismiss, Run(1), End, Run(100)], &[OPENED]),
        (&[Open, Run(5), DisablePartner, End, Run(100)], &[OPENED]),
        (&[Open, Run(5), DeleteSubject, End, Run(100)], &[OPENED]),
        (&[Open, Run(5), AddFile, Run(2000), AddFile, Run(2000)], &[OPENED]),
        (&[Open, Run(5), Run(3 * DAY)], &[OPENED]),
        (&[Open, Run(5), AddFile, Run(3 * DAY), End, Run(5)], &[OPENED, REMINDER, ENDED]),
        (&[Open, Run(5), End, Run(5), Open, Run(100)], &[OPENED, ENDED, OPENED]),
        (&[Open, Run(5), End, Open, Run(100)], &[OPENED, OPENED]),
        (&[Open, Run(5), End, Wait, Run(100)], &[OPENED, ENDED]),
        (&[Open, Run(5), Dismiss, AddFile, Run(100), End, Run(5)], &[OPENED, OPENED, ENDED]),
    ];

    for (steps, expected) in cases {
        for is_stable in [true, false] {
            let mut world = World::new().await;
            world.is_stable = is_stable;
            let subject = key(Kind::Storage, "server");
            let mut alert = world.alert(Cause::Unreachable, subject.clone(), "bank");
            let mut subjects = Vec::new();

            for step in *steps {
                match *step {
                    Open | Wait => {
                        alert = world.alert(Cause::Unreachable, subject.clone(), "bank");
                        alert.has_opened = matches!(step, Open);
                        world.put(&alert);
                    }
                    AddFile => {
                        alert.count += 1;
                        alert.latest = world.now();
                        world.put(&alert);
                    }
                    Dismiss => world.apply(&alert, &AlertOp::Dismiss),
                    End => world.apply(&alert, &AlertOp::End),
                    DisablePartner => world.set(Kind::Partner, "bank", json!({"enabled": false})),
                    DeleteSubject => world.view.substitute(&subject, None).unwrap(),
                    BreakMail => world.refused = OPERATOR,
                    RepairMail => world.refused = "",
                    Run(seconds) => subjects.extend(world.subjects(seconds)),
                }
            }
            assert_eq!(subjects, *expected, "{steps:?} {is_stable}");

            world.apply(&alert, &AlertOp::End);
            world.run(DAY);
            assert!(world.stored.is_empty(), "{steps:?}: {:?}", world.stored);
        }
    }
}

#[tokio::test]
async fn mail_says_since_when_what_follows_and_what_to_do() {
    let mut world = World::new().await;
    let alert = world.alert(Cause::LoginRefused, key(Kind::Partner, "bank"), "bank");
    world.put(&alert);

    let mail = world.mail_to(OPERATOR, 5).remove(0);
    assert_eq!(mail.subject, "First Bank refused our password");
    for part in [
        "Since: Fri 15 Jan 2027, 09:00 CET\n",
        "Next: Argosy keeps trying",
        "Files: ours.csv\n",
        "Change the password:\nhttps://node/console/files/f1\n",
        "\n    argosy partner set bank",
    ] {
        assert!(mail.body.contains(part), "{part}: {}", mail.body);
    }
    assert!(mail.body.ends_with("Reason: secret.example said no\n"), "{}", mail.body);
}

#[tokio::test]
async fn topics_follow_their_settings() {
    for (cause, field) in [(Cause::Late, "late_files"), (Cause::Held, "failed_files")] {
        for disabled in ["late_files", "failed_files"] {
            let mut world = World::new().await;
            let mut mail = json!({"operators": [OPERATOR]});
            mail[disabled] = json!(false);
            world.set(Kind::Settings, SETTINGS_NAME, json!({"mail": mail}));

            let alert = world.alert(cause, key(Kind::Transfer, "route"), "acme");
            world.put(&alert);
            let opened = world.subjects(5);
            world.apply(&alert, &AlertOp::End);
            let ended = world.subjects(5);

            let expected = usize::from(field != disabled);
            assert_eq!([opened.len(), ended.len()], [expected; 2], "{cause} {disabled}");
        }
    }
}

#[tokio::test]
async fn many_alerts_are_one_digest_that_waits_only_for_its_own_address() {
    let mut world = World::new().await;
    let mail = json!({"operators": [OPERATOR, "bad@example.org"]});
    world.set(Kind::Settings, SETTINGS_NAME, json!({"mail": mail}));
    world.refused = "bad@example.org";

    let fixture = Fixture::new();
    let mut alerts = vec![world.alert(Cause::Held, key(Kind::Transfer, "route"), "acme")];
    for number in 0..100 {
        let partner = format!("p{number}");
        fixture.put(Kind::Partner, &partner, json!({})).await;
        let subject = key(Kind::Partner, &partner);
        let object = fixture.node.view().object(&subject);
        world.view.restore(&subject, object.as_ref()).unwrap();
        alerts.push(world.alert(Cause::Unreachable, subject, &partner));
    }
    for alert in &alerts {
        world.put(alert);
    }

    let mails = world.mail_to(OPERATOR, 5);
    assert_eq!(mails.len(), 1);
    assert_eq!(mails[0].subject, "101 problems with files");
    for part in [
        "Servers that do not respond (100)",
        "And 71 more",
        "ours.csv of Acme waits to be released",
        "https://node/console#attention",
    ] {
        assert!(mails[0].body.contains(part), "{part}: {}", mails[0].body);
    }
    assert!(world.outbox.error().is_some());

    for alert in &alerts {
        world.apply(alert, &AlertOp::End);
    }
    assert_eq!(world.subjects(5), ["101 problems have ended"]);
}

#[tokio::test]
async fn contacts_hear_of_their_own_alerts_and_of_nothing_internal() {
    use Kind::{Account, ExpectedFile, Storage, Transfer};

    #[rustfmt::skip]
    let cases: &[(Cause, Kind, &str, &str, &[&str])] = &[
        (Cause::Failed, Transfer, "route", "acme",
            &["it@acme.example: The file theirs.csv could not be delivered", "it@bank.example: A file could not be delivered"]),
        (Cause::InDoubt, Transfer, "route", "bank",
            &["it@acme.example: The file theirs.csv may not have been delivered", "it@bank.example: A file may not have been delivered"]),
        (Cause::LoginRefused, Storage, "server", "bank", &["it@bank.example: Your server refuses our login"]),
        (Cause::Unreachable, Storage, "server", "bank", &["it@bank.example: We cannot exchange files with your server"]),
        (Cause::Late, ExpectedFile, "sales", "acme", &["it@acme.example: Files that we expect are late"]),
        (Cause::Infected, Account, "ann", "acme", &["it@acme.example: The file ours.csv was refused"]),
        (Cause::Refused, Account, "ann", "acme", &["it@acme.example: The file ours.csv was refused"]),
        (Cause::Interrupted, Account, "ann", "acme", &["it@acme.example: The file ours.csv was not uploaded completely"]),
        (Cause::TemporaryName, Account, "ann", "acme", &["it@acme.example: The file ours.csv was left under a temporary name"]),
        (Cause::Uncollected, Account, "ann", "acme", &["it@acme.example: The file ours.csv was not collected"]),
        (Cause::TemporaryName, Transfer, "route", "bank", &[]),
        (Cause::Blocked, Transfer, "route", "bank", &[]),
        (Cause::NotRemoved, Transfer, "route", "bank", &[]),
        (Cause::Unmatched, Transfer, "route", "acme", &[]),
        (Cause::Held, Transfer, "route", "acme", &[]),
        (Cause::Paused, Transfer, "route", "acme", &[]),
        (Cause::Misconfigured, Account, "ann", "acme", &[]),
        (Cause::LoginFailed, Account, "ann", "acme", &[]),
    ];

    for &(cause, kind, subject, partner, expected) in cases {
        let mut world = World::new().await;
        let origin = Origin {
            senders: vec![Audience::of(world.view.partners.get("acme").unwrap())],
            uploaded_as: Some("theirs.csv".to_owned()),
            partners: vec![name("acme"), name("bank")],
        };
        world.origins.0.insert("f1".to_owned(), Some(origin));
        let alert = world.alert(cause, key(kind, subject), partner);
        world.put(&alert);

        let mut mails = world.run(5);
        mails.retain(|mail| mail.to != [OPERATOR]);
        let mut told = Vec::from_iter(mails.iter().map(|mail| format!("{}: {}", mail.to[0], mail.subject)));
        told.sort();
        assert_eq!(told, expected, "{cause}");

        for mail in &mails {
            for hidden in ["secret", "console", "argosy", "route", "sales"] {
                assert!(!mail.body.contains(hidden), "{}", mail.body);
            }
        }
    }
}

#[tokio::test]
async fn one_of_several_recipients_and_a_disabled_partner_are_not_told() {
    let mut world = World::new().await;
    let destinations = json!([{"as2_partner": "bank"}, {"as2_partner": "carrier"}]);
    let route = json!({"source": {"storage": "files"}, "destinations": destinations});
    world.set(Kind::Transfer, "route", route);
    let disabled = json!({"enabled": false, "contacts": [{"email": "it@acme.example", "notify": true}]});
    world.set(Kind::Partner, "acme", disabled);

    let alert = world.alert(Cause::Failed, key(Kind::Transfer, "route"), "acme");
    world.put(&alert);

    let addresses = Vec::from_iter(world.run(5).into_iter().flat_map(|mail| mail.to));
    assert_eq!(addresses, [OPERATOR]);
}

#[tokio::test]
async fn credential_is_announced_once_for_each_threshold() {
    let mut world = World::new().await;
    let owner = key(Kind::Partner, "acme");

    for (threshold, expected) in [("30", &["Ours", "Theirs"][..]), ("30", &[]), ("7", &["Ours", "Theirs"])] {
        let expiring = Expiring::new(&world.view, &owner, threshold, "ours", Some("theirs".to_owned()));
        let now = world.now();
        world.outbox.add_expiring(&world.view, std::iter::once(&expiring), now);

        let subjects = Vec::from_iter(world.run(100).into_iter().map(|mail| mail.subject));
        assert_eq!(subjects, expected);
    }
}

//! Who gets which mail, and how often.

use argosy_automation::mail::Mail;
use argosy_events::Attribution;
use argosy_events::partners::{PartnerRole, RelatedPartner};
use argosy_model::catalog::{Kind, ObjectId, ObjectKey};
use serde_json::json;

use super::notice::{Audience, Item, Notice, Topic, partners_to_notify};
use super::*;
use crate::tests::{Fixture, NOW, name};

async fn fixture() -> Fixture {
    let fixture = Fixture::new();
    let mail = json!({"operators": ["ops@example.org", "bad@example.org"], "late_files": false});
    fixture.put(Kind::Settings, SETTINGS_NAME, json!({"mail": mail})).await;
    for partner in ["acme", "bank", "carrier"] {
        let contacts =
            json!([{"email": format!("it@{partner}.example"), "notify": true}, {"email": "ceo@example.org"}]);
        fixture.put(Kind::Partner, partner, json!({"contacts": contacts})).await;
    }
    fixture
}

fn about(audience: Audience, topic: Topic, transfer: &str) -> Notice {
    let key = ObjectKey::new(Kind::Transfer, &name(transfer));
    let item = Item {
        headline: format!("{transfer} failed"),
        source: Some(ObjectId::new(&key, 1, NOW)),
        ..Item::default()
    };
    Notice { audience, topic, item }
}

/// Sends what is due after `seconds`, and returns the mails that were not for the address `refused`.
fn send(outbox: &mut Outbox, view: &View, seconds: u64, refused: &str) -> Vec<Mail> {
    let now = NOW + Duration::from_secs(seconds);
    let mut mails = Vec::new();
    for (key, digest) in outbox.due(view, now) {
        let error = (digest.address == refused).then_some("refused");
        if error.is_none() {
            mails.push(digest.mail(view, "https://node/console"));
        }
        outbox.finish(key, error, now);
    }
    mails
}

/// Returns what another node would load.
fn fail_over(mut outbox: Outbox) -> Outbox {
    let mut next = Outbox::default();
    for (key, value) in outbox.take_changes().unwrap() {
        next.restore(key, value.unwrap().as_bytes()).unwrap();
    }
    next
}

#[tokio::test]
async fn failures_are_folded_and_wait_only_for_their_own_address() {
    let view = fixture().await.node.view();
    let mut outbox = Outbox::default();
    assert!(!outbox.add(&view, &about(Audience::Operators, Topic::Late, "off"), NOW));
    for transfer in std::iter::repeat_n("busy", 999).chain(["quiet"]) {
        outbox.add(&view, &about(Audience::Operators, Topic::Failed, transfer), NOW);
    }
    let mails = send(&mut outbox, &view, 2, "bad@example.org");
    assert_eq!(mails.len(), 1);
    assert_eq!(mails[0].subject, "1000 problems with files");
    for part in ["quiet failed", "And 994 more", "https://node/console/files"] {
        assert!(mails[0].body.contains(part), "{}", mails[0].body);
    }
    assert!(outbox.error().is_some());

    let mut outbox = fail_over(outbox);
    outbox.add(&view, &about(Audience::Operators, Topic::Failed, "next"), NOW);
    for (seconds, expected) in [
        (30, &["1001 problems with files"][..]),
        (70, &["next failed"]),
        (900, &[]),
    ] {
        let subjects = Vec::from_iter(
            send(&mut outbox, &view, seconds, "")
                .into_iter()
                .map(|mail| mail.subject),
        );
        assert_eq!(subjects, expected);
    }
    assert!(outbox.take_changes().unwrap().iter().all(|(_, value)| value.is_none()));
}

#[tokio::test]
async fn disabled_partner_and_successor_are_not_notified() {
    let fixture = fixture().await;
    let view = fixture.node.view();
    let mut outbox = Outbox::default();
    for partner in ["acme", "bank"] {
        let audience = Audience::of(view.partners.get(partner).unwrap());
        assert!(outbox.add(&view, &about(audience, Topic::Late, partner), NOW));
    }
    let earlier = Audience::Partner {
        name: name("carrier"),
        id: ObjectId::default(),
    };
    assert!(!outbox.add(&view, &about(earlier, Topic::Late, "old"), NOW));
    let disabled = json!({"enabled": false, "contacts": [{"email": "it@bank.example", "notify": true}]});
    fixture.put(Kind::Partner, "bank", disabled).await;
    let mails = send(&mut outbox, &fixture.node.view(), 2, "");
    assert_eq!(mails.len(), 1);
    assert_eq!(mails[0].to, ["it@acme.example"]);
    assert!(!mails[0].body.contains("console"));
}

#[tokio::test]
async fn one_of_several_recipients_is_not_notified() {
    let view = fixture().await.node.view();
    let mut attribution = Attribution::default();
    for (partner, role, expected) in [
        ("acme", PartnerRole::Sender, 1),
        ("bank", PartnerRole::Recipient, 2),
        ("carrier", PartnerRole::Recipient, 1),
    ] {
        let related = RelatedPartner::new(view.partners.get(partner).unwrap(), role);
        attribution.related_partners.push(related);
        assert_eq!(partners_to_notify(&attribution).len(), expected);
    }
}

#[tokio::test]
async fn credential_is_announced_once_for_each_threshold() {
    let view = fixture().await.node.view();
    let owner = ObjectKey::new(Kind::Partner, &name("acme"));
    let round = |outbox: &mut Outbox, threshold: &str, seconds: u64| {
        let expiring = Expiring::new(&view, &owner, threshold, "ours", Some("theirs".to_owned()));
        outbox.add_expiring(&view, std::iter::once(&expiring), NOW);
        Vec::from_iter(send(outbox, &view, seconds, "").into_iter().map(|mail| mail.subject))
    };
    let mut outbox = Outbox::default();
    assert_eq!(round(&mut outbox, "30", 2), ["Ours", "Ours", "Theirs"]);
    let mut outbox = fail_over(outbox);
    assert!(round(&mut outbox, "30", 100).is_empty());
    assert_eq!(round(&mut outbox, "7", 200).len(), 3);
}

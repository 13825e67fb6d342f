//! Which reminders are due, and how often they are sent.

use std::sync::atomic::Ordering;

use argosy_model::catalog::tables::quota_usage::{Amount, QuotaLabel};
use argosy_model::catalog::{Quota, StoragePath, Transaction};
use argosy_model::path::VirtualPath;
use serde_json::json;

use super::*;
use crate::tests::{Fixture, KEY, NOW, name};

impl Fixture {
    fn due(&self, expiries: &mut Expiries) -> Vec<Reminder> {
        expiries.due(self.node.view(), Vec::new(), self.node.clock.now())
    }

    /// Runs one round of the leader, and returns the mails that it has attempted.
    async fn attempt(&self, done: &mut Done, due: &[Reminder], fails: bool) -> Vec<Mail> {
        let mails = Arc::new(Mutex::new(Vec::new()));
        let attempts = mails.clone();
        let send: Box<SendMail> = Box::new(move |mail| {
            attempts.lock().push(mail);
            Box::pin(async move { if fails { Err(SendError::NoServer) } else { Ok(()) } })
        });
        done.remind(&self.node, Some(&*send), due, self.node.clock.now()).await;
        mails.lock().clone()
    }

    /// Returns the subjects of the mails that the leader sends about the configuration.
    async fn subjects(&self, done: &mut Done) -> Vec<String> {
        let mails = self.attempt(done, &self.due(&mut Expiries::default()), false).await;
        mails.into_iter().map(|mail| mail.subject).collect()
    }
}

/// Returns a fixture in which the account `alice` expires in three days.
async fn expiring_account() -> Fixture {
    let fixture = Fixture::new();
    let alice = json!({"email": "alice@example.org", "expires_at": NOW + DAY * 3});
    fixture.put(Kind::Account, "alice", alice).await;
    fixture
}

/// Returns the reminders of `count` tokens that expire in three days.
fn tokens(account: &str, count: u32) -> Vec<Reminder> {
    let token = |number| Credential {
        owner: ObjectKey::new(Kind::Account, &name(account)),
        kind: "token",
        name: format!("t{number}"),
        algorithm: String::new(),
        created_at: None,
        expires_at: Some(NOW + DAY * 3),
    };
    (0..count)
        .map(|number| of_credential(&View::default(), &token(number), NOW).unwrap())
        .collect()
}

/// Returns the usage of a home with a quota of 100 files.
fn home_with(files: i64) -> FolderUsage {
    FolderUsage {
        folder: StoragePath::new(&name("disk7"), &VirtualPath::parse(b"/internal").unwrap()),
        label: QuotaLabel {
            is_handed_over: false,
            limit: Quota {
                size: None,
                files: Some(100),
            },
            account: Some("alice".to_owned()),
            tenant: None,
        },
        used: Amount { bytes: 1, files },
        reservations: BTreeMap::new(),
        changed_revision: 1,
        active_at: NOW,
        scanned_at: None,
        scanned_revision: 0,
        scan: Default::default(),
    }
}

#[test]
fn thresholds_follow_the_remaining_time() {
    let at = |hours: i64| UnixMillis(1_800_000_000_000 + hours * 3_600_000);
    for (created, expires, expected) in [
        (None, 721, None),
        (None, 720, Some(30)),
        (None, 100, Some(7)),
        (None, 1, Some(1)),
        (None, -1, Some(0)),
        (None, -169, None),
        (Some(0), 72, Some(7)),
        (Some(-2), -1, None),
    ] {
        assert_eq!(
            threshold(created.map(at), at(expires), at(0)),
            expected,
            "{created:?} {expires}"
        );
    }
}

#[tokio::test]
async fn reminders_follow_changes_of_the_account() {
    let fixture = Fixture::new();
    let soon = NOW + DAY * 3;
    let key = json!([{"key": KEY, "expires_at": NOW + DAY * 5}]);
    let mut expiries = Expiries::default();
    for (spec, expected) in [
        (json!({"expires_at": soon}), &["account"][..]),
        (json!({"expires_at": NOW + DAY * 90}), &[]),
        (json!({"keys": key}), &["ssh-key"]),
        // The account ends before its key.
        (json!({"keys": key, "expires_at": soon}), &["account"]),
        (
            json!({"keys": key, "expires_at": NOW + DAY * 6}),
            &["ssh-key", "account"],
        ),
        (json!({"keys": key, "expires_at": soon, "enabled": false}), &[]),
    ] {
        fixture.put(Kind::Account, "alice", spec.clone()).await;
        let kinds = Vec::from_iter(fixture.due(&mut expiries).iter().map(|reminder| reminder.kind));
        assert_eq!(kinds, expected, "{spec}");
    }
}

#[tokio::test]
async fn account_gets_one_mail_for_each_threshold() {
    let fixture = expiring_account().await;
    let mut done = Done::default();
    for (days, expected) in [
        (0, Some("Your account expires soon")),
        (1, None),
        (2, Some("Your account expires soon")),
        (3, Some("Your account has expired")),
        (4, None),
    ] {
        fixture.node.clock.set(NOW + DAY * days);
        let expected = expected.map(|topic| format!("{topic} (file transfer account alice)"));
        assert_eq!(
            fixture.subjects(&mut done).await,
            Vec::from_iter(expected),
            "day {days}"
        );
    }
}

#[tokio::test]
async fn only_the_leader_reminds_and_its_successor_repeats_nothing() {
    let fixture = expiring_account().await;
    let mut done = Done::default();
    fixture.cluster.quorum.store(false, Ordering::SeqCst);
    assert_eq!(fixture.subjects(&mut done).await.len(), 0);
    fixture.cluster.quorum.store(true, Ordering::SeqCst);
    assert_eq!(fixture.subjects(&mut done).await.len(), 1);

    fixture.wait_for("reminder-sent").await;
    let mut successor = Done::load(&fixture.index).await.unwrap();
    assert!(successor.times.keys().eq(done.times.keys()));
    assert_eq!(fixture.subjects(&mut successor).await.len(), 0);
    assert_eq!(fixture.wait_for("credential-expiring").await.len(), 1);
}

#[tokio::test]
async fn failed_mail_is_repeated_after_a_delay() {
    let fixture = expiring_account().await;
    let mut done = Done::default();
    let due = fixture.due(&mut Expiries::default());
    assert_eq!(fixture.attempt(&mut done, &due, true).await.len(), 1);
    assert_eq!(fixture.subjects(&mut done).await.len(), 0);
    fixture.node.clock.set(NOW + DAY / 24);
    assert_eq!(fixture.subjects(&mut done).await.len(), 1);
    assert_eq!(fixture.subjects(&mut done).await.len(), 0);
}

#[tokio::test]
async fn nearly_full_quota_is_mailed_weekly_without_its_location() {
    let fixture = expiring_account().await;
    let view = fixture.node.view();
    assert!(of_quota(&view, &home_with(89)).is_none());
    let due = [of_quota(&view, &home_with(90)).unwrap()];
    let mut done = Done::default();
    for (days, count) in [(0, 1), (6, 0), (7, 1)] {
        fixture.node.clock.set(NOW + DAY * days);
        let mails = fixture.attempt(&mut done, &due, false).await;
        assert_eq!(mails.len(), count, "day {days}");
        for Mail { body, .. } in mails {
            assert!(body.contains("Your home folder uses 90% of its quota"), "{body}");
            assert!(!body.contains("disk7") && !body.contains("internal"), "{body}");
        }
    }
}

#[tokio::test]
async fn reminders_of_one_account_share_a_mail_and_have_a_daily_limit() {
    let fixture = expiring_account().await;
    let due = tokens("alice", MAX_DAILY + 3);
    let mut done = Done::default();
    for (days, expected) in [(0, &[MAX_DAILY as usize][..]), (0, &[]), (1, &[3])] {
        fixture.node.clock.set(NOW + DAY * days);
        let mails = fixture.attempt(&mut done, &due, false).await;
        let counts = Vec::from_iter(mails.iter().map(|mail| mail.body.matches("Your token").count()));
        assert_eq!(counts, expected, "day {days}");
    }
}

#[test]
fn one_account_does_not_fill_the_status() {
    let mut due = tokens("alice", 30);
    due.extend(tokens("bob", 1));
    let reminders = Reminders::default();
    reminders.publish(&due);
    let warnings = reminders.warnings();
    let [.., other, more] = &warnings[..] else {
        panic!("{warnings:?}");
    };
    assert!(
        other.message.starts_with("the token t0 of account bob expires at"),
        "{other:?}"
    );
    assert!(more.message.starts_with("25 more credentials"), "{more:?}");
}

#[tokio::test]
async fn new_account_inherits_no_reminders_with_its_name() {
    let fixture = expiring_account().await;
    let mut done = Done::default();
    let quota_key = || of_quota(&fixture.node.view(), &home_with(90)).unwrap().key;
    let earlier_key = quota_key();
    let earlier_due = fixture.due(&mut Expiries::default());
    assert_eq!(fixture.subjects(&mut done).await.len(), 1);

    let deletion = Transaction {
        deletes: vec![ObjectKey::new(Kind::Account, &name("alice"))],
        ..Transaction::default()
    };
    fixture
        .node
        .propose(deletion)
        .commit(Duration::from_secs(10))
        .await
        .unwrap();
    let alice = json!({"email": "other@example.org", "expires_at": NOW + DAY * 3});
    fixture.put(Kind::Account, "alice", alice).await;
    assert_eq!(fixture.subjects(&mut done).await.len(), 1);
    assert_ne!(quota_key(), earlier_key);
    assert_eq!(
        fixture.attempt(&mut Done::default(), &earlier_due, false).await.len(),
        0
    );
}

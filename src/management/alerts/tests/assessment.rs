//! How symptoms become alerts, events and metrics.

use std::time::Duration;

use argosy_events::metrics::Metrics;
use argosy_model::catalog::Kind;
use argosy_model::catalog::tables::alerts::Cause;
use argosy_util::error::Message;
use serde_json::json;

use self::Step::{Dismiss, Round, Unobserved};
use super::{Fixture, at, file, key, name};
use crate::assess::{Symptom, assess};
use crate::limits::Damper;

const OPENED: &[&str] = &["alert-opened"];
const ENDED: &[&str] = &["alert-ended"];

/// Returns a file that got into trouble at `time`, and needs a person `delay` seconds later.
fn stuck(time: u64, delay: Option<u64>) -> Symptom {
    Symptom {
        partner: Some(name("acme")),
        time: Some(at(time)),
        delay: delay.map(Duration::from_secs),
        file: Some(file(&format!("/in/acme/{time}"))),
        count: 1,
        ..Symptom::new(Cause::Failed, key(Kind::Transfer, "push"), Message::new("no"))
    }
}

fn outage(cause: Cause, waiting: u64, delay: u64) -> Symptom {
    Symptom {
        partner: Some(name("bank")),
        delay: Some(Duration::from_secs(delay)),
        count: waiting,
        ..Symptom::new(cause, key(Kind::Storage, "bank"), Message::new("no"))
    }
}

enum Step {
    /// The time and the symptoms of a round, and the table and the events that result.
    Round(u64, Vec<Symptom>, &'static str, &'static [&'static str]),
    /// A round at this time that observes nothing, and must change nothing.
    Unobserved(u64),
    Dismiss,
}

fn check(case: &str, steps: Vec<Step>) {
    let mut fixture = Fixture::new();

    for step in steps {
        match step {
            Dismiss => fixture.dismiss_all(),
            Unobserved(time) => assert!(
                assess(&fixture.view, Vec::new(), |_| true, at(time)).is_empty(),
                "{case}"
            ),
            Round(time, symptoms, table, events) => {
                let changes = assess(&fixture.view, symptoms.clone(), |_| false, at(time));
                assert_eq!(fixture.apply(&changes), events, "{case} at {time}");
                assert_eq!(fixture.table(), table, "{case} at {time}");

                let repeated = assess(&fixture.view, symptoms, |_| false, at(time) + Duration::from_millis(1));
                assert!(repeated.is_empty(), "{case} at {time}: {repeated:?}");
            }
        }
    }
}

#[test]
#[rustfmt::skip]
fn file_settles_opens_and_ends() {
    let slow = |time| stuck(time, Some(300));
    check("corrected at once", vec![
        Round(9, vec![slow(0)], "", &[]),
        Round(11, vec![], "", &[]),
    ]);
    check("corrected in time", vec![
        Round(10, vec![slow(0)], "waiting failed push acme 1", &[]),
        Round(299, vec![], "", &[]),
    ]);
    check("stays open until the last file has gone", vec![
        Round(299, vec![slow(0)], "waiting failed push acme 1", &[]),
        Round(300, vec![slow(0), slow(298)], "open failed push acme 2", OPENED),
        Round(302, vec![slow(298)], "open failed push acme 1", &[]),
        Unobserved(304),
        Round(306, vec![], "", ENDED),
    ]);
    check("retried", vec![
        Round(9000, vec![stuck(0, None)], "waiting failed push acme 1", &[]),
        Round(9002, vec![stuck(9002, Some(0))], "open failed push acme 1", OPENED),
    ]);
}

#[test]
#[rustfmt::skip]
fn outage_is_one_alert_whatever_its_cause_and_reporter() {
    let two_reports = vec![outage(Cause::Unreachable, 2, 0), outage(Cause::Blocked, 3, 0)];
    check("outage", vec![
        Round(0, vec![outage(Cause::Unreachable, 0, 300)], "waiting unreachable bank bank 0", &[]),
        Round(2, two_reports, "open unreachable bank bank 5", OPENED),
        Round(4, vec![outage(Cause::LoginRefused, 5, 0)], "open login-refused bank bank 5", &[]),
        Unobserved(6),
        Round(8, vec![outage(Cause::LoginRefused, 0, 300)], "open login-refused bank bank 0", &[]),
        Round(10, vec![], "", ENDED),
    ]);
    check("the delay counts from the first observation", vec![
        Round(100, vec![outage(Cause::Unreachable, 0, 300)], "waiting unreachable bank bank 0", &[]),
        Round(399, vec![outage(Cause::Untrusted, 0, 300)], "waiting untrusted bank bank 0", &[]),
        Round(400, vec![outage(Cause::Untrusted, 0, 300)], "open untrusted bank bank 0", OPENED),
    ]);
}

#[test]
#[rustfmt::skip]
fn dismissal_lasts_until_a_further_file_is_affected() {
    let failed = |time| stuck(time, Some(0));
    check("files", vec![
        Round(0, vec![failed(0)], "open failed push acme 1", OPENED),
        Dismiss,
        Round(2, vec![failed(0)], "dismissed failed push acme 1", &[]),
        Round(4, vec![failed(0), failed(3), failed(4)], "open failed push acme 2", OPENED),
        Round(6, vec![failed(0)], "dismissed failed push acme 1", ENDED),
        Round(30, vec![failed(0), stuck(10, Some(300))], "waiting failed push acme 1", &[]),
        Round(32, vec![failed(0)], "dismissed failed push acme 1", &[]),
        Round(34, vec![], "", &[]),
    ]);
    check("outage", vec![
        Round(0, vec![outage(Cause::Unreachable, 1, 0)], "open unreachable bank bank 1", OPENED),
        Dismiss,
        Round(2, vec![outage(Cause::Unreachable, 0, 0)], "dismissed unreachable bank bank 1", &[]),
        Round(4, vec![outage(Cause::Unreachable, 1, 0)], "dismissed unreachable bank bank 1", &[]),
        Round(6, vec![outage(Cause::Unreachable, 2, 0)], "open unreachable bank bank 2", OPENED),
        Dismiss,
        Round(8, vec![], "", ENDED),
    ]);
}

#[test]
fn alert_ends_with_its_subject_or_partner_even_if_it_is_unobserved() {
    let cases: [fn(&mut Fixture); 4] = [
        |fixture| fixture.view.restore(&key(Kind::Transfer, "push"), None).unwrap(),
        |fixture| fixture.view.restore(&key(Kind::Partner, "acme"), None).unwrap(),
        |fixture| fixture.put(Kind::Partner, "acme", &json!({"enabled": false})),
        |fixture| {
            let mut transfer = Fixture::transfer();
            transfer["partner"] = json!("bank");
            fixture.put(Kind::Transfer, "push", &transfer);
            fixture.put(Kind::Partner, "bank", &json!({"enabled": false}));
        },
    ];

    for (number, change) in cases.into_iter().enumerate() {
        let mut fixture = Fixture::new();
        let symptoms = vec![stuck(0, Some(0))];
        let changes = assess(&fixture.view, symptoms.clone(), |_| true, at(0));
        assert_eq!(fixture.apply(&changes), OPENED);

        change(&mut fixture);
        let changes = assess(&fixture.view, symptoms, |_| true, at(2));
        assert_eq!(fixture.apply(&changes), ENDED, "{number}");
        assert_eq!(fixture.table(), "", "{number}");
    }
}

#[test]
fn only_details_are_postponed() {
    let mut fixture = Fixture::new();
    let mut damper = Damper::default();

    for (time, symptom, expected) in [
        (0, outage(Cause::Blocked, 1, 300), "waiting blocked bank bank 1"),
        (2, outage(Cause::Blocked, 2, 300), "waiting blocked bank bank 2"),
        (4, outage(Cause::Blocked, 3, 300), "waiting blocked bank bank 2"),
        (6, outage(Cause::Blocked, 4, 0), "open blocked bank bank 4"),
        (8, outage(Cause::Full, 5, 0), "open full bank bank 5"),
        (10, outage(Cause::Full, 6, 0), "open full bank bank 5"),
        (12, outage(Cause::Full, 6, 0), "open full bank bank 6"),
    ] {
        let mut changes = assess(&fixture.view, vec![symptom], |_| false, at(time));
        damper.postpone_details(&fixture.view, &mut changes, at(time));
        fixture.apply(&changes);
        assert_eq!(fixture.table(), expected, "at {time}");
    }
    assert_eq!(fixture.only_alert().since, at(0));
}

#[test]
fn partners_have_series_only_for_open_alerts() {
    let mut fixture = Fixture::new();
    let symptoms = vec![stuck(0, None), outage(Cause::Unreachable, 3, 0)];
    let changes = assess(&fixture.view, symptoms, |_| false, at(20));
    fixture.apply(&changes);

    let metrics = Metrics::default();
    metrics.on_scrape("alerts", move |samples| crate::report_metrics(samples, &fixture.view));
    let text = metrics.render();
    let expected = [
        r#"argosy_alerts{cause="failed",state="waiting"} 1"#,
        r#"argosy_alerts{cause="unreachable",state="open"} 1"#,
        r#"argosy_partner_alerts{cause="unreachable",partner="bank"} 1"#,
    ];
    assert_eq!(
        Vec::from_iter(text.lines().filter(|line| !line.starts_with('#'))),
        expected
    );
}

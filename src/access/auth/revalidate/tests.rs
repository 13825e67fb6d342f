use std::sync::Arc;

use argosy_model::catalog::testing::object;
use argosy_model::catalog::{AllowList, Ban, BanTarget, Group, Hours, Partner, Settings};
use argosy_model::ids::{Name, SessionId};
use argosy_model::units::TimeSpan;
use argosy_session::{NewSession, Principal, Registry};

use super::*;
use crate::tests::{CLIENT_IP, NOW};

const DAY: i64 = 24 * 3600 * 1000;

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

/// Applies `change` to a view with the account `alice` and the service `sftp`, then revalidates a key session of
/// `alice` that starts at `now`. `expected` is a substring of the close reason, or `None` if the session must stay
/// open.
#[track_caller]
fn check(now: UnixMillis, change: impl FnOnce(&mut View), expected: Option<&str>) {
    let key = "ssh-ed25519 AAAA";
    let mut view = View::default();
    let account = Account {
        keys: vec![argosy_model::catalog::AuthorizedKey {
            key: key.to_owned(),
            comment: String::new(),
            expires_at: None,
        }],
        ..Account::default()
    };
    view.accounts.insert(name("alice"), object("alice", account));
    view.services
        .insert(name("sftp"), object("sftp", Service::sftp(22, Vec::new())));
    change(&mut view);
    let new = NewSession {
        tenant: None,
        gateway: None,
        principal: Principal::local(
            name("alice"),
            Credential::Key {
                key: key.to_owned(),
                fingerprint: String::new(),
            },
        ),
        service: name("sftp"),
        protocol: "sftp",
        peer: (CLIENT_IP, 1234).into(),
        started_at: now,
        max_account_sessions: None,
        max_service_sessions: 1,
    };
    let registered = Arc::new(Registry::default()).register(SessionId(1), new).unwrap();
    let result = revalidate_session(&view, registered.session(), "node-1", now);
    let bans = BanIndex::new(&view);
    assert_eq!(
        revalidate_with_bans(&bans, &view, registered.session(), "node-1", now),
        result
    );
    match (result, expected) {
        (Ok(()), None) => {}
        (Err(reason), Some(expected)) => assert!(reason.to_string().contains(expected), "{expected}: {reason}"),
        (result, expected) => panic!("{expected:?}: {result:?}"),
    }
}

fn update_account(view: &mut View, change: impl FnOnce(&mut Account)) {
    let mut object = Object::clone(&view.accounts.get(&name("alice")).unwrap());
    change(&mut object.spec);
    view.accounts.insert(name("alice"), Arc::new(object));
}

fn update_service(view: &mut View, change: impl FnOnce(&mut Service)) {
    let mut object = Object::clone(view.services.get(&name("sftp")).unwrap());
    change(&mut object.spec);
    view.services.insert(name("sftp"), Arc::new(object));
}

fn limit_to_group(service: &mut Service, group: &str) {
    service.accounts = AllowList::Only(Vec::new());
    service.groups = vec![name(group).into()];
}

/// Returns allowed hours (01:00 to 02:00 UTC daily) that exclude `NOW`, which is shortly after midnight.
fn hours_excluding_now() -> Vec<Hours> {
    vec![Hours {
        days: 0x7f,
        from_minute: 60,
        to_minute: 120,
        time_zone: "UTC".to_owned(),
    }]
}

#[test]
fn session_ends_when_its_partner_is_disabled() {
    for (enabled, reason) in [(true, None), (false, Some("its partner is disabled"))] {
        let join = |view: &mut View| {
            let partner = Partner {
                enabled,
                ..Partner::default()
            };
            view.partners.insert(name("acme"), object("acme", partner));
            update_account(view, |alice| alice.partner = Some(name("acme").into()));
        };
        check(NOW, join, reason);
    }
}

#[test]
fn empty_allow_lists_admit_no_one() {
    type Change = fn(&mut Service);
    let cases: [(Change, &str); 3] = [
        (
            |sftp| sftp.accounts = AllowList::Only(Vec::new()),
            "does not allow this account",
        ),
        (
            |sftp| sftp.allowed_networks = AllowList::Only(Vec::new()),
            "from 192.0.2.1",
        ),
        (|sftp| sftp.restrictions.hours = AllowList::Only(Vec::new()), "hours"),
    ];
    for (change, reason) in cases {
        check(NOW, |view| update_service(view, change), Some(reason));
    }
}

#[test]
fn enforces_allowed_accounts_networks_and_hours() {
    check(NOW, |_| {}, None);
    check(
        NOW,
        |view| update_service(view, |sftp| sftp.accounts = AllowList::Only(vec![name("alice")])),
        None,
    );
    check(
        NOW,
        |view| update_service(view, |sftp| sftp.accounts = AllowList::Only(vec![name("bob")])),
        Some("does not allow this account"),
    );
    check(
        NOW,
        |view| update_service(view, |sftp| limit_to_group(sftp, "g")),
        Some("does not allow this account"),
    );
    let in_group = |view: &mut View| {
        let inner = Group {
            groups: vec![name("g").into()],
            ..Group::default()
        };
        view.groups.insert(name("g"), object("g", Group::default()));
        view.groups.insert(name("inner"), object("inner", inner));
        update_account(view, |alice| alice.groups = vec![name("inner").into()]);
        update_service(view, |sftp| {
            sftp.accounts = AllowList::Only(vec![name("bob")]);
            sftp.groups = vec![name("g").into()];
        });
    };
    check(NOW, in_group, None);
    let network = |text: &str| vec![text.parse().unwrap()];
    check(
        NOW,
        |view| {
            update_service(view, |sftp| {
                sftp.allowed_networks = AllowList::Only(network("192.0.2.0/24"))
            })
        },
        None,
    );
    check(
        NOW,
        |view| {
            update_service(view, |sftp| {
                sftp.allowed_networks = AllowList::Only(network("10.0.0.0/8"))
            })
        },
        Some("from 192.0.2.1"),
    );
    check(
        NOW,
        |view| {
            update_service(view, |sftp| {
                sftp.restrictions.hours = AllowList::Only(hours_excluding_now())
            })
        },
        Some("hours"),
    );
    check(
        NOW,
        |view| {
            update_account(view, |alice| {
                alice.restrictions.hours = AllowList::Only(hours_excluding_now())
            })
        },
        Some("hours"),
    );
    check(
        UnixMillis(DAY + 90 * 60_000),
        |view| {
            update_account(view, |alice| {
                alice.restrictions.hours = AllowList::Only(hours_excluding_now())
            })
        },
        None,
    );
}

#[test]
fn ban_closes_session_until_it_expires() {
    let ban = |target: BanTarget, until: Option<i64>| {
        move |view: &mut View| {
            let spec = Ban {
                target,
                reason: String::new(),
                until: until.map(UnixMillis),
                automatic: false,
                services_only: false,
                gateways_only: false,
            };
            view.bans.insert(name("b"), object("b", spec));
        }
    };
    let network = |text: &str| BanTarget::Network(text.parse().unwrap());
    check(NOW, ban(BanTarget::Account(name("alice")), None), Some("banned by `b`"));
    check(NOW, ban(BanTarget::Account(name("alice")), Some(NOW.0)), None);
    check(NOW, ban(BanTarget::Account(name("bob")), None), None);
    check(
        NOW,
        ban(network("192.0.2.1/32"), Some(NOW.0 + 1)),
        Some("banned by `b`"),
    );
    check(NOW, ban(network("192.0.3.0/24"), None), None);
}

#[test]
fn rejects_inactive_account() {
    let idle = |last_used_day: Option<u32>, max_days: Option<u32>| {
        move |view: &mut View| {
            if let Some(day) = last_used_day {
                view.last_used
                    .put(name("alice"), argosy_model::catalog::tables::LastUse(day));
            }
            let settings = Settings {
                max_inactivity: max_days.map(|days| TimeSpan::days(days.into())),
                ..Settings::default()
            };
            view.settings.insert(name("cluster"), object("cluster", settings));
        }
    };
    // The account was last modified on day 0.
    let day = |day: i64| UnixMillis(day * DAY + 7);
    check(day(30), idle(None, Some(30)), None);
    check(day(31), idle(None, Some(30)), Some("has been inactive"));
    check(day(31), idle(Some(1), Some(30)), None);
    check(day(32), idle(Some(1), Some(30)), Some("has been inactive"));
    check(day(10_000), idle(None, None), None);
}

#[test]
fn disabled_service_is_reported_only_without_other_reason() {
    check(
        NOW,
        |view| update_service(view, |sftp| sftp.enabled = false),
        Some("service was disabled"),
    );
    let both = |view: &mut View| {
        update_service(view, |sftp| sftp.enabled = false);
        update_account(view, |alice| alice.enabled = false);
    };
    check(NOW, both, Some("account is disabled"));
}

#[test]
fn external_session_depends_on_its_provider() {
    use argosy_model::catalog::IdentityProvider;
    use argosy_model::identity::ExternalIdentity;

    fn set_provider(view: &mut View, enabled: bool) {
        let spec = IdentityProvider {
            enabled,
            groups: vec![name("staff").into()],
            ..IdentityProvider::default()
        };
        view.identity_providers.insert(name("corp"), object("corp", spec));
    }
    let revalidate = |change: fn(&mut View), now: UnixMillis| {
        let mut view = View::default();
        let settings = Settings {
            max_inactivity: Some(TimeSpan::days(1)),
            ..Settings::default()
        };
        view.settings.insert(name("cluster"), object("cluster", settings));
        view.groups.insert(name("staff"), object("staff", Group::default()));
        view.services
            .insert(name("sftp"), object("sftp", Service::sftp(22, Vec::new())));
        set_provider(&mut view, true);
        change(&mut view);
        let identity = ExternalIdentity {
            expires_at: Some(UnixMillis(10 * DAY)),
            ..ExternalIdentity::new(name("corp"), name("bob"), now)
        };
        let new = NewSession {
            principal: Principal::external(identity, Credential::Password { hash_digest: [0; 32] }),
            started_at: now,
            ..argosy_session::testing::new()
        };
        let registered = Arc::new(Registry::default()).register(SessionId(1), new).unwrap();
        revalidate_session(&view, registered.session(), "node-1", now).map_err(|reason| reason.to_string())
    };
    let now = UnixMillis(9 * DAY);
    assert_eq!(revalidate(|_| {}, now), Ok(()));
    assert!(
        revalidate(|_| {}, UnixMillis(10 * DAY))
            .unwrap_err()
            .contains("expired")
    );
    let for_staff = |view: &mut View| update_service(view, |sftp| limit_to_group(sftp, "staff"));
    assert_eq!(revalidate(for_staff, now), Ok(()));
    type Change = fn(&mut View);
    let changes: [(Change, &str); 5] = [
        (|view| view.identity_providers.clear(), "was deleted"),
        (|view| set_provider(view, false), "is disabled"),
        (
            |view| update_service(view, |sftp| sftp.identity_providers = AllowList::Only(Vec::new())),
            "does not use",
        ),
        (
            |view| update_service(view, |sftp| sftp.accounts = AllowList::Only(vec![name("bob")])),
            "does not allow this account",
        ),
        (
            |view| view.accounts.insert(name("BOB"), object("BOB", Account::default())),
            "local account",
        ),
    ];
    for (change, expected) in changes {
        let reason = revalidate(change, now).unwrap_err();
        assert!(reason.contains(expected), "{expected}: {reason}");
    }
}

//! An idle transfer is woken only by what concerns it.

use std::sync::atomic::Ordering;

use argosy_model::catalog::{Kind, ObjectKey, SETTINGS_NAME};
use tokio::runtime::Builder;

use super::*;
use crate::select::transfers_reading;
use crate::wakeups::count_polls;

/// Commits an entry that stores an object.
fn commit(fixture: &Fixture, kind: Kind, object: &str, spec: &Value) {
    let mut view = View::clone(&fixture.view.lock());
    let spec = kind.deserialize_spec(spec).unwrap();
    view.substitute(&ObjectKey::new(kind, &name(object)), Some(spec))
        .unwrap();
    view.revision += 1;

    *fixture.view.lock() = Arc::new(view);
    fixture.revision.send_modify(|revision| *revision += 1);
    fixture.node.wakeups.catch_up();
}

#[test]
fn idle_transfer_is_woken_only_by_what_concerns_it() {
    // The idle run has its own runtime, in which no time passes unless the test sleeps there.
    let frozen = Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .unwrap();
    let live = Builder::new_current_thread().enable_all().build().unwrap();
    let _context = live.enter();

    let clock = Clock::fixed(Clock::system().now() + Duration::from_secs(3600));
    let server = Server::new(clock.clone());
    let mut fixture = Fixture::with_servers(json!({}), &[("shared", &server, json!({}))], clock);

    let at = |path: &str| json!({"storage": "shared", "path": path});
    let route = |from: &str| json!({"source": at(from), "destinations": [at("/erp")]});
    let partner = |folder: &str, enabled: bool| json!({"folders": [at(folder)], "enabled": enabled});
    commit(&fixture, Kind::Partner, "acme", &partner("/acme", true));
    commit(&fixture, Kind::Transfer, "idle", &route("/acme/in"));

    let intercept: Intercept = Box::new(|_| Commit::Succeeds);
    let store = MapStore(
        Rows::default(),
        intercept.into(),
        fixture.view.clone(),
        fixture.node.clock.clone(),
    );
    let (idle, work) = TransferRun::new(fixture.node.clone(), name("idle"), 1, Box::new(store));
    let (work, polls) = count_polls(work);
    frozen.spawn(work);

    // Returns the number of polls since the previous call.
    let take_polls = || {
        for _ in 0..100 {
            frozen.block_on(tokio::task::yield_now());
        }
        polls.swap(0, Ordering::Relaxed)
    };
    let settle = || {
        frozen.block_on(async { tokio::time::sleep(Duration::from_millis(10_500)).await });
        take_polls();
    };
    settle();
    assert!(idle.config.lock().is_some());

    fixture.write("files/in/a", "1");
    let (busy, _work) = fixture.start();
    live.block_on(eventually("the delivery", || busy.report().completed == 1));
    assert_eq!(take_polls(), 0);

    let home = |folder: &str| json!({"path": "/", "storage": "shared", "folder": folder});
    let account = |partner: &str, folder: &str| json!({"partner": partner, "home": home(folder)});
    for (kind, object, spec, wakes) in [
        (Kind::Partner, "bolt", partner("/bolt", true), false),
        (Kind::Account, "bob", account("bolt", "/bolt"), false),
        (Kind::Transfer, "from-bolt", route("/bolt/in"), false),
        (Kind::Partner, "bolt", partner("/bolt", false), false),
        (Kind::Account, "erp", json!({"home": home("/")}), false),
        (Kind::Partner, "acme", partner("/acme", false), true),
        (Kind::Partner, "acme", partner("/moved", false), true),
        (Kind::Account, "bill", account("bolt", "/acme"), true),
        (Kind::Partner, "bolt", partner("/bolt", true), true),
        (Kind::Settings, SETTINGS_NAME, json!({"time_zone": "Asia/Tokyo"}), true),
    ] {
        commit(&fixture, kind, object, &spec);
        assert_eq!(take_polls() > 0, wakes, "{object}: {spec}");

        settle();
        let revisions = config::revisions(&(fixture.node.views)(), &name("idle"));
        assert_eq!(
            idle.config.lock().as_ref().unwrap().revisions,
            revisions,
            "{object}: {spec}"
        );
    }

    let view = (fixture.node.views)();
    let readers = transfers_reading(&view, &StoragePath::new(&name("shared"), &path("/bolt/in/a")));
    assert_eq!(
        Vec::from_iter(readers.iter().map(|reader| reader.name.as_str())),
        ["from-bolt"]
    );
}

//! A route holds a file that repeats another.

use argosy_model::hold::HoldReason;

use super::releases::release;
use super::*;

const HOUR: Duration = Duration::from_secs(3600);

/// Returns a transfer that runs on request, with a clock that the test sets.
fn manual(mut fields: Value) -> Fixture {
    fields["trigger"] = json!({"manual": true});
    let clock = Clock::fixed(Clock::system().now() + HOUR);
    Fixture::with_servers(fields, &[], clock)
}

/// Puts a file into the source after `hours`, runs the transfer, and returns whether the file was delivered.
async fn passes(fixture: &Fixture, run: &TransferRun, hours: u32, name: &str, content: &str) -> bool {
    let clock = &fixture.node.clock;
    clock.set(clock.now() + HOUR * hours + Duration::from_secs(1));
    fixture.write(&format!("files/in/{name}"), content);
    run_once(run).await;

    let delivered = fixture.collect("files/out");
    assert_eq!(delivered.len() as u64 + run.report().held, 1, "{delivered:?}");
    !delivered.is_empty()
}

#[tokio::test]
async fn retry_is_held_and_routine_files_pass() {
    let payments = json!({"window": "90d", "any_name": true});
    for (case, repeats, files, is_delivered) in [
        ("retry", json!({}), &[(0, "a", "1"), (1, "a", "1")][..], false),
        ("daily list", json!({}), &[(0, "a", "1"), (24, "a", "1")], true),
        ("signal", json!({}), &[(0, "a", ""), (0, "a", "")], true),
        ("new content", json!({}), &[(0, "a", "1"), (0, "a", "2")], true),
        ("other name", json!({}), &[(0, "a", "1"), (0, "b", "1")], true),
        (
            "status",
            json!({}),
            &[(0, "a", "1"), (0, "a", "2"), (0, "a", "1")],
            true,
        ),
        ("off", json!({"window": "0s"}), &[(0, "a", "1"), (0, "a", "1")], true),
        (
            "payment",
            payments.clone(),
            &[(0, "a", "1"), (0, "a", "2"), (24 * 80, "b", "1")],
            false,
        ),
        (
            "old payment",
            payments.clone(),
            &[(0, "a", "1"), (24 * 91, "b", "1")],
            true,
        ),
        ("empty payments", payments.clone(), &[(0, "a", ""), (0, "b", "")], true),
    ] {
        let mut fixture = manual(json!({"repeats": repeats}));
        let (run, _work) = fixture.start();

        for (index, (hours, name, content)) in files.iter().enumerate() {
            let expected = is_delivered || index + 1 < files.len();
            assert_eq!(
                passes(&fixture, &run, *hours, name, content).await,
                expected,
                "{case} {index}"
            );
        }
    }
}

#[tokio::test]
async fn repeat_names_its_original_and_is_released_or_archived() {
    let mut fixture = manual(json!({}));
    let (run, work) = fixture.start();
    assert!(passes(&fixture, &run, 0, "a", "1").await);
    assert!(!passes(&fixture, &run, 0, "a", "1").await);
    work.abort();

    let (run, _work) = fixture.start();
    run_once(&run).await;
    let (held, _) = files(&run, Some(FileState::Held), None).await;
    let held = held[0].held.clone().unwrap();
    let first = fixture
        .events
        .lock()
        .iter()
        .find_map(|event| Some(event.tracking()?.id.clone()));
    assert_eq!((held.reason, held.original), (HoldReason::Repeat, first));

    assert_eq!(release(&run, "olga", &["/in/a"], &["1"]).await.unwrap(), 1);
    eventually("the delivery", || run.report().completed == 1).await;
    assert_eq!(fixture.collect("files/out"), ["a=1"]);

    assert!(!passes(&fixture, &run, 0, "a", "1").await);
    change(&run, FileAction::Skip, "/in/a").await;
    assert_eq!((fixture.read("files/in"), fixture.records()), (vec![], 0));
    let Some(Event::TransferSkipped { file, .. }) = fixture.events.lock().pop() else {
        panic!("the skip has no event");
    };
    let archived = fixture.path(&format!("files{}", file.target.unwrap()));
    assert_eq!(fs::read_to_string(archived).unwrap(), "1");
}

#[tokio::test]
async fn transfer_that_is_created_again_holds_the_files_that_it_has_kept() {
    let mut fixture = manual(json!({"after": "keep"}));
    let (run, work) = fixture.start();
    assert!(passes(&fixture, &run, 0, "a", "1").await);

    change(&run, FileAction::Forget, "/in/a").await;
    run_once(&run).await;
    assert_eq!(fixture.collect("files/out"), ["a=1"]);
    work.abort();

    fixture.rows.lock().clear();
    let clock = fixture.node.clock.clone();
    clock.set(clock.now() + HOUR * 24 * 100);
    let (run, _work) = fixture.start();
    run_once(&run).await;
    assert_eq!((run.report().held, fixture.read("files/out")), (1, vec![]));

    // Another destination makes another route.
    fixture.rows.lock().clear();
    fixture.edit(json!({"destinations": [{"storage": "files", "path": "/new"}]}));
    let (run, _work) = fixture.start();
    run_once(&run).await;
    assert_eq!(fixture.read("files/new"), ["a=1"]);
}

#[tokio::test]
async fn one_of_many_equal_files_that_arrive_together_is_delivered() {
    let mut fixture = Fixture::new(json!({"repeats": {"any_name": true}}));
    for name in 0..8 {
        fixture.write(&format!("files/in/{name}"), "payment");
    }

    let (run, _work) = fixture.start();
    eventually("the holds", || run.report().held == 7 && run.report().completed == 1).await;
    assert_eq!(fixture.read("files/out").len(), 1);
    assert_eq!(fixture.count("transfer-blocked"), 0);
}

#[tokio::test]
async fn original_is_remembered_and_never_held_whichever_commit_fails() {
    for (failing, failure) in (1..=4).flat_map(|number| [(number, Commit::Fails), (number, Commit::LosesReply)]) {
        let mut fixture = Fixture::new(json!({}));
        fixture.write("files/in/a", "1");
        let mut commits = 0;
        let (_, first) = fixture.start_with(Box::new(move |_| {
            commits += 1;
            if commits == failing { failure } else { Commit::Succeeds }
        }));
        first.await.unwrap().unwrap_err();

        let (run, _work) = fixture.start();
        run_once(&run).await;
        assert_eq!(fixture.collect("files/out"), ["a=1"], "commit {failing}");
        assert!(!passes(&fixture, &run, 0, "a", "1").await, "commit {failing}");
    }
}

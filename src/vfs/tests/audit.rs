//! What is done for a client that has hung up is told all the same.

use argosy_events::Journal;
use bytes::Bytes;
use futures_util::FutureExt;

use super::fixture::{House, User, path, resuming};
use crate::AttributeChange;

#[tokio::test]
async fn a_change_whose_client_hangs_up_meanwhile_is_told_in_its_event() {
    let house = House::new();
    let journal = Journal::default();
    let alice = User::new(&house, &house.node_writing(journal.clone()), "alice");
    for file in ["old", "here", "first", "changed", "noted", "open"] {
        house.put(file, b"x");
    }
    std::fs::create_dir(house.on_disk("folder")).unwrap();
    let open = alice.open("/open", &resuming()).await.unwrap();
    let change = AttributeChange {
        size: Some(3),
        ..AttributeChange::default()
    };
    let (vfs, session) = (&alice.vfs, &alice.session);
    let [folder, link, first, second, changed, noted] =
        ["/folder", "/link", "/first", "/second", "/changed", "/noted"].map(path);
    let busy = alice.keep_storage_busy();
    let answers = [
        alice.remove("/old").now_or_never(),
        alice.rename("/here", "/there", false).now_or_never(),
        alice.make_folder("/new").now_or_never(),
        vfs.remove_folder(session, &folder).now_or_never(),
        vfs.make_link(session, b"first", &link).now_or_never(),
        vfs.make_hard_link(session, &first, &second).now_or_never(),
        vfs.set_attributes(session, &changed, &change).now_or_never(),
        vfs.change_note(session, &noted, |_| Bytes::from_static(b"note"), None)
            .now_or_never(),
        open.set_attributes(&change).now_or_never(),
    ];
    assert!(
        answers.iter().all(Option::is_none),
        "they wait for the storage: {answers:?}"
    );
    busy.wait();
    alice.settle().await;
    assert_eq!((house.get("old"), house.get("there")), (None, Some(b"x".to_vec())));
    let operations = journal.tally().counts().operations;
    for (event, times) in [
        ("file-deleted", 1),
        ("renamed", 1),
        ("folder-created", 1),
        ("folder-removed", 1),
        ("linked", 2),
        ("attributes-set", 3),
    ] {
        let told = operations.iter().filter(|((name, _), _)| *name == event);
        assert_eq!(told.map(|(_, told)| told).sum::<u64>(), times, "{event}");
    }
}

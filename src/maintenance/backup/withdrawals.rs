//! Keeps a note of the withdrawn access in each storage, so that a restore of an earlier backup does not undo it.

use std::collections::BTreeMap;
use std::time::Duration;

use argosy_model::catalog::withdrawals::Withdrawals;
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_util::task::blocking;
use argosy_vfs::Vfs;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

const CONTEXT: &[u8] = b"withdrawals";
/// Shortest pause between two rounds.
const INTERVAL: Duration = Duration::from_secs(2);
/// The pause is longer by this multiple of the time that it took to collect the withdrawals.
const PAUSE_FACTOR: u32 = 50;
/// The note is a marker, which the cleanup removes after an hour.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(20 * 60);
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// A larger note is not read. This is enough for about 300,000 objects.
const MAX_NOTE_BYTES: usize = 64 << 20;

#[derive(Serialize, Deserialize)]
struct Note {
    revision: u64,
    withdrawals: Withdrawals,
}

/// What this node has left in a storage.
struct Written {
    marker: u64,
    withdrawals: Withdrawals,
    at: Instant,
}

/// Keeps the notes up to date while this node is the leader.
pub async fn write_notes(node: NodeHandle, vfs: Vfs) {
    let mut written = BTreeMap::<Name, Written>::new();
    let mut collected_for = None;
    let mut withdrawals = Withdrawals::default();

    loop {
        sleep(INTERVAL).await;
        let view = node.view();
        if !node.is_leader() || view.operational.may_be_copy() {
            continue;
        }

        let started = Instant::now();
        if collected_for.replace(view.revision_sums) != Some(view.revision_sums) {
            let view = view.clone();
            withdrawals = blocking(move || Withdrawals::of(&view)).await.unwrap_or(withdrawals);
        }
        let pause = started.elapsed() * PAUSE_FACTOR;

        written.retain(|name, _| view.storages.contains_key(name));
        let storages = Vec::from_iter(
            view.storages
                .values()
                .filter(|storage| !storage.spec.is_remote() && !storage.spec.read_only),
        );
        for storage in storages {
            let is_current = match written.get(&storage.name) {
                Some(last) => last.withdrawals == withdrawals && last.at.elapsed() < RENEWAL_INTERVAL,
                None => withdrawals == Withdrawals::default(),
            };
            let Some(note) = (!is_current)
                .then(|| seal(&node, view.revision, &withdrawals))
                .flatten()
            else {
                continue;
            };

            // The probes report a storage that fails. The next round tries it again.
            let target = vfs.probe_target(storage);
            let Ok(Ok(marker)) = timeout(WRITE_TIMEOUT, target.create_marker(note)).await else {
                continue;
            };
            let new = Written {
                marker,
                withdrawals: withdrawals.clone(),
                at: Instant::now(),
            };
            if let Some(previous) = written.insert(storage.name.clone(), new) {
                let _ = timeout(WRITE_TIMEOUT, target.remove_marker(previous.marker)).await;
            }
        }
        sleep(pause).await;
    }
}

fn seal(node: &NodeHandle, revision: u64, withdrawals: &Withdrawals) -> Option<String> {
    let withdrawals = withdrawals.clone();
    let json = serde_json::to_vec(&Note { revision, withdrawals }).ok()?;
    Some(STANDARD.encode(node.seal(CONTEXT, &json).ok()?))
}

/// Returns the latest withdrawals that the original of this cluster has noted, if this one has the key.
pub async fn read_notes(node: &NodeHandle, vfs: &Vfs) -> Option<Withdrawals> {
    let mut latest = None::<Note>;
    for marker in vfs.markers(MAX_NOTE_BYTES).await {
        let Ok(sealed) = STANDARD.decode(marker.content) else {
            continue;
        };
        let Ok(json) = node.unseal(CONTEXT, &sealed).await else {
            continue;
        };

        if let Ok(note) = serde_json::from_slice::<Note>(&json)
            && latest.as_ref().is_none_or(|latest| latest.revision < note.revision)
        {
            latest = Some(note);
        }
    }
    latest.map(|note| note.withdrawals)
}

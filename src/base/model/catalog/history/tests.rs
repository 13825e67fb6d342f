use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::catalog::{Group, Kind};
use crate::ids::Name;

const MAX_REVISIONS: usize = 5;
const MAX_BAN_ROWS: usize = 7;

fn record(revision: u64) -> Record {
    Record {
        justification: Default::default(),
        revision,
        actor: "root@node-1".to_owned(),
        from: None,
        at: UnixMillis(0),
        key: ObjectKey {
            kind: Kind::Ban,
            name: Name::parse("b").unwrap(),
        },
        before: None,
        after: None,
    }
}

/// Returns a record for an object whose previous change was at revision `last`.
fn record_after(last: Option<u64>, revision: u64) -> Record {
    let before = last.map(|last| Object {
        name: Name::parse("b").unwrap(),
        spec: Spec::Group(Group::default()),
        revision: last,
        id: Default::default(),
        changed_by: String::new(),
        changed_at: UnixMillis(0),
    });
    Record {
        before,
        ..record(revision)
    }
}

fn add(retention: &mut HistoryRetention, record: &Record, class: RetentionClass) -> Change {
    Change {
        key: retention.add(record, class),
        value: Some([].into()),
    }
}

/// Applies `changes` to `stored`, and checks that no row is written or deleted twice.
fn store(stored: &mut BTreeSet<(u64, u32)>, changes: Vec<Change>) -> Result<(), TestCaseError> {
    for Change { key, value } in changes {
        let row = parse_row_key(&key).unwrap();
        let is_first = if value.is_some() {
            stored.insert(row)
        } else {
            stored.remove(&row)
        };
        prop_assert!(is_first, "{:?} was written or removed twice", row);
    }
    Ok(())
}

proptest! {
    /// Each step is a revision with a number of regular changes and a number of automatic ban changes.
    #[test]
    fn automatic_bans_never_evict_regular_rows(
        steps in vec((0..3_u32, 0..4_u32), 1..40),
    ) {
        let mut retention = HistoryRetention::new(MAX_REVISIONS, MAX_BAN_ROWS);
        let mut stored = BTreeSet::new();
        let mut regular = Vec::new();
        let mut ban_rows = Vec::new();
        for (revision, (changed, banned)) in (1..).zip(steps) {
            let mut changes: Vec<_> = (0..changed).map(|_| add(&mut retention, &record(revision), RetentionClass::Regular)).collect();
            changes.extend((0..banned).map(|_| add(&mut retention, &record(revision), RetentionClass::AutomaticBan)));
            changes.extend(retention.prune(0));
            store(&mut stored, changes)?;
            if changed > 0 {
                regular.push((revision, changed));
            }
            ban_rows.extend((0..banned).map(|number| (revision, FIRST_BAN_INDEX + number)));

            let (pruned, retained) = regular.split_at(regular.len().saturating_sub(MAX_REVISIONS));
            let cutoff = pruned.last().map_or(0, |(revision, _)| *revision);
            let rows = retained.iter().flat_map(|(revision, rows)| (0..*rows).map(move |index| (*revision, index)));
            let newest = ban_rows[ban_rows.len().saturating_sub(MAX_BAN_ROWS)..].iter();
            let newest = newest.filter(|(revision, _)| *revision > cutoff);
            let expected: BTreeSet<_> = rows.chain(newest.copied()).collect();
            prop_assert_eq!(&stored, &expected);

            let complete_after = retention.bans_complete_after().max(cutoff);
            let mut guaranteed = ban_rows.iter().filter(|(revision, _)| *revision > complete_after);
            prop_assert!(guaranteed.all(|row| stored.contains(row)));
            let mut restored = HistoryRetention::new(MAX_REVISIONS, MAX_BAN_ROWS);
            stored.iter().for_each(|(revision, index)| restored.restore(*revision, *index));
            prop_assert_eq!(&restored, &retention);
        }
    }

    /// Each step is a revision that changes one of three CAs, with either a regular change or a CRL refresh.
    #[test]
    fn crl_refreshes_collapse_and_never_evict_regular_rows(
        steps in vec((0..3_usize, any::<bool>()), 1..40),
    ) {
        let mut retention = HistoryRetention::new(MAX_REVISIONS, MAX_BAN_ROWS);
        let mut stored = BTreeSet::new();
        let mut changed = [None; 3];
        for (revision, (ca, is_refresh)) in (1..).zip(&steps) {
            let class = if *is_refresh { RetentionClass::CrlRefresh } else { RetentionClass::Regular };
            let mut changes = vec![add(&mut retention, &record_after(changed[*ca], revision), class)];
            changes.extend(retention.prune(0));
            store(&mut stored, changes)?;
            changed[*ca] = Some(revision);

            let past: Vec<_> = (1..=revision).zip(&steps).collect();
            let regular = past.iter().filter(|(_, (_, is_refresh))| !is_refresh);
            let regular: Vec<u64> = regular.map(|(revision, _)| *revision).collect();
            let (pruned, retained) = regular.split_at(regular.len().saturating_sub(MAX_REVISIONS));
            let cutoff = pruned.last().copied().unwrap_or(0);
            let is_last = |rev: u64, ca: usize| {
                let mut later = past.iter().filter(|(revision, (other, _))| *revision > rev && *other == ca);
                later.next().is_none_or(|(_, (_, is_refresh))| !is_refresh)
            };
            let refreshes = past.iter().filter(|(rev, (ca, is_refresh))| *is_refresh && *rev > cutoff && is_last(*rev, *ca));
            let refreshes = refreshes.map(|(revision, _)| (*revision, CRL_REFRESH_INDEX));
            let expected: BTreeSet<_> = retained.iter().map(|revision| (*revision, 0)).chain(refreshes).collect();
            prop_assert_eq!(&stored, &expected);
            prop_assert_eq!(retention.latest_revision(), revision);

            let mut restored = HistoryRetention::new(MAX_REVISIONS, MAX_BAN_ROWS);
            stored.iter().for_each(|(revision, index)| restored.restore(*revision, *index));
            prop_assert_eq!(&restored, &retention);
        }
    }
}

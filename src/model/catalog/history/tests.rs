use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::catalog::{Group, Kind};
use crate::ids::Name;

const REVISIONS_MAX: usize = 5;
const SHARE_MAX: usize = 7;

fn record(revision: u64) -> Record {
    Record {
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

/// A change of what was changed last at the revision `last`.
fn record_after(last: Option<u64>, revision: u64) -> Record {
    let before = last.map(|last| Object {
        name: Name::parse("b").unwrap(),
        spec: Spec::Group(Group::default()),
        revision: last,
        changed_by: String::new(),
        changed_at: UnixMillis(0),
    });
    Record {
        before,
        ..record(revision)
    }
}

fn add(kept: &mut Kept, record: &Record, share: Share) -> Change {
    Change {
        key: kept.add(record, share),
        value: Some([].into()),
    }
}

/// Writes and removes rows, each once.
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
    /// Each step is a revision: objects that people changed, and bans that the cluster did something to.
    #[test]
    fn what_people_changed_is_kept_up_to_its_bound_whatever_the_cluster_does_to_bans(
        steps in vec((0..3_u32, 0..4_u32), 1..40),
    ) {
        let mut kept = Kept::new(REVISIONS_MAX, SHARE_MAX);
        let mut stored = BTreeSet::new();
        let (mut of_people, mut of_bans) = (Vec::new(), Vec::new());
        for (revision, (changed, banned)) in (1..).zip(steps) {
            let mut changes: Vec<_> = (0..changed).map(|_| add(&mut kept, &record(revision), Share::People)).collect();
            changes.extend((0..banned).map(|_| add(&mut kept, &record(revision), Share::Bans)));
            changes.extend(kept.make_room());
            store(&mut stored, changes)?;
            if changed > 0 {
                of_people.push((revision, changed));
            }
            of_bans.extend((0..banned).map(|number| (revision, BY_ITSELF + number)));

            let (gone, left) = of_people.split_at(of_people.len().saturating_sub(REVISIONS_MAX));
            let forgotten = gone.last().map_or(0, |(revision, _)| *revision);
            let rows = left.iter().flat_map(|(revision, rows)| (0..*rows).map(move |index| (*revision, index)));
            let newest = of_bans[of_bans.len().saturating_sub(SHARE_MAX)..].iter();
            let newest = newest.filter(|(revision, _)| *revision > forgotten);
            let expected: BTreeSet<_> = rows.chain(newest.copied()).collect();
            prop_assert_eq!(&stored, &expected);

            let whole_after = kept.share_whole_after().max(forgotten);
            let mut promised = of_bans.iter().filter(|(revision, _)| *revision > whole_after);
            prop_assert!(promised.all(|row| stored.contains(row)));
            let mut again = Kept::new(REVISIONS_MAX, SHARE_MAX);
            stored.iter().for_each(|(revision, index)| again.restore(*revision, *index));
            prop_assert_eq!(&again, &kept);
        }
    }

    /// Each step is a revision that changes one of three authorities: people do, or a newer list is fetched.
    #[test]
    fn of_lists_that_follow_one_another_the_last_is_told_and_none_pushes_out_what_people_changed(
        steps in vec((0..3_usize, any::<bool>()), 1..40),
    ) {
        let mut kept = Kept::new(REVISIONS_MAX, SHARE_MAX);
        let mut stored = BTreeSet::new();
        let mut changed = [None; 3];
        for (revision, (which, is_list)) in (1..).zip(&steps) {
            let share = if *is_list { Share::Lists } else { Share::People };
            let mut changes = vec![add(&mut kept, &record_after(changed[*which], revision), share)];
            changes.extend(kept.make_room());
            store(&mut stored, changes)?;
            changed[*which] = Some(revision);

            let past: Vec<_> = (1..=revision).zip(&steps).collect();
            let of_people = past.iter().filter(|(_, (_, is_list))| !is_list);
            let of_people: Vec<u64> = of_people.map(|(revision, _)| *revision).collect();
            let (gone, left) = of_people.split_at(of_people.len().saturating_sub(REVISIONS_MAX));
            let forgotten = gone.last().copied().unwrap_or(0);
            let is_last = |at: u64, which: usize| {
                let mut later = past.iter().filter(|(revision, (other, _))| *revision > at && *other == which);
                later.next().is_none_or(|(_, (_, is_list))| !is_list)
            };
            let lists = past.iter().filter(|(at, (which, is_list))| *is_list && *at > forgotten && is_last(*at, *which));
            let lists = lists.map(|(revision, _)| (*revision, LISTS));
            let expected: BTreeSet<_> = left.iter().map(|revision| (*revision, 0)).chain(lists).collect();
            prop_assert_eq!(&stored, &expected);
            prop_assert_eq!(kept.newest(), revision);

            let mut again = Kept::new(REVISIONS_MAX, SHARE_MAX);
            stored.iter().for_each(|(revision, index)| again.restore(*revision, *index));
            prop_assert_eq!(&again, &kept);
        }
    }
}

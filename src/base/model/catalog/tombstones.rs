//! A record of recently deleted objects, from which the event of a change learns what was deleted with it.
//!
//! A reader that polls views would otherwise miss an object that was created and deleted between two polls, although
//! its clients may have learned of that object elsewhere.

use imbl::{OrdMap, Vector};

use super::ObjectKey;
use super::limits::MAX_TOMBSTONES;
use crate::ids::Name;

/// The most recent deletions.
///
/// They are not part of the replicated state. Each node records its own, starting from when its catalog was restored.
#[derive(Debug, Clone, Default)]
pub struct Tombstones {
    /// Deletions outside tenants, in ascending order of revision.
    entries: Vector<(u64, ObjectKey)>,
    /// The list contains every deletion after this revision.
    complete_after: u64,
    /// The deletions in each tenant, oldest first.
    of_tenants: OrdMap<Name, Vector<ObjectKey>>,
}

impl PartialEq for Tombstones {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Tombstones {}

impl Tombstones {
    /// Creates an empty record for a catalog whose last change was at `revision`.
    pub fn starting_after(revision: u64) -> Self {
        Self {
            complete_after: revision,
            ..Self::default()
        }
    }

    /// Records a deletion at the newest revision.
    pub fn add(&mut self, revision: u64, key: ObjectKey) {
        self.entries.push_back((revision, key));
        while self.entries.len() > MAX_TOMBSTONES {
            if let Some((evicted, _)) = self.entries.pop_front() {
                self.complete_after = evicted;
            }
        }
    }

    /// Records a deletion in `tenant`. At the limit, the tenant with the most deletions loses its oldest.
    pub fn add_of_tenant(&mut self, tenant: Name, key: ObjectKey) {
        self.of_tenants.entry(tenant).or_default().push_back(key);
        if self.of_tenants.values().map(Vector::len).sum::<usize>() <= MAX_TOMBSTONES {
            return;
        }
        let largest = self.of_tenants.iter().max_by_key(|(_, keys)| keys.len());
        if let Some(tenant) = largest.map(|(tenant, _)| tenant.clone()) {
            self.of_tenants.entry(tenant).or_default().pop_front();
        }
    }

    /// Returns whether one of the retained deletions is that of `key`.
    pub fn contains(&self, key: &ObjectKey) -> bool {
        self.entries.iter().any(|(_, deleted)| deleted == key)
            || self.of_tenants.values().any(|keys| keys.contains(key))
    }

    /// Iterates over the deletions outside tenants after `revision` with their revisions, newest first. Returns `None`
    /// if some of them are not retained.
    pub fn since(&self, revision: u64) -> Option<impl Iterator<Item = &(u64, ObjectKey)>> {
        let newer = self
            .entries
            .iter()
            .rev()
            .take_while(move |(deleted_at, _)| *deleted_at > revision);
        (revision >= self.complete_after).then_some(newer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::Kind;

    #[test]
    fn retains_recent_deletions_and_detects_gaps() {
        let key = |number: usize| ObjectKey {
            kind: Kind::Ban,
            name: Name::parse(&format!("b{number}")).unwrap(),
        };
        let mut tombstones = Tombstones::starting_after(7);
        assert!(
            tombstones.since(6).is_none(),
            "deletions before the restore must be unknown"
        );
        assert_eq!(tombstones.since(7).unwrap().count(), 0);
        for number in 0..=MAX_TOMBSTONES {
            tombstones.add(8 + number as u64, key(number));
        }
        assert!(
            tombstones.since(7).is_none(),
            "the oldest deletion must have been evicted"
        );
        assert_eq!(tombstones.since(8).unwrap().count(), MAX_TOMBSTONES);
        let newest = 8 + MAX_TOMBSTONES as u64;
        assert_eq!(
            tombstones.since(newest - 1).unwrap().collect::<Vec<_>>(),
            [&(newest, key(MAX_TOMBSTONES))]
        );
        assert_eq!(tombstones.since(newest).unwrap().count(), 0);
    }

    #[test]
    fn tenant_displaces_only_its_own_deletions() {
        let name = |text: &str| Name::parse(text).unwrap();
        let keys = ["alice", "quiet.a", "busy.a", "busy.b"].map(|text| ObjectKey::new(Kind::Account, &name(text)));
        let mut tombstones = Tombstones::default();
        tombstones.add(1, keys[0].clone());
        tombstones.add_of_tenant(name("quiet"), keys[1].clone());
        tombstones.add_of_tenant(name("busy"), keys[2].clone());
        for _ in 0..MAX_TOMBSTONES {
            tombstones.add_of_tenant(name("busy"), keys[3].clone());
        }
        assert_eq!(keys.map(|key| tombstones.contains(&key)), [true, true, false, true]);
    }
}

//! What was deleted lately. Who looks at views now and then would not notice what came and went between two looks, and
//! others may have heard of it.
//!
//! Telling it is left to `admin::watch`.

use imbl::Vector;

use super::ObjectKey;
use super::limits::DELETED_MAX;

/// The last deletions. No part of the state: each node remembers its own, and none from before its catalog was restored.
#[derive(Debug, Clone, Default)]
pub struct Deleted {
    /// Ascending revisions.
    last: Vector<(u64, ObjectKey)>,
    /// Every deletion after this revision is there.
    whole_after: u64,
}

impl PartialEq for Deleted {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Deleted {}

impl Deleted {
    /// Remembers what is deleted from now on, in a catalog whose last change was `revision`.
    pub fn after(revision: u64) -> Self {
        Self {
            last: Vector::new(),
            whole_after: revision,
        }
    }

    /// Takes a deletion of the newest revision.
    pub(super) fn add(&mut self, revision: u64, key: ObjectKey) {
        self.last.push_back((revision, key));
        while self.last.len() > DELETED_MAX {
            if let Some((forgotten, _)) = self.last.pop_front() {
                self.whole_after = forgotten;
            }
        }
    }

    /// What was deleted after `revision`, and at which one, the last first; `None`: not all of it is remembered.
    pub fn since(&self, revision: u64) -> Option<impl Iterator<Item = &(u64, ObjectKey)>> {
        let newer = self.last.iter().rev().take_while(move |(at, _)| *at > revision);
        (revision >= self.whole_after).then_some(newer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::Kind;
    use crate::ids::Name;

    #[test]
    fn the_last_deletions_are_remembered_and_how_far_they_go_back() {
        let key = |number: usize| ObjectKey {
            kind: Kind::Ban,
            name: Name::parse(&format!("b{number}")).unwrap(),
        };
        let mut deleted = Deleted::after(7);
        assert!(deleted.since(6).is_none(), "from before the catalog was restored");
        assert_eq!(deleted.since(7).unwrap().count(), 0);
        for number in 0..=DELETED_MAX {
            deleted.add(8 + number as u64, key(number));
        }
        assert!(deleted.since(7).is_none(), "one too many");
        assert_eq!(deleted.since(8).unwrap().count(), DELETED_MAX);
        let newest = 8 + DELETED_MAX as u64;
        assert_eq!(
            deleted.since(newest - 1).unwrap().collect::<Vec<_>>(),
            [&(newest, key(DELETED_MAX))]
        );
        assert_eq!(deleted.since(newest).unwrap().count(), 0);
    }
}

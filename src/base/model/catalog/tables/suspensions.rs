//! Until when a disabled partner has stopped each account and expected file.
//!
//! That time does not count towards `max_inactivity`, and no due time within it is missed.

use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize};

use super::Row;
use crate::catalog::{Kind, View};
use crate::clock::UnixMillis;
use crate::ids::Name;

/// The last period in which an object was stopped by a disabled partner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Suspension {
    /// The partner is still disabled.
    Ongoing,
    /// It ended at this time.
    Ended(UnixMillis),
}

impl Row for Suspension {
    type Key = String;
    const PREFIX: &str = "suspension/";
}

/// Returns the key of the suspension of an account or an expected file.
pub fn row_key(kind: Kind, name: &Name) -> String {
    format!("{}/{name}", kind.as_str())
}

impl View {
    /// Returns the last suspension of an account or an expected file.
    pub fn suspension(&self, kind: Kind, name: &Name) -> Option<Suspension> {
        self.operational.suspensions.get(&row_key(kind, name)).copied()
    }

    /// Lists the objects of `kind` whose suspension differs in `next`. The cost is proportional to the changes.
    pub fn changed_suspensions(&self, next: &Self, kind: Kind) -> Vec<Name> {
        let differences = self.operational.suspensions.diff(&next.operational.suspensions);
        let rows = differences.map(|difference| match difference {
            DiffItem::Add(row, _) | DiffItem::Update { new: (row, _), .. } | DiffItem::Remove(row, _) => row,
        });

        let names = rows.filter_map(|row| row.strip_prefix(kind.as_str())?.strip_prefix('/'));
        names.filter_map(|name| Name::parse(name).ok()).collect()
    }

    /// Returns whether the `expected-file` `name` expects nothing, because a partner is disabled.
    pub fn is_expected_file_suspended(&self, name: &Name) -> bool {
        self.suspension(Kind::ExpectedFile, name) == Some(Suspension::Ongoing)
    }
}

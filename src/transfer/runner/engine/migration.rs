//! Converts the record of a file that was written while a group got its copies one after the other.

use std::collections::BTreeSet;

use argosy_delivery::{Outputs, Progress, Record, Roster, member_key};
use argosy_model::ids::Name;
use serde::Deserialize;

use super::ledger::{FileDetails, FileRow};
use crate::endpoint::Handle;

/// A [`FileRow`] in any of its forms.
#[derive(Deserialize)]
pub(super) struct StoredRow {
    file: StoredDetails,
    record: Record<Handle>,
}

#[derive(Deserialize)]
struct StoredDetails {
    #[serde(flatten)]
    details: FileDetails,
    #[serde(default)]
    group: Option<SequentialGroup>,
}

/// A group whose copies were the outputs of the destination `route`.
#[derive(Deserialize)]
struct SequentialGroup {
    route: String,
    pending: BTreeSet<u64>,
    served: BTreeSet<u64>,
    /// The partner to which the step of that destination belongs.
    current: Option<(u64, Name)>,
}

impl From<StoredRow> for FileRow {
    fn from(StoredRow { file, mut record }: StoredRow) -> Self {
        let StoredDetails { mut details, group } = file;

        if let Some(group) = group {
            details.recipient = None;
            convert(&mut record, group);
        }
        Self { file: details, record }
    }
}

fn convert(record: &mut Record<Handle>, group: SequentialGroup) {
    // A file that every destination has needs no roster.
    let Some(progress) = record.destinations.get_mut(&group.route) else {
        return;
    };
    let step = progress.step.take();
    progress.done = u32::from(progress.done >= progress.outputs.count);
    progress.outputs.count = 1;

    if let Some((member, _)) = group.current
        && step.is_some()
    {
        let outputs = Outputs { count: 1, digest: 0 };
        let copy = Progress {
            step,
            ..Progress::new(outputs)
        };
        record.destinations.insert(member_key(member), copy);
    }

    record.roster = Roster {
        group: Some(group.route),
        pending: group.pending,
        served: group.served,
        waiting: None,
    };
}

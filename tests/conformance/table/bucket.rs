//! The ways in which the rows differ on a bucket. All other rows apply unchanged.

use argosy_storage::testing::Flavor;

use super::Row;
use crate::conformance::step::ErrorKind::{InvalidName, NotFound, Unsupported};
use crate::conformance::step::{EntrySpec, ErrorKind, Outcome, RowPath, Step};

/// How a row differs on a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Difference {
    None,
    /// A step needs a link, or a name that no key can have. It must be refused with a message
    /// that says so, and change nothing.
    Refused,
    /// Setting a time or mode succeeds, but the value is not checked.
    IgnoresAttributes,
    /// The error has the same code but another message, because telling them apart would take more requests.
    OtherMessage,
    /// The initial contents cannot exist in a bucket, so the row does not run.
    Impossible,
}

fn is_valid_key(path: RowPath, flavor: Flavor) -> bool {
    let is_changed = path.contains(&b'\\') || flavor == Flavor::Azurite && path.ends_with(b"...");
    str::from_utf8(path).is_ok() && !path.iter().any(u8::is_ascii_control) && !is_changed
}

fn refusal(step: Step, flavor: Flavor) -> Option<ErrorKind> {
    let (path, to) = step.paths();
    match step {
        _ if !to.into_iter().chain([path]).all(|path| is_valid_key(path, flavor)) => Some(InvalidName),
        Step::Link(..) => Some(Unsupported),
        _ => None,
    }
}

/// Returns how `row` differs on a bucket, and the row to run there.
pub fn adapt(mut row: Row, flavor: Flavor) -> (Difference, Option<Row>) {
    let can_exist = |entry: &EntrySpec| match entry {
        EntrySpec::File(path, _) | EntrySpec::Folder(path) => is_valid_key(path, flavor),
        EntrySpec::Link(..) => false,
    };
    if !row.before.iter().all(can_exist) {
        return (Difference::Impossible, None);
    }
    let first = row.steps[0].0;
    if let Some(kind) = refusal(first, flavor) {
        row.steps = vec![(first, Outcome::Rejected(kind))];
        row.after.clone_from(&row.before);
        return (Difference::Refused, Some(row));
    }
    if row.name == "cannot download from a path below a file" {
        row.steps = vec![(first, Outcome::Rejected(NotFound))];
        return (Difference::OtherMessage, Some(row));
    }
    let count = row.steps.len();
    row.steps
        .retain(|(_, outcome)| !matches!(outcome, Outcome::Mtime(_) | Outcome::ModeBits(_)));
    if row.steps.len() < count {
        return (Difference::IgnoresAttributes, Some(row));
    }
    (Difference::None, Some(row))
}

//! Help for a misspelled event name.

use crate::{EVENT_NAMES, FileVerb};

/// Returns advice for someone who gave `name`, which is not the name of an event.
pub fn event_name_hint(name: &str) -> String {
    match closest(name) {
        Some(name) => format!("did you mean {name}?"),
        None => "docs/reference/events.md lists them".to_owned(),
    }
}

/// Returns the event name that has the most three-letter sequences in common with `name`, if it has half of them.
fn closest(name: &str) -> Option<&'static str> {
    let name: Vec<u8> = name.to_lowercase().replace('_', "-").bytes().take(64).collect();
    // The usual guess for an upload is closest to `file-downloaded`.
    if name.starts_with(b"file-up") {
        return Some(FileVerb::Arrived.name());
    }
    let shared = |known: &str| {
        let is_shared = |part: &&[u8]| known.as_bytes().windows(3).any(|other| other == *part);
        name.windows(3).filter(is_shared).count()
    };
    let best = EVENT_NAMES
        .iter()
        .max_by_key(|known| (shared(known), std::cmp::Reverse(known.len())))?;
    (2 * shared(best) > name.len().saturating_sub(2)).then_some(*best)
}

//! Finds the events of the archive that a person must know of: files that were deleted unread, and early removals.

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_audit::{AuditIndex, Search, SearchError};
use argosy_events::filter::Filter;
use argosy_events::{Event, EventOutcome, EventType};
use argosy_model::clock::UnixMillis;

/// Maximum number of events of each type that are read.
const MAX_EVENTS: usize = 1000;

/// Returns the latest of those events `since` a time, each with its time. A file that has been put back is left out.
pub(super) async fn search(
    index: &Arc<AuditIndex>,
    since: UnixMillis,
) -> Result<Vec<(UnixMillis, Event)>, SearchError> {
    let mut events = Vec::new();
    for event_type in [
        EventType::File(argosy_events::FileVerb::DeletedUnread),
        EventType::ArchiveEvicted,
        EventType::AdminFileRestored,
    ] {
        let mut filter = Filter::default();
        filter.since = Some(since);
        filter.set_types(&[event_type]);

        let search = Search {
            filter,
            oldest_first: false,
            after: None,
            limit: MAX_EVENTS,
        };
        let records = index.search(search).await?.events;
        events.extend(
            records
                .iter()
                .filter_map(|record| Some((record.time()?, record.decode()?.event))),
        );
    }

    let restored = BTreeSet::from_iter(events.iter().filter_map(|(_, event)| match event {
        Event::AdminFileRestored { request, file } if request.outcome == EventOutcome::Success => {
            Some((file.location(), file.final_location()))
        }
        _ => None,
    }));
    events.retain(|(_, event)| match event {
        Event::FileOperation(deletion) => {
            let places = deletion.target_location().zip(deletion.location());
            places.is_some_and(|places| !restored.contains(&places))
        }
        other => matches!(other, Event::ArchiveEvicted { .. }),
    });
    Ok(events)
}

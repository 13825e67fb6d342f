//! The copies of a file that an event creates and removes.

use argosy_events::tracking::{FileCopy, LocationRole, Placement, Tracking};
use argosy_events::{ArrivalRoute, Event, EventOutcome, FileOperation, FileVerb, Outcome, SourceAction};
use argosy_model::catalog::StoragePath;
use argosy_model::clock::UnixMillis;
use serde::{Deserialize, Serialize};

/// A copy that has appeared or gone.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Movement {
    /// The copy.
    pub placement: Placement,
    /// Whether it is there now.
    pub is_present: bool,
}

/// What an event has done on the storages.
struct Effect {
    removed: Option<StoragePath>,
    created: Option<StoragePath>,
    role: LocationRole,
    size: u64,
}

impl Effect {
    fn creation(created: Option<StoragePath>, role: LocationRole, size: u64) -> Self {
        Self {
            removed: None,
            created,
            role,
            size,
        }
    }

    fn of_session(operation: &FileOperation) -> Option<Self> {
        if operation.outcome != EventOutcome::Success {
            return None;
        }
        let details = &operation.details;
        let size = details.size?;
        let uploaded = || Self::creation(operation.location(), LocationRole::Uploaded, size);
        let moved = |role| Self {
            removed: operation.location(),
            created: operation.target_location(),
            role,
            size,
        };
        match operation.verb {
            _ if operation.is_published_upload() => Some(uploaded()),
            // Any other arrival follows the event of a copy or a rename.
            FileVerb::Arrived if matches!(details.via, Some(ArrivalRoute::Edit | ArrivalRoute::Link)) => {
                Some(uploaded())
            }
            FileVerb::Renamed if details.after_download => Some(moved(LocationRole::Archived)),
            FileVerb::Renamed | FileVerb::Moved | FileVerb::Deleted => Some(moved(LocationRole::Uploaded)),
            _ => None,
        }
    }

    fn of_administrator(event: &Event) -> Option<Self> {
        let file = event.handled_file()?;
        let size = file.size?;
        let role = LocationRole::Uploaded;

        match event {
            _ if event.outcome() != Outcome::Success => None,
            Event::AdminFileDownloaded { .. } => None,
            Event::AdminFileRestored { .. } => Some(Self::creation(file.target_location(), role, size)),
            Event::AdminFileUploaded { .. } => Some(Self::creation(Some(file.location()), role, size)),
            _ => Some(Self {
                removed: Some(file.location()),
                created: file.target_location(),
                role,
                size,
            }),
        }
    }

    fn of_transfer(event: &Event) -> Option<Self> {
        let file = event.transferred_file()?;
        let moved = || Self {
            removed: Some(file.location()),
            created: file.target_location(),
            role: LocationRole::Archived,
            size: file.size,
        };
        Some(match event {
            Event::FileFound { .. } => Self::creation(Some(file.location()), LocationRole::Found, file.size),
            Event::TransferDelivered { .. } if !file.marker => {
                Self::creation(file.target_location(), LocationRole::Delivered, file.size)
            }
            Event::TransferCompleted { action, .. } if *action != SourceAction::Kept => moved(),
            // The archive has a copy of a file that stays on a remote server.
            Event::TransferCompleted { .. } if file.target.is_some() => {
                Self::creation(file.target_location(), LocationRole::Archived, file.size)
            }
            Event::TransferFailed { .. } if file.target.is_some() => moved(),
            Event::TransferSkipped { .. } if file.target.is_some() && file.destination.is_none() => moved(),
            _ => return None,
        })
    }
}

/// A marker that a transfer has written. It has its own tracking ID, because it is no copy of the files that it follows.
pub(super) struct Marker {
    pub movement: Movement,
    /// The tracking IDs of those files.
    pub made_from: Vec<String>,
}

impl Marker {
    /// Returns the marker that `event` has created at `time`, if it follows a tracked file.
    pub fn of(event: &Event, time: UnixMillis) -> Option<Self> {
        let file = match event {
            Event::TransferDelivered { file } if file.marker => file,
            _ => return None,
        };
        let location = file.target_location()?;
        let made_from = match event.tracking() {
            Some(tracking) => vec![tracking.id.clone()],
            None => file.members.clone(),
        };

        // The ID must not depend on `time`, which differs between the tracker and the index.
        let first = Tracking {
            id: made_from.first()?.clone(),
            sender: None,
            sender_id: None,
        };
        let identity = format!("{} {location}", first.id);
        let tracking = Tracking::derive(first.time().unwrap_or(UnixMillis(0)), identity.as_bytes());

        let placement = Placement {
            tracking,
            copy: FileCopy {
                location,
                role: LocationRole::Delivered,
                size: file.size,
                since: time,
            },
            renamed_from: None,
        };
        let movement = Movement {
            placement,
            is_present: true,
        };
        Some(Self { movement, made_from })
    }
}

/// Returns the copies that `event` has removed and created at `time`.
pub(super) fn movements(event: &Event, time: UnixMillis) -> Vec<Movement> {
    if let Some(marker) = Marker::of(event, time) {
        return vec![marker.movement];
    }

    let effect = match event {
        Event::FileOperation(operation) => Effect::of_session(operation),
        _ => Effect::of_transfer(event).or_else(|| Effect::of_administrator(event)),
    };

    let Some((tracking, effect)) = event.tracking().zip(effect) else {
        return Vec::new();
    };

    let placement = |location, renamed_from| Placement {
        renamed_from,
        tracking: tracking.clone(),
        copy: FileCopy {
            location,
            role: effect.role,
            size: effect.size,
            since: time,
        },
    };

    let removed = effect.removed.clone().map(|location| Movement {
        placement: placement(location, None),
        is_present: false,
    });
    let created = effect.created.map(|location| Movement {
        placement: placement(location, effect.removed),
        is_present: true,
    });

    removed.into_iter().chain(created).collect()
}

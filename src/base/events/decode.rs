//! Reads a line of a journal back into the [`Event`] that wrote it.
//!
//! A line is one flat object, and a value can take several of its fields. So each type reads itself from the whole line,
//! which also generates far less code than `Deserialize` with `flatten`.
//!
//! The line may come from a later release. Unknown fields are ignored, an optional field with an unknown value counts as
//! absent, and an unknown reason code keeps its outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use argosy_model::catalog::{InDoubtRule, Justification, ObjectId};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::{Name, SessionId};
use argosy_model::path::VirtualPath;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::limits::MAX_CONSTANTS;
use crate::tracking::Tracking;
use crate::{
    AdminRequest, ArrivalRoute, As2Subject, Attribution, DeadlineProgress, Event, EventOutcome, EventType, FileDetails,
    FileOperation, FileOrigin, FileVerb, HandledFile, Outcome, PresentedCertificate, ReasonCode, Requester,
    SourceAction, TransferredFile, json,
};

/// An event that was read from a journal.
#[derive(Debug, Clone)]
pub struct RecordedEvent {
    /// What happened.
    pub event: Event,
    /// Whom it belongs to.
    pub attribution: Attribution,
}

impl RecordedEvent {
    /// Decodes a line. Returns `None` if it is damaged, or if this release does not know its type or a required value.
    pub fn decode(line: &str) -> Option<Self> {
        let line = Line(serde_json::from_str(line).ok()?);
        Some(Self {
            event: Event::decode(&line)?,
            attribution: line.flattened()?,
        })
    }
}

/// The fields of a line, whose values are parsed on demand.
pub(crate) struct Line<'a>(BTreeMap<&'a str, &'a RawValue>);

impl<'a> Line<'a> {
    fn get<T: Deserialize<'a>>(&self, name: &str) -> Option<T> {
        let value: &'a RawValue = self.0.get(name)?;
        serde_json::from_str(value.get()).ok()
    }

    pub fn event_type(&self) -> Option<EventType> {
        EventType::parse(self.get("event")?)
    }

    /// Reads a value that has no field of its own.
    pub fn flattened<T: Decode>(&self) -> Option<T> {
        T::decode(self, "")
    }
}

/// The type of a field of an event.
pub(crate) trait Decode: Sized {
    /// Reads the field `name`. A type that is flattened ignores the name.
    fn decode(line: &Line<'_>, name: &str) -> Option<Self>;

    /// Like [`decode`](Self::decode), but gives a missing field no default.
    fn decode_present(line: &Line<'_>, name: &str) -> Option<Self> {
        Self::decode(line, name)
    }
}

/// Implements [`Decode`] for types that are one required JSON value.
macro_rules! values {
    ($($type:ty),*) => {$(
        impl Decode for $type {
            fn decode(line: &Line<'_>, name: &str) -> Option<Self> {
                line.get(name)
            }
        }
    )*};
}

values! {
    u32, u64, usize, i64, String, SocketAddr, Name, ObjectId, SessionId, UnixMillis, ArrivalRoute, InDoubtRule,
    SourceAction, PresentedCertificate
}

/// Release 0.1.0 had only one reason, and did not name it.
impl Decode for argosy_model::hold::HoldReason {
    fn decode(line: &Line<'_>, name: &str) -> Option<Self> {
        Some(line.get(name).unwrap_or_default())
    }
}

/// Implements [`Decode`] for structs that are flattened. It does not compile unless all their fields are listed.
macro_rules! flattened {
    ($($type:ident { $($field:ident),* })*) => {$(
        impl Decode for $type {
            fn decode(line: &Line<'_>, _: &str) -> Option<Self> {
                Some(Self { $($field: Decode::decode(line, stringify!($field))?),* })
            }
        }
    )*};
}

flattened! {
    Attribution { tenant, tenant_id, partner, partner_id, related_partners, account_id, object_id }
    FileOperation {
        verb, account, peer, service, protocol, session, bytes, duration_us, outcome, path, target, details
    }
    FileDetails {
        gateway, tracking, pending, after_download, copied, found, provider, share, groups, storage, storage_path,
        target_storage, target_storage_path, size, sha256, via, source, scanner, threat, quarantine_path, accepted
    }
    AdminRequest { requester, outcome }
    HandledFile { storage, path, target_storage, target, size, tracking, arrived, pending, tenant }
    FileOrigin { tracking, account, provider, groups }
    TransferredFile {
        transfer, storage, path, target_storage, target, size, sha256, arrived_at, origin, destinations, destination,
        recipient, stuck, partial, marker, resend, members, pending
    }
    DeadlineProgress { transfer, account, deadline, due, expected, arrived, arrived_at }
    As2Subject { partner, message_id, tracking_id }
    Justification { reason, change_request, approved_by, emergency_override }
}

impl<T: Decode> Decode for Option<T> {
    fn decode(line: &Line<'_>, name: &str) -> Option<Self> {
        Some(T::decode_present(line, name))
    }
}

impl<T: Decode> Decode for Box<T> {
    fn decode(line: &Line<'_>, name: &str) -> Option<Self> {
        T::decode(line, name).map(Box::new)
    }
}

impl<T: DeserializeOwned> Decode for Vec<T> {
    fn decode(line: &Line<'_>, name: &str) -> Option<Self> {
        Some(line.get(name).unwrap_or_default())
    }
}

impl Decode for bool {
    fn decode_present(line: &Line<'_>, name: &str) -> Option<Self> {
        line.get(name)
    }

    fn decode(line: &Line<'_>, name: &str) -> Option<Self> {
        Some(line.get(name).unwrap_or_default())
    }
}

impl Decode for VirtualPath {
    fn decode(line: &Line<'_>, name: &str) -> Option<Self> {
        let text: String = line.get(name)?;
        let bytes = match line.get::<&str>(&format!("{name}_hex")) {
            Some(exact) => hex::decode(exact).ok()?,
            None => text.into_bytes(),
        };
        Self::parse(&bytes).ok()
    }
}

impl Decode for FileVerb {
    fn decode(line: &Line<'_>, _: &str) -> Option<Self> {
        Self::parse(line.get("event")?)
    }
}

impl Decode for ReasonCode {
    fn decode(line: &Line<'_>, _: &str) -> Option<Self> {
        if let Some(code) = line.get("reason_code").and_then(Self::parse) {
            return Some(code);
        }
        Some(match line.get("outcome")? {
            Outcome::Success => Self::Success,
            Outcome::Denied => Self::Permission,
            Outcome::Aborted => Self::Interrupted,
            Outcome::Error => Self::Internal,
        })
    }
}

impl Decode for EventOutcome {
    fn decode(line: &Line<'_>, _: &str) -> Option<Self> {
        Some(match line.flattened()? {
            ReasonCode::Success => Self::Success,
            code => Self::Failed(code, line.get("reason").unwrap_or_default()),
        })
    }
}

impl Decode for Requester {
    fn decode(line: &Line<'_>, _: &str) -> Option<Self> {
        Some(Self {
            actor: line.get("actor").unwrap_or_default(),
            account: line.get("account"),
            token: line.get("token"),
            peer: line.get("peer"),
            local_user: line.get("local_user"),
            protocol: constant(line.get("protocol")?),
        })
    }
}

impl Decode for Tracking {
    fn decode(line: &Line<'_>, _: &str) -> Option<Self> {
        Some(Self {
            id: line.get("tracking_id")?,
            sender: line.get("sender"),
            sender_id: line.get("sender_id"),
        })
    }
}

impl Decode for &'static str {
    fn decode(line: &Line<'_>, name: &str) -> Option<Self> {
        Some(constant(&line.get::<String>(name)?))
    }
}

impl Decode for [&'static str; 1] {
    fn decode(line: &Line<'_>, name: &str) -> Option<Self> {
        Some(line.get::<[&str; 1]>(name)?.map(constant))
    }
}

impl Decode for BTreeMap<&'static str, u64> {
    fn decode(line: &Line<'_>, name: &str) -> Option<Self> {
        let counts: BTreeMap<&str, u64> = line.get(name)?;
        Some(counts.into_iter().map(|(key, count)| (constant(key), count)).collect())
    }
}

/// Interns a value that was a constant in the program that wrote it, such as the name of a protocol.
fn constant(text: &str) -> &'static str {
    static KNOWN: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let text = json::truncate(text);
    let mut known = KNOWN.lock();
    if let Some(constant) = known.get(text) {
        return constant;
    }
    if known.len() == MAX_CONSTANTS {
        return "unknown";
    }
    let constant: &'static str = text.to_owned().leak();
    known.insert(constant);
    constant
}

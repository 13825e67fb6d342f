//! Parses requests: query options, list filters and preconditions.

pub mod body_drain;
pub mod etag;
pub mod event_stream;
pub mod list_query;
pub mod query;

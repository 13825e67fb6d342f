//! Parses requests: query options, list filters and preconditions.

pub mod body_drain;
pub mod dispatch;
pub mod etag;
pub mod event_stream;
pub mod extract;
pub mod list_query;
pub mod options;
pub mod patience;

//! Tests of what is recorded in the journal.

mod audit;
mod file_events;

//! The latest log records of this process, kept in memory for support bundles.

use std::collections::VecDeque;

use argosy_model::clock::Clock;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tracing::Level;

/// Maximum total size of the records.
const MAX_BYTES: usize = 1 << 20;

static RECORDS: Mutex<Records> = Mutex::new(Records {
    queue: VecDeque::new(),
    bytes: 0,
});

#[derive(Default)]
struct Records {
    queue: VecDeque<String>,
    bytes: usize,
}

impl Records {
    fn push(&mut self, record: String) {
        self.bytes += record.len();
        self.queue.push_back(record);
        while self.bytes > MAX_BYTES
            && let Some(oldest) = self.queue.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }
}

/// A log record whose values are still separate from its constant parts, so that a bundle can mask them.
pub struct Record {
    /// The severity.
    pub level: Level,
    /// The module and the line that wrote it.
    pub source: String,
    /// Whether Argosy wrote it and not a library. Only then is the message known to be a constant.
    pub is_own: bool,
    /// Argosy's own spans, outermost first. Each is an object with a `name` and `fields`.
    pub spans: Vec<Value>,
    /// An object that includes the `message`.
    pub fields: Value,
}

/// Adds a record, and drops the oldest ones if there is no room.
pub fn add(record: &Record) {
    let record = json!({
        "time": Clock::system().now(),
        "level": record.level.as_str(),
        "source": record.source,
        "is_own": record.is_own,
        "spans": record.spans,
        "fields": record.fields,
    });
    let record = record.to_string();
    RECORDS.lock().push(record);
}

/// Returns the records as JSON, oldest first.
pub fn records() -> Vec<String> {
    RECORDS.lock().queue.iter().cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_records_are_dropped() {
        let mut records = Records::default();
        for letter in ["a", "b", "c"] {
            records.push(letter.repeat(MAX_BYTES / 2));
        }
        let kept: String = records.queue.iter().map(|record| &record[..1]).collect();
        assert_eq!(kept, "bc");
    }
}

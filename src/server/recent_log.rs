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

/// Adds a record, and drops the oldest ones if there is no room. `fields` is an object that includes the `message`.
pub fn add(level: Level, target: &str, spans: &str, fields: &Value) {
    let time = Clock::system().now();
    let record = json!({ "time": time, "level": level.as_str(), "target": target, "spans": spans, "fields": fields });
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

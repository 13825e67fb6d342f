//! The log of a node or gateway: on standard error, with priorities if that is the systemd journal, and in memory.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Debug;
use std::io::{self, Write};
use std::sync::LazyLock;

use argosy_server::recent_log::{self, Record};
use argosy_util::text::truncate;
use serde_json::{Value, json};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Metadata, Subscriber, span};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::{Context, Layer};
use tracing_subscriber::registry::LookupSpan;

/// Maximum length of a line. journald splits a line at 48 KiB, and would read a priority from the text that follows.
const MAX_LINE_BYTES: usize = 40 * 1024;
/// Maximum length of a field of a record in memory.
const MAX_FIELD_CHARS: usize = 2000;

/// Returns whether standard error is the journal. The variable alone is not enough, because it is inherited across a
/// redirection (systemd.exec(5)).
pub fn is_journal() -> bool {
    static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
        let stream = std::env::var("JOURNAL_STREAM").unwrap_or_default();
        rustix::fs::fstat(io::stderr()).is_ok_and(|stat| stream == format!("{}:{}", stat.st_dev, stat.st_ino))
    });
    *IS_JOURNAL
}

/// Writes a message to standard error, whether or not the log has been started.
pub fn print(level: Level, text: &str) {
    let _ = LevelWriter(level).write_all(format!("{text}\n").as_bytes());
}

/// Starts each line with the priority of `level` (sd-daemon(3)). Further lines are indented, so that text from a client
/// can neither choose a priority nor pass for a record.
fn with_priority(level: Level, text: &str) -> String {
    let priority = match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        _ => 7,
    };
    let mut output = String::new();
    // journald also ends a line at NUL.
    for mut line in text.split(['\n', '\0']) {
        while !line.is_empty() {
            let (start, rest) = line.split_at(line.floor_char_boundary(MAX_LINE_BYTES));
            let indent = if output.is_empty() { "" } else { "  " };
            output += &format!("<{priority}>{indent}{start}\n");
            line = rest;
        }
    }
    output
}

/// Writes each buffer to standard error as one record of this level.
pub struct LevelWriter(Level);

impl Write for LevelWriter {
    fn write(&mut self, record: &[u8]) -> io::Result<usize> {
        if is_journal() {
            io::stderr().write_all(with_priority(self.0, &String::from_utf8_lossy(record)).as_bytes())?;
        } else {
            io::stderr().write_all(record)?;
        }
        Ok(record.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The destination of the formatted log.
pub struct StandardError;

impl MakeWriter<'_> for StandardError {
    type Writer = LevelWriter;

    fn make_writer(&self) -> LevelWriter {
        LevelWriter(Level::INFO)
    }

    fn make_writer_for(&self, metadata: &Metadata<'_>) -> LevelWriter {
        LevelWriter(*metadata.level())
    }
}

/// Reports panics as errors. This bypasses `tracing`, because the thread may hold one of its locks.
pub fn report_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let mut text = format!("thread '{}' {panic}", thread.name().unwrap_or("<unnamed>"));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            text += &format!("\n{backtrace}");
        }
        print(Level::ERROR, &text);

        // A payload of the type `&'static str` is a constant. Any other was formatted from values.
        let mut fields = match panic.payload().downcast_ref::<&'static str>() {
            Some(message) => json!({ "message": message }),
            None => {
                let payload = truncate(panic.payload_as_str().unwrap_or_default(), MAX_FIELD_CHARS);
                json!({ "message": "thread panicked", "payload": payload })
            }
        };
        fields["panic_location"] = panic.location().map(ToString::to_string).into();
        recent_log::add(&Record {
            level: Level::ERROR,
            source: "panic".to_owned(),
            is_own: true,
            spans: Vec::new(),
            fields,
        });
    }));
}

/// Copies records to [`recent_log`], except those for debugging, in which libraries print what they send and receive.
pub struct MemoryLayer;

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for MemoryLayer {
    fn on_new_span(&self, attributes: &span::Attributes<'_>, id: &span::Id, context: Context<'_, S>) {
        if is_own(attributes.metadata())
            && let Some(span) = context.span(id)
        {
            let mut fields = Fields(json!({}));
            attributes.record(&mut fields);
            span.extensions_mut().insert(fields);
        }
    }

    fn on_record(&self, id: &span::Id, values: &span::Record<'_>, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        let mut extensions = span.extensions_mut();
        if let Some(fields) = extensions.get_mut::<Fields>() {
            values.record(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let metadata = event.metadata();
        if matches!(*metadata.level(), Level::DEBUG | Level::TRACE) {
            return;
        }

        let mut spans = Vec::new();
        for span in context
            .event_scope(event)
            .into_iter()
            .flat_map(|scope| scope.from_root())
        {
            let extensions = span.extensions();
            if let Some(fields) = extensions.get::<Fields>() {
                spans.push(json!({ "name": span.name(), "fields": fields.0 }));
            }
        }

        let mut fields = Fields(json!({}));
        event.record(&mut fields);
        recent_log::add(&Record {
            level: *metadata.level(),
            source: format!("{}:{}", metadata.target(), metadata.line().unwrap_or_default()),
            is_own: is_own(metadata),
            spans,
            fields: fields.0,
        });
    }
}

/// Returns whether a record or a span is from one of Argosy's crates.
fn is_own(metadata: &Metadata<'_>) -> bool {
    metadata.target().starts_with("argosy_")
}

/// The fields of a record or a span as a JSON object. Numbers and booleans keep their types, so a bundle can show them.
struct Fields(Value);

impl Visit for Fields {
    fn record_bool(&mut self, field: &Field, value: bool) {
        self.0[field.name()] = value.into();
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.0[field.name()] = value.into();
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.0[field.name()] = value.into();
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.0[field.name()] = value.into();
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0[field.name()] = truncate(value, MAX_FIELD_CHARS).into();
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn every_line_has_the_priority_of_its_record() {
        for (level, text, expected) in [
            (Level::ERROR, "a\nb\n", "<3>a\n<3>  b\n"),
            (Level::WARN, "a\n<0>b\0<0>c\n", "<4>a\n<4>  <0>b\n<4>  <0>c\n"),
            (Level::INFO, "a", "<6>a\n"),
            (Level::TRACE, "a\n", "<7>a\n"),
        ] {
            assert_eq!(with_priority(level, text), expected);
        }
        let long = "a".repeat(MAX_LINE_BYTES - 1);
        assert_eq!(
            with_priority(Level::INFO, &format!("{long}é<0>")),
            format!("<6>{long}\n<6>  é<0>\n")
        );
    }

    #[test]
    fn memory_has_spans_and_fields_but_no_debug_records() {
        let builder = tracing_subscriber::fmt()
            .with_max_level(Level::TRACE)
            .with_ansi(false)
            .with_writer(io::sink);
        tracing::subscriber::with_default(builder.finish().with(MemoryLayer), || {
            let job = tracing::error_span!("job", id = 1, state = tracing::field::Empty).entered();
            job.record("state", "new");
            let _library = tracing::error_span!(target: "library", "call").entered();
            tracing::warn!(term = 7_u64, drained = true, "kept");
            tracing::warn!(target: "library", "also kept");
            tracing::debug!("dropped");
        });

        let records = recent_log::records();
        let [own, library] = [2, 1].map(|age| serde_json::from_str::<Value>(&records[records.len() - age]).unwrap());
        assert_eq!(
            own["spans"],
            json!([{ "name": "job", "fields": { "id": 1, "state": "new" } }])
        );
        assert_eq!(own["fields"], json!({ "message": "kept", "term": 7, "drained": true }));
        assert_eq!(own["is_own"], true);
        assert_eq!(library["is_own"], false);
    }
}

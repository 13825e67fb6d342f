//! The `file` action: JSON lines or CSV in a rotated file, or JSON lines on standard output.

#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use argosy_events::{Record, csv};
use argosy_model::catalog::actions::{FileAction, FileFormat};
use futures_util::future::BoxFuture;
use rustix::fs::{AtFlags, fstat, renameat, unlinkat};
use rustix::io::Errno;
use tokio::sync::Mutex;

use super::output::{LockedFolder, OutputFolder, write_blocking};
use super::{Action, ActionContext, ActionError, BatchPolicy};

const BATCH: BatchPolicy = BatchPolicy {
    max_events: 5_000,
    max_wait: Duration::from_millis(100),
};
/// Time allowed for writing one batch.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Shared by all handlers, so that only one thread waits if nobody reads standard output.
static STDOUT_WRITER: LazyLock<Arc<Mutex<()>>> = LazyLock::new(Arc::default);

struct FileOutput {
    spec: FileAction,
    folder: OutputFolder,
    writer: Arc<Mutex<()>>,
}

pub(super) fn build(spec: &FileAction, context: &ActionContext) -> Box<dyn Action> {
    Box::new(FileOutput {
        spec: spec.clone(),
        folder: OutputFolder::new(context),
        writer: Arc::default(),
    })
}

impl Action for FileOutput {
    fn batch_policy(&self) -> BatchPolicy {
        BATCH
    }

    fn deliver<'a>(&'a mut self, events: &'a [Record]) -> BoxFuture<'a, Result<(), ActionError>> {
        let spec = self.spec.clone();
        let folder = self.folder.clone();
        let events = events.to_vec();
        Box::pin(async move {
            if spec.stdout {
                let result = write_blocking(&STDOUT_WRITER, TIMEOUT, move || print(&events)).await;
                return result
                    .map_err(|error| ActionError::temporary(format_args!("cannot write to standard output: {error}")));
            }
            let result = write_blocking(&self.writer, TIMEOUT, move || append(&spec, &folder.lock()?, &events)).await;
            result.map_err(|error| self.folder.error(error))
        })
    }
}

fn print(events: &[Record]) -> io::Result<()> {
    let output = fstat(io::stdout())?;
    let log = fstat(io::stderr())?;
    let is_shared = (output.st_dev, output.st_ino) == (log.st_dev, log.st_ino);
    let mut stdout = io::stdout().lock();
    for event in events {
        // A long line takes several writes to a pipe or socket, and a log line could come between them.
        let _log = is_shared.then(|| io::stderr().lock());
        stdout.write_all(&json_line(event))?;
    }
    stdout.flush()
}

fn json_line(event: &Record) -> Vec<u8> {
    [event.line().as_bytes(), b"\n"].concat()
}

fn csv_line(event: &Record) -> Vec<u8> {
    (csv::row(event.to_json()) + "\r\n").into_bytes()
}

/// Appends the events and syncs them. The file is opened for each batch, so other programs may move or delete it.
fn append(spec: &FileAction, folder: &LockedFolder, events: &[Record]) -> io::Result<()> {
    let (extension, header, lines) = match spec.format {
        FileFormat::Json => ("jsonl", Vec::new(), events.iter().map(json_line).collect::<Vec<_>>()),
        FileFormat::Csv => (
            "csv",
            (csv::header() + "\r\n").into_bytes(),
            events.iter().map(csv_line).collect(),
        ),
    };

    let name = |age: u32| match age {
        0 => format!("events.{extension}"),
        _ => format!("events.{age}.{extension}"),
    };

    let mut lines = lines.iter().peekable();
    loop {
        let mut file = folder.open(&name(0))?;
        let size = file.metadata()?.len();

        let mut text: Vec<u8> = Vec::new();
        if size == 0 {
            // A file has at least one event, however large.
            text.extend(header.iter().chain(lines.next().into_iter().flatten()));
        }

        // After a power failure, the last line can be incomplete. The next one then starts a new file.
        if size == 0 || ends_with_newline(&file, size)? {
            while let Some(line) = lines.next_if(|line| size + (text.len() + line.len()) as u64 <= spec.max_file_size.0)
            {
                text.extend_from_slice(line);
            }
        }

        if let Err(error) = file.write_all(&text).and_then(|()| file.sync_data()) {
            let _ = file.set_len(size);
            return Err(error);
        }
        if size == 0 {
            folder.handle.sync_all()?;
        }

        if lines.peek().is_none() {
            return Ok(());
        }
        rotate(folder, spec.max_files, name)?;
    }
}

fn ends_with_newline(file: &File, size: u64) -> io::Result<bool> {
    let mut last = [0];
    file.read_exact_at(&mut last, size - 1)?;
    Ok(last == *b"\n")
}

/// Renames each file to the next age, which replaces the oldest one.
fn rotate(folder: &LockedFolder, max_files: u32, name: impl Fn(u32) -> String) -> io::Result<()> {
    let folder = &folder.handle;
    // These remain from a larger `max_files`.
    for age in max_files.. {
        if unlinkat(folder, name(age), AtFlags::empty()).is_err() {
            break;
        }
    }
    for age in (1..max_files).rev() {
        match renameat(folder, name(age - 1), folder, name(age)) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

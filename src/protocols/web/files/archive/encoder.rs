//! Writes a ZIP archive into a buffer that the response drains.

use std::io::{self, Write};
use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use bytes::Bytes;
use jiff::tz::TimeZone;
use parking_lot::Mutex;
use zip::write::{FullFileOptions, SimpleFileOptions, StreamWriter};
use zip::{CompressionMethod, DateTime, ZipWriter};

/// Files of at least this size use ZIP64. The fastest compression can make a file larger by an eighth.
const ZIP64_BYTES: u64 = 3_600 << 20;

/// A part of an archive.
pub(super) enum Part {
    Folder {
        name: String,
        modified: UnixMillis,
    },
    File {
        name: String,
        modified: UnixMillis,
        size: u64,
    },
    /// Content of the last file.
    Data(Bytes),
}

#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<u8>>>);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Output {
    fn take(&self) -> Bytes {
        std::mem::take(&mut *self.0.lock()).into()
    }
}

/// An unfinished archive. Its methods compress, and so must not run on a thread of the runtime.
pub(super) struct Encoder {
    writer: ZipWriter<StreamWriter<Output>>,
    output: Output,
}

impl Encoder {
    pub(super) fn new() -> Self {
        let output = Output::default();
        Self {
            writer: ZipWriter::new_stream(output.clone()),
            output,
        }
    }

    /// Adds `parts`, and returns the output since the last call.
    pub(super) fn add(&mut self, parts: Vec<Part>) -> io::Result<Bytes> {
        for part in parts {
            match part {
                Part::Folder { name, modified } => self.writer.add_directory(name, options(modified)?)?,
                Part::File { name, modified, size } => {
                    // Only a deflated file marks its own end, which clients need that extract while they download.
                    let options = options(modified)?
                        .compression_method(CompressionMethod::Deflated)
                        .compression_level(Some(1))
                        .large_file(size >= ZIP64_BYTES);
                    self.writer.start_file(name, options)?;
                }
                Part::Data(data) => self.writer.write_all(&data)?,
            }
        }
        Ok(self.output.take())
    }

    /// Returns the rest of the archive, without which it is not valid.
    pub(super) fn finish(self) -> io::Result<Bytes> {
        self.writer.finish()?;
        Ok(self.output.take())
    }
}

fn options(modified: UnixMillis) -> io::Result<FullFileOptions<'static, 'static>> {
    let time = modified.to_timestamp();
    let dos_time = DateTime::try_from(TimeZone::UTC.to_datetime(time));
    let mut options = SimpleFileOptions::default()
        .last_modified_time(dos_time.unwrap_or_default())
        .into_full_options();
    // The time of MS-DOS has no time zone.
    if let Ok(seconds) = i32::try_from(time.as_second()) {
        options = options.with_extended_timestamp(Some(seconds.cast_unsigned()), None, None)?;
    }
    Ok(options)
}

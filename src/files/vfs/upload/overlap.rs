//! Checks that the data with which a client resumes an upload belongs to the same file.
//!
//! The reported size is less than the stored one, so the client sends the end again, and that is compared. This also makes it
//! send something after an interruption that came after the last byte, without which the file would never be published.

use argosy_model::hold::{UPLOAD_BLOCK_BYTES, looks_cancelled};
use argosy_storage::limits::RESUME_OVERLAP_BYTES;
use argosy_storage::{OpenOptions, WritableFile};
use argosy_util::error::Message;
use bytes::Bytes;

use super::partial::PartialView;
use crate::VfsError;
use crate::context::OpContext;

/// Returns the offset from which a client resumes an upload of which `stored` bytes have arrived.
pub(crate) fn resume_offset(stored: u64) -> u64 {
    // A client that writes whole blocks must still end on one if it is cancelled again.
    if looks_cancelled(stored) {
        stored - u64::from(UPLOAD_BLOCK_BYTES)
    } else {
        stored.saturating_sub(RESUME_OVERLAP_BYTES)
    }
}

fn not_continued() -> VfsError {
    VfsError::Forbidden(Message::hinted(
        "the data does not continue the interrupted upload of this file",
        "send the whole file again, without resuming",
    ))
}

/// What the first write has shown.
enum Course {
    Unknown,
    /// The client sends the stored data from `start` on again, and has sent `repeated` bytes of it.
    Repeating {
        start: u64,
        repeated: u64,
    },
    /// The client writes the file from its beginning, without having truncated it.
    Rewriting,
    /// The client continues from an offset that the server has not reported.
    Independent,
}

/// The end of the stored data of a resumed upload.
pub(crate) struct Overlap {
    stored: u64,
    /// The last of those bytes.
    end: Bytes,
    /// The first size that was reported to the client.
    reported: Option<u64>,
    /// Whether the upload is a published file that is held, of which nothing but the comparison says that it is incomplete.
    is_held: bool,
    course: Course,
}

/// Reads the end of the `stored` bytes of a partial upload, as far as its storage has that at hand.
async fn read_end(file: &dyn WritableFile, stored: u64) -> Result<Bytes, VfsError> {
    let mut end = Vec::new();
    let mut offset = stored.saturating_sub(RESUME_OVERLAP_BYTES);

    while offset < stored {
        match file.read_resumed(offset, (stored - offset) as usize).await {
            Ok(data) if !data.is_empty() => {
                offset += data.len() as u64;
                end.extend(data);
            }
            // Release 0.1.0 kept only the last byte of the parts in a bucket.
            Err(VfsError::Unsupported(_)) if offset < stored - 1 => {
                offset = stored - 1;
                end.clear();
            }
            Ok(_) | Err(VfsError::Unsupported(_)) => return Ok(Bytes::new()),
            Err(error) => return Err(error),
        }
    }
    Ok(end.into())
}

impl Overlap {
    /// Returns the overlap of a file that has just been opened, if it is a partial upload or one that is held.
    pub async fn of(
        context: &OpContext,
        file: &dyn WritableFile,
        options: &OpenOptions,
    ) -> Result<Option<Self>, VfsError> {
        let opened = file.open_result();
        let reported = context.take_reported_size(&opened.location.mounted.path);
        let is_held = !options.truncate && context.allowances.iter().any(|allowance| allowance.is_held);
        let can_resume = matches!(context.partial_view, PartialView::Resumable(_));

        let (stored, end) = match &opened.attributes {
            Some(held) if is_held => {
                let start = held.size.saturating_sub(RESUME_OVERLAP_BYTES);
                let reader = context.open_unrestricted(&opened.location.mounted).await?;
                let end = reader.read_bulk(start, (held.size - start) as usize).await?;
                (held.size, Bytes::copy_from_slice(end.as_ref()))
            }
            _ if can_resume && opened.is_resumed && opened.resumed_size > 0 => {
                (opened.resumed_size, read_end(file, opened.resumed_size).await?)
            }
            _ => return Ok(None),
        };

        Ok(Some(Self {
            stored,
            end,
            reported,
            is_held,
            course: Course::Unknown,
        }))
    }

    pub fn is_held(&self) -> bool {
        self.is_held
    }

    /// Returns the size that the client sees of a file that has `size` bytes.
    pub fn report(&mut self, size: u64) -> u64 {
        if size != self.stored || !matches!(self.course, Course::Unknown) {
            return size;
        }
        self.reported.get_or_insert(resume_offset(size));
        resume_offset(size)
    }

    /// Notes that the client's data starts at `start`.
    pub fn repeat_from(&mut self, start: u64) -> Result<(), VfsError> {
        if start > self.stored {
            return Err(not_continued());
        }
        self.course = Course::Repeating { start, repeated: 0 };
        Ok(())
    }

    /// Compares and removes the part of a write that is stored already, because not every storage can write that again.
    ///
    /// # Errors
    /// Fails if the data differs, and for an append unless it is known to continue the stored data.
    pub fn trim(&mut self, offset: u64, chunk: Bytes, is_append: bool) -> Result<(u64, Bytes), VfsError> {
        if matches!(self.course, Course::Unknown) {
            self.course = self.first_course(offset, is_append)?;
        }
        let Course::Repeating { start, repeated } = &mut self.course else {
            return Ok((offset, chunk));
        };

        let position = if is_append { *start + *repeated } else { offset };
        if *start + *repeated >= self.stored || !(*start..self.stored).contains(&position) {
            return Ok((offset, chunk));
        }

        let length = (self.stored - position).min(chunk.len() as u64);
        let known_start = self.stored - self.end.len() as u64;
        let skipped = known_start.saturating_sub(position).min(length);
        let sent = &chunk[skipped as usize..length as usize];
        if !self.end[position.saturating_sub(known_start) as usize..].starts_with(sent) {
            return Err(not_continued());
        }

        *repeated += length;
        Ok((self.stored, chunk.slice(length as usize..)))
    }

    fn first_course(&self, offset: u64, is_append: bool) -> Result<Course, VfsError> {
        let expected = resume_offset(self.stored);

        // Some clients send no offsets when they append, and others take theirs from the handle.
        let start = match self.reported {
            Some(reported) if is_append && (offset == 0 || reported != expected) => reported,
            _ => offset,
        };
        let is_told = Some(start) == self.reported || start == expected && start > 0;

        if !is_append && start == 0 {
            Ok(Course::Rewriting)
        } else if is_told && start <= expected {
            Ok(Course::Repeating { start, repeated: 0 })
        } else if self.is_held || is_append && start != self.stored {
            Err(not_continued())
        } else {
            Ok(Course::Independent)
        }
    }

    /// Fails if the client's file, whose writes have reached `written_end`, is shorter than what is stored.
    pub fn check_complete(&self, written_end: u64) -> Result<(), VfsError> {
        let is_complete = match self.course {
            Course::Unknown => self.reported.is_none(),
            Course::Repeating { start, repeated } => start + repeated >= self.stored,
            Course::Rewriting => written_end >= self.stored,
            Course::Independent => true,
        };
        is_complete.then_some(()).ok_or_else(not_continued)
    }
}

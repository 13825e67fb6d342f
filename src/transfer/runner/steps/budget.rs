//! Limits what the steps make of a source file.
//!
//! The limit is derived from the source file and not from the input of a step, so the ratios of several steps do not
//! multiply. The spool enforces it for every write.

use std::sync::atomic::{AtomicU64, Ordering};

use argosy_model::catalog::StoragePath;
use argosy_model::expansion::ExpansionLimit;
use argosy_model::units::ByteSize;
use argosy_util::error::Message;

use super::{StepInput, StepOutput};

/// The bytes that one step may write, for all its files together.
pub(super) struct OutputBudget {
    max_bytes: u64,
    cause: Cause,
    written_bytes: AtomicU64,
}

/// The setting that a budget follows from.
#[derive(Clone, Copy)]
enum Cause {
    Ratio(u32),
    Quota(ByteSize),
}

impl OutputBudget {
    /// Returns the budget of a step that receives `inputs`, which stem from a file of `source_size` bytes.
    pub fn new(source: &StepInput<'_>, source_size: u64, inputs: &[StepOutput]) -> Self {
        let expansion = match source.view.transfers.get(source.transfer) {
            Some(transfer) => ExpansionLimit::with_ratio(transfer.spec.max_ratio),
            None => ExpansionLimit::DEFAULT,
        };
        let mut max_bytes = expansion.max_output(source_size);
        let mut cause = Cause::Ratio(expansion.max_ratio);

        let folder = StoragePath::new(source.storage, &source.path.parent().unwrap_or_default());
        if let Some(quota) = source.view.smallest_size_quota(&folder)
            && quota.0 < max_bytes
        {
            max_bytes = quota.0;
            cause = Cause::Quota(quota);
        }

        // A step that does not enlarge its input never fails, even if a quota has been lowered since the upload.
        let input_bytes: u64 = inputs.iter().map(StepOutput::size).sum();
        Self {
            max_bytes: max_bytes.max(input_bytes),
            cause,
            written_bytes: AtomicU64::new(0),
        }
    }

    /// Counts `bytes` that are about to be written.
    pub fn spend(&self, bytes: u64) {
        self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Fails if more has been spent than the budget allows.
    pub fn check(&self) -> Result<(), Message> {
        if self.written_bytes.load(Ordering::Relaxed) <= self.max_bytes {
            return Ok(());
        }

        Err(match self.cause {
            Cause::Ratio(ratio) => Message::hinted(
                format!("the file expands by more than the transfer's `max_ratio` of {ratio}"),
                "if the file is genuine, raise `max_ratio` in the transfer, and retry the file",
            ),
            Cause::Quota(quota) => Message::hinted(
                format!("the file expands to more than the quota of its source folder, which is {quota}"),
                "if the file is genuine, raise that quota, and retry the file",
            ),
        })
    }
}

//! The `file` action.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::FieldError;
use crate::catalog::unused::{UnusedFields, refuse_unused};
use crate::units::ByteSize;

/// Appends each event to `HANDLER/events.jsonl` or `HANDLER/events.csv` in the output directory of a node.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FileAction {
    /// The format of the events.
    pub format: FileFormat,
    /// Write to the node's standard output instead of a file. It excludes `max_file_size` and `max_files`.
    #[schemars(extend("x-label" = "Write to standard output"))]
    pub stdout: bool,
    /// The size at which the file is rotated.
    #[default(ByteSize(100 << 20))]
    #[schemars(extend("x-min" = "1KiB", "x-max" = "1TiB"))]
    pub max_file_size: ByteSize,
    /// Number of files to keep, including the current one.
    #[default(10)]
    #[schemars(range(min = 2, max = 1000))]
    pub max_files: u32,
}

/// A format for a file of events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum FileFormat {
    /// One JSON object per line.
    #[default]
    Json,
    /// Comma-separated values, with a header.
    Csv,
}

impl FileAction {
    pub(super) fn validate(&self) -> Result<(), FieldError> {
        if self.stdout && self.format != FileFormat::Json {
            return Err(FieldError::new("format", "must be json for standard output"));
        }

        let defaults = Self::default();
        refuse_unused(&[UnusedFields {
            applies: self.stdout,
            condition: "with `stdout`, which is not rotated",
            hint: "remove one of them",
            fields: &[
                ("max_file_size", self.max_file_size != defaults.max_file_size),
                ("max_files", self.max_files != defaults.max_files),
            ],
        }])
    }
}

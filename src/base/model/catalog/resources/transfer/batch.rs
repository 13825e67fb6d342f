//! The files that a transfer takes together.

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::steps::validate_zip_password;
use crate::catalog::fields::{FilePattern, deserialize_patterns, serialize_patterns, validate_patterns};
use crate::catalog::limits::MAX_FILE_PATTERNS;
use crate::catalog::{FieldError, NameTemplate, Pattern, Secret};

/// Maximum number of files in a batch. Further files form the next one.
pub const MAX_BATCH_FILES: usize = 10_000;

/// Starts the name of the folder in the path that stands for a batch in records and events. The folder does not exist.
pub const BATCH_PREFIX: &str = ".argosy-batch-";

/// What a transfer waits for before it takes all files that are ready as one batch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TransferBatch {
    /// Wait until a file is ready for each of these globs, which can contain dates.
    #[serde(serialize_with = "serialize_patterns", deserialize_with = "deserialize_patterns")]
    #[schemars(with = "Vec<FilePattern>", length(max = MAX_FILE_PATTERNS))]
    pub names: Vec<Pattern>,
    /// Wait until this many files are ready.
    #[schemars(range(min = 1, max = MAX_BATCH_FILES))]
    pub min_files: Option<u32>,
    /// Deliver each batch as one ZIP archive with this name, such as `orders-{date:%Y%m%d-%H%M%S}.zip`. Steps and
    /// destinations then see the archive.
    #[schemars(length(min = 1, max = 255))]
    pub zip: Option<String>,
    /// Encrypt the content of that archive with AES-256, which needs a password. The files' names stay readable.
    #[schemars(extend("x-label" = "Encrypt the ZIP archive"))]
    pub zip_encrypt: bool,
    /// The password of the encrypted archive.
    #[schemars(extend("x-label" = "ZIP password", "minLength" = 1))]
    pub zip_password: Option<Secret>,
}

impl TransferBatch {
    pub(super) fn validate(&self) -> Result<(), FieldError> {
        validate_patterns("names", &self.names)?;
        validate_zip_password("zip_", self.zip_encrypt, self.zip_password.as_ref())?;
        if self.zip_encrypt && self.zip.is_none() {
            let reason = Message::new("needs `zip`, the name of the archive");
            return Err(FieldError::new("zip_encrypt", reason));
        }
        let Some(zip) = &self.zip else { return Ok(()) };
        let name = NameTemplate::expand_dates(zip, &jiff::ZonedDateTime::UNIX_EPOCH);
        if name
            .map_err(|error| FieldError::new("zip", error))?
            .contains(['/', '{', '}'])
            || zip.starts_with('.')
        {
            let reason = Message::hinted(
                "must be a file name whose only placeholders are dates",
                "the `name` of a destination allows others",
            );
            return Err(FieldError::new("zip", reason));
        }
        Ok(())
    }
}

//! Limits on what a folder of a storage may hold.

use crate::catalog::tables::quota_usage::Amount;
use crate::units::ByteSize;

/// Limits on the files in a folder and all its subfolders. `None` is unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Quota {
    /// Maximum total size of the files.
    pub size: Option<ByteSize>,
    /// Maximum number of files.
    pub files: Option<u64>,
}

impl Quota {
    /// Returns whether there is a limit.
    pub fn is_set(self) -> bool {
        self != Self::default()
    }

    /// Takes each limit that is not set from `default`.
    #[must_use]
    pub fn or(self, default: Self) -> Self {
        Self {
            size: self.size.or(default.size),
            files: self.files.or(default.files),
        }
    }

    /// Returns the lower of each limit.
    #[must_use]
    pub fn stricter(self, other: Self) -> Self {
        Self {
            size: self.size.into_iter().chain(other.size).min(),
            files: self.files.into_iter().chain(other.files).min(),
        }
    }

    /// Returns the limits, with the highest value in place of one that is not set.
    pub fn amount(self) -> Amount {
        let convert = |limit: Option<u64>| limit.and_then(|limit| i64::try_from(limit).ok()).unwrap_or(i64::MAX);
        Amount {
            bytes: convert(self.size.map(|size| size.0)),
            files: convert(self.files),
        }
    }
}

//! The `expected-file` resource.

use std::sync::Arc;

use jiff::tz::TimeZone;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::transfer::{default_min_files, expand_globs};
use crate::access::Access;
use crate::catalog::fields::{FilePattern, deserialize_patterns, serialize_patterns};
use crate::catalog::limits::MAX_FILE_PATTERNS;
use crate::catalog::{
    Account, AdminRole, Calendar, FieldError, KindMetadata, Pattern, Ref, Resource, StoragePath, Tenant,
    TransferDeadline, View,
};
use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::path::VirtualPath;
use crate::units::TimeSpan;

/// Files that must arrive in a folder of an account by a recurring time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExpectedFile {
    /// The tenant that it belongs to.
    #[serde(default)]
    pub tenant: Option<Ref<Tenant>>,
    /// The account.
    #[schemars(extend("x-filter" = true))]
    pub account: Ref<Account>,
    /// The folder, as the account sees it. Files count if they are uploaded there, or delivered there by a transfer.
    #[serde(default)]
    pub folder: VirtualPath,
    /// Also count the files in subfolders.
    #[serde(default)]
    pub recursive: bool,
    /// Count only the files whose name matches one of these globs, such as `*.csv` or `sales-{date:%Y%m%d}.csv`. Case is ignored.
    #[serde(
        default,
        serialize_with = "serialize_patterns",
        deserialize_with = "deserialize_patterns"
    )]
    #[schemars(with = "Vec<FilePattern>", length(max = MAX_FILE_PATTERNS))]
    pub include: Vec<Pattern>,
    /// The times at which the files are due, such as `0 6 * * MON-FRI` for 06:00 on weekdays.
    #[schemars(length(min = 1, max = 256))]
    pub cron: String,
    /// The IANA time zone of `cron`. By default, that of the settings.
    #[serde(default)]
    #[schemars(length(max = 64), extend("format" = "time-zone"))]
    pub time_zone: Option<String>,
    /// A calendar of the days on which nothing is due.
    #[serde(default)]
    pub holidays: Option<Ref<Calendar>>,
    /// The number of files that are expected. Files with the same path count as one.
    #[serde(default = "default_min_files")]
    #[schemars(range(min = 1, max = 1000))]
    pub min_files: u32,
    /// Count only the files that arrive at most this long before the due time. By default, all since the previous one.
    #[serde(default)]
    #[schemars(extend("x-min" = "1s", "x-max" = "366d"))]
    pub window: Option<TimeSpan>,
    /// Record a warning this long before the due time if files are still missing.
    #[serde(default)]
    #[schemars(extend("x-min" = "1s", "x-max" = "366d"))]
    pub warn_before: Option<TimeSpan>,
}

impl ExpectedFile {
    /// Returns the times and the number of files as a deadline that counts any name.
    pub fn deadline(&self, name: &Name) -> TransferDeadline {
        TransferDeadline {
            name: name.clone(),
            cron: self.cron.clone(),
            min_files: self.min_files,
            include: Vec::new(),
            window: self.window,
            warn_before: self.warn_before,
        }
    }

    /// Returns `include` with the dates of `time`.
    pub fn include_at(&self, time: UnixMillis, zone: &TimeZone) -> Result<Vec<Pattern>, FieldError> {
        let mut include = self.include.clone();
        expand_globs(
            "include",
            &mut include,
            &time.to_timestamp().to_zoned_datetime(zone.clone()),
        )?;
        Ok(include)
    }

    /// Returns `time_zone` or its default.
    pub fn time_zone(&self, view: &View) -> String {
        self.time_zone.clone().unwrap_or_else(|| view.settings().time_zone)
    }

    /// Returns where the folder is stored, unless it is in no home or mount of the account.
    pub fn location(&self, view: &Arc<View>) -> Option<StoragePath> {
        let access = Access::new(view.clone(), view.accounts.get(self.account.name())?);
        access.mount_of(&self.folder)?.locate(&self.folder)
    }
}

impl Resource for ExpectedFile {
    const METADATA: KindMetadata = KindMetadata {
        allows_tenant: true,
        write_role: AdminRole::Operator,
        columns: &[
            ("NAME", "name"),
            ("ACCOUNT", "spec.account"),
            ("FOLDER", "spec.folder"),
            ("INCLUDE", "spec.include"),
            ("CRON", "spec.cron"),
            ("FILES", "spec.min_files"),
        ],
        example: "\
`argosy file expected` shows whether the files came in time.

Example:
  argosy expected-file create acme-orders --account acme --folder /inbox --include '*.csv' --cron '0 6 * * MON-FRI'",
        ..KindMetadata::new(
            "expected-file",
            "expected-files",
            "Manage the files that must arrive by a certain time",
        )
    };

    fn tenant(&self) -> Option<&Name> {
        self.tenant.as_deref()
    }

    fn validate(&mut self) -> Result<(), FieldError> {
        self.include_at(UnixMillis(0), &TimeZone::UTC)?;
        TransferDeadline {
            include: self.include.clone(),
            ..self.deadline(self.account.name())
        }
        .validate()
    }
}

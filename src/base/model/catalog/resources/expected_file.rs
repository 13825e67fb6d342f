//! The `expected-file` resource.

use std::sync::Arc;

use argosy_util::error::Message;
use jiff::tz::TimeZone;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::transfer::{expand_globs, validate_cron};
use crate::access::Access;
use crate::catalog::fields::{FilePattern, deserialize_patterns, serialize_patterns, validate_patterns};
use crate::catalog::limits::MAX_FILE_PATTERNS;
use crate::catalog::{
    Account, AdminRole, Calendar, FieldError, KindMetadata, Partner, Pattern, Ref, Resource, StoragePath, Tenant,
    Transfer, View,
};
use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::path::VirtualPath;
use crate::units::TimeSpan;

/// Files that must arrive by a recurring time, in a folder of an account or in the source of a transfer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExpectedFile {
    /// The tenant that it belongs to.
    #[serde(default)]
    pub tenant: Option<Ref<Tenant>>,
    /// The partner that it belongs to.
    #[serde(default)]
    pub partner: Option<Ref<Partner>>,
    /// The account into whose `folder` the files are uploaded, or delivered by a transfer.
    #[serde(default)]
    #[schemars(extend("x-filter" = true))]
    pub account: Option<Ref<Account>>,
    /// Instead of an account, the transfer whose source must have the files. Those that it selects count, regardless of their sender.
    #[serde(default)]
    #[schemars(extend("x-filter" = true))]
    pub transfer: Option<Ref<Transfer>>,
    /// The folder, as the account sees it.
    #[serde(default)]
    pub folder: VirtualPath,
    /// Also count the files in its subfolders.
    #[serde(default)]
    #[schemars(extend("x-label" = "Include subfolders"))]
    pub recursive: bool,
    /// Count only the files whose name matches one of these globs, such as `*.csv` or `sales-{date:%Y%m%d}.csv`. Case is ignored.
    #[serde(
        default,
        serialize_with = "serialize_patterns",
        deserialize_with = "deserialize_patterns"
    )]
    #[schemars(with = "Vec<FilePattern>", length(max = MAX_FILE_PATTERNS), extend("x-label" = "File patterns"))]
    #[schemars(extend("x-any-if-empty" = true))]
    pub include: Vec<Pattern>,
    /// The times at which the files are due, such as `0 6 * * MON-FRI` for 06:00 on weekdays.
    #[schemars(length(min = 1, max = 256), extend("x-label" = "Schedule", "x-hint" = ""))]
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

fn default_min_files() -> u32 {
    1
}

impl ExpectedFile {
    /// Creates an expectation with the default options, which still needs an account or a transfer.
    pub fn new(cron: String) -> Self {
        Self {
            tenant: None,
            partner: None,
            account: None,
            transfer: None,
            folder: VirtualPath::root(),
            recursive: false,
            include: Vec::new(),
            cron,
            time_zone: None,
            holidays: None,
            min_files: default_min_files(),
            window: None,
            warn_before: None,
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

    /// Returns where the folder of the account is stored, if there is an account and one of its mounts has the folder.
    pub fn location(&self, view: &Arc<View>) -> Option<StoragePath> {
        let access = Access::new(view.clone(), view.accounts.get(self.account.as_ref()?.name())?);
        access.mount_of(&self.folder)?.locate(&self.folder)
    }
}

impl Resource for ExpectedFile {
    const METADATA: KindMetadata = KindMetadata {
        command: "file expected",
        allows_tenant: true,
        allows_partner: true,
        write_role: AdminRole::Operator,
        columns: &[
            ("NAME", "name"),
            ("ACCOUNT", "spec.account"),
            ("FOLDER", "spec.folder"),
            ("TRANSFER", "spec.transfer"),
            ("INCLUDE", "spec.include"),
            ("CRON", "spec.cron"),
            ("FILES", "spec.min_files"),
        ],
        example: "\
`argosy file expected status` shows whether the files came in time.

Examples:
  argosy file expected create acme-orders --account acme --folder /inbox --include '*.csv' --cron '0 6 * * MON-FRI'
  argosy file expected create bank-statements --transfer statements --cron '0 6 * * MON-FRI' --warn-before 30m",
        ..KindMetadata::new(
            "expected-file",
            "expected-files",
            "Manage the files that must arrive by a certain time",
        )
    };

    fn partner(&self) -> Option<&Name> {
        self.partner.as_deref()
    }

    fn tenant(&self) -> Option<&Name> {
        self.tenant.as_deref()
    }

    fn validate(&mut self) -> Result<(), FieldError> {
        if self.account.is_some() == self.transfer.is_some() {
            return Err(FieldError::new("account", "or `transfer` is required, but not both"));
        }
        let reason = Message::hinted(
            "requires `account`",
            "the source of the transfer decides which folders count",
        );
        if self.transfer.is_some() && !self.folder.is_root() {
            return Err(FieldError::new("folder", reason));
        }
        if self.transfer.is_some() && self.recursive {
            return Err(FieldError::new("recursive", reason));
        }
        if self.window.is_some() && self.warn_before >= self.window {
            return Err(FieldError::new("warn_before", "must be shorter than `window`"));
        }
        self.include_at(UnixMillis(0), &TimeZone::UTC)?;
        validate_patterns("include", &self.include)?;
        validate_cron(&self.cron)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_either_an_account_or_a_transfer() {
        for (mut spec, field) in [
            (json!({ "account": "a", "folder": "/in", "recursive": true }), None),
            (json!({ "transfer": "t" }), None),
            (json!({}), Some("account")),
            (json!({ "account": "a", "transfer": "t" }), Some("account")),
            (json!({ "transfer": "t", "folder": "/in" }), Some("folder")),
            (json!({ "transfer": "t", "recursive": true }), Some("recursive")),
        ] {
            spec["cron"] = "0 6 * * *".into();
            let mut expected: ExpectedFile = serde_json::from_value(spec.clone()).unwrap();
            let error = expected.validate().err();
            assert_eq!(error.as_ref().map(|error| error.path.as_str()), field, "{spec}");
        }
    }
}

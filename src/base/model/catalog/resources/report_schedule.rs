//! The `report-schedule` resource.

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::transfer::validate_cron;
use crate::catalog::StoragePath;
use crate::catalog::folders::{FolderUse, Role};
use crate::catalog::unused::{UnusedFields, refuse_unused};
use crate::catalog::{FieldError, KindMetadata, Partner, Ref, Resource, Storage};
use crate::ids::Name;
use crate::path::VirtualPath;
use crate::units::TimeSpan;

/// A report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ReportName {
    /// Volume and failures by partner.
    Volume,
    /// Deadlines met.
    Deadlines,
    /// Dormant accounts.
    DormantAccounts,
    /// Who can reach which folder.
    Access,
    /// Keys, certificates and tokens.
    Credentials,
    /// Changes by administrator.
    Changes,
}

impl ReportName {
    /// All reports.
    pub const ALL: [Self; 6] = [
        Self::Volume,
        Self::Deadlines,
        Self::DormantAccounts,
        Self::Access,
        Self::Credentials,
        Self::Changes,
    ];

    /// Returns the heading of the report.
    pub fn title(self) -> &'static str {
        match self {
            Self::Volume => "Volume and failures by partner",
            Self::Deadlines => "Deadlines met",
            Self::DormantAccounts => "Dormant accounts",
            Self::Access => "Who can reach which folder",
            Self::Credentials => "Keys, certificates and tokens",
            Self::Changes => "Changes by administrator",
        }
    }

    /// Returns whether the report always covers a period. The others can show the configuration at one revision.
    pub fn has_period(self) -> bool {
        !matches!(self, Self::Access | Self::Credentials)
    }

    /// Returns whether the report can cover a period.
    pub fn takes_period(self) -> bool {
        self != Self::Credentials
    }
}

impl std::fmt::Display for ReportName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// Sends a report by e-mail or writes it to a storage, as CSV and as HTML.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReportSchedule {
    /// A disabled schedule produces no reports.
    #[serde(default = "crate::catalog::resource::enabled")]
    #[schemars(extend("x-filter" = true))]
    pub enabled: bool,
    /// The report.
    pub report: ReportName,
    /// When to produce it, in the time zone of the settings, such as `0 0 1 * *` for the start of each month.
    #[schemars(length(min = 1, max = 256), extend("x-label" = "Schedule", "x-hint" = ""))]
    pub cron: String,
    /// The time that a report covers, up to its scheduled time. By default, the time since the previous one. Not for
    /// `credentials`.
    #[serde(default)]
    #[schemars(extend("x-min" = "1s", "x-max" = "3650d"))]
    pub period: Option<TimeSpan>,
    /// Only the rows about this partner.
    #[serde(default)]
    pub partner: Option<Ref<Partner>>,
    /// Only the rows about this account.
    #[serde(default)]
    pub account: Option<Name>,
    /// The recipients' addresses.
    #[serde(default)]
    #[schemars(length(max = 50), inner(email, length(max = 254)), extend("uniqueItems" = true, "x-label" = "Send to"))]
    pub to: Vec<String>,
    /// The storage that receives the reports.
    #[serde(default)]
    pub storage: Option<Ref<Storage>>,
    /// The folder within the storage, created on first use. Requires `storage`.
    #[serde(default)]
    pub folder: VirtualPath,
}

impl Resource for ReportSchedule {
    const METADATA: KindMetadata = KindMetadata {
        command: "report schedule",
        columns: &[
            ("NAME", "name"),
            ("REPORT", "spec.report"),
            ("CRON", "spec.cron"),
            ("TO", "spec.to"),
            ("STORAGE", "spec.storage"),
            ("ENABLED", "spec.enabled"),
            ("LAST RUN", "status.last_run"),
            ("NEXT RUN", "status.next_run"),
            ("ERROR", "status.error"),
        ],
        example: "\
Examples:
  argosy report schedule create monthly --report volume --cron '0 0 1 * *' --to audit@example.com
  argosy report schedule create access --report access --cron '0 6 * * MON' --storage files --folder /reports",
        ..KindMetadata::new("report-schedule", "report-schedules", "Manage scheduled reports")
    };

    fn folders(&self) -> Vec<FolderUse> {
        let folder = self
            .storage
            .as_ref()
            .map(|storage| StoragePath::new(storage, &self.folder));
        Vec::from_iter(folder.map(|folder| FolderUse::new(Role::Reports, folder)))
    }

    fn validate(&mut self) -> Result<(), FieldError> {
        if self.to.is_empty() && self.storage.is_none() {
            return Err(FieldError::new(
                "to",
                Message::hinted("is empty", "add a recipient, or set `storage`"),
            ));
        }

        refuse_unused(&[
            UnusedFields {
                applies: !self.report.takes_period(),
                condition: "on this report, which shows the current configuration",
                hint: "remove it",
                fields: &[("period", self.period.is_some())],
            },
            UnusedFields {
                applies: self.storage.is_none(),
                condition: "without `storage`",
                hint: "set `storage`, or remove `folder`",
                fields: &[("folder", !self.folder.is_root())],
            },
        ])?;

        crate::catalog::folders::check_not_reserved("folder", &self.folder)?;
        validate_cron(&self.cron)
    }
}

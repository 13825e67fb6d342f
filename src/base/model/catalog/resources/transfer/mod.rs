//! The `transfer` resource.

mod batch;
mod dates;
mod destination;
mod mail;
mod partner_key;
mod schedule;
mod source;
mod steps;
#[cfg(test)]
mod tests;

use std::time::Duration;

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

pub use self::batch::*;
pub use self::dates::expand_folder;
pub(crate) use self::dates::{expand_globs, sample_folders};
pub use self::destination::*;
pub use self::mail::MailDestination;
pub use self::partner_key::PartnerKey;
pub use self::schedule::*;
pub use self::source::*;
pub use self::steps::*;
use crate::catalog::folders::{FolderUse, Relation, Role};
use crate::catalog::unused::{UnusedFields, refuse_unused};
use crate::catalog::{
    Calendar, FieldError, JobId, KindMetadata, NameTemplate, Object, Partner, Pause, Ref, Resource, Script, Storage,
    StoragePath, Tenant, View,
};
use crate::clock::UnixMillis;
use crate::expansion::ExpansionLimit;
use crate::hold::HoldReason;
use crate::ids::Name;
use crate::path::VirtualPath;
use crate::units::{ByteSize, TimeSpan};

/// Delivers the files of a folder to other folders, on one node at a time. Any storage can be at either end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Transfer {
    /// The tenant that it belongs to.
    #[serde(default)]
    pub tenant: Option<Ref<Tenant>>,
    /// The partner that it belongs to.
    #[serde(default)]
    pub partner: Option<Ref<Partner>>,
    /// A paused transfer starts no further file.
    #[serde(default)]
    #[schemars(extend("x-filter" = true))]
    pub paused: bool,
    /// It is paused until this time. Leave `paused` off, which has no end.
    #[serde(default)]
    pub paused_until: Option<UnixMillis>,
    /// Whether files are delivered, or only removed when they are old.
    #[serde(default)]
    #[schemars(extend("x-label" = "Purpose"))]
    pub mode: TransferMode,
    /// The folder to take files from, and which of them to take.
    #[schemars(title = "Source")]
    pub source: TransferSource,
    /// When to look for files. By default, whenever one arrives through Argosy, and every 30 seconds.
    #[serde(default)]
    #[schemars(title = "Trigger")]
    pub trigger: TransferTrigger,
    /// The IANA time zone of `trigger.cron` and of the dates in names, such as Europe/Berlin. By default, that of the settings.
    #[serde(default)]
    #[schemars(length(max = 64), extend("format" = "time-zone"))]
    pub time_zone: Option<String>,
    /// A calendar of the days on which `trigger.cron` starts no run. Requires `trigger.cron`.
    #[serde(default)]
    pub holidays: Option<Ref<Calendar>>,
    /// Which files are taken together. By default, each file is taken as soon as it is ready.
    #[serde(default)]
    #[schemars(title = "Batches", extend("x-flag-prefix" = "batch"))]
    pub batch: TransferBatch,
    /// Hold each file, before any step, until an administrator other than its sender releases it.
    #[serde(default)]
    #[schemars(extend("x-label" = "Hold each file for release"))]
    pub require_release: bool,
    /// Which files are held because they have the content of one that was delivered.
    #[serde(default)]
    #[schemars(title = "Repeats", extend("x-flag-prefix" = "repeats", "x-since" = 2))]
    pub repeats: TransferRepeats,
    /// What is done to each file before it is delivered, in this order.
    #[serde(default)]
    #[schemars(length(max = 16))]
    pub steps: Vec<Step>,
    /// The folders that each file is delivered to.
    #[serde(default)]
    #[schemars(length(max = 16))]
    pub destinations: Vec<TransferDestination>,
    /// What happens to a source file once every destination has it.
    #[serde(default)]
    #[schemars(extend("x-label" = "After delivery"))]
    pub after: AfterDelivery,
    /// The folder for `after: archive`, in which files stay. By default, they go to the archive, in which they expire.
    #[serde(default)]
    #[schemars(extend("x-flag" = false))]
    pub archive: Option<TransferArchive>,
    /// The template of the new name for `after: rename`, such as `{name}.sent`. Files with such names are not taken.
    #[serde(default)]
    #[schemars(length(min = 1, max = 255), extend("x-flag" = false))]
    pub rename: Option<String>,
    /// The folder to which a failed file is moved, unless a destination has or may have it. By default, it stays.
    #[serde(default)]
    #[schemars(extend("x-flag" = false))]
    pub error_folder: Option<TransferArchive>,
    /// A script to run once every destination has a file. It can run more than once for a file if a node fails.
    #[serde(default)]
    #[schemars(extend("x-label" = "Script after delivery"))]
    pub after_script: Option<Ref<Script>>,
    /// The number of files that are copied at the same time.
    #[serde(default = "default_parallel")]
    #[schemars(range(min = 1, max = 256), extend("x-label" = "Files at a time"))]
    pub parallel: u32,
    /// Maximum ratio of what the steps make of a file to the size of that file. The first 16MiB are always allowed.
    #[serde(default = "default_max_ratio")]
    #[schemars(range(min = 1, max = 1_000_000), extend("x-label" = "Maximum expansion ratio"))]
    pub max_ratio: u32,
    /// The most bytes per second that the transfer copies, for all its files together.
    #[serde(default)]
    #[schemars(extend("x-min" = "1KiB"))]
    pub bandwidth: Option<ByteSize>,
    /// How a file is retried after a failure.
    #[serde(default)]
    #[schemars(title = "Retries", extend("x-flag-prefix" = "retry"))]
    pub retry: TransferRetry,
}

fn default_max_ratio() -> u32 {
    ExpansionLimit::DEFAULT.max_ratio
}

fn default_parallel() -> u32 {
    4
}

/// The purpose of a transfer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TransferMode {
    /// Deliver files to the destinations.
    #[default]
    Deliver,
    /// Delete or archive the files that are older than `source.min_age`, without delivering them.
    Retention,
}

/// What happens to a source file after its delivery.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AfterDelivery {
    /// Leave the file and remember it. It is delivered again only if it changes.
    #[default]
    Keep,
    /// Delete the file.
    Delete,
    /// Move the file to an archive, from which it can be sent again.
    Archive,
    /// Give the file another name in its folder.
    Rename,
}

/// A folder to which source files are moved. A file whose name is taken there gets another name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferArchive {
    /// The storage. By default, that of the source.
    #[serde(default)]
    pub storage: Option<Ref<Storage>>,
    /// The folder within the storage, created on first use. It can contain dates, such as `/sent/{date:%Y%m%d}`.
    #[schemars(extend("x-label" = "Folder"))]
    pub path: VirtualPath,
}

/// Which files a transfer holds as repeats. An empty file is never one.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TransferRepeats {
    /// Hold a file that arrives within this time of the last one of its name, and has the same content. With 0, none is held.
    // Half a day separates a retry from a daily file that has not changed.
    #[default(TimeSpan::secs(12 * 3600))]
    #[schemars(extend("x-max" = "400d", "x-label" = "Hold a repeat within"))]
    pub window: TimeSpan,
    /// Hold a file with the content of any file within `window`, whatever their names.
    #[schemars(extend("x-label" = "Also under another name"))]
    pub any_name: bool,
}

/// The retries of a file. An outage of a storage uses up no attempts.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TransferRetry {
    /// The number of attempts after which a file is held as failed.
    #[default(5)]
    #[schemars(range(min = 1, max = 1000))]
    pub max_attempts: u32,
    /// The time before the second attempt. It doubles after each further failure, up to 60 times this or a day.
    #[default(TimeSpan::secs(10))]
    #[schemars(extend("x-min" = "100ms", "x-max" = "1d"))]
    pub delay: TimeSpan,
}

impl TransferRetry {
    /// The factor by which `delay` grows at most.
    const MAX_GROWTH: u32 = 60;
    const MAX_DELAY: Duration = Duration::from_secs(24 * 3600);

    /// Returns the longest time between two attempts.
    pub fn max_delay(&self) -> Duration {
        self.delay.0.saturating_mul(Self::MAX_GROWTH).min(Self::MAX_DELAY)
    }
}

/// Returns whether a name template has a slash, or a date format such as `%D` that yields one.
fn makes_subfolders(template: &str) -> bool {
    let mut conversions = template
        .split('%')
        .skip(1)
        .map(|rest| rest.chars().find(char::is_ascii_alphabetic));
    template.contains('/') || conversions.any(|letter| matches!(letter, Some('D' | 'x' | 'Q')))
}

impl Transfer {
    /// Creates a transfer with the default options.
    pub fn new(source: TransferSource, destinations: Vec<TransferDestination>) -> Self {
        Self {
            tenant: None,
            partner: None,
            paused: false,
            paused_until: None,
            mode: TransferMode::default(),
            source,
            trigger: TransferTrigger::default(),
            time_zone: None,
            holidays: None,
            batch: TransferBatch::default(),
            require_release: false,
            repeats: TransferRepeats::default(),
            steps: Vec::new(),
            destinations,
            after: AfterDelivery::default(),
            archive: None,
            rename: None,
            error_folder: None,
            after_script: None,
            parallel: default_parallel(),
            max_ratio: default_max_ratio(),
            bandwidth: None,
            retry: TransferRetry::default(),
        }
    }

    /// The kind of the job that runs a transfer.
    pub const JOB_KIND: &str = "transfer";

    /// Returns the ID of the job that runs the transfer `name`.
    pub fn job_id(name: &Name) -> JobId {
        JobId::new(Self::JOB_KIND, name)
    }

    /// Returns the archive as a destination that never replaces a file, if source files are moved to a chosen folder.
    pub fn archive_destination(&self) -> Option<TransferDestination> {
        let archive = self.archive.as_ref()?;
        if self.after != AfterDelivery::Archive {
            return None;
        }
        Some(self.as_destination(archive))
    }

    /// Returns whether source files are moved to the default archive, in which they expire.
    pub fn uses_default_archive(&self) -> bool {
        self.after == AfterDelivery::Archive && self.archive.is_none()
    }

    /// Returns the folder that holds the default archive: the root of a storage, or a folder of the transfer's tenant.
    ///
    /// The storage is the first among those of the source and the destinations that is not remote, and on which that
    /// folder is not one of another tenant. A copy on another storage than the source is encrypted if any storage of the
    /// transfer is. Returns `None` if there is no such storage.
    pub fn default_archive_base(&self, view: &View) -> Option<StoragePath> {
        let needs_encryption = self.storages().any(|name| view.is_encrypted(name));
        let is_usable = |name: &Name| {
            let is_own = view.storages.get(name).is_some_and(|storage| !storage.spec.is_remote());
            is_own && (name == self.source.storage.name() || !needs_encryption || view.is_encrypted(name))
        };
        let tenant = view.tenant(self.tenant.as_ref());
        let base_of = |folder: StoragePath| {
            let base = tenant.and_then(|tenant| tenant.locations().find(|base| folder.is_within(base)));
            base.unwrap_or_else(|| StoragePath::new(&folder.storage, &VirtualPath::root()))
        };
        let destinations = self
            .destinations
            .iter()
            .filter_map(|to| Some(StoragePath::new(to.storage.as_ref()?, &to.path)));
        std::iter::once(StoragePath::new(&self.source.storage, &self.source.path))
            .chain(destinations)
            .filter(|folder| is_usable(&folder.storage))
            .map(base_of)
            .find(|base| !self.is_in_other_tenant(view, base))
    }

    /// Returns whether `folder` is in a tenant other than that of the transfer, through any storage.
    fn is_in_other_tenant(&self, view: &View, folder: &StoragePath) -> bool {
        let is_other = |tenant: &Name| Some(tenant) != self.tenant.as_deref();
        let storage = view.storages.get(&folder.storage);
        if storage
            .and_then(|storage| storage.spec.tenant.as_deref())
            .is_some_and(is_other)
        {
            return true;
        }

        let mut tenants = view.folder_users(folder, Relation::CONTAINING, &[Role::Tenant]);
        tenants.any(|tenant| is_other(&tenant.key.name))
    }

    /// Returns the error folder as a destination that never replaces a file.
    pub fn error_destination(&self) -> Option<TransferDestination> {
        Some(self.as_destination(self.error_folder.as_ref()?))
    }

    /// Iterates over the storages that the transfer uses, destinations first.
    pub fn storages(&self) -> impl Iterator<Item = &Name> {
        let destinations = self.destinations.iter().flat_map(|destination| &destination.storage);
        let folders = self
            .archive
            .iter()
            .chain(&self.error_folder)
            .flat_map(|folder| &folder.storage);
        destinations
            .chain(folders)
            .chain([&self.source.storage])
            .map(|storage| storage.name())
    }

    /// Returns the folder that the transfer reads.
    pub fn input(&self) -> FolderUse {
        FolderUse {
            role: Role::Source,
            folder: StoragePath::new(&self.source.storage, &self.source.path),
            is_recursive: self.source.recursive,
        }
    }

    /// Returns the folders that the transfer writes: its destinations, its archive and its error folder.
    pub fn outputs(&self) -> Vec<FolderUse> {
        let describe = |to: &TransferDestination, unzips: bool| {
            let name = to.name.as_deref();
            let keeps_folders = (self.source.recursive || unzips) && (!to.flatten || name.is_some());
            Some(FolderUse {
                role: Role::Destination,
                folder: StoragePath::new(to.storage.as_ref()?, &to.path),
                is_recursive: keeps_folders || name.is_some_and(makes_subfolders),
            })
        };

        let unzips = self.all_steps().any(|step| matches!(step, Step::Unzip { .. }));
        let delivered = self.destinations.iter().filter_map(|to| describe(to, unzips));
        let folders = self.archive.iter().chain(&self.error_folder);
        let moved = folders.filter_map(|folder| describe(&self.as_destination(folder), false));
        delivered.chain(moved).collect()
    }

    /// Iterates over the other transfers that may take the same files as this one, which is called `name`, if one of the
    /// two removes them.
    pub fn competitors<'a>(&'a self, name: &'a Name, view: &'a View) -> impl Iterator<Item = &'a Object<Self>> {
        let sharers = view.folder_sharers(&self.input(), &[Role::Source]);
        let others = sharers.filter_map(|user| view.transfers.get(&user.key.name));

        others.map(|other| &**other).filter(move |other| {
            other.name != *name
                && other.spec.mode == self.mode
                && [self.after, other.spec.after] != [AfterDelivery::Keep; 2]
                && self.source.may_select_same_name(&other.spec.source)
        })
    }

    /// Returns whether this transfer and `other` certainly take the same files, and one of them removes those.
    pub fn races(&self, other: &Self) -> bool {
        let delivers = |transfer: &Self| transfer.mode == TransferMode::Deliver && !transfer.paused;
        let takes_all = |transfer: &Self| {
            let mut destinations = transfer.destinations.iter();
            transfer.source.takes_every_file() && destinations.any(|to| to.include.is_empty() && to.exclude.is_empty())
        };
        let removes_all = |transfer: &Self| {
            transfer.after != AfterDelivery::Keep && transfer.trigger.is_continuous() && takes_all(transfer)
        };

        delivers(self)
            && delivers(other)
            && self.input().folder == other.input().folder
            && (removes_all(self) || removes_all(other))
    }

    fn as_destination(&self, folder: &TransferArchive) -> TransferDestination {
        let storage = folder.storage.as_ref().unwrap_or(&self.source.storage);
        TransferDestination {
            overwrite: OverwriteRule::Rename,
            ..TransferDestination::new(storage.clone(), folder.path.clone())
        }
    }

    /// Returns the steps of the transfer and of its destinations.
    pub fn all_steps(&self) -> impl Iterator<Item = &Step> {
        (self.steps.iter()).chain(self.destinations.iter().flat_map(|destination| &destination.steps))
    }

    /// Returns whether files are taken in batches.
    pub fn has_batches(&self) -> bool {
        self.batch != TransferBatch::default() || self.destinations.iter().any(TransferDestination::has_batch_marker)
    }

    /// Returns why a file in the source is held, if it is.
    pub fn hold_reason(&self, looks_cancelled: bool) -> Option<HoldReason> {
        if looks_cancelled && self.obstacle_to_holds().is_none() {
            Some(HoldReason::Cancelled)
        } else {
            self.require_release.then_some(HoldReason::Release)
        }
    }

    /// Returns whether a file is held if it repeats another.
    pub fn holds_repeats(&self) -> bool {
        !self.repeats.window.0.is_zero() && self.obstacle_to_holds().is_none()
    }

    /// Returns why this transfer cannot hold a file, as it applies to `require_release`.
    fn obstacle_to_holds(&self) -> Option<&'static str> {
        if self.mode == TransferMode::Retention {
            Some("cannot be combined with `mode: retention`, which delivers nothing")
        } else if self.has_batches() {
            Some("cannot be combined with batches, because each file is released on its own")
        } else if self.source.strict_order {
            Some(
                "cannot be combined with `source.strict_order`, because files are delivered in the order of their release",
            )
        } else {
            None
        }
    }

    fn validate_release(&self) -> Result<(), FieldError> {
        match self.obstacle_to_holds() {
            Some(reason) if self.require_release => Err(FieldError::new("require_release", reason)),
            Some(reason) if self.repeats.any_name => Err(FieldError::new("repeats.any_name", reason)),
            _ => Ok(()),
        }
    }

    fn refuse_unused_fields(&self) -> Result<(), FieldError> {
        let has_interval = self.trigger.interval != TransferTrigger::default().interval;

        refuse_unused(&[
            UnusedFields {
                applies: self.repeats.window.0.is_zero(),
                condition: "with a `repeats.window` of 0",
                hint: "remove one of them",
                fields: &[("repeats.any_name", self.repeats.any_name)],
            },
            UnusedFields {
                applies: self.trigger.cron.is_none(),
                condition: "without `trigger.cron`, so files would also be delivered on holidays",
                hint: "set `trigger.cron`, or remove `holidays`",
                fields: &[("holidays", self.holidays.is_some())],
            },
            UnusedFields {
                applies: !self.trigger.is_continuous(),
                condition: "with `trigger.cron` or `trigger.manual`",
                hint: "remove one of them",
                fields: &[("trigger.interval", has_interval)],
            },
            UnusedFields {
                applies: self.source.strict_order,
                condition: "with `source.strict_order`, which delivers one file at a time",
                hint: "remove one of them",
                fields: &[("parallel", self.parallel != 1 && self.parallel != default_parallel())],
            },
        ])
    }

    fn validate_mode(&self) -> Result<(), FieldError> {
        let is_retention = self.mode == TransferMode::Retention;
        let has_min_age = self.source.min_age.is_some_and(|age| age.non_zero().is_some());

        let (field, reason) = if !is_retention && self.destinations.is_empty() {
            let reason = Message::hinted(
                "is empty",
                "add a destination, or use `mode: retention` to delete or archive old files",
            );
            ("destinations", reason)
        } else if is_retention && !self.destinations.is_empty() {
            ("destinations", Message::new("must be empty with `mode: retention`"))
        } else if is_retention && !self.steps.is_empty() {
            ("steps", Message::new("must be empty with `mode: retention`"))
        } else if is_retention && self.has_batches() {
            ("batch", Message::new("must be empty with `mode: retention`"))
        } else if self.source.strict_order && self.has_batches() {
            (
                "source.strict_order",
                Message::new("cannot be combined with batches, which are delivered one after the other"),
            )
        } else if self.batch.zip.is_some() && self.error_folder.is_some() {
            (
                "error_folder",
                Message::hinted(
                    "cannot be combined with `batch.zip`",
                    "a failed batch stays in the source",
                ),
            )
        } else if self.batch.zip.is_some()
            && self
                .destinations
                .iter()
                .any(|to| to.include.len() + to.exclude.len() > 0)
        {
            (
                "batch.zip",
                Message::hinted(
                    "gives every destination the same files",
                    "remove their filters, or use one transfer for each",
                ),
            )
        } else if is_retention && !has_min_age {
            (
                "source.min_age",
                Message::new("is required with `mode: retention`, such as 30d"),
            )
        } else if is_retention && self.after == AfterDelivery::Keep {
            (
                "after",
                Message::new("must be `delete` or `archive` with `mode: retention`"),
            )
        } else if is_retention && self.uses_default_archive() {
            (
                "archive",
                Message::new("is required with `after: archive` and `mode: retention`"),
            )
        } else if self.after != AfterDelivery::Archive && self.archive.is_some() {
            ("archive", Message::new("requires `after: archive`"))
        } else if self.after == AfterDelivery::Rename && self.rename.is_none() {
            (
                "rename",
                Message::new("is required with `after: rename`, such as `{name}.sent`"),
            )
        } else if self.after != AfterDelivery::Rename && self.rename.is_some() {
            ("rename", Message::new("requires `after: rename`"))
        } else {
            return Ok(());
        };

        Err(FieldError::new(field, reason))
    }
}

impl Resource for Transfer {
    const METADATA: KindMetadata = KindMetadata {
        allows_tenant: true,
        allows_partner: true,
        columns: &[
            ("NAME", "name"),
            ("FROM", "from"),
            ("TO", "to"),
            ("STATE", "status.state"),
            ("NODE", "status.node"),
            ("PENDING", "status.pending"),
            ("FAILED", "status.failed"),
            ("IN-DOUBT", "status.in_doubt"),
            ("TODAY", "status.history.delivered_today"),
            ("LAST DELIVERY", "status.history.last_delivery"),
            ("NEXT RUN", "status.next_run"),
        ],
        example: "\
Examples:
  argosy transfer create dispatch-pdfs --from files:/inbox --include '*.pdf' --to files:/outbox --after archive
  argosy transfer create orders --from partner:/out --to files:/orders --cron '0 6 * * MON-FRI' \
  --time-zone Europe/Berlin
  argosy transfer create clean-up --mode retention --from files:/archive --recursive true --min-age 90d \
  --after delete",
        ..KindMetadata::new(
            "transfer",
            "transfers",
            "Manage the transfers that push, pull and dispatch files",
        )
    };

    fn folders(&self) -> Vec<FolderUse> {
        let mut folders = self.outputs();
        folders.push(self.input());
        folders
    }

    fn destination_roles(&self) -> Vec<Role> {
        let mut roles = Vec::new();
        if self.require_release {
            roles.push(Role::ReleaseDestination);
        }
        if self.partner.is_some() && self.all_steps().any(Step::can_expand) {
            roles.push(Role::UnpackDestination);
        }
        roles
    }

    fn pause_setting(&self) -> Option<Pause> {
        Pause::from_fields(self.paused, self.paused_until)
    }

    fn partner(&self) -> Option<&Name> {
        self.partner.as_deref()
    }

    fn tenant(&self) -> Option<&Name> {
        self.tenant.as_deref()
    }

    fn validate(&mut self) -> Result<(), FieldError> {
        self.validate_mode()?;
        self.validate_release()?;
        let pattern = self.source.validate().map_err(|error| error.within("source"))?;
        self.validate_dates()?;
        steps::validate_conversions(&self.steps)?;
        self.batch.validate().map_err(|error| error.within("batch"))?;

        if let Some(rename) = &self.rename {
            let template = NameTemplate::parse(rename, None).map_err(|error| FieldError::new("rename", error))?;
            if !template.uses_name() || !template.needs_no_delivery() || !is_recognizable(rename) {
                let reason = Message::hinted(
                    "must have the file's name and fixed text at its start or end, such as `{name}.sent`",
                    "use `archive` for another folder",
                );
                return Err(FieldError::new("rename", reason));
            }
        }

        self.trigger.validate().map_err(|error| error.within("trigger"))?;
        self.refuse_unused_fields()?;
        steps::validate_zip_steps(&self.steps)?;

        for (index, destination) in self.destinations.iter().enumerate() {
            let field = format!("destinations[{index}]");
            steps::validate_zip_steps(&destination.steps).map_err(|error| error.within(&field))?;
            destination
                .validate(pattern.as_ref())
                .map_err(|error| error.within(&field))?;
            steps::validate_conversions(&destination.steps).map_err(|error| error.within(&field))?;

            let follows_another = self.destinations[..index]
                .iter()
                .any(TransferDestination::finds_partners);
            if destination.finds_partners() && (self.has_batches() || follows_another) {
                let reason = "cannot have `partner_key` or `partner_group` if another one has, or with batches";
                return Err(FieldError::new(field, reason));
            }

            if self.destinations[..index].iter().any(|other| {
                other.has_same_names(destination)
                    && (&other.include, &other.exclude) == (&destination.include, &destination.exclude)
            }) {
                return Err(FieldError::new(field, "repeats an earlier destination"));
            }
        }

        Ok(())
    }
}

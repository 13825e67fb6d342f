//! The destinations of a transfer.

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::source::is_recognizable;
use super::{MailDestination, PartnerKey, Step};
use crate::catalog::fields::{FilePattern, deserialize_patterns, serialize_patterns, validate_patterns};
use crate::catalog::limits::MAX_FILE_PATTERNS;
use crate::catalog::unused::{UnusedFields, refuse_unused};
use crate::catalog::{As2Settings, FieldError, NameTemplate, Partner, Pattern, Ref, Storage};
use crate::ids::Name;
use crate::path::VirtualPath;

/// The value of `temporary_name` that turns temporary files off.
const NO_TEMPORARY_NAME: &str = "none";
/// The part of `temporary_name` that differs for each attempt.
const ID_PLACEHOLDER: &str = "{id}";

/// A folder, partners or mailboxes that files are delivered to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferDestination {
    /// The storage, unless the files go to an `as2_partner`, by a `partner_key`, to a `partner_group` or by `mail`.
    #[serde(default)]
    pub storage: Option<Ref<Storage>>,
    /// The partner to which the files are sent over AS2 instead. The options for writing a file to a folder, such as
    /// `overwrite` and `verify`, must then keep their defaults.
    #[serde(default)]
    pub as2_partner: Option<Ref<Partner>>,
    /// Where each file names the partner that gets it instead. The file joins that partner's own route.
    #[serde(default)]
    #[schemars(extend("x-since" = 2, "x-label" = "Or the partner that each file names"))]
    pub partner_key: Option<PartnerKey>,
    /// The group whose partners each get the file instead. It joins their own routes.
    #[serde(default)]
    #[schemars(extend("x-since" = 2, "x-label" = "Or every partner of this group"))]
    pub partner_group: Option<Name>,
    /// The people to whom each file is mailed instead.
    #[serde(default)]
    #[schemars(extend("x-since" = 2, "x-label" = "Or by mail"))]
    pub mail: Option<Box<MailDestination>>,
    /// The folder within the storage, created on first use. It can contain dates, such as `/in/{date:%Y%m}`.
    #[serde(default)]
    #[schemars(extend("x-label" = "Folder"))]
    pub path: VirtualPath,
    /// Only source files whose name matches one of these globs. A file that no destination takes stays in the source.
    #[serde(
        default,
        serialize_with = "serialize_patterns",
        deserialize_with = "deserialize_patterns"
    )]
    #[schemars(with = "Vec<FilePattern>", length(max = MAX_FILE_PATTERNS), extend("x-label" = "File patterns"))]
    #[schemars(extend("x-any-if-empty" = true))]
    pub include: Vec<Pattern>,
    /// No source files whose name matches one of these globs.
    #[serde(
        default,
        serialize_with = "serialize_patterns",
        deserialize_with = "deserialize_patterns"
    )]
    #[schemars(with = "Vec<FilePattern>", length(max = MAX_FILE_PATTERNS))]
    #[schemars(extend("x-label" = "Excluded file patterns"))]
    pub exclude: Vec<Pattern>,
    /// What is done to each file for this destination, after the steps of the transfer.
    #[serde(default)]
    #[schemars(length(max = 16))]
    pub steps: Vec<Step>,
    /// A template for the file's name, such as `{stem}-{date:%Y%m%d}{ext}`. It can use `{name}`, `{stem}`, `{ext}` (with
    /// the dot), `{date:FORMAT}`, `{date-1d:FORMAT}`, `{mtime:FORMAT}`, `{seq:DIGITS}`, `{uuid}`, `{sender}` and the
    /// groups of `source.regex` by number or name. A slash creates a subfolder.
    #[serde(default)]
    #[schemars(length(min = 1, max = 1024))]
    pub name: Option<String>,
    /// Do not recreate the subfolders of the source.
    #[serde(default)]
    #[schemars(extend("x-label" = "Leave out subfolder names"))]
    pub flatten: bool,
    /// Give the file the modification time of its source. Not for an object store, or a WebDAV or HTTP server.
    #[serde(default)]
    pub preserve_time: bool,
    /// Write this file after each delivered one, such as `{name}.done`. Without `{name}` or `{stem}`, such as `READY`,
    /// it is written after each batch.
    #[serde(default)]
    #[schemars(length(min = 1, max = 255), extend("x-label" = "Marker file"))]
    pub marker: Option<String>,
    /// What the marker contains.
    #[serde(default)]
    pub marker_content: MarkerContent,
    /// What to do if a file of that name exists.
    #[serde(default)]
    #[schemars(extend("x-label" = "If the name exists"))]
    pub overwrite: OverwriteRule,
    /// The name that a file has on a remote server until it is complete, where `{id}` differs for each attempt. Choose
    /// one that the partner does not collect. With `none`, the file is written under its final name. Only for a
    /// remote storage.
    #[serde(default = "default_temporary_name")]
    #[schemars(length(min = 1, max = 128))]
    pub temporary_name: String,
    /// Nobody else removes temporary files there, so one that is gone after a failure has been renamed. Otherwise such
    /// a file is in doubt if the partner has already collected it. Only for a remote storage.
    #[serde(default)]
    pub safe_temporary_files: bool,
    /// How a copy is checked before it gets its final name.
    #[serde(default)]
    pub verify: Verification,
    /// What to do if a failure leaves it unknown whether the file was delivered.
    #[serde(default)]
    #[schemars(extend("x-label" = "If a delivery is in doubt"))]
    pub in_doubt: InDoubtRule,
}

fn default_temporary_name() -> String {
    format!(".argosy-{ID_PLACEHOLDER}.tmp")
}

/// The content of a marker at a destination.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MarkerContent {
    /// Nothing.
    #[default]
    Empty,
    /// The SHA-256 and the name of each file that it follows, as `sha256sum --check` reads them.
    Sha256,
}

/// What happens if the final name is taken.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum OverwriteRule {
    /// The attempt fails, and is retried.
    #[default]
    Fail,
    /// Replace the existing file once the new one is complete.
    Replace,
    /// Keep the existing file, and treat the new one as delivered. With `after: delete`, both must have the same content.
    Skip,
    /// Keep the existing file, and give the new one another name.
    Rename,
}

/// How a copy is checked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Verification {
    /// Compare the size that the destination reports.
    #[default]
    Size,
    /// Read the copy back and compare its SHA-256.
    Hash,
    /// Rely on the destination's acknowledgement.
    None,
}

/// What happens to a file that may or may not have been delivered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum InDoubtRule {
    /// Wait until an operator retries or skips the file.
    #[default]
    Hold,
    /// Send the file again. The partner may get it twice.
    Resend,
    /// Treat the file as delivered. The partner may never get it.
    AssumeDelivered,
}

impl TransferDestination {
    /// Starts the label of a `partner_group`.
    pub const GROUP_PREFIX: &str = "partner-group:";

    /// Returns what events and commands call the destination: `STORAGE:PATH`, followed by the name template if there is one.
    pub fn label(&self) -> String {
        let folder = if let Some(key) = &self.partner_key {
            return key.to_string();
        } else if let Some(group) = &self.partner_group {
            return format!("{}{group}", Self::GROUP_PREFIX);
        } else if let Some(mail) = &self.mail {
            return mail.to_string();
        } else if self.as2_partner.is_some() {
            self.storage_name().to_string()
        } else {
            format!("{}:{}", self.storage_name(), self.path)
        };

        match &self.name {
            Some(name) => format!("{}/{name}", folder.trim_end_matches('/')),
            None => folder,
        }
    }

    /// Returns the label of the delivery to one partner of `partner_group`.
    pub fn member_label(&self, partner: &Name) -> String {
        format!("{}/{partner}", self.label())
    }

    /// Splits such a label into that of its group and the name of its partner.
    pub fn split_member_label(label: &str) -> Option<(&str, &str)> {
        let (group, partner) = label.split_once('/')?;
        // The label of a folder has a colon before its path.
        (group.starts_with(Self::GROUP_PREFIX) && !group.ends_with(':')).then_some((group, partner))
    }

    /// Returns whether `label` is that of a destination with a key.
    pub fn is_key_label(label: &str) -> bool {
        label
            .strip_prefix(PartnerKey::PREFIX)
            .is_some_and(|rule| !rule.starts_with('/'))
    }

    /// Returns whether `label` is that of this destination, or of one of its partners.
    pub fn has_label(&self, label: &str) -> bool {
        self.label() == Self::split_member_label(label).map_or(label, |(group, _)| group)
    }

    /// Returns whether the partners that get a file are found only when it is delivered.
    pub fn finds_partners(&self) -> bool {
        self.partner_key.is_some() || self.partner_group.is_some()
    }

    /// Returns whether the settings name a folder or an AS2 partner.
    pub fn has_fixed_place(&self) -> bool {
        !self.finds_partners() && self.mail.is_none()
    }

    /// Returns the storage, or what stands for it in events if the files go to an AS2 partner.
    pub fn storage_name(&self) -> Name {
        match (&self.storage, &self.as2_partner) {
            (Some(storage), _) => storage.name().clone(),
            (None, Some(partner)) => As2Settings::storage_name(partner),
            (None, None) => Name::placeholder(),
        }
    }

    /// Creates a destination with the default options.
    pub fn new(storage: Ref<Storage>, path: VirtualPath) -> Self {
        Self {
            storage: Some(storage),
            as2_partner: None,
            partner_key: None,
            partner_group: None,
            mail: None,
            path,
            include: Vec::new(),
            exclude: Vec::new(),
            steps: Vec::new(),
            name: None,
            flatten: false,
            preserve_time: false,
            marker: None,
            marker_content: MarkerContent::default(),
            overwrite: OverwriteRule::default(),
            temporary_name: default_temporary_name(),
            safe_temporary_files: false,
            verify: Verification::default(),
            in_doubt: InDoubtRule::default(),
        }
    }

    /// Returns the temporary file name for the attempt `id`, or `None` if files are written under their final name.
    pub fn temporary_name_for(&self, id: &str) -> Option<String> {
        (self.temporary_name != NO_TEMPORARY_NAME).then(|| self.temporary_name.replace(ID_PLACEHOLDER, id))
    }

    /// Returns whether both destinations give a file the same path. Those of one transfer then differ in their filters.
    pub fn has_same_names(&self, other: &Self) -> bool {
        (self.label(), &self.name) == (other.label(), &other.name)
    }

    /// Returns whether the destination takes the source file `name`.
    pub fn takes(&self, name: &[u8]) -> bool {
        let any = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.matches(name));
        (self.include.is_empty() || any(&self.include)) && !any(&self.exclude)
    }

    /// Returns the template of `marker`. It follows each file if it [uses the name](NameTemplate::uses_name).
    pub fn marker_template(&self) -> Option<NameTemplate> {
        NameTemplate::parse(self.marker.as_deref()?, None).ok()
    }

    /// Returns whether a marker follows each batch.
    pub fn has_batch_marker(&self) -> bool {
        self.marker_template().is_some_and(|marker| !marker.uses_name())
    }

    /// Returns the first option that is set although `storage`, that of the destination, cannot honour it.
    pub fn unsupported_option(&self, storage: &Storage) -> Option<&'static str> {
        if self.preserve_time && !storage.capabilities().keeps_times {
            Some("preserve_time")
        } else if self.has_own_temporary_name() && !storage.is_remote() {
            Some("temporary_name")
        } else if self.safe_temporary_files && !storage.is_remote() {
            Some("safe_temporary_files")
        } else if self.verify == Verification::Hash && !self.can_read_back(storage) {
            Some("verify: hash")
        } else {
            None
        }
    }

    /// Returns whether a copy on `storage` can be read before it gets its final name.
    fn can_read_back(&self, storage: &Storage) -> bool {
        let capabilities = storage.capabilities();
        let has_temporary_file = capabilities.atomic_rename && self.temporary_name != NO_TEMPORARY_NAME;

        !storage.is_remote() || (has_temporary_file && capabilities.repeatable_reads)
    }

    fn has_own_temporary_name(&self) -> bool {
        self.temporary_name != default_temporary_name()
    }

    fn refuse_unused_fields(&self) -> Result<(), FieldError> {
        refuse_unused(&[
            UnusedFields {
                applies: self.as2_partner.is_some(),
                condition: "with `as2_partner`, because the partner stores the file",
                hint: "remove it from this destination",
                fields: &[
                    ("overwrite", self.overwrite != OverwriteRule::default()),
                    ("verify", self.verify != Verification::default()),
                    ("preserve_time", self.preserve_time),
                    ("temporary_name", self.has_own_temporary_name()),
                    ("safe_temporary_files", self.safe_temporary_files),
                ],
            },
            UnusedFields {
                applies: self.mail.is_some(),
                condition: "with `mail`, because no file is stored for the recipients",
                hint: "remove it from this destination",
                fields: &[
                    ("path", !self.path.is_root()),
                    ("marker", self.marker.is_some()),
                    ("overwrite", self.overwrite != OverwriteRule::default()),
                    ("verify", self.verify != Verification::default()),
                    ("preserve_time", self.preserve_time),
                    ("temporary_name", self.has_own_temporary_name()),
                    ("safe_temporary_files", self.safe_temporary_files),
                ],
            },
            UnusedFields {
                applies: self.finds_partners(),
                condition: "with `partner_key` or `partner_group`, because the route of each partner decides that",
                hint: "remove it from this destination",
                fields: &[
                    ("path", !self.path.is_root()),
                    ("steps", !self.steps.is_empty()),
                    ("marker", self.marker.is_some()),
                    ("preserve_time", self.preserve_time),
                    ("temporary_name", self.has_own_temporary_name()),
                    ("safe_temporary_files", self.safe_temporary_files),
                ],
            },
        ])
    }

    pub(super) fn validate(&self, regex: Option<&Pattern>) -> Result<(), FieldError> {
        let kinds = [
            self.storage.is_some(),
            self.as2_partner.is_some(),
            self.partner_key.is_some(),
            self.partner_group.is_some(),
            self.mail.is_some(),
        ];
        if kinds.into_iter().filter(|is_set| *is_set).count() != 1 {
            let reason = "or else exactly one of `as2_partner`, `partner_key`, `partner_group` and `mail` is required";
            return Err(FieldError::new("storage", reason));
        } else if self.path.as_bytes().contains(&b'*') {
            let reason = Message::hinted(
                "must be one folder, so it cannot have `*`",
                "add a destination for each folder, or use `partner_key` or `partner_group`",
            );
            return Err(FieldError::new("path", reason));
        } else if self.as2_partner.is_some() && (self.marker.is_some() || !self.path.is_root()) {
            return Err(FieldError::new(
                "as2_partner",
                "names an AS2 partner, which cannot have a `path` or a `marker`",
            ));
        }

        if let Some(key) = &self.partner_key {
            key.validate(regex).map_err(|error| error.within("partner_key"))?;
        }

        if let Some(mail) = &self.mail {
            mail.validate(regex).map_err(|error| error.within("mail"))?;
        }

        self.refuse_unused_fields()?;
        validate_patterns("include", &self.include)?;
        validate_patterns("exclude", &self.exclude)?;

        if let Some(marker) = &self.marker {
            let template = NameTemplate::parse(marker, None).map_err(|error| FieldError::new("marker", error))?;
            if !is_recognizable(marker) || !template.needs_no_delivery() {
                let reason = "must name another file in the same folder, such as `{name}.done` or `READY-{date}`";
                return Err(FieldError::new("marker", reason));
            }
        } else if self.marker_content != MarkerContent::Empty {
            return Err(FieldError::new(
                "marker_content",
                "requires `marker`, such as `{name}.sha256`",
            ));
        }

        if let Some(name) = &self.name {
            NameTemplate::parse(name, regex).map_err(|error| FieldError::new("name", error))?;
        }

        let is_invalid = |name: String| name == self.temporary_name || name.contains(['/', '\\', '{', '}']);
        if self.temporary_name_for("0").is_some_and(is_invalid) {
            let reason = "must be `none`, or a file name with `{id}` and no other placeholder, such as `{id}.part`";
            return Err(FieldError::new("temporary_name", reason));
        }

        Ok(())
    }
}

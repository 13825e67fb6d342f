//! The `partner` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::archive::LegalHold;
use crate::catalog::folders::{FolderUse, Role, check_not_reserved};
use crate::catalog::limits::{MAX_PARTNER_FOLDERS, MAX_TEXT_BYTES};
use crate::catalog::{
    Account, AdminRole, AllowList, As2Settings, FieldError, KindMetadata, Pause, Quota, Ref, Resource, StorageFolder,
    StoragePath, Tenant,
};
use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::routing::MAX_IDENTIFIER_CHARS;
use crate::units::{ByteSize, TimeSpan};

/// A company with which files are exchanged. The accounts, servers, keys and transfers that exist for it belong to it.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Partner {
    /// The tenant that it belongs to.
    pub tenant: Option<Ref<Tenant>>,
    /// The name of the company, such as Acme Corp.
    #[schemars(length(max = 200))]
    pub company: String,
    /// Its customer numbers and EDI addresses, such as 10042 or ZZ:ACME. A transfer can deliver a file to the partner that it names.
    #[schemars(length(max = 1000), inner(length(min = 1, max = MAX_IDENTIFIER_CHARS)), extend("x-since" = 2))]
    pub identifiers: Vec<String>,
    /// The groups of partners that it is in, such as dealers. A transfer can deliver a file to every partner of a group.
    #[schemars(length(max = 100), extend("x-since" = 2, "uniqueItems" = true))]
    pub partner_groups: Vec<Name>,
    /// The folder, within its own, that gets the files which name it or its group. Needed only if it has several routes from us.
    /// Changing it needs the same role as changing a transfer.
    #[schemars(extend("x-since" = 2, "x-flag" = false))]
    pub outgoing_folder: Option<StorageFolder>,
    /// The people at the partner.
    #[schemars(length(max = 20))]
    pub contacts: Vec<Contact>,
    /// Notes for administrators. The partner never sees them.
    #[schemars(length(max = MAX_TEXT_BYTES), extend("x-multiline" = true))]
    pub notes: String,
    /// A disabled partner cannot log in or use AS2, and the files from and to it wait without being late.
    #[default(true)]
    #[schemars(extend("x-filter" = true))]
    pub enabled: bool,
    /// No transfer delivers to a paused partner or connects to its server. It can still log in and send files.
    pub paused: bool,
    /// It is paused until this time. Leave `paused` off, which has no end.
    pub paused_until: Option<UnixMillis>,
    /// The folders that it owns. Their files count towards its quota, and go with it when it is deleted.
    #[schemars(length(max = MAX_PARTNER_FOLDERS), extend("x-flag" = false, "x-label" = "Own folders"))]
    pub folders: Vec<StorageFolder>,
    /// The accounts of ours that collect its files and upload those for it. Each has one of `folders` directly in its home.
    #[schemars(length(max = MAX_PARTNER_FOLDERS), extend("uniqueItems" = true))]
    pub our_accounts: Vec<Ref<Account>>,
    /// No program of ours reads its folders directly, so its uploads need a transfer or an account of ours. An import sets this.
    #[schemars(extend("x-since" = 2))]
    pub needs_route: bool,
    /// Maximum total size of the files in its folders.
    #[schemars(extend("x-label" = "Quota (size)"))]
    pub quota_size: Option<ByteSize>,
    /// Maximum number of files in its folders.
    #[schemars(extend("x-label" = "Quota (files)"))]
    pub quota_files: Option<u64>,
    /// How long the archive keeps its files. By default, the setting of the cluster applies.
    #[schemars(extend("x-min" = "1d", "x-max" = "36500d", "x-since" = 2, "x-label" = "Keep files in the archive for"))]
    pub archive_period: Option<TimeSpan>,
    /// The periods whose files are not erased, expired or evicted. Only an owner can change them.
    #[schemars(length(max = 20), extend("x-flag" = false, "x-since" = 2))]
    pub legal_holds: Vec<LegalHold>,
    /// The partners that may get its files, and whose files it may get. One of the two must name the other.
    #[default(AllowList::Only(Vec::new()))]
    #[schemars(length(max = 1000), extend("uniqueItems" = true))]
    pub shares_files_with: AllowList<Ref<Partner>>,
    /// The settings for exchanging files over AS2. Changing them needs the same role as changing a transfer.
    #[schemars(title = "AS2", extend("x-label" = "AS2", "x-flag-group" = true))]
    pub as2: Option<As2Settings>,
}

/// A person or team at a partner.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["email"]))]
pub struct Contact {
    /// The e-mail address.
    #[schemars(length(max = 254), extend("format" = "email", "x-label" = "E-mail address", "x-hint" = ""))]
    pub email: String,
    /// The name of the person or team.
    #[schemars(length(max = 200), extend("x-hint" = ""))]
    pub name: String,
    /// What to contact them about.
    #[schemars(extend("x-hint" = ""))]
    pub purpose: ContactPurpose,
    /// Send them mail about the partner's failed and late files and its expiring credentials.
    pub notify: bool,
}

/// What a contact is responsible for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ContactPurpose {
    /// Connections and file formats.
    #[default]
    Technical,
    /// The contents of the files.
    Business,
    /// Keys, certificates and incidents.
    Security,
}

impl Resource for Partner {
    const METADATA: KindMetadata = KindMetadata {
        allows_tenant: true,
        write_role: AdminRole::Operator,
        columns: &[
            ("NAME", "name"),
            ("COMPANY", "spec.company"),
            ("CONNECTION", "status.connections"),
            ("HEALTH", "status.health"),
            ("LAST FILE", "status.last_file"),
            ("PROBLEM", "status.problem"),
        ],
        example: "\
Creates the partner with its account, server, keys, transfers and folders, and prints the sheet to send to it.

Examples:
  argosy partner create acme --key-file acme.pub --direction in --our-account erp --expect-by '0 6 * * MON-FRI'
  argosy partner create bank --server-url sftp://us@sftp.bank.example --direction out --push-to /in --pgp-key-file bank.asc --schedule '0 2 * * *'
  argosy partner create globex --via as2 --as2-local-name US --as2-partner-name GLOBEX --as2-url https://globex.example/as2 --as2-partner-certificate-file globex.cer
  argosy partner create acme --route reports --login invitation --direction out",
        ..KindMetadata::new(
            "partner",
            "partners",
            "Onboard, check and remove the companies that you exchange files with",
        )
    };

    fn folders(&self) -> Vec<FolderUse> {
        Vec::from_iter(self.locations().map(|folder| FolderUse::new(Role::Owner, folder)))
    }

    fn is_suspended(&self) -> bool {
        !self.enabled
    }

    fn pause_setting(&self) -> Option<Pause> {
        Pause::from_fields(self.paused, self.paused_until)
    }

    fn keep_credentials(&mut self, current: Option<&Self>) -> Vec<&'static str> {
        let Some(current) = current else {
            return Vec::new();
        };
        self.enabled = current.enabled;
        vec!["enabled"]
    }

    fn tenant(&self) -> Option<&Name> {
        self.tenant.as_deref()
    }

    fn validate(&mut self) -> Result<(), FieldError> {
        if let Some(as2) = &self.as2 {
            as2.validate(self.tenant.as_deref())
                .map_err(|error| error.within("as2"))?;
        }

        for (index, hold) in self.legal_holds.iter().enumerate() {
            if hold.reason.trim().is_empty() {
                return Err(FieldError::new(format!("legal_holds[{index}].reason"), "is required"));
            }
            if hold.until.is_some() && hold.since >= hold.until {
                return Err(FieldError::new(
                    format!("legal_holds[{index}].until"),
                    "must be after `since`",
                ));
            }
        }

        for (index, identifier) in self.identifiers.iter().enumerate() {
            if identifier.trim().is_empty()
                || identifier.contains(|it: char| it.is_control() || matches!(it, ',' | ';'))
            {
                let reason = "must be one identifier, without a comma or a semicolon";
                return Err(FieldError::new(format!("identifiers[{index}]"), reason));
            }
        }

        if let Some(outgoing) = self.outgoing_folder.as_ref().map(StorageFolder::location) {
            check_not_reserved("outgoing_folder.path", &outgoing.path)?;
            if !self.locations().any(|folder| outgoing.is_within(&folder)) {
                return Err(FieldError::new(
                    "outgoing_folder",
                    "must be within one of the partner's `folders`",
                ));
            }
        }

        StorageFolder::validate_all(&self.folders)?;
        for (index, folder) in self.locations().enumerate() {
            let field = format!("folders[{index}].path");
            check_not_reserved(&field, &folder.path)?;

            if folder.path.is_root() {
                return Err(FieldError::new(field, "must not be an entire storage"));
            }
            if self.locations().filter(|other| folder.is_within(other)).count() > 1 {
                return Err(FieldError::new(field, "is within another of the partner's folders"));
            }
        }
        Ok(())
    }
}

impl Partner {
    /// Iterates over the folders that it owns.
    pub fn locations(&self) -> impl Iterator<Item = StoragePath> {
        self.folders.iter().map(StorageFolder::location)
    }

    /// Returns the limits on all of its folders together.
    pub fn quota(&self) -> Quota {
        Quota {
            size: self.quota_size,
            files: self.quota_files,
        }
    }

    /// Returns whether `new` is disabled, and otherwise the same.
    pub fn is_only_disabled_in(&self, new: &Self) -> bool {
        *new == Self {
            enabled: false,
            ..self.clone()
        }
    }
}

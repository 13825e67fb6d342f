//! The `partner` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::limits::MAX_TEXT_BYTES;
use crate::catalog::{AdminRole, As2Settings, FieldError, KindMetadata, Ref, Resource, Tenant};
use crate::ids::Name;

/// A company with which files are exchanged. The accounts, servers, keys and transfers that exist for it belong to it.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Partner {
    /// The tenant that it belongs to.
    pub tenant: Option<Ref<Tenant>>,
    /// The name of the company, such as Acme Corp.
    #[schemars(length(max = 200))]
    pub company: String,
    /// The people at the partner.
    #[schemars(length(max = 20))]
    pub contacts: Vec<Contact>,
    /// Notes for administrators. The partner never sees them.
    #[schemars(length(max = MAX_TEXT_BYTES), extend("x-multiline" = true))]
    pub notes: String,
    /// A disabled partner cannot log in or use AS2, its transfers wait, and none of its files is late.
    #[default(true)]
    #[schemars(extend("x-filter" = true))]
    pub enabled: bool,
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
            ("HEALTH", "status.health"),
            ("PROBLEM", "status.problem"),
        ],
        example: "\
Creates the partner with its account, server, keys, transfers and folders, and prints the sheet to send to it.

Examples:
  argosy partner create acme --key-file acme.pub --direction in --expect-by '0 6 * * MON-FRI'
  argosy partner create bank --server-url sftp://us@sftp.bank.example --direction out --push-to /in --pgp-key-file bank.asc --schedule '0 2 * * *'
  argosy partner create globex --via as2 --as2-local-name US --as2-partner-name GLOBEX --as2-url https://globex.example/as2 --as2-partner-certificate-file globex.cer
  argosy partner create acme --route reports --login invitation --direction out",
        ..KindMetadata::new(
            "partner",
            "partners",
            "Onboard, check and remove the companies that you exchange files with",
        )
    };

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
        Ok(())
    }
}

impl Partner {
    /// Returns whether `new` is disabled, and otherwise the same.
    pub fn is_only_disabled_in(&self, new: &Self) -> bool {
        *new == Self {
            enabled: false,
            ..self.clone()
        }
    }
}

//! The `ban` resource.

use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::limits::{MAX_AUTOMATIC_BANS, MAX_TEXT_BYTES};
use crate::catalog::{AdminRole, FieldError, KindMetadata, Network, ObjectMap, Resource};
use crate::clock::UnixMillis;
use crate::ids::Name;

/// Blocks a network or an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "BanFields", into = "BanFields")]
pub struct Ban {
    /// The banned network or account.
    pub target: BanTarget,
    /// Free-form reason.
    pub reason: String,
    /// When the ban expires; `None` if it lasts until it is deleted.
    pub until: Option<UnixMillis>,
    /// Whether the cluster created it because of failed logins.
    pub automatic: bool,
    /// Whether administrators are exempt.
    pub services_only: bool,
    /// Whether it applies only to the clients of gateways.
    pub gateways_only: bool,
}

/// The network or account that a ban applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BanTarget {
    /// Every address of a network.
    Network(IpNet),
    /// An account, which need not exist.
    Account(Name),
}

/// Blocks a network or an account.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-exclusive" = ["network", "account"], "x-exclusive-required" = true))]
struct BanFields {
    /// The network or address to ban.
    #[serde(skip_serializing_if = "Option::is_none")]
    network: Option<Network>,
    /// The account to ban.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-filter" = true))]
    account: Option<Name>,
    /// Free-form reason.
    #[schemars(length(max = MAX_TEXT_BYTES))]
    reason: String,
    /// When the ban expires. If unset, the ban lasts until it is deleted.
    until: Option<UnixMillis>,
    /// Do not block the admin API and the console. Always set if an operator bans a network.
    services_only: bool,
    /// Whether the cluster created the ban because of failed logins.
    #[schemars(extend("readOnly" = true, "x-filter" = true))]
    automatic: bool,
    /// Block only the clients of gateways. Set for failed logins that came through one.
    gateways_only: bool,
}

impl TryFrom<BanFields> for Ban {
    type Error = FieldError;

    fn try_from(fields: BanFields) -> Result<Self, FieldError> {
        let network = fields.network.map(|network| BanTarget::Network(network.0));
        let target = network.xor(fields.account.map(BanTarget::Account));
        Ok(Self {
            target: target.ok_or_else(|| FieldError::new("network", "or `account` is required"))?,
            reason: fields.reason,
            until: fields.until,
            automatic: fields.automatic,
            services_only: fields.services_only,
            gateways_only: fields.gateways_only,
        })
    }
}

impl From<Ban> for BanFields {
    fn from(ban: Ban) -> Self {
        let (network, account) = match ban.target {
            BanTarget::Network(network) => (Some(Network(network)), None),
            BanTarget::Account(account) => (None, Some(account)),
        };
        Self {
            network,
            account,
            reason: ban.reason,
            until: ban.until,
            automatic: ban.automatic,
            services_only: ban.services_only,
            gateways_only: ban.gateways_only,
        }
    }
}

impl Resource for Ban {
    const METADATA: KindMetadata = KindMetadata {
        write_role: AdminRole::Operator,
        is_credential: true,
        columns: &[
            ("NAME", "name"),
            ("NETWORK", "spec.network"),
            ("ACCOUNT", "spec.account"),
            ("UNTIL", "spec.until"),
            ("AUTOMATIC", "spec.automatic"),
            ("REASON", "spec.reason"),
        ],
        example: "\
Examples:
  argosy ban create scanner --network 192.0.2.7 --until 1d --reason 'port scans'
  argosy ban create left-the-firm --account bob",
        ..KindMetadata::new("ban", "bans", "Manage banned addresses and accounts")
    };
}

impl Ban {
    /// Returns whether the ban keeps administrators out, owners included.
    pub fn blocks_administrators(&self) -> bool {
        matches!(self.target, BanTarget::Network(_)) && !self.services_only
    }

    /// Returns the automatic bans to evict because there are too many: those that expire first, except the ones that
    /// `revision` created. Of the bans for gateways and the others, the more numerous go first, so that neither can
    /// displace the other.
    pub fn excess(bans: &ObjectMap<Self>, revision: u64) -> Vec<Name> {
        if bans.len() <= MAX_AUTOMATIC_BANS {
            return Vec::new();
        }
        let expiry = |ban: &Self| ban.until.map_or(i64::MAX, |until| until.0);
        let for_gateways = bans
            .values()
            .filter(|ban| ban.spec.automatic && ban.spec.gateways_only)
            .count();
        let is_in_minority = |ban: &Self| ban.gateways_only != (for_gateways > MAX_AUTOMATIC_BANS / 2);
        let automatic = bans.values().filter(|ban| ban.spec.automatic);
        let mut automatic: Vec<_> = automatic
            .map(|ban| (is_in_minority(&ban.spec), expiry(&ban.spec), ban.revision, &ban.name))
            .collect();
        let excess = automatic.len().saturating_sub(MAX_AUTOMATIC_BANS);
        automatic.sort_unstable();
        let older = automatic.into_iter().filter(|(_, _, created, _)| *created < revision);
        older.take(excess).map(|(.., name)| name.clone()).collect()
    }
}

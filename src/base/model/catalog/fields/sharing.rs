//! Which share links an account may create.

use std::sync::LazyLock;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::StaticDefault;
use crate::units::TimeSpan;

/// Settings for share links. A field that an account does not set comes from the first of its groups that does.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Sharing {
    /// The kinds of links that may be given to people without an account. If unset everywhere, none.
    #[schemars(extend("x-label" = "Allowed links"))]
    pub allow: Option<AllowedShares>,
    /// Maximum lifetime of a link, which also shortens existing ones. If unset everywhere, 30 days.
    #[schemars(extend("x-min" = "1m", "x-max" = "3650d"))]
    pub max_lifetime: Option<TimeSpan>,
}

impl StaticDefault for Sharing {
    fn static_default() -> &'static Self {
        static UNSET: LazyLock<Sharing> = LazyLock::new(Sharing::default);
        &UNSET
    }
}

/// The kinds of share links that an account may create.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AllowedShares {
    /// No links.
    None,
    /// Links to download a file or folder.
    Downloads,
    /// Requests to upload files into a folder.
    Uploads,
    /// Both kinds.
    All,
}

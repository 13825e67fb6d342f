//! What an account keeps up by itself: tokens for its programs; and which of its credentials it may not change.
//!
//! Whether a token lets in is left to `auth`, what may be done with it to `access`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Operation, Operations};
use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::path::VirtualPath;

/// A secret that an account has made for one of its programs. It is made and deleted, never changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccountToken {
    /// Names it among those of its account.
    pub name: Name,
    /// SHA-256 of the secret, which has 256 random bits.
    #[serde(with = "hex")]
    pub secret_hash: [u8; 32],
    /// What may be done with it, as far as the account may do it.
    pub scope: TokenScope,
    /// When it was made.
    pub created_at: UnixMillis,
    /// From then on it lets nobody in; `None`: without end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<UnixMillis>,
}

/// What may be done with a token, and where.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokenScope {
    /// What.
    pub rights: TokenRights,
    /// At this path and at all below it.
    pub folder: VirtualPath,
}

/// What may be done with a token.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TokenRights {
    /// Files are read and folders listed.
    Read,
    /// New files and folders are made; nothing is read, replaced or removed.
    Upload,
    /// All that the account may do.
    #[default]
    All,
}

impl TokenRights {
    /// All, the narrowest first.
    pub const ALL: [Self; 3] = [Self::Read, Self::Upload, Self::All];

    /// Returns the name used in the API and on pages.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Upload => "upload",
            Self::All => "all",
        }
    }

    /// The operations.
    pub fn operations(self) -> Operations {
        match self {
            Self::Read => Operations::NONE.with(Operation::Read).with(Operation::List),
            Self::Upload => Operations::NONE.with(Operation::Write).with(Operation::MakeFolder),
            Self::All => Operations::ALL,
        }
    }
}

impl TokenScope {
    /// Whether it lets `operation` be done at `path`.
    pub fn holds(&self, operation: Operation, path: &VirtualPath) -> bool {
        self.rights.operations().contains(operation) && path.is_within(&self.folder)
    }

    /// Whether `path` lies in it, or on the way to it.
    pub fn meets(&self, path: &VirtualPath) -> bool {
        path.is_within(&self.folder) || self.folder.is_within(path)
    }
}

/// What an account can change of what lets it in, unless it is forbidden.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum OwnCredential {
    /// Its password. One that must be changed can be, all the same.
    Password,
    /// Its SSH keys.
    Keys,
    /// Its tokens.
    Tokens,
}

impl OwnCredential {
    /// All.
    pub const ALL: [Self; 3] = [Self::Password, Self::Keys, Self::Tokens];

    /// Returns the name used in the API and in messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Password => "password",
            Self::Keys => "keys",
            Self::Tokens => "tokens",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_holds_for_its_operations_at_its_folder_and_below() {
        let path = |text: &str| VirtualPath::parse(text.as_bytes()).unwrap();
        let scope = |rights| TokenScope {
            rights,
            folder: path("/in"),
        };
        for (rights, operation, at, holds) in [
            (TokenRights::Read, Operation::Read, "/in/a", true),
            (TokenRights::Read, Operation::List, "/in", true),
            (TokenRights::Read, Operation::Write, "/in/a", false),
            (TokenRights::Read, Operation::Read, "/inside", false),
            (TokenRights::Read, Operation::List, "/", false),
            (TokenRights::Upload, Operation::Write, "/in/a/b", true),
            (TokenRights::Upload, Operation::Overwrite, "/in/a", false),
            (TokenRights::Upload, Operation::Read, "/in/a", false),
            (TokenRights::All, Operation::Delete, "/in/a", true),
            (TokenRights::All, Operation::Delete, "/out", false),
        ] {
            assert_eq!(scope(rights).holds(operation, &path(at)), holds, "{rights:?} {at}");
        }
        for (at, meets) in [("/", true), ("/in", true), ("/in/a", true), ("/out", false)] {
            assert_eq!(scope(TokenRights::All).meets(&path(at)), meets, "{at}");
        }
    }
}

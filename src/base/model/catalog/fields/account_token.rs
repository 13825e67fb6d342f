//! Self-service credentials: the tokens that an account creates for its programs, and the credential types that an
//! administrator can lock.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Operation, Operations};
use crate::catalog::TotpId;
use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::path::VirtualPath;

/// A secret that an account has created for one of its programs. A token is immutable; it can only be deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccountToken {
    /// The token's name, unique within its account.
    pub name: Name,
    /// SHA-256 of the secret, which has 256 random bits.
    #[serde(with = "hex")]
    pub secret_hash: [u8; 32],
    /// Limits of the token. They apply in addition to the account's own permissions.
    pub scope: TokenScope,
    /// Creation time.
    pub created_at: UnixMillis,
    /// The token is rejected from this time on. `None` if it never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<UnixMillis>,
    /// The second factor with which the session that created the token had authenticated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub totp: Option<TotpId>,
}

/// The operations and paths that a token is limited to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokenScope {
    /// The permitted operations.
    pub access: TokenAccess,
    /// The token is limited to this folder and everything below it.
    pub folder: VirtualPath,
}

/// The access level of a token.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TokenAccess {
    /// Read files and list folders.
    Read,
    /// Create new files and folders, but not read, replace or delete anything.
    Upload,
    /// Everything that the account is permitted to do.
    #[default]
    All,
}

impl TokenAccess {
    /// All access levels, most restrictive first.
    pub const ALL: [Self; 3] = [Self::Read, Self::Upload, Self::All];

    /// Returns the name used in the API and on pages.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Upload => "upload",
            Self::All => "all",
        }
    }

    /// Returns the operations that this access level permits.
    pub fn operations(self) -> Operations {
        match self {
            Self::Read => Operations::NONE.with(Operation::Read).with(Operation::List),
            Self::Upload => Operations::NONE.with(Operation::Write).with(Operation::MakeFolder),
            Self::All => Operations::ALL,
        }
    }
}

impl TokenScope {
    /// Returns whether the scope permits `operation` on `path`.
    pub fn allows(&self, operation: Operation, path: &VirtualPath) -> bool {
        self.access.operations().contains(operation) && path.is_within(&self.folder)
    }

    /// Returns whether `path` is within the scope's folder or is one of its ancestors.
    pub fn overlaps(&self, path: &VirtualPath) -> bool {
        path.is_within(&self.folder) || self.folder.is_within(path)
    }
}

/// A type of credential that an account can change itself, unless it is locked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CredentialKind {
    /// The password. If a password change is required, it is allowed even when the password is locked.
    Password,
    /// SSH public keys.
    Keys,
    /// Account tokens.
    Tokens,
}

impl CredentialKind {
    /// All credential types.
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
    fn scope_limits_operations_and_paths() {
        let path = |text: &str| VirtualPath::parse(text.as_bytes()).unwrap();
        let scope = |access| TokenScope {
            access,
            folder: path("/in"),
        };
        for (access, operation, target, allowed) in [
            (TokenAccess::Read, Operation::Read, "/in/a", true),
            (TokenAccess::Read, Operation::List, "/in", true),
            (TokenAccess::Read, Operation::Write, "/in/a", false),
            (TokenAccess::Read, Operation::Read, "/inside", false),
            (TokenAccess::Read, Operation::List, "/", false),
            (TokenAccess::Upload, Operation::Write, "/in/a/b", true),
            (TokenAccess::Upload, Operation::Overwrite, "/in/a", false),
            (TokenAccess::Upload, Operation::Read, "/in/a", false),
            (TokenAccess::All, Operation::Delete, "/in/a", true),
            (TokenAccess::All, Operation::Delete, "/out", false),
        ] {
            assert_eq!(
                scope(access).allows(operation, &path(target)),
                allowed,
                "{access:?} {target}"
            );
        }
        for (target, overlaps) in [("/", true), ("/in", true), ("/in/a", true), ("/out", false)] {
            assert_eq!(scope(TokenAccess::All).overlaps(&path(target)), overlaps, "{target}");
        }
    }
}

//! Request fields that carry credentials, shared by the extensions of several kinds.

use argosy_api::kinds::{Plaintext, Update};
use argosy_api::{Problem, ProblemCode};
use argosy_auth::password::digest;
use argosy_auth::password_formats::{imported_algorithm, matches};
use argosy_model::catalog::{PasswordHash, Spec};
use argosy_util::error::Message;
use zeroize::Zeroizing;

use super::{Export, Request};
use crate::limits;

/// The password change that a request specifies.
pub(super) enum Password {
    Keep,
    /// Null, or an imported hash.
    Replace(Option<PasswordHash>),
    New(Zeroizing<String>),
}

impl Request<'_> {
    /// Fails unless the caller is an owner. `description` names the credential that `field` imports.
    pub(super) fn require_owner(&self, field: &str, description: &str) -> Result<(), Problem> {
        if self.context.owner {
            return Ok(());
        }
        let detail = format!(
            "`{}.{field}` imports {description}, which only an owner may do",
            self.path
        );
        Err(Problem::new(ProblemCode::Forbidden, detail))
    }

    /// Interprets the fields `password` and `password_hash`.
    pub(super) fn password(&self, password: Update<Plaintext>, hash: Option<Plaintext>) -> Result<Password, Problem> {
        if let Some(Plaintext(hash)) = hash {
            self.require_owner("password_hash", "a password hash")?;
            if matches!(password, Update::Set(_)) {
                return Err(self.invalid(
                    "password_hash",
                    Message::hinted("conflicts with `password`", "give one of the two"),
                ));
            }
            let hash = argosy_auth::import_hash(&hash).map_err(|error| self.invalid("password_hash", error))?;
            return Ok(Password::Replace(Some(hash)));
        }

        let max_bytes = limits::MAX_PASSWORD_BYTES;
        match password {
            Update::Keep => Ok(Password::Keep),
            Update::Clear => Ok(Password::Replace(None)),
            Update::Set(Plaintext(text)) if !(1..=max_bytes).contains(&text.len()) => {
                Err(self.invalid("password", format!("must be from 1 to {max_bytes} bytes long")))
            }
            Update::Set(Plaintext(text)) if text.contains(['\0', '\n', '\r']) => {
                Err(self.invalid("password", "contains a line break or a NUL, which no client could send"))
            }
            Update::Set(Plaintext(text)) => match self.revoked_hash(&text)? {
                Some(hash) => Ok(Password::Replace(Some(hash))),
                None => Ok(Password::New(text)),
            },
        }
    }

    /// Returns the revoked hash of a password in a file, so that the catalog recognizes it. A new one has another salt.
    ///
    /// Only the passwords of owners' files are compared, because the outcome would confirm a guess.
    fn revoked_hash(&self, password: &str) -> Result<Option<PasswordHash>, Problem> {
        let view = self.context.view;
        let records = view.operational.revocations.of(self.key);
        if !self.context.is_replay || !self.context.owner || records.is_empty() {
            return Ok(None);
        }

        let is_match = |hash: &PasswordHash| matches(password.as_bytes(), &hash.0);
        let current = view.object(self.key).map(|object| object.spec);
        if current.as_ref().and_then(Spec::password_hash).is_some_and(is_match) {
            return Ok(None);
        }

        let mut hashes = records.iter().rev().filter_map(|record| record.password.as_ref());
        let Some(hash) = hashes.find(|&hash| is_match(hash)) else {
            return Ok(None);
        };
        self.context.count_expensive()?;
        Ok(Some(hash.clone()))
    }

    /// Returns the hash to store, given the `current` one.
    pub(super) fn password_hash(
        &mut self,
        password: Password,
        current: Option<&PasswordHash>,
    ) -> Result<Option<PasswordHash>, Problem> {
        match password {
            Password::Keep => {
                self.uses_current = true;
                Ok(current.cloned())
            }
            // The same import is applied again, possibly after a login has replaced the hash.
            Password::Replace(Some(hash))
                if imported_algorithm(&hash.0).is_some()
                    && current.is_some_and(|current| digest(&current.0) == digest(&hash.0)) =>
            {
                self.password_hash(Password::Keep, current)
            }
            Password::Replace(hash) => Ok(hash),
            Password::New(text) => {
                self.context.count_expensive()?;
                argosy_auth::hash_password(&text).map(Some).map_err(Problem::internal)
            }
        }
    }
}

impl Export {
    /// Adds the password hash, or records that it is omitted.
    pub(super) fn password(&mut self, hash: Option<&PasswordHash>) {
        match (hash, self.with_credentials) {
            (Some(hash), true) => self.set("password_hash", hash),
            (Some(_), false) => self.omitted.push("password".to_owned()),
            // Explicit, or a password on the target cluster would be kept.
            (None, true) => self.set("password", ()),
            (None, false) => {}
        }
    }
}

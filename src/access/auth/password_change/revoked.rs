//! Says what has ended with a password. The pages and the mail use the same sentences.

use argosy_model::catalog::{Account, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_util::text::{enumerate, plural};

/// The ways into an account other than its password.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OtherAccess {
    /// The number of SSH keys.
    pub keys: usize,
    /// The number of tokens.
    pub tokens: usize,
    /// The number of unexpired share links.
    pub links: usize,
}

impl OtherAccess {
    /// Counts those of the account `name`.
    pub fn of(view: &View, name: &Name, now: UnixMillis) -> Self {
        let links = view.operational.shares.of_account(&name.clone().into());
        let links = links.filter(|link| now < link.expires_at).count();
        view.accounts
            .get(name)
            .map_or_else(Self::default, |account| Self::new(&account.spec, links))
    }

    pub(crate) fn new(account: &Account, links: usize) -> Self {
        Self {
            keys: account.keys.len(),
            tokens: account.tokens.len(),
            links,
        }
    }

    /// Returns those that `remaining` lacks.
    pub fn without(self, remaining: Self) -> Self {
        Self {
            keys: self.keys.saturating_sub(remaining.keys),
            tokens: self.tokens.saturating_sub(remaining.tokens),
            links: self.links.saturating_sub(remaining.links),
        }
    }

    fn list(self) -> Option<String> {
        let counts = [
            (self.keys, "SSH key"),
            (self.tokens, "token"),
            (self.links, "share link"),
        ];
        let present = counts.into_iter().filter(|(count, _)| *count > 0);
        let words = Vec::from_iter(present.map(|(count, noun)| plural(count as u64, noun)));
        (!words.is_empty()).then(|| enumerate(words.iter().map(String::as_str)))
    }
}

/// Describes the effects of a new password, in whole sentences.
pub fn describe_effects(revoked: OtherAccess, remaining: OtherAccess) -> String {
    let mut text = "The sessions that used the old password were signed out.".to_owned();
    if let Some(list) = revoked.list() {
        text += &format!(" Revoked: {list}.");
    }
    if let Some(list) = remaining.list() {
        text += &format!(" Still valid: {list}.");
    }
    text
}

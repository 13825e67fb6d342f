//! MAY: the one decision that every protocol asks for. Pure; silence means deny; deny beats allow.
//!
//! Who somebody is, is left to `auth`; where a path leads, to `vfs`.
//!
//! # Precedence
//!
//! Grants stand in three tiers. The first tier in which a grant speaks of the operation at the path decides; within a
//! tier one denial beats every allowance; where all tiers are silent the answer is no.
//!
//! 1. **The account's own**: the grants of the mount, if it is the account's, the account's `grants`, and those of its
//!    roles with the roles that they include.
//! 2. **Its groups'**, directly and through other groups, all alike: the grants of their mounts, their `grants`, and
//!    those of their roles.
//! 3. **The home's default**: an account's home that has no list of grants allows everything.
//!
//! So what is said to the account itself wins over what is said to its groups, for better or worse; of two groups the
//! stricter denial wins, and without one a member of both has what either gives.
//!
//! # Tokens
//!
//! Who comes by a token that the account made for a program may do what the account may, within the token's own scope.
//!
//! # Mounts
//!
//! Of the mounts that hold a path the one with the longest `at` counts; at the same `at` the account's own, then its
//! groups' in the order in which the account names them, then the groups of those, breadth first. A mount's grants
//! reach no further than the mount. Where several groups mount the same folder at the same place it is one mount,
//! and the grants of all of them count in tier 2; one that puts another folder there is hidden, with its grants.
//!
//! # Case
//!
//! On a storage that ignores case names are held against grants and scopes without regard to it.

mod file_filters;
pub mod limits;
mod move_check;
mod path_match;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::catalog::{Account, Grant, GrantScope, Group, Mount, Object, Operation, Role, TokenScope, View, inherit};
use crate::clock::UnixMillis;
use crate::credential::Credential;
use crate::ids::Name;
use crate::path::VirtualPath;
pub use file_filters::FileFilterError;
pub use move_check::may_move_folder;
use path_match::Asked;

/// Stands for whatever is in a folder, where that is asked for without looking.
const UNNAMED: &[u8] = b"a name that no grant names";

/// Whether an operation may be done at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// It may.
    Allow,
    /// It may not, though the path lies in a mount.
    Deny,
    /// The account might, but the token that is used does not reach so far.
    BeyondToken,
    /// No mount holds the path. Folders that only lead to mounts can be listed, nothing else.
    NoMount,
}

/// The decision for one operation of `account` on one path. Who asks more than once takes [`Access::of`].
pub fn decide(view: &Arc<View>, account: &Arc<Object<Account>>, operation: Operation, path: &VirtualPath) -> Decision {
    Access::of(view.clone(), account.clone()).decide(operation, path)
}

/// What an account has in one view: its own and all that it inherits. Cheap to make for who is in few groups, and
/// bounded: who would inherit from more than [`INHERITED_MAX`](crate::catalog::limits::INHERITED_MAX) may do nothing,
/// since a denial could be among what was left out.
#[derive(Debug, Clone)]
pub struct Access {
    view: Arc<View>,
    account: Arc<Object<Account>>,
    groups: Vec<Arc<Object<Group>>>,
    roles: Vec<Arc<Object<Role>>>,
    group_roles: Vec<Arc<Object<Role>>>,
    whole: bool,
    /// What the token that is used may be used for; `None`: no token is.
    scope: Option<TokenScope>,
    expires_at: Option<UnixMillis>,
    found_ignoring: Option<Arc<FoundIgnoring>>,
}

/// Storages that were found to ignore case though their settings do not say so, with the roots that they had.
pub type FoundIgnoring = BTreeMap<Name, String>;

/// A mount as an account has it.
#[derive(Clone, Copy)]
struct Seat<'a> {
    mount: &'a Mount,
    whose: Whose,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Whose {
    Home,
    Own,
    Group,
}

impl Access {
    /// What `account`, an account of `view`, has in it.
    pub fn of(view: Arc<View>, account: Arc<Object<Account>>) -> Self {
        let groups = inherit::groups(&view, &account.spec);
        let roles = inherit::roles(&view, account.spec.roles.iter());
        let named = groups.iter().flatten().flat_map(|group| &group.spec.roles);
        let group_roles = inherit::roles(&view, named);
        let whole = groups.is_ok() && roles.is_ok() && group_roles.is_ok();
        let groups = groups.unwrap_or_default().into_iter().cloned().collect();
        let roles = roles.unwrap_or_default().into_iter().cloned().collect();
        let group_roles = group_roles.unwrap_or_default().into_iter().cloned().collect();
        Self {
            expires_at: account.spec.expires_at,
            view,
            account,
            groups,
            roles,
            group_roles,
            whole,
            scope: None,
            found_ignoring: None,
        }
    }

    /// The same where these storages ignore case, whatever their settings say.
    #[must_use]
    pub fn knowing(mut self, found: Option<Arc<FoundIgnoring>>) -> Self {
        self.found_ignoring = found;
        self
    }

    /// Restricts access to a scope, as a token would.
    #[cfg(any(test, feature = "testing"))]
    pub fn set_scope(&mut self, scope: TokenScope) {
        self.scope = Some(scope);
    }

    /// The same for who came in by `credential`: a token never does more than its account, and no more than it was made
    /// for. With one that is gone nothing may be done.
    #[must_use]
    pub fn by(mut self, credential: &Credential) -> Self {
        let Some(secret_hash) = credential.token() else {
            return self;
        };
        let mut tokens = self.account.spec.tokens.iter();
        match tokens.find(|token| token.secret_hash == *secret_hash) {
            Some(token) => {
                let ends = [self.expires_at, token.expires_at];
                self.expires_at = ends.into_iter().flatten().min();
                self.scope = Some(token.scope.clone());
            }
            None => {
                self.whole = false;
                self.expires_at = Some(UnixMillis(i64::MIN));
            }
        }
        self
    }

    /// From when on nothing may be done any more; `None`: there is no end.
    pub fn expires_at(&self) -> Option<UnixMillis> {
        self.expires_at
    }

    /// Whether `path` lies where something may be done, or on the way there, as far as a token decides it.
    pub fn reaches(&self, path: &VirtualPath) -> bool {
        self.scope.as_ref().is_none_or(|scope| {
            let (_, asked) = self.locate(path);
            scope.meets(&asked.as_in(&scope.folder))
        })
    }

    /// The view.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// The account.
    pub fn account(&self) -> &Account {
        &self.account.spec
    }

    /// All mounts, those that hide others at the same place first.
    pub fn mounts(&self) -> impl Iterator<Item = &Mount> {
        self.seats().map(|seat| seat.mount)
    }

    /// The mount that holds `path`.
    pub fn mount_of(&self, path: &VirtualPath) -> Option<&Mount> {
        self.locate(path).0.map(|seat| seat.mount)
    }

    /// The decision for one operation on one path.
    pub fn decide(&self, operation: Operation, path: &VirtualPath) -> Decision {
        let (seat, asked) = self.locate(path);
        let is_beyond = |scope: &TokenScope| !scope.holds(operation, &asked.as_in(&scope.folder));
        if self.scope.as_ref().is_some_and(is_beyond) {
            return Decision::BeyondToken;
        }
        let Some(seat) = seat else {
            return Decision::NoMount;
        };
        if !self.whole {
            return Decision::Deny;
        }
        let said = said(self.own_grants(seat), operation, asked)
            .or_else(|| said(self.group_grants(seat), operation, asked))
            .unwrap_or(seat.whose == Whose::Home && seat.mount.grants.is_none());
        if said { Decision::Allow } else { Decision::Deny }
    }

    /// Whether `operation` may be done to something in `folder` or deeper: what is refused everywhere need not be
    /// offered. Which names a pattern allows is not looked for; where one allows, the answer is yes.
    pub fn may_within(&self, operation: Operation, folder: &VirtualPath) -> bool {
        let may_in = |folder: &VirtualPath| {
            let inner = folder.join(UNNAMED);
            inner.is_ok_and(|inner| self.decide(operation, &inner) == Decision::Allow)
        };
        let (_, asked) = self.locate(folder);
        let lies_in = |path: &VirtualPath| path.is_within(&asked.as_in(path));
        // On the way down, what was denied begins to be allowed only where something is mounted or granted.
        may_in(folder)
            || self
                .mounts()
                .any(|mount| mount.path.is_within(folder) && may_in(&mount.path))
            || self
                .scope
                .as_ref()
                .is_some_and(|scope| lies_in(&scope.folder) && may_in(&scope.folder))
            || self.grants().any(|grant| {
                grant.allow.contains(operation)
                    && match &grant.reach {
                        GrantScope::Below(granted) => lies_in(granted) && may_in(granted),
                        GrantScope::Matching(_) => self.whole,
                    }
            })
    }

    fn seats(&self) -> impl Iterator<Item = Seat<'_>> {
        let seat = |whose: Whose| move |mount| Seat { mount, whose };
        let account = &self.account.spec;
        let of_groups = self.groups.iter().flat_map(|group| &group.spec.mounts);
        account
            .home
            .iter()
            .map(seat(Whose::Home))
            .chain(account.mounts.iter().map(seat(Whose::Own)))
            .chain(of_groups.map(seat(Whose::Group)))
    }

    /// The seat whose place is the longest above `path`, byte for byte.
    fn seat_above(&self, path: &VirtualPath) -> Option<Seat<'_>> {
        let mut best: Option<Seat<'_>> = None;
        for seat in self.seats().filter(|seat| path.is_within(&seat.mount.path)) {
            let length = seat.mount.path.as_bytes().len();
            if best.is_none_or(|best| best.mount.path.as_bytes().len() < length) {
                best = Some(seat);
            }
        }
        best
    }

    /// All of them, wherever they speak.
    fn grants(&self) -> impl Iterator<Item = &Grant> {
        let of_mounts = self.mounts().filter_map(|mount| mount.grants.as_ref()).flatten();
        of_mounts.chain(self.own_everywhere()).chain(self.group_everywhere())
    }

    /// Tier 1.
    fn own_grants<'a>(&'a self, seat: Seat<'a>) -> impl Iterator<Item = &'a Grant> {
        let of_mount = seat
            .mount
            .grants
            .iter()
            .filter(move |_| seat.whose != Whose::Group)
            .flatten();
        of_mount.chain(self.own_everywhere())
    }

    fn own_everywhere(&self) -> impl Iterator<Item = &Grant> {
        let of_roles = self.roles.iter().flat_map(|role| &role.spec.grants);
        self.account.spec.grants.iter().chain(of_roles)
    }

    /// Tier 2.
    fn group_grants<'a>(&'a self, seat: Seat<'a>) -> impl Iterator<Item = &'a Grant> {
        let mounts = self.groups.iter().flat_map(|group| &group.spec.mounts);
        let of_mount = mounts
            .filter(move |mount| same(mount, seat.mount))
            .filter_map(|mount| mount.grants.as_ref())
            .flatten();
        of_mount.chain(self.group_everywhere())
    }

    fn group_everywhere(&self) -> impl Iterator<Item = &Grant> {
        let of_groups = self.groups.iter().flat_map(|group| &group.spec.grants);
        let of_roles = self.group_roles.iter().flat_map(|role| &role.spec.grants);
        of_groups.chain(of_roles)
    }
}

/// Whether two mounts put the same folder at the same place.
fn same(one: &Mount, other: &Mount) -> bool {
    one.path == other.path && one.storage == other.storage && one.folder == other.folder
}

/// What one tier says: a denial, else an allowance, else nothing.
fn said<'a>(grants: impl Iterator<Item = &'a Grant>, operation: Operation, asked: Asked<'_>) -> Option<bool> {
    let mut said = None;
    for grant in grants {
        let (allows, denies) = (grant.allow.contains(operation), grant.deny.contains(operation));
        // What changes nothing is not matched: patterns cost more than bits.
        if !(denies || allows && said.is_none()) || !asked.is_met_by(&grant.reach, denies) {
            continue;
        }
        if denies {
            return Some(false);
        }
        said = Some(true);
    }
    said
}

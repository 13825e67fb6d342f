//! Authorization of file operations, shared by all protocols.
//!
//! Decisions are pure functions of a view. The default is to deny, and a denial overrides an allowance of the same
//! tier. Authentication is in `auth`, and path resolution is in `vfs`.
//!
//! # Precedence
//!
//! Grants are evaluated in three tiers. The first tier with a grant that covers both the operation and the path
//! decides. Within a tier, one denial overrides every allowance. If no tier has such a grant, the operation is denied.
//!
//! 1. **Account grants**: the grants of the mount if it belongs to the account, and the account's `grants`.
//! 2. **Group grants**: for all direct and indirect groups equally, the grants of their mounts and their `grants`.
//! 3. **The whole home**: what a grant of the home allows on `/`, so that a group can restrict an account that has full
//!    access. What such a grant denies is in tier 1.
//!
//! An account grant therefore overrides a group grant, whether it allows or denies. Between two groups a denial wins.
//! Without a denial, a member of both may do whatever either of them allows.
//!
//! On a read-only storage, everything except reading and listing is denied, whatever the grants say.
//!
//! # Tokens
//!
//! A client that authenticates with an account's token has the account's permissions, limited to the token's scope.
//!
//! # Mounts
//!
//! Of the mounts that contain a path, the one with the longest mount path applies. For equal mount paths the account's
//! own mounts come first, then those of its groups in the order listed, then those of their parent groups, breadth
//! first. A mount's grants apply only within that mount. If several groups mount the same folder at the same path, this
//! counts as one mount, and all of their grants apply in tier 2. A later mount of a different folder at that path is
//! shadowed, and its grants are ignored.
//!
//! # Case sensitivity
//!
//! Denials ignore case and the Unicode normalization form on every storage. Allowances and token scopes do so only on a
//! case-insensitive storage.

mod explain;
mod file_filters;
pub mod limits;
mod move_check;
mod path_match;
mod quotas;
mod reach;
mod rename_gain;
mod served;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use explain::Explanation;
pub use file_filters::FileFilterError;
pub use move_check::may_move_folder;
use path_match::MatchPath;
pub use quotas::{Departure, configured_quotas, has_inherited_quotas};
pub use reach::Reach;

use crate::catalog::tables::shares::{Share, ShareTarget};
use crate::catalog::{Account, Grant, GrantScope, Group, Mount, Object, Operation, TokenScope, View, inherit};
use crate::clock::UnixMillis;
use crate::credential::Credential;
use crate::ids::Name;
use crate::path::VirtualPath;

/// A placeholder for the name of an arbitrary entry of a folder, to check permissions without listing the folder.
const PLACEHOLDER_NAME: &[u8] = b"a name that no grant names";

/// The result of authorizing an operation on a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// The operation is allowed.
    Allow,
    /// The path is in a mount, but the operation is denied.
    Deny,
    /// The operation is outside the scope of the token in use, whatever the account may do.
    OutsideTokenScope,
    /// No mount contains the path. Ancestor folders of mounts can be listed, but nothing else is allowed.
    NoMount,
}

/// Authorizes one operation of `account` on `path`. For repeated checks, use [`Access::new`].
pub fn decide(view: &Arc<View>, account: &Arc<Object<Account>>, operation: Operation, path: &VirtualPath) -> Decision {
    Access::new(view.clone(), account.clone()).decide(operation, path)
}

/// The effective permissions of an account in one view, including everything that it inherits.
///
/// Construction is cheap for an account with few groups, and its cost is bounded. An account that would inherit from
/// more than [`MAX_INHERITED`](crate::catalog::limits::MAX_INHERITED) groups is denied everything,
/// because one of the omitted ones could contain a denial.
#[derive(Debug, Clone)]
pub struct Access {
    view: Arc<View>,
    account: Arc<Object<Account>>,
    groups: Vec<Arc<Object<Group>>>,
    is_valid: bool,
    /// The scope of the token in use, or `None` if the session did not authenticate with a token.
    scope: Option<TokenScope>,
    expires_at: Option<UnixMillis>,
    /// The limit of the share link in use on the size of each uploaded file.
    max_file_size: Option<u64>,
    /// The share link in use.
    share: Option<Arc<Share>>,
    detected_case_insensitive: Option<Arc<CaseInsensitiveStorages>>,
}

/// Storages that were detected to be case-insensitive although not configured as such, each with its root at the time.
pub type CaseInsensitiveStorages = BTreeMap<Name, String>;

/// A mount, together with how the account obtained it.
#[derive(Clone, Copy)]
struct EffectiveMount<'a> {
    mount: &'a Mount,
    origin: MountOrigin,
}

impl<'a> EffectiveMount<'a> {
    fn is_whole_home(self, grant: &Grant) -> bool {
        self.origin == MountOrigin::Home && matches!(&grant.scope, GrantScope::Below(path) if path.is_root())
    }

    /// Iterates over the grants of tier 3.
    fn whole_home_grants(self) -> impl Iterator<Item = &'a Grant> {
        self.mount.grants.iter().filter(move |grant| self.is_whole_home(grant))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum MountOrigin {
    Home,
    Account,
    Group,
}

impl Access {
    /// Computes the permissions of `account`, which must belong to `view`.
    pub fn new(view: Arc<View>, account: Arc<Object<Account>>) -> Self {
        let groups = inherit::groups(&view, &account.spec);
        let is_valid = groups.is_ok();
        let groups = groups.unwrap_or_default().into_iter();
        let groups = groups.map(|group| for_member(group, &account.name)).collect();
        Self {
            expires_at: account.spec.expires_at,
            view,
            account,
            groups,
            is_valid,
            scope: None,
            max_file_size: None,
            share: None,
            detected_case_insensitive: None,
        }
    }

    /// Treats the given storages as case-insensitive, regardless of their settings.
    #[must_use]
    pub fn with_case_insensitive(mut self, storages: Option<Arc<CaseInsensitiveStorages>>) -> Self {
        self.detected_case_insensitive = storages;
        self
    }

    /// Restricts access to a scope, as a token would.
    pub fn set_scope(&mut self, scope: TokenScope) {
        self.scope = Some(scope);
    }

    /// Applies the restrictions of `credential`.
    ///
    /// A token, a temporary credential or a share link limits the account's permissions to its scope and lifetime. If it no longer
    /// exists, everything is denied.
    #[must_use]
    pub fn with_credential(mut self, credential: &Credential) -> Self {
        let account = &self.account.spec;
        let limits = if let Some(secret_hash) = credential.token_hash() {
            let token = account.tokens.iter().find(|token| token.secret_hash == *secret_hash);
            token.map(|token| (token.scope.clone(), token.expires_at))
        } else if let Some((name, presented)) = credential.temporary() {
            let stored = account.temporary_credential(name, presented);
            stored.map(|stored| (stored.scope.clone(), Some(stored.expires_at)))
        } else if let Some(id) = credential.share() {
            let share = self.view.operational.shares.all().get(id);
            self.share = share.cloned();
            self.max_file_size = share.and_then(|share| share.target.max_file_size());
            share.and_then(|share| Some((share.scope(), Some(share.valid_until(&self.view, account)?))))
        } else {
            return self;
        };

        match limits {
            Some((scope, expires_at)) => {
                self.expires_at = [self.expires_at, expires_at].into_iter().flatten().min();
                self.scope = Some(scope);
            }
            None => {
                self.is_valid = false;
                self.expires_at = Some(UnixMillis(i64::MIN));
            }
        }

        self
    }

    /// Returns the time at which the account or its token expires, or `None` if neither does.
    pub fn expires_at(&self) -> Option<UnixMillis> {
        self.expires_at
    }

    /// Returns whether `path` is inside the token's scope or is an ancestor of it. Without a token, returns `true`.
    pub fn is_visible_in_scope(&self, path: &VirtualPath) -> bool {
        self.scope.as_ref().is_none_or(|scope| {
            let (_, match_path) = self.locate(path);
            scope.overlaps(&match_path.spelled_like(&scope.folder))
                && self.link_covers(|file| file.is_within(&match_path.spelled_like(file)))
        })
    }

    /// Returns `false` if a link to files is in use, and none of them `matches`.
    fn link_covers(&self, matches: impl Fn(&VirtualPath) -> bool) -> bool {
        match self.share.as_ref().map(|share| &share.target) {
            Some(ShareTarget::Download(files)) => files.iter().any(|file| matches(&file.path)),
            Some(ShareTarget::Folder | ShareTarget::Upload { .. }) | None => true,
        }
    }

    /// Returns the view.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Returns the account.
    pub fn account(&self) -> &Account {
        &self.account.spec
    }

    /// Iterates over all mounts. A mount precedes those that it shadows at the same path.
    pub fn mounts(&self) -> impl Iterator<Item = &Mount> {
        self.effective_mounts().map(|effective| effective.mount)
    }

    /// Returns the mount that contains `path`.
    pub fn mount_of(&self, path: &VirtualPath) -> Option<&Mount> {
        self.locate(path).0.map(|effective| effective.mount)
    }

    /// Authorizes `operation` on `path`.
    pub fn decide(&self, operation: Operation, path: &VirtualPath) -> Decision {
        let (effective, match_path) = self.locate(path);
        let is_outside = |scope: &TokenScope| !scope.allows(operation, &match_path.spelled_like(&scope.folder));
        let is_linked = self.link_covers(|file| *match_path.spelled_like(file) == *file);
        if !is_linked || self.scope.as_ref().is_some_and(is_outside) {
            return Decision::OutsideTokenScope;
        }
        let Some(effective) = effective else {
            return Decision::NoMount;
        };
        if !self.is_valid
            || self.is_read_only_for(effective.mount, operation)
            || self.breaks_route(effective.mount, operation, path)
        {
            return Decision::Deny;
        }
        match self.evaluate(effective, operation, |scope, denies| {
            match_path.is_covered_by(scope, denies)
        }) {
            Some(true) => Decision::Allow,
            _ => Decision::Deny,
        }
    }

    /// Returns whether a grant denies `operation` at `path`, rather than none allowing it.
    pub fn has_denial(&self, operation: Operation, path: &VirtualPath) -> bool {
        let (Some(effective), match_path) = self.locate(path) else {
            return false;
        };
        let covers = |scope: &GrantScope, denies| match_path.is_covered_by(scope, denies);
        self.evaluate(effective, operation, covers) == Some(false)
    }

    /// Returns whether `operation` would change a read-only storage.
    fn is_read_only_for(&self, mount: &Mount, operation: Operation) -> bool {
        !matches!(operation, Operation::Read | Operation::List) && self.is_read_only(mount)
    }

    fn is_read_only(&self, mount: &Mount) -> bool {
        let storage = self.view.storages.get(mount.storage.name());
        storage.is_some_and(|storage| storage.spec.read_only)
    }

    /// Evaluates all tiers. Returns `Some(false)` if a grant denies `operation`, and `None` if nothing allows it.
    ///
    /// `covers` returns whether a scope includes the path. Its second argument is true for a denial.
    fn evaluate(
        &self,
        effective: EffectiveMount<'_>,
        operation: Operation,
        covers: impl Fn(&GrantScope, bool) -> bool,
    ) -> Option<bool> {
        let home = || effective.whole_home_grants();
        let covers = &covers;
        if home().any(|grant| grant.deny.contains(operation)) {
            return Some(false);
        }
        evaluate_tier(self.account_grants(effective), operation, covers)
            .or_else(|| evaluate_tier(self.group_grants(effective), operation, covers))
            .or_else(|| evaluate_tier(home(), operation, covers))
    }

    /// Returns whether `operation` may be allowed anywhere below `folder`, so that callers need not offer an operation
    /// that is denied everywhere.
    ///
    /// Patterns are not analyzed: any pattern grant that allows the operation yields `true`.
    pub fn may_within(&self, operation: Operation, folder: &VirtualPath) -> bool {
        let allowed_in = |folder: &VirtualPath| {
            let child = folder.join(PLACEHOLDER_NAME);
            child.is_ok_and(|child| self.decide(operation, &child) == Decision::Allow)
        };
        let (_, match_path) = self.locate(folder);
        let is_inside = |path: &VirtualPath| path.is_within(&match_path.spelled_like(path));
        // Further down, a denied operation can become allowed only at a mount, the token's folder or a granted path.
        allowed_in(folder)
            || self
                .mounts()
                .any(|mount| mount.path.is_within(folder) && allowed_in(&mount.path))
            || self
                .scope
                .as_ref()
                .is_some_and(|scope| is_inside(&scope.folder) && allowed_in(&scope.folder))
            || self.grants().any(|grant| {
                grant.allow.contains(operation)
                    && match &grant.scope {
                        GrantScope::Below(granted) => is_inside(granted) && allowed_in(granted),
                        GrantScope::Matching(_) => self.is_valid,
                    }
            })
    }

    fn effective_mounts(&self) -> impl Iterator<Item = EffectiveMount<'_>> {
        let with_origin = |origin: MountOrigin| move |mount| EffectiveMount { mount, origin };
        let account = &self.account.spec;
        let group_mounts = self.groups.iter().flat_map(|group| &group.spec.mounts);
        account
            .home
            .iter()
            .map(with_origin(MountOrigin::Home))
            .chain(account.mounts.iter().map(with_origin(MountOrigin::Account)))
            .chain(group_mounts.map(with_origin(MountOrigin::Group)))
    }

    /// Returns the mount with the longest mount path that contains `path`, comparing bytes exactly.
    fn innermost_mount(&self, path: &VirtualPath) -> Option<EffectiveMount<'_>> {
        let mut best: Option<EffectiveMount<'_>> = None;
        for effective in self
            .effective_mounts()
            .filter(|effective| path.is_within(&effective.mount.path))
        {
            let length = effective.mount.path.as_bytes().len();
            if best.is_none_or(|best| best.mount.path.as_bytes().len() < length) {
                best = Some(effective);
            }
        }
        best
    }

    /// Iterates over all grants of all tiers and mounts.
    fn grants(&self) -> impl Iterator<Item = &Grant> {
        let mount_grants = self.mounts().flat_map(|mount| &mount.grants);
        mount_grants
            .chain(&self.account.spec.grants)
            .chain(self.global_group_grants())
    }

    /// Iterates over the grants of tier 1.
    fn account_grants<'a>(&'a self, effective: EffectiveMount<'a>) -> impl Iterator<Item = &'a Grant> {
        let mount_grants = effective
            .mount
            .grants
            .iter()
            .filter(move |grant| effective.origin != MountOrigin::Group && !effective.is_whole_home(grant));
        mount_grants.chain(&self.account.spec.grants)
    }

    /// Iterates over the grants of tier 2.
    fn group_grants<'a>(&'a self, effective: EffectiveMount<'a>) -> impl Iterator<Item = &'a Grant> {
        let mounts = self.groups.iter().flat_map(|group| &group.spec.mounts);
        let mount_grants = mounts
            .filter(move |mount| is_same_mount(mount, effective.mount))
            .flat_map(|mount| &mount.grants);
        mount_grants.chain(self.global_group_grants())
    }

    fn global_group_grants(&self) -> impl Iterator<Item = &Grant> {
        self.groups.iter().flat_map(|group| &group.spec.grants)
    }
}

/// Returns `group` with the name of `member` in the folders of its mounts. Omits a mount whose folder cannot have it.
fn for_member(group: &Arc<Object<Group>>, member: &Name) -> Arc<Object<Group>> {
    let mounts = &group.spec.mounts;
    let mut group = group.clone();
    if mounts.iter().any(Mount::is_template) {
        Arc::make_mut(&mut group).spec.mounts = mounts.iter().filter_map(|mount| mount.for_user(member)).collect();
    }
    group
}

/// Returns whether two mounts map the same storage folder to the same virtual path.
fn is_same_mount(left: &Mount, right: &Mount) -> bool {
    left.path == right.path && left.storage == right.storage && left.folder == right.folder
}

/// Evaluates one tier. Returns `Some(false)` if a grant denies, else `Some(true)` if a grant allows, else `None`.
fn evaluate_tier<'a>(
    grants: impl Iterator<Item = &'a Grant>,
    operation: Operation,
    covers: impl Fn(&GrantScope, bool) -> bool,
) -> Option<bool> {
    let mut verdict = None;
    for grant in grants {
        let allows = grant.allow.contains(operation);
        let denies = grant.deny.contains(operation);
        // Skip grants that cannot change the result, because matching a pattern costs more than testing a bit.
        if !(denies || allows && verdict.is_none()) || !covers(&grant.scope, denies) {
            continue;
        }
        if denies {
            return Some(false);
        }
        verdict = Some(true);
    }
    verdict
}

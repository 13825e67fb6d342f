//! The transfers that take files from one folder, and which of them is responsible for a file.

use std::cmp::Reverse;
use std::sync::Arc;

use argosy_model::catalog::folders::{Relation, Role};
use argosy_model::catalog::{Object, StoragePath, Transfer, TransferDestination, TransferMode, View};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;

use super::{Mismatch, Selector, SourceFile};

/// The uses that make a folder below any source a place where files stay.
const WRITTEN: &[Role] = &[Role::Destination, Role::Backups, Role::Reports, Role::Quarantine];
/// The further uses that do so below a source that is not recursive.
const SEPARATE: &[Role] = &[Role::Owner, Role::Home, Role::Mount, Role::Tenant];

/// Returns whether `transfer` moves files from our own storage for a partner, and no disabled partner stops it.
pub(crate) fn is_partner_route(view: &View, transfer: &Transfer) -> bool {
    let source = StoragePath::new(&transfer.source.storage, &transfer.source.path);
    let storage = view.storages.get(&source.storage);
    let is_own = storage.is_some_and(|storage| !storage.spec.is_remote() && storage.spec.partner.is_none());
    if !is_own || transfer.mode == TransferMode::Retention || view.partner_pausing(transfer).is_some() {
        return false;
    }

    let is_partners = |to: &TransferDestination| match &to.storage {
        Some(storage) => view.partner_at(&StoragePath::new(storage, &to.path)).is_some(),
        None => to.mail.is_none(),
    };
    transfer.partner.is_some() || view.partner_at(&source).is_some() || transfer.destinations.iter().any(is_partners)
}

/// Returns the transfers that deliver files from `folder`, or from one above or below it.
fn transfers_near<'a>(view: &'a View, folder: &StoragePath) -> Vec<&'a Arc<Object<Transfer>>> {
    let users = view.folder_users(folder, Relation::ANY, &[Role::Source]);
    let transfers = users.filter_map(|user| view.transfers.get(&user.key.name));
    let delivering = transfers.filter(|transfer| transfer.spec.mode != TransferMode::Retention);
    Vec::from_iter(delivering.filter(|transfer| transfer.spec.source.storage == folder.storage))
}

fn revisions(transfers: &[&Arc<Object<Transfer>>]) -> Vec<(Name, u64)> {
    Vec::from_iter(
        transfers
            .iter()
            .map(|transfer| (transfer.name.clone(), transfer.revision)),
    )
}

struct Reader {
    name: Name,
    selector: Selector,
    is_partner_route: bool,
}

/// The transfers whose sources overlap a folder. They make no request.
pub(crate) struct Readers {
    folder: StoragePath,
    revisions: Vec<(Name, u64)>,
    readers: Vec<Reader>,
}

impl Readers {
    /// Returns the readers of `folder`, with the current dates.
    pub fn new(view: &View, folder: &StoragePath, clock: &Clock) -> Self {
        let transfers = transfers_near(view, folder);
        let readers = transfers.iter().filter_map(|transfer| {
            Some(Reader {
                name: transfer.name.clone(),
                selector: Selector::without_storage(view, &transfer.spec, clock.clone())?,
                is_partner_route: is_partner_route(view, &transfer.spec),
            })
        });

        Self {
            folder: folder.clone(),
            revisions: revisions(&transfers),
            readers: readers.collect(),
        }
    }

    /// Returns a value that is outdated if `folder` has any reader.
    pub fn none(folder: &StoragePath) -> Self {
        Self {
            folder: folder.clone(),
            revisions: Vec::new(),
            readers: Vec::new(),
        }
    }

    /// Returns whether a reader has been created, changed or deleted since.
    pub fn is_outdated(&self, view: &View) -> bool {
        revisions(&transfers_near(view, &self.folder)) != self.revisions
    }

    /// Returns whether a transfer other than `own`, which leaves `file` behind for `mismatch`, takes or reports it.
    pub fn accounts_for(&self, own: &Name, file: &SourceFile, mismatch: Mismatch) -> bool {
        // Of several that leave it behind, the one reports it that comes closest to taking it.
        let rank = |mismatch: Mismatch, source: &VirtualPath| {
            let depth = Reverse(source.components().count());
            (!mismatch.is_of_attributes(), mismatch == Mismatch::Subfolder, depth)
        };
        let own_rank = (rank(mismatch, &self.folder.path), own);

        self.readers.iter().filter(|reader| reader.name != *own).any(|reader| {
            let selector = &reader.selector;
            let is_renamed = selector.is_in_source(&file.path) && selector.is_renamed(file.name());
            let Some(theirs) = selector.stranding(file) else {
                return is_renamed || selector.watches(&file.path);
            };

            // A transfer that keeps its files may have delivered this one before it became too old.
            let may_have_taken = theirs.is_of_attributes() && !mismatch.is_of_attributes();
            may_have_taken || reader.is_partner_route && (rank(theirs, &selector.source.path), &reader.name) < own_rank
        })
    }

    /// Returns whether `path` is in a folder below this one that has a purpose of its own, such as an archive.
    pub fn is_in_other_folder(&self, view: &View, path: &VirtualPath, mismatch: Mismatch) -> bool {
        let parent = path.parent().unwrap_or_default();
        if parent == self.folder.path {
            return false;
        }

        let own = view.place(&self.folder);
        let parent = StoragePath::new(&self.folder.storage, &parent);
        let is_used_as = |roles: &'static [Role]| {
            let mut users = view.folder_users(&parent, Relation::CONTAINING, roles);
            users.any(|user| own.relation(&user.place) == Some(Relation::Below))
        };
        is_used_as(WRITTEN) || mismatch == Mismatch::Subfolder && is_used_as(SEPARATE)
    }

    /// Returns whether `file` is on the route of a transfer, and none takes it.
    ///
    /// A recursive source above the folder counts as its route only if `is_upload`, because it can also contain the
    /// folders to which files are delivered.
    pub fn leave_behind(&self, file: &SourceFile, is_upload: bool) -> bool {
        let selectors = || self.readers.iter().map(|reader| &reader.selector);
        let is_route = |selector: &Selector| {
            if selector.source.path.is_within(&self.folder.path) {
                selector.is_below_source(&file.path)
            } else {
                is_upload && selector.is_in_source(&file.path)
            }
        };
        selectors().any(is_route) && !selectors().any(|selector| selector.takes(file))
    }

    /// Returns whether a transfer uses the file at `path` as a marker.
    pub fn is_marker(&self, path: &VirtualPath) -> bool {
        let mut selectors = self.readers.iter().map(|reader| &reader.selector);
        selectors.any(|selector| selector.is_in_source(path) && selector.is_marker(path))
    }
}

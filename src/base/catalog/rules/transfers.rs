//! Rules that involve transfers and their storages: no transfer writes where it may not, or gets its own files back.

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_model::catalog::folders::{FolderUse, Role};
use argosy_model::catalog::{AfterDelivery, Kind, Object, StoragePath, Transfer, View, Violation};
use argosy_model::ids::Name;

use crate::apply::Touched;

/// Checks the transfer `name`.
pub(super) fn check(view: &View, name: &Name) -> Result<(), Violation> {
    let Some(transfer) = view.transfers.get(name) else {
        return Ok(());
    };

    check_writable(view, transfer)?;
    check_destination_options(view, transfer)?;
    check_default_archive(view, transfer)?;
    check_loop(view, transfer)?;

    check_unpacking(view, transfer)?;
    for output in transfer.spec.outputs() {
        // All partners can deliver to one folder, so only the writers that a rule concerns are read.
        let writers = |roles: &'static [Role]| {
            let users = view.folder_sharers(&output, roles);
            Vec::from_iter(users.filter_map(|user| view.transfers.get(&user.key.name)))
        };

        if transfer.spec.require_release {
            for other in writers(&[Role::Destination]) {
                check_release(view, transfer, other)?;
            }
        } else {
            for other in writers(&[Role::ReleaseDestination]) {
                check_release(view, other, transfer)?;
            }
        }

        for other in writers(&[Role::UnpackDestination]) {
            if other.spec.partner != transfer.spec.partner {
                check_unpacking(view, other)?;
            }
        }
    }
    Ok(())
}

/// Returns, in order, the transfers in `touched`, and those that refer to one of its objects of `kind`.
pub(super) fn affected<'a>(view: &'a View, touched: &Touched, kind: Kind) -> Vec<&'a Arc<Object<Transfer>>> {
    let mut names = BTreeSet::new();
    for key in touched.keys() {
        if key.kind == Kind::Transfer {
            names.insert(key.name.clone());
        } else if key.kind == kind {
            names.extend(view.objects(Kind::Transfer).referrers(key));
        }
    }
    names.iter().filter_map(|name| view.transfers.get(name)).collect()
}

/// Checks the transfers that the quota or the folders of the partner `name` concern.
pub(super) fn check_partner(view: &View, name: &Name) -> Result<(), Violation> {
    let mut names = view.objects(Kind::Transfer).names_of_partner(name);
    for folder in view.objects(Kind::Partner).folders(name.as_str()) {
        let writers = view.folder_sharers(&folder, &[Role::Destination]);
        names.extend(writers.map(|writer| writer.key.name));
    }

    let mut transfers = names.iter().filter_map(|name| view.transfers.get(name));
    transfers.try_for_each(|transfer| check_unpacking(view, transfer))
}

/// Checks that the folders that count against the quota of the partner of `transfer` get no files of others.
fn check_unpacking(view: &View, transfer: &Object<Transfer>) -> Result<(), Violation> {
    for folder in view.unpacking_folders(&transfer.spec) {
        let used = FolderUse::new(Role::Destination, folder);
        let mut users = view.folder_sharers(&used, &[Role::Destination, Role::Owner]);

        let is_shared = users.any(|user| {
            let partner = view.objects(user.key.kind).partner(user.key.name.as_str());
            user.used.role == Role::Owner || partner.as_ref() != transfer.spec.partner.as_deref()
        });
        if is_shared {
            return Err(Violation::UnpackingFolderShared {
                transfer: transfer.name.clone(),
                folder: used.folder.clone(),
            });
        }
    }
    Ok(())
}

/// Checks that `other` does not deliver without a release where `transfer` requires one.
fn check_release(view: &View, transfer: &Object<Transfer>, other: &Object<Transfer>) -> Result<(), Violation> {
    if !transfer.spec.require_release || other.spec.require_release {
        return Ok(());
    }

    // Several transfers can have the same archive or error folder.
    let is_destination = |output: &FolderUse| {
        let destinations = transfer.spec.destinations.iter();
        let mut folders = destinations.filter_map(|to| Some(StoragePath::new(to.storage.as_ref()?, &to.path)));
        folders.any(|folder| folder == output.folder)
    };

    let others = other.spec.outputs();
    for guarded in transfer.spec.outputs().into_iter().filter(is_destination) {
        if others.iter().any(|output| view.share_files(output, &guarded)) {
            return Err(Violation::ReleaseBypassed {
                transfer: transfer.name.clone(),
                other: other.name.clone(),
            });
        }
    }
    Ok(())
}

fn check_writable(view: &View, transfer: &Object<Transfer>) -> Result<(), Violation> {
    let spec = &transfer.spec;
    let mut changed = spec.outputs();
    if spec.after != AfterDelivery::Keep || spec.error_folder.is_some() {
        changed.push(spec.input());
    }

    let mut storages = changed
        .iter()
        .filter_map(|used| view.storages.get(&used.folder.storage));
    match storages.find(|storage| storage.spec.read_only) {
        Some(storage) => Err(Violation::TransferReadOnly {
            transfer: transfer.name.clone(),
            storage: storage.name.clone(),
        }),
        None => Ok(()),
    }
}

/// Checks that the storage of each destination can honour its options.
fn check_destination_options(view: &View, transfer: &Object<Transfer>) -> Result<(), Violation> {
    for destination in &transfer.spec.destinations {
        if let Some(name) = destination.storage.as_deref()
            && let Some(storage) = view.storages.get(name)
            && let Some(option) = destination.unsupported_option(&storage.spec)
        {
            return Err(Violation::UnsupportedDestinationOption {
                transfer: transfer.name.clone(),
                storage: name.clone(),
                option: option.to_owned(),
            });
        }
    }

    Ok(())
}

/// Checks that there is a place for the default archive, if the transfer uses it.
pub(super) fn check_default_archive(view: &View, transfer: &Object<Transfer>) -> Result<(), Violation> {
    if transfer.spec.uses_default_archive() && transfer.spec.default_archive_base(view).is_none() {
        let transfer = transfer.name.clone();
        return Err(Violation::NoDefaultArchive { transfer });
    }
    Ok(())
}

/// Follows the files that `start` writes. File name filters are not considered.
fn check_loop(view: &View, start: &Object<Transfer>) -> Result<(), Violation> {
    let mut reached = BTreeSet::new();
    let mut pending = vec![start];

    while let Some(writer) = pending.pop() {
        for output in writer.spec.outputs() {
            for reader in view.folder_sharers(&output, &[Role::Source]) {
                if reader.key.name == start.name {
                    return Err(Violation::TransferLoop {
                        transfer: start.name.clone(),
                        through: writer.name.clone(),
                        folder: output.folder.to_string(),
                    });
                }

                if let Some(reader) = view.transfers.get(&reader.key.name)
                    && reached.insert(&reader.name)
                {
                    pending.push(reader);
                }
            }
        }
    }
    Ok(())
}

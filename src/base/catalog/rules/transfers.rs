//! Rules that involve transfers and their storages: no transfer writes where it may not, or gets its own files back.

use std::collections::BTreeSet;

use argosy_model::catalog::folders::Role;
use argosy_model::catalog::{AfterDelivery, Object, Transfer, View, Violation};
use argosy_model::ids::Name;

/// Checks the transfer `name`.
pub(super) fn check(view: &View, name: &Name) -> Result<(), Violation> {
    let Some(transfer) = view.transfers.get(name) else {
        return Ok(());
    };

    check_writable(view, transfer)?;
    check_destination_options(view, transfer)?;
    check_default_archive(view, transfer)?;
    check_loop(view, transfer)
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

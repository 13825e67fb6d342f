//! Rules that involve transfers and their storages: no transfer writes where it may not, or gets its own files back.

use std::collections::BTreeSet;

use argosy_model::catalog::{
    AfterDelivery, Step, Storage, StorageLocation, Transfer, TransferDestination, View, Violation,
};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;

/// A folder, in a form that is the same for all storages that reach it through the same address.
struct Folder<'a> {
    location: StorageLocation<'a>,
    /// The names from the server, bucket or file system to the folder.
    names: Vec<&'a [u8]>,
    ignores_case: bool,
    /// Whether subfolders are read or written too.
    is_recursive: bool,
}

impl<'a> Folder<'a> {
    fn new(storage: &'a Storage, path: &'a VirtualPath, is_recursive: bool) -> Self {
        let location = storage.location();
        Self {
            location,
            names: location.root_names().chain(path.components()).collect(),
            ignores_case: storage.ignores_case(),
            is_recursive,
        }
    }

    fn overlaps(&self, other: &Self) -> bool {
        let is_same = |(a, b): (&&[u8], &&[u8])| {
            a == b || ((self.ignores_case || other.ignores_case) && a.eq_ignore_ascii_case(b))
        };
        let reaches = |outer: &Self, inner: &Self| outer.is_recursive || outer.names.len() >= inner.names.len();
        self.location.has_same_origin(other.location)
            && self.names.iter().zip(&other.names).all(is_same)
            && reaches(self, other)
            && reaches(other, self)
    }
}

/// Returns the destinations, the archive and the error folder of a transfer, each with whether files can land in its subfolders.
fn outputs(transfer: &Transfer) -> Vec<(TransferDestination, bool)> {
    let unzips = transfer.all_steps().any(|step| matches!(step, Step::Unzip { .. }));
    let destinations = transfer.destinations.iter().map(|output| (output.clone(), unzips));
    let moved = transfer
        .archive_destination()
        .into_iter()
        .chain(transfer.error_destination());
    let all = destinations.chain(moved.map(|output| (output, false)));
    all.map(|(output, unzips)| {
        let name = output.name.as_deref();
        let keeps_folders = (transfer.source.recursive || unzips) && (!output.flatten || name.is_some());
        let is_recursive = keeps_folders || name.is_some_and(|name| name.contains('/'));
        (output, is_recursive)
    })
    .collect()
}

/// Checks the transfers for which `is_affected` returns true. File name filters are not considered.
pub(crate) fn check_transfers(view: &View, is_affected: impl Fn(&Name) -> bool) -> Result<(), Violation> {
    let storage = |name: &Name| view.storages.get(name).map(|object| &object.spec);
    let sources = view.transfers.values().filter_map(|transfer| {
        let source = &transfer.spec.source;
        let folder = Folder::new(storage(&source.storage)?, &source.path, source.recursive);
        Some((transfer, folder))
    });
    let sources: Vec<_> = sources.collect();

    for start in view.transfers.values().filter(|transfer| is_affected(&transfer.name)) {
        let written = outputs(&start.spec)
            .into_iter()
            .filter_map(|(output, _)| output.storage);
        let removes_files = start.spec.after != AfterDelivery::Keep || start.spec.error_folder.is_some();
        let emptied = removes_files.then(|| start.spec.source.storage.clone());
        if let Some(name) = written
            .chain(emptied)
            .find(|name| storage(name).is_some_and(|spec| spec.read_only))
        {
            let transfer = start.name.clone();
            let storage = name.name().clone();
            return Err(Violation::TransferReadOnly { transfer, storage });
        }

        if start.spec.uses_default_archive() && start.spec.default_archive_base(view).is_none() {
            let transfer = start.name.clone();
            return Err(Violation::NoDefaultArchive { transfer });
        }

        let mut reached = BTreeSet::new();
        let mut pending = vec![start];
        while let Some(writer) = pending.pop() {
            for (output, is_recursive) in outputs(&writer.spec) {
                let Some(spec) = output.storage.as_deref().and_then(storage) else {
                    continue;
                };
                let folder = Folder::new(spec, &output.path, is_recursive);
                for (reader, _) in sources.iter().filter(|(_, source)| source.overlaps(&folder)) {
                    if reader.name == start.name {
                        return Err(Violation::TransferLoop {
                            transfer: start.name.clone(),
                            through: writer.name.clone(),
                            folder: format!("{}:{}", output.storage_name(), output.path),
                        });
                    }
                    if reached.insert(&reader.name) {
                        pending.push(*reader);
                    }
                }
            }
        }
    }

    Ok(())
}

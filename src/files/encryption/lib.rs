//! The keys and migrations of encrypted storages. The encryption itself is in [`argosy_storage::encrypted`].

mod keyring;
mod markers;
mod migration;
mod node_copies;
#[cfg(test)]
mod tests;
mod wrapping;

use argosy_events::metrics::Samples;
use argosy_model::catalog::{Kind, StorageKey, View};
use argosy_model::health::Finding;

pub use self::keyring::Keyring;
pub use self::markers::write_key_markers;
pub use self::migration::MigrationJob;
pub use self::node_copies::add_route;
pub use self::wrapping::{KeyError, KeyStore};

/// Returns a warning for each storage with a key that no backup contains, or with files that a migration could not read or search.
pub fn warnings(view: &View) -> Vec<Finding> {
    let keys = view
        .storage_keys
        .values()
        .filter(|key| lacks_backup(&key.spec))
        .map(|key| {
            let message = format!(
                "no backup contains key {} of storage {}, without which its files are lost; run `argosy backup create`",
                key.name, key.spec.storage
            );
            Finding::about(Kind::StorageKey, &key.name, message).since(Some(key.spec.created_at))
        });
    let migrations = view
        .operational
        .migrations
        .iter()
        .filter(|(_, migration)| migration.progress.unreadable_files > 0);
    let files = migrations.map(|(storage, migration)| {
        let count = migration.progress.unreadable_files;
        Finding::about(
            Kind::Storage,
            storage,
            format!(
                "{count} of the files on storage {storage} cannot be read; see `argosy storage encryption {storage}`"
            ),
        )
    });

    let unsearched = view.operational.migrations.iter().filter_map(|(storage, migration)| {
        let reason = migration.progress.unsearched.first()?;
        let message = format!("the last migration or check of storage {storage} was incomplete: {reason}");
        Some(Finding::about(Kind::Storage, storage, message))
    });

    keys.chain(files).chain(unsearched).collect()
}

fn lacks_backup(key: &StorageKey) -> bool {
    !key.backed_up && !key.is_destroyed()
}

/// Reports the state of keys and migrations. Every node reports the same values.
pub fn report_metrics(samples: &mut Samples, view: &View) {
    let unsaved = view.storage_keys.values().filter(|key| lacks_backup(&key.spec)).count();
    samples.gauge(
        "argosy_storage_keys_without_backup",
        "Storage keys that no backup contains.",
        &[],
        unsaved as f64,
    );

    samples.gauge(
        "argosy_storage_keys_destroyed",
        "Storage keys that are destroyed and can still be restored.",
        &[],
        view.storage_keys.values().filter(|key| key.spec.is_destroyed()).count() as f64,
    );

    for (storage, migration) in view.operational.migrations.iter() {
        samples.gauge(
            "argosy_storage_migration_running",
            "1 while the files of an encrypted storage are checked or rewritten.",
            &[("storage", storage.as_str())],
            view.operational.migrations.running(storage).is_some(),
        );
        samples.gauge(
            "argosy_storage_migration_rewritten_bytes",
            "Size of the files that the running or last migration has rewritten.",
            &[("storage", storage.as_str())],
            migration.progress.rewritten_bytes as f64,
        );
        samples.gauge(
            "argosy_storage_unreadable_files",
            "Files that the running or last migration could not read.",
            &[("storage", storage.as_str())],
            migration.progress.unreadable_files as f64,
        );
    }
}

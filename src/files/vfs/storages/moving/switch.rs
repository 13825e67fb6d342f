//! The commit that gives a storage the location of its target.

use argosy_events::Event;
use argosy_model::catalog::tables::storage_moves::{MovedFiles, StorageMoveOp};
use argosy_model::catalog::{Kind, Object, ObjectKey, OperationalOp, Precondition, Secret, Spec, Transaction};
use argosy_model::path::VirtualPath;
use argosy_node::jobs::JobError;

use super::job::Run;
use crate::{TemporaryState, VfsError};

/// Maximum number of unpublished temporary objects that are recorded. The deliveries of further ones are in doubt.
const MAX_UNPUBLISHED: usize = 1000;

impl Run<'_> {
    /// Ends the pause that began at this revision by switching.
    pub(super) async fn switch(&self, pause: u64) -> Result<(), JobError> {
        let moved = MovedFiles {
            started: self.mirror.started,
            switched: 0,
            copied_until: self.mirror.copied_until(),
            unpublished: self.unpublished_temporaries().await?,
        };
        let progress = self.progress();
        let event = Event::StorageMoved {
            storage: self.storage.name.clone(),
            from: self.storage.spec.location().to_string(),
            to: self.target.spec.location().to_string(),
            files: progress.files,
            bytes: progress.bytes,
        };

        let mut transaction = self.relocation().await?;
        transaction.operational.push(OperationalOp::StorageMove {
            storage: self.storage.name.clone(),
            change: Box::new(StorageMoveOp::Switch {
                phase_revision: pause,
                progress,
                moved,
            }),
        });

        // The job is stopped as soon as its end is committed.
        let _reporting = self.reporting.lock().await;
        let lease = self.lease.clone();
        let journal = self.node.journal.clone();
        let commit = tokio::spawn(async move { lease.commit(transaction).await.map(|_| journal.record(event)) });
        commit.await??;
        Ok(())
    }

    /// Returns the names of the temporary objects that transfers have written and not published.
    async fn unpublished_temporaries(&self) -> Result<Vec<String>, VfsError> {
        let source = &self.mirror.source;
        let request = source.request(&VirtualPath::root());
        let names = match source.backend.list_temporaries(&request, "").await {
            Err(VfsError::NotFound) => Vec::new(),
            names => names?,
        };

        let mut unpublished = Vec::new();
        for name in names.into_iter().take(MAX_UNPUBLISHED) {
            let state = source.backend.temporary_state(&request, &name).await?;
            if matches!(state, TemporaryState::Present | TemporaryState::Aborted) {
                unpublished.push(name);
            }
        }
        Ok(unpublished)
    }

    /// Returns the change that gives the storage and its keys the new location, and deletes the target.
    async fn relocation(&self) -> Result<Transaction, JobError> {
        let name = &self.storage.name;
        let mut moved = Object::clone(&self.storage);
        moved.spec.backend = self.target.spec.backend.clone();

        // A secret is sealed for the object that has it.
        let spec = Spec::from(moved.spec.clone());
        let mut secrets = spec.secrets();
        for (_, secret) in &mut secrets {
            let context = Secret::context(Kind::Storage, &self.target.name);
            let plaintext = self.node.unseal(&context, &secret.sealed).await?;
            secret.sealed = self.node.seal(&Secret::context(Kind::Storage, name), &plaintext)?;
        }

        let mut transaction = Transaction::update(name.clone(), self.storage.revision, spec.with_secrets(&secrets)?);
        let target = ObjectKey::new(Kind::Storage, &self.target.name);
        transaction.deletes.push(target.clone());
        transaction
            .expected
            .push((target, Precondition::Revision(self.target.revision)));

        // The key markers have been copied, so no upload has to wait for new ones.
        let view = self.node.view();
        for key in view.keys_of(name) {
            let mut spec = key.spec.clone();
            spec.assign(&view, &moved);
            if key.spec.is_marked() && !spec.is_marked() {
                spec.set_marked();
            }

            let update = Transaction::update(key.name.clone(), key.revision, spec.into());
            transaction.puts.extend(update.puts);
            transaction.expected.extend(update.expected);
        }
        Ok(transaction)
    }
}

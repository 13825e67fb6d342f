//! Generates or imports the client key of an SFTP storage.

use argosy_api::kinds::NoFields;
use argosy_api::kinds::storage::Input;
use argosy_api::{Problem, field};
use argosy_crypto::host_key::{HostKeyAlgorithm, KeyPair};
use argosy_model::catalog::{SftpStorage, Storage, StorageBackend};
use serde_json::Value;
use zeroize::Zeroizing;

use crate::dto::{Extension, Request};

impl Extension for Storage {
    fn build(input: Input, request: &mut Request<'_>) -> Result<Self, Problem> {
        if request.fields["type"] != "sftp" {
            return match input.generate_key {
                Some(_) => Err(request.invalid("generate_key", "applies only to the type `sftp`")),
                None => request.parse(),
            };
        }

        let current = request.context.view.storages.get(&request.key.name);
        let current = current.and_then(|current| current.spec.sftp()?.public_key.clone());
        // An omitted secret is kept, and null removes it.
        let kept = if request.fields.get(field!(SftpStorage, private_key)).is_none() {
            current
        } else {
            None
        };

        let pair = new_key_pair(&input, request, kept.is_some())?;
        if let Some(pair) = &pair {
            request.fields[field!(SftpStorage, private_key)] = pair.private.as_str().into();
        }

        let mut storage: Self = request.parse()?;
        if let StorageBackend::Sftp(sftp) = &mut storage.backend {
            sftp.public_key = pair.map(|pair| pair.public).or(kept);
        }

        Ok(storage)
    }

    fn output(&self) -> NoFields {
        NoFields {}
    }
}

/// Returns the key pair that the request imports or generates, if any.
fn new_key_pair(input: &Input, request: &mut Request<'_>, has_key: bool) -> Result<Option<KeyPair>, Problem> {
    let imported = match request.fields.get_mut(field!(SftpStorage, private_key)) {
        Some(Value::String(pem)) => Some(Zeroizing::new(std::mem::take(pem))),
        _ => None,
    };

    match (imported, input.generate_key.as_deref().map(HostKeyAlgorithm::from_name)) {
        (Some(_), Some(_)) => Err(request.invalid("generate_key", "cannot be combined with `private_key`")),
        (None, Some(None)) => {
            let known = HostKeyAlgorithm::NAMES.join("`, `");
            Err(request.invalid("generate_key", format!("must be one of `{known}`")))
        }
        (Some(pem), None) => {
            request.context.count_expensive()?;
            let passphrase = input.passphrase.as_ref().map(|passphrase| passphrase.0.as_str());
            let pair = argosy_crypto::host_key::import_host_key(&pem, passphrase);
            pair.map(Some).map_err(|error| request.invalid("private_key", error))
        }
        (None, Some(Some(algorithm))) if !has_key => {
            request.context.count_expensive()?;
            argosy_crypto::host_key::generate_host_key(algorithm)
                .map(Some)
                .map_err(Problem::internal)
        }
        (None, _) => Ok(None),
    }
}

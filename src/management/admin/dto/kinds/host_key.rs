//! Generates or imports a host key.
//!
//! A request that names neither another algorithm nor a private key keeps the current key pair.

use argosy_api::kinds::Update;
use argosy_api::kinds::host_key::{Input, Output};
use argosy_api::rotation::RotationFields;
use argosy_api::{Problem, field};
use argosy_crypto::host_key::HostKeyAlgorithm;
use argosy_crypto::keys::line_fingerprint;
use argosy_model::catalog::HostKey;

use crate::dto::{Credential, Export, Extension, Request};

impl Extension for HostKey {
    fn build(input: Input, request: &mut Request<'_>) -> Result<Self, Problem> {
        let context = request.context;
        let current = context.view.host_keys.get(&request.key.name).map(|object| &object.spec);
        let algorithm = HostKeyAlgorithm::from_name(input.algorithm.as_deref().unwrap_or("ed25519"));

        let is_unchanged = |current: &&Self| match &input.algorithm {
            _ if input.private_key.is_some() => false,
            Some(name) if *name != current.algorithm => {
                algorithm.is_some() && algorithm == HostKeyAlgorithm::from_name(&current.algorithm)
            }
            _ => true,
        };

        let mut key = if let Some(current) = current.filter(is_unchanged) {
            request.uses_current = true;
            current.clone()
        } else {
            context.count_expensive()?;
            let pair = match (&input.private_key, algorithm) {
                (Some(pem), _) => {
                    let passphrase = input.passphrase.as_ref().map(|passphrase| passphrase.0.as_str());
                    let imported = argosy_crypto::host_key::import_host_key(&pem.0, passphrase);
                    imported.map_err(|error| request.invalid("private_key", error))?
                }
                (None, Some(algorithm)) => {
                    argosy_crypto::host_key::generate_host_key(algorithm).map_err(Problem::internal)?
                }
                (None, None) => {
                    let known = HostKeyAlgorithm::NAMES.join("`, `");
                    return Err(request.invalid("algorithm", format!("must be one of `{known}`")));
                }
            };

            let same_pair = current.filter(|current| current.public_key == pair.public);
            Self {
                private_key: context.seal(request.key, pair.private.as_bytes())?,
                certificate: same_pair.and_then(|current| current.certificate.clone()),
                algorithm: pair.algorithm,
                public_key: pair.public,
                created_at: context.now,
                rotation: Default::default(),
            }
        };

        match input.certificate {
            Update::Keep => request.uses_current |= key.certificate.is_some(),
            Update::Clear => key.certificate = None,
            // The current certificate is accepted again even if it has expired.
            Update::Set(line) if key.certificate.as_ref() == Some(&line) => {}
            Update::Set(line) => {
                let parsed = argosy_auth::parse_host_certificate(
                    &line,
                    &key.public_key,
                    context.now,
                    context.valid_at.is_none(),
                );
                key.certificate = Some(parsed.map_err(|error| request.invalid("certificate", error))?);
            }
        }

        Ok(key)
    }

    fn output(&self) -> Output {
        let fingerprint = line_fingerprint(&self.public_key);
        Output {
            fingerprint,
            rotation: RotationFields::of(self),
        }
    }

    fn export(&self, export: &mut Export) {
        if export.with_credentials {
            // Explicit, or a certificate on the target cluster would be kept.
            return export.set("certificate", &self.certificate);
        }
        export.omitted =
            vec!["private_key: a new key pair of the same type is generated where this is applied".to_owned()];
        if self.certificate.is_some() {
            export.remove(field!(Input, certificate));
            let note = "certificate: it is valid only for this key pair; sign the new one";
            export.omitted.push(note.to_owned());
        }
        if HostKeyAlgorithm::from_name(&self.algorithm).is_none() {
            export.remove(field!(Input, algorithm));
        }
    }

    /// The public key identifies the private one, so importing the same key again is not a change of credentials.
    fn credentials(&self) -> Option<Vec<Credential<'_>>> {
        Some(vec![("private_key", Some(self.public_key.as_bytes()))])
    }
}

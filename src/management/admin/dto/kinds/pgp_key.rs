//! Generates or imports an OpenPGP key.
//!
//! Only another private key replaces a private key. Another copy of the same key adds its renewals and revocations.

use argosy_api::kinds::pgp_key::{Algorithm, Input};
use argosy_api::rotation::RotationFields;
use argosy_api::{Problem, field};
use argosy_model::catalog::PgpKey;
use argosy_model::clock::UnixMillis;
use argosy_steps::openpgp::{Key, KeyAlgorithm};
use argosy_util::error::Message;

use crate::dto::{Credential, Export, Extension, Request};

/// Maximum length of an armored key, in bytes.
const MAX_KEY_BYTES: usize = 65_536;

impl Extension for PgpKey {
    fn build(input: Input, request: &mut Request<'_>) -> Result<Self, Problem> {
        let context = request.context;
        let current = context.view.pgp_keys.get(&request.key.name).map(|object| &object.spec);
        request.uses_current = true;

        let tenant = request.fields.get(field!(PgpKey, tenant)).cloned().unwrap_or_default();
        let tenant = serde_json::from_value(tenant).map_err(|error| request.invalid("tenant", error.to_string()))?;
        let partner = request.fields.get(field!(PgpKey, partner)).cloned().unwrap_or_default();
        let partner = serde_json::from_value(partner).map_err(|error| request.invalid("partner", error.to_string()))?;

        // A patch repeats the current public key.
        let public =
            (input.public_key.as_ref()).filter(|public| current.is_none_or(|current| current.public_key != **public));
        if let (Some(current), None, None) = (current, public, &input.private_key) {
            let is_ours = current.private_key.is_some();
            if (is_ours || input.public_key.is_none())
                && input.user_id.is_some_and(|user_id| user_id != current.user_id)
            {
                let reason = if is_ours {
                    Message::hinted(
                        "cannot be changed without a new key",
                        crate::dto::rotation::advice(request.key),
                    )
                } else {
                    Message::hinted("cannot be changed", "create a new key under another name")
                };
                return Err(request.invalid("user_id", reason));
            }

            return Ok(Self {
                tenant,
                partner,
                ..current.clone()
            });
        }

        context.count_expensive()?;
        let public = match public {
            Some(armored) if armored.len() > MAX_KEY_BYTES => return Err(request.invalid("public_key", too_large())),
            Some(armored) => Some(Key::from_public(armored).map_err(|error| request.invalid("public_key", error))?),
            None => None,
        };

        let mut key = match (&input.private_key, public) {
            (Some(private), _) if private.0.len() > MAX_KEY_BYTES => {
                return Err(request.invalid("private_key", too_large()));
            }
            (Some(private), public) => {
                let key = Key::from_private(&private.0, &input.passphrase.unwrap_or_default().0);
                let mut key = key.map_err(|error| request.invalid("private_key", error))?;
                if public.is_some_and(|public| !key.merge(&public)) {
                    return Err(request.invalid("public_key", "does not belong to `private_key`"));
                }
                key
            }
            (None, Some(public)) => public,
            (None, None) => generate(&input, request)?,
        };

        let previous = current.and_then(|current| Key::from_public(&current.public_key).ok());
        let is_same_key = previous.is_some_and(|previous| key.merge(&previous));
        let private = match (
            key.armored_private().map_err(Problem::internal)?,
            current.and_then(|key| key.private_key.clone()),
        ) {
            (Some(armored), _) => Some(context.seal(request.key, armored.as_bytes())?),
            (None, Some(_)) if !is_same_key => {
                let reason = Message::hinted(
                    "is a different key, and the current private key would be lost",
                    "use another name",
                );
                return Err(request.invalid("public_key", reason));
            }
            (None, kept) => kept,
        };

        let public = key.armored_public().map_err(Problem::internal)?;
        if public.len() > MAX_KEY_BYTES {
            return Err(request.invalid("public_key", too_large()));
        }

        Ok(Self {
            tenant,
            partner,
            public_key: public,
            private_key: private,
            fingerprint: key.fingerprint(),
            user_id: key.user_id(),
            created_at: UnixMillis(key.created_at() * 1000),
            expires_at: key.expires_at().map(|seconds| UnixMillis(seconds * 1000)),
            revoked: key.is_revoked(),
            rotation: Default::default(),
        })
    }

    fn output(&self) -> RotationFields {
        RotationFields::of(self)
    }

    fn export(&self, export: &mut Export) {
        if self.private_key.is_some() && !export.with_credentials {
            export.remove(field!(Input, public_key));
            export.omitted = vec!["private_key: a new key pair is generated where this key does not exist".to_owned()];
        }
    }

    /// The public key identifies the private one, so importing the same key again is not a change of credentials.
    fn credentials(&self) -> Option<Vec<Credential<'_>>> {
        Some(vec![(
            "private_key",
            self.private_key.as_ref().map(|_| self.public_key.as_bytes()),
        )])
    }
}

fn too_large() -> Message {
    Message::hinted(
        "is larger than 64KiB",
        "export the key with `gpg --export-options export-minimal`",
    )
}

fn generate(input: &Input, request: &Request<'_>) -> Result<Key, Problem> {
    let Some(user_id) = input.user_id.as_ref().filter(|user_id| !user_id.is_empty()) else {
        let reason = Message::hinted(
            "is required to generate a key",
            "to import one, give `public_key` or `private_key`",
        );
        return Err(request.invalid("user_id", reason));
    };
    let algorithm = match input.algorithm {
        None | Some(Algorithm::Ed25519) => KeyAlgorithm::Ed25519,
        Some(Algorithm::Rsa3072) => KeyAlgorithm::Rsa(3072),
        Some(Algorithm::Rsa4096) => KeyAlgorithm::Rsa(4096),
    };
    Key::generate(user_id, algorithm, input.valid_for.map(|span| span.0)).map_err(Problem::internal)
}

//! Validates the name and the base32 secret of a second factor.

use argosy_api::kinds::NoFields;
use argosy_api::{Problem, field};
use argosy_auth::totp::TotpSecret;
use argosy_model::catalog::{Totp, TotpOwner};

use crate::dto::{Credential, Export, Extension, Request};

impl Extension for Totp {
    fn build(_: NoFields, request: &mut Request<'_>) -> Result<Self, Problem> {
        if TotpOwner::parse(request.key.name.as_str()).is_none() {
            let reason = format!("must be {}", TotpOwner::FORMS);
            return Err(Problem::invalid("name", reason));
        }
        let secret = request.fields[field!(Totp, secret)]
            .as_str()
            .map(TotpSecret::parse)
            .transpose();
        let secret = secret.map_err(|error| request.invalid("secret", error))?;
        let mut spec: Self = request.parse()?;
        let current = request.context.view.totps.get(&request.key.name);
        match current.filter(|current| secret.as_ref().is_none_or(|secret| secret.id() == current.spec.id)) {
            // Giving the same secret again is not a change.
            Some(current) => {
                spec.id = current.spec.id;
                spec.self_enrolled = current.spec.self_enrolled;
                spec.secret = current.spec.secret.clone();
            }
            None => spec.id = secret.as_ref().map(TotpSecret::id).unwrap_or_default(),
        }
        Ok(spec)
    }

    fn output(&self) -> NoFields {
        NoFields {}
    }

    fn export(&self, export: &mut Export) {
        if !export.with_credentials {
            export.omit_object("a second factor is a credential");
        }
    }

    fn credentials(&self) -> Option<Vec<Credential<'_>>> {
        Some(vec![("secret", Some(&self.id.0))])
    }
}

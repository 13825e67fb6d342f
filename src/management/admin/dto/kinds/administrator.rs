//! Hashes the password of an administrator.

use argosy_api::Problem;
use argosy_api::kinds::administrator::{Input, Output};
use argosy_auth::password_policy;
use argosy_model::catalog::Administrator;

use crate::dto::credentials::Password;
use crate::dto::{Credential, Export, Extension, Request};

impl Extension for Administrator {
    fn build(input: Input, request: &mut Request<'_>) -> Result<Self, Problem> {
        let spec: Self = request.parse()?;
        let current = request.context.view.administrators.get(&request.key.name);
        let current = current.and_then(|object| object.spec.password.as_ref());
        let password = request.password(input.password, input.password_hash)?;
        if let Password::New(text) = &password
            && let Some(violation) = password_policy::administrator_violation(text, request.key.name.as_str())
        {
            return Err(request.invalid("password", violation));
        }

        // The precondition makes the catalog treat this as a reset, also if the caller is this administrator.
        request.uses_current |= current.is_some();

        let password = request.password_hash(password, current)?;
        Ok(Self { password, ..spec })
    }

    fn output(&self) -> Output {
        let password_set = self.password.is_some();
        Output { password_set }
    }

    fn export(&self, export: &mut Export) {
        export.password(self.password.as_ref());
    }

    fn credentials(&self) -> Option<Vec<Credential<'_>>> {
        Some(vec![("password", self.password.as_ref().map(|hash| hash.0.as_bytes()))])
    }
}

//! Checks a service's algorithms against those that the SSH and TLS libraries support.

use argosy_api::Problem;
use argosy_api::kinds::NoFields;
use argosy_model::catalog::Service;
use argosy_model::x509::KeyKind;

use crate::dto::{Extension, Request};

impl Extension for Service {
    fn build(_: NoFields, request: &mut Request<'_>) -> Result<Self, Problem> {
        let service: Self = request.parse()?;
        // Whether the algorithms suit the host keys is checked for the whole change, which may also replace the keys.
        argosy_model::ssh_algorithms::check(&service.ssh, &[])
            .map_err(|error| request.invalid(&format!("ssh.{}", error.field), error.reason))?;
        let stored = &request.context.view.certificates;
        let issued = service.tls.certificates.iter();
        let issued = issued.filter_map(|name| stored.get(name.name())?.spec.issued.as_ref());
        let keys: Vec<_> = issued.map(|issued| KeyKind::from_spki(&issued.key.public)).collect();
        argosy_net::tls::algorithms::provider(&service.tls, &keys)
            .map_err(|error| request.invalid(&format!("tls.{}", error.field), error.reason))?;
        Ok(service)
    }

    fn output(&self) -> NoFields {
        NoFields {}
    }
}

//! Checks a service's algorithms against those that the SSH and TLS libraries support.

use crate::admin::dto::{Extension, NoFields, Request};
use crate::admin::problem::Problem;
use crate::catalog::Service;
use crate::x509::KeyKind;

impl Extension for Service {
    type Input = NoFields;
    type Output = NoFields;

    fn build(_: NoFields, request: &mut Request<'_>) -> Result<Self, Problem> {
        let service: Self = request.parse()?;
        // Whether the algorithms suit the host keys is checked for the whole change, which may also replace the keys.
        crate::auth::ssh_algorithms::check(&service.ssh, &[])
            .map_err(|error| request.invalid(&format!("ssh.{}", error.field), error.reason))?;
        let stored = &request.context.view.certificates;
        let issued = service.tls.certificates.iter();
        let issued = issued.filter_map(|name| stored.get(name.name())?.spec.issued.as_ref());
        let keys: Vec<_> = issued.map(|issued| KeyKind::of(&issued.key.public)).collect();
        crate::listener::tls::algorithms::provider(&service.tls, &keys)
            .map_err(|error| request.invalid(&format!("tls.{}", error.field), error.reason))?;
        Ok(service)
    }

    fn output(&self) -> NoFields {
        NoFields {}
    }
}

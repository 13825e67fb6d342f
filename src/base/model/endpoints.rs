//! The addresses and fingerprints that a partner needs to connect.

use std::net::Ipv6Addr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::{Certificate, HostKey, Object, Rotatable, SETTINGS_NAME, Service, ServiceKind, View};
use crate::ids::Name;

/// One way to connect to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Endpoint {
    /// The service that listens.
    pub service: Name,
    /// The protocol, for display.
    pub protocol: String,
    /// The DNS name or IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The host and port as a URL.
    pub url: String,
    /// The host keys or certificates by which a client recognizes the server.
    pub fingerprints: Vec<Fingerprint>,
}

/// The fingerprint of a host key or certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Fingerprint {
    /// The key's algorithm, or `Certificate (SHA-256)`. During a rotation, that of the other key says when it is used.
    pub label: String,
    /// The fingerprint as clients show it.
    pub value: String,
}

/// Iterates over the enabled services that allow `account`, which is a member of `groups`.
pub fn services<'a>(
    view: &'a View,
    account: &'a Name,
    groups: &'a [Name],
) -> impl Iterator<Item = &'a Object<Service>> {
    let local = view.accounts.get(account);
    let tenant = view.tenant(local.as_ref().and_then(|local| local.spec.tenant.as_ref()));
    view.services.values().map(|object| &**object).filter(move |object| {
        let service = &object.spec;
        let is_enabled = service.enabled || service.nodes.values().any(|node| node.enabled == Some(true));
        service.admits(Some(account), groups)
            && is_enabled
            && tenant.is_none_or(|tenant| tenant.uses_service(&object.name))
            && service.http.redirect_port.is_none()
    })
}

/// Returns the endpoints for `account`, which is a member of `groups`: SFTP first, and unencrypted ones last.
/// `fallback_host` applies without a `public_host`.
pub fn for_account(view: &View, account: &Name, groups: &[Name], fallback_host: &str) -> Vec<Endpoint> {
    let host = public_host(view).unwrap_or(fallback_host.trim_matches(['[', ']']));
    let mut endpoints = Vec::new();

    let mut services: Vec<_> = services(view, account, groups).collect();
    services.sort_by_key(|service| (service.spec.kind != ServiceKind::Sftp, !service.spec.kind.is_tls()));

    for Object { name, spec, .. } in services {
        let mut add = |protocol: &str, path: &str| {
            endpoints.push(Endpoint {
                service: name.clone(),
                protocol: protocol.to_owned(),
                host: host.to_owned(),
                port: spec.public_port.unwrap_or(spec.port),
                url: origin(spec, host) + path,
                fingerprints: fingerprints(view, spec),
            });
        };

        match spec.kind {
            ServiceKind::Sftp => add("SFTP", ""),
            ServiceKind::Ftp => add("FTP (not encrypted)", ""),
            ServiceKind::Ftps => add("FTPS (explicit TLS)", ""),
            ServiceKind::FtpsImplicit => add("FTPS (implicit TLS)", ""),
            ServiceKind::Http | ServiceKind::Https => {
                let (web, dav) = if spec.kind.is_tls() {
                    ("Web client", "WebDAV")
                } else {
                    ("Web client (not encrypted)", "WebDAV (not encrypted)")
                };
                if spec.http.web_client {
                    add(web, "/");
                }
                if spec.http.webdav {
                    add(dav, "/dav/");
                }
            }
        }
    }

    endpoints
}

/// Returns a service that serves the web client to `account`, which is a member of `groups`. It prefers HTTPS.
pub fn web_service<'a>(view: &'a View, account: &'a Name, groups: &'a [Name]) -> Option<&'a Service> {
    let services = services(view, account, groups).map(|object| &object.spec);
    services
        .filter(|service| matches!(service.kind, ServiceKind::Http | ServiceKind::Https) && service.http.web_client)
        .min_by_key(|service| !service.kind.is_tls())
}

/// Returns the URL of `service` without a path, or `None` if `public_host` is not set.
pub fn web_url(view: &View, service: &Service) -> Option<String> {
    public_host(view).map(|host| origin(service, host))
}

fn public_host(view: &View) -> Option<&str> {
    view.settings.get(SETTINGS_NAME)?.spec.public_host.as_deref()
}

/// Returns the URL of `service` on `host`, without a path.
pub fn origin(service: &Service, host: &str) -> String {
    let (scheme, default_port) = match service.kind {
        ServiceKind::Sftp => ("sftp", 22),
        ServiceKind::Ftp => ("ftp", 21),
        ServiceKind::Ftps => ("ftpes", 21),
        ServiceKind::FtpsImplicit => ("ftps", 990),
        ServiceKind::Http => ("http", 80),
        ServiceKind::Https => ("https", 443),
    };
    let origin = match host.parse::<Ipv6Addr>() {
        Ok(_) => format!("{scheme}://[{host}]"),
        Err(_) => format!("{scheme}://{host}"),
    };
    match service.public_port.unwrap_or(service.port) {
        port if port == default_port => origin,
        port => format!("{origin}:{port}"),
    }
}

/// Returns the fingerprint of the current key, and during a rotation that of the other one.
fn versions<T: Rotatable>(spec: &T, label: fn(&T) -> &str) -> Vec<Fingerprint> {
    let mut all = vec![Fingerprint {
        label: label(spec).to_owned(),
        value: spec.fingerprint(),
    }];
    all.extend(spec.rotation().other().map(|other| Fingerprint {
        label: format!("{}{}", label(other), spec.rotation().label_suffix()),
        value: other.fingerprint(),
    }));
    all.retain(|fingerprint| !fingerprint.value.is_empty());
    all
}

fn fingerprints(view: &View, service: &Service) -> Vec<Fingerprint> {
    let host_keys = service
        .host_keys
        .iter()
        .filter_map(|key| view.host_keys.get(key.name()))
        .flat_map(|object| {
            versions::<HostKey>(&object.spec, |key| key.public_key.split(' ').next().unwrap_or_default())
        });
    let certificates = service
        .tls
        .certificates
        .iter()
        .filter_map(|certificate| view.certificates.get(certificate.name()))
        .flat_map(|object| versions::<Certificate>(&object.spec, |_| "Certificate (SHA-256)"));
    match service.kind {
        ServiceKind::Sftp => host_keys.collect(),
        ServiceKind::Http => Vec::new(),
        _ => certificates.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_uses_the_public_port_and_omits_the_default() {
        for (kind, public_port, host, expected) in [
            (ServiceKind::Https, Some(443), "example.org", "https://example.org"),
            (ServiceKind::Https, None, "example.org", "https://example.org:8000"),
            (
                ServiceKind::Sftp,
                Some(2222),
                "2001:db8::1",
                "sftp://[2001:db8::1]:2222",
            ),
        ] {
            let service = Service {
                public_port,
                ..Service::http(kind, 8000)
            };
            assert_eq!(origin(&service, host), expected);
        }
    }
}

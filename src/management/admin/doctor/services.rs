//! The checks of the services and their certificates.

use std::collections::BTreeSet;
use std::net::IpAddr;

use argosy_model::catalog::{Kind, Network, Object, PassiveAddress, Service, SshPolicy};
use argosy_model::x509::CertificateMetadata;

use super::measurements::passive_address;
use super::status::{self, Topic};
use super::{Facts, Findings, is_public};

/// Returns the services that are enabled on some node.
fn enabled(facts: &Facts) -> Vec<&Object<Service>> {
    let mut services = Vec::from_iter(facts.view.services.values().map(|service| &**service));
    services.retain(|service| {
        facts
            .status
            .nodes
            .iter()
            .any(|node| service.spec.is_enabled_on(&node.member.name))
    });
    services
}

pub(super) fn services(facts: &Facts, found: &mut Findings) {
    for Object { name, spec, .. } in enabled(facts) {
        let is_private = |network: &Network| network.is_private() || network.0.network().is_loopback();
        let is_internal = spec
            .allowed_networks
            .listed()
            .is_some_and(|networks| networks.iter().all(is_private));
        if spec.accepts_unencrypted() && spec.http.redirect_port.is_none() && !is_internal {
            let summary = format!("service `{name}` accepts passwords or files without TLS");
            let fix =
                format!("require TLS, or limit it with `argosy service set {name} --allowed-network PRIVATE_NETWORK`");
            found
                .warn(None, &summary, &fix)
                .about_field(Kind::Service, name.as_str(), "allowed_networks");
        }

        let ssh = &spec.ssh;
        let mut algorithms = ssh.signature_algorithms.iter().chain(&ssh.host_key_algorithms);
        let is_legacy =
            ssh.policy == SshPolicy::Legacy || ssh.legacy_dsa || algorithms.any(|algorithm| algorithm == "ssh-rsa");
        if spec.kind.is_ssh() && is_legacy {
            let fix = format!(
                "run `argosy service set {name} --ssh-policy standard --legacy-dsa false`, and list no such algorithm"
            );
            found
                .warn(
                    None,
                    &format!("service `{name}` accepts SSH algorithms with SHA-1 or CBC"),
                    &fix,
                )
                .about_field(Kind::Service, name.as_str(), "ssh.policy");
        }

        let flags = [
            (
                "--publish-unclosed-uploads",
                "ssh.publish_unclosed_uploads",
                ssh.publish_unclosed_uploads,
            ),
            (
                "--allow-missing-close-notify",
                "ftp.allow_missing_close_notify",
                spec.ftp.allow_missing_close_notify,
            ),
        ];
        for (flag, field, is_set) in flags {
            if is_set {
                let summary = format!("service `{name}` can publish truncated uploads");
                found
                    .warn(None, &summary, &format!("run `argosy service set {name} {flag} false`"))
                    .about_field(Kind::Service, name.as_str(), field);
            }
        }
    }
}

pub(super) fn certificates(facts: &Facts, found: &mut Findings) {
    let replace =
        "get one with ACME or `argosy certificate import`, and use it in the service; see docs/how-to/acme.md";
    let public_host = facts.view.settings().public_host;

    let mut used = BTreeSet::new();
    for Object { name, spec, .. } in enabled(facts) {
        let mut leaves: Vec<&CertificateMetadata> = Vec::new();
        for reference in &spec.tls.certificates {
            used.insert(reference.name());
            let certificate = facts.view.certificates.get(reference.name());
            leaves.extend(certificate.and_then(|certificate| certificate.spec.metadata()));
        }

        if let Some(host) = &public_host
            && !leaves.is_empty()
            && !leaves.iter().any(|leaf| names_host(leaf, host))
        {
            found
                .warn(
                    None,
                    &format!("no certificate of service `{name}` names the public host {host}"),
                    replace,
                )
                .about_field(Kind::Service, name.as_str(), "tls.certificates");
        }
    }

    for name in used {
        let Some(certificate) = facts.view.certificates.get(name) else {
            continue;
        };
        let Some(leaf) = certificate.spec.metadata() else {
            found
                .error(
                    None,
                    &format!("certificate `{name}` is in use, but has not been issued"),
                    replace,
                )
                .about(Kind::Certificate, name.as_str());
            continue;
        };

        if certificate.spec.not_after().is_some_and(|end| end < facts.now) {
            found
                .error(
                    None,
                    &format!("certificate `{name}` is in use, but has expired"),
                    replace,
                )
                .about(Kind::Certificate, name.as_str());
        } else if leaf.is_self_issued() {
            found
                .warn(
                    None,
                    &format!("certificate `{name}` is self-signed, so clients do not trust it"),
                    replace,
                )
                .about(Kind::Certificate, name.as_str());
        }
    }

    status::adopt(
        facts,
        found,
        Topic::Certificates,
        "renew or replace it; see docs/concepts/tls.md",
    );
}

fn names_host(leaf: &CertificateMetadata, host: &str) -> bool {
    if let Ok(address) = host.parse::<IpAddr>() {
        return leaf.names.contains(&format!("ip:{address}"));
    }
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let wildcard = host.split_once('.').map(|(_, parent)| format!("dns:*.{parent}"));
    leaf.names.contains(&format!("dns:{host}")) || wildcard.is_some_and(|wildcard| leaf.names.contains(&wildcard))
}

pub(super) fn passive_addresses(facts: &Facts, found: &mut Findings) {
    for service in enabled(facts) {
        check_announced(facts, found, service);
        if !service.spec.proxy_networks.is_empty() {
            check_distinct(facts, found, service);
        }
    }
}

/// Checks that clients can reach the address that each node announces.
fn check_announced(facts: &Facts, found: &mut Findings, service: &Object<Service>) {
    let Object { name, spec, .. } = service;
    let public_host = facts.view.settings().public_host;
    let is_on_internet = public_host.is_some_and(|host| host.parse::<IpAddr>().is_ok_and(is_public));
    let fix = "set the passive address (`--passive-address`) to the address that clients reach; see docs/how-to/ftps-behind-nat.md";

    for node in facts.status.nodes.iter().map(|node| node.member.name.as_str()) {
        let Some(announced) = passive_address(spec, node) else {
            continue;
        };
        let Some(measured) = facts.measurements.get(node) else {
            found.is_incomplete = true;
            continue;
        };

        let address = match announced {
            PassiveAddress::Address(address) => Some(IpAddr::V4(*address)),
            PassiveAddress::Name(host) => {
                let resolved = measured.resolved.get(host).copied();
                if resolved.is_none() {
                    let summary = format!("the passive address {host} of service `{name}` cannot be resolved to IPv4");
                    found.error(Some(node), &summary, fix).about_field(
                        Kind::Service,
                        name.as_str(),
                        "ftp.passive_address",
                    );
                }
                resolved
            }
            PassiveAddress::Connection if spec.proxy_networks.is_empty() && spec.gateways.is_empty() => {
                measured.own_addresses.iter().copied().find(IpAddr::is_ipv4)
            }
            PassiveAddress::Connection => None,
        };

        if let Some(address) = address
            && is_on_internet
            && !is_public(address)
        {
            let summary =
                format!("service `{name}` announces the private address {address} to clients on the Internet");
            found
                .warn(Some(node), &summary, fix)
                .about_field(Kind::Service, name.as_str(), "ftp.passive_address");
        }
    }
}

/// Checks that a load balancer can tell for which node a data connection is.
fn check_distinct(facts: &Facts, found: &mut Findings, service: &Object<Service>) {
    let Object { name, spec, .. } = service;
    let nodes = Vec::from_iter(facts.status.nodes.iter().map(|node| node.member.name.as_str()));
    for (index, node) in nodes.iter().copied().enumerate() {
        let Some(address) = passive_address(spec, node) else {
            continue;
        };
        let (first, last) = spec.passive_ports_on(node);
        let collides = |other: &&str| {
            let (other_first, other_last) = spec.passive_ports_on(other);
            passive_address(spec, other) == Some(address) && first <= other_last && other_first <= last
        };
        if let Some(other) = nodes[..index].iter().copied().find(collides) {
            let summary = format!("service `{name}` has the same passive address and ports as on {other}");
            let fix = format!(
                "run `argosy service override {name} {node} --passive-ports FIRST-LAST`, and forward that range to the \
                 node; see docs/how-to/load-balancer.md"
            );
            found
                .error(Some(node), &summary, &fix)
                .about_field(Kind::Service, name.as_str(), "nodes");
        }
    }
}

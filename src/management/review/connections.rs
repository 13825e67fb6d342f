//! Who can no longer connect or log in, beyond what the comparison of access finds.

use std::collections::BTreeSet;

use argosy_api::findings::FindingCode as Code;
use argosy_crypto::keys::line_fingerprint;
use argosy_model::catalog::{
    Account, ApiToken, Authority, Ban, BanTarget, Certificate, ClientCertificates, Gateway, IdentityProvider, Kind,
    ObjectKey, Rotatable, Service, ServiceKind, SshPolicy, Totp, TotpOwner, View, inherit,
};
use argosy_model::ids::Name;
use argosy_model::x509::CertificateMetadata;

use crate::access::NO_LOGIN;
use crate::findings::{Subject, bounded, words};
use crate::report::{Report, loses};

impl Report<'_> {
    /// Names those who may use a service before the change.
    fn clients_of(&mut self, name: &Name, service: &Service) -> Subject {
        if let Some(known) = self.clients.get(name) {
            return known.clone();
        }
        let view = self.before;
        let mut all = BTreeSet::new();
        for account in view.accounts.iter() {
            let spec = &account.spec;
            let is_admitted = service.accounts.is_any()
                || service.admits(Some(&account.name), &inherit::group_names(view, Some(account.clone())));
            let is_offered = view
                .tenant(spec.tenant.as_ref())
                .is_none_or(|tenant| tenant.uses_service(name));
            if is_admitted && is_offered && view.is_account_enabled(spec) {
                all.insert(match &spec.partner {
                    Some(partner) => self.subject(Kind::Partner, partner),
                    None => self.subject(Kind::Account, &account.name),
                });
            }
        }
        let subject = Subject::join(&all).unwrap_or_else(|| Subject::phrase("clients".to_owned()));
        self.clients.insert(name.clone(), subject.clone());
        subject
    }

    /// Says something of the users of a service, if it runs before and after the change.
    fn tell_clients(&mut self, code: Code, service: &Name, predicate: String) {
        if let Some(old) = running(self.before, service)
            && running(self.after, service).is_some()
        {
            let clients = self.clients_of(service, old);
            self.say(code, [clients], predicate);
        }
    }

    fn refuse(&mut self, service: &Name, how: &str) {
        let predicate = format!("no longer be able to connect to service `{service}` {how}");
        self.tell_clients(Code::ConnectionLost, service, predicate);
    }

    fn services_using(&self, key: &ObjectKey) -> Vec<Name> {
        let services = self.before.referrers(key).filter(|user| user.kind == Kind::Service);
        services.map(|service| service.name).collect()
    }

    pub fn service(&mut self, name: &Name, old: &Service, new: Option<&Service>) {
        if serves_as2(old) && !new.is_some_and(serves_as2) {
            let senders = self
                .before
                .partners_with_as2()
                .filter(|(_, as2)| as2.receive.account.is_some());
            let senders = Vec::from_iter(senders.flat_map(|(partner, _)| self.one(Kind::Partner, &partner.name)));
            self.say(
                Code::ConnectionLost,
                senders,
                format!("no longer be able to send AS2 messages to service `{name}`"),
            );
        }

        let Some(new) = new else { return };

        let port = old.public_port.unwrap_or(old.port);
        if port != new.public_port.unwrap_or(new.port) {
            self.refuse(name, &format!("on port {port}"));
        }
        for gateway in old.gateways.iter().filter(|gateway| !new.gateways.contains(gateway)) {
            self.refuse(name, &format!("through gateway `{gateway}`"));
        }

        if let Some(networks) = new.allowed_networks.listed() {
            let known = old.allowed_networks.listed();
            if !known.is_some_and(|known| {
                known
                    .iter()
                    .all(|inner| networks.iter().any(|outer| outer.contains(&**inner)))
            }) {
                self.refuse(name, "from outside its new list of networks");
            }
        }

        let needs_certificate = |service: &Service| service.tls.client_certificates == ClientCertificates::Required;
        let loses_ca =
            loses(&old.user_authorities, &new.user_authorities) || loses(&old.tls.authorities, &new.tls.authorities);
        for (is_lost, how) in [
            (old.kind != new.kind, "with the present protocol"),
            (
                new.address.is_some() && old.address != new.address,
                "except at its new address",
            ),
            (old.tls.min_version < new.tls.min_version, "with TLS 1.2"),
            (loses_algorithms(old, new), "with the algorithms that it stops offering"),
            (
                needs_certificate(new) && !needs_certificate(old),
                "without a client certificate",
            ),
            (loses_ca, "with certificates of the CA that it stops trusting"),
            (allows_clear(old) && !allows_clear(new), "without TLS"),
            (old.ftp.active && !new.ftp.active, "in active mode"),
            (old.http.webdav && !new.http.webdav, "with WebDAV"),
            (old.http.file_api && !new.http.file_api, "with the file API"),
            (old.http.web_client && !new.http.web_client, "with a browser"),
        ] {
            if is_lost {
                self.refuse(name, how);
            }
        }

        if allows_clear(new) && !allows_clear(old) {
            self.tell_clients(
                Code::ProtectionLost,
                name,
                format!("be able to use service `{name}` in clear"),
            );
        }

        self.identity(name);
    }

    /// Compares the host keys and certificates by which clients recognize a service.
    fn identity(&mut self, name: &Name) {
        let before = self.before;
        let after = self.after;
        let (Some(old), Some(new)) = (running(before, name), running(after, name)) else {
            return;
        };

        let kept = presented_keys(after, new);
        for fingerprint in presented_keys(before, old).difference(&kept) {
            self.refuse(name, &format!("if they have pinned its host key {fingerprint}"));
        }

        let old = presented_certificates(before, old);
        let new = presented_certificates(after, new);
        if let Some(lost) = lost_names(&old, &new) {
            self.refuse(name, &format!("as {lost}, which its certificate does not name"));
            return;
        }

        for replaced in old
            .iter()
            .filter(|old| new.iter().all(|new| new.fingerprint != old.fingerprint))
        {
            if replaced.is_self_issued() || new.iter().all(|new| new.is_self_issued()) {
                self.refuse(name, "until they trust its new certificate");
            } else {
                let predicate =
                    format!("need the new certificate of service `{name}` only if they have pinned the old one");
                self.tell_clients(Code::OtherEffect, name, predicate);
            }
        }
    }

    pub fn host_key(&mut self, key: &ObjectKey) {
        for service in self.services_using(key) {
            self.identity(&service);
        }
    }

    pub fn certificate(&mut self, key: &ObjectKey, old: &Certificate, new: Option<&Certificate>) {
        if let Some(new) = new.filter(|new| new.fingerprint() == old.fingerprint()) {
            self.prepared_certificate(key, new);
        }
        let Some(new) = new.filter(|new| old.issued.is_some() && new.fingerprint() != old.fingerprint()) else {
            return;
        };
        for user in Vec::from_iter(self.after.referrers(key)) {
            match user.kind {
                Kind::Service => self.identity(&user.name),
                Kind::Partner => self.say(
                    Code::ConnectionLost,
                    self.one(user.kind, &user.name),
                    super::transfers::NEEDS_CERTIFICATE,
                ),
                Kind::Settings => {
                    if let Some(lost) = lost_names(old.metadata().as_slice(), new.metadata().as_slice()) {
                        self.say(
                            Code::ConnectionLost,
                            words("administrators"),
                            format!("get a certificate warning at {lost}"),
                        );
                    }
                }
                _ => {}
            }
        }
    }

    /// Reports the names that a rotation will lose, because a scheduled switch has no review.
    fn prepared_certificate(&mut self, key: &ObjectKey, current: &Certificate) {
        let Some(next) = current.rotation.next.as_deref().and_then(Certificate::metadata) else {
            return;
        };
        for name in self.services_using(key) {
            let Some(service) = running(self.after, &name) else {
                continue;
            };
            let old = presented_certificates(self.after, service);
            let mut new = old.clone();
            new.retain(|leaf| Some(*leaf) != current.metadata());
            new.push(next);
            if let Some(lost) = lost_names(&old, &new) {
                self.refuse(
                    &name,
                    &format!("as {lost} after the switch to the prepared certificate"),
                );
            }
        }
    }

    pub fn authority(&mut self, key: &ObjectKey, old: &Authority, new: Option<&Authority>) {
        let Some(new) = new else { return };
        let is_removed = loses(&old.keys, &new.keys) || loses(&old.certificates, &new.certificates);
        let revokes = loses(&new.revoked_serials, &old.revoked_serials)
            || loses(&new.revoked_ids, &old.revoked_ids)
            || loses(&new.revoked_keys, &old.revoked_keys);
        for service in self.services_using(key) {
            if is_removed {
                self.refuse(
                    &service,
                    &format!("with certificates of the CA that is removed from {key}"),
                );
            }
            if revokes {
                self.refuse(&service, &format!("with the certificates that {key} revokes"));
            }
        }
    }

    pub fn gateway(&mut self, name: &Name, old: &Gateway, new: Option<&Gateway>) {
        let stays = new.is_some_and(|new| new.enabled && (old.key().is_none() || new.key().is_some()));
        if !old.enabled || stays {
            return;
        }

        let after = self.after;
        let is_spare =
            |other: &Name| other != name && after.gateways.get(other).is_some_and(|other| other.spec.enabled);
        for kind in [Kind::Service, Kind::Storage, Kind::Partner] {
            for user in after.objects(kind).mentioning(name.as_str()) {
                let gateways = user.spec.gateways();
                if !gateways.contains(name) {
                    continue;
                }

                if kind == Kind::Service {
                    self.refuse(&user.name, &format!("through gateway `{name}`"));
                } else if !gateways.iter().any(is_spare) {
                    let predicate = format!("be unreachable without gateway `{name}`");
                    self.say(Code::WorkStops, self.one(kind, &user.name), predicate);
                    let stopped = self.transfers_using(&ObjectKey::new(kind, &user.name));
                    self.say(Code::WorkStops, stopped, format!("fail without gateway `{name}`"));
                }
            }
        }
    }

    pub fn account(&mut self, name: &Name, old: &Account, new: Option<&Account>) {
        let reset = new.filter(|new| new.ends_password_of(old));
        if let Some(new) = reset {
            self.revoked_with_password(name, old, new);
        }

        let Some(new) = new.filter(|new| old.enabled && new.enabled) else {
            return;
        };
        let is_replaced = old.password.is_some() && new.password.is_some() && old.password != new.password;
        let loses_token = old
            .tokens
            .iter()
            .any(|old| new.tokens.iter().all(|new| new.secret_hash != old.secret_hash));

        let subject = self.one(Kind::Account, name);
        self.say_if(
            Code::AccessLost,
            &subject,
            &[
                (is_replaced, "need the new password to log in"),
                (
                    loses_token && reset.is_none(),
                    "no longer be able to use the token that is revoked",
                ),
            ],
        );
        if old.email.is_some() && new.email.is_none() {
            self.say(Code::NotificationLost, subject, "no longer get mail");
        }
    }

    /// Lists the keys, tokens and share links that an account has created and loses with its password.
    fn revoked_with_password(&mut self, name: &Name, old: &Account, new: &Account) {
        let keys = old
            .keys
            .iter()
            .filter(|key| old.is_self_added(key) && !new.is_self_added(key));
        let keys = Vec::from_iter(keys.map(|key| line_fingerprint(&key.key)));

        let tokens = old.tokens.iter().filter(|token| !new.tokens.contains(token));
        let tokens = Vec::from_iter(tokens.map(|token| format!("`{}`", token.name)));

        let change = self.change;
        let remaining = change.after.operational.shares.all();
        let shares = change.before.operational.shares.of_account(&name.clone().into());
        let shares = shares.filter(|share| !remaining.contains_key(&share.id));
        let shares = Vec::from_iter(shares.map(|share| format!("`{}`", share.id)));

        let subject = self.one(Kind::Account, name);
        for (label, names) in [("SSH keys", keys), ("tokens", tokens), ("share links", shares)] {
            if !names.is_empty() {
                let names = bounded(names.iter().map(String::as_str));
                let predicate = format!("lose the {label} that it has created itself: {names}");
                self.say(Code::AccessLost, subject.clone(), predicate);
            }
        }
    }

    pub fn api_token(&mut self, name: &Name, old: &ApiToken, new: Option<&ApiToken>) {
        if new.is_some_and(|new| new.secret_hash != old.secret_hash) {
            self.say(
                Code::AccessLost,
                words(format!("programs that use API token `{name}`")),
                "need the new secret",
            );
        }
    }

    pub fn identity_provider(&mut self, name: &Name, old: &IdentityProvider, new: Option<&IdentityProvider>) {
        if old.enabled && !new.is_some_and(|new| new.enabled) {
            self.say(Code::AccessLost, words(format!("users of {name}")), NO_LOGIN);
        }
    }

    pub fn totp(&mut self, name: &Name, old: &Totp, new: Option<&Totp>) {
        let Some(owner) = TotpOwner::parse(name.as_str()) else {
            return;
        };
        let parent = owner.parent();
        if self.after.contains(parent.kind, &parent.name) && new.is_none_or(|new| new.id != old.id) {
            let user = match &owner.provider {
                Some(provider) => words(format!("user `{}` of {provider}", owner.name)),
                None => self.one(parent.kind, &parent.name),
            };
            self.say(
                Code::AccessLost,
                user,
                "no longer be able to use the present one-time codes",
            );
        }
    }

    pub fn ban(&mut self, old: Option<&Ban>, new: Option<&Ban>) {
        let Some(new) = new.filter(|new| old.is_none_or(|old| old.target != new.target)) else {
            return;
        };
        let banned = match &new.target {
            BanTarget::Account(name) => self.one(Kind::Account, name),
            BanTarget::Network(network) => words(format!("clients in {network}")),
        };
        self.say(Code::AccessLost, banned, "be refused while the ban lasts");
    }
}

fn running<'a>(view: &'a View, name: &Name) -> Option<&'a Service> {
    let service = &view.services.get(name)?.spec;
    let is_enabled = service.enabled || service.nodes.values().any(|node| node.enabled == Some(true));
    is_enabled.then_some(service)
}

fn serves_as2(service: &Service) -> bool {
    service.enabled && service.http.as2 && matches!(service.kind, ServiceKind::Http | ServiceKind::Https)
}

fn allows_clear(service: &Service) -> bool {
    match service.kind {
        ServiceKind::Sftp | ServiceKind::Https => false,
        ServiceKind::Http => service.http.redirect_port.is_none(),
        ServiceKind::FtpsImplicit => !service.ftp.require_tls_data,
        ServiceKind::Ftp | ServiceKind::Ftps => !service.ftp.require_tls_control || !service.ftp.require_tls_data,
    }
}

fn loses_algorithms(old: &Service, new: &Service) -> bool {
    // Each preset includes those before it, except for that of FIPS. An empty list stands for the preset.
    let is_stricter =
        new.ssh.policy < old.ssh.policy || (new.ssh.policy == SshPolicy::FipsNames && new.ssh.policy != old.ssh.policy);
    let lists = [
        [&old.ssh.key_exchanges, &new.ssh.key_exchanges],
        [&old.ssh.ciphers, &new.ssh.ciphers],
        [&old.ssh.macs, &new.ssh.macs],
        [&old.ssh.host_key_algorithms, &new.ssh.host_key_algorithms],
        [&old.ssh.signature_algorithms, &new.ssh.signature_algorithms],
        [&old.tls.cipher_suites, &new.tls.cipher_suites],
        [&old.tls.key_exchanges, &new.tls.key_exchanges],
    ];
    let is_shorter = lists
        .into_iter()
        .any(|[old, new]| !new.is_empty() && (old.is_empty() || loses(old, new)));
    is_stricter || is_shorter || (old.ssh.legacy_dsa && !new.ssh.legacy_dsa)
}

/// Returns the fingerprint of the first host key of each algorithm.
fn presented_keys(view: &View, service: &Service) -> BTreeSet<String> {
    let mut algorithms = BTreeSet::new();
    let keys = service
        .host_keys
        .iter()
        .filter_map(|key| view.host_keys.get(key.name()));
    let presented = keys.filter(|key| algorithms.insert(key.spec.algorithm.clone()));
    presented.map(|key| key.spec.fingerprint()).collect()
}

fn presented_certificates<'a>(view: &'a View, service: &Service) -> Vec<&'a CertificateMetadata> {
    let names = service.tls.certificates.iter();
    names
        .filter_map(|name| view.certificates.get(name.name())?.spec.metadata())
        .collect()
}

/// Lists the host names and addresses for which only the old certificates are valid.
fn lost_names(old: &[&CertificateMetadata], new: &[&CertificateMetadata]) -> Option<String> {
    let kept = BTreeSet::from_iter(new.iter().flat_map(|leaf| &leaf.names));
    let mut lost = BTreeSet::new();
    for name in old.iter().flat_map(|leaf| &leaf.names) {
        let wildcard = name
            .split_once('.')
            .map(|(_, domain)| format!("dns:*.{domain}"))
            .unwrap_or_default();
        if !kept.iter().any(|kept| **kept == *name || **kept == wildcard) {
            lost.extend(name.strip_prefix("dns:").or(name.strip_prefix("ip:")));
        }
    }
    (!lost.is_empty()).then(|| bounded(lost))
}

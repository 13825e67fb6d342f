//! The sheet with what a partner needs to know. It names none of our storages or transfers.

use std::sync::Arc;

use argosy_api::Problem;
use argosy_api::onboarding::{PartnerSheet, SheetFile, SheetFileFormat, SheetSection};
use argosy_crypto::certificates::pem;
use argosy_crypto::keys::line_fingerprint;
use argosy_model::catalog::{
    Account, As2Receipt, As2Settings, CronSchedule, ExpectedFile, GrantScope, Kind, Object, Operations, Partner,
    Rotatable, ServiceKind, Step, Storage, StorageBackend, Transfer, View, inherit,
};
use argosy_model::clock::UnixMillis;
use argosy_model::endpoints;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::text::capitalize;
use serde_json::{Value, json};

use crate::blueprint::web_services;

/// Maximum number of objects of one kind on a sheet.
const MAX_OBJECTS: usize = 100;

/// Returns the sheet of the partner `name`. `fallback_host` applies if the settings have no public host.
pub fn of(view: &View, name: &Name, fallback_host: Option<&str>) -> Result<PartnerSheet, Problem> {
    let partner = view.partners.get(name);
    let partner = partner.ok_or_else(|| Problem::not_found(Kind::Partner, name))?;
    let settings = view.settings();
    let host = settings.public_host.as_deref().or(fallback_host).unwrap_or("localhost");

    let mut writer = Writer {
        view,
        partner,
        host,
        shows_host: false,
        sheet: PartnerSheet::default(),
    };
    writer.sheet.title = match &settings.organization {
        Some(organization) => format!("File exchange between {organization} and {}", partner.title()),
        None => format!("File exchange with {}", partner.title()),
    };

    let names = |kind: Kind| view.objects(kind).names_of_partner(name).into_iter().take(MAX_OBJECTS);
    for account in names(Kind::Account).filter_map(|name| view.accounts.get(&name)) {
        writer.add_account(&account);
    }
    if let Some(as2) = &partner.spec.as2 {
        writer.add_as2(as2);
    }
    for storage in names(Kind::Storage).filter_map(|name| view.storages.get(&name)) {
        writer.add_server(&storage.spec);
    }

    let mut files = SheetSection::new("Files");
    for transfer in names(Kind::Transfer).filter_map(|name| view.transfers.get(&name)) {
        writer.add_transfer(&transfer.spec, &mut files);
    }
    for expected in names(Kind::ExpectedFile).filter_map(|name| view.expected_files.get(&name)) {
        writer.add_deadline(&expected.spec, &mut files);
    }
    writer.add(files);

    if writer.shows_host && settings.public_host.is_none() {
        let warning = format!(
            "the sheet gives {host} as our address; if partners use another, set the public host name: \
             `argosy settings set --public-host HOST`"
        );
        writer.sheet.warnings.push(warning);
    }

    Ok(writer.sheet)
}

struct Writer<'a> {
    view: &'a View,
    partner: &'a Object<Partner>,
    host: &'a str,
    shows_host: bool,
    sheet: PartnerSheet,
}

impl Writer<'_> {
    fn add(&mut self, section: SheetSection) {
        if !section.facts.is_empty() && !self.sheet.sections.contains(&section) {
            self.sheet.sections.push(section);
        }
    }

    fn attach(&mut self, format: SheetFileFormat, section: SheetSection, content: String) {
        if self.sheet.files.iter().all(|file| file.content != content) {
            self.sheet.files.push(SheetFile {
                format,
                section,
                content,
            });
        }
    }

    fn add_account(&mut self, account: &Arc<Object<Account>>) {
        let view = self.view;
        let spec = &account.spec;
        let has_password = spec.password.is_some() || spec.invitation.is_some();

        let as2_account = self
            .partner
            .spec
            .as2
            .as_ref()
            .and_then(|as2| as2.receive.account.as_deref());
        if as2_account == Some(&account.name) && !has_password && spec.keys.is_empty() {
            return;
        }

        let mut login = SheetSection::new("Your login");
        login.add("User name", account.name.as_str());
        for key in &spec.keys {
            login.add("Your SSH key", &line_fingerprint(&key.key));
        }
        for grant in spec.home.iter().chain(&spec.mounts).flat_map(|mount| &mount.grants) {
            if let GrantScope::Below(path) = &grant.scope
                && grant.allow != Operations::NONE
            {
                login.add(&format!("Folder {path}"), &capitalize(grant.allow.describe()));
            }
        }
        self.add(login);

        let groups = inherit::group_names(view, Some(account.clone()));
        let mut offered = endpoints::for_account(view, &account.name, &groups, self.host);
        let mut needed = "service";
        if !has_password && !spec.keys.is_empty() {
            needed = "SFTP service";
            offered.retain(|endpoint| {
                let service = view.services.get(&endpoint.service);
                service.is_some_and(|service| service.spec.kind == ServiceKind::Sftp)
            });
        }

        if offered.is_empty() {
            let name = &account.name;
            let warning =
                format!("the partner cannot connect, because no {needed} allows `{name}`; an owner must enable one");
            self.sheet.warnings.push(warning);
        }

        for endpoint in offered {
            self.warn_if_unpublished(&endpoint.service);
            let mut section = SheetSection::new(&endpoint.protocol);
            section.add("Address", &endpoint.url);
            section.add("Host and port", &format!("{}, port {}", endpoint.host, endpoint.port));
            for fingerprint in &endpoint.fingerprints {
                section.add(&fingerprint.label, &fingerprint.value);
            }
            self.shows_host = true;
            self.add(section);
        }
    }

    /// Warns if gateways publish other services, but not `name`. It stays on the sheet, because a firewall may forward
    /// its port to the nodes.
    fn warn_if_unpublished(&mut self, name: &Name) {
        let services = &self.view.services;
        let uses_gateways = services.values().any(|service| !service.spec.gateways.is_empty());
        let is_published = services
            .get(name)
            .is_some_and(|service| !service.spec.gateways.is_empty());
        if is_published || !uses_gateways {
            return;
        }
        let warning = format!(
            "the sheet lists the service `{name}`, which no gateway publishes; unless the partner reaches the nodes \
             directly, an owner must publish it or limit it to other accounts"
        );
        if !self.sheet.warnings.contains(&warning) {
            self.sheet.warnings.push(warning);
        }
    }

    /// Adds our AS2 URLs. Those with plain HTTP are offered only if they are allowed and there is no other.
    fn add_as2_urls(&mut self, as2: &As2Settings, section: &mut SheetSection) {
        let view = self.view;
        let mut services = web_services(view, view.tenant(self.partner.spec.tenant.as_ref()));
        services.retain(|(_, service)| service.http.as2 && (service.kind.is_tls() || as2.allow_plain_http));
        if let Some(account) = as2.receive.account.as_deref() {
            let groups = inherit::group_names(view, view.accounts.get(account));
            services.retain(|(_, service)| service.admits(Some(account), &groups));
        }
        if services.is_empty() {
            let warning = "the partner cannot reach us, because no service receives AS2; an owner must enable an \
                HTTPS service with AS2";
            self.sheet.warnings.push(warning.to_owned());
        } else if services.iter().any(|(_, service)| service.kind.is_tls()) {
            services.retain(|(_, service)| service.kind.is_tls());
        } else {
            let warning = "only plain HTTP receives AS2, so messages can be recorded and withheld on the way";
            self.sheet.warnings.push(warning.to_owned());
        }
        for (name, service) in services {
            self.warn_if_unpublished(name);
            section.add("Our URL", &format!("{}/as2", endpoints::origin(service, self.host)));
            self.shows_host = true;
        }
    }

    fn add_as2(&mut self, as2: &As2Settings) {
        let mut section = SheetSection::new("AS2");
        section.add("Our AS2 name", &as2.local_name);
        section.add("Your AS2 name", &as2.partner_name);

        let receive = &as2.receive;
        let send = &as2.send;
        if receive.account.is_some() || as2.url.is_none() || send.receipt_url.is_some() {
            self.add_as2_urls(as2, &mut section);
        }

        if let Some(account) = &receive.account {
            section.add(
                "Your messages, at least",
                protection(receive.require_signature, receive.require_encryption),
            );
            let mut accepted =
                "SHA-256, SHA-384, SHA-512, AES in CBC or GCM mode, compression and several attachments".to_owned();
            if as2.allow_weak_algorithms {
                accepted.push_str("; also SHA-1 and 3DES");
            }
            section.add("We accept", &accepted);
            if receive.require_login {
                section.add("User name for HTTP", account.as_str());
            }
        }

        if let Some(url) = &as2.url {
            let word = |value: Value| value.as_str().unwrap_or_default().to_owned();
            let algorithms = format!("{}, {}", word(json!(send.digest)), word(json!(send.cipher)));
            section.add("Your URL", url);
            section.add("Our messages", protection(send.sign, send.encrypt));
            section.add("We use", &algorithms.to_uppercase().replace("SHA", "SHA-"));
            if send.receipt != As2Receipt::None {
                let timing = if send.receipt_url.is_some() {
                    "Asynchronous"
                } else {
                    "Synchronous"
                };
                section.add("Your receipts", &format!("{timing} and {}", word(json!(send.receipt))));
            }
        }

        self.add(section);
        for certificate in &as2.certificates {
            self.attach_certificate("Our AS2 certificate", certificate.name());
        }
        if let Some(certificate) = &as2.signing_certificate {
            self.attach_certificate("Our AS2 certificate for signing", certificate.name());
        }
    }

    fn attach_certificate(&mut self, title: &str, name: &Name) {
        let view = self.view;
        let Some(object) = view.certificates.get(name) else {
            return;
        };
        for (mut section, certificate) in current_and_next(title, &object.spec) {
            // Partners trust the certificate itself, and not its CAs.
            let Some(leaf) = certificate.issued.as_ref().and_then(|issued| issued.chain.first()) else {
                continue;
            };
            if let Some(metadata) = leaf.metadata() {
                section.add("Fingerprint (SHA-256)", &certificate.fingerprint());
                section.add("Expires", &date(metadata.not_after));
            }
            let content = pem::encode("CERTIFICATE", leaf.der());
            self.attach(SheetFileFormat::Certificate, section, content);
        }
    }

    fn add_server(&mut self, storage: &Storage) {
        let Some(remote) = storage.remote() else { return };
        let mut section = SheetSection::new("Your server");
        section.add("Address", &storage.location().to_string());
        if let Some(username) = &remote.username {
            section.add("Our user name", username);
        }
        if let Some(tls) = storage.remote_tls() {
            for pinned in &tls.pinned_certificates {
                section.add("Your certificate (SHA-256)", pinned);
            }
        }
        if let Some(sftp) = storage.sftp() {
            for pinned in &sftp.host_keys {
                section.add("Your host key", pinned);
            }
            if let Some(key) = &sftp.public_key {
                let mut about = SheetSection::new("Our SSH key, to authorize on your server");
                about.add("Fingerprint", &line_fingerprint(key));
                self.attach(SheetFileFormat::SshKey, about, key.clone());
            }
        }
        self.add(section);
    }

    fn is_their_storage(&self, storage: &Name) -> bool {
        let owner = self.view.partner_of(Kind::Storage, storage.as_str());
        owner.is_some_and(|owner| owner.name == self.partner.name)
    }

    /// Names a folder on the partner's server. On other types of server, it is below the address on the sheet.
    fn their_folder(&self, storage: &Name, path: &VirtualPath) -> String {
        match self.view.storages.get(storage).map(|storage| &storage.spec.backend) {
            Some(StorageBackend::Sftp(sftp)) => folder_below(&sftp.remote.root, &path.to_string()),
            Some(StorageBackend::Ftp(ftp)) => folder_below(&ftp.remote.root, &path.to_string()),
            _ => path.to_string(),
        }
    }

    fn add_transfer(&mut self, transfer: &Transfer, files: &mut SheetSection) {
        let view = self.view;
        let times = match &transfer.trigger.cron {
            Some(cron) => format!(" · {}", self.describe_times(cron, transfer.time_zone.as_deref())),
            None => String::new(),
        };

        if self.is_their_storage(transfer.source.storage.name()) {
            let folder = self.their_folder(transfer.source.storage.name(), &transfer.source.path);
            files.add("We fetch from", &format!("{folder}{times}"));
        }

        for destination in &transfer.destinations {
            if let Some(storage) = destination.storage.as_deref()
                && self.is_their_storage(storage)
            {
                let folder = self.their_folder(storage, &destination.path);
                files.add("We deliver to", &format!("{folder}{times}"));
            }
        }

        for step in transfer.all_steps() {
            match step {
                Step::PgpEncrypt(step) => {
                    files.add("Our files, with OpenPGP", protection(step.sign_with.is_some(), true))
                }
                Step::PgpSign(_) => files.add("Our files, with OpenPGP", protection(true, false)),
                Step::PgpDecrypt(step) => {
                    files.add("Your files, with OpenPGP", protection(!step.signers.is_any(), true))
                }
                Step::PgpVerify(_) => files.add("Your files, with OpenPGP", protection(true, false)),
                _ => {}
            }

            let keys = step
                .private_keys()
                .iter()
                .filter_map(|key| view.pgp_keys.get(key.name()));
            for (mut about, key) in keys.flat_map(|key| current_and_next("Our OpenPGP key", &key.spec)) {
                about.add("Fingerprint", &key.fingerprint);
                if let Some(expires_at) = key.expires_at {
                    about.add("Expires", &date(expires_at));
                }
                self.attach(SheetFileFormat::PgpKey, about, key.public_key.clone());
            }
        }
    }

    fn add_deadline(&self, expected: &ExpectedFile, files: &mut SheetSection) {
        let mut folder = &expected.folder;
        if let Some(transfer) = expected
            .transfer
            .as_deref()
            .and_then(|name| self.view.transfers.get(name))
        {
            // When our own systems must have a file ready is not the partner's concern.
            if !self.is_their_storage(transfer.spec.source.storage.name()) {
                return;
            }
            folder = &transfer.spec.source.path;
        }
        let mut due = self.describe_times(&expected.cron, expected.time_zone.as_deref());
        for pattern in &expected.include {
            due = format!("{due}, {}", pattern.source());
        }
        files.add(&format!("Due in {folder}"), &due);
    }

    fn describe_times(&self, cron: &str, zone: Option<&str>) -> String {
        let zone = zone.map_or_else(|| self.view.settings().time_zone, str::to_owned);
        let times = CronSchedule::parse(cron, &zone).map_or_else(|_| cron.to_owned(), |schedule| schedule.describe());
        format!("{times} ({zone})")
    }
}

/// Starts a section for a key, and one for the key that is prepared to replace it.
fn current_and_next<'a, T: Rotatable>(title: &str, key: &'a T) -> Vec<(SheetSection, &'a T)> {
    let mut keys = vec![(SheetSection::new(title), key)];
    if let Some(next) = key.rotation().next.as_deref() {
        let title = format!("{title}{}", key.rotation().label_suffix());
        keys.push((SheetSection::new(&title), next));
    }
    keys
}

fn protection(is_signed: bool, is_encrypted: bool) -> &'static str {
    match (is_signed, is_encrypted) {
        (true, true) => "Signed and encrypted",
        (true, false) => "Signed",
        (false, true) => "Encrypted",
        (false, false) => "Neither signed nor encrypted",
    }
}

fn date(time: UnixMillis) -> String {
    time.to_timestamp().strftime("%F").to_string()
}

/// Names the folder `path` of a storage whose `root` is absolute, or else relative to the login folder.
fn folder_below(root: &str, path: &str) -> String {
    let names = root.split('/').chain(path.split('/'));
    let folder = Vec::from_iter(names.filter(|name| !name.is_empty())).join("/");

    if root.starts_with('/') {
        format!("/{folder}")
    } else if folder.is_empty() {
        "The login folder".to_owned()
    } else {
        format!("{folder} (below the login folder)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_is_absolute_only_if_the_root_is() {
        assert_eq!(folder_below("", "/in"), "in (below the login folder)");
        assert_eq!(folder_below("", "/"), "The login folder");
        assert_eq!(folder_below("/", "/in"), "/in");
        assert_eq!(folder_below("/data", "/in"), "/data/in");
    }
}

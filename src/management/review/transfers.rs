//! Which transfers stop, and which files lose a protection.

use std::sync::Arc;

use argosy_api::findings::FindingCode as Code;
use argosy_events::prose::format_time;
use argosy_model::catalog::{
    AfterDelivery, As2Receipt, As2Settings, Calendar, FtpSecurity, Kind, Object, ObjectKey, Partner, Pause, PgpKey,
    Resource, ScanFailurePolicy, Scanner, Script, Spec, Step, Storage, StorageBackend, StorageKey, StoragePath,
    Transfer, TransferDestination, TransferMode, VaultServer,
};
use argosy_model::ids::Name;

use crate::findings::{Subject, bounded, words};
use crate::report::{Report, loses};
use crate::routes::narrows;

pub const NEEDS_CERTIFICATE: &str = "need our new certificate to exchange AS2 messages";
const STOPS: &str = "stop";

/// What the steps do to the files for one destination.
#[derive(Default)]
struct Protection {
    encrypts: bool,
    signs: bool,
    scans: bool,
    verifies: bool,
    decrypts: bool,
    recipients: Vec<Name>,
}

impl Protection {
    fn of(transfer: &Transfer, destination: &TransferDestination) -> Self {
        let mut found = Self {
            encrypts: transfer.batch.zip_encrypt,
            ..Self::default()
        };

        for step in transfer.steps.iter().chain(&destination.steps) {
            match step {
                Step::PgpEncrypt(step) => {
                    found.encrypts = true;
                    found.signs |= step.sign_with.is_some();
                    found
                        .recipients
                        .extend(step.recipients.iter().map(|key| key.name().clone()));
                }
                Step::PgpDecrypt(step) => {
                    found.decrypts = true;
                    found.verifies |= !step.signers.is_any();
                }
                Step::PgpSign(_) => found.signs = true,
                Step::PgpVerify(_) => found.verifies = true,
                Step::Scan(_) => found.scans = true,
                Step::Zip(step) => found.encrypts |= step.encrypt,
                Step::Unzip(_) | Step::Convert(_) | Step::Script(_) => {}
            }
        }

        found
    }
}

impl Report<'_> {
    /// Names the matching transfers that exist before and after the change.
    pub fn transfers_where(&self, matches: &dyn Fn(&Transfer) -> bool) -> Vec<Subject> {
        self.transfers_among(self.after.transfers.values().collect(), matches)
    }

    /// Like [`Self::transfers_where`], if only the `candidates` can match.
    fn transfers_among(
        &self,
        candidates: Vec<&Arc<Object<Transfer>>>,
        matches: &dyn Fn(&Transfer) -> bool,
    ) -> Vec<Subject> {
        let all = candidates.into_iter();
        let found =
            all.filter(|transfer| matches(&transfer.spec) && self.before.transfers.contains_key(&transfer.name));
        found
            .flat_map(|transfer| self.one(Kind::Transfer, &transfer.name))
            .collect()
    }

    /// Names the transfers that use a storage, or that send to a partner over AS2.
    pub fn transfers_using(&self, key: &ObjectKey) -> Vec<Subject> {
        let users = self.after.transfers.referring_to(key).collect();
        self.transfers_among(users, &|transfer| match key.kind {
            Kind::Partner => transfer
                .destinations
                .iter()
                .any(|to| to.as2_partner.as_deref() == Some(&key.name)),
            _ => transfer.storages().any(|storage| *storage == key.name),
        })
    }

    pub fn recipient(&self, to: &TransferDestination) -> String {
        if let Some(partner) = &to.as2_partner {
            return self.subject(Kind::Partner, partner).words;
        }
        match self.before.partner_at(&folder(to)) {
            _ if !to.has_fixed_place() => to.label(),
            Some(partner) => partner.title().to_owned(),
            None => folder(to).to_string(),
        }
    }

    pub fn transfer(&mut self, name: &Name, old: &Transfer, new: Option<&Transfer>) {
        let subject = self.one(Kind::Transfer, name);
        let stops = !old.paused && new.is_none_or(|new| new.paused);
        self.say_if(Code::WorkStops, &subject, &[(stops, STOPS)]);
        self.route(name, old, new);

        let Some(new) = new else { return };

        if new.trigger.manual && !old.trigger.manual {
            self.say(Code::WorkStops, subject.clone(), "run only on request");
        }

        if let Some(end) = new_end(old, new) {
            self.say(Code::WorkStops, subject.clone(), format!("be paused until {end}"));
        }

        if old.require_release && !new.require_release {
            let predicate = "deliver files without a release, including all that are held now";
            self.say(Code::ProtectionLost, subject.clone(), predicate);
        } else if new.require_release && !old.require_release {
            let predicate = "hold each file until an administrator releases it";
            self.say(Code::WorkStops, subject.clone(), predicate);
        }

        let deletes = new.after == AfterDelivery::Delete && old.after != new.after;
        let expires_sooner = new.mode == TransferMode::Retention
            && new.source.min_age.map(|age| age.0) < old.source.min_age.map(|age| age.0);
        self.say_if(
            Code::FilesRemoved,
            &subject,
            &[
                (deletes, "delete source files, so that they cannot be sent again"),
                (expires_sooner, "remove files sooner"),
            ],
        );

        let reaches_further = old.mode != new.mode || source(old) != source(new) || narrows(&new.source, &old.source);
        if new.mode == TransferMode::Retention && reaches_further {
            let predicate = format!("remove further files from {} without delivering them", source(new));
            self.say(Code::FilesRemoved, subject.clone(), predicate);
        }

        self.added_destinations(name, old, new);
        for (index, from) in old.destinations.iter().enumerate() {
            // Another new destination in the same position is an edit of this one.
            let edited = new.destinations.get(index).filter(|to| !old.destinations.contains(to));
            if let Some(to) = successor(from, new).or(edited) {
                self.protection(name, to, &Protection::of(old, from), &Protection::of(new, to));
            }
        }
    }

    pub fn added_transfer(&mut self, name: &Name, new: Option<&Transfer>) {
        let Some(new) = new else { return };
        self.unrouted_files(name, new);

        if new.mode == TransferMode::Retention {
            let predicate = format!("remove files from {} without delivering them", source(new));
            self.say(Code::FilesRemoved, self.one(Kind::Transfer, name), predicate);
        }
    }

    fn added_destinations(&mut self, name: &Name, old: &Transfer, new: &Transfer) {
        let was_encrypted = old.destinations.iter().any(|to| Protection::of(old, to).encrypts);
        for to in &new.destinations {
            if old.destinations.iter().any(|from| from.label() == to.label()) {
                continue;
            }
            let subject = self.one(Kind::Transfer, name);
            let predicate = format!("start to deliver to {}", to.label());
            if was_encrypted && !Protection::of(new, to).encrypts {
                self.say(Code::ProtectionLost, subject, format!("{predicate} unencrypted"));
            } else {
                self.say(Code::OtherEffect, subject, predicate);
            }
        }
    }

    fn protection(&mut self, transfer: &Name, to: &TransferDestination, old: &Protection, new: &Protection) {
        let subject = words(format!("transfer `{transfer}`"));
        let recipient = self.recipient(to);

        let losses = [
            (old.encrypts && !new.encrypts, "unencrypted"),
            (old.signs && !new.signs, "unsigned"),
            (old.scans && !new.scans, "unscanned"),
            (old.decrypts && !new.decrypts, "without decrypting them"),
            (old.verifies && !new.verifies, "without verifying their signatures"),
            (
                new.encrypts && loses(&old.recipients, &new.recipients),
                "encrypted for other keys",
            ),
        ];
        let how = bounded(losses.iter().filter(|(is_lost, _)| *is_lost).map(|(_, how)| *how));
        if !how.is_empty() {
            self.say(
                Code::ProtectionLost,
                subject.clone(),
                format!("send files to {recipient} {how}"),
            );
        }

        let added = new.recipients.iter().filter(|key| !old.recipients.contains(key));
        let added = bounded(added.map(Name::as_str));
        if old.encrypts && !added.is_empty() {
            let predicate = format!("send files to {recipient} that can be decrypted with {added}");
            self.say(Code::OtherEffect, subject.clone(), predicate);
        }

        if new.encrypts && !old.encrypts {
            self.say(
                Code::OtherEffect,
                subject.clone(),
                format!("send files to {recipient} encrypted"),
            );
        }

        self.say_if(
            Code::WorkStops,
            &subject,
            &[
                (new.verifies && !old.verifies, "fail on files without a valid signature"),
                (new.decrypts && !old.decrypts, "fail on files that are not encrypted"),
            ],
        );
    }

    pub fn added_storage(&mut self, name: &Name, new: Option<&Storage>) {
        if new.is_some_and(|new| new.encryption.enabled) {
            let clause = "encryption cannot be turned off again; other programs cannot read or add files, and the files \
                are lost if the cluster and its backups are";
            self.warn(Code::EncryptedStorage, clause);
        }
        self.pinned_keys(name, None, new);
    }

    pub fn storage(&mut self, name: &Name, old: &Storage, new: Option<&Storage>) {
        let Some(new) = new else { return };
        let key = ObjectKey::new(Kind::Storage, name);
        let subject = self.one(Kind::Storage, name);

        if new.encryption.enabled && !old.encryption.enabled {
            self.encryption(name);
        }

        if new.read_only && !old.read_only {
            let users = self.after.transfers.referring_to(&key).collect();
            let writers = self.transfers_among(users, &|transfer| {
                let uses = transfer.storages().filter(|storage| *storage == name).count();
                let only_reads = transfer.source.storage == *name && transfer.after == AfterDelivery::Keep;
                uses > usize::from(only_reads)
            });
            self.say(Code::WorkStops, writers, format!("no longer be able to write to {key}"));
        }

        if old.name_charset().is_some() && old.name_charset() != new.name_charset() {
            let keeping = self
                .transfers_where(&|transfer| transfer.source.storage == *name && transfer.after == AfterDelivery::Keep);
            let predicate = "take the kept files whose names change for new ones, and deliver them again";
            self.say(Code::WorkStops, keeping, predicate);
        }

        if old.location() != new.location() {
            let predicate = format!("use the new location of {key}, to which no files are moved");
            self.say(Code::WorkStops, self.transfers_using(&key), predicate);
        }

        if let (Some(old), Some(new)) = (old.sftp(), new.sftp())
            && new.public_key.is_some()
            && old.public_key.is_some()
            && old.public_key != new.public_key
        {
            let predicate = format!("fail until the server of {key} accepts our new key");
            self.say(Code::WorkStops, self.transfers_using(&key), predicate);
        }

        self.say_if(
            Code::ProtectionLost,
            &subject,
            &[
                (is_clear(new) && !is_clear(old), "send and receive files in clear"),
                (old.scanner.is_some() && new.scanner.is_none(), "accept files unscanned"),
            ],
        );

        self.pinned_keys(name, Some(old), Some(new));
    }

    fn encryption(&mut self, name: &Name) {
        let predicate = "be encrypted, which cannot be turned off again: other programs cannot read or add files, \
                         and the files are lost if the cluster and its backups are";
        self.say(Code::EncryptionEnabled, self.one(Kind::Storage, name), predicate);
        // Partners reach their folders only through Argosy.
        let is_internal = |place: StoragePath| place.storage == *name && self.before.partner_at(&place).is_none();
        let readers = self.transfers_where(&|transfer| is_internal(source(transfer)));
        let writers = self.transfers_where(&|transfer| transfer.destinations.iter().map(folder).any(is_internal));
        self.say(
            Code::WorkStops,
            readers,
            format!("fail on files that other programs write directly to storage `{name}`"),
        );
        self.say(
            Code::WorkStops,
            writers,
            format!("deliver files that other programs cannot read directly from storage `{name}`"),
        );
    }

    pub fn pinned_keys(&mut self, name: &Name, old: Option<&Storage>, new: Option<&Storage>) {
        let Some(new) = new else { return };
        let (host, noun) = match &new.backend {
            StorageBackend::Sftp(sftp) => (sftp.host.to_string(), "host key"),
            StorageBackend::Ftp(ftp) => (ftp.host.to_string(), "certificate"),
            StorageBackend::Webdav(http) | StorageBackend::Http(http) => (http.url.host().to_owned(), "certificate"),
            _ => return,
        };
        let known = old.map(pins).unwrap_or_default();
        let pinned = pins(new);
        if loses(&known, &pinned) {
            let transfers = self.transfers_using(&ObjectKey::new(Kind::Storage, name));
            self.say(
                Code::WorkStops,
                transfers,
                format!("fail if {host} presents a {noun} that is no longer pinned"),
            );
        }
        if loses(&pinned, &known) {
            let keys = bounded(pinned.iter().map(String::as_str));
            let predicate = format!("pin {keys} for {host}");
            self.say(Code::OtherEffect, self.one(Kind::Storage, name), predicate);
        }
    }

    pub fn storage_key(&mut self, name: &Name, old: &StorageKey, new: Option<&StorageKey>) {
        let files = words(format!("files and copies that are encrypted with key `{name}`"));
        match new {
            None => self.say(Code::KeyDestroyed, files, "never be readable again"),
            Some(new) if new.is_destroyed() && !old.is_destroyed() => {
                self.say(
                    Code::KeyDestroyed,
                    files,
                    "be unreadable, and lost unless the key is restored within a week",
                );
            }
            Some(_) => {}
        }
    }

    pub fn vault_server(&mut self, key: &ObjectKey, old: &VaultServer, new: Option<&VaultServer>) {
        if new.is_some_and(|new| new.transit_url("decrypt") != old.transit_url("decrypt")) {
            let predicate = format!(
                "be unreadable unless Vault server `{}` still has the present transit key",
                key.name
            );
            self.say(Code::WorkStops, self.users_of(key), predicate);
        }
    }

    pub fn partner(&mut self, name: &Name, old: &Partner, new: Option<&Partner>) {
        if !old.enabled {
            return;
        }

        let subject = self.one(Kind::Partner, name);
        let new = new.filter(|new| new.enabled);
        if let Some(as2) = &old.as2 {
            match new.and_then(|new| new.as2.as_ref()) {
                Some(new) => self.as2(&subject, as2, new),
                None => self.say(
                    Code::ConnectionLost,
                    subject.clone(),
                    "no longer be able to exchange AS2 messages",
                ),
            }
        }

        let company = &subject[0].words;
        let Some(new) = new else {
            let after = self.after;
            let near = after.transfers_near_partner(name, &[]);
            let paused = self.transfers_among(near.clone(), &|transfer| {
                !transfer.paused && after.partner_pausing(transfer) == Some(name)
            });
            self.say(Code::WorkStops, paused, STOPS);
            let waiting = self.transfers_among(near, &|transfer| {
                after.partner_pausing(transfer).is_none()
                    && transfer
                        .destinations
                        .iter()
                        .any(|to| after.disabled_partner_at(to) == Some(name))
            });
            self.say(Code::FilesNotRouted, waiting, format!("no longer deliver to {company}"));
            return;
        };

        if let Some(end) = new_end(old, new) {
            self.say(
                Code::WorkStops,
                subject.clone(),
                format!("get no deliveries until {end}"),
            );
        } else if new.paused && !old.paused {
            self.say(
                Code::WorkStops,
                subject.clone(),
                "get no deliveries until the pause is ended",
            );
        }

        let [old, new] = [old, new].map(|partner| {
            let notified = partner.contacts.iter().filter(|contact| contact.notify);
            Vec::from_iter(notified.map(|contact| contact.email.clone()))
        });
        self.unsubscribed(
            &old,
            &new,
            &format!("mail about the failed and late files of {company}"),
        );
    }

    fn as2(&mut self, partner: &[Subject], old: &As2Settings, new: &As2Settings) {
        let is_renamed = old.local_name != new.local_name || old.partner_name != new.partner_name;
        let loses_ours =
            loses(&old.certificates, &new.certificates) || (old.signer().is_some() && old.signer() != new.signer());
        let loses_theirs = loses(&old.verifying_certificates(), &new.verifying_certificates());
        let loses_proof = old.send.receipt == As2Receipt::Signed && new.send.receipt != As2Receipt::Signed;
        let [was_clear, is_clear] = [old, new].map(|as2| as2.url.as_ref().map(|url| !url.is_https()));

        if old.url.is_some() && new.url.is_some() && old.url != new.url {
            self.say(
                Code::OtherEffect,
                partner.iter().cloned(),
                "be sent AS2 messages at another URL",
            );
        }

        let was = &old.receive;
        let is = &new.receive;
        self.say_if(
            Code::ConnectionLost,
            partner,
            &[
                (is_renamed, "need the new AS2 names to exchange messages"),
                (loses_ours, NEEDS_CERTIFICATE),
                (
                    loses_theirs,
                    "no longer be able to sign with the certificate that is removed",
                ),
                (old.url.is_some() && new.url.is_none(), "no longer be sent AS2 messages"),
                (
                    was.account.is_some() && is.account.is_none(),
                    "no longer be able to send AS2 messages",
                ),
                (
                    old.allow_plain_http && !new.allow_plain_http,
                    "have to use HTTPS for AS2 messages",
                ),
                (
                    is.require_signature && !was.require_signature,
                    "have to sign AS2 messages",
                ),
                (
                    is.require_encryption && !was.require_encryption,
                    "have to encrypt AS2 messages",
                ),
                (
                    is.require_login && !was.require_login,
                    "have to log in to send AS2 messages",
                ),
            ],
        );
        self.say_if(
            Code::ProtectionLost,
            partner,
            &[
                (loses_proof, "no longer return signed receipts as proof of delivery"),
                (
                    was_clear == Some(false) && is_clear == Some(true),
                    "be sent AS2 messages without TLS",
                ),
                (
                    old.send.encrypt && !new.send.encrypt,
                    "be sent unencrypted AS2 messages",
                ),
                (old.send.sign && !new.send.sign, "be sent unsigned AS2 messages"),
                (
                    was.require_signature && !is.require_signature,
                    "be able to send unsigned AS2 messages",
                ),
                (
                    was.require_encryption && !is.require_encryption,
                    "be able to send unencrypted AS2 messages",
                ),
            ],
        );
    }

    pub fn pgp_key(&mut self, key: &ObjectKey, old: &PgpKey, new: Option<&PgpKey>) {
        let Some(new) = new else { return };
        let name = &key.name;
        if new.revoked && !old.revoked {
            self.say(
                Code::WorkStops,
                self.users_of(key),
                format!("no longer be able to encrypt or sign with the revoked key `{name}`"),
            );
        } else if old.revoked && !new.revoked && new.fingerprint == old.fingerprint {
            self.say(
                Code::ProtectionLost,
                words(format!("OpenPGP key `{name}`")),
                "no longer be revoked",
            );
        } else if new.fingerprint != old.fingerprint {
            self.say(
                Code::WorkStops,
                self.users_of(key),
                format!("work only with partners who use the new OpenPGP key `{name}`"),
            );
        }
    }

    pub fn scanner(&mut self, key: &ObjectKey, old: &Scanner, new: Option<&Scanner>) {
        if let Some(new) = new.filter(|new| new.on_failure != old.on_failure) {
            let (code, outcome) = match new.on_failure {
                ScanFailurePolicy::Accept => (Code::ProtectionLost, "accept files unscanned"),
                ScanFailurePolicy::Reject => (Code::WorkStops, "refuse files"),
            };
            self.say(code, self.users_of(key), format!("{outcome} while {key} fails"));
        }
    }

    /// Warns of the size limit of a scanner that is changed, or that an object starts to use.
    pub fn scan_limits(&mut self, key: &ObjectKey, old: Option<&Spec>, new: &Spec) {
        let after = self.after;
        let known = old.map(Spec::references).unwrap_or_default();
        let references = new.references();

        let added = references.iter().filter(|to| !known.contains(to));
        let scanners = added.chain([key]).filter(|to| to.kind == Kind::Scanner);
        for scanner in scanners.filter_map(|to| after.scanners.get(&to.name)) {
            let outcome = match scanner.spec.on_failure {
                ScanFailurePolicy::Accept => "accepted without a scan",
                ScanFailurePolicy::Reject => "refused",
            };
            let clause = format!(
                "uploads larger than {}, the maximum size of scanner `{}`, are {outcome}",
                scanner.spec.max_size, scanner.name
            );
            self.warn(Code::ScanLimit, clause);
        }
    }

    pub fn script(&mut self, key: &ObjectKey, old: &Script, new: Option<&Script>) {
        let Some(new) = new else { return };
        if old.source != new.source {
            self.say(
                Code::OtherEffect,
                self.users_of(key),
                format!("run the new version of {key}"),
            );
        }
        for (is_lost, need) in [
            (
                loses(&old.writable_storages, &new.writable_storages),
                "the storage that it may no longer write to",
            ),
            (old.secret.is_some() && new.secret.is_none(), "its secret"),
            (new.timeout.0 < old.timeout.0, "more time than its new limit"),
        ] {
            if is_lost {
                self.say(
                    Code::WorkStops,
                    self.users_of(key),
                    format!("fail if {key} needs {need}"),
                );
            }
        }
    }

    pub fn calendar(&mut self, key: &ObjectKey, old: &Calendar, new: Option<&Calendar>) {
        let Some(new) = new else { return };
        for (code, verb, from, to) in [
            (Code::WorkStops, "skip", old, new),
            (Code::OtherEffect, "no longer skip", new, old),
        ] {
            let dates = bounded(
                to.dates
                    .iter()
                    .filter(|date| !from.dates.contains(date))
                    .map(String::as_str),
            );
            if !dates.is_empty() {
                self.say(code, self.users_of(key), format!("{verb} {dates}"));
            }
        }
    }
}

/// Returns the end of the pause of `new` for display, unless `old` has the same.
fn new_end<T: Resource>(old: &T, new: &T) -> Option<String> {
    let pause = new.pause_setting();
    if pause == old.pause_setting() {
        return None;
    }
    pause.and_then(Pause::until).map(format_time)
}

/// Returns the destination of `new` that stands for `old`.
pub fn successor<'a>(old: &TransferDestination, new: &'a Transfer) -> Option<&'a TransferDestination> {
    let all = || new.destinations.iter();
    let unchanged = all().find(|to| *to == old);
    unchanged
        .or_else(|| all().find(|to| to.label() == old.label()))
        .or_else(|| all().find(|to| folder(to) == folder(old)))
}

pub fn source(transfer: &Transfer) -> StoragePath {
    StoragePath::new(transfer.source.storage.name(), &transfer.source.path)
}

pub fn folder(destination: &TransferDestination) -> StoragePath {
    StoragePath::new(&destination.storage_name(), &destination.path)
}

/// Returns the fingerprints of the pinned certificates or host keys. The latter can also be given as public keys.
fn pins(storage: &Storage) -> Vec<String> {
    if let Some(tls) = storage.remote_tls() {
        return tls.pins().unwrap_or_default().iter().map(hex::encode).collect();
    }
    let fingerprint = |pin: &String| {
        if pin.starts_with("SHA256:") {
            pin.clone()
        } else {
            argosy_crypto::keys::line_fingerprint(pin)
        }
    };
    storage.pins().unwrap_or_default().iter().map(fingerprint).collect()
}

/// Returns whether the connection to a storage is not encrypted.
pub fn is_clear(storage: &Storage) -> bool {
    match &storage.backend {
        StorageBackend::Ftp(ftp) => ftp.security == FtpSecurity::None,
        StorageBackend::Smb(smb) => !smb.require_encryption,
        _ => storage.location().endpoint.is_some_and(|url| !url.is_https()),
    }
}

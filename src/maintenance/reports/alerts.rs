//! Says what an alert means, what happens next and what can be done. The console, the command line and the mail share it.

use argosy_model::catalog::tables::alerts::{Alert, AlertFile, AlertState, Cause};
use argosy_model::catalog::{Kind, ObjectKey, TransferMode, View};
use argosy_model::health::{Explanation, Remedy, RemedyAction};
use argosy_util::text::{capitalize, excerpt, plural, visible};

/// Maximum length of a file's name in a sentence.
const MAX_NAME_CHARS: usize = 80;

/// Which files an explanation speaks of.
#[derive(Debug, Clone, Copy)]
pub enum Files<'a> {
    /// Those of the alert, by name if there is only one.
    Named,
    /// Those of the alert, for someone who may not know their names.
    Counted,
    /// Only this one.
    One(&'a AlertFile),
}

/// Explains the alert `id`.
pub fn explain(view: &View, id: &str, alert: &Alert, files: Files<'_>) -> Explanation {
    let file = match files {
        Files::One(file) => Some(file),
        Files::Named if alert.count == 1 => alert.files.first(),
        Files::Named | Files::Counted => None,
    };
    let wording = Wording { view, id, alert, file };

    let is_waiting = alert.state() == AlertState::Waiting;
    let mut next = wording.next().to_owned();
    let mut next_at = None;
    if alert.retry_at.is_some() {
        next = "To avoid a lockout, Argosy tries this credential again only".to_owned();
        next_at = alert.retry_at;
    } else if is_waiting && alert.opens_at.is_some() {
        next = "If this continues, it needs a person".to_owned();
        next_at = alert.opens_at;
    }

    // An error about a file can contain its name.
    let hides_detail = matches!(files, Files::Counted) && !alert.cause.is_outage();
    let has_detail = !alert.detail.detail.is_empty() && !hides_detail;

    Explanation {
        cause: Some(alert.cause),
        alert: Some(id.to_owned()),
        summary: wording.summary(),
        since: Some(alert.since),
        next,
        next_at,
        detail: has_detail.then(|| alert.detail.to_string()),
        remedies: wording.remedies(),
        own_files: Vec::new(),
    }
}

/// Says what a file that `transfer` holds is waiting for.
pub fn end_of_hold(transfer: Option<&argosy_model::catalog::Transfer>) -> &'static str {
    match transfer {
        Some(transfer) if !transfer.require_release => {
            "Nothing is sent until an administrator releases it, or its sender replaces it; skip it to discard it"
        }
        _ => "Nothing is sent until an administrator other than the sender releases it",
    }
}

/// Returns whether a shell and the CLI take `text` as one plain argument.
fn is_one_word(text: &str) -> bool {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "/:._-".contains(character);
    !text.starts_with('-') && text.chars().all(is_plain)
}

struct Wording<'a> {
    view: &'a View,
    id: &'a str,
    alert: &'a Alert,
    /// The only file that is spoken of.
    file: Option<&'a AlertFile>,
}

impl Wording<'_> {
    /// Names the partner, or else the subject.
    fn party(&self) -> String {
        let partner = self.alert.partner.as_ref();
        let partner = partner.and_then(|name| self.view.partners.get(name));
        partner.map_or_else(|| self.alert.subject.to_string(), |partner| partner.title().to_owned())
    }

    /// Names the server that is the subject. Any other outage is that of a transfer.
    fn server(&self) -> String {
        match self.alert.subject.kind {
            Kind::Transfer => format!("A server of {}", self.alert.subject),
            _ if self.alert.partner.is_some() => self.party(),
            _ => capitalize(&self.alert.subject),
        }
    }

    fn credential(&self) -> &'static str {
        let subject = &self.alert.subject;
        let storage = match subject.kind {
            Kind::Storage => self.view.storages.get(&subject.name),
            Kind::Partner => return "password",
            _ => None,
        };

        let Some(storage) = storage else { return "login" };
        let has_key = storage.spec.sftp().is_some_and(|sftp| sftp.private_key.is_some());
        let has_password = storage.spec.remote().is_some_and(|remote| remote.password.is_some());
        match (has_key, has_password) {
            (true, false) => "key",
            (false, true) => "password",
            _ => "login",
        }
    }

    /// Names the files, and returns whether the verb is singular.
    fn files(&self) -> (String, bool) {
        let Some(file) = self.file else {
            let count = self.alert.count.max(1);
            return (plural(count, "file"), count == 1);
        };

        let archived = argosy_model::catalog::archive::ArchiveEntry::parse(self.view, &file.location);
        let location = archived.as_ref().map_or(&file.location, |entry| &entry.original);
        let name = String::from_utf8_lossy(location.path.file_name().unwrap_or_default());
        (excerpt(&name, MAX_NAME_CHARS), true)
    }

    fn summary(&self) -> String {
        let subject = &self.alert.subject;
        let party = self.party();
        let server = self.server();

        let (files, is_one) = self.files();
        let verb = |one: &'static str, many: &'static str| if is_one { one } else { many };
        let of_party = match self.alert.partner {
            Some(_) => format!("{files} of {party}"),
            None => format!("{files} in {subject}"),
        };

        match self.alert.cause {
            Cause::LoginRefused => format!("{server} refused our {}", self.credential()),
            Cause::Untrusted => format!("{server} has a host key or certificate that we do not trust"),
            Cause::Unreachable => format!("{server} does not respond"),
            Cause::Full if subject.kind == Kind::Transfer => format!("A folder of {subject} has no room for files"),
            Cause::Full => format!("{server} has no room for files"),
            Cause::Blocked if subject.kind == Kind::Transfer => format!("{} is blocked", capitalize(subject)),
            Cause::Blocked => format!("We cannot exchange files with {party}"),
            Cause::InDoubt => format!("It is unknown whether {of_party} {} delivered", verb("was", "were")),
            Cause::Failed => format!("{of_party} could not be delivered"),
            Cause::UnknownKey => match self.key() {
                Some(key) => format!(
                    "{of_party} is for {}, which is the identifier of no partner",
                    visible(key)
                ),
                None => format!("{of_party} {} an identifier that no partner has", verb("names", "name")),
            },
            Cause::NotRemoved => format!("{of_party} {}", self.not_removed(is_one)),
            Cause::Late if self.alert.partner.is_some() => format!("Expected files of {party} are late"),
            Cause::Late => format!("The files for `{}` are late", subject.name),
            Cause::Misconfigured => capitalize(&self.alert.detail.detail),
            Cause::Infected => format!("{files} from {party} {} malware", verb("contains", "contain")),
            Cause::Refused => format!("We refused {files} from {party}"),
            Cause::Unread => format!(
                "{} deleted {files} without downloading {}",
                self.actor(),
                verb("it", "them")
            ),
            Cause::Evicted => format!(
                "{} ran out of space, so its archive gave up files early",
                capitalize(subject)
            ),
            Cause::Unmatched => format!("No transfer takes {of_party}"),
            Cause::Incomplete => format!(
                "{of_party} {} for a marker, a batch or a program",
                verb("waits", "wait")
            ),
            Cause::Interrupted => format!("{} did not finish uploading {files}", self.actor()),
            Cause::TemporaryName if subject.kind == Kind::Storage => {
                format!("An administrator left {of_party} under a temporary name")
            }
            Cause::TemporaryName => format!("{} left {files} under a temporary name", self.actor()),
            Cause::LoginFailed => format!("{} cannot log in", self.actor()),
            Cause::Held => format!("{of_party} {} to be released", verb("waits", "wait")),
            Cause::Paused => format!("{files} {} because {subject} is paused", verb("waits", "wait")),
            Cause::Manual => format!(
                "{files} {} because {subject} runs only on request",
                verb("waits", "wait")
            ),
            Cause::Uncollected if self.view.partner_of(subject.kind, subject.name.as_str()).is_none() => {
                format!("Our {subject} has not collected {of_party}")
            }
            Cause::Uncollected => format!("{} has not collected {files}", self.actor()),
            Cause::Unknown => format!("{} needs attention", capitalize(subject)),
        }
    }

    /// Says what has failed after a delivery. A transfer that only removes old files delivers none.
    fn not_removed(&self, is_one: bool) -> String {
        let transfer = self.view.transfers.get(&self.alert.subject.name);
        let was = if is_one { "was" } else { "were" };
        let its = if is_one { "its" } else { "their" };

        match transfer.map(|transfer| &transfer.spec) {
            Some(spec) if spec.mode == TransferMode::Retention => "could not be removed".to_owned(),
            Some(spec) if spec.after_script.is_some() => {
                format!("{was} delivered, but the script or the removal from {its} source has failed")
            }
            _ => format!("{was} delivered, but could not be removed from {its} source"),
        }
    }

    /// Like [`Self::party`], at the start of a sentence.
    fn actor(&self) -> String {
        match self.alert.partner {
            Some(_) => self.party(),
            None => capitalize(&self.alert.subject),
        }
    }

    fn next(&self) -> &'static str {
        match self.alert.cause {
            Cause::LoginRefused | Cause::Untrusted | Cause::Unreachable | Cause::Full | Cause::Blocked => {
                "Argosy keeps trying, and the files wait"
            }
            Cause::InDoubt => "Nothing is sent until you decide; ask the recipient first",
            Cause::Failed | Cause::NotRemoved if self.alert.state() == AlertState::Waiting => "Argosy tries again",
            Cause::Failed => "After the last attempt, nothing is sent until you retry",
            Cause::UnknownKey => "The files are sent as soon as a partner has the identifier",
            Cause::NotRemoved => "Do not send it again; a retry repeats only what follows the delivery",
            Cause::Unread => "The partner does not have the file until you put it back from the archive",
            Cause::Evicted => "Uploads continue; add space or shorten `archive_period`, or more files will go early",
            Cause::Late => "This ends when the files arrive",
            Cause::Misconfigured => "This ends when the configuration is corrected",
            Cause::Infected => "Nothing was delivered; tell the sender",
            Cause::Refused | Cause::Interrupted => "This ends when the sender uploads again",
            Cause::Unmatched if self.alert.subject.kind == Kind::Partner => {
                "Nothing moves until a transfer has this folder as its source, or the file is moved"
            }
            Cause::Unmatched => "Nothing moves until the name or the filter is changed",
            Cause::Incomplete => "Nothing moves until the missing files arrive, or the open file is closed",
            Cause::TemporaryName => "Nothing moves until the name is changed; the content may be incomplete",
            Cause::LoginFailed => "This ends with the next successful login",
            Cause::Held => end_of_hold(
                self.view
                    .transfers
                    .get(&self.alert.subject.name)
                    .map(|transfer| &transfer.spec),
            ),
            Cause::Paused => "Nothing moves until the pause is ended",
            Cause::Manual => "Nothing moves until you start a run",
            Cause::Uncollected => "This ends with the download",
            Cause::Unknown => "This release does not know what happens next",
        }
    }

    fn remedies(&self) -> Vec<Remedy> {
        let mut remedies = match self.alert.cause {
            Cause::LoginRefused => vec![self.edit(&format!("Change the {}", self.credential())), self.retry()],
            Cause::Untrusted => vec![self.test(), self.edit("Edit the server")],
            Cause::Unreachable => vec![self.retry(), self.edit("Edit the address")],
            Cause::Full | Cause::Blocked => vec![self.retry(), self.edit("Edit the settings")],
            Cause::InDoubt => vec![self.on_record(RemedyAction::Retry), self.on_record(RemedyAction::Skip)],
            Cause::Failed | Cause::NotRemoved => vec![self.retry(), self.on_record(RemedyAction::Skip)],
            Cause::UnknownKey => vec![self.assign(), self.on_record(RemedyAction::Skip)],
            Cause::Misconfigured | Cause::Refused | Cause::LoginFailed => {
                vec![self.edit(&format!("Edit the {}", self.alert.subject.kind))]
            }
            Cause::Unmatched if self.alert.subject.kind == Kind::Partner => vec![self.delete()],
            Cause::Unmatched => vec![self.rename(), self.edit("Change the filter"), self.delete()],
            Cause::TemporaryName => vec![self.rename(), self.delete()],
            Cause::Incomplete | Cause::Uncollected => vec![self.delete()],
            Cause::Held => vec![
                self.on_record(RemedyAction::Release),
                self.on_record(RemedyAction::Skip),
            ],
            Cause::Paused => {
                let ObjectKey { kind, name } = &self.alert.subject;
                vec![self.remedy(RemedyAction::Resume, "Resume", format!("{kind} resume {name}"))]
            }
            Cause::Manual => {
                let name = &self.alert.subject.name;
                vec![self.remedy(RemedyAction::Run, "Run", format!("transfer run {name}"))]
            }
            Cause::Unread => vec![self.restore()],
            Cause::Late | Cause::Infected | Cause::Interrupted | Cause::Evicted | Cause::Unknown => Vec::new(),
        };

        remedies.push(self.remedy(RemedyAction::Dismiss, "Dismiss", format!("alert dismiss {}", self.id)));
        remedies
    }

    fn remedy(&self, action: RemedyAction, label: &str, arguments: String) -> Remedy {
        Remedy {
            action,
            object: self.alert.subject.clone(),
            label: label.to_owned(),
            command: format!("argosy {arguments}"),
        }
    }

    fn edit(&self, label: &str) -> Remedy {
        let ObjectKey { kind, name } = &self.alert.subject;
        let arguments = match (self.alert.cause, kind) {
            (Cause::LoginRefused, Kind::Storage) if self.credential() == "password" => " --password-file -",
            _ => " OPTIONS",
        };
        self.remedy(RemedyAction::Edit, label, format!("{kind} set {name}{arguments}"))
    }

    fn test(&self) -> Remedy {
        let subject = &self.alert.subject;
        let partner = self.alert.partner.as_ref();
        let object = partner.map_or_else(|| subject.clone(), |name| ObjectKey::new(Kind::Partner, name));

        let arguments = match object.kind {
            Kind::Transfer => format!("transfer run {} --dry-run", object.name),
            kind => format!("{kind} test {}", object.name),
        };
        Remedy {
            object,
            ..self.remedy(RemedyAction::Test, "Test the connection", arguments)
        }
    }

    fn retry(&self) -> Remedy {
        self.remedy(RemedyAction::Retry, "Try again now", format!("alert retry {}", self.id))
    }

    /// Returns an action on a file that a transfer has a record of.
    fn on_record(&self, action: RemedyAction) -> Remedy {
        let (label, verb) = match action {
            RemedyAction::Retry => ("Send again", "retry"),
            RemedyAction::Release => ("Release", "release"),
            _ => ("Give up", "skip"),
        };

        let arguments = match self.file.and_then(|file| file.id.as_ref()) {
            Some(id) => format!("file {verb} {id}"),
            None => format!("file {verb} --transfer {} PATH", self.alert.subject.name),
        };
        self.remedy(action, label, arguments)
    }

    /// Returns the unknown key of the only file.
    fn key(&self) -> Option<&str> {
        self.file?.key.as_deref()
    }

    fn assign(&self) -> Remedy {
        let key = self.key().filter(|key| is_one_word(key)).unwrap_or("IDENTIFIER");
        self.remedy(
            RemedyAction::Assign,
            "Choose the partner",
            format!("alert assign {key} PARTNER"),
        )
    }

    fn rename(&self) -> Remedy {
        let arguments = format!("file rename {} NAME", self.file_argument());
        self.remedy(RemedyAction::Rename, "Rename the file", arguments)
    }

    fn delete(&self) -> Remedy {
        let arguments = format!("file delete {}", self.file_argument());
        self.remedy(RemedyAction::Delete, "Delete the file", arguments)
    }

    fn restore(&self) -> Remedy {
        // Several files may have been deleted at one path.
        let id = self.file.and_then(|file| file.id.clone());
        let arguments = format!(
            "file restore {} --was unread",
            id.unwrap_or_else(|| self.file_argument())
        );
        self.remedy(RemedyAction::Restore, "Put the file back", arguments)
    }

    /// Returns the file as one word of a shell. A sender chooses its name.
    fn file_argument(&self) -> String {
        let Some(file) = self.file else {
            return "FILE".to_owned();
        };

        let location = file.location.to_string();
        if is_one_word(&location) {
            return location;
        }
        file.id.clone().unwrap_or_else(|| "FILE".to_owned())
    }
}

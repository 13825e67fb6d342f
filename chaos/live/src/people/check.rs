//! Demands that each file is delivered whole and once, or is held or archived with an alert.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use argosy_chaos::invariants::{Violation, exactly_once};
use argosy_cluster::sim::HarnessError;
use serde_json::Value;

use super::ledger::{Progress, SentFile};
use super::{OUR_ACCOUNT, PARTNERS, Scene, persist};

/// Time allowed for the last files to be delivered or reported.
const SETTLE_TIME: Duration = Duration::from_secs(150);
/// Time after which a file that is not held would have been taken. It is longer than the default of `stable_for`.
const QUIET_TIME: Duration = Duration::from_secs(35);

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn is_named(path: &Value, file: &SentFile) -> bool {
    path.as_str().is_some_and(|path| path.ends_with(&file.name()))
}

/// What recipients and operators see at the end.
#[derive(Default)]
struct Outcome {
    /// The content of each file that a recipient has, by its path.
    received: BTreeMap<String, String>,
    /// The files that partners have deleted unread.
    archived: Value,
    /// The files that are still on their way.
    waiting: Value,
    alerts: Value,
}

impl Outcome {
    /// Returns whether an alert with `cause` names `file`, or has more files of its partner than it names.
    fn has_alert(&self, file: &SentFile, cause: &str) -> bool {
        let covers = |alert: &Value| {
            let named = Vec::from_iter(items(&alert["files"]));
            let has_others = alert["count"].as_u64() > Some(named.len() as u64);
            has_others || named.iter().any(|named| is_named(&named["location"]["path"], file))
        };
        items(&self.alerts).any(|alert| alert["partner"] == file.partner && alert["cause"] == cause && covers(alert))
    }

    fn is_archived(&self, file: &SentFile) -> bool {
        let is_copy = |copy: &Value| is_named(&copy["original"]["path"], file) && copy["size"] == file.content().len();
        items(&self.archived).any(is_copy)
    }

    fn check(&self, files: &[SentFile]) -> Vec<Violation> {
        let mut violations = Vec::new();
        let mut copies = vec![0; files.len()];
        for (path, content) in &self.received {
            let file = SentFile::number_in(content).and_then(|number| files.get(number));
            match file.filter(|file| file.content() == *content && path.starts_with(file.partner)) {
                Some(file) => copies[file.number] += 1,
                None => {
                    let message = format!(
                        "{path} has {} bytes, and is no whole file of that partner",
                        content.len()
                    );
                    violations.push(Violation::new("atomic-uploads", message));
                }
            }
        }

        for (file, count) in files.iter().zip(copies) {
            let is_held = self.has_alert(file, "held") || self.has_alert(file, "in-doubt");
            let is_waiting = items(&self.waiting).any(|waiting| waiting["name"] == file.name());
            if is_waiting && !is_held {
                let message = format!("{file:?} is neither delivered nor held with an alert");
                violations.push(Violation::new(exactly_once::NAME, message));
            }

            let may_be_deleted = file.deletion != Progress::NotRequested && file.remedy != Progress::Acknowledged;
            let is_recoverable = may_be_deleted && self.is_archived(file) && self.has_alert(file, "unread");
            let excused = u64::from(is_recoverable || is_waiting && is_held);

            let allowed = file.copies();
            let allowed = allowed.start().saturating_sub(excused)..=*allowed.end();
            violations.extend(exactly_once::check(format!("{file:?}"), count, allowed));
        }

        violations
    }
}

impl Scene<'_> {
    /// Downloads the files in `folder` of `account`, and returns their names and contents.
    fn download(&self, account: &str, folder: &str) -> Result<Vec<(String, String)>, HarnessError> {
        let local = self.cluster.folder.join("received");
        let _ = std::fs::remove_dir_all(&local);
        let batch = format!("get -r {folder} {}\n", local.display());
        self.clients.sftp(0, account, &batch)?;

        let read = |path: &Path| {
            let name = path.file_name().unwrap_or_default().display().to_string();
            Ok((name, std::fs::read_to_string(path)?))
        };
        let entries = std::fs::read_dir(&local).map_err(HarnessError::new)?;
        let files: std::io::Result<_> = entries.map(|entry| read(&entry?.path())).collect();
        files.map_err(HarnessError::new)
    }

    fn observe(&self) -> Result<Outcome, HarnessError> {
        let mut outcome = Outcome::default();
        for partner in PARTNERS {
            for (account, folder) in [
                (OUR_ACCOUNT, format!("{partner}/inbox")),
                (partner, "outbox".to_owned()),
            ] {
                for (name, content) in self.download(account, &folder)? {
                    outcome.received.insert(format!("{partner}: {folder}/{name}"), content);
                }
            }
        }

        // A release without an archive has nothing in it.
        let archived = self.command(0, "file archived --was unread --limit 1000");
        outcome.archived = archived.unwrap_or_default()["files"].take();
        outcome.waiting = self.command(0, "file list --state waiting,failed,in-doubt --limit 1000")?["files"].take();
        outcome.alerts = self.command(0, "alert list")?["alerts"].take();
        Ok(outcome)
    }

    /// Returns the violations that remain once the transfers have had time to finish, or to repeat a file.
    pub(super) fn check_when_settled(&self) -> Result<Vec<Violation>, HarnessError> {
        let files = self.ledger.files();
        let deadline = Instant::now() + SETTLE_TIME;

        loop {
            std::thread::sleep(QUIET_TIME);
            let violations = persist(|| self.observe())?.check(&files);
            if violations.is_empty() || Instant::now() >= deadline {
                return Ok(violations);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::ledger::Habit;
    use super::*;

    #[test]
    fn file_is_delivered_whole_and_once_or_has_an_alert() {
        let sent = SentFile {
            number: 0,
            partner: "acme",
            habit: Habit::Send,
            upload: Progress::Acknowledged,
            deletion: Progress::NotRequested,
            remedy: Progress::NotRequested,
        };
        let deleted = SentFile {
            habit: Habit::DeleteUnread,
            deletion: Progress::Acknowledged,
            ..sent.clone()
        };

        let whole = sent.content();
        let received = |contents: &[&str]| {
            let numbered = contents.iter().enumerate();
            Outcome {
                received: numbered
                    .map(|(n, text)| (format!("acme/{n}"), (*text).to_owned()))
                    .collect(),
                ..Outcome::default()
            }
        };
        let named = json!({"location": {"path": sent.name()}});
        let reported = |cause: &str| Outcome {
            alerts: json!([{"partner": "acme", "cause": cause, "count": 1, "files": [named]}]),
            ..Outcome::default()
        };
        let waiting = |outcome| Outcome {
            waiting: json!([{"name": sent.name()}]),
            ..outcome
        };
        let archived = |outcome| Outcome {
            archived: json!([{"original": {"path": sent.name()}, "size": whole.len()}]),
            ..outcome
        };

        for (case, file, outcome, is_right) in [
            ("once", &sent, received(&[&whole]), true),
            ("lost", &sent, received(&[]), false),
            ("twice", &sent, received(&[&whole, &whole]), false),
            ("a part too", &sent, received(&[&whole, &whole[..90]]), false),
            ("held", &sent, waiting(reported("held")), true),
            ("held silently", &sent, waiting(received(&[&whole])), false),
            ("archived", &deleted, archived(reported("unread")), true),
            ("archived silently", &deleted, archived(received(&[])), false),
            ("destroyed", &deleted, reported("unread"), false),
        ] {
            let violations = outcome.check(std::slice::from_ref(file));
            assert_eq!(violations.is_empty(), is_right, "{case}: {violations:?}");
        }
    }
}

//! Changes after which the archive keeps less.

use argosy_api::findings::FindingCode as Code;
use argosy_model::catalog::{Kind, ObjectKey, Spec};

use crate::findings::words;
use crate::report::Report;

impl Report<'_> {
    /// Reports what the archive loses when `old` becomes `new`.
    pub fn archive(&mut self, key: &ObjectKey, old: &Spec, new: Option<&Spec>) {
        let [earlier, later] = [self.before, self.after].map(|view| view.settings().archive_period);

        let (subject, earlier, later) = match (old, new) {
            (Spec::Settings(_), _) => (words("the archive").into_iter().collect(), earlier, later),
            (Spec::Partner(old), Some(Spec::Partner(new))) if old.archive_period != new.archive_period => (
                Vec::from(self.one(Kind::Partner, &key.name)),
                old.archive_period.unwrap_or(earlier),
                new.archive_period.unwrap_or(later),
            ),
            (Spec::Storage(old), Some(Spec::Storage(new))) if old.archive && !new.archive && !new.is_remote() => {
                let predicate =
                    "destroy delivered, deleted and replaced files at once, so they cannot be restored or resent";
                return self.say(Code::FilesRemoved, self.one(Kind::Storage, &key.name), predicate);
            }
            _ => return,
        };

        if later.0 < earlier.0 {
            let predicate = format!("lose the archived files that are older than {later}, instead of {earlier}");
            self.say(Code::FilesRemoved, subject, predicate);
        }
    }
}

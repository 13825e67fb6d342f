//! Which files no longer get through, and who waits for them further along the route.

use std::collections::BTreeSet;

use argosy_api::findings::FindingCode as Code;
use argosy_model::catalog::folders::{FolderUse, Role};
use argosy_model::catalog::{
    Account, Kind, ObjectKey, Pattern, Transfer, TransferDestination, TransferMode, TransferSource, View,
};
use argosy_model::ids::Name;

use crate::findings::{Subject, bounded};
use crate::report::{Report, loses};
use crate::transfers::{folder, source, successor};

/// The number of folders through which the files of one transfer are followed.
const MAX_FOLLOWED: usize = 10_000;

/// The globs that a name must match, and those that it must not.
#[derive(Clone, Copy)]
struct Filter<'a> {
    include: &'a [Pattern],
    exclude: &'a [Pattern],
}

impl<'a> Filter<'a> {
    fn of_source(source: &'a TransferSource) -> Self {
        Self {
            include: &source.include,
            exclude: &source.exclude,
        }
    }

    fn of_destination(to: &'a TransferDestination) -> Self {
        Self {
            include: &to.include,
            exclude: &to.exclude,
        }
    }

    /// Returns whether it takes every name that `other` takes, judging by the text of the globs.
    fn covers(self, other: Self) -> bool {
        let includes = self.include.is_empty() || !(other.include.is_empty() || loses(other.include, self.include));
        includes && !loses(self.exclude, other.exclude)
    }

    fn describe(self) -> String {
        let list = |patterns: &[Pattern]| bounded(patterns.iter().map(Pattern::source));
        match [self.include, self.exclude] {
            [include, []] => format!("files that match {}", list(include)),
            [[], exclude] => format!("files that do not match {}", list(exclude)),
            [include, exclude] => format!("files that match {} and not {}", list(include), list(exclude)),
        }
    }
}

/// Returns whether `new` may leave a file that `old` selects by its name or depth.
pub fn narrows(old: &TransferSource, new: &TransferSource) -> bool {
    !Filter::of_source(new).covers(Filter::of_source(old))
        || (old.recursive && !new.recursive)
        || (new.regex.is_some() && new.regex != old.regex)
}

/// Returns whether each file that `transfer` selects has a destination.
fn routes_every_file(transfer: &Transfer) -> bool {
    let filters = Vec::from_iter(transfer.destinations.iter().map(Filter::of_destination));
    let is_taken = |include: &[Pattern]| {
        let selected = Filter {
            include,
            exclude: &transfer.source.exclude,
        };
        filters.iter().any(|filter| {
            // What one destination excludes, another may include.
            let is_elsewhere = |glob: &Pattern| filters.iter().any(|other| other.include.contains(glob));
            let exclude = Vec::from_iter(filter.exclude.iter().filter(|glob| !is_elsewhere(glob)).cloned());
            let include = filter.include;
            Filter {
                include,
                exclude: &exclude,
            }
            .covers(selected)
        })
    };

    match &transfer.source.include[..] {
        _ if transfer.mode == TransferMode::Retention => true,
        [] => is_taken(&[]),
        globs => globs.chunks(1).all(is_taken),
    }
}

/// Returns the transfers that deliver files from `folder`, and are not paused.
fn takers(view: &View, folder: &FolderUse) -> Vec<Name> {
    let delivers = |name: &Name| {
        let transfer = view.transfers.get(name);
        transfer.is_some_and(|transfer| !transfer.spec.paused && transfer.spec.mode != TransferMode::Retention)
    };
    let names = view.folder_sharers(folder, &[Role::Source]).map(|user| user.key.name);
    names.filter(delivers).collect()
}

impl Report<'_> {
    /// Names the files that a transfer no longer moves, and what depends on them.
    pub fn route(&mut self, name: &Name, old: &Transfer, new: Option<&Transfer>) {
        let subject = self.one(Kind::Transfer, name);
        let mut takes_fewer = !old.paused && new.is_none_or(|new| new.paused);

        if let Some(new) = new {
            if narrows(&old.source, &new.source) {
                takes_fewer = true;
                let predicate = "leave the files that the new selection does not match";
                self.say(Code::FilesNotRouted, subject.clone(), predicate);
            }
            if source(old) != source(new) {
                takes_fewer = true;
                let predicate = format!("no longer take files from {}", source(old));
                self.say(Code::FilesNotRouted, subject.clone(), predicate);
            }
            if routes_every_file(old) || old.destinations.len() > new.destinations.len() {
                self.unrouted_files(name, new);
            }
        }

        let mut starved = Vec::new();
        for from in &old.destinations {
            let gets_fewer = new.is_some_and(|new| self.narrowed_destination(&subject, from, new));
            if gets_fewer || takes_fewer {
                starved.extend(from.storage.is_some().then(|| folder(from)));
            }
        }

        let mut outputs = old.outputs();
        outputs.retain(|output| starved.contains(&output.folder));
        self.downstream(name, outputs);

        if takes_fewer {
            self.stranded_uploads(&old.input());
        }
    }

    /// Reports a destination that is removed or gets a narrower filter, and returns whether it is one.
    fn narrowed_destination(&mut self, subject: &[Subject], from: &TransferDestination, new: &Transfer) -> bool {
        let recipient = self.recipient(from);

        let predicate = match successor(from, new).map(Filter::of_destination) {
            Some(filter) if filter.covers(Filter::of_destination(from)) => return false,
            Some(filter) => format!("deliver to {recipient} only {}", filter.describe()),
            None if new.destinations.iter().any(|to| self.recipient(to) == recipient) => {
                format!("no longer deliver to {}", from.label())
            }
            None => format!("no longer deliver to {recipient}"),
        };

        self.say(Code::FilesNotRouted, subject.iter().cloned(), predicate);
        true
    }

    /// Says that a transfer selects files that none of its destinations takes.
    pub fn unrouted_files(&mut self, name: &Name, new: &Transfer) {
        if !routes_every_file(new) {
            let predicate = format!("leave files in {} if no destination's filter matches them", source(new));
            self.say(Code::FilesNotRouted, self.one(Kind::Transfer, name), predicate);
        }
    }

    /// Names the partner whose files no transfer takes from `folder` any more.
    fn stranded_uploads(&mut self, folder: &FolderUse) {
        let after = self.after;
        let is_ours = !after
            .storages
            .get(&folder.folder.storage)
            .is_some_and(|it| it.spec.is_remote());

        if is_ours
            && let Some(partner) = after.partner_at(&folder.folder)
            && takers(after, folder).is_empty()
        {
            let key = ObjectKey::new(Kind::Partner, &partner.name);
            let files = Subject::phrase(format!("the files of {} in {}", partner.title(), folder.folder));
            self.say(
                Code::FilesNotRouted,
                [files.of(key)],
                "stay there, because no transfer takes them",
            );
        }
    }

    /// Names the transfers and expected files that get their files through the `pending` outputs of `transfer`.
    fn downstream(&mut self, transfer: &Name, mut pending: Vec<FolderUse>) {
        let after = self.after;
        let mut reached = BTreeSet::new();
        let mut folders = Vec::new();

        while folders.len() < MAX_FOLLOWED
            && let Some(output) = pending.pop()
        {
            for name in takers(after, &output) {
                if name != *transfer && reached.insert(name.clone()) {
                    pending.extend(after.transfers.get(&name).iter().flat_map(|next| next.spec.outputs()));
                }
            }
            folders.push(output);
        }

        if folders.is_empty() {
            return;
        }
        let subjects = Vec::from_iter(reached.iter().map(|name| self.subject(Kind::Transfer, name)));
        let predicate = format!("miss the files that transfer `{transfer}` no longer delivers");
        self.say(Code::FilesNotRouted, subjects, &predicate);

        let mut sources = BTreeSet::from_iter(reached.iter().map(|name| ObjectKey::new(Kind::Transfer, name)));
        for output in &folders {
            let users = after.folder_sharers(output, Role::MOUNTED).map(|user| user.key);
            sources.extend(users.filter(|key| key.kind == Kind::Account));
        }

        for expected in sources.iter().flat_map(|key| after.expected_files.referring_to(key)) {
            let spec = &expected.spec;
            let watched = spec.account.as_deref().and_then(|account| {
                let account = after.accounts.get(account)?;
                let mounts = account.spec.home.iter().chain(&account.spec.mounts);
                let folder = mounts.filter_map(|mount| mount.locate(&spec.folder)).last()?;
                Some(FolderUse {
                    is_recursive: spec.recursive,
                    ..FolderUse::new(Role::Mount, folder)
                })
            });

            if spec.transfer.as_deref().is_some_and(|name| reached.contains(name))
                || watched.is_some_and(|watched| folders.iter().any(|output| after.share_files(output, &watched)))
            {
                self.say(
                    Code::FilesNotRouted,
                    self.one(Kind::ExpectedFile, &expected.name),
                    &predicate,
                );
            }
        }
    }

    /// Names the transfers that took files from a folder which an account no longer has.
    pub fn moved_folders(&mut self, name: &Name, old: &Account, new: &Account) {
        let locations = |account: &Account| {
            let mounts = account.home.iter().chain(&account.mounts);
            Vec::from_iter(mounts.map(|mount| FolderUse::new(Role::Mount, mount.location())))
        };
        let kept = BTreeSet::from_iter(locations(new).iter().flat_map(|folder| takers(self.after, folder)));

        for folder in locations(old) {
            let lost = takers(self.after, &folder)
                .into_iter()
                .filter(|taker| !kept.contains(taker));
            let subjects = Vec::from_iter(lost.map(|taker| self.subject(Kind::Transfer, &taker)));
            self.say(
                Code::FilesNotRouted,
                subjects,
                format!("no longer get the uploads of account `{name}`"),
            );
        }
    }

    /// Warns of each transfer that may take the same files, if one of the two removes them.
    pub fn competitors(&mut self, name: &Name, new: &Transfer) {
        let others = Vec::from_iter(new.competitors(name, self.after).map(|other| other.name.clone()));
        if others.is_empty() {
            return;
        }

        let names = others.iter().chain([name]);
        let subjects = Vec::from_iter(names.map(|name| self.subject(Kind::Transfer, name)));
        let text = format!(
            " may take the same files from {}, and one can remove a file before another has it; use one transfer with \
             several destinations",
            source(new)
        );
        self.findings
            .add(Code::CompetingTransfers, self.cause.as_ref(), subjects, text);
    }

    /// Warns of an object that does not work because of its partner, or that works again by leaving it.
    pub fn disabled_partner(&mut self, key: &ObjectKey) {
        let after = self.after;
        let now = after.disabled_partner_of(key.kind, &key.name);

        match (key.kind, now) {
            (Kind::Partner, Some(partner)) => self.stalled_transfers(partner),
            (Kind::Account | Kind::Storage | Kind::Transfer | Kind::ExpectedFile, Some(partner)) => {
                let clause =
                    format!("its partner is disabled, so it does not work until `argosy partner enable {partner}`");
                self.warn(Code::NotWorking, clause);
            }
            (Kind::Account | Kind::Storage | Kind::Transfer | Kind::ExpectedFile, None) => {
                if let Some(partner) = self.before.disabled_partner_of(key.kind, &key.name) {
                    let clause = format!("it is no longer stopped by the disabled partner `{partner}`");
                    self.warn(Code::RestrictionLifted, clause);
                }
            }
            _ => {}
        }
    }

    /// Warns of what a disabled partner does to transfers, beyond making its own files wait.
    fn stalled_transfers(&mut self, partner: &Name) {
        let after = self.after;
        for transfer in after.transfers_near_partner(partner, &[]) {
            let mut destinations = transfer.spec.destinations.iter();
            if let Some((cause, effect)) = argosy_partners::disabled::side_effect(after, &transfer.spec)
                && (cause == partner || destinations.any(|to| after.disabled_partner_at(to) == Some(partner)))
            {
                let clause = format!("its files wait; transfer `{}` {effect}", transfer.name);
                self.warn(Code::NotWorking, clause);
            }
        }
    }
}

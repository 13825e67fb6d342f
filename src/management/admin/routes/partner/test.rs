//! Tests everything about a partner that can be tested from our side.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use argosy_api::alerts::{Alert, AlertState, Cause};
use argosy_api::diagnostics::{SourceTest, StorageTest, StorageTestOptions, TestReport};
use argosy_api::partners::CheckResult::{Failed, Passed, Skipped, Warning};
use argosy_api::partners::{Check, PartnerTest, TestPartner};
use argosy_api::{Problem, ProblemCode};
use argosy_events::party::spawn;
use argosy_model::catalog::{
    AfterDelivery, Kind, Listings, Object, ObjectKey, Partner, Secret, Storage, StoragePath, View,
};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_partners::alerts::hidden_alert;
use argosy_partners::health::{Facts, MAX_ENTRIES};
use argosy_partners::our_side;
use argosy_partners::scope::{Scope, Scopes, folders_of, is_foreign};
use argosy_steps::openpgp::{Key, KeyUse};
use argosy_util::error::Message;
use argosy_util::task::blocking;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::{Instant, timeout, timeout_at};

use crate::limits;
use crate::request::dispatch::{Call, Route, route};
use crate::request::options::{current_view, find};
use crate::routes::alerts;
use crate::routes::monitoring::diagnostics::{may_test_servers, run_as2_test, run_storage_test};
use crate::routes::storages::storage::is_restricted;

/// Time for all checks together. It is shorter than that for a request.
const DEADLINE: Duration = Duration::from_secs(90);
/// Number of storages and keys that are tested at the same time.
const CONCURRENT_CHECKS: usize = 4;
/// Maximum number of folders that are tested in one storage.
const MAX_FOLDERS: usize = 20;
/// The start of the name of a test file. No transfer takes such a file.
const HIDDEN_PREFIX: &str = ".argosy-";

pub(super) fn routes() -> Vec<Route> {
    vec![route(test)]
}

/// What a folder is used for. If it has several uses, the last of these counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FolderUse {
    /// An account has it.
    Mount,
    /// A transfer takes files from it.
    Source,
    /// A transfer takes files from it, and removes them.
    EmptiedSource,
    /// A transfer delivers to it, without hidden temporary files. Its owner might process a test file.
    Destination,
    /// A transfer delivers to it, with temporary files that look like the test file.
    HiddenDestination,
}

type Folders = BTreeMap<VirtualPath, FolderUse>;

struct Tester {
    call: Arc<Call>,
    view: Arc<View>,
    partner: Arc<Object<Partner>>,
    /// Whether the caller has the role that the test of a storage requires.
    may_connect: bool,
    read_only: bool,
    deadline: Instant,
}

async fn test(call: Call, TestPartner { name, options }: TestPartner) -> Result<PartnerTest, Problem> {
    call.confirm_role().await?;
    let may_connect = may_test_servers(&call).await?;
    current_view(&call).await?;
    let facts = Facts::new(alerts::reader(&call), call.node.clock.now(), call.authenticator.clone());
    let view = facts.view.clone();
    let partner = find(&view.partners, &name)?;
    if !partner.spec.enabled {
        let problem = Problem::new(
            ProblemCode::PreconditionFailed,
            format!("partner `{name}` is disabled, so nothing is sent to it"),
        );
        return Err(problem.with_hint(format!("run `argosy partner enable {name}`")));
    }
    let tester = Tester {
        call: Arc::new(call),
        view,
        partner: partner.clone(),
        may_connect,
        read_only: options.read_only,
        deadline: Instant::now() + DEADLINE,
    };
    let permit = tester.call.review_permits.acquire().await;
    let examined = blocking(move || {
        let _permit = permit;
        let mut scopes = Scopes::find(&facts.view, vec![name]);
        let concerning = facts
            .alerts
            .by_partner(&scopes)
            .remove(&partner.name)
            .unwrap_or_default();
        let scope = scopes.by_partner.remove(&partner.name).unwrap_or_default();
        let mut checks = facts.check_configuration(&partner, &scope);
        checks.extend(our_side::check_dead_ends(&facts.view, &partner));

        let mut open = Vec::new();
        let mut has_hidden = false;
        for (id, alert) in concerning
            .into_iter()
            .filter(|(_, alert)| alert.state() == AlertState::Open || is_about_server(alert.cause))
        {
            if facts.alerts.covers(&alert.subject) {
                open.push(facts.alerts.describe(id, alert));
            } else {
                has_hidden = true;
            }
        }
        checks.extend(has_hidden.then(|| hidden_alert(&partner.name, Warning)));

        let storages = storages(&facts.view, &partner.name, &scopes, &scope);
        (checks, open, storages, scope.key_uses)
    });
    let (mut checks, mut open, storages, key_uses) = examined.await.map_err(Problem::internal)?;
    let mut tasks = vec![tester.bounded(Kind::Partner, &tester.partner.name, tester.as2().boxed())];
    for (name, uses) in &key_uses {
        tasks.push(tester.bounded(Kind::PgpKey, name, tester.key(name, uses.clone()).boxed()));
    }
    for (name, folders) in &storages {
        tasks.push(tester.bounded(Kind::Storage, name, tester.storage(name, folders).boxed()));
    }
    let results: Vec<Vec<Check>> = stream::iter(tasks).buffered(CONCURRENT_CHECKS).collect().await;
    checks.extend(results.into_iter().flatten());

    open.retain(|alert| !is_tested(alert, &checks));
    checks.extend(open.into_iter().map(of_alert));

    checks.sort_by_key(|check| check.result);
    checks.truncate(MAX_ENTRIES);
    Ok(PartnerTest {
        node: tester.call.node.name.clone(),
        checks,
    })
}

fn is_about_server(cause: Cause) -> bool {
    matches!(cause, Cause::LoginRefused | Cause::Untrusted | Cause::Unreachable)
}

/// Returns whether `checks` have a newer result than `alert`.
fn is_tested(alert: &Alert, checks: &[Check]) -> bool {
    let is_server = alert.cause.is_outage() && alert.cause != Cause::Full;
    let has_result = |check: &Check| check.object == alert.subject && matches!(check.result, Passed | Failed);
    alert.cause == Cause::Misconfigured || (is_server && checks.iter().any(has_result))
}

/// Converts an alert. It fails the test only if no further files can be exchanged with a server that was not tested.
fn of_alert(alert: Alert) -> Check {
    let remedy = alert.explanation.remedies.first();

    Check {
        object: alert.subject,
        result: if is_about_server(alert.cause) { Failed } else { Warning },
        hint: remedy.map(|remedy| format!("run `{}`", remedy.command)),
        detail: alert.explanation.summary,
        steps: Vec::new(),
    }
}

/// Returns the storages to test, with their folders. Of a shared transfer, only the partner's end is tested.
fn storages(view: &View, partner: &Name, scopes: &Scopes, scope: &Scope) -> BTreeMap<Name, Folders> {
    let mut all = BTreeMap::from_iter(scope.names(Kind::Storage).map(|name| (name.clone(), Folders::new())));
    let mut add = |folder: StoragePath, usage: FolderUse, is_own: bool| {
        if (is_own || scopes.at(&folder).contains(partner))
            && !is_foreign(view, partner, Kind::Storage, &folder.storage)
        {
            let known = all
                .entry(folder.storage)
                .or_default()
                .entry(folder.path)
                .or_insert(usage);
            *known = usage.max(*known);
        }
    };
    for account in scope.names(Kind::Account).filter_map(|name| view.accounts.get(name)) {
        for folder in folders_of(view, &account) {
            add(folder, FolderUse::Mount, true);
        }
    }
    for transfer in scope.transfers.keys().filter_map(|name| view.transfers.get(name)) {
        let is_own = scope.owns(Kind::Transfer, &transfer.name);
        let source = &transfer.spec.source;
        add(
            StoragePath::new(&source.storage, &source.fixed_path()),
            match transfer.spec.after {
                AfterDelivery::Delete => FolderUse::EmptiedSource,
                _ => FolderUse::Source,
            },
            is_own,
        );
        for destination in &transfer.spec.destinations {
            let usage = if destination.temporary_name.starts_with(HIDDEN_PREFIX) {
                FolderUse::HiddenDestination
            } else {
                FolderUse::Destination
            };
            if let Some(storage) = &destination.storage {
                add(StoragePath::new(storage, &destination.path), usage, is_own);
            }
        }
    }
    all
}

fn needs_owner(key: &ObjectKey, subject: &str) -> Check {
    let message = Message::hinted(
        format!("{subject} was not tested, because you may not do that"),
        "ask an owner of the cluster to run the test, or try a server that has an alert with `argosy alert retry`",
    );
    Check::new(key, Skipped, message)
}

/// Converts the report of a connection. `subject` says what was tested.
fn of_report(key: &ObjectKey, subject: &str, report: TestReport) -> Check {
    let mut check = match report.failure() {
        None => Check::new(key, Passed, Message::new(format!("{subject} works"))),
        Some(failure) => {
            let mut message = Message::caused(format!("{subject} failed"), &failure);
            message
                .hint
                .get_or_insert_with(|| format!("compare the settings of {key} with those of the server's operator"));
            Check::new(key, Failed, message)
        }
    };
    check.steps = report.steps;
    check
}

impl Tester {
    /// Runs `work` until the deadline. It is not started after that.
    fn bounded<'a>(&self, kind: Kind, name: &Name, work: BoxFuture<'a, Vec<Check>>) -> BoxFuture<'a, Vec<Check>> {
        let key = ObjectKey::new(kind, name);
        let deadline = self.deadline;
        Box::pin(async move {
            if Instant::now() < deadline
                && let Ok(checks) = timeout_at(deadline, work).await
            {
                return checks;
            }
            let detail = format!("the test of {key} did not finish within {} seconds", DEADLINE.as_secs());
            vec![Check::new(
                &key,
                Failed,
                Message::hinted(detail, "check the address, and any firewall on the way"),
            )]
        })
    }

    async fn as2(&self) -> Vec<Check> {
        const SUBJECT: &str = "sending an AS2 message";
        let key = ObjectKey::new(Kind::Partner, &self.partner.name);
        if self.partner.spec.as2.as_ref().is_none_or(|as2| as2.url.is_none()) {
            return Vec::new();
        } else if !self.may_connect {
            return vec![needs_owner(&key, SUBJECT)];
        } else if self.read_only {
            return vec![Check::new(
                &key,
                Skipped,
                Message::new("no AS2 message was sent, because the test is read-only"),
            )];
        }
        let call = self.call.clone();
        let partner = self.partner.clone();
        // The task outlasts the deadline, so that every message is recorded.
        let task = spawn(async move { run_as2_test(&call, &partner).await });
        vec![of_report(&key, SUBJECT, task.await.unwrap_or_else(|_| interrupted()))]
    }

    async fn key(&self, name: &Name, uses: BTreeSet<KeyUse>) -> Vec<Check> {
        let Some(stored) = self.view.pgp_keys.get(name).cloned() else {
            return Vec::new();
        };
        let key = ObjectKey::new(Kind::PgpKey, name);
        let subject = format!("OpenPGP key `{name}`");
        let unreadable = Message::hinted(format!("{subject} cannot be read on this node"), "see `argosy status`");
        let unreadable = vec![Check::new(&key, Failed, unreadable)];
        let mut private = None;
        if let Some(secret) = &stored.spec.private_key {
            let context = Secret::context(Kind::PgpKey, name);
            match self.call.node.unseal(&context, &secret.sealed).await {
                Ok(plaintext) => private = Some(plaintext),
                Err(_) => return unreadable,
            }
        }
        let now = self.call.node.clock.now().to_timestamp();
        let permit = self.call.review_permits.acquire().await;
        let checks = blocking(move || {
            let _permit = permit;
            let parsed = Key::from_stored(&stored.spec.public_key, private.as_deref().map(Vec::as_slice)).ok()?;
            let check = |usage: KeyUse| match parsed.check_use(usage, now) {
                Ok(()) => Check::new(&key, Passed, Message::new(format!("{subject} can {}", usage.verb()))),
                Err(error) => Check::new(
                    &key,
                    Failed,
                    Message::about(format!("{subject} cannot {}: it", usage.verb()), &error),
                ),
            };
            Some(Vec::from_iter(uses.into_iter().map(check)))
        });
        checks.await.ok().flatten().unwrap_or(unreadable)
    }

    async fn storage(&self, name: &Name, folders: &Folders) -> Vec<Check> {
        let Some(storage) = self.view.storages.get(name) else {
            return Vec::new();
        };
        let key = ObjectKey::new(Kind::Storage, name);
        let is_remote = storage.spec.is_remote();
        let may_test = self.may_connect && self.call.caller.rights.covers(storage.spec.tenant.as_deref());
        let may_write = may_test && !self.read_only && !storage.spec.read_only;
        let is_theirs = is_remote || storage.spec.partner.is_some();
        let subject = format!("the connection to {key}");
        let mut checks = Vec::new();
        if may_test {
            // On a storage of ours, the file is written where no account or transfer sees it.
            let options = StorageTestOptions {
                write: may_write && !is_theirs,
                ..StorageTestOptions::default()
            };
            let check = self.connect(storage, options, &subject).await;
            if check.result == Failed {
                return vec![check];
            }
            checks.push(check);
        } else if is_theirs || (!self.may_connect && is_restricted(&self.view, name)) {
            return vec![needs_owner(&key, &subject)];
        }
        for (path, usage) in folders.iter().take(MAX_FOLDERS) {
            let found = self.look_up(storage, path, *usage).await;
            let is_usable = found.as_ref().is_none_or(|check| check.result == Passed);
            checks.extend(found);
            if is_theirs && may_write && is_usable && *usage >= FolderUse::Destination {
                checks.push(self.write(storage, path, *usage).await);
            }
            let is_source = matches!(usage, FolderUse::Source | FolderUse::EmptiedSource);
            if is_source && is_remote && may_test && is_usable && has_folders(&storage.spec) {
                let tests_deletion = may_write && *usage == FolderUse::EmptiedSource;
                checks.push(self.take(storage, path, tests_deletion).await);
            }
        }
        if folders.len() > MAX_FOLDERS {
            let detail = format!("only {MAX_FOLDERS} of {} folders in {key} were tested", folders.len());
            checks.push(Check::new(&key, Skipped, Message::new(detail)));
        }
        checks
    }

    /// Checks that a transfer can take the files of a remote folder.
    async fn take(&self, storage: &Arc<Object<Storage>>, path: &VirtualPath, tests_deletion: bool) -> Check {
        let options = StorageTestOptions {
            write: tests_deletion,
            folder: path.clone(),
            source: Some(if tests_deletion {
                SourceTest::Deletion
            } else {
                SourceTest::Listing
            }),
            ..StorageTestOptions::default()
        };
        let subject = format!("taking files from {}:{path}", storage.name);
        self.connect(storage, options, &subject).await
    }

    /// Writes and removes a test file, if the partner already has to ignore such files in that folder.
    async fn write(&self, storage: &Arc<Object<Storage>>, path: &VirtualPath, usage: FolderUse) -> Check {
        let name = &storage.name;
        let hides_files = storage.spec.remote().is_some_and(|remote| remote.rename && remote.stat);
        if hides_files && has_folders(&storage.spec) && usage == FolderUse::HiddenDestination {
            let subject = format!("writing and removing a test file in {name}:{path}");
            let options = StorageTestOptions {
                write: true,
                folder: path.clone(),
                ..StorageTestOptions::default()
            };
            return self.connect(storage, options, &subject).await;
        }
        let message = Message::hinted(
            format!("no test file was written to {name}:{path}, because the partner might take it for a delivery"),
            format!("if the partner agrees, run `argosy storage test {name} --write`"),
        );
        Check::new(&ObjectKey::new(Kind::Storage, name), Skipped, message)
    }

    /// Runs the test of a storage.
    async fn connect(&self, storage: &Arc<Object<Storage>>, options: StorageTestOptions, subject: &str) -> Check {
        let key = ObjectKey::new(Kind::Storage, &storage.name);
        let is_enabled = self
            .call
            .node
            .view()
            .partners
            .get(&self.partner.name)
            .is_some_and(|partner| partner.spec.enabled);
        if !is_enabled {
            return Check::new(
                &key,
                Failed,
                Message::hinted("the partner was disabled during the test", "enable it"),
            );
        }
        let call = self.call.clone();
        let storage = storage.clone();
        // The task outlasts the deadline, so that it still removes its file.
        let task = spawn(async move { run_storage_test(&call, storage, options).await });
        let test = task.await.unwrap_or_else(|_| StorageTest {
            report: interrupted(),
            ..StorageTest::default()
        });
        let unpinned = test.unpinned();
        let mut check = of_report(&key, subject, test.report);
        if let Some(unpinned) = unpinned {
            let command = format!("argosy storage set {} {}", key.name, unpinned.flag());
            check.hint = Some(format!(
                "confirm the fingerprint with the partner, and then trust it: `{command}`"
            ));
        } else if let Some(public_key) = test.refused_public_key {
            check.hint = Some(format!("ask the partner to authorize our key `{public_key}`"));
        }
        check
    }

    /// Checks that a folder exists. Returns `None` if that cannot be determined, or does not matter.
    async fn look_up(&self, storage: &Arc<Object<Storage>>, path: &VirtualPath, usage: FolderUse) -> Option<Check> {
        let folder = StoragePath::new(&storage.name, path);
        let is_hidden = self.call.caller.tenants().is_some() && !self.view.is_in_tenant(&folder);
        if is_hidden || !has_folders(&storage.spec) {
            return None;
        }
        let lookup = self.call.files.as_ref()?.look_up(storage.clone(), path.clone());
        let found = timeout(limits::FOLDER_DEADLINE, lookup).await;
        let key = ObjectKey::new(Kind::Storage, &storage.name);
        let missing = |result, hint: &str| {
            Check::new(
                &key,
                result,
                Message::hinted(format!("the folder {folder} does not exist"), hint),
            )
        };
        let is_remote = storage.spec.is_remote();
        Some(match found.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(()) => Check::new(&key, Passed, Message::new(format!("the folder {folder} exists"))),
            Err(error) if error.kind() == ErrorKind::NotFound => match usage {
                FolderUse::Source | FolderUse::EmptiedSource if is_remote => {
                    let base = match storage.spec.remote().map(|remote| remote.root.as_str()) {
                        None | Some("") => "the login folder or URL".to_owned(),
                        Some(root) => format!("{root} on the server"),
                    };
                    missing(
                        Failed,
                        &format!("the path starts at {base}; correct it, or the `root` of the storage"),
                    )
                }
                FolderUse::Source | FolderUse::EmptiedSource => {
                    missing(Warning, "nothing is transferred until it does")
                }
                _ if is_remote => missing(Warning, "it is created on first use; confirm it with the partner"),
                _ => return None,
            },
            Err(error) => {
                let detail = format!("the folder {folder} could not be checked: {error}");
                let result = if is_remote { Warning } else { Failed };
                Check::new(
                    &key,
                    result,
                    Message::hinted(detail, "check its permissions, and test again"),
                )
            }
        })
    }
}

fn has_folders(storage: &Storage) -> bool {
    let capabilities = storage.capabilities();
    capabilities.lookups && capabilities.listings != Listings::None
}

fn interrupted() -> TestReport {
    TestReport::new(
        String::new(),
        Vec::new(),
        Some(Message::hinted("the test was interrupted", "test again")),
    )
}

//! Tries the server or the failed files of an alert again. It never starts a run, and never sends a file that is in doubt.

use argosy_model::clock::UnixMillis;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use argosy_api::alerts::{AlertRetries, AlertRetry, AlertState, Cause, RetryAlerts};
use argosy_api::diagnostics::StorageTestOptions;
use argosy_api::files::{Delivery, MAX_RESENT_FILES, ResendSelection, TrackedFile, TrackingFilter, TrackingState};
use argosy_api::transfers::{FileAction, FileState, MAX_FILES, TransferCommand, TransferReply};
use argosy_api::{Problem, ProblemCode};
use argosy_audit::tracking::{FileCursor, FileSearch};
use argosy_events::Allowance;
use argosy_events::party::spawn;
use argosy_model::catalog::tables::alerts::Alert;
use argosy_model::catalog::{Kind, ObjectKey};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_partners::alerts::{AlertReader, concerns_transfer};
use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::{Instant, timeout_at};

use super::{not_found, reader};
use crate::request::dispatch::Call;
use crate::request::options::{current_view, find};
use crate::routes::activity::file;
use crate::routes::automation::transfer::{execute, execute_and_record};
use crate::routes::monitoring::diagnostics::{may_test_servers, run_as2_test, run_storage_test};
use crate::security::budgets::check_audit;

/// Time for all alerts together. It is shorter than that for a request.
const DEADLINE: Duration = Duration::from_secs(90);
/// Number of alerts that are handled at the same time.
const CONCURRENT_ALERTS: usize = 32;
/// Number of the transfers of one alert that are contacted at the same time.
const CONCURRENT_TRANSFERS: usize = 8;
/// Maximum number of the files of one alert that are looked up in the audit index.
const MAX_TRACKED_FILES: usize = 100_000;

/// Minimum time between two tests of a server by operators.
const OPERATOR_TEST_INTERVAL: Duration = Duration::from_secs(3600);

/// When an operator has last had each server tested through this node.
#[derive(Default)]
pub(crate) struct OperatorTests(Mutex<BTreeMap<ObjectKey, UnixMillis>>);

impl OperatorTests {
    /// Counts a test of the subject of `alert`, unless there has been one recently and since the alert began.
    fn admit(&self, alert: &Alert, now: UnixMillis) -> bool {
        let mut tests = self.0.lock();
        tests.retain(|_, at| now < *at + OPERATOR_TEST_INTERVAL);
        if tests.get(&alert.subject).is_some_and(|at| *at >= alert.since) {
            return false;
        }

        tests.insert(alert.subject.clone(), now);
        true
    }
}

struct Retrier {
    call: Call,
    reader: AlertReader,
    /// Whether the caller has the role that the test of a server requires.
    may_test: bool,
    deadline: Instant,
}

pub(super) async fn retry(call: Call, RetryAlerts { selection }: RetryAlerts) -> Result<AlertRetries, Problem> {
    call.confirm_role().await?;
    let may_test = may_test_servers(&call).await?;
    current_view(&call).await?;

    let retrier = Arc::new(Retrier {
        reader: reader(&call),
        call,
        may_test,
        deadline: Instant::now() + DEADLINE,
    });

    let visible = BTreeMap::from_iter(retrier.reader.visible());
    let mut tasks = Vec::new();
    for id in BTreeSet::from_iter(selection.ids) {
        let alert = visible.get(id.as_str()).copied().cloned();
        tasks.push(retrier.clone().report(id, alert).boxed());
    }

    let alerts = stream::iter(tasks).buffered(CONCURRENT_ALERTS).collect().await;
    Ok(AlertRetries { alerts })
}

fn refuse(detail: &str, hint: &str) -> Problem {
    Problem::new(ProblemCode::PreconditionFailed, detail).with_hint(hint)
}

impl Retrier {
    async fn report(self: Arc<Self>, id: String, alert: Option<Alert>) -> AlertRetry {
        let result = match alert {
            Some(alert) => self.retry_in_time(alert).await,
            None => Err(not_found(&id)),
        };

        let error = result.err().map(|problem| problem.to_string());
        AlertRetry { id, error }
    }

    async fn retry_in_time(self: Arc<Self>, alert: Alert) -> Result<(), Problem> {
        let deadline = self.deadline;
        if Instant::now() >= deadline {
            return Err(refuse(
                "it was not tried, because other alerts took too long",
                "try again",
            ));
        }
        check_audit(&self.call, self.call.caller.party().as_ref(), Allowance::Ordinary)?;

        // The task outlasts the deadline, so that whatever it does is recorded.
        let task = spawn(async move { self.retry(&alert).boxed().await });
        match timeout_at(deadline, task).await {
            Ok(result) => result.map_err(Problem::internal)?,
            Err(_) => Err(Problem::failed("the attempt has no result yet, and continues")),
        }
    }

    async fn retry(&self, alert: &Alert) -> Result<(), Problem> {
        let subject = &alert.subject;
        if let Some(partner) = self.reader.view.disabled_partner_of(subject.kind, &subject.name) {
            let hint = format!("run `argosy partner enable {partner}`");
            return Err(refuse(&format!("partner `{partner}` is disabled"), &hint));
        }

        match alert.cause {
            cause if cause.is_outage() => self.retry_outage(alert).boxed().await,
            Cause::Failed if subject.kind == Kind::Transfer => self.retry_files(alert).boxed().await,
            Cause::NotRemoved => self.retry_removals(alert).boxed().await,
            Cause::InDoubt => Err(refuse(
                "a file that is in doubt must be named, because the recipient may already have it",
                "ask the recipient, then run `argosy file retry` or `argosy file skip`",
            )),
            _ => Err(refuse(
                "another attempt does not help with this cause",
                "see its remedies in `argosy alert list`",
            )),
        }
    }

    async fn retry_outage(&self, alert: &Alert) -> Result<(), Problem> {
        let mut transfers = Vec::new();
        for transfer in self.reader.view.transfers.values() {
            let is_own = self.reader.covers(&ObjectKey::new(Kind::Transfer, &transfer.name));
            if is_own && concerns_transfer(alert, &transfer.name, &transfer.spec) {
                transfers.push(&transfer.name);
            }
        }

        // Only a test ends the pause after a refused login, or refreshes the probe of a server that no transfer uses.
        let needs_test = alert.retry_at.is_some() || transfers.is_empty();
        if self.may_test {
            self.test_server(alert).await?;
        } else if needs_test {
            if !self.call.operator_tests.admit(alert, self.call.node.clock.now()) {
                return Err(refuse(
                    "an operator has tried the server within the last hour, and further attempts could lock our user there",
                    "wait, or ask an owner of the cluster",
                ));
            }
            self.test_server(alert).await?;
        }

        let mut requests = Vec::new();
        for name in transfers {
            requests.push(execute_and_record(&self.call, name, "continue", TransferCommand::Continue).boxed());
        }

        let results: Vec<_> = stream::iter(requests).buffered(CONCURRENT_TRANSFERS).collect().await;
        for result in results {
            result?;
        }
        Ok(())
    }

    /// Tests the server that is the subject of `alert`, if it is one.
    async fn test_server(&self, alert: &Alert) -> Result<(), Problem> {
        let view = &self.reader.view;
        let name = &alert.subject.name;

        let report = match alert.subject.kind {
            Kind::Storage => {
                let storage = find(&view.storages, name)?;
                let options = StorageTestOptions::default();
                run_storage_test(&self.call, storage, options).await.report
            }
            // The test sends the partner a message, which only a refused login makes necessary.
            Kind::Partner if alert.cause == Cause::LoginRefused => {
                let partner = find(&view.partners, name)?;
                run_as2_test(&self.call, &partner).await
            }
            _ => return Ok(()),
        };

        match report.failure() {
            Some(failure) => Err(Problem::from_error(ProblemCode::PreconditionFailed, &failure)),
            None => Ok(()),
        }
    }

    async fn retry_files(&self, alert: &Alert) -> Result<(), Problem> {
        let name = &alert.subject.name;
        let transfer = find(&self.reader.view.transfers, name)?;
        let others = self.other_partners(alert);

        let mut recorded = BTreeSet::new();
        let mut tracked = Vec::new();
        if !others.is_empty() || transfer.spec.error_folder.is_some() {
            recorded = self.failed_paths(name).await?;
            tracked = self.failed_files(alert, &others).await;
        }

        let mut count = 0;
        if others.is_empty() {
            count += self.retry_selection(name, Vec::new()).await?;
        } else {
            let mut own = BTreeSet::from_iter(alert.files.iter().map(|file| file.location.path.clone()));
            for file in &tracked {
                own.extend(file.copies.iter().map(|copy| copy.location.path.clone()));
            }

            let paths = Vec::from_iter(own.intersection(&recorded).cloned());
            count += self.retry_paths(name, &paths).await?;
        }

        // A transfer has no record of the files that it has moved to its error folder.
        if transfer.spec.error_folder.is_some() {
            count += self.resend(name, without_records(tracked, &recorded)).await?;
        }

        if count == 0 {
            let hint = format!("see `argosy transfer status {name}`");
            return Err(refuse("none of its files has used up its attempts", &hint));
        }
        Ok(())
    }

    /// Retries what follows the delivery of the files of `alert`. It must not send a file that has failed.
    async fn retry_removals(&self, alert: &Alert) -> Result<(), Problem> {
        let name = &alert.subject.name;
        let recorded = self.failed_paths(name).await?;

        // An alert names only its latest files. The others are known only if the transfer has no further ones.
        let mut all = self.reader.cluster.alerts().map(|(_, other)| other);
        let has_undelivered = all.any(|other| other.cause == Cause::Failed && other.subject == alert.subject);
        let is_alone =
            !has_undelivered && recorded.len() as u64 <= alert.count && self.other_partners(alert).is_empty();

        let mut paths = Vec::from_iter(recorded);
        if !is_alone {
            paths.retain(|path| alert.files.iter().any(|file| file.location.path == *path));
        }
        if paths.is_empty() {
            let hint = format!("see `argosy transfer status {name}`");
            return Err(refuse("none of its files has used up its attempts", &hint));
        }

        self.retry_paths(name, &paths).await?;
        Ok(())
    }

    /// Returns the partners of the other alerts about failed files of the same transfer.
    fn other_partners(&self, alert: &Alert) -> Vec<Option<Name>> {
        let all = self.reader.cluster.alerts().map(|(_, other)| other);
        let same = all.filter(|other| other.cause == alert.cause && other.subject == alert.subject);

        let mut partners = Vec::from_iter(same.map(|other| other.partner.clone()));
        partners.retain(|partner| *partner != alert.partner);
        partners
    }

    /// Returns the paths of the files that `transfer` has a record of, and that have no attempts left.
    async fn failed_paths(&self, transfer: &Name) -> Result<BTreeSet<VirtualPath>, Problem> {
        let mut paths = BTreeSet::new();
        let mut after = None;
        loop {
            let command = TransferCommand::List {
                state: Some(FileState::Failed),
                after,
                limit: MAX_FILES,
            };
            let TransferReply::Files(page) = execute(&self.call, transfer, command).await? else {
                return Ok(paths);
            };

            paths.extend(page.files.into_iter().map(|file| file.path));
            after = page.next;
            if after.is_none() {
                return Ok(paths);
            }
        }
    }

    /// Returns the tracked files of `alert`, but none that belongs to the alert of one of `others`.
    async fn failed_files(&self, alert: &Alert, others: &[Option<Name>]) -> Vec<TrackedFile> {
        let mut files = Vec::new();
        let mut after = None;
        loop {
            let search = FileSearch {
                filter: TrackingFilter {
                    transfer: Some(alert.subject.name.to_string()),
                    partner: alert.partner.as_ref().map(Name::to_string),
                    state: vec![TrackingState::Failed],
                    ..TrackingFilter::default()
                },
                after,
                limit: MAX_FILES,
                ..FileSearch::default()
            };

            let viewer = file::viewer(&self.call);
            let found = self.call.try_index(|index| index.files(viewer, search).boxed()).await;
            let page = found.unwrap_or_default();

            files.extend(page.files.into_iter().filter(|file| is_of_alert(file, alert, others)));
            after = page.next.as_deref().and_then(FileCursor::parse);
            if after.is_none() || files.len() >= MAX_TRACKED_FILES {
                return files;
            }
        }
    }

    /// Retries the files at `paths`, and returns their number.
    async fn retry_paths(&self, transfer: &Name, paths: &[VirtualPath]) -> Result<u64, Problem> {
        let mut count = 0;
        for chunk in paths.chunks(MAX_FILES) {
            count += self.retry_selection(transfer, chunk.to_vec()).await?;
        }
        Ok(count)
    }

    /// Retries the files at `paths`, or all failed ones if there are none, and returns their number.
    async fn retry_selection(&self, transfer: &Name, paths: Vec<VirtualPath>) -> Result<u64, Problem> {
        let action = FileAction::Retry;
        let command = TransferCommand::Change {
            action,
            paths,
            actor: None,
        };

        let reply = execute_and_record(&self.call, transfer, action.as_str(), command).await?;
        let changed = reply.changed_files().unwrap_or_default();
        Ok(changed.count + changed.remaining)
    }

    /// Sends the files `ids` again, and returns their number. Fails with the first error once all have been tried.
    async fn resend(&self, transfer: &Name, ids: Vec<String>) -> Result<u64, Problem> {
        let mut first_error = None;
        for chunk in ids.chunks(MAX_RESENT_FILES) {
            let selection = ResendSelection {
                ids: chunk.to_vec(),
                transfer: Some(transfer.clone()),
                destination: None,
                partner: None,
            };

            for resent in file::resend_selection(&self.call, selection).boxed().await.files {
                if let Some(error) = resent.error {
                    first_error.get_or_insert(format!("cannot send {} again: {error}", resent.name));
                }
            }
        }

        match first_error {
            Some(error) => Err(Problem::failed(error)),
            None => Ok(ids.len() as u64),
        }
    }
}

/// Returns whether a file that has failed counts for `alert`, and not for an earlier one or that of one of `others`.
fn is_of_alert(file: &TrackedFile, alert: &Alert, others: &[Option<Name>]) -> bool {
    // A file that is in doubt at any destination has that state.
    if file.state != TrackingState::Failed {
        return false;
    }
    if alert.files.iter().any(|named| named.id.as_ref() == Some(&file.id)) {
        return true;
    }

    let is_current = |delivery: &Delivery| {
        let is_dismissed = alert.state() != AlertState::Dismissed && alert.dismissed_until >= Some(delivery.changed_at);
        delivery.transfer == alert.subject.name
            && delivery.state == TrackingState::Failed
            && delivery.changed_at >= alert.since
            && !is_dismissed
    };
    let is_of_other = others.iter().flatten().any(|other| file.partners.contains(other));

    !is_of_other && file.deliveries.iter().any(is_current)
}

/// Returns the IDs of the `files` that are at none of the `recorded` paths.
fn without_records(files: Vec<TrackedFile>, recorded: &BTreeSet<VirtualPath>) -> Vec<String> {
    let has_record = |file: &TrackedFile| file.copies.iter().any(|copy| recorded.contains(&copy.location.path));
    let moved = files
        .into_iter()
        .filter(|file| !file.copies.is_empty() && !has_record(file));
    moved.map(|file| file.id).collect()
}

//! The job of a `report-schedule`.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_api::files::AccountFilter;
use argosy_api::reports::{Report, ReportName};
use argosy_audit::AuditIndex;
use argosy_automation::mail::{Attachment, Mail, MailError, SendError, send_once};
use argosy_events::Event;
use argosy_model::catalog::{CronSchedule, JobId, Kind, Object, ObjectKey, ReportSchedule, StoragePath, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_node::jobs::{Job, JobError, Lease, Runs};
use argosy_util::backoff;
use argosy_util::crypto::short_hash;
use argosy_util::text::plural;
use futures_util::future::BoxFuture;

use crate::report::{ReportRequest, produce};

/// The key of the last scheduled time that has been dealt with.
const STATE_KEY: &str = "reported";

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The longest time between two attempts to deliver a report.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

/// Maximum number of partners whose volume is in the body of a mail.
const MAX_PARTNERS_IN_BODY: usize = 10;

const MONTH: Duration = Duration::from_secs(30 * 24 * 3600);

/// How long after the end of its period a report is produced, so that the events of all nodes are here.
const REPLICATION_DELAY: Duration = Duration::from_secs(2);

/// Maximum number of reports that are made up for after an outage.
const MAX_OVERDUE: usize = 10;

/// Creates a file with a text for the job with an ID. A file that exists is left as it is.
pub type FileWriter =
    Arc<dyn Fn(String, StoragePath, String) -> BoxFuture<'static, Result<(), JobError>> + Send + Sync>;

/// The kind of job that runs report schedules.
#[derive(Clone)]
pub struct ReportJob {
    /// This node.
    pub node: NodeHandle,
    /// The audit log.
    pub index: Arc<AuditIndex>,
    /// Gives access to the storages.
    pub write_file: FileWriter,
}

impl Job for ReportJob {
    fn kind(&self) -> &'static str {
        Kind::ReportSchedule.as_str()
    }

    fn instances(&self, view: &View) -> Vec<Name> {
        view.report_schedules
            .values()
            .filter(|schedule| schedule.spec.enabled)
            .map(|schedule| schedule.name.clone())
            .collect()
    }

    fn objects(&self, name: &Name, _: &View) -> Vec<ObjectKey> {
        vec![ObjectKey::new(Kind::ReportSchedule, name)]
    }

    fn run(&self, name: Name, lease: Lease) -> BoxFuture<'static, Result<(), JobError>> {
        let job = self.clone();
        Box::pin(async move {
            let mut stored: Option<(String, UnixMillis)> = lease.load(STATE_KEY).await?;
            let id = JobId::new(job.kind(), &name);
            let mut failures = 0_u32;
            let mut retry_at = Instant::now();
            let mut revision = 0;

            loop {
                let view = job.node.view();
                let now = job.node.clock.now() - REPLICATION_DELAY;
                let schedule = view.report_schedules.get(&name).ok_or("the schedule was deleted")?;
                let cron = CronSchedule::parse(&schedule.spec.cron, &view.settings().time_zone)?;

                let mut reported = stored
                    .as_ref()
                    .filter(|(cron, _)| *cron == schedule.spec.cron)
                    .map_or(schedule.changed_at, |(_, time)| *time);
                let runs = Runs::read(&job.node, &id).await?;

                if runs.is_requested() {
                    let period = period_until(&schedule.spec, &cron, job.node.clock.now());
                    tokio::time::sleep(REPLICATION_DELAY).await;
                    job.attempt(&lease, runs, schedule, period).await?;
                } else if stored.is_some()
                    && (Instant::now() >= retry_at || revision != schedule.revision)
                    && let Some(period) = next_period(&schedule.spec, &cron, reported, now)
                {
                    let due = period.end;
                    revision = schedule.revision;
                    if job.attempt(&lease, runs, schedule, period).await? {
                        reported = due;
                        failures = 0;
                        retry_at = Instant::now();
                    } else {
                        failures = failures.saturating_add(1);
                        retry_at = Instant::now() + backoff::delay(POLL_INTERVAL, MAX_RETRY_DELAY, failures);
                    }
                }

                let state = (schedule.spec.cron.clone(), reported);
                if stored.as_ref() != Some(&state) {
                    lease.store(STATE_KEY, &*stored.insert(state)).await?;
                }

                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
    }
}

/// Returns the period of the oldest report that is due at `now`, after the one for the time `reported`.
fn next_period(
    spec: &ReportSchedule,
    cron: &CronSchedule,
    reported: UnixMillis,
    now: UnixMillis,
) -> Option<Range<UnixMillis>> {
    let past = std::iter::successors(cron.before(UnixMillis(now.0 - now.0 % 1000)), |time| cron.before(*time));
    let due = past.take_while(|time| *time > reported).take(MAX_OVERDUE).last()?;
    let start = spec.period.map(|period| due - period.0).or(cron.before(due));
    Some(start.unwrap_or(reported)..due)
}

/// Returns the period of a report that is requested at `now`. It is as long as that of the last scheduled one.
fn period_until(spec: &ReportSchedule, cron: &CronSchedule, now: UnixMillis) -> Range<UnixMillis> {
    let last = cron.before(UnixMillis(now.0 - now.0 % 1000));
    let usual = last.and_then(|last| Some(Duration::from_millis(last.0.abs_diff(cron.before(last)?.0))));
    let length = spec.period.map(|period| period.0).or(usual).unwrap_or(MONTH);
    (now - length)..now
}

/// Returns the main figures of a report, as lines of `Label: value`.
fn figures(report: &Report) -> String {
    let totals = report
        .totals
        .iter()
        .map(|total| format!("{}: {}", Report::heading(&total.name), total.text()));
    let totals = Vec::from_iter(totals).join("\n");
    if report.report != ReportName::Volume {
        return totals;
    }
    let mut largest = Vec::from_iter(&report.rows);
    largest.sort_by_key(|row| {
        let count = |column: &str| row.get(column).and_then(|cell| cell.as_u64()).unwrap_or(0);
        std::cmp::Reverse((count("still_failed"), count("received") + count("delivered")))
    });
    let lines = largest.into_iter().take(MAX_PARTNERS_IN_BODY).map(|row| {
        let columns = ["partner", "received", "delivered", "still_failed"];
        let [partner, received, delivered, failed] = columns.map(|column| Report::cell(row, column));
        format!("\n{partner}: {received} received, {delivered} delivered, {failed} failed")
    });
    format!("{totals}\n{}", String::from_iter(lines))
}

/// Returns a mail without recipients. `stem` is the name of its attachments, without the extension.
async fn compose(report: Report, stem: &str) -> Result<Mail, JobError> {
    let subject = format!("Report: {}", report.report.title());
    let body = format!(
        "{}\n\nThe report has {}, and is attached as CSV and as a page for printing.\n\n{}\n",
        figures(&report),
        plural(report.rows.len() as u64, "row"),
        report.statements().join("\n")
    );

    let (csv, html) = argosy_util::task::blocking(move || (report.to_csv(), report.to_html())).await?;
    let attachments = vec![
        Attachment {
            name: format!("{stem}.csv"),
            media_type: "text/csv; charset=utf-8",
            content: csv.into(),
        },
        Attachment {
            name: format!("{stem}.html"),
            media_type: "text/html; charset=utf-8",
            content: html.into(),
        },
    ];

    Ok(Mail {
        subject,
        body,
        attachments,
        ..Mail::default()
    })
}

/// Makes one attempt to send a report by e-mail.
pub fn mail_report(node: NodeHandle, report: Report, to: Vec<String>) -> BoxFuture<'static, Result<(), JobError>> {
    Box::pin(async move {
        let stem = format!("argosy-{}", report.report);
        let mail = compose(report, &stem).await?;
        send_once(node, Mail { to, ..mail }).await?;
        Ok(())
    })
}

impl ReportJob {
    /// Tries to deliver a report, records the result, and returns whether the report is dealt with.
    async fn attempt(
        &self,
        lease: &Lease,
        runs: Runs,
        schedule: &Object<ReportSchedule>,
        period: Range<UnixMillis>,
    ) -> Result<bool, JobError> {
        let result = self.deliver(schedule, period).await;
        let is_done = result.is_ok();
        let error = result.unwrap_or_else(|error| Some(error.to_string()));

        let job = JobId::new(self.kind(), &schedule.name);
        let was_failing = self
            .node
            .view()
            .operational
            .leases
            .get(&job)
            .is_some_and(|lease| lease.error.is_some());
        if let Some(reason) = error.clone()
            && (is_done || !was_failing)
        {
            tracing::error!(error = reason, "failed to deliver a report");
            let job = job.to_string();
            self.node.journal.record(Event::JobFailed { job, reason });
        }

        runs.finish(lease, self.node.clock.now(), error).await?;
        Ok(is_done)
    }

    /// Returns the refusal of a recipient if others have the report. After a failure this is repeated, with the same file
    /// names and the same message ID.
    async fn deliver(
        &self,
        Object { name, spec, .. }: &Object<ReportSchedule>,
        period: Range<UnixMillis>,
    ) -> Result<Option<String>, JobError> {
        let due = period.end;
        let filter = AccountFilter {
            account: spec.account.as_ref().map(Name::to_string),
            partner: spec.partner.as_deref().map(Name::to_string),
        };

        self.index.catch_up().await;
        let report = produce(
            self.node.clone(),
            self.index.clone(),
            ReportRequest {
                name: spec.report,
                period: spec.report.takes_period().then_some(period),
                filter,
                view: self.node.view(),
                tenants: None,
                now: self.node.clock.now(),
            },
        )
        .await?;

        let stem = format!("{name}-{}", due.to_timestamp().strftime("%Y%m%dT%H%M%SZ"));
        let rows = report.rows.len();
        let mail = compose(report, &stem).await?;

        if let Some(storage) = &spec.storage {
            for file in &mail.attachments {
                let location = StoragePath::new(storage.name(), &spec.folder.join(file.name.as_bytes())?);
                (self.write_file)(
                    format!("{}/{name}", self.kind()),
                    location,
                    String::from_utf8(file.content.clone())?,
                )
                .await?;
            }
        }

        let mut refusal = None;
        if !spec.to.is_empty() {
            let mail = Mail {
                id: format!(
                    "report-{:x}",
                    short_hash(format!("{}/{stem}", self.node.status().cluster).as_bytes())
                ),
                to: spec.to.clone(),
                ..mail
            };
            match send_once(self.node.clone(), mail).await {
                // Another attempt would repeat the message for the other recipients.
                Err(error @ SendError::Failed(_, MailError::Partial(_))) => refusal = Some(error.to_string()),
                result => result?,
            }
        }

        self.node.journal.record(Event::ScheduledReport {
            schedule: name.clone(),
            report: spec.report.to_string(),
            due,
            rows,
        });
        Ok(refusal)
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::testing::object;
    use parking_lot::Mutex;
    use serde_json::{Value, json};

    use super::*;
    use crate::tests::{Fixture, NOW};

    fn at(minutes: i64) -> UnixMillis {
        UnixMillis(NOW.0 + minutes * 60_000)
    }

    fn hourly(mut spec: Value) -> ReportSchedule {
        spec["report"] = json!("volume");
        spec["cron"] = json!("0 * * * *");
        serde_json::from_value(spec).unwrap()
    }

    #[test]
    fn missed_reports_are_made_up_for_in_order_and_within_a_limit() {
        for (period, now, expected) in [
            (None, 30, None),
            (None, 61, Some(0..60)),
            (Some("2h"), 61, Some(-60..60)),
            (None, 181, Some(0..60)),
            (None, 24 * 60 + 1, Some(14 * 60..15 * 60)),
        ] {
            let spec = hourly(json!({"period": period}));
            let cron = CronSchedule::parse(&spec.cron, "UTC").unwrap();
            let expected = expected.map(|minutes| at(minutes.start)..at(minutes.end));
            assert_eq!(next_period(&spec, &cron, at(0), at(now)), expected, "{period:?} {now}");
        }
    }

    #[tokio::test]
    async fn repeated_delivery_writes_the_same_files() {
        let fixture = Fixture::new();
        fixture.upload("alice", "a.csv", at(-30));
        let files = Arc::new(Mutex::new(Vec::new()));
        let written = files.clone();
        let job = ReportJob {
            node: fixture.node.clone(),
            index: fixture.index.clone(),
            write_file: Arc::new(move |_, location: StoragePath, text: String| {
                written.lock().push((location.path.to_string(), text));
                Box::pin(async { Ok(()) })
            }),
        };
        let mailed = json!({"storage": "files", "folder": "/reports", "to": ["audit@example.org"]});
        let failed = job.deliver(&object("hourly", hourly(mailed)), at(-120)..at(0)).await;
        assert!(matches!(failed.unwrap_err().downcast_ref(), Some(SendError::NoServer)));
        let stored = json!({"storage": "files", "folder": "/reports"});
        job.deliver(&object("hourly", hourly(stored)), at(-120)..at(0))
            .await
            .unwrap();
        assert_eq!(fixture.wait_for("scheduled-report").await.len(), 1);

        let files = files.lock();
        assert_eq!(files[..2], files[2..]);
        for ((path, text), extension) in files.iter().zip(["csv", "html"]) {
            assert_eq!(*path, format!("/reports/hourly-20270115T080000Z.{extension}"));
            assert!(text.contains("alice"), "{text}");
        }
    }
}

//! The job of a `report-schedule`.

use std::sync::Arc;
use std::time::Duration;

use argosy_api::files::AccountFilter;
use argosy_audit::AuditIndex;
use argosy_automation::mail::{Attachment, Mail, MailError, SendError, send_once};
use argosy_events::Event;
use argosy_model::catalog::{CronSchedule, Kind, Object, ObjectKey, ReportSchedule, StoragePath, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_node::jobs::{Job, JobError, Lease};
use argosy_util::crypto::short_hash;
use argosy_util::text::plural;
use futures_util::future::BoxFuture;

use crate::report::{ReportRequest, produce};

/// The key of the last scheduled time that has been dealt with.
const STATE_KEY: &str = "reported";

const POLL_INTERVAL: Duration = Duration::from_secs(1);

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
            loop {
                let view = job.node.view();
                let now = job.node.clock.now() - REPLICATION_DELAY;
                let schedule = view.report_schedules.get(&name).ok_or("the schedule was deleted")?;
                let cron = CronSchedule::parse(&schedule.spec.cron, &view.settings().time_zone)?;
                let mut reported = stored
                    .as_ref()
                    .filter(|(cron, _)| *cron == schedule.spec.cron)
                    .map_or(schedule.changed_at, |(_, time)| *time);
                let past =
                    std::iter::successors(cron.before(UnixMillis(now.0 - now.0 % 1000)), |time| cron.before(*time));
                let due = past.take_while(|time| *time > reported).take(MAX_OVERDUE).last();
                if let Some(due) = due
                    && stored.is_some()
                {
                    let start = schedule.spec.period.map(|period| due - period.0).or(cron.before(due));
                    job.deliver(schedule, start.unwrap_or(reported)..due).await?;
                    reported = due;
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

impl ReportJob {
    /// After a failure this is repeated, with the same file names and the same message ID.
    async fn deliver(
        &self,
        Object { name, spec, .. }: &Object<ReportSchedule>,
        period: std::ops::Range<UnixMillis>,
    ) -> Result<(), JobError> {
        let due = period.end;
        let filter = AccountFilter {
            account: spec.account.as_ref().map(Name::to_string),
        };
        self.index.catch_up().await;
        let report = produce(
            self.index.clone(),
            ReportRequest {
                name: spec.report,
                period,
                filter,
                view: self.node.view(),
                tenants: None,
                now: self.node.clock.now(),
            },
        )
        .await?;
        let stem = format!("{name}-{}", due.to_timestamp().strftime("%Y%m%dT%H%M%SZ"));
        let rows = report.rows.len();
        let statements = report.statements().join("\n");
        let (csv, html) = argosy_util::task::blocking(move || (report.to_csv(), report.to_html())).await?;
        let attachments = vec![
            Attachment {
                name: format!("{stem}.csv"),
                media_type: "text/csv; charset=utf-8",
                text: csv,
            },
            Attachment {
                name: format!("{stem}.html"),
                media_type: "text/html; charset=utf-8",
                text: html,
            },
        ];
        if let Some(storage) = &spec.storage {
            for file in &attachments {
                let location = StoragePath::new(storage.name(), &spec.folder.join(file.name.as_bytes())?);
                (self.write_file)(format!("{}/{name}", self.kind()), location, file.text.clone()).await?;
            }
        }
        if !spec.to.is_empty() {
            let mail = Mail {
                id: format!(
                    "report-{:x}",
                    short_hash(format!("{}/{stem}", self.node.status().cluster).as_bytes())
                ),
                to: spec.to.clone(),
                subject: format!("Report: {}", spec.report.title()),
                body: format!(
                    "The report has {}, and is attached as CSV and as a page for printing.\n\n{statements}\n",
                    plural(rows as u64, "row")
                ),
                attachments,
                ..Mail::default()
            };
            match send_once(self.node.clone(), mail).await {
                // Another attempt would repeat the message for the other recipients.
                Err(error @ SendError::Failed(_, MailError::Partial(_))) => {
                    self.node.journal.record(Event::JobFailed {
                        job: format!("{}/{name}", self.kind()),
                        reason: error.to_string(),
                    })
                }
                result => result?,
            }
        }
        self.node.journal.record(Event::ScheduledReport {
            schedule: name.clone(),
            report: spec.report.to_string(),
            due,
            rows,
        });
        Ok(())
    }
}

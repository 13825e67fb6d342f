//! Produces and mails reports.

use std::sync::Arc;

use argosy_api::reports::{GetReport, MailReport, Report, ReportName, ReportRecipients};
use argosy_api::{Problem, ProblemCode};
use argosy_events::Event;
use argosy_model::catalog::View;
use argosy_model::units::TimeSpan;
use argosy_reports::{ReportError, ReportRequest, mail_report, produce};

use super::events::{record, search_failed};
use super::file::parse_period;
use crate::changes::history;
use crate::request::dispatch::{Call, Route, route, run_to_completion};

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(|call, request| run_to_completion(report(call, request))),
        route(|call, request| run_to_completion(mail(call, request))),
    ]
}

async fn mail(call: Call, request: MailReport) -> Result<ReportRecipients, Problem> {
    call.confirm_role().await?;

    if call.node.view().has_approval() {
        let problem = Problem::new(ProblemCode::Forbidden, "the recipients of reports need approval");
        return Err(problem.with_hint("create a report schedule, and send it when it has been approved"));
    }

    let node = call.node.clone();
    let caller = call.caller.clone();
    let wanted = GetReport {
        report: request.report,
        period: request.period,
        filter: request.filter,
        at: request.at,
    };
    let produced = report(call, wanted).await?;

    let sent = mail_report(node.clone(), produced, request.recipients.to.clone()).await;
    let sent = sent.map_err(|error| {
        Problem::new(ProblemCode::Invalid, error.to_string()).with_hint("check the addresses and the mail server")
    });

    node.journal.record(Event::AuditRead {
        request: caller.audit(&sent),
        operation: "mail-report",
        query: format!("{}&to={}", request.report, request.recipients.to.join(",")),
    });

    sent?;
    Ok(request.recipients)
}

async fn report(
    call: Call,
    GetReport {
        report: name,
        period,
        filter,
        at,
    }: GetReport,
) -> Result<Report, Problem> {
    let period = parse_period(&call, &period)?;
    let now = call.node.clock.now();
    let mut view = call.view();

    let is_dated = name.has_period() || period.since.is_some() || period.until.is_some();
    let unused = [
        ("revision", at.revision.is_some() && name.has_period()),
        ("since", period.since.is_some() && !name.takes_period()),
        (
            "until",
            period.until.is_some() && (!name.takes_period() || name == ReportName::DormantAccounts),
        ),
    ];
    if let Some((field, _)) = unused.into_iter().find(|(_, is_unused)| *is_unused) {
        return Err(Problem::invalid(
            field,
            format!("does not apply to the report `{name}`"),
        ));
    }

    if is_dated && at.revision.is_some() {
        return Err(Problem::invalid(
            "revision",
            "cannot be combined with `since` or `until`",
        ));
    }

    let mut gaps = Vec::new();
    if let Some(revision) = at.revision {
        let mut earlier = View {
            revision,
            ..View::clone(&view)
        };
        let changes = history::changed_since(&call, &call.caller.rights, revision, &[]).await?;
        gaps = changes.warnings();
        for (key, changed) in changes.objects {
            earlier
                .restore(&key, changed.original.as_ref())
                .map_err(Problem::internal)?;
        }
        view = Arc::new(earlier);
    }

    let until = period.until.unwrap_or(now);
    let since = period
        .since
        .unwrap_or(until - TimeSpan::days(if name == ReportName::DormantAccounts { 90 } else { 30 }).0);
    let report = produce(
        call.node.clone(),
        call.audit()?.index.clone(),
        ReportRequest {
            name,
            period: is_dated.then_some(since..until),
            filter,
            view,
            tenants: call.caller.tenants().cloned(),
            now,
        },
    )
    .await
    .map_err(|error| match error {
        ReportError::Search(error) => search_failed(error),
        error => Problem::internal(error),
    });

    record(&call, "report", &report);

    let mut report = report?;
    report.gaps.extend(gaps);
    Ok(report)
}

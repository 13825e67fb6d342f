//! The findings of the doctor.

use argosy_api::doctor::{CheckResult, CheckState, DoctorFinding, DoctorReport, DoctorSeverity, RunDoctor};

use crate::prelude::*;

const GUIDE_PREFIX: &str = "; see docs/";

/// Returns the route.
pub fn routes() -> Router {
    Router::new().route("/console/doctor", get(show))
}

#[derive(Template)]
#[template(path = "doctor.html")]
struct DoctorPage<'a> {
    ctx: &'a Context,
    report: DoctorReport,
    passed: usize,
}

fn finding_tone(finding: &DoctorFinding) -> &'static str {
    if finding.severity == DoctorSeverity::Error {
        "danger"
    } else {
        "warning"
    }
}

/// Returns the fix without the guide at its end, which the page shows as a link.
fn advice(finding: &DoctorFinding) -> &str {
    finding.fix.split(GUIDE_PREFIX).next().unwrap_or_default()
}

/// Returns the path and the title of that guide.
fn guide(finding: &DoctorFinding) -> Option<(&'static str, &'static str)> {
    let (_, wanted) = finding.fix.split_once(GUIDE_PREFIX)?;
    super::docs::titles().find(|(path, _)| *path == wanted)
}

fn check_tone(check: &CheckResult) -> &'static str {
    match check.state {
        CheckState::Passed => "ok",
        CheckState::Failed => "warning",
        _ => "info",
    }
}

async fn show(ctx: Context) -> Result {
    let report = ctx.call(RunDoctor {}).await?;
    let passed = report
        .checks
        .iter()
        .filter(|check| check.state == CheckState::Passed)
        .count();
    render(&DoctorPage {
        ctx: &ctx,
        report,
        passed,
    })
}

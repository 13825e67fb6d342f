//! The findings of the doctor.

use argosy_api::doctor::{CheckResult, CheckState, DoctorFinding, DoctorReport, DoctorSeverity, RunDoctor};

use crate::prelude::*;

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

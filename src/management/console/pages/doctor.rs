//! The findings of the doctor.

use argosy_api::doctor::{CheckResult, CheckState, DoctorFinding, DoctorReport, DoctorSeverity, RunDoctor};

use crate::form::labels::noun;
use crate::navigation::{form_url, object_url};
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

/// A link to where a finding is fixed.
struct FixLink {
    text: String,
    href: String,
}

/// Returns the link to the form or page of the subject. A finding without one is about the nodes.
fn fix_link(ctx: &Context, finding: &DoctorFinding) -> Option<FixLink> {
    let Some(subject) = &finding.subject else {
        return Some(FixLink {
            text: "Open the cluster".to_owned(),
            href: "/console/cluster".to_owned(),
        });
    };

    let kind = *subject.kind.known()?;
    let noun = noun(kind.as_str());
    let Some(name) = &subject.name else {
        return ctx.can_write(kind).then(|| FixLink {
            text: format!("New {noun}"),
            href: ctx.creation_url(kind),
        });
    };

    let href = match &subject.field {
        Some(field) => {
            let form = url(&form_url(kind, name.as_str()), &[("field", field.as_str())]);
            format!("{form}#spec.{field}")
        }
        None => object_url(kind, name.as_str()),
    };
    Some(FixLink {
        text: format!("Open the {noun}"),
        href,
    })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finding_links_to_its_subject() {
        let mut ctx = Context::new(Router::new(), &http::Request::new(()).into_parts().0);
        ctx.rights = AdminRole::Owner.into();

        for (subject, expected) in [
            (Value::Null, Some("/console/cluster")),
            (json!({ "kind": "later", "name": "a" }), None),
            (
                json!({ "kind": "smtp-server" }),
                Some("/console/resources/smtp-servers/new"),
            ),
            (
                json!({ "kind": "storage", "name": "a b" }),
                Some("/console/storages/a%20b"),
            ),
            (
                json!({ "kind": "service", "name": "sftp", "field": "ssh.policy" }),
                Some("/console/resources/services/sftp?field=ssh.policy#spec.ssh.policy"),
            ),
        ] {
            let finding = json!({ "check": "", "severity": "error", "summary": "", "fix": "", "subject": subject });
            let link = fix_link(&ctx, &serde_json::from_value(finding).unwrap());
            assert_eq!(link.map(|link| link.href).as_deref(), expected);
        }
    }
}

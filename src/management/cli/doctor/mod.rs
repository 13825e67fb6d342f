//! `argosy doctor`: checks whether the cluster is fit for production.

mod bundle;

use argosy_api::doctor::{CheckState, DoctorReport, RunDoctor};
use argosy_util::text::{capitalize, plural};
use clap::Args;
use serde_json::json;

use crate::client::Reply;
use crate::error::{CliError, Exit};
use crate::output::one_line;
use crate::{Context, Run};

/// Arguments of `argosy doctor`.
#[derive(Debug, Args)]
pub struct DoctorArgs {
    /// Accept the findings of this check; can be repeated
    #[arg(long, value_name = "CHECK", value_delimiter = ',', conflicts_with = "bundle")]
    skip: Vec<String>,
    #[command(flatten)]
    collect: bundle::BundleArgs,
}

impl Run for DoctorArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        if self.collect.bundle.is_some() {
            return bundle::write(context, &self.collect).await;
        }
        let mut report = context.call(RunDoctor {}).await?;
        for name in &self.skip {
            skip(&mut report, name)?;
        }
        context.print(&describe(&report), &report.json)?;
        conclude(&report)
    }
}

/// Removes the findings of the check `name`. The JSON is edited in place, so that it keeps the fields of a later release.
fn skip(report: &mut Reply<DoctorReport>, name: &str) -> Result<(), CliError> {
    let Some(index) = report.checks.iter().position(|check| check.name == name) else {
        let names = Vec::from_iter(report.checks.iter().map(|check| check.name.as_str()));
        let hint = format!("--skip takes one of {}", names.join(", "));
        return Err(CliError::failed(format!("there is no check `{name}`")).with_hint(hint));
    };
    report.value.checks[index].state = CheckState::Skipped;
    report.value.findings.retain(|finding| finding.check != name);
    report.json["checks"][index]["state"] = json!(CheckState::Skipped);
    if let Some(findings) = report.json["findings"].as_array_mut() {
        findings.retain(|finding| finding["check"] != name);
    }
    Ok(())
}

fn describe(report: &DoctorReport) -> String {
    let mut lines = Vec::new();
    for finding in &report.findings {
        let node = finding
            .node
            .as_ref()
            .map(|node| format!("{node}: "))
            .unwrap_or_default();
        lines.push(one_line(&format!(
            "{} [{}] {node}{}",
            finding.severity, finding.check, finding.summary
        )));
        lines.push(format!("  fix: {}\n", one_line(&finding.fix)));
    }

    for check in &report.checks {
        if let Some(note) = &check.note {
            lines.push(format!("note [{}] {}\n", check.name, one_line(note)));
        }
    }

    for state in [
        CheckState::Passed,
        CheckState::Skipped,
        CheckState::Incomplete,
        CheckState::Unknown,
        CheckState::Failed,
    ] {
        let checks = report.checks.iter().filter(|check| check.state == state);
        let names = Vec::from_iter(checks.map(|check| check.name.as_str()));
        if !names.is_empty() {
            lines.push(format!("{}: {}", capitalize(state), names.join(", ")));
        }
    }

    lines.join("\n")
}

/// Fails unless every check has passed or was skipped.
fn conclude(report: &DoctorReport) -> Result<(), CliError> {
    if !report.findings.is_empty() {
        let message = format!("the cluster has {}", plural(report.findings.len() as u64, "finding"));
        return Err(CliError::new(Exit::Degraded, message).with_hint("to accept a risk, add --skip CHECK"));
    }
    if report
        .checks
        .iter()
        .all(|check| matches!(check.state, CheckState::Passed | CheckState::Skipped))
    {
        return Ok(());
    }
    Err(CliError::new(Exit::Partial, "a node or a storage could not be examined").with_hint("run the command again"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn succeeds_only_if_every_check_has_passed_or_is_skipped() {
        let json = json!({
            "findings": [{ "check": "sites", "severity": "warning", "node": "n1", "summary": "s", "fix": "f" }],
            "checks": [
                { "name": "sites", "description": "", "state": "failed" },
                { "name": "mail", "description": "", "state": "incomplete", "note": "n" },
            ],
        });
        let value: DoctorReport = serde_json::from_value(json.clone()).unwrap();
        let mut report = Reply { value, json };
        assert_eq!(
            describe(&report),
            "warning [sites] n1: s\n  fix: f\n\nnote [mail] n\n\nIncomplete: mail\nFailed: sites"
        );
        assert!(skip(&mut report, "site").is_err());
        for (exit, check) in [(Exit::Degraded, "sites"), (Exit::Partial, "mail")] {
            assert_eq!(conclude(&report).unwrap_err().exit, exit);
            skip(&mut report, check).unwrap();
        }
        conclude(&report).unwrap();
        assert_eq!(report.json, json!(report.value));
    }
}

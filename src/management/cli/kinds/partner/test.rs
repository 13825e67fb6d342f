//! `argosy partner test`.

use argosy_api::partners::{Check, CheckResult, PartnerTestOptions, TestPartner};
use clap::Args;

use crate::error::CliError;
use crate::output::one_line;
use crate::resource::NameArg;
use crate::{Context, Run};

/// Arguments of `argosy partner test`.
#[derive(Debug, Args)]
pub struct TestArgs {
    #[command(flatten)]
    target: NameArg,
    /// Write no test file, and send no AS2 message
    #[arg(long)]
    read_only: bool,
}

impl Run for TestArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let name = self.target.name;
        let options = PartnerTestOptions {
            read_only: self.read_only,
        };
        let test = context.call(TestPartner { name, options }).await?;
        let checks = String::from_iter(test.checks.iter().map(describe));
        context.print(&format!("{checks}{}", test.verdict()), &test.json)?;
        match test.checks.iter().find(|check| check.result == CheckResult::Failed) {
            Some(check) => Err(CliError::failed(one_line(&check.detail))),
            None => Ok(()),
        }
    }
}

/// Formats a check with its steps and its hint.
pub fn describe(check: &Check) -> String {
    let result = check.result.to_string();
    let mut text = format!("{result:<9}{}\n", one_line(&check.detail));
    let hint = check.hint.as_ref().map(|hint| format!("hint: {hint}"));
    for line in check.steps.iter().chain(&hint) {
        text += &format!("           {}\n", one_line(line));
    }
    text
}

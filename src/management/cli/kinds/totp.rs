//! Additional verbs of `argosy account totp` and `argosy administrator totp`, which name a second factor by its user.

use argosy_api::accounts::EnrollTotp;
use argosy_model::catalog::{Kind, TotpOwner};
use argosy_model::ids::Name;
use clap::{Arg, Command, Subcommand};

use crate::error::CliError;
use crate::output::{self, Format};
use crate::parse::ValueError;
use crate::resource::{NameArg, Place};
use crate::{Context, Run};

/// The place of the administrators' second factors.
pub const OF_ADMINISTRATORS: Place = Place {
    kind: Kind::Totp,
    command: TotpOwner::ADMINISTRATOR_COMMAND,
};

/// Additional subcommands for second factors.
#[derive(Debug, Subcommand)]
pub enum TotpCommand {
    /// Enroll a user, and print a QR code and recovery codes
    ///
    /// The output is shown only once. To replace a second factor, delete it first.
    Enroll(NameArg),
}

/// Makes the verbs of `group` take the names of users, and limits them to the accounts or the administrators.
pub fn name_by_user(group: Command, place: Place) -> Command {
    let is_administrator = place.command == OF_ADMINISTRATORS.command;
    let realm = if is_administrator { "administrator" } else { "account" };
    let adapt = |arg: Arg| {
        if arg.get_id() != "name" {
            arg
        } else if arg.is_positional() {
            arg.help(format!(
                "Name of the {realm}, or PROVIDER/NAME for a user of an identity provider"
            ))
            .value_parser(move |text: &str| object_name(text, is_administrator))
        } else {
            arg.default_value("*")
                .value_parser(move |pattern: &str| Ok::<_, ValueError>(format!("{realm}*:{pattern}")))
        }
    };
    group.mut_subcommands(|verb| verb.mut_args(adapt))
}

/// Parses `NAME` or `PROVIDER/NAME` into the name of the user's `totp` object. That name is accepted too, because `list`
/// shows it.
fn object_name(text: &str, is_administrator: bool) -> Result<Name, ValueError> {
    let parse = |text: &str| Name::parse(text).map_err(ValueError::invalid);
    let owner = match (TotpOwner::parse(text), text.split_once('/')) {
        (Some(owner), _) => owner,
        (None, Some((provider, name))) => TotpOwner {
            is_administrator,
            provider: Some(parse(provider)?),
            name: parse(name)?,
        },
        (None, None) => TotpOwner {
            is_administrator,
            provider: None,
            name: parse(text)?,
        },
    };
    if owner.is_administrator != is_administrator {
        return Err(ValueError::Expected(
            "an account after `argosy account totp`, and an administrator after `argosy administrator totp`",
        ));
    }
    parse(&owner.to_string())
}

impl Run for TotpCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self::Enroll(target) = self;
        let name = target.name.to_string();
        let response = context.call(EnrollTotp { name }).await?;
        if context.format != Format::Table {
            return output::print_value(context.format, &response.json);
        }
        let uri = &response.uri;
        let qr_code = argosy_crypto::qr::qr_text(uri);
        output::emit(&format!("{qr_code}\n{uri}\n\nRecovery codes, each valid once:\n"))?;
        for code in &response.recovery_codes {
            output::emit(&format!("  {code}\n"))?;
        }
        eprintln!("Scan the code with an authenticator app and save the recovery codes; they will not be shown again.");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_object_of_a_user() {
        for (text, is_administrator, expected) in [
            ("alice", false, Some("account:alice")),
            ("olga", true, Some("administrator:olga")),
            ("corp/bob", false, Some("account@corp:bob")),
            ("administrator@corp:bob", true, Some("administrator@corp:bob")),
            ("administrator:olga", false, None),
            ("account:alice", true, None),
            ("a/b/c", false, None),
        ] {
            let name = object_name(text, is_administrator).ok();
            assert_eq!(name.as_ref().map(Name::as_str), expected, "{text}");
        }
    }
}

//! The verb `rotate` of host keys, certificates and OpenPGP keys.

use std::path::PathBuf;

use argosy_api::options::ReadOptions;
use argosy_api::rotation::{GetRotation, KeyUser, NewKey, RotateKey, RotationOptions, RotationStatus, RotationStep};
use argosy_model::catalog::Kind;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::units::TimeSpan;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Arg, Args};

use crate::error::CliError;
use crate::output::{Format, describe, format_time, one_line};
use crate::parse::{self, ValueError};
use crate::resource::edit::Target;
use crate::{Context, input};

const NEW_KEY: &str = "New key";

/// Arguments of `rotate`.
#[derive(Debug, Args)]
pub struct RotateArgs {
    #[command(flatten)]
    target: Target,
    /// Only show the state, who uses the key, and the text to send them
    #[arg(long, group = "step", conflicts_with = "new_key")]
    show: bool,
    /// Set or move the time of the switch: a date (00:00 UTC), an RFC 3339 timestamp, or a duration such as 30d
    #[arg(long, group = "step", value_name = "TIME", value_parser = parse_time)]
    switch_at: Option<UnixMillis>,
    /// Switch to the prepared key now
    #[arg(long, group = "step", conflicts_with = "new_key")]
    switch_now: bool,
    /// Discard the prepared key; after the switch, return to the old key
    #[arg(long, group = "step", conflicts_with = "new_key")]
    cancel: bool,
    /// Delete the old key after the switch; what is encrypted to it can no longer be read
    #[arg(long, group = "step", conflicts_with = "new_key")]
    retire: bool,
    #[command(flatten)]
    key: NewKeyArgs,
}

#[derive(Debug, Args)]
#[group(id = "new_key")]
struct NewKeyArgs {
    /// Algorithm of the generated key, as in `create` [default: that of the current key]
    #[arg(long, help_heading = NEW_KEY)]
    algorithm: Option<String>,
    /// Common name of a generated certificate, or user ID of a generated OpenPGP key
    #[arg(long, value_name = "TEXT", help_heading = NEW_KEY)]
    subject: Option<String>,
    /// DNS name or IP address of a generated certificate; can be repeated
    #[arg(long = "name", value_name = "NAME", help_heading = NEW_KEY)]
    names: Vec<String>,
    /// Validity period of a generated certificate or OpenPGP key, such as 730d
    #[arg(long, value_name = "DURATION", help_heading = NEW_KEY)]
    valid_for: Option<TimeSpan>,
    /// Import this private key
    #[arg(long, value_name = "FILE", help_heading = NEW_KEY)]
    private_key_file: Option<PathBuf>,
    /// Import this certificate with its issuers; without a private key, it is for that of the signing request
    #[arg(long, value_name = "FILE", help_heading = NEW_KEY)]
    chain: Option<PathBuf>,
    /// Import a certificate and its key from this PKCS#12 file (.p12, .pfx)
    #[arg(long, value_name = "FILE", help_heading = NEW_KEY)]
    pkcs12: Option<PathBuf>,
    /// File containing the passphrase of the imported key; `-` reads standard input
    #[arg(long, value_name = "FILE", help_heading = NEW_KEY)]
    passphrase_file: Option<PathBuf>,
}

/// Hides `arg` from the help if it does not apply to a new key of `kind`.
pub(super) fn hide_unused_flag(kind: Kind, arg: Arg) -> Arg {
    let is_unused = match arg.get_long() {
        Some("name" | "chain" | "pkcs12") => kind != Kind::Certificate,
        Some("subject" | "valid-for") => kind == Kind::HostKey,
        _ => false,
    };
    if is_unused { arg.hide(true) } else { arg }
}

fn parse_time(text: &str) -> Result<UnixMillis, ValueError> {
    parse::time(&format!("{text}T00:00:00Z")).or_else(|_| parse::time(text))
}

impl NewKeyArgs {
    fn read(self, kind: Kind) -> Result<NewKey, CliError> {
        let private_key = self.private_key_file.map(|file| match kind {
            Kind::PgpKey => super::pgp_key::read_key(&file, "private"),
            _ => input::read_text(&file),
        });
        let pkcs12 = self.pkcs12.as_deref().map(input::read_bytes).transpose()?;
        Ok(NewKey {
            algorithm: self.algorithm,
            subject: self.subject,
            names: self.names,
            valid_for: self.valid_for,
            private_key: private_key.transpose()?,
            chain: self.chain.as_deref().map(input::read_certificates).transpose()?,
            pkcs12: pkcs12.map(|bytes| STANDARD.encode(bytes)),
            password: self
                .passphrase_file
                .as_deref()
                .map(input::read_secret_file)
                .transpose()?,
        })
    }
}

impl RotateArgs {
    /// Takes the step that the flags ask for. Without flags, it prepares a key, or shows the rotation in progress.
    pub async fn run(self, context: &Context, kind: Kind) -> Result<(), CliError> {
        let target = self.target;
        let key = self.key.read(kind)?;

        let query = GetRotation {
            kind,
            name: target.name.clone(),
            read: ReadOptions::default(),
        };
        let status = context.call(query.clone()).await?;

        let continues = (status.next.is_some() || status.previous.is_some()) && key == NewKey::default();
        let (step, outcome) = if self.retire {
            (RotationStep::Retire, "updated: the old key is retired")
        } else if self.cancel {
            (RotationStep::Cancel, "updated: it uses the old key")
        } else if self.switch_now {
            (RotationStep::Switch, "updated: it uses the new key")
        } else if continues && self.switch_at.is_some() {
            (RotationStep::Switch, "updated: the switch is scheduled")
        } else if continues || self.show {
            return context.print(&render(kind, &target.name, &status), &status.json);
        } else {
            (RotationStep::Prepare, "updated: a new key is prepared")
        };

        let change = target.options()?;
        let operation = RotateKey {
            kind,
            name: target.name.clone(),
            write: change.write,
            dry_run: change.dry_run,
            idempotency: change.idempotency,
            preconditions: change.preconditions,
            options: RotationOptions {
                step,
                switch_at: self.switch_at,
                key,
            },
        };
        let changed = context.call(operation).await?;
        target.print(context, kind, outcome, &changed)?;

        if changed.details.dry_run || !matches!(context.format, Format::Table) {
            return Ok(());
        }

        let status = context.call(query).await?;
        if status.announcement.is_some() {
            context.print(&format!("\n{}", render(kind, &target.name, &status)), &status.json)?;
        }
        Ok(())
    }
}

fn list_users(users: &[KeyUser]) -> String {
    let lines = users
        .iter()
        .map(|user| one_line(format!("{}  {}", user.name, user.contacts.join(", ")).trim_end()));
    Vec::from_iter(lines).join("\n")
}

fn render(kind: Kind, name: &Name, status: &RotationStatus) -> String {
    let mut lines = Vec::new();
    for (label, key) in [
        ("In use", Some(&status.current)),
        ("Prepared", status.next.as_ref()),
        ("Old", status.previous.as_ref()),
    ] {
        lines.extend(key.map(|key| (label, format!("{} ({})", key.fingerprint, one_line(&key.description)))));
    }
    lines.extend(status.switch_at.map(|time| ("Switch", format_time(time))));

    let users = &status.users;
    for (label, names) in [("Services", &users.services), ("Transfers", &users.transfers)] {
        lines.push((label, Vec::from_iter(names.iter().map(Name::as_str)).join(", ")));
    }
    lines.push(("Partners", list_users(&users.partners)));
    lines.push(("Other accounts", list_users(&users.accounts)));
    if users.omitted > 0 {
        lines.push(("Not listed", users.omitted.to_string()));
    }
    lines.extend(status.warnings.iter().map(|warning| ("Warning", one_line(warning))));

    let command = format!("argosy {} rotate {name}", kind.command());
    if status.previous.is_some() {
        lines.push(("Next step", format!("{command} --retire")));
    } else if status.switch_at.is_none() {
        lines.push(("Next step", format!("{command} --switch-at DATE")));
    }

    lines.retain(|(_, value)| !value.is_empty());
    let facts = describe::align(&lines, "");
    match &status.announcement {
        Some(text) => format!("{}\n\nText to send:\n\n{text}", facts.trim_end()),
        None => facts.trim_end().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Command, Subcommand};

    use super::NEW_KEY;
    use crate::kinds::host_key::HostKeyCommand;
    use crate::kinds::pgp_key::PgpKeyCommand;

    fn new_key_flags<S: Subcommand>() -> String {
        let command = S::augment_subcommands(Command::new("kind"));
        let args = command.find_subcommand("rotate").unwrap().get_arguments();
        let shown = args.filter(|arg| arg.get_help_heading() == Some(NEW_KEY) && !arg.is_hide_set());
        Vec::from_iter(shown.filter_map(Arg::get_long)).join(" ")
    }

    #[test]
    fn help_lists_only_the_flags_of_the_kind() {
        assert_eq!(
            new_key_flags::<HostKeyCommand>(),
            "algorithm private-key-file passphrase-file"
        );
        assert_eq!(
            new_key_flags::<PgpKeyCommand>(),
            "algorithm subject valid-for private-key-file passphrase-file"
        );
    }
}

//! Hand-written verbs and flags of individual resource kinds. A kind that needs none does not appear here.

mod account;
mod account_certificate;
mod account_key;
mod account_token;
mod api_token;
mod authority;
mod ban;
mod certificate;
mod display;
mod encryption;
mod event_handler;
mod gateway;
mod grant;
mod group;
mod host_key;
mod hours;
mod identity_provider;
mod join_token;
mod mount;
pub mod partner;
mod pgp_key;
mod rotation;
mod scanner;
mod schedule;
mod script;
mod service;
mod smtp_server;
mod storage;
mod storage_move;
mod temporary_credential;
mod tenant;
pub mod totp;
mod transfer;

use argosy_api::diagnostics::TestReport;
use argosy_model::catalog::Kind;
use serde_json::Value;

use crate::Context;
use crate::error::CliError;
use crate::input::PasswordArgs;
use crate::output::one_line;
use crate::resource::{CustomFlags, CustomVerbs, Extension};

const ACCOUNT_HEADINGS: &[(&str, &str)] = &[
    (
        "Files and permissions",
        "home-storage home-folder allow-nested-homes start-folder group",
    ),
    (
        "Authentication",
        "password password-stdin keep-credentials password-must-change key-file principal required-auth \
         locked-credential",
    ),
    ("Restrictions", "expires-at allowed-network hours max-sessions"),
];

const SERVICE_HEADINGS: &[(&str, &str)] = &[
    ("Options", "type port address reset-address enabled banner"),
    (
        "Access",
        "account group identity-provider allowed-network proxy-network gateway publish-unencrypted hours",
    ),
    ("Connection limits", "max-sessions max-connections-per-address"),
    ("Timeouts", "idle-timeout keepalive drain-timeout"),
    ("SSH", "host-key user-authority ssh-policy"),
];

/// Returns the additions to the derived commands of `kind`.
pub fn extension(kind: Kind) -> Extension {
    let mut extension = Extension::default();
    match kind {
        Kind::Account => {
            extension.create = CustomFlags::of::<account::AccountArgs>();
            extension.set = CustomFlags::of::<account::AccountArgs>();
            extension.headings = ACCOUNT_HEADINGS;
            extension.verbs = CustomVerbs::of::<account::AccountCommand>();
        }
        Kind::Administrator => {
            extension.create = CustomFlags::of::<PasswordArgs>();
            extension.set = CustomFlags::of::<PasswordArgs>();
        }
        Kind::ApiToken => extension.verbs = CustomVerbs::of::<api_token::ApiTokenCommand>(),
        Kind::Authority => {
            extension.create = CustomFlags::of::<authority::NewAuthorityArgs>();
            extension.set = CustomFlags::of::<authority::AuthorityArgs>();
            extension.verbs = CustomVerbs::of::<authority::AuthorityCommand>();
        }
        Kind::Ban => {
            extension.create = CustomFlags::of::<ban::BanArgs>();
            extension.set = CustomFlags::of::<ban::BanArgs>();
        }
        Kind::Certificate => {
            extension.create = CustomFlags::of::<certificate::NewCertificateArgs>();
            extension.set = CustomFlags::of::<certificate::SourceArgs>();
            extension.verbs = CustomVerbs::of::<certificate::CertificateCommand>();
        }
        Kind::EventHandler => event_handler::customize(&mut extension),
        Kind::ExpectedFile => extension.verbs = CustomVerbs::of::<crate::file::ExpectedCommand>(),
        Kind::Gateway => gateway::customize(&mut extension),
        Kind::Group => {
            extension.create = CustomFlags::of::<hours::HoursArgs>();
            extension.set = CustomFlags::of::<hours::HoursArgs>();
            extension.verbs = CustomVerbs::of::<group::GroupCommand>();
        }
        Kind::HostKey => {
            extension.create = CustomFlags::of::<host_key::HostKeyArgs>();
            extension.set = CustomFlags::of::<host_key::CertificateArgs>();
            extension.verbs = CustomVerbs::of::<host_key::HostKeyCommand>();
        }
        Kind::IdentityProvider => extension.verbs = CustomVerbs::of::<identity_provider::IdentityProviderCommand>(),
        Kind::JoinToken => extension.verbs = CustomVerbs::of::<join_token::JoinTokenCommand>(),
        Kind::Partner => partner::customize(&mut extension),
        Kind::PgpKey => pgp_key::customize(&mut extension),
        Kind::ReportSchedule | Kind::BackupSchedule => schedule::customize(kind, &mut extension),
        Kind::Scanner => extension.verbs = CustomVerbs::of::<scanner::ScannerCommand>(),
        Kind::Script => {
            extension.create = CustomFlags::of::<script::ScriptArgs<true>>();
            extension.set = CustomFlags::of::<script::ScriptArgs<false>>();
        }
        Kind::Service => {
            extension.create = CustomFlags::of::<service::ServiceArgs>();
            extension.set = CustomFlags::of::<service::ServiceArgs>();
            extension.headings = SERVICE_HEADINGS;
            extension.typed_flags = &[("passive-network", "ftp")];
            extension.verbs = CustomVerbs::of::<service::ServiceCommand>();
            extension.complete = |context, spec| Box::pin(service::add_defaults(context, spec));
            extension.complete_set =
                |context, name, fields| Box::pin(service::reset_tls_requirements(context, name, fields));
        }
        Kind::Storage => {
            extension.create = CustomFlags::of::<storage::StorageArgs>();
            extension.set = CustomFlags::of::<storage::StorageArgs>();
            extension.typed_flags = &[("generate-key", "private_key")];
            extension.verbs = CustomVerbs::of::<storage::StorageCommand>();
        }
        Kind::StorageKey => extension.verbs = CustomVerbs::of::<encryption::StorageKeyCommand>(),
        Kind::SmtpServer => extension.verbs = CustomVerbs::of::<smtp_server::SmtpServerCommand>(),
        Kind::Tenant => tenant::customize(&mut extension),
        Kind::Totp => extension.verbs = CustomVerbs::of::<totp::TotpCommand>(),
        Kind::Transfer => transfer::customize(&mut extension),
        _ => {}
    }

    if matches!(kind, Kind::Account | Kind::IdentityProvider) {
        extension.complete = |_, spec| {
            grant::add_default(spec);
            Box::pin(async { Ok(()) })
        };
    }

    display::customize(kind, &mut extension);
    extension
}

/// Prints the steps of a test, its result and then `notes`. Fails if the test has failed.
fn print_test(context: &Context, report: &TestReport, notes: &str, document: &Value) -> Result<(), CliError> {
    let steps: String = report.steps.iter().map(|step| one_line(step) + "\n").collect();
    let result = if report.error.is_some() { "failed" } else { "succeeded" };
    context.print(&format!("{steps}the test {result} on {}{notes}", report.node), document)?;
    report.failure().map(CliError::explained).map_or(Ok(()), Err)
}

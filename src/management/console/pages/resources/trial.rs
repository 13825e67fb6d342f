//! Tests the fields of a form before they are saved.

use argosy_api::diagnostics::{
    ScannerTestOptions, SmtpTestOptions, StorageTestOptions, TestLogin, TestProvider, TestReport, TestScanner,
    TestSmtpServer, TestStorage, Unpinned, UserAccess,
};
use argosy_api::field;
use argosy_model::catalog::{ClientTls, FtpStorage, Operation, Operations, SftpStorage, Storage};

use crate::prelude::*;

/// The kinds that can be tested.
pub const KINDS: [Kind; 4] = [Kind::Storage, Kind::Scanner, Kind::SmtpServer, Kind::IdentityProvider];

/// The dialog with the result. It can repeat the test with a user or a recipient.
#[derive(Template)]
#[template(path = "resources/trial.html")]
pub struct Trial<'a> {
    ctx: &'a Context,
    kind: Kind,
    spec: Value,
    /// The steps and the error.
    pub report: TestReport,
    unpinned: Option<Unpinned>,
    is_key_refused: bool,
    access: Option<UserAccess>,
}

impl Trial<'_> {
    fn has_pin(&self) -> bool {
        let host_keys = &self.spec[field!(SftpStorage, host_keys)];
        let certificates = &self.spec[field!(FtpStorage, tls)][field!(ClientTls, pinned_certificates)];
        host_keys.get(0).is_some() || certificates.get(0).is_some()
    }

    /// Returns whether the test has stopped at a host key, which is expected. A certificate can fail in several ways.
    fn lacks_host_key(&self) -> bool {
        matches!(self.unpinned, Some(Unpinned::HostKey(_)))
    }
}

fn permissions(names: &[String]) -> String {
    Operations::from_iter(names.iter().filter_map(|name| Operation::parse(name))).describe()
}

/// Runs the test. Fails if the API rejects the spec.
pub async fn run<'a>(ctx: &'a Context, kind: Kind, name: &str, spec: Value) -> Result<Trial<'a>> {
    let mut trial = Trial {
        ctx,
        kind,
        spec,
        report: TestReport::default(),
        unpinned: None,
        is_key_refused: false,
        access: None,
    };

    let name = name.parse()?;
    let spec = Some(trial.spec.clone());
    let form = &ctx.form;

    trial.report = match kind {
        Kind::Storage => {
            // A test file on a partner's server could be processed there.
            let write =
                !crate::pages::storages::is_remote(&trial.spec) && trial.spec[field!(Storage, read_only)] != true;
            let test = ctx
                .call(TestStorage {
                    name,
                    options: StorageTestOptions {
                        spec,
                        write,
                        ..Default::default()
                    },
                })
                .await?;
            trial.unpinned = test.unpinned();
            trial.is_key_refused = test.refused_public_key.is_some();
            test.report
        }
        Kind::Scanner => {
            ctx.call(TestScanner {
                name,
                options: ScannerTestOptions { spec },
            })
            .await?
        }
        Kind::SmtpServer => {
            ctx.call(TestSmtpServer {
                name,
                options: SmtpTestOptions {
                    spec,
                    to: form.trimmed("test-to"),
                },
            })
            .await?
        }
        Kind::IdentityProvider => {
            let test = ctx
                .call(TestProvider {
                    name,
                    login: TestLogin {
                        spec,
                        user: form.trimmed("test-user"),
                        password: form.optional("test-password"),
                        key: None,
                    },
                })
                .await?;
            trial.access = test.access;
            test.report
        }
        _ => return Err(Error::not_found()),
    };

    Ok(trial)
}

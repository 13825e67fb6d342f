//! Tests storages, scanners, SMTP servers and identity providers from this node, also before they are saved.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use argosy_api::diagnostics::{
    MountAccess, ProviderTest, StorageTest, StorageTestOptions, TestLogin, TestProvider, TestReport, TestScanner,
    TestSmtpServer, TestStorage, UserAccess,
};
use argosy_api::{Problem, ProblemCode};
use argosy_auth::provider::{ExternalIdentity, LoginCredential, ProviderError};
use argosy_auth::{AuthError, LoginClient};
use argosy_automation::actions::unsealer;
use argosy_automation::scan::ScanContext;
use argosy_crypto::keys;
use argosy_events::{AdminRequest, Event};
use argosy_model::access::{Access, Decision};
use argosy_model::catalog::{
    AdminRole, IdentityProvider, Kind, Object, ObjectKey, Operation, Partner, Storage, Transaction, View, inherit,
};
use argosy_model::identity::NoAccount;
use argosy_model::ids::Name;
use argosy_util::error::{Explain, Message};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use serde_json::Value;
use zeroize::Zeroizing;

use crate::changes::build::{DesiredSpec, add_puts, build};
use crate::changes::plan;
use crate::request::dispatch::{Call, Route, route};
use crate::request::options::{current_view, find};

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(test_storage),
        route(test_scanner),
        route(test_provider),
        route(test_smtp_server),
    ]
}

/// Tests a storage from this node, within a bounded time.
pub type StorageTester =
    Arc<dyn Fn(Arc<Object<Storage>>, StorageTestOptions) -> BoxFuture<'static, StorageTest> + Send + Sync>;

/// Sends a test message to the AS2 partner with a name.
pub type As2Tester = Arc<dyn Fn(Name) -> BoxFuture<'static, TestReport> + Send + Sync>;

/// Describes a test and its result for the event journal.
fn audit(call: &Call, report: &TestReport) -> AdminRequest {
    call.caller
        .audit(&report.error.as_ref().map(Problem::failed).map_or(Ok(()), Err))
}

/// The configuration that a test uses.
struct Draft {
    view: Arc<View>,
    /// Whether the caller could not save it alone. A test of it could send a secret to the caller's own server.
    needs_approval: bool,
}

fn not_approved() -> Problem {
    Problem::new(
        ProblemCode::Forbidden,
        "unsaved settings cannot be tested while changes need approval",
    )
    .with_hint("request the change, and test it when it has been approved")
}

/// Returns the view of a [`draft`], unless that needs approval.
async fn view_with(call: &Call, kind: Kind, name: &Name, spec: Option<Value>) -> Result<Arc<View>, Problem> {
    let draft = draft(call, kind, name, spec).await?;
    if draft.needs_approval {
        return Err(not_approved());
    }
    Ok(draft.view)
}

/// Returns the current configuration, in which the object has `spec` if that is given.
async fn draft(call: &Call, kind: Kind, name: &Name, spec: Option<Value>) -> Result<Draft, Problem> {
    let view = current_view(call).await?;
    let Some(spec) = spec else {
        return Ok(Draft {
            view,
            needs_approval: false,
        });
    };
    let key = ObjectKey {
        kind,
        name: name.clone(),
    };
    let mut transaction = Transaction::default();
    add_puts(
        &mut transaction,
        build(
            call,
            &call.caller,
            vec![(key, DesiredSpec::Full(spec), "spec".to_owned())],
            false,
        )
        .boxed()
        .await?,
    );

    let preview = plan::preview(call, &call.caller, transaction).boxed().await?;
    let [_, view] = preview.change.visible();
    Ok(Draft {
        view,
        needs_approval: preview.needs_approval && !call.caller.approval.is_from_socket,
    })
}

async fn test_smtp_server(call: Call, TestSmtpServer { name, options }: TestSmtpServer) -> Result<TestReport, Problem> {
    call.confirm_role().await?;
    let server = find(
        &view_with(&call, Kind::SmtpServer, &name, options.spec)
            .await?
            .smtp_servers,
        &name,
    )?;
    let mut steps = Vec::new();
    let result = argosy_automation::mail::test(&call.node, &server, options.to.clone(), &mut steps).await;
    let report = TestReport::new(call.node.name.clone(), steps, result.err().map(|error| error.explain()));
    call.node.journal.record(Event::SmtpServerTested {
        request: audit(&call, &report),
        smtp_server: name,
        email: options.to.unwrap_or_default(),
    });
    Ok(report)
}

async fn test_storage(call: Call, TestStorage { name, mut options }: TestStorage) -> Result<StorageTest, Problem> {
    call.confirm_role().await?;
    let draft = draft(&call, Kind::Storage, &name, options.spec.take()).await?;
    let storage = find(&draft.view.storages, &name)?;

    if draft.needs_approval {
        // The request needs the server's host key or certificate, which is found without sending a credential.
        options.verify_only = storage.spec.pins().is_some_and(|pins| pins.is_empty());
        if !options.verify_only {
            return Err(not_approved());
        }
    }

    if options.write && storage.spec.read_only {
        return Err(Problem::invalid("write", "cannot be used with a read-only storage"));
    }
    if !options.folder.is_root() && !storage.spec.is_remote() {
        return Err(Problem::invalid("folder", "can be used only with a remote storage"));
    }
    Ok(run_storage_test(&call, storage, options).await)
}

/// Tests a storage, and records that.
pub(crate) async fn run_storage_test(
    call: &Call,
    storage: Arc<Object<Storage>>,
    options: StorageTestOptions,
) -> StorageTest {
    let id = storage.id;
    let name = storage.name.clone();
    let write = options.write;
    let mut test = (call.storage_tester)(storage, options).await;
    test.report.node = call.node.name.clone();
    call.node.journal.record_for(
        Some(id),
        Event::StorageTested {
            request: audit(call, &test.report),
            storage: name,
            write,
        },
    );
    test
}

/// Sends a test message to an AS2 partner, and records that.
pub(crate) async fn run_as2_test(call: &Call, partner: &Object<Partner>) -> TestReport {
    let report = (call.as2_tester)(partner.name.clone()).await;

    let event = Event::As2PartnerTested {
        request: audit(call, &report),
        partner: partner.name.clone(),
    };
    call.node.journal.record_for(Some(partner.id), event);
    report
}

/// Returns whether the caller may test storages and AS2 partners: an owner may, and so may an operator of their tenant.
pub(crate) async fn may_test_servers(call: &Call) -> Result<bool, Problem> {
    let role = call.caller.rights.needed_for(AdminRole::Owner);
    if call.caller.rights.role < role {
        return Ok(false);
    }

    call.caller.confirm_role(call, role).await?;
    Ok(true)
}

async fn test_scanner(call: Call, TestScanner { name, options }: TestScanner) -> Result<TestReport, Problem> {
    call.confirm_role().await?;
    let view = view_with(&call, Kind::Scanner, &name, options.spec).await?;
    let scanner = find(&view.scanners, &name)?;
    let context = ScanContext {
        view: &view,
        scanner: &scanner,
        unsealer: &unsealer(call.node.clone()),
    };
    let test = call.scanners.test(&context).await;
    let report = TestReport::new(call.node.name.clone(), test.steps, test.error);
    call.node.journal.record(Event::ScannerTested {
        request: audit(&call, &report),
        scanner: name,
    });
    Ok(report)
}

fn take_credentials(login: &mut TestLogin) -> Result<Vec<LoginCredential>, Problem> {
    let password = login.password.take().map(Zeroizing::new);
    let mut credentials = Vec::from_iter(password.map(LoginCredential::Password));
    if let Some(text) = &login.key {
        let parsed = keys::parse_user_key(text, true);
        let (key, _) = parsed.map_err(|error| Problem::invalid("key", Message::caused("is invalid", &error)))?;
        let fingerprint = argosy_crypto::keys::line_fingerprint(&key);
        credentials.push(LoginCredential::SshKey { key, fingerprint });
    }
    if login.user.is_none() && !credentials.is_empty() {
        return Err(Problem::invalid("user", "is required with a password or key"));
    }
    Ok(credentials)
}

async fn test_provider(call: Call, TestProvider { name, mut login }: TestProvider) -> Result<ProviderTest, Problem> {
    call.confirm_role().await?;
    let credentials = take_credentials(&mut login)?;
    let view = view_with(&call, Kind::IdentityProvider, &name, login.spec.take()).await?;
    let provider = find(&view.identity_providers, &name)?;

    let user = login.user.as_deref();
    let client = LoginClient {
        service: services(&view, &name).first().unwrap_or(&name).clone(),
        peer: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
        protocol: "sftp",
        on_wait: None,
    };

    let test = call
        .authenticator
        .test_provider(&provider, user, credentials, &client)
        .await;
    let result = test.result.and_then(|identity| {
        let access = identity.map(|identity| describe_access(&view, &provider, &identity));
        access.transpose().map_err(AuthError::ExternalUserRefused)
    });

    let failure = result.as_ref().err().map(|error| explain(error, &provider.spec));
    let report = TestReport::new(call.node.name.clone(), test.steps, failure);
    call.node.journal.record(Event::ProviderTested {
        request: audit(&call, &report),
        provider: name,
        account: user.map(argosy_auth::sanitize_for_log),
    });

    let access = result.ok().flatten();
    Ok(ProviderTest { report, access })
}

fn explain(error: &AuthError, provider: &IdentityProvider) -> Message {
    let detail = match (error, provider.source.type_name()) {
        (AuthError::Provider(_, ProviderError::Unsupported), "oidc") => {
            return Message::hinted(
                "users of this provider sign in with a browser",
                "test it without a user",
            );
        }
        (AuthError::Provider(_, ProviderError::Unsupported), _) => {
            return Message::hinted(
                "this provider needs the user's password",
                "give the password too (`--password`), or omit the user (`--user`) to test only the connection",
            );
        }
        (AuthError::UnknownAccount | AuthError::Provider(_, ProviderError::UnknownUser), source) => format!(
            "the {} has no such user",
            if source == "ldap" { "directory" } else { "service" }
        ),
        (AuthError::Provider(_, ProviderError::Challenge(challenge)), _) => {
            return Message::hinted(
                format!("the server asks \"{}\"", challenge.text),
                "log in with SFTP or the web client to answer",
            );
        }
        (AuthError::Provider(_, error), _) => error.to_string(),
        (error, _) => error.to_string(),
    };
    Message::new(detail)
}

/// Returns the services that use the provider.
fn services(view: &View, provider: &Name) -> Vec<Name> {
    let services = view
        .services
        .values()
        .filter(|service| service.spec.uses_provider(provider));
    services.map(|service| service.name.clone()).collect()
}

/// Describes what the user could do if the provider were enabled.
fn describe_access(
    view: &View,
    provider: &Object<IdentityProvider>,
    identity: &ExternalIdentity,
) -> Result<UserAccess, NoAccount> {
    let mut view = view.clone();
    let mut provider = provider.clone();
    provider.spec.enabled = true;
    let admin_role = provider.spec.admin_rights(identity).map(|rights| rights.role.into());
    view.identity_providers
        .insert(provider.name.clone(), Arc::new(provider));
    let account = identity.account(&view)?;

    let view = Arc::new(view);
    let groups = inherit::groups(&view, &account.spec).unwrap_or_default();
    let access = Access::new(view.clone(), account.clone());

    let visible = access
        .mounts()
        .filter(|mount| access.mount_of(&mount.path) == Some(*mount));
    let mounts = visible.map(|mount| {
        let file = mount.path.join(b"file").unwrap_or_else(|_| mount.path.clone());
        let allowed = Operation::ALL
            .into_iter()
            .filter(|operation| access.decide(*operation, &file) == Decision::Allow);
        MountAccess {
            path: mount.path.clone(),
            storage: mount.storage.name().clone(),
            folder: mount.folder.clone(),
            permissions: allowed.map(|operation| operation.as_str().to_owned()).collect(),
        }
    });

    Ok(UserAccess {
        name: identity.username.clone(),
        subject: identity.subject.clone(),
        email: identity.email.clone(),
        expires_at: identity.expires_at,
        external_groups: identity.groups.clone(),
        groups: groups.iter().map(|group| group.name.clone()).collect(),
        admin_role,
        services: services(&view, &identity.provider),
        home: account
            .spec
            .home
            .as_ref()
            .map(|home| format!("{}:{}", home.storage.name(), home.folder)),
        mounts: mounts.collect(),
    })
}

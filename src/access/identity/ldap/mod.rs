//! The `ldap` provider: Active Directory, OpenLDAP and similar directories.

mod account;
mod connection;
mod dn;
mod groups;
mod lookup;
mod pool;

use std::sync::{Arc, OnceLock};

use argosy_auth::provider::{
    DirectoryEntry, ExternalIdentity, LoginAttempt, LoginCredential, Provider, ProviderError, ProviderFuture, Trace,
};
use argosy_model::catalog::{LdapPreset, LdapProvider, LdapTransport};
use argosy_net::outbound;
use rustls::ClientConfig;
use tokio::time::{Instant, timeout};
use zeroize::Zeroizing;

use self::connection::{Connection, LdapError, Search};
use self::dn::Dn;
use self::lookup::Lookup;
use self::pool::{Purpose, Server};
use crate::ProviderContext;

/// A client for one directory.
pub(crate) struct LdapClient {
    context: ProviderContext,
    spec: LdapProvider,
    servers: Vec<Server>,
    tls: Arc<ClientConfig>,
    service_password: Zeroizing<String>,
    /// The `dc` components of `base_dn`, or all of it if it has none.
    root_dn: String,
    /// The DNS name that corresponds to `root_dn`.
    dns_domain: String,
    /// The NetBIOS name of an Active Directory domain, once it has been read.
    netbios_domain: OnceLock<String>,
}

/// The reason why a request to one server failed.
#[derive(Debug, thiserror::Error)]
enum Failure {
    /// The server or the settings are at fault.
    #[error(transparent)]
    Ldap(#[from] LdapError),
    /// The directory's answer about the user.
    #[error(transparent)]
    Refused(#[from] ProviderError),
}

/// A user to look up, and the password to verify.
#[derive(Clone, Copy)]
struct Request<'a> {
    login: &'a str,
    password: Option<&'a str>,
}

impl LdapClient {
    /// Creates a client, without connecting.
    pub fn new(context: &ProviderContext, spec: &LdapProvider) -> Result<Self, ProviderError> {
        let addresses = spec.addresses().map_err(ProviderError::unavailable)?;
        let tls = if addresses.iter().all(|server| server.transport == LdapTransport::Plain) {
            outbound::plain_config().map_err(ProviderError::unavailable)?
        } else {
            context.tls_config(&spec.tls)?
        };
        let password = spec.bind_password.as_ref().map(|secret| context.secret(secret));
        let labels = Dn::parse(&spec.base_dn).domain_labels();
        Ok(Self {
            context: context.clone(),
            spec: spec.clone(),
            servers: addresses.into_iter().map(Server::new).collect(),
            tls: Arc::new(tls),
            service_password: password.transpose()?.unwrap_or_default(),
            root_dn: if labels.is_empty() {
                spec.base_dn.clone()
            } else {
                format!("dc={}", labels.join(",dc="))
            },
            dns_domain: labels.join("."),
            netbios_domain: OnceLock::new(),
        })
    }

    fn is_active_directory(&self) -> bool {
        self.spec.preset == LdapPreset::ActiveDirectory
    }

    /// A user whose password has expired cannot bind, so the change needs the service account's connection. The directory
    /// accepts it only over TLS.
    fn can_change_passwords(&self, server: &Server) -> bool {
        self.is_active_directory() && self.spec.bind_dn.is_some() && server.address.transport != LdapTransport::Plain
    }

    /// Changes a password on the server that has just answered. It is not repeated, because it may have succeeded.
    async fn change(&self, login: &str, old: &str, new: &str) -> Result<bool, Failure> {
        let mut servers = pool::in_order(&self.servers).into_iter();
        let server = servers.find(|server| self.can_change_passwords(server));
        let server = server.ok_or(ProviderError::Unsupported)?;
        let trace = &Trace::default();
        let mut lookup = Lookup {
            connection: self.open(server, Purpose::Service, trace).await?,
            client: self,
            server,
            trace,
        };
        lookup.change_password(login, old, new).await
    }

    /// Sends `request` to the first server that works. A refusal is final: trying a wrong password on each server
    /// would lock the account sooner.
    async fn ask(&self, request: Request<'_>, trace: &Trace) -> Result<DirectoryEntry, ProviderError> {
        let deadline = Instant::now() + self.context.spec.timeout.0;
        let provider = &self.context.name;

        let mut errors = Vec::new();
        for server in pool::in_order(&self.servers) {
            let is_last = errors.len() + 1 == self.servers.len();
            let allowed = deadline.saturating_duration_since(Instant::now()) / if is_last { 1 } else { 2 };

            let attempt = async {
                match self.ask_server(server, request, trace).await {
                    // The server may have restarted or closed an idle connection.
                    Err(Failure::Ldap(LdapError::Disconnected(_))) => server.disconnect(),
                    result => return result,
                }
                self.ask_server(server, request, trace).await
            };

            let result = timeout(allowed, attempt).await;
            let address = &server.address;
            let answer = match result.unwrap_or(Err(LdapError::Timeout.into())) {
                Ok(entry) => Ok(entry),
                Err(Failure::Refused(error)) => Err(error),
                Err(Failure::Ldap(error)) if !error.is_outage() => {
                    Err(ProviderError::unavailable(format!("{address}: {error}")))
                }
                Err(Failure::Ldap(error)) => {
                    server.disconnect();
                    if server.set_working(false) {
                        tracing::warn!(%provider, server = %address, %error, "LDAP server unavailable");
                    }
                    trace.step(format_args!("{address} is unavailable: {error}"));
                    errors.push(format!("{address}: {error}"));
                    continue;
                }
            };

            if server.set_working(true) {
                tracing::info!(%provider, server = %address, "LDAP server available again");
            }
            return answer;
        }

        Err(ProviderError::unavailable(errors.join("; ")))
    }

    async fn ask_server(
        &self,
        server: &Server,
        request: Request<'_>,
        trace: &Trace,
    ) -> Result<DirectoryEntry, Failure> {
        let purpose = self.search_purpose();
        let mut lookup = Lookup {
            connection: self.connect(server, purpose, trace).await?,
            client: self,
            server,
            trace,
        };
        let result = lookup.run(request).await;
        if !matches!(result, Err(Failure::Ldap(_))) {
            server.put(purpose, lookup.connection);
        }
        result
    }

    /// Without a service account, users search for their own entries.
    fn search_purpose(&self) -> Purpose {
        match self.spec.bind_dn {
            Some(_) => Purpose::Service,
            None => Purpose::User,
        }
    }

    /// Returns an idle connection or a new one.
    async fn connect(&self, server: &Server, purpose: Purpose, trace: &Trace) -> Result<Connection, LdapError> {
        // Most of the time must remain for a new connection and for the other servers.
        match server.take(purpose, self.context.spec.timeout.0 / 8).await {
            Some(connection) => {
                trace.step(format_args!("reused a connection to {}", server.address));
                Ok(connection)
            }
            None => self.open(server, purpose, trace).await,
        }
    }

    async fn open(&self, server: &Server, purpose: Purpose, trace: &Trace) -> Result<Connection, LdapError> {
        let mut connection = Connection::open(&server.address, &self.tls).await?;
        let protection = match server.address.transport {
            LdapTransport::Tls => "with TLS",
            LdapTransport::StartTls => "with StartTLS",
            LdapTransport::Plain => "without encryption",
        };
        trace.step(format_args!("connected to {} {protection}", server.address));
        if let (Purpose::Service, Some(dn)) = (purpose, &self.spec.bind_dn) {
            let outcome = connection.bind(dn, &self.service_password).await?;
            if outcome.code != 0 {
                let operation = format!("the bind of the service account \"{dn}\"");
                return Err(LdapError::Rejected { operation, outcome });
            }
            trace.step(format_args!("bound as the service account {dn}"));
        }
        Ok(connection)
    }

    /// Opens a new connection to `server`, and reads the base entry if there is a service account.
    async fn check_server(&self, server: &Server, trace: &Trace) -> Result<(), LdapError> {
        let mut connection = self.open(server, self.search_purpose(), trace).await?;
        if self.spec.bind_dn.is_some() {
            connection.search(Search::entry(&self.spec.base_dn, &["1.1"])).await?;
            trace.step(format_args!("found {}", self.spec.base_dn));
        }
        Ok(())
    }
}

impl Provider for LdapClient {
    fn authenticate<'a>(&'a self, attempt: &'a LoginAttempt, trace: &'a Trace) -> ProviderFuture<'a, ExternalIdentity> {
        Box::pin(async move {
            let LoginCredential::Password(password) = &attempt.credential else {
                return Err(ProviderError::Unsupported);
            };
            let request = Request {
                login: &attempt.username,
                password: Some(password.as_str()),
            };
            Ok(self.ask(request, trace).await?.identity)
        })
    }

    fn look_up<'a>(&'a self, login: &'a str, trace: &'a Trace) -> ProviderFuture<'a, DirectoryEntry> {
        Box::pin(async move {
            if self.spec.bind_dn.is_none() {
                trace.step("without a service account (bind_dn), a user can only be read with the user's password");
                return Err(ProviderError::Unsupported);
            }
            self.ask(Request { login, password: None }, trace).await
        })
    }

    fn change_password<'a>(&'a self, username: &'a str, old: &'a str, new: &'a str) -> ProviderFuture<'a, bool> {
        Box::pin(async move {
            self.change(username, old, new).await.map_err(|failure| match failure {
                Failure::Refused(error) => error,
                Failure::Ldap(error) => ProviderError::unavailable(error),
            })
        })
    }

    /// Checks every server, so that a broken standby is found before it is needed.
    fn check<'a>(&'a self, trace: &'a Trace) -> ProviderFuture<'a, ()> {
        let check = move |server: &'a Server| async move {
            let allowed = self.context.spec.timeout.0;
            let result = timeout(allowed, self.check_server(server, trace)).await;
            let error = result.unwrap_or(Err(LdapError::Timeout)).err()?;
            Some(format!("{}: {error}", server.address))
        };
        let checks: Vec<_> = self.servers.iter().map(check).collect();
        Box::pin(async move {
            let errors: Vec<_> = futures_util::future::join_all(checks)
                .await
                .into_iter()
                .flatten()
                .collect();
            if errors.is_empty() {
                Ok(())
            } else {
                Err(ProviderError::unavailable(errors.join("; ")))
            }
        })
    }
}

#[cfg(test)]
mod tests;

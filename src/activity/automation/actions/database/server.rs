//! Delivery to a MySQL or PostgreSQL server.

use std::time::Duration;

use argosy_events::Record;
use argosy_model::catalog::actions::{DatabaseAction, DatabaseDriver, DatabaseTlsMode};
use argosy_util::connection;
use argosy_util::error::Message;
use futures_util::future::BoxFuture;
use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, ConnectOptions, Executor, MySqlConnection, PgConnection};

use super::TIMEOUT;
use super::sql::Table;
use crate::actions::{Action, ActionContext, ActionError, BatchPolicy};

/// Limits the size of one statement, which is at most twice that of its events. MySQL 5.7 accepts 4 MiB by default.
const MAX_STATEMENT_EVENT_BYTES: usize = 1 << 20;
const MAX_STATEMENT_ROWS: usize = 250;

/// Variables that sqlx always applies and that no option overrides.
const UNSUPPORTED_VARIABLES: [&str; 4] = ["PGHOSTADDR", "PGOPTIONS", "PGSSLCERT", "PGSSLKEY"];

enum Options {
    Mysql(MySqlConnectOptions),
    Postgresql(PgConnectOptions),
}

enum Connection {
    Mysql(MySqlConnection),
    Postgresql(PgConnection),
}

pub(super) struct Server {
    host: String,
    options: Options,
    table: Table,
    /// Present only between two deliveries, so that a failed or cancelled one closes it.
    idle: Option<Connection>,
}

impl Server {
    pub(super) async fn new(spec: &DatabaseAction, table: Table, context: &ActionContext) -> Result<Self, ActionError> {
        let password = match &spec.password {
            Some(password) => context.unseal(password).await?,
            None => Default::default(),
        };

        // sqlx reads only PEM.
        let [authorities, certificate] = [spec.tls.authorities(), spec.tls.client_chain()]
            .map(|certificates| argosy_crypto::certificates::pem::encode_chain(&certificates.unwrap_or_default()));
        let identity = match &spec.tls.client_key {
            Some(key) => Some((&certificate, context.unseal(key).await?)),
            None => None,
        };

        let host = spec.host.as_deref().unwrap_or_default();
        let [database, username] = [&spec.database, &spec.username].map(|text| text.as_deref().unwrap_or_default());
        let options = if spec.driver == DatabaseDriver::Mysql {
            let mut options = MySqlConnectOptions::new()
                .host(host)
                .port(spec.port.unwrap_or(3306))
                .database(database)
                .username(username)
                .ssl_ca_from_pem(authorities.into())
                .ssl_mode(match spec.tls_mode {
                    DatabaseTlsMode::Verified => MySqlSslMode::VerifyIdentity,
                    DatabaseTlsMode::Unverified => MySqlSslMode::Required,
                    DatabaseTlsMode::Disabled => MySqlSslMode::Disabled,
                });
            if !password.is_empty() {
                options = options.password(&password);
            }
            if let Some((certificate, key)) = identity {
                options = options
                    .ssl_client_cert_from_pem(certificate)
                    .ssl_client_key_from_pem(key.as_bytes());
            }
            Options::Mysql(options.disable_statement_logging())
        } else {
            if let Some(name) = UNSUPPORTED_VARIABLES
                .iter()
                .find(|name| std::env::var_os(name).is_some())
            {
                return Err(ActionError::temporary(format_args!(
                    "{name} would override the handler's settings; remove it from the environment of this node"
                )));
            }

            // Sets every other option that has a variable.
            let mut options = PgConnectOptions::new_without_pgpass()
                .host(host)
                .port(spec.port.unwrap_or(5432))
                .database(database)
                .username(username)
                .password(&password)
                .application_name("argosy")
                .ssl_root_cert_from_pem(authorities.into())
                .ssl_mode(match spec.tls_mode {
                    DatabaseTlsMode::Verified => PgSslMode::VerifyFull,
                    DatabaseTlsMode::Unverified => PgSslMode::Require,
                    DatabaseTlsMode::Disabled => PgSslMode::Disable,
                });
            if let Some((certificate, key)) = identity {
                options = options
                    .ssl_client_cert_from_pem(certificate)
                    .ssl_client_key_from_pem(key.as_bytes());
            }
            Options::Postgresql(options.disable_statement_logging())
        };

        Ok(Self {
            host: host.to_owned(),
            options,
            table,
            idle: None,
        })
    }

    async fn store(&mut self, events: &[Record]) -> sqlx::Result<()> {
        // An idle connection may be closed or silently dropped, so only a failure of a new one counts.
        if let Some(mut connection) = self.idle.take()
            && connection.answers_within(TIMEOUT / 4).await
            && connection.insert(&self.table, events).await.is_ok()
        {
            self.idle = Some(connection);
            return Ok(());
        }

        let mut connection = match &self.options {
            Options::Mysql(options) => Connection::Mysql(options.connect().await?),
            Options::Postgresql(options) => Connection::Postgresql(options.connect().await?),
        };

        // Inserting first means that a user needs no privilege to create a table that exists.
        match connection.insert(&self.table, events).await {
            Err(error) if is_missing_table(&error) => {
                // Creating fails if another node was faster.
                let created = connection.execute(self.table.create(), Vec::new()).await;
                let inserted = connection.insert(&self.table, events).await;
                if inserted.as_ref().is_err_and(is_missing_table) {
                    created?;
                }
                inserted?;
            }
            result => result?,
        }

        self.idle = Some(connection);
        Ok(())
    }
}

impl Action for Server {
    fn batch_policy(&self) -> BatchPolicy {
        super::BATCH
    }

    fn deliver<'a>(&'a mut self, events: &'a [Record]) -> BoxFuture<'a, Result<(), ActionError>> {
        Box::pin(async move {
            let result = tokio::time::timeout(TIMEOUT, self.store(events)).await;
            let timed_out = Err(sqlx::Error::Io(std::io::ErrorKind::TimedOut.into()));
            result.unwrap_or(timed_out).map_err(|error| {
                let cause = match &error {
                    sqlx::Error::Io(error) => connection::describe(error),
                    other => other.to_string(),
                };
                let message = format!("cannot insert into {} on {}: {cause}", self.table.name, self.host);
                // Class 22 is a value that the database cannot store, such as a character outside its encoding.
                if has_state(&error, &["22"]) {
                    ActionError::rejected(message)
                } else if matches!(error, sqlx::Error::Tls(_)) && connection::tls_cause(&error).is_none() {
                    let hint = "enable TLS on the server, or set `tls_mode` to `disabled`";
                    ActionError::temporary(Message::hinted(message, hint))
                } else {
                    ActionError::connection(message, &error)
                }
            })
        })
    }
}

impl Connection {
    async fn answers_within(&mut self, limit: Duration) -> bool {
        let query = self.execute("SELECT 1".to_owned(), Vec::new());
        matches!(tokio::time::timeout(limit, query).await, Ok(Ok(())))
    }

    async fn insert(&mut self, table: &Table, events: &[Record]) -> sqlx::Result<()> {
        let longest = events.iter().map(|event| event.line().len()).max().unwrap_or(1);
        for chunk in events.chunks((MAX_STATEMENT_EVENT_BYTES / longest).clamp(1, MAX_STATEMENT_ROWS)) {
            let parameters = chunk.iter().flat_map(|event| table.row(event)).collect();
            self.execute(table.insert(chunk.len()), parameters).await?;
        }
        Ok(())
    }

    /// Without parameters, `sql` can be several statements. Statements vary in size and are not cached.
    async fn execute(&mut self, sql: String, parameters: Vec<Option<String>>) -> sqlx::Result<()> {
        let sql = AssertSqlSafe(sql);
        match self {
            Self::Postgresql(connection) if parameters.is_empty() => connection.execute(sql).await.map(drop),
            Self::Postgresql(connection) => {
                let query = parameters
                    .into_iter()
                    .fold(sqlx::query::<sqlx::Postgres>(sql), Query::bind);
                connection.execute(query.persistent(false)).await.map(drop)
            }
            Self::Mysql(connection) => {
                let query = parameters
                    .into_iter()
                    .fold(sqlx::query::<sqlx::MySql>(sql), Query::bind);
                connection.execute(query.persistent(false)).await.map(drop)
            }
        }
    }
}

fn is_missing_table(error: &sqlx::Error) -> bool {
    has_state(error, &["42P01", "42S02"])
}

/// Returns whether the server reported an SQLSTATE that starts with one of `prefixes`.
fn has_state(error: &sqlx::Error, prefixes: &[&str]) -> bool {
    let state = error.as_database_error().and_then(|error| error.code());
    state.is_some_and(|state| prefixes.iter().any(|prefix| state.starts_with(prefix)))
}

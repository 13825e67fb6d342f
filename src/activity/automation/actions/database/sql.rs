//! The table of events and its statements, in three dialects. Values are always parameters.

use argosy_events::Record;
use argosy_model::catalog::actions::DatabaseDriver::{self, Mysql, Postgresql, Sqlite};
use serde_json::Value;

#[derive(Clone, Copy)]
enum ColumnType {
    Key,
    Time,
    Integer,
    Text,
    Json,
}

/// Each column except `record` holds the event's field of the same name.
const COLUMNS: &[(&str, ColumnType)] = &[
    ("id", ColumnType::Key),
    ("time", ColumnType::Time),
    ("node", ColumnType::Text),
    ("event", ColumnType::Text),
    ("severity", ColumnType::Text),
    ("outcome", ColumnType::Text),
    ("reason_code", ColumnType::Text),
    ("account", ColumnType::Text),
    ("actor", ColumnType::Text),
    ("peer", ColumnType::Text),
    ("protocol", ColumnType::Text),
    ("service", ColumnType::Text),
    ("session", ColumnType::Text),
    ("path", ColumnType::Text),
    ("target", ColumnType::Text),
    ("storage", ColumnType::Text),
    ("storage_path", ColumnType::Text),
    ("size", ColumnType::Integer),
    ("bytes", ColumnType::Integer),
    ("sha256", ColumnType::Text),
    ("record", ColumnType::Json),
];

#[derive(Clone)]
pub(super) struct Table {
    pub(super) driver: DatabaseDriver,
    /// Validated to contain only letters, digits and underscores.
    pub(super) name: String,
}

impl Table {
    fn quote(&self, identifier: &str) -> String {
        match self.driver {
            Mysql => format!("`{identifier}`"),
            Sqlite | Postgresql => format!("\"{identifier}\""),
        }
    }

    fn type_name(&self, column: ColumnType) -> &'static str {
        match (column, self.driver) {
            (ColumnType::Key, Mysql) => "varchar(191)",
            (ColumnType::Time, Mysql) => "datetime(3)",
            (ColumnType::Time, Postgresql) => "timestamptz",
            (ColumnType::Integer, _) => "bigint",
            (ColumnType::Json, Mysql) => "longtext",
            (ColumnType::Json, Postgresql) => "jsonb",
            _ => "text",
        }
    }

    /// Returns the statements that create the table and its indexes. Except in SQLite, they fail if it exists.
    pub(super) fn create(&self) -> String {
        let define = |&(name, kind): &(&str, ColumnType)| format!("{} {}, ", self.quote(name), self.type_name(kind));
        let columns = COLUMNS.iter().map(define).collect::<String>() + "PRIMARY KEY (id)";
        let table = self.quote(&self.name);
        let name = &self.name;
        match self.driver {
            Sqlite => format!(
                "CREATE TABLE IF NOT EXISTS {table} ({columns}); \
                 CREATE INDEX IF NOT EXISTS \"{name}:time\" ON {table} (time); \
                 CREATE INDEX IF NOT EXISTS \"{name}:account\" ON {table} (account)"
            ),
            Mysql => format!(
                "CREATE TABLE {table} ({columns}, INDEX (`time`), INDEX (`account`(128))) \
                 CHARACTER SET utf8mb4 COLLATE utf8mb4_bin"
            ),
            Postgresql => format!(
                "CREATE TABLE {table} ({columns}); CREATE INDEX ON {table} (time); CREATE INDEX ON {table} (account)"
            ),
        }
    }

    /// Returns a statement that inserts `rows` rows and skips those that exist. It needs only the privilege INSERT.
    pub(super) fn insert(&self, rows: usize) -> String {
        let row = |row: usize| {
            let parameters = COLUMNS.iter().enumerate().map(|(index, (_, kind))| match self.driver {
                Postgresql => format!("${}::{}", row * COLUMNS.len() + index + 1, self.type_name(*kind)),
                Sqlite | Mysql => "?".to_owned(),
            });
            format!("({})", parameters.collect::<Vec<_>>().join(","))
        };
        let values = (0..rows).map(row).collect::<Vec<_>>().join(",");
        let columns: Vec<_> = COLUMNS.iter().map(|(name, _)| self.quote(name)).collect();
        let table = self.quote(&self.name);
        let columns = columns.join(",");
        match self.driver {
            Mysql => format!("INSERT IGNORE INTO {table} ({columns}) VALUES {values}"),
            Sqlite | Postgresql => format!("INSERT INTO {table} ({columns}) VALUES {values} ON CONFLICT DO NOTHING"),
        }
    }

    /// Returns the parameters for one event, as text that the database converts.
    ///
    /// NUL becomes U+FFFD, because PostgreSQL rejects it in both text and JSON.
    pub(super) fn row(&self, record: &Record) -> Vec<Option<String>> {
        let event = record.to_json();
        let value = |&(name, kind): &(&str, ColumnType)| match kind {
            ColumnType::Key | ColumnType::Text => Some(event.get(name)?.as_str()?.replace('\0', "\u{fffd}")),
            ColumnType::Integer => event.get(name).and_then(Value::as_i64).map(|number| number.to_string()),
            ColumnType::Time if self.driver == Mysql => Some(record.time()?.to_rfc3339().replace('Z', "")),
            ColumnType::Time => Some(record.time()?.to_rfc3339()),
            ColumnType::Json if self.driver == Postgresql => {
                // After splitting at escaped backslashes, every backslash starts an escape.
                let parts = record
                    .line()
                    .split(r"\\")
                    .map(|part| part.replace(r"\u0000", r"\ufffd"));
                Some(parts.collect::<Vec<_>>().join(r"\\"))
            }
            ColumnType::Json => Some(record.line().to_owned()),
        };
        COLUMNS.iter().map(value).collect()
    }
}

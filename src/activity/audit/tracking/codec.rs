//! The stored form of values.
//!
//! Postcard stores neither the names of fields nor those of variants. So no stored type may skip a field, and a change
//! to one needs a new version of the index.

use std::fmt;

use rusqlite::types::{Assign, FromSql, FromSqlResult, ToSql, ValueRef};
use rusqlite::{Connection, Params, Row};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::IndexError;

/// A tracking ID or a hash. It is stored in half the space if it is hexadecimal, which a record does not guarantee.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Hex {
    Bytes(Vec<u8>),
    Text(String),
}

impl Hex {
    pub fn new(text: &str) -> Self {
        match hex::decode(text) {
            Ok(bytes) if !text.bytes().any(|byte| byte.is_ascii_uppercase()) => Self::Bytes(bytes),
            _ => Self::Text(text.to_owned()),
        }
    }
}

impl fmt::Display for Hex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(bytes) => f.write_str(&hex::encode(bytes)),
            Self::Text(text) => f.write_str(text),
        }
    }
}

impl ToSql for Hex {
    fn to_sql(&self, target: Assign) -> rusqlite::Result<()> {
        match self {
            Self::Bytes(bytes) => bytes.to_sql(target),
            Self::Text(text) => text.to_sql(target),
        }
    }
}

impl FromSql for Hex {
    fn column_result(value: ValueRef<'_>) -> FromSqlResult<Self> {
        match value {
            ValueRef::Blob(bytes) => Ok(Self::Bytes(bytes.to_vec())),
            other => String::column_result(other).map(Self::Text),
        }
    }
}

pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>, IndexError> {
    postcard::to_vec(value).map_err(|error| IndexError::Unusable(error.to_string()))
}

pub(super) fn decode<T: DeserializeOwned>(row: &Row<'_>, column: usize) -> Result<T, IndexError> {
    let bytes: Vec<u8> = row.get(column)?;
    postcard::from_bytes(&bytes).map_err(|error| IndexError::Unusable(error.to_string()))
}

/// Runs a query for one column of encoded values.
pub(super) fn select<T: DeserializeOwned>(
    db: &Connection,
    sql: &str,
    parameters: impl Params,
) -> Result<Vec<T>, IndexError> {
    let mut statement = db.prepare_cached(sql)?;
    let mut rows = statement.query(parameters)?;
    let mut values = Vec::new();
    while let Some(row) = rows.next()? {
        values.push(decode(row, 0)?);
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use argosy_model::path::VirtualPath;

    use super::*;

    #[test]
    fn values_are_read_as_they_were_written() {
        let db = Connection::open_in_memory().unwrap();
        for text in ["", "00ff", "00FF", "123", "file"] {
            let stored: Hex = db.query_row("SELECT ?", [Hex::new(text)], |row| row.get(0)).unwrap();
            assert_eq!(stored.to_string(), text);
        }

        for bytes in [b"/in/a".as_slice(), b"/in/\xff".as_slice()] {
            let path = VirtualPath::parse(bytes).unwrap();
            let stored: Vec<VirtualPath> = select(&db, "SELECT ?", [encode(&path).unwrap()]).unwrap();
            assert_eq!(stored, [path]);
        }
    }
}

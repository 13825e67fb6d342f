use argosy_model::catalog::{EventHandler, Resource};
use serde_json::{Value, json};

use super::*;
use crate::actions::testing::{HOSTILE_NAME, failed_login, local_context};

#[tokio::test]
async fn sqlite_stores_each_event_once_with_concurrent_writers() {
    let data = tempfile::tempdir().unwrap();
    let spec = DatabaseAction {
        table: "order".to_owned(),
        ..DatabaseAction::default()
    };
    let context = local_context(data.path());
    let mut first = build(&spec, &context).await.unwrap();
    let mut second = build(&spec, &context).await.unwrap();
    let events = [0, 1, 2].map(|_| failed_login(HOSTILE_NAME, &[("size", 5_000_000_000_u64.into())]));
    let results = tokio::join!(first.deliver(&events[..2]), second.deliver(&events[1..]));
    assert_eq!(results, (Ok(()), Ok(())));

    let connection = Connection::open(data.path().join("output/test/events.sqlite")).unwrap();
    let query = "SELECT count(*), sum(size), account FROM \"order\" WHERE record ->> 'id' = id AND unixepoch(time) > 0";
    let found = connection.query_row(query, [], |row| <(i64, i64, String)>::try_from(row));
    assert_eq!(
        found.unwrap(),
        (3, 15_000_000_000, HOSTILE_NAME.replace('\0', "\u{fffd}"))
    );
}

#[test]
fn json_for_postgresql_differs_only_in_nul() {
    let table = Table {
        driver: DatabaseDriver::Postgresql,
        name: "events".to_owned(),
    };
    let record = table.row(&failed_login(HOSTILE_NAME, &[])).pop().unwrap().unwrap();
    let record: Value = serde_json::from_str(&record).unwrap();
    assert_eq!(record["account"], HOSTILE_NAME.replace('\0', "\u{fffd}"));
}

#[test]
fn invalid_spec_names_the_field() {
    for (field, mut action) in [
        ("table", json!({"table": "a\"; DROP TABLE b"})),
        ("table", json!({"table": ""})),
        ("host", json!({"host": "db.example.org"})),
        ("username", json!({"driver": "mysql", "host": "db", "database": "d"})),
    ] {
        action["type"] = "database".into();
        let mut handler = EventHandler::new(serde_json::from_value(action).unwrap());
        assert_eq!(handler.validate().unwrap_err().path, format!("action.{field}"));
    }
}

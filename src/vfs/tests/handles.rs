//! Several handles of one session on one upload.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::fixture::{House, User, resuming};
use super::takeover::{node_that_stops, wait_for};
use crate::local::FaultPoint;
use crate::{OpenFile, OpenOptions};

#[tokio::test]
async fn two_handles_that_append_to_a_new_file_do_not_write_over_each_other() {
    let house = House::new();
    let (vfs, here, go_on) = node_that_stops(&house, FaultPoint::Write, 1);
    let alice = User::new(&house, &vfs, "alice");
    let appending = OpenOptions {
        append: true,
        ..resuming()
    };
    let one = Arc::new(alice.open("/log", &appending).await.unwrap());
    let other = Arc::new(alice.open("/log", &appending).await.unwrap());
    let write = |file: &Arc<OpenFile>, line: &'static [u8]| {
        let file = file.clone();
        tokio::spawn(async move { file.write_at(0, Bytes::from_static(line)).await })
    };
    let first = write(&one, b"first");
    wait_for(here).await;
    let second = write(&other, b"second");
    // By then it has looked for the end, unless it waits for the first.
    tokio::time::sleep(Duration::from_millis(100)).await;
    go_on.send(()).unwrap();
    first.await.unwrap().unwrap();
    second.await.unwrap().unwrap();
    for file in [one, other] {
        Arc::into_inner(file).unwrap().commit().await.unwrap();
    }
    assert_eq!(house.get("log").unwrap(), b"firstsecond");
}

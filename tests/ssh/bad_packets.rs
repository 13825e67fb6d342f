//! Tests malformed SFTP packets and the limit on handles per session.

use serde_json::json;

use crate::support::{Account, Login, shared_cluster};

#[test]
#[ignore = "full: slow"]
fn bad_packet_gets_error_or_closes_only_its_channel() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    account.write_file("values", b"old");
    Login::new(&shared, &account, 0)
        .python("bad_packets.py", json!({}))
        .assert_ok();
    assert!(Login::new(&shared, &account, 0).succeeds());
    shared.assert_no_panics();
}

#[test]
#[ignore = "full: slow"]
fn opens_beyond_handle_limit_get_error_response() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    Login::new(&shared, &account, 1)
        .python("many_handles.py", json!({}))
        .assert_ok();
    shared.assert_no_panics();
}

//! Tests request IDs, join tokens and the state hash on a single replica without a network.

use bytes::Bytes;

use super::*;
use crate::RequestId;
use crate::envelope::{AdmitNode, ClusterCommand, CommandRejection};
use crate::raft::ClusterRows;
use crate::raft::types::LeaderId;
use crate::sim::Ledger;

struct Fixture {
    replica: Replica<Ledger>,
    index: u64,
}

impl Fixture {
    fn new() -> Self {
        let replica = Replica::restore(&StateHeaderV1::default(), Rows::new()).unwrap();
        let mut fixture = Self { replica, index: 0 };
        let bootstrap = ClusterCommand::Bootstrap {
            name: "one".to_owned(),
            node: 1,
            feature_level: 1,
            data_key_id: 1,
        };
        assert!(matches!(fixture.cluster(bootstrap), ApplyResult::Done { .. }));
        fixture
    }

    fn apply(&mut self, envelope: &Envelope) -> Result<ApplyResult, CodecError> {
        self.index += 1;
        let log_id = LogId::new(LeaderId { term: 1, node_id: 1 }, self.index);
        let entry = LogEntry {
            log_id,
            payload: EntryPayload::Normal(Blob(envelope.encode())),
        };
        let mut changes = Vec::new();
        let result = self.replica.apply(&entry, &mut changes);
        assert_eq!(
            self.replica.hash,
            hash_of(&self.replica.rows, on_disk::<Ledger>),
            "the incremental hash differs from the recomputed hash"
        );
        result
    }

    fn write(&mut self, request: u8, operation: u64) -> ApplyResult {
        let body = Bytes::from(Ledger::encode_command(&operation));
        self.apply(&Envelope::App(AppCommand::new(RequestId([request; 16]), body)))
            .unwrap()
    }

    fn cluster(&mut self, command: ClusterCommand) -> ApplyResult {
        self.apply(&Envelope::Cluster(command)).unwrap()
    }

    fn issue(&mut self, token: u8, expires_ms: u64) {
        self.cluster(ClusterCommand::IssueJoinToken {
            token: [token; 16],
            secret_hash: [token; 32],
            expires_ms,
        });
    }

    fn admit(&mut self, token: u8, secret: u8, name: &str, request: u8, now_ms: u64) -> ApplyResult {
        self.cluster(ClusterCommand::AdmitNode(AdmitNode {
            token: [token; 16],
            secret_hash: [secret; 32],
            now_ms,
            name: name.to_owned(),
            peer_address: "10.0.0.2:7400".to_owned(),
            request_hash: [request; 32],
        }))
    }
}

#[test]
fn retried_request_is_applied_once_with_same_result() {
    let mut fixture = Fixture::new();
    let first = fixture.write(1, 10);
    fixture.write(2, 11);
    assert_eq!(fixture.write(1, 10), first);
    assert_eq!(fixture.replica.view().len(), 2);
}

#[test]
fn rejects_reused_request_id_with_different_body() {
    let mut fixture = Fixture::new();
    fixture.write(1, 10);
    let before = fixture.replica.hash;
    assert_eq!(fixture.write(1, 99), ApplyResult::Reused);
    assert_eq!(fixture.replica.hash, before);
}

#[test]
fn evicts_oldest_request_ids_in_log_order() {
    let mut fixture = Fixture::new();
    fixture.replica = fixture.replica.with_max_request_ids(3);
    for request in 1..=5 {
        fixture.write(request, u64::from(request));
    }
    assert_eq!(ClusterRows::new(fixture.replica.rows()).request_id_count(), 3);
    let ApplyResult::App { revision, .. } = fixture.write(5, 5) else {
        panic!()
    };
    assert!(revision < fixture.index, "a retained request ID was applied again");
    let ApplyResult::App { revision, .. } = fixture.write(1, 1) else {
        panic!()
    };
    assert_eq!(
        revision, fixture.index,
        "an evicted request ID should count as a new request"
    );
}

#[test]
fn transient_commands_displace_only_each_other() {
    let mut fixture = Fixture::new();
    let lasting = fixture.write(100, 0);
    let mut results = Vec::new();
    for request in 1..=5 {
        fixture.replica = Replica::restore(&fixture.replica.head(), fixture.replica.rows()).unwrap();
        fixture.replica.max_transient_request_ids = 2;
        results.push(fixture.write(request, 1));
    }
    assert_eq!(ClusterRows::new(fixture.replica.rows()).request_id_count(), 3);
    assert_eq!(fixture.write(100, 0), lasting);
    assert_eq!(fixture.write(4, 1), results[3]);
    assert_ne!(fixture.write(3, 1), results[2]);
}

#[test]
fn restored_state_retains_request_ids() {
    let mut fixture = Fixture::new();
    let first = fixture.write(1, 10);
    let restored = Replica::restore(&fixture.replica.head(), fixture.replica.rows()).unwrap();
    assert_eq!(restored.head(), fixture.replica.head());
    fixture.replica = restored;
    assert_eq!(fixture.write(1, 10), first);
}

#[test]
fn join_token_admits_one_node_once() {
    let mut fixture = Fixture::new();
    fixture.issue(1, 1_000);
    let check = |result: ApplyResult, reason| assert_eq!(result, ApplyResult::Rejected(reason));
    check(fixture.admit(9, 9, "two", 1, 10), CommandRejection::TokenUnknown);
    check(fixture.admit(1, 9, "two", 1, 10), CommandRejection::TokenUnknown);
    check(fixture.admit(1, 1, "two", 1, 1_000), CommandRejection::TokenExpired);
    check(fixture.admit(1, 1, "one", 1, 10), CommandRejection::NameTaken);
    assert_eq!(fixture.admit(1, 1, "two", 1, 10), ApplyResult::Admitted { node: 2 });
    assert_eq!(
        fixture.admit(1, 1, "two", 1, 10),
        ApplyResult::Admitted { node: 2 },
        "a retry of the same request should succeed"
    );
    check(fixture.admit(1, 1, "three", 2, 10), CommandRejection::TokenUsed);
}

#[test]
fn node_id_is_never_reused() {
    let mut fixture = Fixture::new();
    fixture.issue(1, 1_000);
    fixture.issue(2, 1_000);
    assert_eq!(fixture.admit(1, 1, "two", 1, 10), ApplyResult::Admitted { node: 2 });
    assert!(matches!(
        fixture.cluster(ClusterCommand::ForgetNode { node: 2 }),
        ApplyResult::Done { .. }
    ));
    assert_eq!(
        fixture.admit(1, 1, "two", 1, 10),
        ApplyResult::Rejected(CommandRejection::TokenUsed)
    );
    assert_eq!(
        fixture.admit(2, 2, "two", 1, 10),
        ApplyResult::Admitted { node: 3 },
        "the name should be reusable, but not the ID"
    );
}

#[test]
fn data_key_id_cannot_decrease() {
    let mut fixture = Fixture::new();
    assert!(matches!(
        fixture.cluster(ClusterCommand::SetDataKey { key_id: 3 }),
        ApplyResult::Done { .. }
    ));
    assert_eq!(
        fixture.cluster(ClusterCommand::SetDataKey { key_id: 2 }),
        ApplyResult::Rejected(CommandRejection::StaleValue)
    );
    assert_eq!(ClusterRows::new(fixture.replica.rows()).data_key_id(), 3);
}

#[test]
fn unsupported_feature_level_stops_node_with_advice() {
    let mut fixture = Fixture::new();
    let error = fixture
        .apply(&Envelope::Cluster(ClusterCommand::SetFeatureLevel { level: 2 }))
        .unwrap_err();
    assert!(error.reason.contains("install the release"), "{error}");
}

#[test]
fn restore_rejects_unsupported_feature_level() {
    let fixture = Fixture::new();
    let mut settings = fixture.replica.settings().unwrap();
    settings.feature_level = 2;
    let mut rows = fixture.replica.rows();
    rows.insert(rows::settings_key().into(), (&*settings.encode()).into());
    let restored = Replica::<Ledger>::restore(&fixture.replica.head(), rows);
    let error = restored.err().expect("the state should have been rejected");
    assert!(error.reason.contains("install the release"), "{error}");
}

#[test]
fn join_token_count_is_limited() {
    let mut fixture = Fixture::new();
    for number in 0..=crate::limits::MAX_JOIN_TOKENS as u64 {
        let mut token = [0; 16];
        token[..8].copy_from_slice(&number.to_be_bytes());
        fixture.cluster(ClusterCommand::IssueJoinToken {
            token,
            secret_hash: [0; 32],
            expires_ms: 5_000 - number,
        });
    }
    assert_eq!(
        rows::tokens(&fixture.replica.rows).count(),
        crate::limits::MAX_JOIN_TOKENS
    );
}

#[test]
fn restore_packs_rows_into_full_tree_nodes() {
    let row = |number: u32| -> (Arc<[u8]>, Arc<[u8]>) {
        let key = number.to_be_bytes();
        (Arc::from(key.as_slice()), Arc::from(b"value".as_slice()))
    };
    let rows = || (0..10_000).map(row).collect::<Rows>();
    let restored = Replica::<Ledger>::restore(&StateHeaderV1::default(), rows()).unwrap();
    assert_eq!(restored.rows, rows());
    // The first key of every leaf except one is also referenced from a branch node.
    let nodes = 1 + restored.rows.keys().filter(|key| Arc::strong_count(key) > 1).count();
    assert!(nodes * 15 < restored.rows.len(), "{nodes} nodes");
}

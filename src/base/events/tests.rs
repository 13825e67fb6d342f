//! Tests of the journal format. Consumers rely on event numbers and names being the same in every release.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use argosy_model::catalog::{Account, InDoubtRule, Kind, Object, ObjectId, ObjectKey, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::{Name, SessionId};
use argosy_model::path::VirtualPath;
use serde_json::{Value, json};

use super::json::render;
use super::*;

fn operation(verb: FileVerb) -> Event {
    Event::FileOperation(FileOperation {
        verb,
        account: name(),
        peer: peer(),
        protocol: "sftp",
        session: SessionId(1),
        path: VirtualPath::root(),
        target: None,
        details: Box::default(),
        bytes: 0,
        duration_us: 0,
        service: name(),
        outcome: EventOutcome::Failed(ReasonCode::Permission, text()),
    })
}

fn name() -> Name {
    Name::parse("x").unwrap()
}

fn peer() -> SocketAddr {
    SocketAddr::from(([192, 0, 2, 7], 50_000))
}

/// Returns text that exceeds the length limit, which falls inside a multi-byte character.
fn text() -> String {
    format!("\"\n}}{}", "é".repeat(limits::MAX_TEXT_BYTES))
}

fn requester() -> Requester {
    Requester {
        actor: text(),
        account: None,
        token: Some(name()),
        peer: Some(peer()),
        local_user: None,
        protocol: "admin",
    }
}

fn request() -> AdminRequest {
    AdminRequest {
        requester: requester(),
        outcome: EventOutcome::Failed(ReasonCode::Internal, text()),
    }
}

/// Returns the events about sessions, connections and files.
fn client_events() -> Vec<(u32, &'static str, Event)> {
    let account = name();
    let service = name();
    let session = SessionId(1);
    let protocol = "sftp";
    let method = "key";
    let login = Event::LoginAccepted {
        gateway: None,
        certificate: None,
        provider: None,
        account: account.clone(),
        peer: peer(),
        service: service.clone(),
        protocol,
        method,
        session,
        groups: vec![name()],
        credential: text(),
        fingerprint: Some("SHA256:x".to_owned()),
    };
    let rejected = Event::LoginFailed {
        gateway: None,
        provider: None,
        account: text(),
        peer: peer(),
        service: service.clone(),
        protocol,
        method,
        groups: Vec::new(),
        fingerprint: None,
        code: ReasonCode::WrongPassword,
        reason: text(),
    };
    let ended = Event::SessionEnded {
        gateway: None,
        provider: None,
        groups: Vec::new(),
        service: name(),
        code: ReasonCode::Timeout,
        account,
        peer: peer(),
        protocol,
        session,
        reason: text(),
        bytes_in: 0,
        bytes_out: 0,
    };
    let connection = Event::ConnectionRejected {
        gateway: None,
        code: ReasonCode::Limit,
        peer: peer(),
        service: service.clone(),
        reason: text(),
    };
    let banned = Event::ConnectionBanned {
        gateway: None,
        peer: peer(),
        service,
        reason: text(),
    };
    let second_factor = Event::SecondFactorChanged {
        owner: name(),
        account: Some(name()),
        peer: peer(),
        change: "enrolled",
    };
    let recovery = Event::RecoveryCodeUsed {
        owner: name(),
        account: None,
        peer: peer(),
        remaining: 9,
    };
    vec![
        (
            330,
            "password-reset-requested",
            Event::PasswordResetRequested {
                account: text(),
                peer: peer(),
                service: name(),
                outcome: EventOutcome::Success,
            },
        ),
        (
            331,
            "invitation-sent",
            Event::InvitationSent {
                account: name(),
                email: text(),
                outcome: EventOutcome::Success,
            },
        ),
        (195, "second-factor-changed", second_factor),
        (196, "recovery-code-used", recovery),
        (
            220,
            "password-rehashed",
            Event::PasswordRehashed {
                account: name(),
                algorithm: "bcrypt",
            },
        ),
        (10, "login-accepted", login),
        (11, "login-failed", rejected),
        (12, "session-ended", ended),
        (13, "connection-rejected", connection),
        (14, "connection-banned", banned),
        (20, "upload-stored", operation(FileVerb::UploadStored)),
        (21, "file-downloaded", operation(FileVerb::Downloaded)),
        (22, "folder-listed", operation(FileVerb::Listed)),
        (23, "renamed", operation(FileVerb::Renamed)),
        (24, "file-deleted", operation(FileVerb::Deleted)),
        (25, "folder-created", operation(FileVerb::FolderCreated)),
        (26, "folder-removed", operation(FileVerb::FolderRemoved)),
        (27, "attributes-set", operation(FileVerb::AttributesSet)),
        (28, "linked", operation(FileVerb::Linked)),
        (29, "upload-aborted", operation(FileVerb::UploadAborted)),
        (30, "file-open-failed", operation(FileVerb::OpenFailed)),
        (31, "upload-appended", operation(FileVerb::UploadAppended)),
        (32, "download-aborted", operation(FileVerb::DownloadAborted)),
        (33, "file-hashed", operation(FileVerb::Hashed)),
        (34, "file-arrived", operation(FileVerb::Arrived)),
        (35, "file-edited", operation(FileVerb::Edited)),
        (38, "file-moved", operation(FileVerb::Moved)),
        (39, "file-deleted-unread", operation(FileVerb::DeletedUnread)),
        (
            36,
            "failures-summarized",
            Event::FailuresSummarized {
                account: "alice".parse().unwrap(),
                provider: None,
                count: 1,
                counts: [("renamed", 1)].into(),
            },
        ),
        (
            37,
            "account-throttled",
            Event::AccountThrottled {
                account: "alice".parse().unwrap(),
                provider: None,
                budget: 1,
            },
        ),
        (250, "file-infected", operation(FileVerb::Infected)),
        (251, "file-not-scanned", operation(FileVerb::NotScanned)),
    ]
}

/// Returns the events about changes requested by administrators and accounts.
fn change_events() -> Vec<(u32, &'static str, Event)> {
    let changed = Event::CatalogChanged {
        related_partners: Vec::new(),
        justification: Default::default(),
        requested_by: None,
        tenant: None,
        requester: requester(),
        revision: 1,
        objects: vec![ChangeStep::Delete(ObjectKey::new(Kind::Account, &name()))],
        object_count: 0,
        changes: Vec::new(),
    };
    let rejected = Event::ChangeRejected {
        code: ReasonCode::Conflict,
        requester: requester(),
        reason: text(),
    };
    let token = Event::JoinTokenIssued {
        request: request(),
        name: None,
        ttl_seconds: 1,
    };
    let removed = Event::NodeRemoved {
        request: request(),
        target: text(),
    };
    let moved = Event::LeadershipTransferred {
        request: request(),
        target: text(),
    };
    let closed = Event::SessionCloseRequested {
        request: request(),
        session: SessionId(1),
        target: None,
    };
    let credential = Event::CredentialChanged {
        groups: Vec::new(),
        account: name(),
        peer: peer(),
        protocol: "https",
        change: "key-added",
        subject: text(),
        provider: None,
        revision: Some(1),
    };
    let unknown = Event::ChangeOutcomeUnknown {
        requester: requester(),
        reason: text(),
    };
    vec![
        (40, "catalog-changed", changed),
        (41, "change-rejected", rejected),
        (42, "join-token-issued", token),
        (43, "node-removed", removed),
        (44, "leadership-transferred", moved),
        (45, "session-close-requested", closed),
        (
            49,
            "drain-requested",
            Event::DrainRequested {
                request: request(),
                target: text(),
                action: "drain",
            },
        ),
        (
            48,
            "node-role-requested",
            Event::NodeRoleRequested {
                request: request(),
                target: text(),
                role: "voter",
            },
        ),
        (
            130,
            "audit-read",
            Event::AuditRead {
                request: request(),
                operation: "search",
                query: text(),
            },
        ),
        (
            131,
            "admin-login",
            Event::AdminLogin {
                requester: requester(),
                method: "password",
                role: "owner",
            },
        ),
        (
            380,
            "admin-link-created",
            Event::AdminLinkCreated { request: request() },
        ),
        (210, "admin-logout", Event::AdminLogout { request: request() }),
        (
            132,
            "admin-login-failed",
            Event::AdminLoginFailed {
                requester: requester(),
                method: "token",
                code: ReasonCode::InvalidToken,
                reason: text(),
            },
        ),
        (
            133,
            "admin-request-denied",
            Event::AdminRequestDenied {
                requester: requester(),
                request: text(),
                reason: text(),
            },
        ),
        (
            134,
            "credentials-exported",
            Event::CredentialsExported {
                request: request(),
                revision: None,
                object_count: 0,
            },
        ),
        (46, "credential-changed", credential),
        (47, "change-outcome-unknown", unknown),
        (
            90,
            "node-key-rotated",
            Event::NodeKeyRotated {
                request: request(),
                target: text(),
            },
        ),
        (
            91,
            "cluster-ca-rotated",
            Event::ClusterCaRotated {
                request: request(),
                overlap_seconds: 1,
            },
        ),
        (92, "cluster-ca-retired", Event::ClusterCaRetired { request: request() }),
        (
            137,
            "support-bundle-requested",
            Event::SupportBundleRequested {
                request: request(),
                anonymized: true,
            },
        ),
        (
            100,
            "backup-requested",
            Event::BackupRequested {
                request: request(),
                revision: Some(1),
            },
        ),
    ]
}

/// Returns the events that a node generates without a request.
fn node_events() -> Vec<(u32, &'static str, Event)> {
    let service = name();
    let address = peer();
    let opened = Event::ServiceOpened {
        service: service.clone(),
        address,
    };
    let closed = Event::ServiceClosed {
        service: service.clone(),
        address,
        reason: text(),
    };
    let failed = Event::ServiceFailed {
        service,
        address,
        reason: text(),
    };
    let ban = Event::BanStarted {
        ban: name(),
        target: text(),
        reason: text(),
        until: None,
        automatic: true,
    };
    let lifted = Event::BanEnded {
        ban: name(),
        target: text(),
        reason: "x",
    };
    let expiring = Event::CertificateExpiring {
        kind: "certificate",
        name: name(),
        subject: text(),
        not_after: UnixMillis(0),
        days: 1,
    };
    let renewed = Event::CertificateRenewed {
        certificate: name(),
        issuer: text(),
        not_after: UnixMillis(0),
    };
    let not_renewed = Event::CertificateRenewalFailed {
        certificate: name(),
        reason: text(),
        retry_at: UnixMillis(0),
    };
    let fetch = Event::RevocationFetchFailed {
        authority: name(),
        url: text(),
        reason: text(),
    };
    let unhealthy = Event::StorageUnhealthy {
        storage: name(),
        reason: text(),
    };
    let target = text();
    let target_id = 1;
    let admitted = Event::NodeAdmitted {
        target: target.clone(),
        target_id,
        address: address.to_string(),
    };
    let promoted = Event::NodePromoted {
        target: target.clone(),
        target_id,
    };
    let leader = Event::LeaderChanged {
        leader: text(),
        term: 1,
    };
    let join = Event::JoinRejected {
        name: text(),
        peer: peer(),
        reason: text(),
    };
    vec![
        (1, "node-started", Event::NodeStarted { version: "x" }),
        (2, "node-stopped", Event::NodeStopped { reason: text() }),
        (3, "node-drained", Event::NodeDrained),
        (4, "node-undrained", Event::NodeUndrained),
        (
            5,
            "events-lost",
            Event::EventsLost {
                first_skipped: 1,
                last_skipped: 2,
                count: None,
                reason: "x",
                code: ReasonCode::UncleanStop,
            },
        ),
        (50, "service-opened", opened),
        (51, "service-closed", closed),
        (52, "service-failed", failed),
        (53, "certificate-renewed", renewed),
        (54, "certificate-renewal-failed", not_renewed),
        (55, "ban-started", ban),
        (56, "ban-ended", lifted),
        (57, "certificate-expiring", expiring),
        (58, "revocation-fetch-failed", fetch),
        (
            59,
            "key-switched",
            Event::KeySwitched {
                kind: "host-key",
                name: name(),
                fingerprint: text(),
            },
        ),
        (
            240,
            "quota-exceeded",
            Event::QuotaExceeded {
                account: name(),
                provider: None,
                groups: Vec::new(),
                storage: name(),
                folder: text(),
                limit: "size",
                max: 2,
                used_bytes: 1,
                used_files: 1,
            },
        ),
        (
            241,
            "quota-rescanned",
            Event::QuotaRescanned {
                storage: name(),
                folder: text(),
                used_bytes: 1,
                used_files: 1,
                corrected_bytes: -1,
                corrected_files: 0,
            },
        ),
        (
            120,
            "job-failed",
            Event::JobFailed {
                job: text(),
                reason: text(),
            },
        ),
        (
            101,
            "scheduled-backup",
            Event::ScheduledBackup {
                schedule: name(),
                storage: name(),
                storage_path: None,
                revision: None,
                outcome: EventOutcome::Failed(ReasonCode::Internal, text()),
            },
        ),
        (
            300,
            "transfer-step",
            Event::TransferStep {
                origin: FileOrigin::default(),
                transfer: name(),
                storage: name(),
                storage_path: Some(VirtualPath::root()),
                size: 1,
                sha256: "00".repeat(32),
                step: "scan",
                detail: text(),
                outcome: EventOutcome::Failed(ReasonCode::Infected, text()),
            },
        ),
        (
            102,
            "epoch-started",
            Event::EpochStarted {
                requester: requester(),
                operation: "recover",
                epoch: 1,
                revision: 1,
            },
        ),
        (60, "storage-unhealthy", unhealthy),
        (61, "storage-recovered", Event::StorageRecovered { storage: name() }),
        (
            62,
            "job-file-created",
            Event::JobFileCreated {
                job: "backup-schedule/nightly".to_owned(),
                storage: name(),
                path: VirtualPath::root(),
                size: 1,
            },
        ),
        (
            63,
            "job-file-deleted",
            Event::JobFileDeleted {
                job: "backup-schedule/nightly".to_owned(),
                storage: name(),
                path: VirtualPath::root(),
            },
        ),
        (
            400,
            "file-undecryptable",
            Event::FileUndecryptable {
                storage: name(),
                path: VirtualPath::root(),
                reason: "damaged".to_owned(),
            },
        ),
        (
            401,
            "storage-migrated",
            Event::StorageMigrated {
                storage: name(),
                rewritten_files: 1,
                unreadable_files: 0,
                unsearched: Vec::new(),
            },
        ),
        (
            402,
            "storage-moved",
            Event::StorageMoved {
                storage: name(),
                from: "/srv/files".to_owned(),
                to: "s3://files/".to_owned(),
                files: 1,
                bytes: 2,
            },
        ),
        (
            470,
            "partner-files-processed",
            Event::PartnerFilesProcessed {
                kind: "partner".to_owned(),
                name: name(),
                action: "deleted".to_owned(),
                revision: 1,
                folders: Vec::new(),
                tenant: None,
            },
        ),
        (70, "node-admitted", admitted),
        (71, "node-promoted", promoted),
        (72, "node-left", Event::NodeLeft { target, target_id }),
        (73, "leader-changed", leader),
        (74, "quorum-lost", Event::QuorumLost),
        (75, "quorum-regained", Event::QuorumRegained { duration_ms: 1 }),
        (
            135,
            "peer-down",
            Event::PeerDown {
                target: text(),
                target_id,
            },
        ),
        (
            136,
            "peer-up",
            Event::PeerUp {
                target: text(),
                target_id,
                duration_ms: 1,
            },
        ),
        (76, "join-rejected", join),
        (
            150,
            "audit-conflict",
            Event::AuditConflict {
                journal: text(),
                source: text(),
                reason: text(),
            },
        ),
        (
            151,
            "audit-expired",
            Event::AuditExpired {
                journal: text(),
                through: 1,
                limit: "max_age",
            },
        ),
        (
            152,
            "audit-verification-failed",
            Event::AuditVerificationFailed { findings: 1 },
        ),
        (
            153,
            "audit-file-altered",
            Event::AuditFileAltered {
                file: text(),
                restored: true,
            },
        ),
        (
            77,
            "node-demoted",
            Event::NodeDemoted {
                target: text(),
                target_id,
            },
        ),
    ]
}

/// Returns the events about event handlers.
fn handler_events() -> Vec<(u32, &'static str, Event)> {
    let failed = Event::HandlerFailed {
        handler: name(),
        reason: text(),
    };
    let dead_letter = Event::HandlerDeadLetter {
        handler: name(),
        event_id: text(),
        reason: text(),
    };
    let expired = Event::HandlerEventsExpired {
        handler: name(),
        journal: text(),
        first: 1,
        last: 2,
    };
    let tested = Event::HandlerTested {
        request: request(),
        handler: name(),
    };
    let sample = Event::HandlerSample {
        handler: name(),
        test: true,
        account: "x",
        groups: ["x"],
        peer: peer(),
        protocol: "sftp",
        service: "x",
        path: "/x",
        storage: "x",
        storage_path: "/x",
        size: 0,
        bytes: 0,
    };
    let provider_failed = Event::ProviderFailed {
        provider: name(),
        reason: "x".repeat(100_000),
    };
    let scanner_tested = Event::ScannerTested {
        request: request(),
        scanner: name(),
    };
    let storage_tested = Event::StorageTested {
        request: request(),
        storage: name(),
        write: false,
    };
    let folder_created = Event::AccountFolderCreated {
        request: request(),
        owner: name(),
        path: VirtualPath::root(),
    };
    let storage_banner = Event::StorageBanner {
        storage: name(),
        banner: "x\n".repeat(100_000),
    };
    let provider_tested = Event::ProviderTested {
        request: request(),
        provider: name(),
        account: Some("x".repeat(100_000)),
    };
    let message = || crate::As2Subject {
        partner: name(),
        message_id: "<x@y>".to_owned(),
        tracking_id: None,
    };
    let text = || "x".to_owned();
    let outcome = || EventOutcome::Success;
    let received = Event::As2Received {
        message: message(),
        account: name(),
        peer: peer(),
        path: VirtualPath::root(),
        size: 0,
        sha256: text(),
        mic: text(),
        repeated: false,
        receipt: Some(text()),
    };
    let rejected = Event::As2Rejected {
        partner: Some(name()),
        message_id: "x".repeat(100_000),
        peer: peer(),
        code: ReasonCode::ProtocolError,
        reason: "x".repeat(100_000),
    };
    vec![
        (430, "as2-received", received),
        (431, "as2-rejected", rejected),
        (
            432,
            "as2-sent",
            Event::As2Sent {
                message: message(),
                size: 0,
                sha256: text(),
                mic: text(),
                outcome: outcome(),
            },
        ),
        (
            433,
            "as2-receipt-received",
            Event::As2ReceiptReceived {
                message: message(),
                signed: true,
                receipt: text(),
                outcome: outcome(),
            },
        ),
        (
            434,
            "as2-receipt-sent",
            Event::As2ReceiptSent {
                message: message(),
                outcome: outcome(),
            },
        ),
        (
            435,
            "as2-partner-tested",
            Event::As2PartnerTested {
                request: request(),
                partner: name(),
            },
        ),
        (180, "provider-unavailable", provider_failed),
        (181, "provider-recovered", Event::ProviderRecovered { provider: name() }),
        (182, "provider-tested", provider_tested),
        (252, "scanner-tested", scanner_tested),
        (260, "storage-banner", storage_banner),
        (261, "storage-tested", storage_tested),
        (
            262,
            "storage-listed",
            Event::StorageListed {
                request: request(),
                storage: name(),
                folder: "x".repeat(100_000),
            },
        ),
        (
            332,
            "smtp-server-tested",
            Event::SmtpServerTested {
                request: request(),
                smtp_server: name(),
                email: String::new(),
            },
        ),
        (370, "account-folder-created", folder_created),
        (170, "handler-failed", failed),
        (171, "handler-recovered", Event::HandlerRecovered { handler: name() }),
        (172, "handler-dead-letter", dead_letter),
        (173, "handler-events-expired", expired),
        (174, "handler-tested", tested),
        (175, "handler-sample", sample),
    ]
}

#[rustfmt::skip]
fn transfer_events() -> Vec<(u32, &'static str, Event)> {
    let file = || TransferredFile {
        target_storage: Some(name()), target: Some(VirtualPath::root()),
        ..TransferredFile::new(name(), argosy_model::catalog::StoragePath::new(&name(), &VirtualPath::root()), 1)
    };
    let time = UnixMillis(0);
let reason = || "x".repeat(100_000);
    let progress = || DeadlineProgress {
        transfer: Some(name()), account: None, deadline: name(), due: time, expected: 1, arrived: 0, arrived_at: None,
    };
    let finished = Event::TransferRunFinished { transfer: name(), trigger: "cron", files: 1, bytes: 1, failed: 0 };
    let requested = Event::TransferRequested { request: request(), transfer: name(), action: "run", path: None, count: None };
    vec![
        (270, "transfer-delivered", Event::TransferDelivered { file: file() }),
        (271, "transfer-completed", Event::TransferCompleted { file: file(), action: SourceAction::Kept }),
        (272, "transfer-skipped", Event::TransferSkipped { file: file(), skipped_by: None, reason: reason() }),
        (273, "transfer-retrying", Event::TransferRetrying { file: file(), attempts: 1, retry_at: time, reason: reason() }),
        (274, "transfer-failed", Event::TransferFailed { file: file(), attempts: 1, reason: reason() }),
        (275, "transfer-in-doubt", Event::TransferInDoubt { file: file(), action: InDoubtRule::Hold, reason: reason() }),
        (495, "transfer-held", Event::TransferHeld { file: file(), hold: Default::default(), original: None }),
        (496, "transfer-released", Event::TransferReleased { file: file(), released_by: reason() }),
        (276, "transfer-blocked", Event::TransferBlocked { transfer: name(), storage: name(), reason: reason() }),
        (277, "transfer-recovered", Event::TransferRecovered { transfer: name() }),
        (278, "transfer-run-finished", finished),
        (280, "deadline-warning", Event::DeadlineWarning { progress: progress() }),
        (281, "deadline-missed", Event::DeadlineMissed { progress: progress() }),
        (284, "deadline-met", Event::DeadlineMet { progress: progress() }),
        (285, "file-found", Event::FileFound { file: file() }),
        (286, "transfer-resending", Event::TransferResending { file: file(), copy: String::new() }),
        (287, "resend-requested", Event::ResendRequested { request: request(), origin: FileOrigin::default(), destination: None }),
        (390, "credential-expiring", Event::CredentialExpiring {
            account: None, kind: "token", name: reason(), expires_at: time, days: 1, reminder: String::new(),
        }),
        (391, "quota-nearly-full", Event::QuotaNearlyFull {
            account: None, storage: name(), folder: reason(), percent: 90, reminder: String::new(),
        }),
        (392, "reminder-sent", Event::ReminderSent {
            account: String::new(), email: String::new(), reminders: Vec::new(), outcome: EventOutcome::Success,
        }),
        (394, "notification-sent", Event::NotificationSent {
            email: String::new(), subject: String::new(), count: 1, outcome: EventOutcome::Success,
        }),
        (393, "scheduled-report", Event::ScheduledReport { schedule: name(), report: String::new(), due: time, rows: 1 }),
        (282, "deadline-recovered", Event::DeadlineRecovered { progress: progress() }),
        (283, "transfer-requested", requested),
    ]
}

#[rustfmt::skip]
fn share_events() -> Vec<(u32, &'static str, Event)> {
    let peer: SocketAddr = "192.0.2.7:50000".parse().unwrap();
let path = VirtualPath::root;
    let created = Event::ShareCreated {
        share: name(), provider: None, account: name(), peer, kind: "download", path: path(), expires_at: UnixMillis(0),
        max_uses: None, has_password: true, files: vec!["/a".to_owned()],
    };
    let code = ReasonCode::Limit;
let reason = "x".repeat(100_000);
    vec![
        (310, "share-created", created),
        (313, "share-mailed", Event::ShareMailed {
            share: name(), provider: None, account: name(), email: reason.clone(), content: "link", outcome: EventOutcome::Success,
        }),
        (314, "share-confirmed", Event::ShareConfirmed { share: name(), provider: None, account: name(), email: reason.clone(), peer }),
        (311, "share-revoked", Event::ShareRevoked { share: name(), provider: None, requester: request().requester, path: path() }),
        (312, "share-denied", Event::ShareDenied { share: name(), provider: None, account: name(), peer, service: name(), code, reason }),
    ]
}

#[test]
fn events_are_single_lines_with_envelope_and_bounded_text() {
    for (number, name, event) in [
        client_events(),
        change_events(),
        handler_events(),
        node_events(),
        transfer_events(),
        share_events(),
        gateway_events(),
    ]
    .concat()
    {
        let line = String::from_utf8(render("n1", "now", None, &event).unwrap()).unwrap();
        let envelope = format!(r#"{{"time":"now","node":"n1","number":{number},"event":"{name}""#);
        assert!(line.starts_with(&envelope) && !line.contains('\n'), "{line}");
        let fields: serde_json::Map<String, Value> = serde_json::from_str(&line).unwrap();
        for (key, value) in &fields {
            assert_eq!(line.matches(&format!("\"{key}\":")).count(), 1, "{name}: {key}");
            assert!(
                value.as_str().map_or(0, str::len) <= limits::MAX_TEXT_BYTES,
                "{name}: {key}"
            );
        }
    }
}

#[rustfmt::skip]
fn approval_events() -> Vec<(u32, &'static str, Event)> {
    let change_request = 7;
let expires_at = UnixMillis(0);
    vec![
        (420, "change-requested", Event::ChangeRequested { requester: requester(), change_request, reason: text(), objects: vec![text()], expires_at, tenant: None }),
        (421, "change-request-closed", Event::ChangeRequestClosed { requester: requester(), change_request, requested_by: text(), state: text(), reason: None, tenant: None }),
        (422, "approval-overridden", Event::ApprovalOverridden { requester: requester(), revision: 7, reason: text() }),
        (423, "approval-mailed", Event::ApprovalMailed { subject: text(), email: text(), outcome: EventOutcome::Success }),
    ]
}

#[rustfmt::skip]
fn alert_events() -> Vec<(u32, &'static str, Event)> {
    let kind = || "partner".to_owned();
    vec![
        (480, "alert-opened", Event::AlertOpened { alert: text(), cause: text(), kind: kind(), name: name(), partner: None, summary: text() }),
        (481, "alert-ended", Event::AlertEnded { alert: text(), cause: text(), kind: kind(), name: name(), partner: None, summary: text() }),
        (482, "alert-dismissed", Event::AlertDismissed { request: request(), alert: text(), cause: text(), kind: kind(), name: name() }),
    ]
}

#[rustfmt::skip]
fn admin_file_events() -> Vec<(u32, &'static str, Event)> {
    let file = || Box::new(HandledFile {
        target_storage: Some(name()),
        target: Some(VirtualPath::root()),
        size: Some(1),
        tracking: tracking::Tracking::for_administrator(UnixMillis(0), "anna"),
        arrived: true,
        ..HandledFile::new(argosy_model::catalog::StoragePath::new(&name(), &VirtualPath::root()))
    });
    vec![
        (490, "admin-file-renamed", Event::AdminFileRenamed { request: request(), file: file() }),
        (491, "admin-file-moved", Event::AdminFileMoved { request: request(), file: file() }),
        (492, "admin-file-deleted", Event::AdminFileDeleted { request: request(), file: file() }),
        (493, "admin-file-downloaded", Event::AdminFileDownloaded { request: request(), file: file() }),
        (494, "admin-file-uploaded", Event::AdminFileUploaded { request: request(), file: file() }),
        (497, "admin-file-restored", Event::AdminFileRestored { request: request(), file: file() }),
        (498, "admin-file-erased", Event::AdminFileErased { request: request(), file: file() }),
        (500, "archive-expired", Event::ArchiveExpired { storage: name(), path: VirtualPath::root(), files: 1 }),
        (501, "archive-evicted", Event::ArchiveEvicted { storage: name(), files: 2, only_copies: 1, bytes: 9 }),
    ]
}

fn gateway_events() -> Vec<(u32, &'static str, Event)> {
    let enrolled = Event::GatewayEnrolled {
        gateway: name(),
        public_key: "00".to_owned(),
    };
    let down = Event::GatewayDown {
        gateway: name(),
        reason: text(),
    };
    vec![
        (410, "gateway-enrolled", enrolled),
        (411, "gateway-down", down),
        (412, "gateway-up", Event::GatewayUp { gateway: name() }),
    ]
}

fn all_events() -> Vec<(u32, &'static str, Event)> {
    [
        alert_events(),
        approval_events(),
        gateway_events(),
        client_events(),
        admin_file_events(),
        change_events(),
        handler_events(),
        node_events(),
        transfer_events(),
        share_events(),
    ]
    .concat()
}

fn to_json(event: &Event) -> Value {
    serde_json::from_slice(&render("n1", "now", None, event).unwrap()).unwrap()
}

#[test]
fn every_event_is_read_as_it_was_written() {
    for (_, name, event) in all_events() {
        let written = to_json(&event);
        let mut extended = written.clone();
        extended["added_later"] = json!({"a": [1]});
        let read = RecordedEvent::decode(&extended.to_string()).expect(name);
        assert_eq!(to_json(&read.event), written);
    }
}

#[test]
fn event_of_a_partner_names_it_once() {
    let attribution = Attribution {
        partner: Some(name()),
        ..Attribution::default()
    };
    for (_, name, event) in all_events() {
        if event.subject().is_some() {
            let line = String::from_utf8(render("n1", "now", Some(&attribution), &event).unwrap()).unwrap();
            assert_eq!(line.matches("\"partner\":").count(), 1, "{name}");
        }
    }
}

#[test]
fn events_of_a_later_release_are_tolerated() {
    let mut line = to_json(&operation(FileVerb::Arrived));
    for field in ["reason_code", "via", "protocol"] {
        line[field] = json!("added-later");
    }
    line["path_hex"] = json!("2fff");
    let Event::FileOperation(read) = RecordedEvent::decode(&line.to_string()).unwrap().event else {
        panic!("another event");
    };
    assert_eq!(read.outcome.code().outcome(), Outcome::Denied);
    assert_eq!(read.details.via, None);
    assert_eq!(read.protocol, "added-later");
    assert_eq!(read.path.as_bytes(), b"/\xff");
    line["event"] = json!("added-later");
    assert!(RecordedEvent::decode(&line.to_string()).is_none());
}

#[test]
fn sentences_name_only_fields_of_their_event() {
    for (_, name, event) in all_events() {
        let Some(sentence) = EventType::parse(name).unwrap().sentence() else {
            continue;
        };
        // Unlike JSON, this form also has the optional fields that the sample lacks.
        let fields = format!("{event:?}");
        for text in sentence.account.into_iter().chain([sentence.administrator]) {
            for field in text.split(['{', '}']).skip(1).step_by(2) {
                let is_derived = ["file", "user", "node", "credential", "expires"].contains(&field);
                assert!(is_derived || fields.contains(&format!(" {field}: ")), "{name}: {field}");
            }
        }
    }
}

#[test]
fn file_of_a_deleted_account_is_not_attributed_to_its_successor() {
    let key = ObjectKey::new(Kind::Account, &name());
    let [earlier, current] = [1, 3].map(|revision| ObjectId::new(&key, revision, UnixMillis(0)));
    let account = Object {
        id: current,
        name: name(),
        spec: Account::default().into(),
        revision: 3,
        changed_by: String::new(),
        changed_at: UnixMillis(0),
    };
    let mut view = View::default();
    view.restore(&key, Some(&account)).unwrap();
    for (sender, expected) in [(earlier, None), (current, Some("x"))] {
        let tracking = tracking::Tracking::generate(UnixMillis(0), name().to_string(), Some(sender));
        let origin = FileOrigin::new(tracking.as_ref(), &view);
        assert_eq!(origin.account.as_deref(), expected);
        let event = Event::ResendRequested {
            request: request(),
            origin,
            destination: None,
        };
        assert_eq!(Attribution::new(&event, &view).account_id, Some(sender));
        let late = Attribution::for_object(&operation(FileVerb::UploadStored), &view, sender);
        assert_eq!(late.account_id, Some(sender));
    }
}

#[test]
fn event_numbers_and_names_are_stable() {
    let all = all_events();
    for (number, name, event) in &all {
        let line = render("n1", "now", None, event).unwrap();
        let line: Value = serde_json::from_slice(&line).unwrap();
        assert_eq!((&line["number"], &line["event"]), (&json!(number), &json!(name)));
    }
    let listed: BTreeSet<u32> = all.iter().map(|(number, ..)| *number).collect();
    assert_eq!(listed.len(), all.len(), "two events share a number");
    let names: BTreeSet<&str> = all.iter().map(|(_, name, _)| *name).collect();
    assert_eq!(
        names.len(),
        EVENT_NAMES.len(),
        "every event must have its own name and be listed in this file"
    );
}

#[test]
fn change_events_include_protocol_and_peer() {
    for (number, name, event) in change_events() {
        let line: Value = serde_json::from_slice(&render("n1", "now", None, &event).unwrap()).unwrap();
        let by_account = number == 46;
        assert_eq!(line["peer"], "192.0.2.7:50000", "{name}");
        assert_eq!(line["protocol"], if by_account { "https" } else { "admin" }, "{name}");
    }
}

#[test]
fn reason_code_determines_outcome_and_raises_severity() {
    let failed = |code| EventOutcome::Failed(code, "why".to_owned());
    for (outcome, expected) in [
        (EventOutcome::Success, json!(["info", "success", "ok", null])),
        (
            failed(ReasonCode::Permission),
            json!(["warning", "denied", "permission", "why"]),
        ),
        (
            failed(ReasonCode::Interrupted),
            json!(["warning", "aborted", "interrupted", "why"]),
        ),
        (
            failed(ReasonCode::Internal),
            json!(["error", "error", "internal", "why"]),
        ),
    ] {
        let request = AdminRequest { outcome, ..request() };
        let line = render("n1", "now", None, &Event::ClusterCaRetired { request }).unwrap();
        let line: Value = serde_json::from_slice(&line).unwrap();
        assert_eq!(
            json!(["severity", "outcome", "reason_code", "reason"].map(|key| &line[key])),
            expected
        );
    }
    assert_eq!(Event::QuorumLost.severity(), Severity::Critical);
}

#[test]
fn failures_are_summarized_and_successes_delay_only_their_cause() {
    let mut budgets = budget::Budgets::default();
    let now = std::time::Instant::now();
    budgets.daily_bytes = 1 << 20;
    let mut event = operation(FileVerb::Downloaded);
    let mut admitted = 0;
    for _ in 0..2000 {
        admitted += usize::from(budgets.admit(&event, None, 1024, now));
    }
    assert_eq!(admitted, 256);
    // Another account of the same name gets its own summary.
    assert!(!budgets.admit(&event, Some(ObjectId::default()), 1024, now));
    assert!(matches!(
        budgets.take_summaries(now)[..],
        [
            (None, Event::FailuresSummarized { count: 1744, .. }),
            (Some(_), Event::FailuresSummarized { count: 1, .. })
        ]
    ));

    let Event::FileOperation(download) = &mut event else {
        unreachable!()
    };
    download.outcome = EventOutcome::Success;
    download.details.share = Some(name());
    assert!((0..2048).all(|_| budgets.admit(&event, None, 1024, now)));
    let day = std::time::Duration::from_secs(86_400);
    for (is_visitor, at, delay) in [(false, now, None), (true, now, Some(day)), (true, now + day, None)] {
        let account = name().into();
        assert_eq!(budgets.delay(&budget::Payer { account, is_visitor }, at), delay);
    }
}

#[test]
fn tenants_and_parties_have_separate_pools() {
    use crate::budget::{Allowance, Budgets, Pool};
    let tenant = Some(ObjectId::default());
    let party = Some(crate::party::Party::Tenants([name()].into()));
    let download = operation(FileVerb::Downloaded);
    let recovered = Event::TransferRecovered { transfer: name() };
    let mut visit = operation(FileVerb::Downloaded);
    if let Event::FileOperation(operation) = &mut visit {
        operation.details.share = Some(name());
    }
    assert_eq!(Pool::of(&download, None, None), None);
    assert_eq!(Pool::of(&Event::QuorumLost, tenant, None), None);

    let mut budgets = Budgets::default();
    let now = std::time::Instant::now();
    budgets.daily_bytes = 4000;
    for (event, party, size) in [
        (&visit, None, 8_000),
        (&download, None, 12_000),
        (&recovered, None, 12_000),
        (&Event::HandlerRecovered { handler: name() }, None, 1000),
        (&recovered, party, 1000),
    ] {
        let pool = Pool::of(event, tenant, party).unwrap();
        for expected in [[false, false], [true, false], [true, true]] {
            budgets.charge(pool.clone(), size, now);
            let is_over = |allowance| budgets.pool_delay(&pool, allowance, now).is_some();
            assert_eq!(
                [Allowance::Ordinary, Allowance::Reserve].map(is_over),
                expected,
                "{pool:?}"
            );
        }
    }
}

#[test]
fn text_is_truncated_by_its_encoded_size() {
    for character in ["a", "é", "\"", "\u{1}"] {
        let text = character.repeat(2 * limits::MAX_TEXT_BYTES);
        let size = serde_json::to_string(crate::json::truncate(&text)).unwrap().len() - 2;
        assert!(
            (limits::MAX_TEXT_BYTES - 5..=limits::MAX_TEXT_BYTES).contains(&size),
            "{size}"
        );
    }
}

#[test]
fn late_event_of_a_deleted_transfer_is_not_attributed_to_its_successor() {
    let key = ObjectKey::new(Kind::Transfer, &name());
    let [earlier, current] = [1, 3].map(|revision| ObjectId::new(&key, revision, UnixMillis(0)));
    let folder = json!({"storage": "files", "path": "/a"});
    let spec = json!({"source": folder, "destinations": [folder], "after": "archive"});
    let transfer = Object {
        id: current,
        name: name(),
        spec: Kind::Transfer.deserialize_spec(&spec).unwrap(),
        revision: 3,
        changed_by: String::new(),
        changed_at: UnixMillis(0),
    };
    let mut view = View::default();
    view.restore(&key, Some(&transfer)).unwrap();
    let event = Event::TransferRecovered { transfer: name() };
    for id in [earlier, current] {
        let expected = Attribution {
            object_id: Some(id),
            ..Attribution::default()
        };
        assert_eq!(Attribution::for_object(&event, &view, id), expected);
    }
    let failure = Event::JobFailed {
        job: "transfer/x".to_owned(),
        reason: String::new(),
    };
    assert_eq!(Attribution::new(&failure, &view).object_id, Some(current));
}

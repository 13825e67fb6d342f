//! Breaks a healthy cluster in each way that a check must find.

use std::time::Duration;

use argosy_api::doctor::DoctorSeverity::{Error, Warning};
use argosy_api::status::StorageStatus;
use argosy_audit::forecast::Forecast;
use argosy_model::catalog::tables::storage_files::{FileBackup, StorageFiles};
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{
    AdminRole, Administrator, Certificate, CertificateKey, IdentityProvider, IssuedCertificate, LdapProvider,
    PasswordHash, ProviderSource, Secret, SmtpServer, Totp,
};
use argosy_model::health::NodeFailure;
use argosy_model::ids::Name;
use argosy_model::units::TimeSpan;
use argosy_model::x509::{self, testing};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::measurements::{Disk, Link, MailTest, StorageSample};
use super::*;

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const FAST: Duration = Duration::from_millis(5);
const SLOW: Duration = Duration::from_secs(2);

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn decode<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// Decodes `base` with the top-level fields of `changes`.
fn changed<T: DeserializeOwned>(mut base: Value, changes: Value) -> T {
    for (key, value) in changes.as_object().unwrap() {
        base[key] = value.clone();
    }
    decode(base)
}

fn forecast(daily_mib: u64, disk_gib: u64) -> Forecast {
    Forecast {
        daily_bytes: daily_mib << 20,
        disk_limit: disk_gib << 30,
    }
}

fn measurements(node: &str) -> Measurements {
    let link = Link {
        round_trip: FAST,
        clock_difference: FAST,
    };
    let mut links = BTreeMap::from(NODES.map(|peer| (peer.to_owned(), link)));
    links.remove(node);
    let sample = StorageSample {
        write_time: Some(FAST),
        free: Some(10 << 30),
    };
    Measurements {
        site: Some(node.to_owned()),
        is_root: false,
        is_portable: false,
        peer_listen: "10.0.0.1:7400".parse().unwrap(),
        admin_listen: "0.0.0.0:8443".parse().unwrap(),
        own_addresses: decode(json!(["10.0.0.1", "2001:db8::1"])),
        disk: Disk::Synced {
            time: FAST,
            is_local: true,
        },
        audit_log: Some(forecast(10, 50)),
        links,
        storages: BTreeMap::from([(name("files"), sample)]),
        resolved: decode(json!({ "ftp.example.org": "10.0.0.10" })),
        mail: Some(MailTest::Passed),
    }
}

fn healthy() -> Facts {
    let disk = json!({ "free": 50u64 << 30, "total": 1000u64 << 30 });
    let resources = json!({ "uptime_seconds": 1, "memory": 1, "total_memory": 4u64 << 30, "disk": disk });
    let nodes = NODES.map(|node| {
        json!({
            "id": 1, "name": node, "peer_address": "", "fingerprint": "", "voter": true, "permanent_learner": false,
            "leader": false, "state": "healthy", "role": "voter", "drained": false, "services": {},
            "storages": { "files": { "state": "healthy" } }, "version": "1.0.0", "sessions": 0, "enforced": 1, "lag": 0,
            "clock_offset_seconds": 0, "failures": [], "resources": resources,
        })
    });
    let health = json!({ "no_majority": false, "low_space": false, "leader_last_contact_seconds": 0 });
    let gateway = json!({
        "name": "dmz", "address": "", "state": "healthy", "nodes": [], "services": [], "version": "1.0.0", "problems": [],
    });
    let status = json!({
        "version": "1.0.0", "cluster": "c", "node": { "id": 1, "name": "n1" }, "role": "leader", "quorum": true,
        "state": "healthy", "problems": [], "warnings": [], "findings": [], "voters": 3, "failure_tolerance": 1,
        "term": 1, "committed": 1, "applied": 1, "last_log": 1, "feature_level": 1, "state_hash": "", "health": health,
        "sessions": 0, "workers": [], "nodes": nodes, "gateways": [gateway],
    });
    let mut facts = Facts {
        now: UnixMillis(1_800_000_000_000),
        view: View::default(),
        status: decode(status),
        measurements: BTreeMap::from(NODES.map(|node| (node.to_owned(), measurements(node)))),
    };
    facts.settings(json!({}));
    facts.service(json!({}));
    facts.schedule(json!({}));
    facts.storage(json!({ "root": "/files" }));
    facts.file_backup();
    facts.certificate("ca");
    facts.administrator("anna");
    let totp = object("administrator:anna", Totp::default());
    facts.view.totps.insert(totp.name.clone(), totp);
    facts
        .view
        .smtp_servers
        .insert(name("mail"), object("mail", SmtpServer::default()));
    facts
}

impl Facts {
    fn node(&mut self) -> &mut Measurements {
        self.measurements.get_mut("n3").unwrap()
    }

    fn report(&mut self) -> &mut NodeReport {
        self.status.nodes[2].report.as_mut().unwrap()
    }

    fn probe(&mut self) -> &mut StorageStatus {
        self.status.nodes[2].storages.get_mut("files").unwrap()
    }

    fn sample(&mut self) -> &mut StorageSample {
        self.node().storages.get_mut("files").unwrap()
    }

    fn stop_node(&mut self) {
        self.measurements.remove("n3");
        self.probe().state = "unknown".to_owned();
        self.status.nodes[2].report = None;
        self.status.nodes[2].unreachable = Some("connection refused".to_owned());
        self.finding("problem", "node/n3");
    }

    /// Sets the link between `peer` and `n3` in both directions.
    fn link(&mut self, peer: &str, round_trip: Duration, clock_difference: Duration) {
        let link = Link {
            round_trip,
            clock_difference,
        };
        self.node().links.insert(peer.to_owned(), link);
        self.measurements
            .get_mut(peer)
            .unwrap()
            .links
            .insert("n3".to_owned(), link);
    }

    fn finding(&mut self, severity: &str, subject: &str) {
        self.status.findings.push(decode(
            json!({ "severity": severity, "subject": subject, "message": "m" }),
        ));
    }

    fn failure(&mut self, subject: &str) {
        self.report().failures.push(NodeFailure {
            subject: Some(subject.to_owned()),
            reason: "r".to_owned(),
        });
        self.finding("problem", "node/n3");
    }

    fn settings(&mut self, changes: Value) {
        let base = json!({ "public_host": "files.example.org", "mail": { "operators": ["it@example.org"] } });
        self.view
            .settings
            .insert(name("cluster"), object("cluster", changed(base, changes)));
    }

    fn service(&mut self, changes: Value) {
        let base = json!({
            "type": "ftps", "port": 21, "tls": { "certificates": ["main"] }, "proxy_networks": ["10.0.0.11"],
            "nodes": { "n1": { "passive_ports": "40000-40099" }, "n2": { "passive_ports": "40100-40199" } },
        });
        self.view
            .services
            .insert(name("main"), object("main", changed(base, changes)));
    }

    /// Serves FTP to the Internet from `n3` alone.
    fn announce(&mut self, address: &str) {
        self.settings(json!({ "public_host": "203.0.113.1" }));
        let nodes = json!({ "n3": { "enabled": true, "passive_address": address } });
        self.service(json!({ "enabled": false, "proxy_networks": [], "nodes": nodes }));
    }

    fn schedule(&mut self, changes: Value) {
        let base = json!({ "storage": "files", "folder": "/backups", "passphrase": Secret::default() });
        self.view
            .backup_schedules
            .insert(name("daily"), object("daily", changed(base, changes)));
    }

    fn storage(&mut self, spec: Value) {
        self.view.storages.insert(name("files"), object("files", decode(spec)));
    }

    fn competing_transfers(&mut self) {
        for transfer in ["a", "b"] {
            let at = |path: &str| json!({ "storage": "files", "path": path });
            let spec = json!({ "source": at("/in"), "destinations": [at(&format!("/{transfer}"))], "after": "delete" });
            self.view
                .transfers
                .insert(name(transfer), object(transfer, decode(spec)));
        }
    }

    fn file_backup(&mut self) {
        let backup = FileBackup {
            since: self.now,
            interval: TimeSpan::days(1),
            has_failed: false,
        };
        let files = StorageFiles {
            missing_since: None,
            backup: Some(backup),
        };
        self.view.operational.storage_files.put(name("files"), files);
    }

    fn forget_file_backup(&mut self) {
        self.view.operational.storage_files = Default::default();
    }

    fn garage(&mut self) {
        self.storage(json!({ "type": "s3", "bucket": "b", "garage": { "admin_token": Secret::default() } }));
    }

    /// Has `issuer` sign the certificate of the service, whose subject is `leaf`.
    fn certificate(&mut self, issuer: &str) {
        let names = ["*.example.org", "203.0.113.1"].map(str::to_owned);
        let issued = testing::issue(&testing::issuer(issuer), "leaf", |params| {
            params.subject_alt_names = rcgen::CertificateParams::new(names).unwrap().subject_alt_names;
        });
        self.leaf(Some(issued.certificate));
    }

    fn leaf(&mut self, leaf: Option<x509::Certificate>) {
        let key = CertificateKey {
            public: Vec::new(),
            private: Secret::default(),
        };
        let issued = leaf.map(|leaf| IssuedCertificate { chain: vec![leaf], key });
        let spec = Certificate {
            issued,
            ..Certificate::default()
        };
        self.view.certificates.insert(name("main"), object("main", spec));
    }

    fn administrator(&mut self, user: &str) {
        let mut spec = Administrator::new(AdminRole::Owner);
        spec.password = Some(PasswordHash("hash".to_owned()));
        self.view.administrators.insert(name(user), object(user, spec));
    }

    fn directory(&mut self) {
        let mut spec = IdentityProvider::new(ProviderSource::Ldap(LdapProvider::default()));
        spec.allowed_groups = decode(json!(["staff"]));
        spec.group_mappings = decode(json!([{ "external": "it", "admin_role": "owner" }]));
        self.view.identity_providers.insert(name("corp"), object("corp", spec));
    }
}

type Change = fn(&mut Facts);

/// Each change causes exactly one finding.
#[rustfmt::skip]
const FAULTS: &[(&str, DoctorSeverity, Change)] = &[
    ("routes", Warning, Facts::competing_transfers),
    ("nodes", Error, Facts::stop_node),
    ("nodes", Error, |f| f.measurements.retain(|node, _| node != "n3")),
    ("nodes", Warning, |f| f.status.nodes[2].drained = Some(true)),
    ("nodes", Warning, |f| f.node().is_root = true),
    ("nodes", Warning, |f| f.node().is_portable = true),
    ("voters", Error, |f| f.status.quorum = false),
    ("voters", Warning, |f| f.status.voters = 1),
    ("voters", Warning, |f| f.status.failure_tolerance = 0),
    ("sites", Warning, |f| f.node().site = None),
    ("sites", Warning, |f| f.node().site = Some("n1".to_owned())),
    ("network", Error, |f| f.node().links.retain(|peer, _| peer != "n1")),
    ("network", Warning, |f| f.link("n1", SLOW, FAST)),
    ("clocks", Error, |f| { f.link("n1", FAST, SLOW); f.link("n2", FAST, SLOW); }),
    ("versions", Warning, |f| f.report().version = "1.1.0".to_owned()),
    ("versions", Warning, |f| f.status.gateways[0].version = Some("1.1.0".to_owned())),
    ("disk-space", Error, |f| f.report().resources.disk.free = 100 << 20),
    ("disk-space", Warning, |f| f.report().resources.disk.free = 4 << 30),
    ("disk-sync", Error, |f| f.node().disk = Disk::Failed("timed out".to_owned())),
    ("disk-sync", Warning, |f| f.node().disk = Disk::Synced { time: SLOW, is_local: true }),
    ("disk-sync", Warning, |f| f.node().disk = Disk::Synced { time: FAST, is_local: false }),
    ("audit-log", Warning, |f| f.node().audit_log = Some(forecast(150, 500))),
    ("audit-log", Warning, |f| f.node().audit_log = Some(forecast(10, 2))),
    ("storages", Error, |f| f.probe().state = "full".to_owned()),
    ("storages", Error, |f| f.failure("storage/files")),
    ("storages", Error, |f| { f.probe().state = "not-shared".to_owned(); f.failure("storage/files"); }),
    ("storages", Warning, |f| {
        f.storage(json!({ "type": "sftp", "host": "partner", "required": false }));
        *f.probe() = decode(json!({ "state": "unreachable", "remote": true }));
    }),
    ("storages", Warning, |f| f.storage(json!({ "root": "/files", "durability": "relaxed" }))),
    ("storages", Warning, |f| {
        let spec = json!({ "type": "sftp", "host": "example.org", "username": "us", "legacy_algorithms": true });
        f.view.storages.insert(name("old"), object("old", decode(spec)));
    }),
    ("storages", Warning, |f| { f.garage(); f.report().resources.total_memory = 512 << 20; }),
    ("storages", Warning, |f| f.finding("warning", "storage/files")),
    ("storage-space", Warning, |f| f.storage(json!({ "root": "/files", "reserve": "0" }))),
    ("storage-space", Warning, |f| f.sample().free = Some(1200 << 20)),
    ("storage-space", Warning, |f| { f.garage(); f.sample().free = Some(1200 << 20); }),
    ("storage-latency", Warning, |f| f.sample().write_time = Some(SLOW)),
    ("backups", Error, |f| f.schedule(json!({ "enabled": false }))),
    ("backups", Error, |f| f.finding("warning", "backup-schedule/daily")),
    ("backups", Error, |f| f.finding("warning", "job/backup/daily")),
    ("backups", Error, |f| f.finding("warning", "storage-key/k")),
    ("backups", Warning, |f| f.schedule(json!({ "interval": "8d" }))),
    ("file-backups", Warning, Facts::forget_file_backup),
    ("file-backups", Warning, |f| { f.garage(); f.forget_file_backup(); }),
    ("file-backups", Error, |f| { f.finding("warning", "storage/files"); f.status.findings[0].since = Some(f.now); }),
    ("file-backups", Warning, |f| { f.storage(json!({ "type": "s3", "bucket": "files", "region": "eu-west-1" })); f.forget_file_backup(); }),
    ("certificates", Error, |f| f.leaf(None)),
    ("certificates", Error, |f| f.now = UnixMillis(4_000_000_000_000)),
    ("certificates", Warning, |f| f.certificate("leaf")),
    ("certificates", Warning, |f| f.settings(json!({ "public_host": "a.files.example.org" }))),
    ("certificates", Warning, |f| f.finding("warning", "certificate/main")),
    ("certificates", Warning, |f| f.finding("warning", "authority/ca")),
    ("ports", Warning, |f| f.node().peer_listen = "203.0.113.1:7400".parse().unwrap()),
    ("ports", Warning, |f| f.node().admin_listen = "[::]:8443".parse().unwrap()),
    ("passive-addresses", Error, |f| f.announce("missing.example.org")),
    ("passive-addresses", Error, |f| f.service(json!({ "ftp": { "passive_ports": "40199-40299" } }))),
    ("passive-addresses", Warning, |f| f.announce("10.0.0.3")),
    ("passive-addresses", Warning, |f| f.announce("ftp.example.org")),
    ("passive-addresses", Warning, |f| f.announce("connection")),
    ("services", Warning, |f| f.service(json!({ "type": "http" }))),
    ("services", Warning, |f| f.service(json!({ "ftp": { "require_tls_data": false } }))),
    ("services", Warning, |f| f.service(json!({ "ftp": { "allow_missing_close_notify": true } }))),
    ("services", Warning, |f| f.service(json!({ "type": "sftp", "ssh": { "policy": "legacy" } }))),
    ("services", Warning, |f| f.service(json!({ "type": "sftp", "ssh": { "legacy_dsa": true } }))),
    ("services", Warning, |f| f.service(json!({ "type": "sftp", "ssh": { "signature_algorithms": ["ssh-rsa"] } }))),
    ("services", Warning, |f| f.service(json!({ "type": "sftp", "ssh": { "publish_unclosed_uploads": true } }))),
    ("settings", Warning, |f| f.settings(json!({ "public_host": null }))),
    ("settings", Warning, |f| f.settings(json!({ "passwords": { "min_length": 11 } }))),
    ("settings", Warning, |f| f.settings(json!({ "throttle": { "max_failures_per_address": 0 } }))),
    ("settings", Warning, |f| f.settings(json!({ "throttle": { "exempt_networks": ["0.0.0.0/0"] } }))),
    ("settings", Warning, |f| f.settings(json!({ "audit": { "min_age": "0s" } }))),
    ("second-factors", Warning, |f| f.administrator("bob")),
    ("second-factors", Warning, Facts::directory),
    ("open-lists", Warning, |f| { f.view.identity_providers.insert(name("corp"), object("corp", IdentityProvider::new(ProviderSource::Ldap(LdapProvider::default())))); }),
    ("mail", Error, |f| f.node().mail = Some(MailTest::Failed("connection refused".to_owned()))),
    ("mail", Warning, |f| f.view.smtp_servers = Default::default()),
    ("mail", Warning, |f| f.settings(json!({ "mail": {} }))),
    ("status", Error, |f| f.failure("service/main")),
    ("status", Error, |f| f.finding("problem", "gateway/dmz")),
    ("status", Warning, |f| f.finding("warning", "job/transfer/erp")),
];

fn examine_after(change: Change) -> DoctorReport {
    let mut facts = healthy();
    change(&mut facts);
    examine(&facts)
}

#[test]
fn each_fault_has_one_finding() {
    for (row, (check, severity, change)) in FAULTS.iter().enumerate() {
        let report = examine_after(*change);
        let found = Vec::from_iter(
            report
                .findings
                .iter()
                .map(|finding| (finding.check.as_str(), finding.severity)),
        );
        assert_eq!(found, [(*check, *severity)], "row {row}: {:?}", report.findings);
        for result in &report.checks {
            assert_eq!(result.state == CheckState::Failed, result.name == *check, "row {row}");
        }
    }
}

#[test]
fn findings_about_the_configuration_name_where_they_are_fixed() {
    let of_configuration = "storage-space storage-latency passive-addresses services settings second-factors mail";
    for (row, (check, _, change)) in FAULTS.iter().enumerate() {
        let Some(subject) = examine_after(*change).findings.remove(0).subject else {
            assert!(of_configuration.split(' ').all(|name| name != *check), "row {row}");
            continue;
        };

        let schema = argosy_api::kinds::input_schema(*subject.kind.known().unwrap());
        let fields = argosy_model::schema::nested_fields(schema);
        if let Some(field) = &subject.field {
            assert!(fields.iter().any(|(path, _)| path == field), "row {row}: {field}");
        }
    }
}

#[test]
fn each_check_has_a_fault_and_is_documented() {
    let page = include_str!("../../../../docs/operations/doctor.md");
    for Check { name, .. } in CHECKS {
        assert!(FAULTS.iter().any(|(check, ..)| check == name), "{name}");
        assert!(page.contains(&format!("\n| `{name}` |")), "{name}");
    }
}

#[test]
fn healthy_clusters_pass_every_check() {
    let variants: &[Change] = &[
        |_| {},
        Facts::garage,
        |f| f.measurements.values_mut().for_each(|node| node.audit_log = None),
        |f| f.announce("203.0.113.1"),
        |f| f.finding("urgent", "transfer/erp"),
        |f| f.service(json!({ "type": "http", "enabled": false })),
        |f| f.service(json!({ "type": "http", "http": { "redirect_port": 443 } })),
        |f| f.service(json!({ "type": "http", "allowed_networks": ["10.0.0.0/8"] })),
        |f| f.storage(json!({ "root": "/files", "read_only": true, "durability": "relaxed" })),
        |f| {
            f.storage(json!({ "root": "/backups", "restricted": true }));
            f.forget_file_backup();
        },
        |f| {
            f.directory();
            f.settings(json!({ "mfa": { "required_for_administrators": true } }));
        },
    ];
    for (row, change) in variants.iter().enumerate() {
        let report = examine_after(*change);
        assert!(
            report.checks.iter().all(|check| check.state == CheckState::Passed),
            "row {row}: {report:?}"
        );
    }
}

#[test]
fn check_that_could_not_run_has_not_passed() {
    let of_nodes = "sites network clocks versions disk-space disk-sync audit-log storages storage-latency ports \
                    passive-addresses mail status";
    let cases: &[(&str, Change)] = &[
        (of_nodes, Facts::stop_node),
        ("disk-space", |f| f.report().resources.disk.total = 0),
        ("storages", |f| f.probe().state = "pending".to_owned()),
        ("storage-space storage-latency", |f| {
            f.measurements.values_mut().for_each(|node| node.storages.clear())
        }),
        ("mail", |f| f.node().mail = None),
    ];
    for (expected, change) in cases {
        let mut checks = examine_after(*change).checks;
        checks.retain(|check| check.state == CheckState::Incomplete);
        assert_eq!(
            Vec::from_iter(checks.into_iter().map(|check| check.name)).join(" "),
            *expected
        );
    }
}

#[test]
fn many_warnings_do_not_displace_an_error() {
    let report = examine_after(|f| {
        for _ in 0..100 {
            f.finding("warning", "account/alice");
        }
        f.finding("problem", "gateway/dmz");
    });
    assert_eq!(report.findings.len(), MAX_WARNINGS + 1);
    assert_eq!(report.findings[0].severity, Error);
}

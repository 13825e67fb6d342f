use super::*;
use crate::catalog::fields::pattern::{Scope, Syntax};
use crate::catalog::tables::{LastUse, Row};
use crate::catalog::*;
use crate::clock::UnixMillis;
use crate::path::VirtualPath;
use crate::units::ByteSize;
use crate::x509;

/// Returns at least one object of each kind, with every field set.
pub fn one_of_each() -> Vec<Object<Spec>> {
    let name = |text: &str| Name::parse(text).unwrap();
    let path = |text: &str| VirtualPath::parse(text.as_bytes()).unwrap();
    let account = Account {
        tenant: None,
        partner: None,
        description: String::new(),
        email: None,
        enabled: true,
        expires_at: Some(UnixMillis(1_900_000_000_000)),
        password: Some(PasswordHash("$argon2id$v=19$m=19456,t=2,p=1$c2FsdA$aGFzaA".to_owned())),
        keys: vec![AuthorizedKey {
            key: "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA".to_owned(),
            comment: "alice@laptop".to_owned(),
            expires_at: Some(UnixMillis(-5)),
        }],
        certificates: vec![
            CertificateRule::Subject("CN=alice".to_owned()),
            CertificateRule::AlternativeName("email:alice@example.org".to_owned()),
            CertificateRule::Fingerprint([9; 32]),
        ],
        home: Some(Mount {
            path: VirtualPath::root(),
            storage: name("files").into(),
            folder: path("/alice"),
            scanner: None,
            after_download: Default::default(),
            grants: Vec::new(),
            quota: Default::default(),
        }),
        mounts: vec![Mount {
            path: path("/shared"),
            storage: name("files").into(),
            folder: path("/shared"),
            scanner: None,
            after_download: Default::default(),
            grants: vec![Grant {
                scope: GrantScope::Below(path("/shared/in")),
                allow: Operations::ALL,
                deny: Operations::NONE.with(Operation::Delete),
            }],
            quota: Default::default(),
        }],
        allowed_networks: AllowList::Only(vec!["10.0.0.0/8".parse().unwrap(), "2001:db8::/32".parse().unwrap()]),
        max_sessions: Some(7),
        required_auth: RequiredAuth::PasswordAndKey,
        allow_nested_homes: false,
        start_folder: path("/"),
        password_state: PasswordState {
            restored_at: None,
            must_change: true,
            changed_at: Some(UnixMillis(9)),
            previous_hashes: vec![PasswordHash("$argon2id$previous".to_owned())],
        },
        principals: vec!["alice@example.org".to_owned()],
        groups: vec![name("partners").into()],
        grants: vec![Grant {
            scope: GrantScope::Matching(Pattern::parse(Syntax::Regex, Scope::Path, "/in/[0-9]+").unwrap()),
            allow: Operations::NONE.with(Operation::Write),
            deny: Operations::NONE,
        }],
        restrictions: restrictions().into(),
        tokens: vec![AccountToken {
            name: name("laptop"),
            secret_hash: [8; 32],
            scope: TokenScope {
                access: TokenAccess::Upload,
                folder: path("/in"),
            },
            created_at: UnixMillis(2),
            expires_at: Some(UnixMillis(3)),
            totp: None,
        }],
        temporary_credentials: Vec::new(),
        self_added_keys: Vec::new(),
        invitation: None,
        locked_credentials: vec![CredentialKind::Password, CredentialKind::Tokens],
        sharing: Default::default(),
    };
    let mut service = Service::sftp(2022, vec![name("main")]);
    service.banner = "Welcome".to_owned();
    service.allowed_networks = AllowList::Only(vec!["10.0.0.0/8".parse().unwrap()]);
    service.proxy_networks = vec!["10.9.0.0/16".parse().unwrap()];
    service.accounts = AllowList::Only(vec![name("alice")]);
    service.groups = vec![name("partners").into()];
    service.restrictions = restrictions();
    service.user_authorities = vec![name("ca").into()];
    service.ssh = SshSettings {
        policy: SshPolicy::FipsNames,
        key_exchanges: vec!["ecdh-sha2-nistp256".to_owned()],
        legacy_dsa: true,
        ..SshSettings::default()
    };
    service.ftp = FtpSettings {
        passive_ports: (40_000, 40_009),
        passive_address: PassiveAddress::Address("192.0.2.1".parse().unwrap()),
        passive_networks: vec![PassiveNetwork {
            clients: "10.0.0.0/8".parse().unwrap(),
            address: PassiveAddress::Connection,
        }],
        active: false,
        data_peer: DataPeer::Resumed,
        ..FtpSettings::default()
    };
    service.http = HttpSettings {
        webdav: false,
        redirect_port: Some(443),
        ..HttpSettings::default()
    };
    service.tls = TlsSettings {
        certificates: vec![name("web").into()],
        min_version: TlsVersion::V13,
        cipher_suites: vec!["TLS_AES_256_GCM_SHA384".to_owned()],
        key_exchanges: vec!["X25519MLKEM768".to_owned()],
        client_certificates: ClientCertificates::Required,
        authorities: vec![name("clients").into()],
        ..TlsSettings::default()
    };
    service.nodes.insert(
        "node-2".to_owned(),
        ServiceOverride {
            address: Some("127.0.0.2".parse().unwrap()),
            port: Some(22),
            enabled: Some(false),
            passive_address: Some(PassiveAddress::Name("ftp.example.org".to_owned())),
            passive_ports: None,
        },
    );
    let specs = vec![
        ("alice", Spec::Account(account)),
        (
            "root",
            Spec::Administrator(Administrator {
                file_content: false,
                email: None,
                tenants: AllowList::Any,
                enabled: true,
                role: AdminRole::Owner,
                password: None,
            }),
        ),
        (
            "first",
            Spec::ApiToken(ApiToken {
                tenants: AllowList::Any,
                administrator: name("root").into(),
                secret_hash: [7; 32],
                expires_at: None,
            }),
        ),
        ("sftp", Spec::Service(service)),
        (
            "main",
            Spec::HostKey(HostKey {
                algorithm: "ssh-ed25519".to_owned(),
                public_key: "ssh-ed25519 AAAA".to_owned(),
                private_key: Secret::new(vec![1, 2, 3]),
                certificate: Some("ssh-ed25519-cert-v01@openssh.com AAAA".to_owned()),
                created_at: UnixMillis(3),
                rotation: Default::default(),
            }),
        ),
        (
            "files",
            Spec::Storage(Storage {
                backend: StorageBackend::Posix(PosixStorage {
                    root: "/srv/files".to_owned(),
                    durability: Durability::Relaxed,
                    reserve: ByteSize(1 << 40),
                    case_insensitive: false,
                }),
                ..Storage::default()
            }),
        ),
        ("cluster", Spec::Settings(Settings::default())),
        (
            "partners",
            Spec::Group(Group {
                description: "who comes".to_owned(),
                groups: vec![name("all").into()],
                ..Group::default()
            }),
        ),
        (
            "ca",
            Spec::Authority(Authority {
                revoked_serials: vec![u64::MAX],
                revoked_ids: vec!["laptop".to_owned()],
                revoked_keys: vec!["SHA256:x".to_owned()],
                ..Authority::ssh_user(vec!["ssh-ed25519 AAAA".to_owned()])
            }),
        ),
        (
            "clients",
            Spec::Authority(Authority {
                allow_stale_crl: true,
                crl_url: Some("http://crl.example.org/ca.crl".parse().unwrap()),
                ..Authority::tls_client(
                    vec![x509::Certificate::from_stored(b"ca")],
                    vec![x509::RevocationList::from_stored(b"crl")],
                )
            }),
        ),
        (
            "web",
            Spec::Certificate(Certificate {
                issued: Some(IssuedCertificate {
                    chain: vec![
                        x509::Certificate::from_stored(b"own"),
                        x509::Certificate::from_stored(b"above"),
                    ],
                    key: CertificateKey {
                        public: b"spki".to_vec(),
                        private: Secret::new(vec![4, 5]),
                    },
                }),
                requested: Some(SigningRequest {
                    request: b"csr".to_vec(),
                    key: CertificateKey {
                        public: b"other".to_vec(),
                        private: Secret::new(vec![6]),
                    },
                }),
                created_at: UnixMillis(4),
                ..Certificate::default()
            }),
        ),
        (
            "b1",
            Spec::Ban(Ban {
                target: BanTarget::Network("192.0.2.0/24".parse().unwrap()),
                reason: "abuse".to_owned(),
                until: Some(UnixMillis(7)),
                automatic: true,
                services_only: false,
                gateways_only: false,
            }),
        ),
        (
            "b2",
            Spec::Ban(Ban {
                target: BanTarget::Account(name("alice")),
                reason: String::new(),
                until: None,
                automatic: false,
                services_only: false,
                gateways_only: false,
            }),
        ),
        (
            "0101010101010101",
            Spec::JoinToken(JoinToken {
                issuer: Actor::Root {
                    node: "node-1".to_owned(),
                    user: None,
                },
                expires_at: UnixMillis(8),
            }),
        ),
    ];
    let object = |(text, spec): (&str, Spec)| Object {
        name: name(text),
        spec,
        revision: 42,
        id: ObjectId::new(&ObjectKey::new(Kind::Account, &name(text)), 41, UnixMillis(1)),
        changed_by: "root@node-1".to_owned(),
        changed_at: UnixMillis(1_800_000_000_000),
    };
    specs.into_iter().map(object).collect()
}

fn restrictions() -> Restrictions {
    Restrictions {
        max_upload_size: Some(ByteSize(5)),
        files_allowed: AllowList::Only(vec![Pattern::parse(Syntax::Glob, Scope::FileName, "*.csv").unwrap()]),
        files_denied: Vec::new(),
        hours: AllowList::Only(vec![Hours {
            days: 0x1f,
            from_minute: 480,
            to_minute: 1080,
            time_zone: "Europe/Berlin".to_owned(),
        }]),
        upload_rate: Some(ByteSize(3)),
        download_rate: Some(ByteSize(4)),
    }
}

/// Returns one operation of each variant.
fn ephemeral_ops() -> Vec<EphemeralOp> {
    let account: crate::identity::AccountId = "alice".parse().unwrap();
    let until = UnixMillis(9);
    let lock = Lock {
        token: u64::MAX.into(),
        location: StoragePath {
            storage: Name::parse("files").unwrap(),
            path: VirtualPath::parse(b"/a/\xff").unwrap(),
        },
        infinite: true,
        exclusive: true,
        account: account.clone(),
        owner: "<D:href>alice</D:href>".to_owned(),
        until,
    };
    vec![
        EphemeralOp::Acquire(lock),
        EphemeralOp::Renew {
            token: 2,
            account: account.clone(),
            until,
        },
        EphemeralOp::Release {
            token: 3,
            account: account.clone(),
        },
        EphemeralOp::SignOut {
            session: 4,
            revoked: RevokedSession { account, until },
        },
    ]
}

fn command() -> Command {
    let objects = one_of_each();
    let key = |object: &Object<Spec>| ObjectKey {
        kind: object.spec.kind(),
        name: object.name.clone(),
    };
    let expected = vec![
        (key(&objects[0]), Precondition::Absent),
        (key(&objects[1]), Precondition::Present),
        (key(&objects[2]), Precondition::Revision(9)),
    ];
    Command {
        actor: Actor::Administrator {
            name: Name::parse("root").unwrap(),
            token: Name::parse("first").unwrap(),
            secret_hash: [7; 32],
        },
        from: Some("192.0.2.7".parse().unwrap()),
        at: UnixMillis(5),
        transaction: Transaction {
            approval: Default::default(),
            decision: None,
            replay: None,
            file_requests: Vec::new(),
            keeps_identities: false,
            keep_credentials: Default::default(),
            basis: None,
            applied: Vec::new(),
            expected,
            deletes: vec![key(&objects[3])],
            last_used: vec![(Name::parse("alice").unwrap(), 20_000)],
            ephemeral_ops: ephemeral_ops(),
            operational: Vec::new(),
            puts: objects.into_iter().map(|object| (object.name, object.spec)).collect(),
        },
    }
}

fn row_of(object: &Object<Spec>) -> Arc<[u8]> {
    encode_row(object, &encode_spec(&object.spec))
}

fn encode_command(command: &Command) -> Vec<u8> {
    command.clone().encode().to_bytes()
}

fn decode_command(bytes: &[u8]) -> Result<Command, CodecError> {
    EncodedCommand::from_bytes(bytes).map(|encoded| encoded.command)
}

#[test]
fn rows_round_trip() {
    for object in one_of_each() {
        assert_eq!(decode_row(object.spec.kind(), &row_of(&object)).unwrap(), object);
        let key = ObjectKey {
            kind: object.spec.kind(),
            name: object.name,
        };
        assert_eq!(parse_row_key(&row_key(&key)).unwrap(), key);
    }
}

#[test]
fn default_values_are_not_stored() {
    let mut service = Service::http(ServiceKind::Https, 443);
    assert_eq!(
        encode_spec(&service.clone().into()).get(),
        r#"{"port":443,"type":"https"}"#
    );
    service.http.brand_name = "Smith".to_owned();
    let expected = r#"{"http":{"brand_name":"Smith"},"port":443,"type":"https"}"#;
    assert_eq!(encode_spec(&service.into()).get(), expected);
}

#[test]
fn finds_and_replaces_all_secrets() {
    let mut found = Vec::new();
    for object in one_of_each() {
        let mut secrets = object.spec.secrets();
        found.extend(secrets.iter().map(|(pointer, _)| format!("{}{pointer}", object.name)));
        secrets
            .iter_mut()
            .for_each(|(_, secret)| secret.sealed = b"resealed".to_vec());
        assert_eq!(object.spec.with_secrets(&secrets).unwrap().secrets(), secrets);
    }
    assert_eq!(
        found,
        [
            "main/private_key",
            "web/issued/key/private",
            "web/requested/key/private"
        ]
    );
}

#[test]
fn account_lists_every_reference_of_its_schema() {
    let fields = serde_json::json!({
        "groups": ["a"],
        "home": { "scanner": "b", "storage": "c", "folder": "/" },
        "mounts": [{ "scanner": "d", "storage": "e", "folder": "/", "path": "/shared" }],
        "partner": "f",
        "tenant": "g",
    });
    let spec = Kind::Account.deserialize_spec(&fields).unwrap();
    assert_eq!(spec.references(), spec.references_by_schema());
    let declared = Kind::Account.schema().to_string().matches("\"x-ref\"").count();
    assert_eq!(
        spec.references().len(),
        declared,
        "add the field above and to `Account::references`"
    );
}

#[test]
fn export_order_puts_referenced_kinds_first() {
    let order = Kind::export_order();
    let position = |kind: &Kind| order.iter().position(|other| other == kind).unwrap();
    assert_eq!(order.len(), Kind::ALL.len());
    let cycle = [Kind::Script, Kind::Scanner, Kind::Storage];
    assert!(order.windows(cycle.len()).any(|kinds| kinds == cycle), "{order:?}");
    for kind in Kind::ALL {
        for referenced in kind.referenced_kinds() {
            let is_in_cycle = cycle.contains(&kind) && cycle.contains(referenced)
                || [kind, *referenced].contains(&Kind::Tenant)
                || *referenced == Kind::Partner && kind.metadata().allows_partner;
            assert!(
                is_in_cycle || position(referenced) <= position(&kind),
                "{kind} refers to {referenced}"
            );
        }
    }
}

#[test]
fn history_and_usage_rows_round_trip_and_sort() {
    let objects = one_of_each();
    let record = Record {
        justification: Default::default(),
        revision: 42,
        actor: "root@node-1".to_owned(),
        from: Some("2001:db8::1".parse().unwrap()),
        at: UnixMillis(7),
        key: ObjectKey {
            kind: Kind::Account,
            name: Name::parse("alice").unwrap(),
        },
        before: None,
        after: Some(objects[0].clone()),
    };
    let encoded = encode_record(&record, None, Some(&row_of(&objects[0])));
    assert_eq!(decode_record(&encoded).unwrap(), record);
    assert_eq!(history::parse_row_key(&history::row_key(42, 7)), Some((42, 7)));
    assert!(history::row_key(255, 9) < history::row_key(256, 0));
    let alice = Name::parse("alice").unwrap();
    let row = LastUse::change(&alice, Some(&LastUse(20_000)));
    assert_eq!(row.value.as_deref(), Some(&b"\x0120000"[..]));
    assert_eq!(
        LastUse::decode(&row.key, &row.value.unwrap()),
        Ok(Some((alice, LastUse(20_000))))
    );
    for other in [&b"account/alice"[..], b"history/short", b"last-used/"] {
        assert_eq!(
            (history::parse_row_key(other), LastUse::decode(other, b"").unwrap()),
            (None, None)
        );
    }
}

#[test]
fn commands_and_outcomes_round_trip() {
    assert_eq!(decode_command(&encode_command(&command())).unwrap(), command());
    let key = ObjectKey {
        kind: Kind::Service,
        name: Name::parse("sftp").unwrap(),
    };
    for outcome in [
        Outcome::Applied,
        Outcome::Rejected(Rejection::PreconditionFailed {
            key: key.clone(),
            current: Some(3),
        }),
        Outcome::Rejected(Rejection::MissingReference {
            from: key.clone(),
            to: key.clone(),
        }),
        Outcome::Rejected(Rejection::InUse {
            key: key.clone(),
            by: vec![key],
            has_more: false,
        }),
        Outcome::Rejected(Rejection::Locked { token: u128::MAX }),
        Outcome::Rejected(Denial::NotAdministrator.into()),
        Outcome::Rejected(Violation::TooManySteps { steps: 7 }.into()),
    ] {
        assert_eq!(decode::<Outcome>("outcome", &encode(&outcome)).unwrap(), outcome);
    }
}

#[test]
fn stored_pattern_over_compile_limit_stays_readable() {
    let is_too_big = |source: &String| Pattern::parse(Syntax::Regex, Scope::FileName, source).is_err();
    let mut longer = (1..).map(|thousands| format!("a{{{thousands}000}}"));
    let source = longer.find(is_too_big).unwrap();
    let stored = Pattern::from_stored(Syntax::Regex, Scope::FileName, &source).unwrap();
    let mut objects = one_of_each().into_iter();
    let mut object = objects.find(|object| object.spec.kind() == Kind::Account).unwrap();
    if let Spec::Account(account) = &mut object.spec {
        account.restrictions.files_denied.push(stored);
    }
    assert_eq!(decode_row(Kind::Account, &row_of(&object)).unwrap(), object);
}

/// Defaults are not stored, so changing one would change existing objects.
#[test]
fn pinned_default_values_are_unchanged() {
    fn collect(node: &serde_json::Value, path: &str, found: &mut serde_json::Map<String, serde_json::Value>) {
        for variant in node["anyOf"].as_array().into_iter().flatten() {
            if let Some((_, tag)) = schema::tag(variant) {
                collect(variant, &format!("{path}.{tag}"), found);
            }
        }
        for (name, field) in schema::properties(node) {
            let path = format!("{path}.{name}");
            if let Some(default) = field.get("default").filter(|default| !default.is_object()) {
                found.insert(path.clone(), default.clone());
            }
            for inner in [field, &field["items"], &field["additionalProperties"]] {
                collect(inner, &path, found);
            }
        }
    }
    let mut current = serde_json::Map::new();
    for kind in Kind::ALL {
        collect(kind.schema(), kind.as_str(), &mut current);
    }
    let pinned: serde_json::Map<_, _> = serde_json::from_str(include_str!("defaults.json")).unwrap();
    for (path, default) in &pinned {
        assert_eq!(current.remove(path).as_ref(), Some(default), "{path}");
    }
    assert!(
        current.is_empty(),
        "add to defaults.json: {}",
        serde_json::Value::Object(current)
    );
}

/// Pins the stored names. Adding a field with a default keeps this test passing; renaming one does not.
#[test]
fn pinned_encoding_is_unchanged() {
    let pinned: serde_json::Value = serde_json::from_str(include_str!("command.json")).unwrap();
    assert_eq!(
        decode::<serde_json::Value>("command", &encode_command(&command())).unwrap(),
        pinned,
        "{}",
        String::from_utf8_lossy(&encode_command(&command()))
    );
    assert_eq!(decode_command(&encode(&pinned)).unwrap(), command());
}

#[test]
fn rejects_newer_format_with_upgrade_hint() {
    let mut bytes = encode_command(&command());
    bytes[0] = 2;
    assert!(decode_command(&bytes).unwrap_err().reason.contains("upgrade this node"));
}

#[test]
fn rejects_truncated_or_trailing_bytes() {
    let bytes = encode_command(&command());
    for length in 0..bytes.len() {
        assert!(
            decode_command(&bytes[..length]).is_err(),
            "{length} of {} bytes",
            bytes.len()
        );
    }
    assert!(decode_command(&[&bytes[..], b"x"].concat()).is_err());
}

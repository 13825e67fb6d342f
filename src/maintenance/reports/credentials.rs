//! Lists the keys, certificates, passwords and tokens of the cluster.

use std::sync::Arc;

use argosy_audit::tracking::Topic;
use argosy_audit::{AuditIndex, SearchError};
use argosy_crypto::keys::{line_algorithm, line_fingerprint};
use argosy_events::{Event, RecordedEvent};
use argosy_model::catalog::{Account, CertificateRule, Kind, Object, ObjectKey, View, inherit};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::x509::{CertificateMetadata, KeyKind};
use serde_json::Value;

const TOKEN_ALGORITHM: &str = "random, stored as SHA-256";
const TEMPORARY: &str = "temporary-credential";

/// A credential, or an account that expires.
#[derive(Debug, Clone)]
pub struct Credential {
    /// The object that has it.
    pub owner: ObjectKey,
    /// What it is, such as `ssh-key`.
    pub kind: &'static str,
    /// What identifies it within its owner and kind.
    pub name: String,
    /// Its algorithm, or an empty string.
    pub algorithm: String,
    /// The start of its validity, if that is known.
    pub created_at: Option<UnixMillis>,
    /// The end of its validity, if it has one.
    pub expires_at: Option<UnixMillis>,
}

/// Creates the credentials of one object.
struct Owner<'a>(Kind, &'a Name);

impl Owner<'_> {
    fn has(&self, kind: &'static str, name: impl ToString, algorithm: &str) -> Credential {
        Credential {
            owner: ObjectKey {
                kind: self.0,
                name: self.1.clone(),
            },
            kind,
            name: name.to_string(),
            algorithm: algorithm.to_owned(),
            created_at: None,
            expires_at: None,
        }
    }

    fn ssh_key(&self, kind: &'static str, line: &str) -> Credential {
        self.has(kind, line_fingerprint(line), &line_algorithm(line))
    }

    fn certificate(&self, kind: &'static str, certificate: &CertificateMetadata) -> Credential {
        self.has(
            kind,
            &certificate.subject,
            &KeyKind::from_spki(&certificate.spki).name(),
        )
        .valid(Some(certificate.not_before), Some(certificate.not_after))
    }
}

impl Credential {
    /// Returns whether it is meant to expire without a successor.
    pub fn is_temporary(&self) -> bool {
        self.kind == TEMPORARY
    }

    fn valid(self, created_at: Option<UnixMillis>, expires_at: Option<UnixMillis>) -> Self {
        Self {
            created_at,
            expires_at,
            ..self
        }
    }
}

/// Returns what the configuration says about an account's credentials.
pub fn of_account(view: &View, account: &Object<Account>) -> Vec<Credential> {
    let max_password_age = inherit::password_rules(view, &account.spec).max_age;
    let owner = Owner(Kind::Account, &account.name);
    let spec = &account.spec;
    let changed_at = spec.password_state.changed_at;

    let mut all = Vec::from_iter(
        spec.expires_at
            .map(|time| owner.has("account", &account.name, "").valid(None, Some(time))),
    );
    all.extend(spec.password.as_ref().map(|_| {
        owner.has("password", &account.name, "").valid(
            changed_at,
            changed_at.zip(max_password_age).map(|(time, age)| time + age.0),
        )
    }));

    all.extend(
        spec.keys
            .iter()
            .map(|key| owner.ssh_key("ssh-key", &key.key).valid(None, key.expires_at)),
    );

    all.extend(spec.tokens.iter().map(|token| {
        owner
            .has("token", &token.name, TOKEN_ALGORITHM)
            .valid(Some(token.created_at), token.expires_at)
    }));

    for temporary in &spec.temporary_credentials {
        let algorithm = temporary
            .key
            .as_deref()
            .map_or(TOKEN_ALGORITHM.to_owned(), line_algorithm);
        all.push(
            owner
                .has(TEMPORARY, &temporary.name, &algorithm)
                .valid(Some(temporary.created_at), Some(temporary.expires_at)),
        );
    }

    all.extend(spec.certificates.iter().map(|rule| match rule {
        CertificateRule::Subject(name) | CertificateRule::AlternativeName(name) => {
            owner.has("certificate-rule", name, "")
        }
        CertificateRule::Fingerprint(fingerprint) => owner.has("certificate-rule", hex::encode(fingerprint), ""),
    }));

    all
}

/// Returns the client certificates with which accounts have logged in. The configuration has only rules that select them.
pub async fn presented(index: &Arc<AuditIndex>, view: &View) -> Result<Vec<Credential>, SearchError> {
    let credential = |login: RecordedEvent| {
        let Event::LoginAccepted {
            account,
            certificate: Some(certificate),
            ..
        } = login.event
        else {
            return None;
        };
        if login.attribution.account_id? != view.id_of(&ObjectKey::new(Kind::Account, &account))? {
            return None;
        }
        let credential =
            Owner(Kind::Account, &account).has("client-certificate", certificate.subject, &certificate.algorithm);
        Some(credential.valid(Some(certificate.not_before), Some(certificate.not_after)))
    };
    let logins = index.latest(Topic::Certificate).await?;
    Ok(logins
        .values()
        .filter_map(|latest| credential(latest.decode()?))
        .collect())
}

/// Returns the API tokens, the OpenPGP keys and the certificates of AS2 partners.
pub fn of_administrators(view: &View) -> Vec<Credential> {
    let tokens = view.api_tokens.iter().map(|(name, token)| {
        Owner(Kind::ApiToken, name)
            .has("api-token", name, TOKEN_ALGORITHM)
            .valid(None, token.spec.expires_at)
    });

    let keys = view.pgp_keys.iter().map(|(name, key)| {
        Owner(Kind::PgpKey, name)
            .has(
                "pgp-key",
                &key.spec.fingerprint,
                &argosy_steps::openpgp::algorithms(&key.spec.public_key),
            )
            .valid(Some(key.spec.created_at), key.spec.expires_at)
    });

    let certificates = view.partners_with_as2().flat_map(|(partner, as2)| {
        let mut certificates = as2.verifying_certificates();
        let others = as2
            .encrypting_certificates()
            .into_iter()
            .filter(|one| !certificates.contains(one));
        certificates.extend(Vec::from_iter(others));
        let owner = Owner(Kind::Partner, &partner.name);
        certificates
            .into_iter()
            .filter_map(move |one| Some(owner.certificate("as2-certificate", one.metadata()?)))
    });

    tokens.chain(keys).chain(certificates).collect()
}

/// Returns the keys and certificates with which the cluster identifies itself or verifies others.
pub fn of_cluster(view: &View) -> Vec<Credential> {
    let mut all = Vec::new();
    for (name, key) in view.host_keys.iter() {
        let key_only = Owner(Kind::HostKey, name)
            .ssh_key("host-key", &key.spec.public_key)
            .valid(Some(key.spec.created_at), None);
        let certificate = key
            .spec
            .certificate
            .as_deref()
            .and_then(argosy_auth::host_certificate_expiry);
        all.extend(certificate.map(|(name, expiry)| {
            Credential {
                kind: "host-certificate",
                name,
                ..key_only.clone()
            }
            .valid(None, Some(expiry))
        }));
        all.push(key_only);
    }

    for (name, certificate) in view.certificates.iter() {
        let chain = certificate.spec.issued.iter().flat_map(|issued| &issued.chain);
        all.extend(
            chain.filter_map(|link| Some(Owner(Kind::Certificate, name).certificate("certificate", link.metadata()?))),
        );
    }

    for (name, authority) in view.authorities.iter() {
        let owner = Owner(Kind::Authority, name);
        all.extend(authority.spec.keys.iter().map(|key| owner.ssh_key("ssh-ca-key", key)));
        all.extend(
            authority
                .spec
                .certificates
                .iter()
                .filter_map(|ca| Some(owner.certificate("ca-certificate", ca.metadata()?))),
        );
    }

    all.extend(view.join_tokens.iter().map(|(name, token)| {
        Owner(Kind::JoinToken, name)
            .has("join-token", name, "random")
            .valid(None, Some(token.spec.expires_at))
    }));
    all.extend(outbound(view));

    all
}

/// Returns the keys and certificates for connections to other servers.
pub fn outbound(view: &View) -> Vec<Credential> {
    let mut all = Vec::new();
    for kind in outbound_kinds() {
        for name in view.objects(kind).names(None) {
            all.extend(outbound_of(view, kind, name));
        }
    }
    all
}

/// Returns the kinds that can have [`outbound`] credentials.
pub(crate) fn outbound_kinds() -> impl Iterator<Item = Kind> {
    // The `public_key` of a host key or an OpenPGP key is listed under its own kind.
    Kind::ALL.into_iter().filter(|kind| {
        !matches!(
            kind,
            Kind::Account | Kind::Totp | Kind::Ban | Kind::HostKey | Kind::PgpKey
        )
    })
}

/// Returns the [`outbound`] credentials of one object.
pub(crate) fn outbound_of(view: &View, kind: Kind, name: &str) -> Vec<Credential> {
    let mut all = Vec::new();
    if let Some(object) = view.objects(kind).object(name) {
        add_outbound(&mut all, &Owner(kind, &object.name), &object.spec.to_value());
    }
    all
}

/// Returns the credentials of a partner, or of an object that can belong to one. It parses no OpenPGP key.
pub fn of_object(view: &View, key: &ObjectKey) -> Vec<Credential> {
    let owner = Owner(key.kind, &key.name);
    let mut all = Vec::new();

    match key.kind {
        Kind::Account => {
            if let Some(account) = view.accounts.get(&key.name) {
                all = of_account(view, &account);
            }
        }
        Kind::PgpKey => all.extend(view.pgp_keys.get(&key.name).map(|stored| {
            let credential = owner.has("pgp-key", &stored.spec.fingerprint, "");
            credential.valid(Some(stored.spec.created_at), stored.spec.expires_at)
        })),
        Kind::Certificate => {
            let stored = view.certificates.get(&key.name);
            let leaf = stored.and_then(|stored| stored.spec.issued.as_ref()?.chain.first()?.metadata());
            all.extend(leaf.map(|leaf| owner.certificate("certificate", leaf)));
        }
        Kind::Partner => {
            if let Some(as2) = view.as2_settings(&key.name) {
                let verifying = as2.verifying_certificates();
                let mut others = as2.encrypting_certificates();
                others.retain(|one| !verifying.contains(one));
                for (kind, certificates) in [("as2-certificate", verifying), ("as2-encryption-certificate", others)] {
                    all.extend(
                        certificates
                            .iter()
                            .filter_map(|one| Some(owner.certificate(kind, one.metadata()?))),
                    );
                }
            }
        }
        _ => {}
    }

    if matches!(key.kind, Kind::Partner | Kind::Storage)
        && let Some(object) = view.object(key)
    {
        add_outbound(&mut all, &owner, &object.spec.to_value());
    }

    all
}

/// Adds the keys and certificates for outbound connections. Every kind has the same names for these fields.
fn add_outbound(all: &mut Vec<Credential>, owner: &Owner<'_>, spec: &Value) {
    for (field, value) in spec.as_object().into_iter().flatten() {
        match (field.as_str(), value.as_str()) {
            ("public_key", Some(key)) => all.push(owner.ssh_key("ssh-key", key)),
            ("client_certificate" | "ca_certificates", Some(pem)) => {
                let kind = if field == "ca_certificates" {
                    "ca-certificate"
                } else {
                    "client-certificate"
                };
                let certificates = argosy_crypto::certificates::pem::parse_certificates(pem).unwrap_or_default();
                all.extend(
                    certificates
                        .iter()
                        .filter_map(|certificate| Some(owner.certificate(kind, certificate.metadata()?))),
                );
            }
            _ => add_outbound(all, owner, value),
        }
    }
}

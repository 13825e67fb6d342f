//! Imports, generates or requests a TLS certificate. A request has one of these forms:
//!
//! ```json
//! {"chain": "PEM", "private_key": "PEM"}
//! {"chain": "PEM with the key"}
//! {"pkcs12": "base64", "pkcs12_password": "..."}
//! {"self_signed": {"names": ["ftp.example.org", "192.0.2.7"], "valid_for": "365d"}, "algorithm": "ecdsa-p256"}
//! {"acme": {"names": ["ftp.example.org"], "agree_to_terms": true}}
//! ```
//!
//! After [`request_signature`], responses contain the `csr`. Once a CA has signed it, `{"chain": "PEM"}` alone completes the
//! certificate; services present the previous one until then. A chain alone can also renew the certificate for the
//! current key.
//!
//! `self_signed` and `acme` are stored, because a job renews these certificates. Repeating them changes nothing.

use argosy_api::credentials::{RenewalOptions, SigningOptions};
use argosy_api::kinds::Plaintext;
use argosy_api::kinds::certificate::{Input, Output};
use argosy_api::rotation::RotationFields;
use argosy_api::{Problem, ProblemCode, field};
use argosy_crypto::certificates;
use argosy_crypto::certificates::issue::{CertificateSubject, GeneratedKey};
use argosy_crypto::certificates::limits::PLACEHOLDER_DAYS;
use argosy_crypto::certificates::{TlsKeyPair, chain, issue, pem, pkcs12};
use argosy_model::catalog::{Acme, Certificate, CertificateKey, IssuedCertificate, Kind, SelfSigned, SigningRequest};
use argosy_model::x509;
use argosy_model::x509::KeyKind;
use argosy_util::error::{Explain, Message};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use crate::dto::{Credential, CustomFilter, Export, Extension, Request};
use crate::request::list_query::FilterType;

/// What a request asks of the key and chain of a self-signed or ACME certificate.
struct Renewal<'a> {
    renew: bool,
    new_key: bool,
    algorithm: Option<&'a str>,
}

impl Renewal<'_> {
    /// Returns the key of `current`, unless the request asks for another one.
    fn kept_key<'c>(&self, current: &'c Certificate) -> Option<&'c CertificateKey> {
        let has_algorithm = |key: &&CertificateKey| {
            self.algorithm
                .is_none_or(|name| name == KeyKind::from_spki(&key.public).name())
        };
        if self.new_key {
            return None;
        }
        current.next_key().filter(has_algorithm)
    }
}

impl Extension for Certificate {
    const FILTERS: &'static [CustomFilter<Self>] = &[
        ("issued", FilterType::Bool, |certificate, issued| {
            certificate.issued.is_some() == (issued == "true")
        }),
        ("dns", FilterType::Text, |certificate, name| {
            let name = format!("dns:{}", name.to_ascii_lowercase());
            certificate
                .metadata()
                .is_some_and(|metadata| metadata.names.contains(&name))
        }),
    ];

    fn build(input: Input, request: &mut Request<'_>) -> Result<Self, Problem> {
        let context = request.context;
        let current = context
            .view
            .certificates
            .get(&request.key.name)
            .map(|object| &object.spec);
        let issued = current.and_then(|current| current.issued.as_ref());
        let chain = input.chain.as_deref().map(pem::parse_bundle).transpose();
        let mut chain = chain.map_err(|error| request.invalid("chain", error))?;
        let (key_field, key_text) = match input.private_key {
            Some(Plaintext(text)) => ("private_key", Some(text)),
            None => (
                "chain",
                input
                    .chain
                    .map(Zeroizing::new)
                    .filter(|text| pem::has_private_key(text)),
            ),
        };
        if key_text.is_none() && chain.as_ref() == issued.map(|issued| &issued.chain) {
            // The chain from a response, sent back unchanged.
            chain = None;
        }
        let private = key_text.map(|text| certificates::import_private_key(&text));
        let private = private.transpose().map_err(|error| request.invalid(key_field, error))?;
        let forms = [
            ("chain", chain.is_some() || private.is_some()),
            ("pkcs12", input.pkcs12.is_some()),
            (
                "self_signed",
                request.fields[field!(Certificate, self_signed)].is_object(),
            ),
            ("acme", request.fields[field!(Certificate, acme)].is_object()),
        ];
        match forms.iter().filter(|(_, is_present)| *is_present).collect::<Vec<_>>()[..] {
            [] | [("self_signed" | "acme", _)] => {}
            [_] => context.count_expensive()?,
            [_, (second, _), ..] => {
                let reason = Message::hinted(
                    "conflicts with another way to provide a certificate",
                    "give one of them, and in a patch set the other to null",
                );
                return Err(request.invalid(second, reason));
            }
        }
        let renewal = Renewal {
            renew: false,
            new_key: false,
            algorithm: input.algorithm.as_deref(),
        };
        let eab_key = request.fields[field!(Certificate, acme)][field!(Acme, eab_key)].as_str();
        if eab_key.is_some_and(|text| certificates::decode_eab_key(text.as_bytes()).is_none()) {
            return Err(request.invalid("acme.eab_key", "is not base64url"));
        }
        request.fields[field!(Certificate, created_at)] = serde_json::json!(context.now);
        let wanted: Self = request.parse()?;
        let partner = wanted.partner.clone();
        let with_partner = move |built: Self| Self { partner, ..built };
        if let Some(settings) = wanted.self_signed {
            return self_signed(settings, &renewal, current, request).map(with_partner);
        }
        if let Some(settings) = wanted.acme {
            return acme(settings, &renewal, current, request).map(with_partner);
        }
        // The key and chain stay, but are no longer renewed.
        let current = current.map(|current| Self {
            issued: current.issued.clone(),
            requested: current.requested.clone(),
            created_at: current.created_at,
            ..Self::default()
        });
        let current = current.as_ref();

        request.uses_current = input.pkcs12.is_none() && private.is_none();
        if let Some(text) = input.pkcs12 {
            let text: Zeroizing<String> = Zeroizing::new(text.0.split_ascii_whitespace().collect());
            let file = STANDARD.decode(text.as_bytes()).map(Zeroizing::new);
            let file = file.map_err(|_| request.invalid("pkcs12", "is not base64"))?;
            let opened = pkcs12::open(&file, &input.pkcs12_password.unwrap_or_default().0);
            let (chain, pair) = opened.map_err(|error| request.invalid("pkcs12", error))?;
            return with_new_key(chain, &pair, "pkcs12", request).map(with_partner);
        }
        let built = match (chain, private) {
            (Some(chain), Some(pair)) => with_new_key(chain, &pair, "chain", request),
            (Some(chain), None) => with_stored_key(chain, current, request),
            (None, Some(pair)) => match issued {
                Some(issued) => with_new_key(issued.chain.clone(), &pair, "private_key", request),
                None => Err(request.invalid(
                    "private_key",
                    Message::hinted("requires a certificate chain", "provide it as `chain`"),
                )),
            },
            (None, None) => current.cloned().ok_or_else(|| {
                let reason = "is empty: give `chain` and `private_key`, `pkcs12`, `self_signed` or `acme`";
                Problem::invalid(request.path, reason)
            }),
        };
        built.map(with_partner)
    }

    fn output(&self) -> Output {
        let issued = self.issued.as_ref();
        let requested = self.requested.as_ref();
        let metadata = self.metadata();
        let key = self.next_key().or(requested.map(|requested| &requested.key));
        Output {
            issued: issued.is_some(),
            chain: issued.map(|issued| pem::encode_chain(&issued.chain)),
            csr: requested.map(|requested| pem::encode("CERTIFICATE REQUEST", &requested.request)),
            algorithm: key.map(|key| KeyKind::from_spki(&key.public).name()),
            subject: metadata.map(|metadata| metadata.subject.clone()),
            issuer: metadata.map(|metadata| metadata.issuer.clone()),
            serial: metadata.map(|metadata| hex::encode(&metadata.serial)),
            names: metadata.map(|metadata| metadata.names.clone()).unwrap_or_default(),
            not_before: metadata.map(|metadata| metadata.not_before),
            not_after: self.not_after(),
            fingerprint: metadata.map(|metadata| hex::encode(metadata.fingerprint)),
            renews_at: self.renews_at(),
            renewal_pending: self.pending_key.is_some(),
            rotation: RotationFields::of(self),
        }
    }

    fn export(&self, export: &mut Export) {
        if self.issued.is_none() {
            return export
                .omit_object("it has not been signed yet, and the key of its signing request is never exported");
        }
        if self.self_signed.is_some() || self.acme.is_some() {
            // The chain would be out of date after the next renewal.
            export.remove(field!(Input, chain));
            let note = "its private key and chain; this cluster keeps them, and another cluster generates its own";
            return export.omitted.push(note.to_owned());
        }
        let note = "its private key, which is never exported; before applying this to another cluster, import the \
             certificate there with its key (argosy certificate import)";
        export.omitted.push(note.to_owned());
    }

    fn credentials(&self) -> Option<Vec<Credential<'_>>> {
        let issued = self.issued.as_ref().map(|issued| &*issued.key.public);
        let requested = self.requested.as_ref().map(|requested| &*requested.key.public);
        let eab_key = self.acme.as_ref().and_then(|acme| acme.eab_key.as_ref());
        Some(vec![
            ("private_key", issued),
            ("acme.eab_key", eab_key.map(|key| &*key.sealed)),
            ("private key of the signing request", requested),
        ])
    }
}

/// Returns the certificate of the request, marked for renewal.
pub(in crate::dto) fn renew(options: &RenewalOptions, request: &Request<'_>) -> Result<Certificate, Problem> {
    let current = request.context.view.certificates.get(&request.key.name);
    let current = &current.ok_or_else(|| request.not_found())?.spec;

    if request
        .context
        .view
        .referrers(request.key)
        .any(|user| user.kind == Kind::Partner)
    {
        let detail = format!("{} cannot be renewed, because AS2 partners have pinned it", request.key);
        return Err(Problem::new(ProblemCode::Invalid, detail).with_hint(crate::dto::rotation::advice(request.key)));
    }

    let algorithm = current.next_key().map(|key| KeyKind::from_spki(&key.public).name());
    let renewal = Renewal {
        renew: true,
        new_key: options.new_key,
        algorithm: algorithm.as_deref(),
    };

    if let Some(settings) = current.self_signed.clone() {
        return self_signed(settings, &renewal, Some(current), request);
    }
    if let Some(settings) = current.acme.clone() {
        return acme(settings, &renewal, Some(current), request);
    }

    let detail = format!(
        "{} cannot be renewed, because it is not a self-signed or ACME certificate",
        request.key
    );
    Err(Problem::new(ProblemCode::Invalid, detail).with_hint("use `argosy certificate request` or `import`"))
}

/// Returns the certificate of the request with a new key and signing request. It is not renewed automatically.
pub(in crate::dto) fn request_signature(
    options: &SigningOptions,
    request: &Request<'_>,
) -> Result<Certificate, Problem> {
    let context = request.context;
    context.count_expensive()?;
    let (key, pair) = generate_key(&options.subject, "subject", options.algorithm.as_deref(), None, request)?;
    let requested = SigningRequest {
        request: key
            .signing_request(&options.subject)
            .map_err(|error| request.invalid("subject", error))?,
        key: seal(&pair, request)?,
    };
    let current = context.view.certificates.get(&request.key.name);
    Ok(Certificate {
        partner: current.and_then(|current| current.spec.partner.clone()),
        issued: current.and_then(|current| current.spec.issued.clone()),
        requested: Some(requested),
        created_at: context.now,
        ..Certificate::default()
    })
}

/// Keeps the current self-signed certificate if it matches `settings`, and otherwise generates one with a new key.
fn self_signed(
    settings: SelfSigned,
    renewal: &Renewal<'_>,
    current: Option<&Certificate>,
    request: &Request<'_>,
) -> Result<Certificate, Problem> {
    let is_same = |old: &SelfSigned| old.subject() == settings.subject() && old.days() == settings.days();
    let mut certificate = if let Some(current) = current
        && current.self_signed.as_ref().is_some_and(is_same)
        && let Some(key) = renewal.kept_key(current)
    {
        Certificate {
            pending_key: (renewal.renew || current.pending_key.is_some()).then(|| key.clone()),
            ..current.clone()
        }
    } else {
        request.context.count_expensive()?;
        let (key, pair) = generate_key(&settings.subject(), "self_signed", renewal.algorithm, current, request)?;
        let leaf = key.self_signed(&settings.subject(), settings.days(), request.context.now);
        let leaf = leaf.map_err(|error| request.invalid("self_signed", error))?;
        with_new_key(vec![leaf], &pair, "self_signed", request)?
    };

    certificate.partner = current.and_then(|current| current.partner.clone());
    certificate.self_signed = Some(settings);
    Ok(certificate)
}

/// Prepares a certificate for the job that orders it. Until then, services present the current chain, or a self-signed
/// certificate if there is none.
fn acme(
    settings: Acme,
    renewal: &Renewal<'_>,
    current: Option<&Certificate>,
    request: &Request<'_>,
) -> Result<Certificate, Problem> {
    if let Some(text) = &settings.ca_certificates {
        let invalid = |error: &dyn Explain| request.invalid("acme.ca_certificates", error);
        for certificate in pem::parse_certificates(text).map_err(|error| invalid(&error))? {
            argosy_net::tls::check_ca_certificate(&certificate).map_err(|error| invalid(&error))?;
        }
    }

    let mut certificate = current.cloned().unwrap_or_default();
    let old = certificate.acme.take();
    let same_ca = old.as_ref().filter(|old| old.directory == settings.directory);
    if same_ca.is_none_or(|old| old.eab_key_id != settings.eab_key_id) {
        certificate.acme_account = None;
    }

    let kept_key = if old.is_some() {
        renewal.kept_key(&certificate)
    } else {
        None
    };
    match kept_key.cloned() {
        Some(key) if renewal.renew || same_ca.is_none_or(|old| old.names != settings.names) => {
            certificate.pending_key = Some(key)
        }
        Some(_) => {}
        None => {
            request.context.count_expensive()?;
            let subject = CertificateSubject::with_names(settings.names.clone());
            let (generated, pair) = generate_key(&subject, "acme", renewal.algorithm, current, request)?;
            let key = seal(&pair, request)?;

            if certificate.issued.is_none() {
                let leaf = generated.self_signed(&subject, PLACEHOLDER_DAYS, request.context.now);
                let chain = vec![leaf.map_err(|error| request.invalid("acme", error))?];
                certificate.issued = Some(IssuedCertificate {
                    chain,
                    key: key.clone(),
                });
            }

            certificate.pending_key = Some(key);
            certificate.created_at = request.context.now;
        }
    }

    Ok(Certificate {
        requested: None,
        self_signed: None,
        acme: Some(settings),
        ..certificate
    })
}

/// Checks the subject in the field `field`, and generates a key for it.
fn generate_key(
    subject: &CertificateSubject,
    field: &str,
    algorithm: Option<&str>,
    current: Option<&Certificate>,
    request: &Request<'_>,
) -> Result<(GeneratedKey, TlsKeyPair), Problem> {
    let is_name = |name: &String| {
        name.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b".-*:_".contains(&byte))
            && (1..=253).contains(&name.len())
            && !name.trim_start_matches("*.").contains('*')
            && (!name.contains(':') || name.parse::<std::net::IpAddr>().is_ok())
    };
    if let Some(index) = subject.names.iter().position(|name| !is_name(name)) {
        let reason = "is neither a DNS name in ASCII nor an IP address";
        return Err(request.invalid(&format!("{field}.names[{index}]"), reason));
    }

    let is_country = |code: &String| code.len() == 2 && code.bytes().all(|byte| byte.is_ascii_uppercase());
    if !subject.country.as_ref().is_none_or(is_country) {
        return Err(request.invalid(&format!("{field}.country"), "must be two capital letters, such as `DE`"));
    }

    // A patch repeats the algorithm of the current key, which may be one that cannot be generated.
    let algorithm = algorithm.filter(|name| current.is_none() || issue::ALGORITHMS.contains(name));
    let key = issue::generate(algorithm.unwrap_or(issue::ALGORITHMS[0]));
    let key = key.map_err(|error| request.invalid("algorithm", error))?;
    let pair = key.pair().map_err(Problem::internal)?;
    Ok((key, pair))
}

/// Builds a certificate from a chain and its key, which came from the field `field`.
fn with_new_key(
    chain: Vec<x509::Certificate>,
    pair: &TlsKeyPair,
    field: &str,
    request: &Request<'_>,
) -> Result<Certificate, Problem> {
    let now = request.context.now;
    let chain = chain::arrange(chain, &pair.public, now).map_err(|error| request.invalid(field, error))?;
    let key = seal(pair, request)?;
    Ok(Certificate {
        issued: Some(IssuedCertificate { chain, key }),
        created_at: now,
        ..Certificate::default()
    })
}

/// Attaches a chain to the key of the pending request, or else to the current key.
fn with_stored_key(
    chain: Vec<x509::Certificate>,
    current: Option<&Certificate>,
    request: &Request<'_>,
) -> Result<Certificate, Problem> {
    let no_key = || {
        let reason = Message::hinted(
            "has no key on this cluster, and an export never contains one",
            format!(
                "provide the key as `private_key`, or import both first (argosy certificate import {} --chain FILE \
                 --private-key-file FILE)",
                request.key.name
            ),
        );
        request.invalid("chain", reason)
    };

    let mut certificate = current.cloned().ok_or_else(no_key)?;
    let certifies = |key: &CertificateKey| {
        let mut certificates = chain.iter().filter_map(x509::Certificate::metadata);
        certificates.any(|metadata| metadata.spki == key.public)
    };

    let is_first = certificate.issued.is_none();
    let fulfilled = certificate
        .requested
        .take_if(|requested| is_first || certifies(&requested.key));
    let is_requested = fulfilled.is_some();
    let key = match (fulfilled, certificate.issued.take()) {
        (Some(requested), _) => requested.key,
        (None, Some(issued)) => issued.key,
        (None, None) => return Err(no_key()),
    };

    let chain = chain::arrange(chain, &key.public, request.context.now).map_err(|error| {
        let mut reason = error.explain();
        if is_requested {
            reason.detail += " (the key is that of the request)";
        } else {
            reason
                .hint
                .get_or_insert_with(|| "to keep the existing certificate, omit this one".to_owned());
        }
        request.invalid("chain", reason)
    })?;

    certificate.issued = Some(IssuedCertificate { chain, key });
    Ok(certificate)
}

fn seal(pair: &TlsKeyPair, request: &Request<'_>) -> Result<CertificateKey, Problem> {
    Ok(CertificateKey {
        public: pair.public.clone(),
        private: request.context.seal(request.key, &pair.private)?,
    })
}

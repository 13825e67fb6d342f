//! The steps of a rotation, and the rules that keep ordinary edits from replacing a key that partners have pinned.

use std::time::Duration;

use argosy_api::kinds::certificate::AS2_HOST;
use argosy_api::rotation::{NewKey, PublicKey, RotationOptions, RotationStep};
use argosy_api::{Problem, ProblemCode, field};
use argosy_crypto::certificates::{issue, pem};
use argosy_model::catalog::{
    Certificate, HostKey, Kind, ObjectKey, PgpKey, Rotatable, Rotation, SelfSigned, Spec, View,
};
use argosy_model::clock::UnixMillis;
use argosy_model::units::TimeSpan;
use argosy_model::x509::KeyKind;
use argosy_steps::openpgp::Key;
use serde_json::{Value, json};

use super::{ParseContext, ParsedSpec, build_plain};

const DAY_SECONDS: u64 = 24 * 3600;

/// What differs between the kinds that can be rotated.
pub trait Pinned: Rotatable {
    /// What partners call it.
    const NOUN: &'static str;

    /// Describes the current key.
    fn public(&self) -> PublicKey;

    /// Returns the spec of a request that creates the successor of this key.
    fn successor(&self, new: &NewKey) -> Result<Value, Problem>;

    /// Returns whether an edit with `input` that replaces this key has generated the new one, and must not.
    fn is_regenerated_by(&self, input: &Value) -> bool;

    /// Checks what only this kind requires of a prepared key.
    fn accept(&mut self, _next: &mut Self, _key: &ObjectKey, _view: &View) -> Result<(), Problem> {
        Ok(())
    }
}

fn refused(detail: impl std::fmt::Display, hint: impl Into<String>) -> Problem {
    Problem::new(ProblemCode::Invalid, detail).with_hint(hint)
}

/// Returns the advice to rotate the object `key`.
pub(super) fn advice(key: &ObjectKey) -> String {
    format!(
        "rotate it, in the console or with `argosy {} rotate {}`",
        key.kind.command(),
        key.name
    )
}

/// Returns the whole days from `start` to `end`, within what can be generated.
fn validity(start: UnixMillis, end: UnixMillis) -> TimeSpan {
    let days = end.0.abs_diff(start.0) / 1000 / DAY_SECONDS;
    TimeSpan(Duration::from_secs(days.clamp(1, 3650) * DAY_SECONDS))
}

impl Pinned for HostKey {
    const NOUN: &'static str = "SSH host key";

    fn public(&self) -> PublicKey {
        PublicKey {
            description: self.algorithm.clone(),
            fingerprint: self.fingerprint(),
            expires_at: None,
            text: self.public_key.clone(),
        }
    }

    fn successor(&self, new: &NewKey) -> Result<Value, Problem> {
        let algorithm = new.algorithm.as_ref().unwrap_or(&self.algorithm);
        Ok(json!({ "algorithm": algorithm, "private_key": new.private_key, "passphrase": new.password }))
    }

    fn is_regenerated_by(&self, input: &Value) -> bool {
        input[field!(HostKey, private_key)].is_null()
    }

    /// A service presents one key of each algorithm, so the switch would hide another key, or the new one.
    fn accept(&mut self, next: &mut Self, key: &ObjectKey, view: &View) -> Result<(), Problem> {
        if next.algorithm == self.algorithm {
            return Ok(());
        }
        for service in view.services.values() {
            let keys = view.announced_host_keys(&service.spec);
            if keys.iter().any(|(name, _)| **name == key.name)
                && let Some((other, _)) = keys.iter().find(|(_, other)| other.algorithm == next.algorithm)
            {
                let detail = format!(
                    "service `{}` already has the host key `{other}` of that algorithm",
                    service.name
                );
                return Err(refused(
                    detail,
                    "choose another algorithm, or remove this key from the service",
                ));
            }
        }
        Ok(())
    }
}

impl Pinned for Certificate {
    const NOUN: &'static str = "certificate";

    fn public(&self) -> PublicKey {
        PublicKey {
            description: self.metadata().map(|leaf| leaf.subject.clone()).unwrap_or_default(),
            fingerprint: self.fingerprint(),
            expires_at: self.not_after(),
            text: self
                .issued
                .as_ref()
                .map(|issued| pem::encode_chain(&issued.chain))
                .unwrap_or_default(),
        }
    }

    fn successor(&self, new: &NewKey) -> Result<Value, Problem> {
        if self.acme.is_some() {
            let detail = "an ACME certificate changes at each renewal, so partners cannot pin it";
            return Err(refused(detail, "renew it with a new key instead"));
        }

        let Some(leaf) = self.metadata() else {
            return Err(refused(
                "the certificate has not been issued yet",
                "install its signed chain",
            ));
        };

        if is_import(new) {
            return Ok(json!({
                "chain": new.chain, "private_key": new.private_key, "pkcs12": new.pkcs12, "pkcs12_password": new.password,
            }));
        }

        if !leaf.is_self_issued() && new.names.is_empty() {
            let hint = "import the new one, or give the DNS names of a self-signed one";
            return Err(refused(
                "a CA has issued the certificate, so one like it cannot be generated",
                hint,
            ));
        }

        let names = leaf
            .names
            .iter()
            .filter_map(|name| name.strip_prefix("dns:").or(name.strip_prefix("ip:")));
        let mut settings = self.self_signed.clone().unwrap_or_else(|| SelfSigned {
            names: names.map(str::to_owned).collect(),
            common_name: None,
            organization: None,
            valid_for: validity(leaf.not_before, leaf.not_after),
            auto_renew: false,
        });

        if !new.names.is_empty() {
            settings.names.clone_from(&new.names);
        } else if settings.names.is_empty() {
            settings.names.push(AS2_HOST.to_owned());
        }
        settings.common_name = new.subject.clone().or(settings.common_name);
        settings.valid_for = new.valid_for.unwrap_or(settings.valid_for);

        let current = KeyKind::from_spki(&leaf.spki).name();
        let similar = issue::ALGORITHMS.into_iter().find(|name| *name == current);
        let algorithm = new.algorithm.as_deref().or(similar).unwrap_or("rsa-3072");
        Ok(json!({ "self_signed": settings, "algorithm": algorithm }))
    }

    fn is_regenerated_by(&self, input: &Value) -> bool {
        self.acme.is_none() && input[field!(Certificate, self_signed)].is_object()
    }

    fn accept(&mut self, next: &mut Self, _key: &ObjectKey, _view: &View) -> Result<(), Problem> {
        next.requested = None;
        self.requested
            .take_if(|requested| next.next_key() == Some(&requested.key));
        Ok(())
    }
}

impl Pinned for PgpKey {
    const NOUN: &'static str = "OpenPGP key";

    fn public(&self) -> PublicKey {
        PublicKey {
            description: self.user_id.clone(),
            fingerprint: self.fingerprint.clone(),
            expires_at: self.expires_at,
            text: self.public_key.clone(),
        }
    }

    fn successor(&self, new: &NewKey) -> Result<Value, Problem> {
        if self.private_key.is_none() {
            let hint = "import the partner's new key with `argosy pgp-key set`";
            return Err(refused(
                "only a key of ours, with its private key, can be rotated",
                hint,
            ));
        }

        if is_import(new) {
            return Ok(json!({ "private_key": new.private_key, "passphrase": new.password }));
        }

        let similar = match Key::from_public(&self.public_key)
            .ok()
            .and_then(|key| key.modulus_bits())
        {
            None => "ed25519",
            Some(..=3072) => "rsa-3072",
            Some(_) => "rsa-4096",
        };

        Ok(json!({
            "user_id": new.subject.as_ref().unwrap_or(&self.user_id),
            "algorithm": new.algorithm.as_deref().unwrap_or(similar),
            "valid_for": new.valid_for.or(self.expires_at.map(|end| validity(self.created_at, end))),
        }))
    }

    /// A key is generated only where none exists.
    fn is_regenerated_by(&self, _input: &Value) -> bool {
        false
    }

    fn accept(&mut self, next: &mut Self, _key: &ObjectKey, _view: &View) -> Result<(), Problem> {
        if next.revoked {
            return Err(refused(
                "the new key has been revoked",
                "import or generate another one",
            ));
        }
        Ok(())
    }
}

fn is_import(new: &NewKey) -> bool {
    new.private_key.is_some() || new.chain.is_some() || new.pkcs12.is_some()
}

/// Rejects the fields of `new` that would have no effect.
fn check_fields(kind: Kind, new: &NewKey) -> Result<(), Problem> {
    let generates = !is_import(new);
    let is_certificate = kind == Kind::Certificate;
    let has_subject = kind != Kind::HostKey;
    for (name, is_given, applies) in [
        ("algorithm", new.algorithm.is_some(), generates),
        ("subject", new.subject.is_some(), generates && has_subject),
        ("valid_for", new.valid_for.is_some(), generates && has_subject),
        ("names", !new.names.is_empty(), generates && is_certificate),
        ("chain", new.chain.is_some(), is_certificate),
        ("pkcs12", new.pkcs12.is_some(), is_certificate),
        ("password", new.password.is_some(), !generates && has_subject),
    ] {
        if is_given && !applies {
            let origin = if generates { "a generated" } else { "an imported" };
            return Err(Problem::invalid(
                &format!("key.{name}"),
                format!("does not apply to {origin} {kind}"),
            ));
        }
    }
    Ok(())
}

fn typed<T: Pinned>(parsed: &ParsedSpec) -> Result<T, Problem> {
    T::from_spec(&parsed.spec)
        .cloned()
        .ok_or_else(|| Problem::internal("a key is of the wrong kind"))
}

/// Builds `input` as if the object `key` were `base`, or did not exist.
fn build_on<T: Pinned>(
    base: Option<T>,
    key: &ObjectKey,
    input: Value,
    context: &ParseContext<'_>,
) -> Result<T, Problem> {
    let mut view = View::clone(context.view);
    view.substitute(key, base.map(Into::into)).map_err(Problem::internal)?;
    let inner = ParseContext {
        view: &view,
        hashes: context.hashes.clone(),
        ..*context
    };
    let built = build_plain(key, input, "key", &inner);
    context.hashes.set(inner.hashes.get());
    let mut built: T = typed(&built?)?;
    *built.rotation_mut() = Rotation::default();
    Ok(built)
}

/// Returns the object `key` after a step of its rotation.
pub(super) fn take_step(
    key: &ObjectKey,
    options: &RotationOptions,
    context: &ParseContext<'_>,
) -> Result<Spec, Problem> {
    match context.view.object(key).map(|object| object.spec) {
        Some(Spec::HostKey(current)) => advance(current, key, options, context),
        Some(Spec::Certificate(current)) => advance(current, key, options, context),
        Some(Spec::PgpKey(current)) => advance(current, key, options, context),
        _ => Err(Problem::not_found(key.kind, &key.name)),
    }
}

fn advance<T: Pinned>(
    mut spec: T,
    key: &ObjectKey,
    options: &RotationOptions,
    context: &ParseContext<'_>,
) -> Result<Spec, Problem> {
    use RotationStep::{Cancel, Prepare, Retire, Switch};

    if options.step != Prepare && options.key != NewKey::default() {
        return Err(Problem::invalid("key", "applies only when a key is prepared"));
    }
    if options.switch_at.is_some() && matches!(options.step, Cancel | Retire) {
        return Err(Problem::invalid("switch_at", "does not apply to this step"));
    }
    if options.switch_at.is_some_and(|time| time < context.now) {
        return Err(Problem::invalid("switch_at", "is in the past"));
    }

    let is_prepared = spec.rotation().next.is_some();
    let is_switched = spec.rotation().previous.is_some();
    match options.step {
        Cancel if is_switched => spec.switch(),
        Retire if is_switched => spec.retire(),
        _ if is_switched => {
            return Err(refused(
                format!("{key} has already switched to its new key"),
                "retire the old key",
            ));
        }
        Cancel if is_prepared => spec.rotation_mut().next = None,
        Switch if is_prepared => {}
        _ if is_prepared => {
            return Err(refused(
                format!("{key} has a prepared key that is not in use yet"),
                "switch to it, or cancel the rotation",
            ));
        }
        Prepare => prepare(&mut spec, key, &options.key, context)?,
        _ => {
            return Err(refused(
                format!("{key} is not being rotated"),
                "prepare a new key first",
            ));
        }
    }

    spec.rotation_mut().switch_at = options.switch_at;
    let expiry = spec
        .rotation()
        .next
        .as_deref()
        .and_then(|next| next.public().expires_at);
    if options.step != Cancel && expiry.is_some_and(|expiry| expiry <= options.switch_at.unwrap_or(context.now)) {
        return Err(refused(
            "the new key expires before the switch",
            "choose an earlier date or another key",
        ));
    }

    if options.step == Switch && options.switch_at.is_none() {
        spec.switch();
    }

    Ok(spec.into())
}

fn prepare<T: Pinned>(spec: &mut T, key: &ObjectKey, new: &NewKey, context: &ParseContext<'_>) -> Result<(), Problem> {
    check_fields(key.kind, new)?;
    let mut input = spec.successor(new)?;
    if let Value::Object(fields) = &mut input {
        fields.insert("tenant".to_owned(), json!(spec.tenant()));
        fields.retain(|_, value| !value.is_null());
    }
    // A chain can be for the key of a signing request, or for the current key.
    let base = new.chain.is_some().then(|| spec.clone());
    let mut next = build_on(base, key, input, context)?;
    if next.fingerprint() == spec.fingerprint() {
        return Err(refused(
            format!("{key} already uses this {}", T::NOUN),
            "import the new one",
        ));
    }
    spec.accept(&mut next, key, context.view)?;
    spec.rotation_mut().next = Some(Box::new(next));
    Ok(())
}

/// Builds an ordinary edit of an object that can be rotated.
pub(super) fn edit(
    key: &ObjectKey,
    input: Value,
    path: &str,
    context: &ParseContext<'_>,
) -> Result<ParsedSpec, Problem> {
    let spec = match context.view.object(key).map(|object| object.spec) {
        Some(Spec::HostKey(current)) => keep_keys(current, key, input, path, context)?,
        Some(Spec::Certificate(current)) => keep_keys(current, key, input, path, context)?,
        Some(Spec::PgpKey(current)) => keep_keys(current, key, input, path, context)?,
        _ => return build_plain(key, input, path, context),
    };
    if matches!(&spec, Spec::Certificate(new) if new.acme.is_some() && new.rotation.other().is_some()) {
        return Err(refused(
            format!("{key} is being rotated"),
            "finish or cancel that before you change to ACME",
        ));
    }
    Ok(ParsedSpec {
        spec,
        secret: None,
        uses_current: true,
    })
}

/// Applies `input` to that key of a rotation which it describes, so that a file from before the switch does not undo it.
fn keep_keys<T: Pinned>(
    mut current: T,
    key: &ObjectKey,
    mut input: Value,
    path: &str,
    context: &ParseContext<'_>,
) -> Result<Spec, Problem> {
    let is_regenerated = current.is_regenerated_by(&input);
    let built = build_plain(key, input.clone(), path, context).and_then(|parsed| typed::<T>(&parsed));

    let is_same = built
        .as_ref()
        .is_ok_and(|built| built.fingerprint() == current.fingerprint());
    if !is_same && let Some(mut other) = current.rotation().other().cloned() {
        // A host certificate names its key, and a patch repeats the algorithm of the current one.
        if input[field!(HostKey, certificate)].is_string()
            && let Value::Object(fields) = &mut input
        {
            fields.remove(field!(HostKey, algorithm));
        }

        let stored = other.clone();
        other.copy_owner(&current);
        if let Ok(mut edited) = build_on(Some(other), key, input, context)
            && edited.fingerprint() == stored.fingerprint()
        {
            current.copy_owner(&edited);
            edited.copy_owner(&stored);

            let rotation = current.rotation_mut();
            if let Some(slot) = rotation.next.as_deref_mut().or(rotation.previous.as_deref_mut()) {
                *slot = edited;
            }
            return Ok(current.into());
        }
    }

    let mut built = built?;
    if !is_same && current.rotation().retired.contains(&built.fingerprint()) {
        let hint = format!("update the file that has it; to return to it, {}", advice(key));
        return Err(refused(
            format!("a rotation of {key} has retired this {}", T::NOUN),
            hint,
        ));
    }

    let is_user = |user: ObjectKey| matches!(user.kind, Kind::Service | Kind::Partner);
    if !is_same && is_regenerated && (!current.rotation().is_unused() || context.view.referrers(key).any(is_user)) {
        let detail =
            format!("this change would generate a new key for {key}, and partners may have pinned the current one");
        return Err(refused(detail, advice(key)));
    }

    *built.rotation_mut() = current.rotation().clone();
    Ok(built.into())
}

/// Returns whether `spec` has a prepared key or one that is not retired yet.
pub(super) fn is_in_progress(spec: &Spec) -> bool {
    match spec {
        Spec::HostKey(key) => key.rotation.other().is_some(),
        Spec::Certificate(key) => key.rotation.other().is_some(),
        Spec::PgpKey(key) => key.rotation.other().is_some(),
        _ => false,
    }
}

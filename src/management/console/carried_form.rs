//! Carries a form through a page that asks for more. It may contain a password, so the page has it only encrypted, with a key
//! that follows from the session's cookie.

use argosy_util::crypto::{seal, sha256, unseal};

use crate::prelude::*;

/// The hidden field that has the form.
pub const FIELD: &str = "carried_form";

fn key(ctx: &Context) -> Option<[u8; 32]> {
    Some(sha256(format!("{FIELD} {}", ctx.token.as_ref()?).as_bytes()))
}

/// Returns the value of [`FIELD`] that stands for the form of this request, without the field `omitted`.
pub fn pack(ctx: &Context, omitted: &str) -> Result<String> {
    let fields = ctx.form.0.iter().filter(|(name, _)| name != omitted);
    let encoded = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(fields)
        .finish();

    let sealed = key(ctx).and_then(|key| seal(&key, FIELD, encoded.into_bytes()));
    sealed.ok_or_else(|| Error::internal("the form could not be encrypted"))
}

/// Replaces [`FIELD`] in the form of this request with the fields that it carries.
pub fn unpack(ctx: &mut Context) -> Result<()> {
    let Some(sealed) = ctx.form.optional(FIELD) else {
        return Ok(());
    };

    let encoded = key(ctx).and_then(|key| unseal(&key, FIELD, &sealed));
    let encoded = encoded.ok_or_else(|| Error::invalid("the form is from an earlier session; fill it in again"))?;

    ctx.form.0.retain(|(name, _)| name != FIELD);
    ctx.form.0.extend(form_urlencoded::parse(&encoded).into_owned());
    Ok(())
}

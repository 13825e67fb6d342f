//! The attributes [`macro@explained`] and [`macro@dyn_async`], which `argosy_util` exports.

mod dyn_async;

use proc_macro2::{Group, Span, TokenStream, TokenTree};
use quote::{format_ident, quote};
use syn::parse::ParseStream;
use syn::{Attribute, Data, DeriveInput, Error, Ident, LitStr, Result, Variant};

/// Implements `Explain` and `Display` for an enum. It goes above `#[derive(thiserror::Error)]`, which still provides
/// the sources and conversions.
///
/// Each variant has an `#[error(...)]`, and may have a `#[hint(...)]` of the same syntax. The field of a variant with
/// `#[error(transparent)]` must implement `Explain`. With `#[hint(transparent)]`, the hint is that of the last field of
/// a tuple variant, and the error shows only its detail.
///
/// ```text
/// #[error("the backup has the unknown format {0}")]
/// #[hint("use the release that wrote it")]
/// UnknownFormat(u32),
/// ```
#[proc_macro_attribute]
pub fn explained(_arguments: proc_macro::TokenStream, item: proc_macro::TokenStream) -> proc_macro::TokenStream {
    let expanded = syn::parse(item).and_then(expand);
    expanded.unwrap_or_else(Error::into_compile_error).into()
}

/// Makes each `async fn` of a trait or its implementation return a boxed future that is `Send`, so that the trait can be `dyn`.
///
/// All borrowed parameters get one lifetime. The crate `async-trait` relates several with `where` clauses, under which rustc
/// caches no proof that a type is `Send`. With types as large as ours, that made `argosy-vfs` take minutes to compile.
#[proc_macro_attribute]
pub fn dyn_async(_arguments: proc_macro::TokenStream, item: proc_macro::TokenStream) -> proc_macro::TokenStream {
    let expanded = syn::parse(item).and_then(dyn_async::expand);
    expanded.unwrap_or_else(Error::into_compile_error).into()
}

fn expand(mut item: DeriveInput) -> Result<TokenStream> {
    let name = &item.ident;
    let Data::Enum(data) = &mut item.data else {
        return Err(Error::new_spanned(name, "implement `Explain` by hand for a struct"));
    };
    let arms = data.variants.iter_mut().map(take_arm).collect::<Result<Vec<_>>>()?;
    Ok(quote! {
        #item

        impl ::argosy_util::error::Explain for #name {
            #[allow(unused_variables, clippy::all)]
            fn explain(&self) -> ::argosy_util::error::Message {
                match self { #(#arms,)* }
            }
        }

        impl ::std::fmt::Display for #name {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                ::std::fmt::Display::fmt(&::argosy_util::error::Explain::explain(self), f)
            }
        }
    })
}

/// Returns the match arm that explains `variant`. Removes its texts, so that thiserror adds no `Display`.
fn take_arm(variant: &mut Variant) -> Result<TokenStream> {
    let name = &variant.ident;
    let bindings = variant.fields.members().map(|member| match member {
        syn::Member::Named(field) => quote!(#field),
        syn::Member::Unnamed(index) => {
            let binding = format_ident!("_{}", index.index);
            quote!(#index: #binding)
        }
    });
    let pattern = quote!(Self::#name { #(#bindings),* });

    let Some(error) = take_attribute(&mut variant.attrs, "error") else {
        return Err(Error::new_spanned(name, "the variant needs an `#[error(...)]`"));
    };
    if is_transparent(&error) {
        variant.attrs.push(error);
        return Ok(quote!(#pattern => ::argosy_util::error::Explain::explain(_0)));
    }

    let detail = error.parse_args_with(parse_text)?;
    let hint = match take_attribute(&mut variant.attrs, "hint") {
        Some(hint) if is_transparent(&hint) => {
            let field = format_ident!("_{}", variant.fields.len().saturating_sub(1));
            return Ok(quote!(#pattern => {
                let cause = ::argosy_util::error::Explain::explain(#field);
                let #field = cause.detail;
                ::argosy_util::error::Message { detail: #detail, hint: cause.hint }
            }));
        }
        Some(hint) => {
            let hint = hint.parse_args_with(parse_text)?;
            quote!(Some(#hint))
        }
        None => quote!(None),
    };

    Ok(quote!(#pattern => ::argosy_util::error::Message { detail: #detail, hint: #hint }))
}

fn is_transparent(attribute: &Attribute) -> bool {
    attribute.parse_args::<Ident>().is_ok_and(|word| word == "transparent")
}

fn take_attribute(attributes: &mut Vec<Attribute>, name: &str) -> Option<Attribute> {
    let index = attributes
        .iter()
        .position(|attribute| attribute.path().is_ident(name))?;
    Some(attributes.remove(index))
}

/// Converts a format string and its arguments to an expression of the type `String`.
fn parse_text(input: ParseStream<'_>) -> Result<TokenStream> {
    let template = input.parse::<LitStr>()?.value();
    let template = LitStr::new(&bind_placeholders(&template), Span::call_site());
    let arguments = bind_fields(input.parse()?);
    Ok(quote!(::std::format!(#template #arguments)))
}

/// Replaces `{0}` with `{_0}`.
fn bind_placeholders(template: &str) -> String {
    let mut bound = String::new();
    let mut starts_placeholder = false;
    for character in template.chars() {
        if starts_placeholder && character.is_ascii_digit() {
            bound.push('_');
        }
        starts_placeholder = character == '{' && !starts_placeholder;
        bound.push(character);
    }
    bound
}

/// Replaces `.0` with `_0` and `.name` with `name` where they start an operand.
fn bind_fields(arguments: TokenStream) -> TokenStream {
    let mut bound = Vec::new();
    let mut tokens = arguments.into_iter().peekable();
    while let Some(token) = tokens.next() {
        let starts_operand = match bound.last() {
            Some(TokenTree::Punct(previous)) => !matches!(previous.as_char(), '.' | '?'),
            previous => previous.is_none(),
        };
        let is_field = starts_operand && matches!(&token, TokenTree::Punct(dot) if dot.as_char() == '.');
        match (token, tokens.peek()) {
            (_, Some(TokenTree::Ident(_))) if is_field => {}
            (_, Some(TokenTree::Literal(index))) if is_field => {
                bound.push(format_ident!("_{}", index.to_string()).into());
                tokens.next();
            }
            (TokenTree::Group(group), _) => {
                bound.push(Group::new(group.delimiter(), bind_fields(group.stream())).into());
            }
            (token, _) => bound.push(token),
        }
    }
    bound.into_iter().collect()
}

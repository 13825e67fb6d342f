//! Expands [`macro@crate::dyn_async`].

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{
    Block, Error, FnArg, ImplItem, Item, Lifetime, ParenthesizedGenericArguments, Result, ReturnType, Signature,
    TraitItem, TypeReference, parse_quote,
};

pub(crate) fn expand(mut item: Item) -> Result<TokenStream> {
    match &mut item {
        Item::Trait(definition) => {
            for member in &mut definition.items {
                if let TraitItem::Fn(method) = member {
                    box_future(&mut method.sig, method.default.as_mut());
                }
            }
        }
        Item::Impl(implementation) => {
            for member in &mut implementation.items {
                if let ImplItem::Fn(method) = member {
                    box_future(&mut method.sig, Some(&mut method.block));
                }
            }
        }
        other => return Err(Error::new_spanned(other, "expected a trait or its implementation")),
    }
    Ok(quote!(#item))
}

/// Gives every elided lifetime of the parameters one name.
struct OneLifetime {
    name: Lifetime,
    is_used: bool,
}

impl OneLifetime {
    fn name(&mut self) -> Lifetime {
        self.is_used = true;
        self.name.clone()
    }
}

impl VisitMut for OneLifetime {
    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert_with(|| self.name());
        visit_mut::visit_type_reference_mut(self, reference);
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = self.name();
        }
    }

    /// The lifetimes in `Fn(&T)` belong to each call.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut ParenthesizedGenericArguments) {}
}

fn box_future(signature: &mut Signature, body: Option<&mut Block>) {
    if signature.asyncness.take().is_none() {
        return;
    }

    let mut lifetime = OneLifetime {
        name: Lifetime::new("'call", Span::call_site()),
        is_used: false,
    };
    // The future owns every argument, whether or not the body uses it.
    let mut bindings = Vec::new();
    for (position, input) in signature.inputs.iter_mut().enumerate() {
        match input {
            FnArg::Receiver(receiver) => {
                let this = receiver.self_token;
                if let syn::ReceiverKind::Reference(_, name, _) = &mut receiver.kind {
                    *name = Some(lifetime.name());
                }
                bindings.push(quote!(let _owned = &#this;));
            }
            FnArg::Typed(parameter) => {
                lifetime.visit_type_mut(&mut parameter.ty);
                let argument = format_ident!("argument_{position}", span = Span::mixed_site());
                let pattern = std::mem::replace(&mut *parameter.pat, parse_quote!(#argument));
                if body.is_some() {
                    bindings.push(quote!(let #argument = #argument; let #pattern = #argument;));
                } else {
                    *parameter.pat = pattern;
                }
            }
        }
    }

    let output = match &signature.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    let name = &lifetime.name;
    let bound = if lifetime.is_used {
        signature.generics.params.insert(0, parse_quote!(#name));
        quote!(+ #name)
    } else {
        quote!()
    };
    signature.output = parse_quote!(-> ::std::pin::Pin<::std::boxed::Box<dyn Future<Output = #output> + Send #bound>>);

    if let Some(body) = body {
        let statements = &body.stmts;
        // The first `return` gives the block its type, so that the others can coerce to it.
        *body = parse_quote!({
            ::std::boxed::Box::pin(async move {
                if let Some(output) = None::<#output> {
                    return output;
                }
                #(#bindings)*
                #(#statements)*
            })
        });
    }
}

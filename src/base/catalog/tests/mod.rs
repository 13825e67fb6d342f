//! Tests of the state machine together with the stores and the encoding of `argosy-model`.

mod account_store;
mod encoding;
mod providers;

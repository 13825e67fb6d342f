//! Applies cluster commands: bootstrap, join tokens, node admission, data key and feature level. Performs no I/O.

use std::net::SocketAddr;

use super::replica::RowWriter;
use super::rows::{self, NodeRowV1, TokenRowV1, TokenUseV1};
use crate::envelope::{AdmitNode, ApplyResult, CaV1, ClusterCommand, CommandRejection};
use crate::limits::MAX_JOIN_TOKENS;
use crate::{ApplyContext, CodecError, StateMachine, TokenRedemption};

/// Applies one command. Fails if it sets a feature level above `max_feature_level`, which this build cannot run.
pub(in crate::raft) fn apply<M: StateMachine>(
    writer: &mut RowWriter<'_, M>,
    revision: u64,
    command: &ClusterCommand,
    max_feature_level: u32,
) -> Result<ApplyResult, CodecError> {
    let mut settings = writer.settings()?;
    let reject = |reason| Ok(ApplyResult::Rejected(reason));

    match command {
        ClusterCommand::Bootstrap {
            name,
            node,
            feature_level,
            data_key_id,
        } => {
            if settings.next_node != 0 {
                return reject(CommandRejection::AlreadyBootstrapped);
            }

            check_level(*feature_level, max_feature_level)?;
            settings.feature_level = *feature_level;
            settings.data_key_id = *data_key_id;
            settings.next_node = node + 1;
            register_node(writer, *node, name);
        }
        ClusterCommand::IssueJoinToken {
            token,
            secret_hash,
            expires_ms,
        } => {
            evict_token_if_full(writer)?;
            let row = TokenRowV1 {
                secret_hash: *secret_hash,
                expires_ms: *expires_ms,
                used: None,
            };
            let key = rows::token_key(token);
            if !writer.rows().contains_key(&*key) {
                writer.put(key, &row);
            }
            return Ok(ApplyResult::Done { revision });
        }
        ClusterCommand::AdmitNode(admit) => return admit_node(writer, revision, admit),
        ClusterCommand::SetDataKey { key_id } if *key_id < settings.data_key_id => {
            return reject(CommandRejection::StaleValue);
        }
        ClusterCommand::SetDataKey { key_id } => settings.data_key_id = *key_id,
        ClusterCommand::SetFeatureLevel { level } if *level < settings.feature_level => {
            return reject(CommandRejection::StaleValue);
        }
        ClusterCommand::SetFeatureLevel { level } => {
            check_level(*level, max_feature_level)?;
            settings.feature_level = *level;
        }
        ClusterCommand::SetPermanentLearner { node, permanent } => {
            if !writer.rows().contains_key(&*rows::node_key(*node)) {
                return reject(CommandRejection::NodeUnknown);
            }

            if *permanent {
                writer.put_raw(rows::permanent_learner_key(*node), [1_u8].as_slice().into());
            } else {
                writer.remove(rows::permanent_learner_key(*node));
            }
            return Ok(ApplyResult::Done { revision });
        }
        ClusterCommand::SetCa(ca) => return set_ca(writer, revision, ca),
        ClusterCommand::ForgetNode { node } => {
            let Some(row) = rows::get::<NodeRowV1>(writer.rows(), &rows::node_key(*node))? else {
                return reject(CommandRejection::NodeUnknown);
            };

            writer.remove(rows::node_key(*node));
            writer.remove(rows::name_key(&row.name));
            writer.remove(rows::permanent_learner_key(*node));
            return Ok(ApplyResult::Done { revision });
        }
    }

    writer.put(rows::settings_key(), &settings);
    Ok(ApplyResult::Done { revision })
}

/// Forgets all join tokens and all nodes, and registers `node` as the first node of a new epoch.
pub(in crate::raft) fn start_epoch<M: StateMachine>(
    writer: &mut RowWriter<'_, M>,
    node: u64,
    name: &str,
    next_node: u64,
    data_key_id: u32,
) -> Result<(), CodecError> {
    let old = writer.rows().clone();
    for (key, _) in rows::tokens(&old) {
        writer.remove(key.to_vec());
    }
    for (id, name) in rows::ClusterRows::new(old).nodes() {
        writer.remove(rows::node_key(id.0));
        writer.remove(rows::name_key(&name));
        writer.remove(rows::permanent_learner_key(id.0));
    }
    register_node(writer, node, name);
    let mut settings = writer.settings()?;
    settings.next_node = next_node;
    settings.data_key_id = data_key_id;
    writer.put(rows::settings_key(), &settings);
    Ok(())
}

/// Checks that a build that supports up to `max_level` can run in a cluster at `level`.
pub(in crate::raft) fn check_level(level: u32, max_level: u32) -> Result<(), CodecError> {
    if level <= max_level {
        return Ok(());
    }
    Err(CodecError {
        item: "feature level",
        reason: format!(
            "the cluster is at level {level}, but this build supports at most {max_level}; install the \
                 release that the other nodes run and restart this node"
        ),
    })
}

/// Stores a newer CA, or retires the predecessor of the stored one. Repeating either command changes nothing.
fn set_ca<M: StateMachine>(writer: &mut RowWriter<'_, M>, revision: u64, ca: &CaV1) -> Result<ApplyResult, CodecError> {
    match rows::get::<CaV1>(writer.rows(), &rows::ca_key())? {
        Some(stored) if stored.certificate == ca.certificate => {
            if ca.previous.is_none() {
                writer.put(rows::ca_key(), ca);
            }
        }
        Some(stored) if stored.generation >= ca.generation => {
            return Ok(ApplyResult::Rejected(CommandRejection::StaleValue));
        }
        _ => {
            // A node would reveal such a token to anyone who holds the key of the old CA.
            let tokens: Vec<_> = rows::tokens(writer.rows()).map(|(key, _)| key.to_vec()).collect();
            tokens.into_iter().for_each(|key| writer.remove(key));
            writer.put(rows::ca_key(), ca);
        }
    }
    Ok(ApplyResult::Done { revision })
}

fn register_node<M: StateMachine>(writer: &mut RowWriter<'_, M>, node: u64, name: &str) {
    writer.put(rows::node_key(node), &NodeRowV1 { name: name.to_owned() });
    writer.put_raw(rows::name_key(name), node.to_be_bytes().as_slice().into());
}

fn admit_node<M: StateMachine>(
    writer: &mut RowWriter<'_, M>,
    revision: u64,
    admit: &AdmitNode,
) -> Result<ApplyResult, CodecError> {
    let token_key = rows::token_key(&admit.token);
    let token: Option<TokenRowV1> = rows::get(writer.rows(), &token_key)?;
    let Some(mut token) = token.filter(|token| token.secret_hash == admit.secret_hash) else {
        return Ok(ApplyResult::Rejected(CommandRejection::TokenUnknown));
    };

    if let Some(used) = &token.used {
        let same_request = used.request_hash == admit.request_hash;
        let node_exists = writer.rows().contains_key(&*rows::node_key(used.node));
        return Ok(if same_request && node_exists {
            ApplyResult::Admitted { node: used.node }
        } else {
            ApplyResult::Rejected(CommandRejection::TokenUsed)
        });
    }

    if admit.now_ms >= token.expires_ms {
        return Ok(ApplyResult::Rejected(CommandRejection::TokenExpired));
    }
    if writer.rows().contains_key(&*rows::name_key(&admit.name)) {
        return Ok(ApplyResult::Rejected(CommandRejection::NameTaken));
    }

    let mut settings = writer.settings()?;
    let context = ApplyContext {
        revision,
        feature_level: settings.feature_level,
    };
    let redemption = TokenRedemption {
        token: admit.token,
        node: &admit.name,
        address: admit.peer_address.parse::<SocketAddr>().ok().map(|peer| peer.ip()),
        now_ms: admit.now_ms,
    };
    if !writer.redeem_join_token(context, redemption) {
        return Ok(ApplyResult::Rejected(CommandRejection::TokenRevoked));
    }

    let node = settings.next_node.max(1);
    settings.next_node = node + 1;
    token.used = Some(TokenUseV1 {
        node,
        request_hash: admit.request_hash,
    });

    writer.put(rows::settings_key(), &settings);
    writer.put(token_key, &token);
    register_node(writer, node, &admit.name);

    Ok(ApplyResult::Admitted { node })
}

/// Evicts the token that expires first if the number of tokens has reached the limit.
fn evict_token_if_full<M: StateMachine>(writer: &mut RowWriter<'_, M>) -> Result<(), CodecError> {
    let mut earliest: Option<(u64, Vec<u8>)> = None;
    let mut count = 0;
    for (key, _) in rows::tokens(writer.rows()) {
        count += 1;
        if let Some(row) = rows::get::<TokenRowV1>(writer.rows(), key)?
            && earliest
                .as_ref()
                .is_none_or(|(expires_ms, _)| row.expires_ms < *expires_ms)
        {
            earliest = Some((row.expires_ms, key.to_vec()));
        }
    }
    if count >= MAX_JOIN_TOKENS
        && let Some((_, key)) = earliest
    {
        writer.remove(key);
    }
    Ok(())
}

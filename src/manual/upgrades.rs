//! # Releases side by side
//!
//! Nodes are upgraded one by one, while the others serve. Some things all nodes must do alike. They begin with them once
//! all know them: the cluster has a *feature level*, which the leader raises by itself when every member has said that it
//! supports the next one, learners too. A node that meets a command or a level that it does not know, or is sent a
//! snapshot of a newer format, stops with advice instead of guessing.
//!
//! | Level | Since all nodes support it |
//! |---|---|
//! | 2 | bans that the cluster makes by itself have a share of their own, of the bans and of the history; a service can have another `connections_max` than 20,000 |
//! | 3 | a service can have a `portal_name`; of revocation lists that are fetched one after the other the history tells the last |
//! | 4 | a storage can say that it `ignores_case`; a node whose clock is wrong goes by the others'; an account's own `sessions_max` holds over all nodes, before on each |
//!
//! ## What to look at before an upgrade to level 4
//!
//! Once the last node is upgraded:
//!
//! * **An account's `sessions_max`** is the most sessions on all nodes together. With 2 an account could have two on each
//!   of three nodes, six in all, and then has two: raise it where clients need more.
//! * **Clocks** are compared. Look into `argosy status` for one that is wrong ([`consistency`](super::consistency)).
//! * **Storages that ignore case** (SMB, vfat) should get `ignores_case`.
//!
//! On each node as soon as it is upgraded:
//!
//! * Where a storage ignores case, a denial of `/secret` holds for `/SECRET` too, also before the setting says so
//!   ([`access`](super::access)).
//! * FTP in TLS refuses clients that offer only other protocols in the handshake (ALPN), such as curl from before the
//!   middle of 2016 ([`ftp`](super::ftp)).
//! * An account with over half of a service's sessions on a node gets none of the last tenth. Where one account is to
//!   have them all, give it a `sessions_max`.
//! * A revocation list is not fetched where a redirection leads to another address inside your network: make that
//!   address the `revocation_source`.
//! * Of two host keys of one algorithm the later is not shown by its certificate either. Where clients count on that
//!   certificate, have the first key signed ([`ssh`](super::ssh)).
//! * `argosy apply` leaves alone what is as its file says. With `inactive_days_max`, idle accounts that a file applied
//!   every night has kept usable are shut once their days are over ([`access`](super::access)).
//! * A stop takes 8 s longer where a balancer asks for `/health/ready`. `stop_notice_seconds` changes that; an
//!   `argosy.toml` that is there already does not name it ([`connections`](super::connections)).
//!
//! ## The way back
//!
//! As long as one member runs the release before, or is down, the level is not raised, and each node can go back. Once
//! all run the new one, a higher level is in force a moment later, and there is no way back: so try the new release on
//! all nodes but one first. A node that is taken back too late stops with advice, and goes on once it has the new one
//! again.
//!
//! Take `stop_notice_seconds` out of a node's `argosy.toml` before it goes back to a release that knows no level 4: that
//! one does not start with a setting that it does not know.
//!
//! ## While both run
//!
//! Either may lead. What a release brings or mends holds on the nodes that run it; what all must do alike, from the last
//! upgrade on. Until then a change of a file's WebDAV properties can be lost to another that is made at the same moment
//! through a node of the release before.
//!
//! Settings that need a higher level are refused with the reason until it is in force.
//!
//! **A level that does not rise** (`feature_level` in `argosy status --output json`) waits for a member: one that is
//! down, had to stop, or runs an older release. Upgrade or start it, or remove it for good. A machine that joins with a
//! release older than the level in force stops too, and gets its vote once it is upgraded.
//!
//! **A first start** after an upgrade, or after the way back, can say that the applied state cannot be used and is
//! rebuilt: releases lay it out differently. It comes whole from the snapshot and the log, some seconds later.
//!
//! ## For who changes the program
//!
//! Everything stored or sent starts with a format version. A type of a released version is never changed; a new shape is
//! a new version with a conversion. Fixtures of stored bytes are tests. A new command, or an apply that gives another
//! result, needs a higher level; the words of a refusal are part of the result.

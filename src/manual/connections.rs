//! # Connections before a login, and who is kept out
//!
//! ## In what order a connection is looked at
//!
//! 1. A place among those that have not signed in (`max_unauthenticated`). Without one it is closed at once: no byte
//!    is read, no task is begun.
//! 2. From one of the service's `proxy_networks` (or the node's own, in `nodes`): a PROXY header of version 1 or 2
//!    must come within 5 s. From there on the address that it names is the client's, for limits, networks, bans,
//!    sessions and the journal. A header that is missing, malformed, too long (107 bytes; 4096 with TLVs), wrong by
//!    its checksum, or for anything but TCP over IP ends the connection, so that a mistake in the balancer is seen.
//!    `LOCAL` and `UNKNOWN` (health checks) count as the balancer's own address. A balancer that only opens and
//!    closes the port leaves no event.
//! 3. From any other network a PROXY header is never read as one: the connection ends, is counted
//!    (`argosy_listener_proxy_errors_total`) and recorded.
//! 4. The service's `allowed_networks`, then bans, then `max_unauthenticated_per_address`,
//!    `max_connections_per_address` and `max_connections`: the last two count all connections of the service on the
//!    node, also those that have signed in. An IPv4 address and its form mapped into IPv6 are one address; an IPv6
//!    client counts by its /64, which one customer holds as a whole. Of those that have not signed in its /48 has four
//!    times as many as one address. What a translator made of an IPv4 address counts by itself where it uses
//!    `64:ff9b::/96` or `64:ff9b:1::/48`; with any other prefix all its clients are one address, and a balancer with
//!    PROXY headers serves them better.
//! 5. TLS, where the service begins with it, within 15 s of the accept. A client that is refused in the handshake has 2 s
//!    to read why, and no longer counts meanwhile.
//!
//! The admin port is opened by the same loop. Its balancers stand in each node's `argosy.toml`
//! (`admin_proxy_networks`), so that a mistake in what all nodes share shuts nobody out. It takes 512 connections, 64
//! of one address. Connections are not refused for a *ban* there, requests are, with 403: all that need a token,
//! whether it is valid or not, and a watch that runs ends. `/health/*` and `/metrics` always answer, for behind a
//! balancer that sends no header every client has the balancer's address, and one banned guesser would take the health
//! checks with it. Root on the node's local socket is never banned, and can lift every ban.
//!
//! Refusals, of connections and of logins, are all counted; in a flood 20 a second of each are recorded one by one, by
//! service, and the next one tells how many were not. After some minutes of a flood only one a second is recorded, so
//! that older events are not pushed out of the journal.
//!
//! ## A client that is gone without a word
//!
//! Where the power or the network fails nobody says goodbye. After a minute of silence the node's kernel asks the
//! client's whether it is still there, then each minute; ten questions without an answer end the connection, also where
//! `idle` is `0s`. That also keeps firewalls from forgetting the control connection of FTP during a long transfer.
//!
//! ## When a port closes
//!
//! Nothing new is accepted at once. A port that *moves* disturbs nobody: sessions go on without an end. A service
//! that is switched *off*, and a node that stops, tell their connections: who has not signed in, or has moved nothing
//! for 2 s, is sent away; a transfer goes on for `drain` (at most 10 s when the node stops) and is then ended.
//! *Removing* a service ends its sessions at once.
//!
//! A node that is told to stop (SIGTERM) lets a balancer know before its ports close: `/health/ready` fails, and new
//! connections are still taken. That lasts 8 s where a balancer has kept asking there, which is enough for HAProxy's
//! usual checks, and no time where none has. A second signal ends it.
//!
//! Other balancers need `shutdown_delay` in `argosy.toml`, at most `10m`: the time between two checks, times the
//! failed checks that the balancer waits for, and a little more. With more than `30s`, raise `TimeoutStopSec=` of the
//! systemd unit by as much.
//!
//! ## Failed logins
//!
//! A password that is wrong, or right for an account that may not sign in, is a failure of the address and of the
//! account claimed. Keys are no guesses and are not counted; nor is a try that the node was too busy to look at. Each
//! failure makes the next try wait longer (`login_delay`). A login that holds takes back what failed to its
//! account from the same address. What others guessed at it from elsewhere goes on to delay them, but nobody where the
//! account signed in from within the last 24 hours, as far as the node remembers.
//!
//! Every node tells the leader its own counts at each failure and holds the answer back, for at most a second, until
//! the leader has added them up. When the sum over all nodes reaches `max_failures_per_address` the leader makes a ban
//! of the address (its /64 for IPv6) for `ban_duration`; so an attack over three nodes has the same number of tries as
//! one on a single node, and those that were under way at that moment. A new leader hears each node's counts again with
//! that node's next failure. A node that *starts again* has forgotten its own counts, but the leader has not, and adds
//! to them what the node counts from then on. A *leader* that starts again has forgotten both its own counts and the
//! sum: that gives whoever guesses at most one fewer than the limit of further tries before the ban, each with its
//! delay and its hash. Nobody but who administers the nodes can restart them, and a ban that was made outlives every
//! restart, for it stands in the catalog. Without a leader each node refuses by its own count once it reaches its share
//! (the limit divided by the voters, at least one), and says so in the journal.
//!
//! Who holds a /56 or a /48 of IPv6 has 256 or 65,536 networks of /64, and would have fresh tries in each. So failures
//! count for the /56 and the /48 around the address too: four times `max_failures_per_address` ban the /56, sixteen
//! times the /48, for `ban_duration` (`auto-network-...` among the bans). They are counted in spans as long as a ban,
//! or as the memory if that is shorter. One /64 adds no more than `max_failures_per_address`, also where logins that
//! hold keep it from being banned itself, so that it never bans its neighbours. As others may be in such a network, its
//! ban is mild: it refuses passwords alone, not where the account signed in from within the last 24 hours as far as the
//! node remembers, and ends no session. The wider count delays nobody. If an administrator edits such a ban, even
//! only its expiry, it becomes a manual ban: it then applies to every authentication method and closes sessions.
//! Networks in `throttle.allow` are exempt from automatic bans.
//!
//! `max_failures_per_account` does the same for accounts and is 0, off, by default: whoever knows a name could use it
//! to lock its owner out. Where it is on,
//!
//! * such a ban holds for passwords alone: keys go on letting in, and sessions that run go on;
//! * it does not hold where the account signed in from within the last 24 hours, as far as the node remembers;
//! * failures from outside the account's own `allowed_networks` ban the address alone; they make others from outside
//!   wait, as they would for a name that does not exist, and nobody inside;
//! * a banned try costs a hash and answers as a wrong password does, and as late, so that nobody learns that the account
//!   exists; names that do not exist are never banned.
//!
//! A ban that an *administrator* makes, of a network or an account, holds for every proof and ends what runs. Bans are
//! objects: `argosy ban list`, `argosy ban delete NAME`; one that has ended keeps nobody out, and the leader removes
//! it. One that would shut out the address from which it is asked for is refused. What was counted is settled by the
//! ban, so that lifting it gives a new start (the delay of the next try fades by itself). Of the bans that the cluster
//! makes by itself 10,000 hold at one time: the one that ends first makes room for the next, and administrators always
//! have as many for their own. No rollback makes or lifts one. Networks in `throttle.allow` are never delayed, counted
//! or banned, not even by an administrator's ban of a wider network: name only what you trust, and never the balancer's
//! own network.
//!
//! Events: `ban-started` and `ban-ended` on each node that keeps it, `connection-banned` for what it turned away, and
//! `login-failed` with the ban's name for a login on a connection that was open already, or a request to the admin
//! API.

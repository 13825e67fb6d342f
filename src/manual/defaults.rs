//! # Defaults, argued
//!
//! | Setting | Default | Why |
//! |---|---|---|
//! | key exchange | `mlkem768x25519-sha256`, then `curve25519-sha256` | recorded traffic stays closed to a later quantum computer; every client of the last ten years has the second |
//! | TLS | 1.2 and 1.3, AEAD and ephemeral keys alone, `X25519MLKEM768` first | see [`tls`](super::tls) |
//! | host key | Ed25519 | small, fast, no bad random number can leak it; RSA and ECDSA can be added for old clients |
//! | password hash | argon2id, 19 MiB, 2 passes | the figures that OWASP recommends; a login costs tens of milliseconds of one core |
//! | login grace | 60 s | a person types a password in that time; a silent peer does not hold a place for longer |
//! | tries per connection | 6 | a client offers several keys before it asks for a password |
//! | delay after a failed login | 0.5 s, doubling to 10 s | by address and by account, so that neither many accounts nor many addresses help a guesser |
//! | failures that ban an address | 20 in 15 min, for 15 min | a person who forgot a password stays far below; a guesser gets 80 tries an hour through all nodes together |
//! | failures that ban an IPv6 /56, a /48 | 80, 320 in 15 min: 4 and 16 times those of an address | no customer's guesses from one network ban the neighbours; who holds them all gets no fresh tries in each |
//! | failures that ban an account | off | whoever knows a name could lock its owner out |
//! | connections in all | 20,000 | each of the 2,000 sessions that a service has at most may come by as many connections as a browser opens |
//! | connections of one address | 1,000 | partners behind one address, and yet not all of a node |
//! | drain | 30 s | small transfers end; a port that is switched off is soon off |
//! | notice before a stop (`shutdown_delay`) | 8 s where a balancer keeps asking, else none | HAProxy's usual checks see it in that time; see [`connections`](super::connections) |
//! | connections not signed in | 200 in all, 20 for one address, 80 for an IPv6 /48 | neither one address nor who holds many can take every place |
//! | idle | 15 min | long enough for people, short enough for forgotten clients |
//! | keepalive (SSH) | 60 s, three unanswered | a dead peer is noticed in three minutes, and firewalls do not forget idle sessions |
//! | durability | strict | an answered upload survives a power cut |
//! | free space that uploads leave (`reserve`) | 1 GiB | where a node's data shares the disk, uploads are refused first, and changes go on; see below |
//! | a storage that ignores case (`case_insensitive`) | no | most do not, and there `a` and `A` are two files; a node that finds one that does says so ([`access`](super::access)) |
//! | interrupted uploads | kept | a partner on a bad line resumes instead of starting again |
//! | grants of a home mount | everything | it is the account's own folder |
//! | grants of a further mount | nothing | silence is deny |
//! | password rules | 8 characters, nothing else | what a partner's system generates passes; age and history make people write passwords down, so they are asked for on purpose |
//! | sizes, names, hours, rates | no limit | a limit that nobody asked for looks like a fault |
//! | idle accounts | stay usable | a partner may send once a year; `max_inactivity` says otherwise |
//! | stale nodes | go on serving | a node that lost the others still serves its partners; `max_staleness` says otherwise |
//!
//! ## A disk for files and for a node's data
//!
//! Changes are refused while the leader's data folder has less than 64 MiB free, or its quota is used up. A storage's
//! `reserve` keeps uploads from taking that room. `0` gives this up: uploads may fill the disk, and then nobody
//! can change anything until there is room again. Set it only where no node's data is on the same file system. A small
//! reserve gives it up too: an open upload looks at the room left after every 16 MiB, so leave 64 MiB and 16 MiB for
//! each upload that may run at one time.

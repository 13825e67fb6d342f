//! # FTP and FTPS
//!
//! **Three kinds of services.** `ftp` is in clear: names, passwords and files are for everybody on the way to read and
//! to change. Nothing makes such a service but an administrator. `ftps` begins in clear and goes on in TLS after
//! AUTH TLS; by default nobody signs in before, and no file or listing moves without (`require_tls_control`,
//! `require_tls_data`). `ftps-implicit` is in TLS from the first byte. What a client sent in clear after AUTH is
//! forgotten. CCC, which ends TLS on the control connection, is refused.
//!
//! **Clients that offer another protocol** in the TLS handshake (ALPN), and not FTP, are refused. Browsers do that.
//! Where a web site shows the same certificate, somebody on the way could else lead a browser here, and have its
//! request, cookies and all, stored as an upload. Clients that offer nothing come in. A curl from before the middle of
//! 2016 offers HTTP also for FTP: there `--no-alpn` helps.
//!
//! **Accounts** sign in by password, by the certificate that the client shows in TLS (it counts as a key), or by both
//! where the account asks for both. One whose password has to be changed first cannot come in: FTP has no way to do
//! that. A client that has shown a certificate shows the same one on each data connection, or resumes the session in
//! which it did; with another, or with none, nothing moves (522). Once the certificate is revoked its session ends, also
//! one that came in by password, as long as the service asks for certificates at all.
//!
//! **Data connections.** Passive ones come to `passive_ports`, which a firewall must let through to every node; a
//! session waits on a random one of them for one connection. Clients in IPv4 that use PASV are told an address:
//! the one that they came to (with a PROXY header, the one in the header), or `passive_address`, for all, for a node, or
//! for clients of a network. EPSV tells the port alone. Whose connection is taken is `data_peer`: the same address as the
//! control connection's; the same network, for clients behind several addresses; or whoever resumes the TLS session of
//! the control connection, which is the only one that a neighbour behind the same address cannot fake. Clients must
//! know how to resume; FileZilla and WinSCP do, others not always. There the control connection always begins a session
//! of its own. Who uses each ticket once has to read data connections to their end, after an upload too: the next tickets
//! come with it. Who has signed in by a certificate alone may also show it anew, from the same address; with a password
//! besides that is not enough, as others may have the same certificate. A stranger who reaches the port first gets
//! nothing and does not keep the client from it: up to 8 connections are tried at one time. One that does not resume is
//! refused (522) once no other has come for two seconds.
//!
//! Sessions of one client that wait at one time need a port each, with `resumed` all sessions do: be generous with
//! ports. A connection from a balancer's network carries a PROXY header exactly when its control connection did. In TLS
//! a data connection shows the certificate that its control connection has shown, also once the service has a new one:
//! clients compare the two.
//!
//! In active mode the server connects to the client, only to its own address (else 501) and to no port below 1024 (504),
//! and from no fixed port; `active` switches it off.
//!
//! **When an upload is whole.** In TLS the client says that it was all (close_notify); without it nothing is published,
//! unless the service is `allow_missing_close_notify` for clients that never say it: then such an upload is judged like
//! one in clear. There is no such word there: the end of the data connection is all that the server sees. An upload
//! without the word is published only if the control connection still lives at that moment and, where the client sent
//! ALLO, the length is right. What remains: a client whose data connection alone is ended by something between (a
//! firewall, a balancer) looks as if it had sent all. Where that matters, use TLS, or have clients send ALLO, or upload
//! under another name and rename.
//!
//! What was interrupted is kept or removed as the storage says; REST with STOR, or APPE, goes on with it. What it had
//! beyond REST goes. An upload that begins anew (STOR without REST) replaces the old file at its end; one that goes on
//! with an existing file writes into it in place. If the one that was to replace a file was interrupted, the old file
//! is still there: to go on in it would mix the two, and is refused (550; in SFTP as a failure) for as long as what
//! came is kept, or until the new one was sent as a whole or the old one was removed, replaced or changed. Where the
//! storage keeps nothing of interrupted uploads, clients must not resume.
//!
//! **Names** are bytes, and should be UTF-8. TYPE A converts ends of lines (CR LF on the wire, LF in the file), only
//! from the first byte on, and SIZE is not known in it. Times are UTC. MDTM tells one, and sets it where a time stands
//! before the name and no file has both as its name. A rename replaces what has the new name, where the account may
//! overwrite it. LIST and NLST take a pattern (`*`, `?`, `[a-z]`) in the last part of the path. What NLST tells can be
//! asked for as it is: the folder that the client has named stands before each name. What the account may do to a file
//! or folder is the fact `perm` of MLST and MLSD, once the client has chosen it by OPTS MLST. Where patterns have a say
//! in it, only MLST tells it: large folders would be listed more slowly.
//!
//! **Time-outs.** `idle` for a session without a command or a transfer, `data_idle` for a transfer in
//! which the client moves nothing, `minimum_rate` for one in which it moves too little over half a minute. Time that a
//! transfer waits for a rate limit of its own does not count.
//!
//! **Where a change to an account ends its session**, 421 says that the access was changed, and on purpose not what:
//! the reason stands in the event `session-ended`.
//!
//! **Where an RFC is not followed.** REIN ends the session and keeps TLS, where RFC 4217 (13) ends that too: names and
//! passwords of whoever signs in next would be in clear, and whoever is on the way could have the connection go back to
//! clear unseen. For the same reason CCC is refused. A client that wants to begin in clear connects anew. Where the
//! service was changed since the connection began, REIN ends the connection too (421). MLST and MLSD have no fact
//! `unique`, which RFC 3659 (7.5.10) would like to see: the numbers by which a system tells files apart differ, on some
//! shared storages, from node to node, and the same file would look like two.

//! # SSH: algorithms, host keys, proofs
//!
//! **Policies.** A service names one of four, or lists of its own; `argosy_auth::ssh_algorithms` holds the table. `standard` is
//! the default. `modern` has ML-KEM as its only key exchange: OpenSSH before 9.9 and many other clients cannot come in.
//! `compatible` adds what older partners need, among them all that stands on libssh2 before 1.11: curl on Debian 12,
//! PHP's `ssh2`. `fips-names` has names that FIPS 140-3 approves and claims no validated module; the service then needs
//! an ECDSA or RSA host key. A change holds from the next handshake on; sessions that run keep what they agreed on,
//! also when they agree on new keys later.
//!
//! **Host keys.** A service shows one key of each algorithm: the first of its list, with its certificate if it has one.
//! Have the Ed25519 key signed first: while only another has a certificate, OpenSSH clients that know only the Ed25519
//! key ask for that certificate and are shut out, and the log warns of it. One that is not valid yet is refused.
//! A certificate that has ended is shown no more; the key itself still is. The end is told ahead like that of a TLS
//! certificate: by `certificate-expiring`, and by `argosy_certificate_expiry_timestamp_seconds` with the label `host_key`.
//!
//! **Rotation.** To move clients from one algorithm to another, show both for a while. A client cannot ask for one of two
//! keys of the *same* algorithm, so there the overlap is the clients': for a while they know both.
//!
//! 1. `argosy host-key create next`. Where clients trust an authority, have it sign the key, and
//!    `argosy host-key set next --certificate-file FILE`: these clients need nothing more.
//! 2. Give the others the `public` of `argosy host-key show next`, to keep beside the old one.
//! 3. `argosy service set sftp --host-key next --wait`, with its keys of other algorithms too. Sessions that run go on;
//!    naming the old key again is the way back.
//!
//! Clients do not learn the next key by themselves (OpenSSH's `UpdateHostKeys`): russh 0.67 lets a server neither send
//! `hostkeys-00@openssh.com` nor answer `hostkeys-prove-00@openssh.com`.
//!
//! **Exports** without credentials have neither private host keys nor their certificates. Applied where the key is,
//! both stay as they are; another cluster makes a key of its own, for which a certificate must be signed anew.
//!
//! **Proofs.** `password+key` is two steps of one connection, in either order. The first is answered as a partial
//! success, is forgotten with the user name, is judged again with the second, and both must hold for as long as the
//! session lasts. keyboard-interactive asks for the password and counts as one. DSA keys are taken where a service has
//! `legacy_dsa`, and nowhere else. Security keys (`sk-...`) let in; whether they were touched is left to the key: russh
//! 0.67 verifies their signatures and hands the flag for a touch to nobody, so that a key made with `no-touch-required`
//! lets in without one, unlike with OpenSSH's server.
//!
//! **User certificates.** Those of the service's `user_authorities` count as keys. They must name a principal that the
//! account answers to (its `principals`, or else its own name); one without principals is refused, and so is
//! `force-command`, as there are no commands here and a restriction must not be ignored. Where a service takes
//! certificates, an offered key is answered with "go on" whether it is known or not: only the signature shows whether a
//! certificate comes with it.
//!
//! **Many programs over one connection.** After 2,000 of them (one `md5sum` for each file, say) the connection ends
//! between two, as soon as nothing else is in use there. Clients that keep connections, such as rclone, connect anew by
//! themselves. Where it is always in use a further one is refused after 10,000.
//!
//! **WinSCP** moves files by SFTP, and works in its SCP mode too. There it asks for a shell and sends a fixed set of
//! commands: `cd`, `ls`, `mkdir`, `mv`, `cp`, `rm`, `chmod`, `ln`, `scp`. Each is looked up in a table and done by the
//! same decisions as everything else; there is no shell, nothing is run, and commands of one's own are refused but for
//! the hash commands. Only a client that calls itself WinSCP is answered so. Prefer SFTP: it resumes, and it is faster.
//!
//! **What a session is called** in lists, metrics and at its end: what its client asks for first, `sftp`, `scp` or
//! `exec` (the hash commands). The event of a login always says `sftp`, as nothing was asked for yet; that of an
//! operation on a file says by what it came.

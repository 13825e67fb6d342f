//! # What an account manages itself
//!
//! Its page is at `/account` of every service with the file manager; programs ask under `/api/account/v1`. Both need the
//! cluster to take changes; without a quorum they show what is known, and refuse the rest at once.
//!
//! **Tokens** are for programs: one stands in the place of the password for the file API and WebDAV, as
//! `Authorization: Bearer TOKEN` or, for clients that know nothing else, as the password beside the account's name. A
//! token has
//!
//! * a name, so that it can be told from others and deleted by itself;
//! * rights: `read` (see and download), `upload` (make new files and folders; nothing is read, replaced or removed) or
//!   `all`;
//! * a folder, at which and below which it holds;
//! * an end, or none.
//!
//! It never does more than its account may at that moment, it does not sign in by SFTP or FTP, and it neither sees nor
//! changes what lets its account in. What it was not made for is refused with 403 and the type
//! `urn:argosy:problem:beyond-token`. It begins with `argosy_account_`, has 256 random bits and names its account; the
//! cluster keeps a hash alone, so it is shown once. An account has at most 50.
//!
//! A token ends at its end, when it is deleted by the account or an administrator, and while the account is disabled or
//! expired: what came in by it is closed on every node, with its transfers. It **stays when the password changes**, as
//! keys do, so that programs go on: whoever fears that somebody else knew the password deletes the tokens and keys that
//! he does not know, on the same page. It also stands for all that `required_auth` asks for, since whoever made it had
//! proven that; where programs must prove it too, keep the account from making tokens (below).
//!
//! | Request under `/api/account/v1` | What it does |
//! |---|---|
//! | `GET /tokens`, `POST /tokens`, `DELETE /tokens/NAME` | tokens; `{"name", "scope", "folder", "expires_at"}` makes one, and the answer alone has its `secret` |
//! | `GET /keys`, `POST /keys`, `DELETE /keys/ID` | SSH keys; `{"key", "comment", "expires_at"}` adds one |
//! | `POST /password` | `{"new"}`; the present one is the header's, or `password` beside a cookie. One that must be changed can be changed here |
//! | `GET /sessions`, `DELETE /sessions/ID` | where the account is signed in, on all nodes; a browser's session ends on all |
//! | `GET /openapi.json` | all this, for tools |
//!
//! ```text
//! curl -u alice https://files.example.org/api/account/v1/tokens \
//!      --json '{"name": "nightly", "scope": "upload", "folder": "/in", "expires_at": "2027-01-31T00:00:00Z"}'
//! curl -H "Authorization: Bearer $TOKEN" -T report.csv https://files.example.org/api/files/v1/tree/in/report.csv
//! ```
//!
//! **What an administrator sees and keeps.** `argosy account token list` and `delete`, or `tokens` of the account in the
//! admin API: names, scopes and expiry times, never a secret. `locked_credentials` of an account
//! (`--locked-credential`) names what it may not change by itself: `password`, `keys`, `tokens`. A password that must
//! be changed can be, all the same. Each change stands in the history as made by `account NAME`, and in the journal as
//! `credential-changed`.

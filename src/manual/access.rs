//! # Who may do what, and how much of it
//!
//! An account sees a tree of *mounts*, its own and those of its groups. What may be done in it, *grants* say: each
//! allows and denies operations below a path, or where a glob or a regular expression matches. Silence is no.
//!
//! ## Whose word counts
//!
//! For an operation at a path the tiers are asked in turn; the first in which any grant speaks of that operation at
//! that path decides, and within a tier one denial beats every allowance.
//!
//! | Tier | Whose grants |
//! |---|---|
//! | 1 | the account's: of its mount, its own `grants`, of its roles and the roles that they include |
//! | 2 | its groups', and the groups that those are in: of their mounts, their `grants`, of their roles |
//! | 3 | an account's home without grants of its own allows everything |
//!
//! | Example | Comes to |
//! |---|---|
//! | `readers` mount `/shared` with read and list, `writers` the same folder there with all; an account in both | all: the groups are one tier, and nobody denies |
//! | the same, and a third group denies `delete` below `/` | all but delete, for everybody in the third group |
//! | the same, and the account itself is granted `delete` below `/shared/mine` | there it may delete: its own tier speaks first |
//! | a group denies `delete` below `/`, an account in it has a home without grants | all but delete in its home |
//! | two groups mount different folders at `/shared` | the one that the account names first; the other is hidden with its grants |
//!
//! Of several mounts above a path the longest place wins; at the same place the account's own, then its groups' in
//! their order, then the groups of those. Whoever would inherit from over 200 groups or roles may do nothing, and is
//! told so when the account is changed.
//!
//! ## What follows from a grant
//!
//! * A change holds for what runs: each operation, each read and write of an open file and each publishing asks anew.
//! * The path behind a symbolic link needs the right too.
//! * Setting a file's size changes what is in it: that takes the right to overwrite beside the one to set attributes.
//! * A folder may be listed with all that is in it, whatever is granted on its entries. Folders that only lead to
//!   mounts can be listed by who has the mounts.
//! * Moving takes the right to rename at both ends. A folder stays where it is if something below either end is denied
//!   that would not be denied at the other end alike: a denial below a path, or a pattern that can match below one
//!   end and goes on differently after the other. `/**/*.exe` hinders no move, `/logs/*/*` hinders moves out of
//!   `/logs` and into it. A folder that may be renamed while nothing in it may, as by `/in/*`, is moved only to where
//!   the same may be done with what is in it; `/in/**` speaks of that too.
//!
//! ## Storages that ignore case
//!
//! SMB mounts, vfat, and folders with `casefold` take `/SECRET` and `/secret` for one name. Such a storage needs
//! `case_insensitive` (`argosy storage set NAME --case-insensitive true`). Grants, patterns, limits on files, the
//! scopes of tokens and locks of WebDAV then hold for every spelling, and a denial of one denies all. Mounts within the
//! storage, and folders that only lead to them, are reached by no other spelling than the one that is shown.
//!
//! * Letters are compared one by one, by Unicode; in names that are no UTF-8 only those of ASCII. A letter with an
//!   accent can be stored as one character or as two. These are two names here, though `casefold` and macOS take them
//!   for one: deny both there, or allow the wanted folders and deny none in them.
//! * A pattern that denies one spelling denies all, also one that leaves letters out: `/[!S]*` denies `/s`, and so `/S`
//!   too. In a grant that allows, it allows neither of them.
//! * A name that can be another file's is taken only as its folder lists it: a short one (`LETTER~1.TXT`), one with a
//!   colon or with accents apart from their letters, and one that ends in a dot or a space. New names of these forms
//!   are taken, but for those with such an end.
//! * Mount SMB with `mapposix`, the default, and vfat without `nonumtail`: else files have further names.
//!
//! A node looks for itself whether a storage ignores case: as it starts, every hour, and before the first upload. Where
//! the setting does not say so, the log, an event (`storage-unhealthy`) and `argosy_storage_unhealthy` do, and that
//! node judges as if it were set. Set it all the same: the others may not have looked yet, and locks go by the setting
//! alone.
//!
//! ## Limits
//!
//! An account and a service can each set limits; both hold.
//!
//! | Limit | What happens beyond it |
//! |---|---|
//! | `max_upload_size` | the write is refused and the upload fails as a whole: nothing is published, nothing kept for resume; setting a larger size is refused |
//! | `files_allowed`, `files_denied` | a file whose name (the last part of its path) is not allowed is neither uploaded, downloaded, linked nor renamed, from or to; denied wins over allowed. Folders are no files |
//! | `hours` | nobody signs in outside of them, and who is in is put out when they end; an unknown time zone keeps out |
//! | `max_sessions` | nobody signs in until a session has ended; an account's holds over all nodes together, a service's on each node ([`consistency`](super::consistency)) |
//! | `session_upload_rate`, `session_download_rate` | reads and writes of a session wait; a quarter of a second's bytes may pass at once |
//! | `upload_rate`, `download_rate` | the same for all sessions of the account, or of the service, on one node; sessions take turns |
//! | `allowed_networks`, `accounts`, `groups` of a service | others do not come in, and are put out when they are taken from the list; members through other groups count |
//!
//! Rates are about the network: a copy or a hash that the server makes by itself, from file to file, moves no bytes over
//! it and does not wait. `max_upload_size` holds for copies too.
//!
//! ## Passwords
//!
//! The settings say how long a password is, how hard to guess, after how many days it must be changed and how many
//! former ones may not come again; they are asked whenever an administrator or the account itself sets one. A refusal
//! names every broken rule. A password that must be changed proves who somebody is and lets in nowhere; a protocol that
//! can ask for a new one does so. Keys are not concerned.
//!
//! The estimate of entropy counts the alphabet and takes what can be foretold (runs, repetitions, the account's name,
//! the commonest words) for nearly nothing. It knows no dictionary: the length protects better.
//!
//! ## Idle accounts and stale nodes
//!
//! With `max_inactivity` an account that nobody used or changed for that long (such as `90d`) lets nobody in; nodes
//! report every few minutes, and when they stop, who was used, so a day counts once. Days only go forward, or a node
//! whose clock is behind would shut out everybody who uses it. Where the clocks of most nodes were far ahead, or that
//! of one that was alone, the accounts that were used then stay usable until that day has come. Disable or delete those
//! that nobody needs. `argosy apply` does not change an account that is as its file says, unless a password stands
//! there in clear and is set anew. In another cluster, where it makes the account, the days count from then.
//!
//! With `max_staleness` a node that has had no confirmed leader for so long refuses logins and operations.
//! `/health/ready` says so, and a balancer sends clients to the others.

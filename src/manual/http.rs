//! # HTTP and HTTPS
//!
//! **Two kinds of services.** `http` is in clear: names, passwords and files are for everybody on the way to read and to
//! change. With `redirect_port` it serves nothing, and sends every request on to HTTPS. `https` is in TLS; browsers are
//! told to come by HTTPS alone for `hsts`. Both speak HTTP/1.1, `https` HTTP/2 too.
//!
//! **The file API** is under `/api/files/v1/tree`: every file and folder of the account has its place there. Parts of a
//! path are percent-encoded bytes; one that is `.` or `..`, or holds an encoded slash, is refused, since whoever sends
//! it means another place than he names.
//!
//! | Request | What it does |
//! |---|---|
//! | `GET` a file | its bytes; one or several ranges, `If-Range`, `If-None-Match`, `If-Modified-Since` |
//! | `GET` a folder | a page of its entries by name (`limit`, `after`; `next` in the answer); with `Accept: application/x-ndjson` all of them as a stream of lines |
//! | `GET ?stat` | what is known of it; `checksum=sha-256` (or `sha-512`, `sha-1`, `md5`) reads the file for its checksum |
//! | `HEAD` | as `GET` without the body; 200 for a folder that is there |
//! | `PUT` | writes a file. It is there whole, under its name and on the disk, when the answer comes, or not at all. `If-Match` writes only in the place of what was read, `If-None-Match: *` only where nothing is; `Repr-Digest` or `Content-Digest` (sha-256, sha-512) is checked |
//! | `DELETE` | removes a file or an empty folder; with `?recursive` a folder and all in it; as for a copy, at most 100,000 entries, 32 MiB of paths, 64 folders deep |
//! | `POST ?mkdir` | makes a folder |
//! | `POST ?move-to=PATH`, `?copy-to=PATH` | moves or copies; a file there is replaced only with `overwrite`. A copied folder is there whole when the answer comes, or not at all. To another storage a move is a copy, and then what was copied is removed |
//! | `PATCH` | sets `modified` and `mode`, as JSON |
//!
//! `/api/files/v1/openapi.json` tells all of it to tools. Refusals are problem details (RFC 9457) whose type never
//! changes. Conditions of a `PUT` are judged when it begins, and once more when the file takes the place of the old
//! one: of several clients that write with the same `If-Match`, one is let through, whatever nodes they ask. Where the
//! file system has no locks that its machines share (NFS mounted with `nolock`), two nodes may let through one each
//! within the same moment. What came of an interrupted upload is told with `partial`: it is no file yet, and to
//! conditions nothing is there.
//!
//! **Uploads in steps** (tus 1.0) are under `/api/files/v1/uploads`. They go on through any node after a connection has
//! broken, and are kept for 24 hours after the last change.
//!
//! **Large folders.** A folder of more than 10,000 entries is read once for many pages, unless something in it came or
//! went since, or is mounted for the account: of a file that is written to in place, a page may then tell a size that
//! is up to half a minute old. The file manager does the same with folders that are too large to be sorted. Whoever has
//! several of the largest folders removed, moved or copied at one time is told to wait (503, `busy`).
//!
//! **Archives.** `GET /api/files/v1/archive?path=/a&path=/b` sends files and folders as one ZIP, made while it is sent:
//! nothing of it lies on a disk of the node, and it may be larger than any. `POST` takes the same as a form, up to 1,000
//! paths; `href=` takes them as listings have them. In it is what the account may read, with folders that are empty and
//! the times of the last changes; of links only those that were named themselves. It has at most 100,000 entries, 64
//! folders deep, and a session has at most 4 on their way. Files are not compressed. What cannot be read when its turn
//! comes breaks the download off; a part of an archive cannot be opened as if it were whole.
//!
//! Names stay as they are, unless they would lead elsewhere on the machine that unpacks them: backslashes, colons,
//! control characters and bytes that are no UTF-8 become `_`, and so do names of points and spaces alone. Of names that
//! would then be the same, all but one get a number: `a_b (2).txt`. Upper and lower case are left alone.
//!
//! **WebDAV** is under `/dav/`: see [`webdav`](super::webdav).
//!
//! **Signing in** is by name and password (Basic), by a token that the account has made for a program (Bearer; see
//! [`own_account`](super::own_account)), by the certificate that the client shows in TLS with the name and an empty
//! password, or by both where the account asks for both. Requests with the same proof from the same address share
//! a session, which ends when nothing was asked for a minute; it is what limits count and what an administrator sees.
//!
//! **The file manager** is at `/`: folders as pages that can be sorted, searched and paged, uploads by button and by
//! dropping files and whole folders, and everything that the file API does with them. Without scripts the pages still
//! show folders and give out files. A folder is sorted up to 50,000 entries; a larger one is shown by name, page after
//! page. A search finds parts of names in the folder and in those below it: at most 1,000 folders, 100,000 entries and
//! 16 MiB of names that fit, in about five seconds; the page says when it left some out. An upload is tried again with
//! growing pauses when a connection breaks, through whatever node then answers. What the account may not do is not
//! offered. Nothing comes from elsewhere: scripts and styles are served by the node, and the pages' policy lets nothing
//! else in.
//!
//! **Your name on its pages.** The file manager shows the service's `portal_name` in the title and at the top: one line
//! of at most 100 characters. A change shows on the next page that is opened, on every node.
//!
//! **Web sessions.** Who signs in with the form gets a cookie (`__Host-argosy`; by plain HTTP `argosy`), sealed with a
//! key that the nodes share. It holds who proved what and until when (`web_session`), so every node takes it,
//! with or without a quorum, and judges it anew at each request: it ends everywhere when the account is disabled,
//! deleted or expires, when the password changes, when the person signs out, and when a node is removed from the
//! cluster, since its key leaves with it. Who signs out while the cluster takes no change is signed out on that node at
//! once, and on the others as soon as it can tell them; a restart of the node before that undoes it. A cookie is good
//! for the service that gave it. What it asks to be changed must come from a page of the service:
//! `Sec-Fetch-Site: same-origin`, or an `Origin` with its own scheme and host. The file API takes the cookie too,
//! WebDAV does not. The account's own page lists the sessions of all nodes and ends them.
//!
//! **Two accounts in one browser.** All tabs have one cookie, that of who signed in last. The pages of who was there
//! before then change nothing, and say so; their uploads wait until that account signs in again. Scripts say whose page
//! they serve by the header `Argosy-Account`, which programs need not send.
//!
//! **What users uploaded** is sent as an attachment without a type, and opens in a sandbox: no file of one user runs as
//! a page of the appliance in the browser of another.
//!
//! **Previews** in the file manager are made by its own page, which gives the file a type by the end of its name: a
//! picture, text or a PDF, never a page. A PDF is shown in a frame without `sandbox`, since browsers show none in one.
//! What protects instead: whatever the file holds, the browser gets it as `application/pdf`, and so its own viewer shows
//! it or nothing does; the viewer keeps what a PDF may run away from pages and cookies; the frame has the policy of the
//! page, by which no script runs but the node's own. Where a browser has no viewer, the file is downloaded.
//!
//! **Time-outs.** `header_timeout` for the head of a request, `body_idle` for a body that does not move,
//! `idle` for a connection on which nothing is asked. By HTTP/1.1 the time for a head begins with the end of the
//! answer before it, so such a connection ends after the shorter of the two: behind a balancer that keeps connections
//! for later requests, set `header_timeout` to more than the balancer keeps them.

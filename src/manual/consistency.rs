//! # What is agreed, what is shared, what is local
//!
//! | Thing | Where it lives | What holds |
//! |---|---|---|
//! | catalog (accounts, keys, services, ...) | Raft | linearizable changes; a change that was answered survives what a majority of disks survives |
//! | files | the storage | what the storage gives; an upload is published whole, by one rename |
//! | staged uploads | the storage, in a hidden folder | owned by one session of one node; another takes over by raising a generation |
//! | live sessions, rates | each node | counted per node, but for an account's own `max_sessions` |
//! | an account's own `max_sessions` | each node, given out by the leader | holds over all nodes while there is a quorum, see below |
//! | failed logins | each node, summed by the leader | a limit holds over all nodes while there is a quorum, else by a share per node |
//! | who changed what (the last 10,000 changes) | Raft, on each node's disk | every change of an object, before and after; of bans that the cluster made or removed by itself the last 2,000, apart, so that no stranger pushes out the rest |
//! | events | each node's journal | numbered without a gap, synced within half a second |
//!
//! ## Changes
//!
//! A change is answered with its revision once a majority has it on disk and the answering node has applied it. A
//! change that was refused, changed nothing. A change whose fate is not known is answered as *unknown* (504) with its
//! request id: asked again with the same id, it is applied at most once, and the first outcome is given again.
//!
//! ## The line between two nodes
//!
//! It carries the configuration, never files. The way there and back must take less than 100 ms, or a leader takes
//! itself as cut off and refuses changes. Less than 10 Mbit/s is enough for small changes; one of the largest (4 MiB)
//! may then come too late each time it is sent: `argosy apply --batched` makes it several. A snapshot, which a node
//! needs that was off for long, has ten minutes.
//!
//! ## Reads
//!
//! The data plane reads the view that this node has applied, at each use. The admin API asks the leader first
//! (ReadIndex), so that it never shows less than what was committed before the question; `?consistency=local` shows
//! what this node has, and `?min_revision=` at least that.
//!
//! ## Enforcement
//!
//! Three things follow a change on each node: the view is swapped, sessions that have lost their ground are closed,
//! ports and host keys are as the services say. A node reports the revision up to which all three were tried;
//! `?wait=enforced` waits for every member's report and says who is late, has failed, or cannot be reached. A port or a
//! key that cannot be opened fails changes of services, their keys, certificates and authorities alone; `argosy status`
//! shows it in any case.
//!
//! ## Time
//!
//! Keep the machines' clocks right, by NTP for instance. Nodes compare them every few seconds. A node whose clock is more
//! than a minute off the majority's goes by the majority's time, even if that is the wrong one. So one wrong clock ends
//! no lock, ban, web session or token too early. `argosy status` and the log say which clock to set, and
//! `argosy_clock_offset_seconds` by how much. The node's journal and log keep the machine's own time. Join tokens go by
//! the clocks of the node that issues them and of the leader.
//!
//! Where no majority has the same time, as with two nodes that differ, each node goes on by the time that was agreed
//! last, or else by its own clock. Bans, locks and ended web sessions are then kept until they have ended by the earliest
//! clock that was heard. A cluster of one node goes by its own clock. A date that the majority has is believed at once,
//! also after all nodes were off for a month.
//!
//! ## How to mount what nodes share
//!
//! When a node sees what came through another one is up to the file system and its mount, the same on each node:
//!
//! | File system | Options | Why |
//! |---|---|---|
//! | NFS, version 4 | `hard`, which is the default, never `soft` | with `soft` a write that the server was slow to answer is given up, and its upload with it |
//! | | `lookupcache=positive` | else a name that was asked for in vain may seem missing for up to a minute after another node has made it |
//! | | `actimeo=1`, or a few seconds | sizes and times of files, and lists of folders, are remembered for that long: by default for up to a minute |
//! | | neither `nolock` nor `local_lock` | with them two nodes may replace one file at the same moment, each as if it were alone |
//! | | on the server `sync`, which is the default, never `async` | with `async` an answered upload may be lost when the server loses power; `no_root_squash` lets a replaced file keep its owner |
//! | CephFS | none | its clients tell each other of changes |
//! | GlusterFS | `entry-timeout=0,attribute-timeout=0` | names and sizes are else remembered for a second |
//!
//! ## Uploads and folders that are renamed
//!
//! An upload that is open while its folder, or one above it, is renamed through the same node ends in the folder under
//! its new name, as long as that lies in the same mount. Renamed through another node, or past Argosy, the upload fails
//! at its end as having no such folder, and is kept. What was kept is shown and gone on with where the folder is now; a
//! new folder of the old name shows nothing of it. Where a file system does not tell when a folder was made (older NFS
//! clients), the folder's path counts instead, and what was kept is found only once it has its old name again.
//!
//! An upload in steps (tus) goes by the path that it was begun with: a folder that is renamed between two of its
//! requests is not followed. Its last request then finds no such folder (404), and the file comes to its end once a
//! folder has that name again and the client asks for the upload (`HEAD`) before it expires.
//!
//! Whoever goes on with an interrupted upload begins before its first gap. Where a node was killed, or another node
//! still holds the upload open, only gaps of whole blocks of the disk are seen, usually 4 KiB: a client that sends
//! pieces out of order must send from its own last whole piece on.
//!
//! An interrupted upload that was to replace a file is sent again as a whole: to go on in the old file is refused while
//! what came is kept.
//!
//! On a `strict` storage a name that was made, moved or removed survives a power cut once that was answered, as an
//! upload does.
//!
//! ## An account's `max_sessions`
//!
//! It is the most sessions on all nodes together. A login to such an account asks the leader, and waits for it half a
//! second at most; accounts without one ask nobody. A session that ends frees its place on every node at once, and those
//! of a node that was killed are free after five seconds. A client whose HTTP requests a balancer spreads over the nodes
//! takes one place, which is free a minute after its last request.
//!
//! Without a leader that answers, a node goes by what the others have told it in the last five seconds: one that is cut
//! off counts for itself after that, so that each lets in as many as the account may have. Sessions that are too many
//! once the nodes are together again go on; new ones wait until there is room.
//!
//! ## Without a quorum
//!
//! Nodes go on serving logins and transfers from the last view that they applied, and stay ready for the balancer,
//! unless `max_staleness` ends that. Changes and linearizable reads are refused at once (503). A node that
//! starts alone serves after five seconds without a leader. One that hears a leader with a quorum opens its services
//! once it has caught up, however long that takes: until then the others serve, and `/health/ready` says that it waits
//! for its first state.

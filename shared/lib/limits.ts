// Caps that each agent may choose for itself: queues, frames, bodies, lists, retries. Units are in the names. Those that all must share are in shared/registry/limits.ts.

/** Largest frame on a mesh stream, its header included. A larger one ends the stream. */
export const MESH_FRAME_BYTES_MAX = 4 * 1024 * 1024;
/** Bytes that may wait in one stream's send buffer before further messages to that peer are dropped. */
export const MESH_SEND_BUFFER_BYTES_MAX = 16 * 1024 * 1024;
/** Requests to one peer that may wait for an answer at once. */
export const MESH_REQUESTS_MAX = 4096;
/** Longest a stranger may take for the whole join conversation. */
export const JOIN_CONVERSATION_MS_MAX = 30_000;
/** Connections to the mesh port that may be in their handshake at once. One address gets half at most, which is room for a site behind NAT. */
export const MESH_HANDSHAKES_MAX = 1024;
/** Strangers that may talk to the join protocol at once; further ones are refused. One address gets half at most. */
export const JOIN_STRANGERS_MAX = 512;
/** Largest frame a stranger may send. */
export const JOIN_FRAME_BYTES_MAX = 64 * 1024;

/** Largest body of a REST request. */
export const HTTP_BODY_BYTES_MAX = 1024 * 1024;
/** Largest body of a login request. */
export const LOGIN_BODY_BYTES_MAX = 32 * 1024;
/** Requests of anonymous callers and viewers with a large body that may be in progress at once. One caller may have half. */
export const LARGE_BODIES_MAX = 128;
/** Requests that may wait behind another one on their connection. One address may have half. */
export const HTTP_PIPELINED_MAX = 4096;
/** How long the clients of a port may keep the agent's thread before timers and other sockets run. */
export const CLIENT_WORK_SLICE_MS = 20;
/** Work that the filter of one Ganeti query may cause, counted in comparisons. */
export const QUERY_COMPARISONS_MAX = 20_000_000;
/** Longest URL (path and query) of a REST request. */
export const HTTP_URL_BYTES_MAX = 8 * 1024;
/** All request headers together. */
export const HTTP_HEADER_BYTES_MAX = 16 * 1024;
/** Event-stream readers one agent serves at once. One user at one address may have half. */
export const EVENT_STREAMS_MAX = 512;
/** Changes kept for a slow event-stream reader before it is told to start anew. */
export const EVENT_QUEUE_MAX = 4096;
/** Readers that may wait for an index (`min_index`, blocking reads) at once; one user at one address may have half. */
export const INDEX_WAITERS_MAX = 5000;
/** Longest that one request waits for news of a job. Milliseconds. */
export const JOB_WAIT_MS_MAX = 10_000;

/** Largest command in the log, encoded. */
export const COMMAND_BYTES_MAX = 512 * 1024;
/** Commands of one agent that may be under way at once; further ones are refused as overloaded. One user may have half. */
export const PENDING_COMMANDS_MAX = 4096;
/** Bytes of uncommitted entries a leader accepts before it refuses further proposals (etcd: MaxUncommittedEntriesSize). */
export const UNCOMMITTED_BYTES_MAX = 32 * 1024 * 1024;
/** Bytes of entries in one append message. */
export const APPEND_BYTES_MAX = 1024 * 1024;
/** Append messages a leader keeps under way to one follower. */
export const APPENDS_IN_FLIGHT_MAX = 64;
/** Bytes of entries in those messages; half of a stream's send buffer, so that heartbeats always find room. */
export const APPENDS_IN_FLIGHT_BYTES_MAX = 8 * 1024 * 1024;
/** A snapshot is taken when the log has grown by this many entries since the last one … */
export const SNAPSHOT_ENTRIES = 4096;
/** … or by this many bytes. */
export const SNAPSHOT_LOG_BYTES = 4 * 1024 * 1024;
/** Entries kept in the log behind a snapshot, so that a peer which is a little behind needs no snapshot. */
export const LOG_TAIL_ENTRIES = 4096;

export const MEMBERS_MAX = 1024;
export const PASSWORD_CHARS_MAX = 1024;
/** Addresses one host may announce. */
export const HOST_ADDRESSES_MAX = 256;
/** Bytes of one host's facts, encoded. */
export const HOST_FACTS_BYTES_MAX = 256 * 1024;
/** Levels of nesting in JSON from outside. Deeper values could exhaust the stack on one machine and not on another. */
export const JSON_DEPTH_MAX = 64;
/** Password hashes that may wait for their turn; further ones are refused as overloaded. One caller may have half. */
export const PASSWORD_HASHES_WAITING_MAX = 64;
/** Addresses one join request may name. */
export const JOIN_NODES_MAX = 64;
/** Largest answer to the question who an agent is on the mesh, asked of a stranger. */
export const CONTACT_BYTES_MAX = 64 * 1024;
/** Farthest a joiner's clock may be off the cluster's, either way, unless an agent's configuration says otherwise. */
export const JOIN_CLOCK_OFFSET_MS_MAX = 5000;
/** Addresses, users and peers whose wrong guesses at secrets are remembered. */
export const GUESSERS_MAX = 4096;
/** Users at addresses where they have logged in: what others guess elsewhere does not slow them down there. */
export const LOGIN_PLACES_MAX = 4096;
/** Of those who have guessed wrong too often: how many may wait for another try at once. */
export const GUESSES_WAITING_MAX = 64;
/** Credentials that are believed without a hash at once; and as many that are known to be wrong. */
export const VERIFIED_CREDENTIALS_MAX = 1024;
/** Largest users file of Ganeti's remote API. */
export const GANETI_USERS_BYTES_MAX = 1024 * 1024;
/** Connections one REST listener holds at once; further ones are closed. One address may have half. */
export const HTTP_CONNECTIONS_MAX = 8192;
/** The same for clients that ask for the masters of replica sets. */
export const SENTINEL_CONNECTIONS_MAX = 4096;
/** What waits for one of them that does not read; then it is hung up on. */
export const SENTINEL_UNREAD_BYTES_MAX = 256 * 1024;
/** The same for those who ask how the databases of a host are. */
export const HEALTH_CONNECTIONS_MAX = 1024;
/** The same for clients that one host leads to databases. Each takes two files. */
export const FORWARDED_CONNECTIONS_MAX = 18_432;
/** All clients may come through one load balancer, so an address may hold this many times what it leaves free: 16,384 when it is alone. */
export const FORWARDED_SHARE_FACTOR = 8;
/** Ports of replica sets that a host does not have, of which it tells others. */
export const CLOSED_PORTS_MAX = 64;
/** Ports of other programs of which a host tells, so that databases get none of them. */
export const TAKEN_PORTS_MAX = 64;
/** Largest answer the command line reads from an agent. */
export const HTTP_ANSWER_BYTES_MAX = 64 * 1024 * 1024;
/** Consensus messages that may wait for their turn on one agent; further ones are dropped, the protocol repeats itself. */
export const CONSENSUS_INBOX_MAX = 8192;
/** Pulls of committed entries that may wait on one agent for something new. */
export const PULLS_WAITING_MAX = 2048;
/** Longest a pull may wait for something new. */
export const PULL_WAIT_MS_MAX = 5000;
/** Largest snapshot, before compression. */
export const SNAPSHOT_BYTES_MAX = 256 * 1024 * 1024;
/** A registry of this size takes nothing more that may be large: what is under way, and what the cluster notes by itself, still has to fit. */
export const REGISTRY_FULL_BYTES = SNAPSHOT_BYTES_MAX - 32 * 1024 * 1024;
/** Bytes of a compressed snapshot in one answer. */
export const SNAPSHOT_PIECE_BYTES = 256 * 1024;
/** Commands forwarded to the leader in one request. */
export const FORWARDED_COMMANDS_MAX = 256;
/** A whole join token as text. */
export const TOKEN_CHARS_MAX = 8192;
/** Members that one token pins. */
export const TOKEN_PEERS_MAX = 8;
/**
 * By so much a recovery advances the index: what the lost copies had beyond the recovered one never gets an equal index, so that no
 * ETag or `min_index` of a lost entry can fit a new one.
 */
export const RECOVERY_INDEX_GAP = 1_048_576;
/** By so much it advances the counters that ids are drawn from, for the same reason. */
export const RECOVERY_ID_GAP = 1000;
/** Backups kept of each incarnation of a cluster, of those that were made automatically. */
export const BACKUPS_KEPT = 5;
/** Longest a database may take to answer a question. */
export const ENGINE_ANSWER_MS_MAX = 3000;
/** How long a master may take writes after its agent has last begun to ask a majority. Nobody takes its place before. */
export const ENGINE_LEASE_MS = 2500;
/** Of that, what an engine has to end its writes in. */
export const ENGINE_SEAL_MS = 400;
/** How long a master goes on by itself while its agent restarts. */
export const ENGINE_AWAY_MS = 10_000;
/**
 * How long an instance that another host could run may go on after its agent has last begun to ask a majority. No other host starts it before. An agent that
 * restarts is back sooner.
 */
export const INSTANCE_LEASE_MS = 20_000;
/** Of that, what it takes to end it by force, on a host that is short of everything. */
export const INSTANCE_FENCE_MS = 1000;
/** At a port where an instance is awaited from another cluster: connections that have not proven themselves yet, and how long each may take for it. */
export const STRANGERS_MAX = 64;
export const HANDSHAKE_MS_MAX = 10_000;
/** Of a disk file that comes from elsewhere: pieces between its holes. */
export const DISK_EXTENTS_MAX = 4_194_304;
/** Files and folders that may come with one instance. */
export const INSTANCE_FILES_MAX = 2_097_152;
/** What comes from elsewhere leaves so much of a host's room for everybody else: this part of it, or this much if that is less. */
export const ROOM_LEFT_SHARE = 0.05;
export const ROOM_LEFT_BYTES = 1024 * 1024 * 1024;
/** Longest a database may take to answer that it goes on taking writes. */
export const ENGINE_LEASE_ANSWER_MS_MAX = 1000;
/** Longest a database may take to change; what takes longer continues there, and is looked at again. */
export const ENGINE_CHANGE_MS_MAX = 60_000;
/** Largest answer of a database. */
export const ENGINE_ANSWER_BYTES_MAX = 1024 * 1024;
/** Longest a reader of the bootstrap's state may wait for the next one. */
export const BOOTSTRAP_WAIT_MS_MAX = 600_000;
/** Parts of one bootstrap attempt that are remembered; the oldest are dropped first. */
export const BOOTSTRAP_STEPS_MAX = 64;
/** Readers of the bootstrap's state that may wait at once; anybody may before there is a cluster. One caller may have half. */
export const BOOTSTRAP_WAITERS_MAX = 512;
/** How long a join token is valid when nobody says. */
export const TOKEN_TTL_MS_DEFAULT = 86_400_000;
/** Further tries that one bootstrap request may ask for. */
export const BOOTSTRAP_RETRIES_MAX = 100;
/** Longest path of a unix socket on Linux: `sun_path` holds 108 bytes, the last one being zero (unix(7)). */
export const UNIX_PATH_BYTES_MAX = 107;
/** Servers or listeners that a node may be said to take: no host has ports for more. */
export const NODE_SERVERS_MAX = 65_535;
/** Longest a database engine on this host may take for one call of its driver. */
export const ENGINE_CALL_MS = 10_000;
/** What one host tells of its troubles: how many, and how much of each. */
export const TROUBLES_PER_HOST_MAX = 128;
export const TROUBLE_CHARS_MAX = 500;
/** Issues in one answer, the gravest first; the rest is counted. */
export const ISSUES_TOLD_MAX = 1000;
/** Hosts that one reader has this agent ask how far they are, or whether they reach it. */
export const HOSTS_ASKED_MAX = 16;
/** What one answer has of a program's output. */
export const LOG_BYTES_MAX = 256 * 1024;
export const LOG_LINES_MAX = 10_000;

/** Sessions of one user at one agent; the oldest ends first. */
export const SESSIONS_MAX = 32;
/** Points of a host's curves: a day of minutes. */
export const CURVE_POINTS_MAX = 1440;
/** Changes of hardware and software that an agent remembers of all hosts together. */
export const HOST_CHANGES_MAX = 1024;
/** Changes of size that an agent remembers of one elastic cluster. */
export const SIZE_CHANGES_MAX = 96;
/** Hosts in one matrix of round trips. */
export const ROUND_TRIP_HOSTS_MAX = 6;
/** Paths that one live stream watches: those of all pages that a browser shows. */
export const WATCHES_MAX = 64;
/** Answers that one agent keeps fresh for all live streams together. One user at one address may have asked for half. */
export const WATCHED_ANSWERS_MAX = 256;

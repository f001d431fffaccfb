// Limits that may differ between agents. Limits that all agents must share are in shared/registry/limits.ts.

/** Largest frame on a mesh stream, its header included. A larger one ends the stream. */
export const MESH_FRAME_BYTES_MAX = 4 * 1024 * 1024;
/** Bytes that may wait in one stream's send buffer before further messages to that peer are dropped. */
export const MESH_SEND_BUFFER_BYTES_MAX = 16 * 1024 * 1024;
/** Maximum in-flight requests to one peer. */
export const MESH_REQUESTS_MAX = 4096;
/** Time limit for a non-member's whole join exchange. */
export const JOIN_EXCHANGE_MS_MAX = 30_000;
/** Maximum concurrent mesh handshakes. One address may use half, enough for a site behind NAT. */
export const MESH_HANDSHAKES_MAX = 1024;
/** Maximum non-members using the join protocol at once. One address may use half. */
export const JOIN_CONNECTIONS_MAX = 512;
/** Largest mesh frame that a non-member may send while joining. */
export const JOIN_FRAME_BYTES_MAX = 64 * 1024;

export const HTTP_BODY_BYTES_MAX = 1024 * 1024;
export const LOGIN_BODY_BYTES_MAX = 32 * 1024;
/** Maximum concurrent large-body requests from anonymous callers and viewers. One caller may use half. */
export const LARGE_BODIES_MAX = 128;
/** Maximum queued pipelined HTTP requests. One address may use half. */
export const HTTP_PIPELINED_MAX = 4096;
/** How long one port's clients may occupy the event loop before timers and other sockets run. */
export const CLIENT_WORK_SLICE_MS = 20;
/** Work budget for the filter of one Ganeti query, in comparisons. */
export const QUERY_COMPARISONS_MAX = 20_000_000;
export const HTTP_URL_BYTES_MAX = 8 * 1024;
export const HTTP_HEADER_BYTES_MAX = 16 * 1024;
/** Event-stream readers one agent serves at once. One user at one address may have half. */
export const EVENT_STREAMS_MAX = 512;
/** Maximum changes queued for a slow event stream client before it is sent a reset. */
export const EVENT_QUEUE_MAX = 4096;
/** Readers that may wait for an index (`min_index`, blocking reads) at once; one user at one address may have half. */
export const INDEX_WAITERS_MAX = 5000;
export const JOB_WAIT_MS_MAX = 10_000;

/** Maximum encoded size of a command in the replicated log. */
export const COMMAND_BYTES_MAX = 512 * 1024;
/** Limit on one container's files together, as JSON. The job that creates it must stay below `JOB_CHARS_MAX`. */
export const FILES_CHARS_MAX = 48 * 1024;
/** Maximum in-flight commands per agent; more are rejected as overloaded. One user may use half. */
export const PENDING_COMMANDS_MAX = 4096;
/** Bytes of uncommitted entries a leader accepts before it refuses further proposals (etcd: MaxUncommittedEntriesSize). */
export const UNCOMMITTED_BYTES_MAX = 32 * 1024 * 1024;
/** Maximum bytes of log entries in one Raft append message. */
export const APPEND_BYTES_MAX = 1024 * 1024;
/** Maximum in-flight append messages from the leader to one follower. */
export const APPENDS_IN_FLIGHT_MAX = 64;
/** Maximum bytes of in-flight entries per follower: half a stream's send buffer, so heartbeats always fit. */
export const APPENDS_IN_FLIGHT_BYTES_MAX = 8 * 1024 * 1024;
/** A registry snapshot is taken when the replicated log has grown by this many entries. */
export const SNAPSHOT_ENTRIES = 4096;
/** A registry snapshot is also taken when the replicated log has grown by this many bytes. */
export const SNAPSHOT_LOG_BYTES = 4 * 1024 * 1024;
/** Entries kept in the log behind a snapshot, so that a peer which is a little behind needs no snapshot. */
export const LOG_TAIL_ENTRIES = 4096;

export const MEMBERS_MAX = 1024;
/** Applies when a user's password is set, not at a login. */
export const NEW_PASSWORD_CHARS_MIN = 8;
export const PASSWORD_CHARS_MAX = 1024;
export const HOST_ADDRESSES_MAX = 256;
/** Maximum encoded size of one host's facts. */
export const HOST_FACTS_BYTES_MAX = 256 * 1024;
/** Maximum nesting of external JSON. Deeper values could overflow the stack on only some machines. */
export const JSON_DEPTH_MAX = 64;
/** Maximum queued password hashes; more are rejected as overloaded. One caller may use half. */
export const PASSWORD_HASHES_WAITING_MAX = 64;
export const JOIN_NODES_MAX = 64;
/** Maximum size of a mesh identity response from an untrusted agent. */
export const CONTACT_BYTES_MAX = 64 * 1024;
/** Default limit on a joining host's clock offset from the cluster, in either direction. */
export const JOIN_CLOCK_OFFSET_MS_MAX = 5000;
/** Maximum addresses, users and peers whose failed login attempts are tracked. */
export const FAILED_LOGIN_SOURCES_MAX = 4096;
/** Maximum tracked user and address pairs with a successful login. Failures elsewhere do not throttle them. */
export const KNOWN_LOGIN_SOURCES_MAX = 4096;
export const QUEUED_LOGINS_MAX = 64;
/** Size of the cache of verified credentials, which skips hashing, and of the cache of rejected ones. */
export const VERIFIED_CREDENTIALS_MAX = 1024;
/** Largest users file of Ganeti's remote API. */
export const GANETI_USERS_BYTES_MAX = 1024 * 1024;
/** Connections one REST listener holds at once; further ones are closed. One address may have half. */
export const HTTP_CONNECTIONS_MAX = 8192;
/** Maximum concurrent Sentinel client connections. One address may use half. */
export const SENTINEL_CONNECTIONS_MAX = 4096;
/** A Sentinel client is disconnected once this much output is buffered for it. */
export const SENTINEL_UNREAD_BYTES_MAX = 256 * 1024;
/** Maximum concurrent connections to the database health endpoint. One address may use half. */
export const HEALTH_CONNECTIONS_MAX = 1024;
/** Maximum proxied database connections per host. Each uses two file descriptors. */
export const PROXY_CONNECTIONS_MAX = 18_432;
/**
 * All proxy clients may come through one load balancer, so an address may hold this many times the free slots: 16,384
 * if it is alone.
 */
export const PROXY_SHARE_FACTOR = 8;
/** Maximum replica set ports that a host reports as unavailable. */
export const CLOSED_PORTS_MAX = 64;
/** Maximum ports that a host reports as used by other programs, so that databases avoid them. */
export const TAKEN_PORTS_MAX = 64;
/** Largest response that the CLI reads from an agent. */
export const HTTP_RESPONSE_BYTES_MAX = 64 * 1024 * 1024;
/** Maximum queued consensus messages per agent. More are dropped; the protocol retransmits. */
export const CONSENSUS_INBOX_MAX = 8192;
/** Maximum pull requests waiting on one agent for newly committed log entries. */
export const PULLS_WAITING_MAX = 2048;
export const PULL_WAIT_MS_MAX = 5000;
/** Largest registry snapshot, before compression. */
export const SNAPSHOT_BYTES_MAX = 256 * 1024 * 1024;
/** At this size the registry rejects potentially large writes, leaving space for in-flight and internal ones. */
export const REGISTRY_FULL_BYTES = SNAPSHOT_BYTES_MAX - 32 * 1024 * 1024;
/** Bytes of a compressed registry snapshot sent per response. */
export const SNAPSHOT_CHUNK_BYTES = 256 * 1024;
/** Maximum registry commands forwarded to the leader in one request. */
export const FORWARDED_COMMANDS_MAX = 256;
export const TOKEN_CHARS_MAX = 8192;
/** Maximum members whose identity a join token pins. */
export const TOKEN_PEERS_MAX = 8;
/** Recovery adds this to the log index, so a lost entry's ETag or `min_index` never matches a new one. */
export const RECOVERY_INDEX_GAP = 1_048_576;
/** A recovery advances ID counters by this much, so that IDs of lost records are not reused. */
export const RECOVERY_ID_GAP = 1000;
/** Automatic registry backups retained per cluster incarnation. */
export const BACKUPS_RETAINED = 5;
/** Timeout for a query to a database. */
export const ENGINE_RESPONSE_MS_MAX = 3000;
/** How long a primary may accept writes after its agent last started a quorum check. No failover happens earlier. */
export const ENGINE_LEASE_MS = 2500;
/** How long granting a failsafe lease blocks writes on the grantor's database: the lease plus clock drift. */
export const FAILSAFE_LEASE_MS = ENGINE_LEASE_MS + 100;
/** The part of the primary lease reserved for the engine to stop accepting writes. */
export const ENGINE_FENCE_MS = 400;
/** How long a primary keeps accepting writes while its agent restarts. */
export const ENGINE_RESTART_GRACE_MS = 10_000;
/**
 * How long an instance that can fail over may run after its agent last started a quorum check. No other host starts it
 * earlier. Longer than an agent restart.
 */
export const INSTANCE_LEASE_MS = 20_000;
/** How long a scaling group waits for a host that announced its reboot, before it replaces the host's instances. */
export const REBOOT_MS_MAX = 300_000;
/** How long a host's shutdown waits for its roles to move and its instances' requests to end. */
export const SHUTDOWN_MS_MAX = 300_000;
/** How much longer a host's shutdown waits for its instances to stop. systemd forces a reboot after 30 minutes. */
export const SHUTDOWN_STOP_MS_MAX = 900_000;
/** The part of that in which the leadership and the primaries must move. */
export const SHUTDOWN_HANDOVER_MS_MAX = 120_000;
/** How long a host's shutdown waits for a volume's switchover, once its users have stopped. */
export const SHUTDOWN_SWITCH_MS_MAX = 60_000;
/** How long a host's shutdown waits for a lost quorum, or for a silent host. */
export const SHUTDOWN_SILENCE_MS_MAX = 15_000;
/** The part of the instance lease reserved for killing the instance on an overloaded host. */
export const INSTANCE_FENCE_MS = 1000;
/** Minimum interval between two scans of a host's instances for changed scaling groups, which change in bursts. */
export const INSTANCE_SCAN_MS = 100;
/** Maximum unauthenticated connections to a port that receives an instance from another cluster. */
export const UNAUTHENTICATED_CONNECTIONS_MAX = 64;
export const HANDSHAKE_MS_MAX = 10_000;
/** Maximum data extents in an imported sparse disk file. */
export const DISK_EXTENTS_MAX = 4_194_304;
/** Maximum files and directories transferred with one instance. */
export const INSTANCE_FILES_MAX = 2_097_152;
/** Imports must leave this fraction of a host's disk space free, or `IMPORT_RESERVE_BYTES` if less. */
export const IMPORT_RESERVE_RATIO = 0.05;
export const IMPORT_RESERVE_BYTES = 1024 * 1024 * 1024;
/** Timeout for a database to acknowledge a renewal of its primary lease. */
export const ENGINE_LEASE_RESPONSE_MS_MAX = 1000;
/** Timeout for a database reconfiguration. A slower change continues and is checked again later. */
export const ENGINE_CHANGE_MS_MAX = 60_000;
export const ENGINE_RESPONSE_BYTES_MAX = 1024 * 1024;
export const BOOTSTRAP_WAIT_MS_MAX = 600_000;
/** Maximum steps recorded per bootstrap attempt; the oldest are dropped first. */
export const BOOTSTRAP_STEPS_MAX = 64;
/** Concurrent bootstrap long polls, which need no login before a cluster exists. One caller may use half. */
export const BOOTSTRAP_WAITERS_MAX = 512;
export const TOKEN_TTL_MS_DEFAULT = 86_400_000;
export const BOOTSTRAP_RETRIES_MAX = 100;
/** Longest path of a unix socket on Linux: `sun_path` holds 108 bytes, the last one being zero (unix(7)). */
export const UNIX_PATH_BYTES_MAX = 107;
/** Upper bound for a node's declared server or listener limit: no host has more ports. */
export const NODE_SERVERS_MAX = 65_535;
/** Timeout for one driver call to a local database engine. */
export const ENGINE_CALL_MS = 10_000;
export const ISSUES_PER_HOST_MAX = 128;
export const HOST_ISSUE_CHARS_MAX = 500;
/** Maximum issues per response, most severe first; the rest are only counted. */
export const ISSUES_PER_RESPONSE_MAX = 1000;
/** Maximum hosts queried for log position or reachability on behalf of one request. */
export const HOSTS_QUERIED_MAX = 16;
/** Maximum log output per response. */
export const LOG_BYTES_MAX = 256 * 1024;
export const LOG_LINES_MAX = 10_000;
export const LOG_LINES_DEFAULT = 50;
/** A log chunk of at least this length may have more data waiting after it. */
export const LOG_CHUNK_FULL_CHARS = 32 * 1024;

/** Maximum browser sessions per user and agent; the oldest is evicted first. */
export const SESSIONS_MAX = 32;
/** Points in a host's time series: one per minute for a day. */
export const TIME_SERIES_POINTS_MAX = 1440;
/** Maximum hardware and software changes that an agent retains, across all hosts. */
export const HOST_CHANGES_MAX = 1024;
/** Maximum size changes that an agent retains per scaling group. */
export const SIZE_CHANGES_MAX = 96;
export const ROUND_TRIP_HOSTS_MAX = 6;
/** Maximum API paths that one dashboard event stream watches, across all of a browser's open pages. */
export const WATCHES_MAX = 64;
/** Maximum watched responses that an agent refreshes across all live streams. One user at one address may use half. */
export const WATCHED_RESPONSES_MAX = 256;

// Limits that reducers and the schemas of commands go by. All agents must judge an entry alike, so these are rules of the registry:
// one that changes does so with a level (see level.ts), unlike those in shared/lib/limits.ts, which each agent may choose.

export const MEMBERS_MAX = 1024;
/** Addresses that one member's record names. */
export const MEMBER_ADDRESSES_MAX = 256;
export const ZONES_MAX = 4096;
export const ZONE_NAME_CHARS_MAX = 128;
export const NODES_MAX = 20_000;
/** The free-form `cfg` of one registered node, encoded. */
export const NODE_CFG_BYTES_MAX = 64 * 1024;
/** A registered node's `user` and `repl_user`: a name, a colon and a password. */
export const LOGIN_CHARS_MAX = 2048;
/** The same encrypted, with what has to be known to read it. */
export const SEALED_LOGIN_CHARS_MAX = 16 * 1024;
/** Nodes whose logins one command encrypts. */
export const SEALED_NODES_MAX = 256;
/** Databases that one host declares. */
export const ENGINES_PER_HOST_MAX = 64;
/** How far the data of a database goes, as its engine writes it. */
export const POSITION_CHARS_MAX = 4096;
/** As many as Tarantool replicates among. */
export const REPLICA_SET_NODES_MAX = 31;
/** What applications may call a replica set: it stands in connection strings, paths and lines of text. */
export const SET_NAME = "^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$";
/** Highest uid that somebody may choose for a replica set. */
export const SET_UID_MAX = 2 ** 31 - 1;
export const BUCKETS_MAX = 1_000_000;
/** Configuration versions that are kept; the oldest is forgotten first. */
export const CONFIG_VERSIONS_MAX = 16;
/** One configuration version, encoded. */
export const CONFIG_BYTES_MAX = 4 * 1024 * 1024;
export const GROUPS_MAX = 1024;
export const GROUP_NAME_CHARS_MAX = 128;
export const NETWORKS_MAX = 1024;
/** Addresses of one network that are reserved by name. */
export const NETWORK_ADDRESSES_MAX = 4096;
/** Clusters of services, and how many one command tells of. */
export const SERVICE_CLUSTERS_MAX = 4096;
export const SERVICE_CLUSTERS_AT_ONCE_MAX = 64;
/** Name and binary of a cluster of services, and whatever else is kept of it as a text. */
export const SERVICE_CLUSTER_TEXT_CHARS_MAX = 255;
export const USERS_MAX = 1024;
/** How far back it is kept who let whom in. */
export const ORIGINS_MAX = 32;
export const USER_NAME_CHARS_MAX = 256;
/** The text of a license. */
export const LICENSE_CHARS_MAX = 16 * 1024;
/** Certificates or a key in PEM. */
export const CERTIFICATE_CHARS_MAX = 64 * 1024;
/** What a cluster may want of new passwords, in characters. */
export const PASSWORD_MIN_LENGTH_MAX = 256;
export const DNS_SUFFIXES_MAX = 16;
export const INSTANCES_MAX = 16_384;
export const INSTANCE_NAME_CHARS_MAX = 253;
export const INSTANCE_DISKS_MAX = 16;
export const INSTANCE_NICS_MAX = 16;
/** Largest memory or disk of an instance: 1 PiB. MiB. */
export const INSTANCE_MIB_MAX = 1_073_741_824;
/** Parameters of an instance, and as many texts of its metadata; and their names. */
export const INSTANCE_PARAMS_MAX = 64;
export const INSTANCE_TEXT_CHARS_MAX = 255;
export const INSTANCE_PARAM_CHARS_MAX = 1024;
/** One parameter from level 3 on: a cloud-config, or many public keys. */
export const INSTANCE_LONG_PARAM_CHARS_MAX = 16 * 1024;
/** What an instance may be given to end by itself. Seconds. */
export const INSTANCE_GRACE_S_MAX = 86_400;
/** Tags of one object, and their length. */
export const TAGS_MAX = 4096;
export const TAG_CHARS_MAX = 128;

/** Elastic clusters and what belongs to them (Senlin clusters API). */
export const PROFILES_MAX = 4096;
export const POLICIES_MAX = 4096;
export const RECEIVERS_MAX = 4096;
export const ELASTIC_CLUSTERS_MAX = 4096;
export const ELASTIC_NODES_MAX = 20_000;
/** Of one cluster. */
export const ELASTIC_CLUSTER_NODES_MAX = 1000;
export const ELASTIC_BINDINGS_MAX = 64;
/** Names of all these. */
export const ELASTIC_NAME_CHARS_MAX = 255;
/** A spec, metadata, or parameters, encoded. */
export const FREE_CHARS_MAX = 32 * 1024;
/** One text in a profile that its instances are told, such as user data; and its spec, in which each character of that may take two. */
export const PROFILE_TEXT_CHARS_MAX = 64 * 1024;
export const PROFILE_SPEC_CHARS_MAX = 160 * 1024;
/** Longest that an action may take, and that a node may have to wait. Seconds. */
export const ELASTIC_TIMEOUT_S_MAX = 7 * 86_400;

/** Join tokens that are listed at once, used and expired ones included. */
export const TOKENS_MAX = 1024;
/** Longest a join token may be valid. */
export const TOKEN_TTL_MS_MAX = 30 * 86_400_000;
/** How long a token that was used or has expired stays listed. */
export const TOKEN_KEPT_MS = 7 * 86_400_000;
export const TOKEN_NOTE_CHARS_MAX = 256;

/** Tokens that stand for the logins of one user at once; the oldest is forgotten first. */
export const LOGIN_TOKENS_MAX = 256;
/** Longest such a token may be valid, and how long it is known to have expired. */
export const LOGIN_TOKEN_TTL_MS_MAX = 86_400_000;
export const LOGIN_TOKEN_KEPT_MS = 3_600_000;
/** Login tokens that one user has for scripts, and the longest that one may be valid. */
export const SCRIPT_TOKENS_MAX = 32;
export const SCRIPT_TOKEN_TTL_MS_MAX = 366 * 86_400_000;

/** Jobs that are kept, and their size in characters; of those that have ended the oldest are forgotten first. */
export const JOBS_MAX = 4096;
export const JOBS_CHARS_MAX = 4 * 1024 * 1024;
/** Jobs that have not ended. */
export const JOBS_LIVE_MAX = 512;
/** Jobs at work on hosts or waiting for a condition at once; more stay queued. */
export const JOBS_RUNNING_MAX = 64;
/** One job as it is kept while it waits, and what callers are shown of its parameters; in characters. */
export const JOB_CHARS_MAX = 64 * 1024;
export const JOB_PARAMS_CHARS_MAX = 16 * 1024;
export const JOB_OPS_MAX = 64;
export const JOB_STEPS_MAX = 64;
/** Commands of one job, and about as many of jobs that one log entry runs. */
export const JOB_COMMANDS_MAX = 256;
/** Orders that are planned in one entry. */
export const JOB_PLANS_MAX = 16;
export const JOB_LOCKS_MAX = 1024;
export const JOB_DEPENDS_MAX = 64;
/** Rules about which jobs run, and the size of one as JSON. */
export const JOB_FILTERS_MAX = 128;
export const JOB_FILTER_CHARS_MAX = 16 * 1024;
/** Lines of a job's log that are kept, and their length: the longest tells another cluster where the disks of an instance are awaited. */
export const JOB_LOG_LINES_MAX = 128;
export const JOB_LOG_CHARS_MAX = 4096;
/** Steps and waits of a job of which it is kept how long they took; beyond that the shortest are forgotten. Since level 3. */
export const JOB_TIMES_MAX = 128;
/** Nodes of an elastic cluster of which the same is kept for one step: those that failed, then the slowest. Since level 3. */
export const JOB_PARTS_MAX = 8;
/** Why one of them failed: as much as tells what its program has said last. Since level 3. */
export const JOB_PART_REASON_CHARS_MAX = 512;
/** Lines that one report of a host adds. */
export const JOB_REPORT_LINES_MAX = 32;
/** What one host answers for its part, and what one operation results in, as JSON. */
export const JOB_ANSWER_CHARS_MAX = 1024;
export const JOB_RESULT_CHARS_MAX = 16 * 1024;
/** Longest that a step may take. Milliseconds. */
export const JOB_STEP_MS_MAX = 7 * 86_400_000;

/** Levels of nesting in a command. Deeper values could exhaust the stack on one machine and not on another. */
export const COMMAND_DEPTH_MAX = 64;
/** An agent's command that is this far behind its newest one is refused as expired; bounds the remembered answers. */
export const SESSION_WINDOW_MAX = 16_384;
/** Idempotency keys of callers that are remembered; the oldest is forgotten first. */
export const IDEMPOTENCY_KEYS_MAX = 8192;
/** How long (by the log's own time, leaps left out) an idempotency key of a caller is remembered at most. */
export const IDEMPOTENCY_KEY_AGE_MS_MAX = 3_600_000;
/** Most that one entry of the log adds to the time by which idempotency keys age. Milliseconds. */
export const LOG_LEAP_MS_MAX = 60_000;
/** Changes of callers that are noted down; beyond that, the oldest of the user with most is forgotten. */
export const AUDIT_ENTRIES_MAX = 2048;
/** The same for each kind of audit event, counted separately. */
export const AUDIT_EVENT_ENTRIES_MAX = 256;

/** Records that one refusal names. Refusals are kept in the registry, so they must stay small. */
export const REFUSAL_NAMES_MAX = 32;
/** A member that has been failed for this long (by the log's time) holds up no higher level any more. */
export const LEVEL_WAIT_MS = 3_600_000;
/** Longest lease that a master may ask for while its agent is away. Since level 2. Milliseconds. */
export const MASTER_LEASE_MS_MAX = 60_000;

// Limits used by reducers and command schemas. All agents must apply an entry identically, so changing one requires a
// new rules level (see rules-level.ts), unlike the per-agent limits in shared/lib/limits.ts.

export const MEMBERS_MAX = 1024;
export const MEMBER_ADDRESSES_MAX = 256;
export const ZONES_MAX = 4096;
export const ZONE_NAME_CHARS_MAX = 128;
export const NODES_MAX = 20_000;
/** Maximum encoded size of a registered node's free-form `cfg`. */
export const NODE_CFG_BYTES_MAX = 64 * 1024;
/** Maximum length of a registered node's `user` or `repl_user` (`name:password`). */
export const LOGIN_CHARS_MAX = 2048;
/** Maximum length of an encrypted login, including its metadata. */
export const ENCRYPTED_LOGIN_CHARS_MAX = 16 * 1024;
/** Maximum nodes whose logins one command encrypts. */
export const ENCRYPT_BATCH_NODES_MAX = 256;
export const ENGINES_PER_HOST_MAX = 64;
/** Maximum length of a replication position in the engine's own format. */
export const POSITION_CHARS_MAX = 4096;
/** Tarantool's limit on the size of a replica set. */
export const REPLICA_SET_NODES_MAX = 31;
/** Pattern for replica set names, which appear in connection strings, paths and lines of text. */
export const SET_NAME = "^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$";
/** Highest uid that a client may choose for a replica set. */
export const SET_UID_MAX = 2 ** 31 - 1;
export const BUCKETS_MAX = 1_000_000;
/** The Lua source of the sharded application. */
export const APPLICATION_CHARS_MAX = 128 * 1024;
/** Number of database configuration versions retained; the oldest is evicted first. */
export const CONFIG_VERSIONS_MAX = 16;
/** Maximum encoded size of a database configuration version. */
export const CONFIG_BYTES_MAX = 4 * 1024 * 1024;
export const GROUPS_MAX = 1024;
export const GROUP_NAME_CHARS_MAX = 128;
export const NETWORKS_MAX = 1024;
/** Maximum explicitly reserved addresses per network. */
export const NETWORK_ADDRESSES_MAX = 4096;
export const SERVICE_CLUSTERS_MAX = 4096;
export const SERVICE_CLUSTERS_PER_COMMAND_MAX = 64;
export const SERVICE_CLUSTER_TEXT_CHARS_MAX = 255;
export const USERS_MAX = 1024;
/** Maximum length of the recorded chain of who granted access to whom. */
export const ORIGINS_MAX = 32;
export const USER_NAME_CHARS_MAX = 256;
export const LICENSE_CHARS_MAX = 16 * 1024;
/** Maximum length of PEM certificates or a PEM key. */
export const CERTIFICATE_CHARS_MAX = 64 * 1024;
/** Upper bound for the cluster's minimum password length, in characters. */
export const PASSWORD_MIN_LENGTH_MAX = 256;
export const DNS_SUFFIXES_MAX = 16;
/** Named volumes. Instances' own ones count as their disks. */
export const VOLUMES_MAX = 1024;
export const INSTANCES_MAX = 16_384;
export const INSTANCE_NAME_CHARS_MAX = 253;
export const INSTANCE_DISKS_MAX = 16;
export const INSTANCE_NICS_MAX = 16;
/** Maximum memory or disk size of an instance: 1 PiB. */
export const INSTANCE_MIB_MAX = 1_073_741_824;
/** Maximum number of an instance's parameters, and of its metadata entries. */
export const INSTANCE_PARAMS_MAX = 64;
export const INSTANCE_TEXT_CHARS_MAX = 255;
export const INSTANCE_PARAM_CHARS_MAX = 1024;
/** Maximum instance parameter length; enough for a cloud-config or many public keys. */
export const INSTANCE_LONG_PARAM_CHARS_MAX = 16 * 1024;
export const INSTANCE_GRACE_S_MAX = 86_400;
/** Maximum tags per object. */
export const TAGS_MAX = 4096;
export const TAG_CHARS_MAX = 128;

/** Limits for scaling groups and related objects (Senlin clusters API). */
export const RECEIVERS_MAX = 4096;
export const SCALING_GROUPS_MAX = 4096;
/** Maximum profiles, and policies. They suffice for all groups, each of which has several in a rollout. */
export const SPECS_MAX = 4 * SCALING_GROUPS_MAX;
export const ALL_GROUP_NODES_MAX = 20_000;
export const SCALING_GROUP_NODES_MAX = 1000;
export const GROUP_POLICIES_MAX = 64;
export const SCALING_NAME_CHARS_MAX = 255;
/** Maximum encoded size of a free-form spec, metadata or parameter object. */
export const FREE_FORM_CHARS_MAX = 32 * 1024;
/**
 * Maximum length of a profile string passed to instances, such as user data. The spec limit allows for escaping to
 * double it.
 */
export const PROFILE_TEXT_CHARS_MAX = 64 * 1024;
export const PROFILE_SPEC_CHARS_MAX = 216 * 1024;
/** Maximum timeout of a scaling group action, and maximum wait for a node. */
export const GROUP_TIMEOUT_S_MAX = 7 * 86_400;

/** Maximum releases in a scaling group's history, and the encoded size of releases that all groups share equally. */
export const RELEASES_MAX = 10;
export const ALL_RELEASES_CHARS_MAX = 8 * 1024 * 1024;

/** Maximum stored join tokens, including used and expired ones. */
export const TOKENS_MAX = 1024;
export const TOKEN_TTL_MS_MAX = 30 * 86_400_000;
/** How long a used or expired join token stays listed. */
export const TOKEN_RETENTION_MS = 7 * 86_400_000;
export const TOKEN_NOTE_CHARS_MAX = 256;

/** Maximum login tokens per user; the oldest is evicted first. */
export const LOGIN_TOKENS_MAX = 256;
/** Maximum lifetime of a login token, and how long it is retained after expiry. */
export const LOGIN_TOKEN_TTL_MS_MAX = 86_400_000;
export const LOGIN_TOKEN_RETENTION_MS = 3_600_000;
/** Maximum number of script tokens per user, and their maximum lifetime. */
export const SCRIPT_TOKENS_MAX = 32;
export const SCRIPT_TOKEN_TTL_MS_MAX = 366 * 86_400_000;
/** How long an expired script token is retained, so that its refusal can say why. A user keeps `SCRIPT_TOKENS_MAX` of those. */
export const SCRIPT_TOKEN_RETENTION_MS = 30 * 86_400_000;

/** Maximum number and total size of stored jobs. The oldest finished jobs are evicted first. */
export const JOBS_MAX = 4096;
export const JOBS_CHARS_MAX = 4 * 1024 * 1024;
export const JOBS_LIVE_MAX = 512;
/** Maximum jobs running on hosts or waiting for a condition; more stay queued. */
export const JOBS_RUNNING_MAX = 64;
/** Maximum stored size of a pending job, and of the parameters shown to clients. */
export const JOB_CHARS_MAX = 64 * 1024;
export const JOB_PARAMS_CHARS_MAX = 16 * 1024;
/** Maximum size of a leader's plan: enough to name a host for each node of the largest scaling group. */
export const JOB_PLAN_CHARS_MAX = 400 * 1024;
export const JOB_OPS_MAX = 64;
export const JOB_STEPS_MAX = 64;
/** Maximum commands per job; also the approximate limit on job commands run per log entry. */
export const JOB_COMMANDS_MAX = 256;
/** Maximum orders (job steps that the planner expands) per log entry. */
export const JOB_PLANS_MAX = 16;
export const JOB_LOCKS_MAX = 1024;
export const JOB_DEPENDS_MAX = 64;
/** Maximum number of job filters, and the maximum JSON size of each. */
export const JOB_FILTERS_MAX = 128;
export const JOB_FILTER_CHARS_MAX = 16 * 1024;
/**
 * Retained log lines per job, and their maximum length. The longest line gives another cluster the destinations for an
 * instance's disks.
 */
export const JOB_LOG_LINES_MAX = 128;
export const JOB_LOG_CHARS_MAX = 4096;
/** Maximum timed steps and waits per job; the shortest are dropped first. */
export const JOB_TIMES_MAX = 128;
/** Maximum group nodes timed per job step: failed ones first, then the slowest. */
export const JOB_PARTS_MAX = 8;
/** Maximum length of a group node's failure reason; enough for its program's last output. */
export const JOB_PART_REASON_CHARS_MAX = 512;
export const JOB_REPORT_LINES_MAX = 32;
/** Maximum JSON size of a host's task result, and of an operation's result. */
export const JOB_RESPONSE_CHARS_MAX = 1024;
export const JOB_RESULT_CHARS_MAX = 16 * 1024;
export const JOB_STEP_MS_MAX = 7 * 86_400_000;

/** Levels of nesting in a command. Deeper values could exhaust the stack on one machine and not on another. */
export const COMMAND_DEPTH_MAX = 64;
/** A command this far behind its agent's newest is rejected as expired, which bounds the stored results. */
export const SESSION_WINDOW_MAX = 16_384;
/** Maximum stored idempotency keys; the oldest is evicted first. */
export const IDEMPOTENCY_KEYS_MAX = 8192;
/** Lifetime of an idempotency key in log time, excluding clock jumps. */
export const IDEMPOTENCY_KEY_AGE_MS_MAX = 3_600_000;
/** Maximum time by which one log entry can age idempotency keys. */
export const LOG_TIME_JUMP_MS_MAX = 60_000;
/** Maximum audit entries for client changes. Beyond it, the user with the most loses their oldest. */
export const AUDIT_ENTRIES_MAX = 2048;
/** Maximum audit entries per kind of audit event. */
export const AUDIT_EVENT_ENTRIES_MAX = 256;

/** Maximum records named in a command's error. Errors are stored in the registry and must stay small. */
export const REFUSAL_NAMES_MAX = 32;
/** A member that has been failed this long (in log time) no longer blocks raising the rules level. */
export const LEVEL_WAIT_MS = 3_600_000;
/** Longest lease that a primary may request while its agent is down. */
export const PRIMARY_LEASE_MS_MAX = 60_000;

/** How many changes of a replica set's primary the registry remembers, and how long each reason may be. */
export const ROLE_CHANGES_MAX = 20;
export const ROLE_CHANGE_REASON_CHARS_MAX = 200;

/** Agent settings over all scopes, and how many of their revisions are retained. */
export const SETTINGS_MAX = 4096;
export const SETTINGS_REVISIONS_MAX = 100;

export const IMAGE_VERSIONS_MAX = 4096;
export const REMOVED_IMAGE_VERSIONS_MAX = 4096;
export const SECRETS_MAX = 1024;
export const ENCRYPTED_SECRET_CHARS_MAX = 64 * 1024;

/** Maximum host names with a certificate by ACME, including those that are no longer in use. */
export const SITE_CERTIFICATES_MAX = 1024;
export const ACME_URL_CHARS_MAX = 512;
export const ACME_REASON_CHARS_MAX = 400;
/** Let's Encrypt allows an account 300 new orders in 3 hours. The difference is for orders that were never recorded. */
export const ORDER_LIMIT = { burst: 250, refillMs: 40_000 };
/** Let's Encrypt allows an account 5 failed validations of a name in an hour, and returns one every 12 minutes. */
export const VALIDATION_LIMIT = { burst: 4, refillMs: 15 * 60_000 };

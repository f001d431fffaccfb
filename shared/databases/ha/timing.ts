// The durations of failover, other than the lease itself (`ENGINE_LEASE_MS`). None of them decides which data is newer.

/** A host on which a lease takes this long on average to reach the local database is overloaded. */
export const SLOW_MS = 50;
/** Delay before a failed action is retried, or a pending change is checked again. */
export const RETRY_MS = 200;
/** Interval between status reports of a healthy database. A primary that is idle and silent this long is hung. */
export const POLL_MS = 1000;
/** How long a host tries to connect to a database's port. Allows for one lost SYN. */
export const CONNECT_MS = 1500;
/** Redis lists a replica long after its host has died. A live one acknowledges the stream every second. */
export const ACK_AGE_S_MAX = 2;
/** How long to wait for a status report from a live host. */
export const REPORT_MS = 2000;
/** How long a primary may reject writes before a healthy replica replaces it. */
export const WRITE_ERROR_MS = 3000;
/** How long other hosts must fail to connect to a primary's port before it is replaced. */
export const BLOCKED_MS = 3000;
/** How long a replica may lag behind its primary and remain a failover candidate. */
export const LAG_MS = 5000;
/** Timeout for a registry change, or for a killed process to exit. */
export const ACTION_MS = 5000;
/** How long a promotion may take before another replica is chosen. */
export const PROMOTION_MS = 10_000;
/** How long an election waits for absent replicas that may have more data, as after a power cut. */
export const RETURN_MS = 15_000;
/** A silent, idle replica is restarted after this time, and a primary that does not accept writes is replaced. */
export const STALL_MS = 20_000;
/** The longest wait for anything that may still happen by itself: a retry, or a replica catching up. */
export const BACKOFF_MS = 30_000;
/** How much waiting for a CPU is excused while a primary does not respond at all. */
export const STARVED_MS_MAX = 600_000;
/** How long an election waits for a replica that is loading data, which may be the newest. */
export const LOAD_MS = 1_800_000;
/** A process or primary that has lasted this long is not part of a series of failures. */
export const STABLE_MS = 60_000;

import type { Machine } from "#agent/host/inventory/system-reader.ts";
import type { LiveFacts } from "#shared/model/host-facts.ts";

/** Calls to `timedatectl` back off because each one starts a service that writes five journal lines. */
const INITIAL_BACKOFF_MS = 60_000;
/** Longest interval between `timedatectl` calls. Also used once in sync: the kernel keeps that state for hours. */
const BACKOFF_MS_MAX = 3_600_000;
const QUERY_TIMEOUT_MS = 3000;

/**
 * Three of systemd-timesyncd's maximum sync intervals (2048 s). It rewrites its marker file on each sync and leaves it
 * in place when no server is reachable.
 */
const SYNC_AGE_MS_MAX = 3 * 2_048_000;

/** Time daemons, each identified by a path that exists while it runs. */
const DAEMONS = [
  ["/run/chrony", "chrony"],
  ["/run/chronyd", "chrony"],
  ["/run/ntpd.pid", "ntpd"],
  ["/run/systemd/timesync", "systemd-timesyncd"],
] as const;

interface CachedQuery {
  readonly source: string | null;
  readonly synchronized: boolean | null;
  readonly pauseMs: number;
  readonly untilMs: number;
}

/** Parses `NTPSynchronized=yes`: the kernel's flag (adjtimex, STA_UNSYNC), whichever daemon sets it. */
export function parseTimedatectl(text: string): boolean | null {
  const found = /^NTPSynchronized=(yes|no)$/m.exec(text)?.[1];
  return found === undefined ? null : found === "yes";
}

/**
 * Detects whether the clock is synchronized. Node cannot read the kernel's flag, so this uses systemd-timesyncd's
 * marker file, or `timedatectl` for other daemons.
 */
export class TimeSync {
  readonly #machine: Machine;
  readonly #monotonicMs: () => number;
  #cached: CachedQuery | null = null;

  constructor(machine: Machine, monotonicMs: () => number) {
    this.#machine = machine;
    this.#monotonicMs = monotonicMs;
  }

  async read(): Promise<LiveFacts["clock"]> {
    const source = await this.#daemon();
    const ageMs = await this.#machine.ageMs("/run/systemd/timesync/synchronized");
    if (ageMs !== null) return { synchronized: ageMs < SYNC_AGE_MS_MAX, source };
    return { synchronized: await this.#queryTimedatectl(source), source };
  }

  async #queryTimedatectl(source: string | null): Promise<boolean | null> {
    const atMs = this.#monotonicMs();
    const before = this.#cached?.source === source ? this.#cached : null; // A change of time daemon invalidates the cached `timedatectl` result.
    if (before !== null && atMs < before.untilMs) return before.synchronized;
    const output = await this.#machine.run(
      "timedatectl",
      ["show", "-p", "NTPSynchronized"],
      QUERY_TIMEOUT_MS,
    );
    const synchronized = output === null ? null : parseTimedatectl(output);
    const longerMs =
      before === null || before.synchronized === true ? INITIAL_BACKOFF_MS : 2 * before.pauseMs;
    const pauseMs = synchronized === true ? BACKOFF_MS_MAX : Math.min(BACKOFF_MS_MAX, longerMs);
    this.#cached = { source, synchronized, pauseMs, untilMs: atMs + pauseMs };
    return synchronized;
  }

  async #daemon(): Promise<string | null> {
    for (const [path, name] of DAEMONS) if (await this.#machine.exists(path)) return name;
    return null;
  }
}

import { existsSync } from "node:fs";
import { stat } from "node:fs/promises";
import { connect, type NetConnectOpts } from "node:net";

import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { SharedDirectory } from "#agent/ports/privileged.ts";
import { describeExit, type ProcessExit } from "./process-exit.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { isSafeUnitPath } from "#shared/lib/file-path-checks.ts";

/** A process passes the isolation trial if it accepts a connection between `SETTLED_MS` and `TRIAL_MS_MAX`. */
const SETTLED_MS = 3000;
const TRIAL_MS_MAX = 60_000;
const PROBE_MS = 500;

/** Why the root helper would not give these directories to a unit; null if it would. */
export async function whyNotShareable(directories: readonly SharedDirectory[]): Promise<string | null> {
  for (const { path } of directories) {
    if (!isSafeUnitPath(path))
      return `systemd cannot mount ${JSON.stringify(path)}: the path has an unsupported character`;
    if ((await stat(path)).uid !== process.getuid?.()) return `${path} does not belong to the agent's user`;
  }
  return null;
}

interface TrialOptions {
  /** A file out of the program's reach, which records that it has run isolated. */
  readonly marker: string;
  readonly endpoint: NetConnectOpts;
  /** What would go wrong for a program isolated in a systemd unit although it starts; null if nothing is known. */
  readonly obstacle: () => Promise<string | null>;
}

/**
 * An operator's command may need files that a unit cannot see, so it falls back to the agent's user if it does not start there.
 * Once it has run isolated it never falls back: a compromised program could otherwise leave its unit by failing.
 */
export class IsolationTrial {
  readonly #clock: Clock;
  readonly #options: TrialOptions;
  /** Exit reason of the last isolated run. Affects only the next start, since the cause may be unrelated. */
  #exit: string | null = null;
  /** Set if the isolated program was unreachable. Kept until the agent restarts, since detection is slow. */
  #isUnreachable = false;

  constructor(deps: { readonly clock: Clock }, options: TrialOptions) {
    this.#clock = deps.clock;
    this.#options = options;
  }

  /** Returns why the program's next start must skip isolation, or null to isolate it. */
  async obstacle(): Promise<string | null> {
    if (existsSync(this.#options.marker)) return null;
    if (this.#isUnreachable) return "the agent could not connect to the process in an isolated systemd unit";
    if (this.#exit !== null) return `the command failed in an isolated systemd unit (${this.#exit})`;
    return this.#options.obstacle();
  }

  ended(exit: ProcessExit, { wasIsolated }: { readonly wasIsolated: boolean }): void {
    this.#exit = wasIsolated && exit.type !== "restarted" ? describeExit(exit) : null;
  }

  /** Monitors an isolated process. Returns false if it fails the trial and must be stopped. */
  async passes(signal: AbortSignal): Promise<boolean> {
    const { marker, endpoint } = this.#options;
    if (existsSync(marker)) return true;
    const deadlineMs = this.#clock.monotonicMs() + TRIAL_MS_MAX;
    await this.#clock.sleep(SETTLED_MS, signal);
    for (;;) {
      const outcome = await probe(endpoint);
      signal.throwIfAborted();
      if (outcome === "connected") break;
      this.#isUnreachable = outcome === "denied" || this.#clock.monotonicMs() >= deadlineMs;
      if (this.#isUnreachable) return false;
      await this.#clock.sleep(PROBE_MS, signal);
    }
    await writeFileAtomic(marker, "", 0o600);
    return true;
  }
}

function probe(endpoint: NetConnectOpts): Promise<"connected" | "denied" | "absent"> {
  const connection = connect({ ...endpoint, timeout: PROBE_MS });
  return new Promise<"connected" | "denied" | "absent">((resolve) => {
    connection.once("connect", () => resolve("connected"));
    connection.once("timeout", () => resolve("absent"));
    connection.on("error", (error) => resolve(errorCode(error) === "EACCES" ? "denied" : "absent"));
  }).finally(() => connection.destroy());
}

import { stat } from "node:fs/promises";

import { Type } from "typebox";

import { isAlive } from "#agent/host/supervision/process-identity.ts";
import type { ScanResult } from "#agent/host/supervision/replaced-files.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import { defineRpc } from "#agent/lib/rpc.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { OutdatedProcesses } from "#agent/ports/issues-and-diagnostics.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { IssueObservation } from "#shared/issues/issue-tracking.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { OutdatedProcess, toHostIssues } from "#shared/model/replaced-files.ts";

const CHECK_INTERVAL_MS = 5000;
const RETRY_MS = 60_000;
/** How old a scan may be although no installation was noticed: for status, and for a caller who is about to act. */
const AGE_MS_MAX = { status: 3_600_000, request: 10_000 };
const REQUEST_TIMEOUT_MS = 20_000;
/** One of these changes with each installation of a package, and with most that are made by hand. */
const INSTALLATION_MARKS = [
  "/var/lib/dpkg/status",
  "/etc/ld.so.cache",
  "/usr/bin",
  "/usr/sbin",
  "/usr/local/bin",
];

const OUTDATED = defineRpc("host.outdated", "bulk", {
  response: Type.Union([
    Type.Object({ processes: Type.Array(OutdatedProcess) }),
    Type.Object({ failure: Type.String() }),
  ]),
});

interface Deps {
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  /** Reads the memory maps of all of this host's workloads. */
  readonly scan: () => Promise<readonly ScanResult[]>;
  /** Returns the instances that wait for a default. Requests list them too, because gossip lags behind a restart. */
  readonly pending: () => readonly OutdatedProcess[];
  readonly clock: Clock;
  readonly log: Log;
}

/** Knows which of this host's processes run replaced files. While nothing is installed, that costs a few `stat` calls. */
export class ReplacedFileMonitor implements OutdatedProcesses, Disposable {
  readonly #deps: Deps;
  readonly #marks: readonly string[];
  readonly #loop: Loop;
  #found: readonly ScanResult[] = [];
  /** The state of the marks, and the monotonic time, at the start of the last scan. */
  #last: { readonly marks: string; readonly atMs: number } | null = null;
  #queue: Promise<unknown> = Promise.resolve();
  issues: readonly IssueObservation[] = [];

  constructor(deps: Deps, { marks = INSTALLATION_MARKS }: { readonly marks?: readonly string[] } = {}) {
    this.#deps = deps;
    this.#marks = marks;
    this.#loop = new Loop(deps, () => this.#update(AGE_MS_MAX.status).then(() => undefined), {
      everyMs: CHECK_INTERVAL_MS,
      onError: (err) => {
        deps.log.warn({ err }, "failed to look for processes that run replaced files");
        this.#loop.pause(RETRY_MS);
      },
    });
  }

  start(): void {
    OUTDATED.handle(this.#deps.transport, () => this.#respond());
    this.#loop.start();
  }

  /** Returns the result of a scan that starts after this call. */
  scanNow(): Promise<readonly OutdatedProcess[]> {
    return this.#update(-1);
  }

  async on(host: MemberId): Promise<readonly OutdatedProcess[] | { readonly why: string }> {
    const { transport } = this.#deps;
    try {
      const response =
        host === transport.self
          ? await this.#respond()
          : await OUTDATED.call(transport, host, {}, { timeoutMs: REQUEST_TIMEOUT_MS });
      return "failure" in response ? { why: `its check failed: ${response.failure}` } : response.processes;
    } catch {
      return { why: "it does not respond" };
    }
  }

  [Symbol.dispose](): void {
    this.#loop[Symbol.dispose]();
  }

  #respond() {
    return this.#update(AGE_MS_MAX.request).then(
      (processes) => ({ processes: [...processes, ...this.#deps.pending()] }),
      (error: unknown) => ({ failure: errorMessage(error) }),
    );
  }

  /** Scans if that is due, and forgets the processes that have exited. Updates run one at a time. */
  #update(ageMsMax: number): Promise<readonly OutdatedProcess[]> {
    const { clock, scan } = this.#deps;
    const oldestMs = clock.monotonicMs() - ageMsMax;
    const update = this.#queue.then(async () => {
      const [marks, atMs] = [await this.#readMarks(), clock.monotonicMs()];
      if (marks !== this.#last?.marks || ageMsMax < 0 || this.#last.atMs < oldestMs) {
        this.#found = await scan();
        this.#last = { marks, atMs };
      }
      this.#found = this.#found.filter(({ processes }) => processes.some(isAlive));
      const outdated = this.#found.map(({ key, files }) => ({ key, files }));
      this.issues = toHostIssues(outdated);
      return outdated;
    });
    this.#queue = update.catch(() => undefined);
    return update;
  }

  async #readMarks(): Promise<string> {
    const stats = await Promise.all(this.#marks.map((path) => stat(path).catch(() => null)));
    return stats.map((one) => one?.ctimeMs).join();
  }
}

import { readdir } from "node:fs/promises";

import {
  bytesUnder,
  installationOfData,
  majorOfData,
  readTimelines,
  WAL_DIRECTORY,
} from "./data-directory.ts";
import { DATA_DIRECTORY, REWOUND_WAL_PREFIX, type GuardState } from "./messages.ts";

/** Measuring the data takes a call for each of its files, of which even an empty database has a thousand. */
const MEASURE_EVERY_MS = { changing: 10_000, steady: 60_000 };
const STEADY_BYTES_MAX = 2 ** 20;

type Files = Pick<GuardState, "version" | "hasData" | "wal" | "hasRewoundWal">;
type Sizes = Pick<GuardState, "dataBytes" | "walBytes">;

interface Deps {
  /** Null while no server runs. */
  readonly runningVersion: () => string | null;
  readonly hasTask: () => boolean;
}

/** What the guard last saw of the replica's files, for the replies that must not wait for the disk. */
export class DataSummary {
  readonly #deps: Deps;
  #files: Files = { version: "", hasData: false, wal: null, hasRewoundWal: false };
  #sizes: Sizes = { dataBytes: 0, walBytes: 0 };
  #measureAtMs = 0;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  get known(): Files & Sizes {
    return { ...this.#files, ...this.#sizes };
  }

  async readFiles(): Promise<void> {
    const { runningVersion, hasTask } = this.#deps;
    const version = runningVersion() ?? (await installationOfData().catch(() => null))?.version ?? "";
    // While a rewind runs, its copy of the WAL may still be withdrawn.
    const hasRewoundWal =
      !hasTask() && (await readdir(".")).some((name) => name.startsWith(REWOUND_WAL_PREFIX));
    const hasData = (await majorOfData()) !== null;
    const wal = hasData && !hasTask() ? await readTimelines() : null;
    this.#files = { version, hasData, wal, hasRewoundWal };
  }

  async measure(): Promise<void> {
    this.#measureAtMs = Infinity;
    const [all, walBytes] = [await bytesUnder(DATA_DIRECTORY), await bytesUnder(WAL_DIRECTORY)];
    const isSteady = Math.abs(all - this.#sizes.dataBytes - this.#sizes.walBytes) <= STEADY_BYTES_MAX;
    this.#sizes = { dataBytes: Math.max(0, all - walBytes), walBytes };
    this.#measureAtMs = performance.now() + MEASURE_EVERY_MS[isSteady ? "steady" : "changing"];
  }

  measureIfDue(): void {
    if (performance.now() >= this.#measureAtMs) void this.measure();
  }
}

// oxlint-disable-next-line no-restricted-imports -- inspects the installed program
import { stat } from "node:fs/promises";
import { isDeepStrictEqual } from "node:util";

import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { runTool } from "#agent/lib/run-tool.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ENGINES, EngineKind } from "#shared/model/engine-kinds.ts";
import { DRIVERS } from "./engines/supported-engines.ts";
import { takenPorts } from "./occupied-ports.ts";
import type { EngineRelease } from "#shared/model/engine-status.ts";
import type { EngineInstallation, EngineInstallations } from "#shared/model/engine-installations.ts";

const REFRESH_INTERVAL_MS = 30_000;
const VERSION_MS_MAX = 5000;

interface Deps {
  readonly clock: Clock;
  readonly log: Log;
  readonly registry: Pick<Registry, "state" | "watch">;
  readonly self: MemberId;
}

/** Tracks this host's installed database engines and occupied ports, for publishing to the cluster. */
export class InstalledEngines implements Disposable {
  readonly #listeners = new Set<() => void>();
  /** Cached version output of the installed database engines, each with a fingerprint that detects a replaced binary. */
  readonly #versions = new Map<
    EngineKind,
    { readonly fingerprint: string; readonly output: Promise<string> }
  >();
  readonly #stack = new DisposableStack();
  readonly #deps: Deps;
  #binaries: Readonly<Record<string, { readonly path: string } | null | undefined>> = {};
  found: readonly string[] = [];
  releases: Readonly<Record<string, EngineRelease>> = {};
  /** Undefined until the first refresh. */
  installations: EngineInstallations | undefined;
  takenPorts: readonly number[] = [];

  constructor(deps: Deps) {
    this.#deps = deps;
    const loop = new Loop(deps, () => this.refresh(), {
      everyMs: REFRESH_INTERVAL_MS,
      onError: (err) => deps.log.warn({ err }, "failed to look for installed database engines"),
    });
    this.#stack.use(loop).start();
    // The check for occupied ports needs this host's address, which comes from its member record.
    this.#stack.use(
      deps.registry.watch(["members"], (changes) => {
        if (changes?.some(({ id }) => id === deps.self) !== false) loop.wake();
      }),
    );
  }

  /** @param major The major version of a database's data, if it has to stay with that. */
  async versionOf(kind: EngineKind, major?: number): Promise<string | null> {
    const { installations } = DRIVERS[kind];
    if (installations !== undefined) return major === undefined ? null : installations.versionOf(major);
    return (await this.#releaseOf(kind))?.version ?? null;
  }

  /** Runs for each status report, so PATH is searched only by `refresh`. */
  async #releaseOf(kind: EngineKind): Promise<EngineRelease | null> {
    const found = this.#binaries[kind] ?? null;
    if (found === null) return null;
    const { path } = found;
    const { dev, ino, size, mtimeMs } = await stat(path);
    const fingerprint = [path, dev, ino, size, mtimeMs].join();
    const cached = this.#versions.get(kind);
    const output =
      cached?.fingerprint === fingerprint
        ? cached.output
        : runTool([path, "--version"], { timeout: VERSION_MS_MAX }).then(
            ({ stdout }) => stdout,
            () => "",
          );
    this.#versions.set(kind, { fingerprint, output });
    return DRIVERS[kind].parseRelease(await output);
  }

  /** @param suspectPort An allocated port to check too, because another program may be using it. */
  async refresh(suspectPort?: number): Promise<void> {
    const kinds = EngineKind.enum.map((kind) => [kind, ENGINES[kind]] as const);
    const binaries = await Promise.all(kinds.map(([kind]) => DRIVERS[kind].findProgram()));
    this.#binaries = Object.fromEntries(kinds.map(([engine], i) => [engine, binaries[i]]));
    const found = kinds.flatMap(([engine, { forks }], i) => {
      const name = binaries[i]?.name;
      if (name === undefined) return [];
      // A fork is listed too, because the original does not satisfy a request for it.
      return [engine, ...Object.keys(forks).filter((fork) => forks[fork] === name)];
    });
    const releases: Record<string, EngineRelease> = {};
    const installations: Record<string, readonly EngineInstallation[]> = {};
    for (const kind of EngineKind.enum) {
      const { describe } = DRIVERS[kind].installations ?? {};
      // An engine with several installations reports those instead.
      const release = describe === undefined ? await this.#releaseOf(kind).catch(() => null) : null;
      if (release !== null) releases[kind] = release;
      const described = (await describe?.().catch(() => this.installations?.[kind])) ?? [];
      if (described.length > 0) installations[kind] = described;
    }
    // A port that was found occupied stays allocated until the failed job has rolled back.
    const suspects = suspectPort === undefined ? this.takenPorts : [...this.takenPorts, suspectPort];
    const taken = await takenPorts(this.#deps, suspects);
    const before = [this.found, this.releases, this.installations, this.takenPorts];
    if (isDeepStrictEqual([found, releases, installations, taken], before)) return;
    this.installations = installations;
    this.releases = releases;
    this.found = found;
    this.takenPorts = taken;
    this.notifyChanged();
  }

  notifyChanged(): void {
    for (const listener of this.#listeners) listener();
  }

  onChange(listener: () => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => this.#listeners.delete(listener) };
  }

  [Symbol.dispose](): void {
    this.#stack.dispose();
  }
}

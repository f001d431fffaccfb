// oxlint-disable-next-line no-restricted-imports -- inspects the installed program
import { stat } from "node:fs/promises";

import type { Clock } from "#agent/ports/clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { runTool } from "#agent/programs/tool.ts";
import { firstProgram } from "#agent/programs/find.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import { DRIVERS } from "./engines/kinds.ts";
import { takenPorts } from "./taken-ports.ts";

const LOOK_EVERY_MS = 30_000;
/** Timeout for running an engine with `--version`. */
const VERSION_MS_MAX = 5000;

interface Deps {
  readonly clock: Clock;
  readonly registry: Pick<Registry, "state" | "watch">;
  /** This host's member id. */
  readonly self: MemberId;
}

/** Tracks this host's installed database engines and occupied ports, for publishing to the cluster. */
export class InstalledEngines implements Disposable {
  readonly #listeners = new Set<() => void>();
  /** Cached versions, each with a file fingerprint that detects a replaced binary. */
  readonly #versions = new Map<
    EngineKind,
    { readonly mark: string; readonly version: Promise<string | null> }
  >();
  readonly #stack = new DisposableStack();
  readonly #deps: Deps;
  found: readonly string[] = [];
  takenPorts: readonly number[] = [];

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#stack.use(deps.clock.every(LOOK_EVERY_MS, () => void this.look()));
    // The port check needs this host's address, which comes from its member record.
    this.#stack.use(
      deps.registry.watch(["members"], (changes) => {
        if (changes?.some(({ id }) => id === deps.self) !== false) void this.look();
      }),
    );
  }

  /** Returns the installed version of an engine, or null if unknown. */
  async versionOf(kind: EngineKind): Promise<string | null> {
    const found = await firstProgram(ENGINES[kind].programs);
    if (found === null) return null;
    const { path } = found;
    const { dev, ino, size, mtimeMs } = await stat(path);
    const mark = [path, dev, ino, size, mtimeMs].join();
    const known = this.#versions.get(kind);
    if (known?.mark === mark) return known.version;
    const said = runTool([path, "--version"], { timeout: VERSION_MS_MAX });
    const version = said.then(({ stdout }) => DRIVERS[kind].versionIn(stdout)).catch(() => null);
    this.#versions.set(kind, { mark, version });
    return version;
  }

  /** @param suspectPort An allocated port to check too, because another program may be using it. */
  async look(doubted?: number): Promise<void> {
    const kinds = Object.entries(ENGINES);
    const there = await Promise.all(kinds.map(([, { programs }]) => firstProgram(programs)));
    const found = kinds.flatMap(([engine], i) => {
      const name = there[i]?.name;
      if (name === undefined) return [];
      // List Valkey separately, because Redis does not satisfy a request for Valkey.
      return name === "valkey-server" ? [engine, "valkey"] : [engine];
    });
    const taken = await takenPorts(this.#deps, doubted);
    if (found.join() === this.found.join() && taken.join() === this.takenPorts.join()) return;
    this.found = found;
    this.takenPorts = taken;
    this.changed();
  }

  /** Notifies listeners that this host's engines, ports or databases have changed. */
  changed(): void {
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

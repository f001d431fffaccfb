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

/** How often it is looked. Milliseconds. */
const LOOK_EVERY_MS = 30_000;
/** How long a program may take to tell its version. Milliseconds. */
const VERSION_MS_MAX = 5000;

interface Deps {
  readonly clock: Clock;
  readonly registry: Pick<Registry, "state" | "watch">;
  /** This host. */
  readonly self: MemberId;
}

/** Which database engines this host has, and which ports it could not give them, as it tells others. */
export class InstalledEngines implements Disposable {
  readonly #listeners = new Set<() => void>();
  /** With what tells one program from the next. */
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
    // Only a member knows at which address its databases listen.
    this.#stack.use(
      deps.registry.watch(["members"], (changes) => {
        if (changes?.some(({ id }) => id === deps.self) !== false) void this.look();
      }),
    );
  }

  /** The version of an engine that a database starts with now; null: nobody knows. */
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

  /** @param doubted a port that was given away, and may be somebody else's */
  async look(doubted?: number): Promise<void> {
    const kinds = Object.entries(ENGINES);
    const there = await Promise.all(kinds.map(([, { programs }]) => firstProgram(programs)));
    const found = kinds.flatMap(([engine], i) => {
      const name = there[i]?.name;
      if (name === undefined) return [];
      // Who asks for Valkey wants no Redis.
      return name === "valkey-server" ? [engine, "valkey"] : [engine];
    });
    const taken = await takenPorts(this.#deps, doubted);
    if (found.join() === this.found.join() && taken.join() === this.takenPorts.join()) return;
    this.found = found;
    this.takenPorts = taken;
    this.changed();
  }

  /** Also the databases of this host may have changed. */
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

import { readFile, rename } from "node:fs/promises";
import { join } from "node:path";

import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import type { Log } from "#agent/ports/log.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { Health } from "#shared/services/health-state-machine.ts";

const AtOrNull = Type.Union([Type.Number(), Type.Null()]);

const StoredHealth = Type.Object({
  state: Type.Enum(["pass", "warning", "fail"]),
  output: Type.String(),
  since: AtOrNull,
  wellAt: AtOrNull,
});

const Stored = Type.Object({
  version: Type.Literal(1),
  /** Definitions of locally registered services, by name. */
  registered: Type.Record(Type.String(), Type.Record(Type.String(), Type.Unknown())),
  /** Each service's health as of its last change. */
  known: Type.Record(Type.String(), StoredHealth),
  /** Whether the last hook run for each service disabled it. Null while a hook is in progress. */
  disabled: Type.Record(Type.String(), Type.Union([Type.Boolean(), Type.Null()])),
});
type Stored = Static<typeof Stored>;

/** The agent's persistent service state, stored in a file in the data directory. */
export class ServiceLocalState {
  readonly #path: string;
  readonly #stored: Stored;
  #written: string;
  #writeQueue: Promise<void> = Promise.resolve();

  private constructor(path: string, stored: Stored) {
    this.#path = path;
    this.#stored = stored;
    this.#written = JSON.stringify(stored);
  }

  /** Loads the service state. An unreadable file is moved aside: re-registering is better than failing to start. */
  static async open(dataDir: string, log: Log): Promise<ServiceLocalState> {
    const path = join(dataDir, "services.json");
    try {
      return new ServiceLocalState(path, Value.Parse(Stored, JSON.parse(await readFile(path, "utf8"))));
    } catch (error) {
      if (errorCode(error) !== "ENOENT") {
        log.error(
          { path, err: error },
          "the services that were registered here are lost; register them again",
        );
        await rename(path, `${path}.damaged`);
      }
    }
    return new ServiceLocalState(path, { version: 1, registered: {}, known: {}, disabled: {} });
  }

  get registered(): readonly (readonly [name: string, definition: Readonly<Record<string, unknown>>])[] {
    return Object.entries(this.#stored.registered);
  }

  register(name: string, definition: Readonly<Record<string, unknown>>): void {
    this.#stored.registered[name] = { ...definition };
  }

  forget(name: string): void {
    delete this.#stored.registered[name];
  }

  /** Returns a service's last stored health, or null. Restoring it keeps an agent restart from failing services. */
  healthOf(name: string): Health | null {
    const known = Object.hasOwn(this.#stored.known, name) ? this.#stored.known[name] : undefined;
    if (known === undefined) return null;
    const at = (stamp: number | null) => (stamp === null ? null : epochMs(stamp));
    return { ...known, since: at(known.since), wellAt: at(known.wellAt), pendingChange: null };
  }

  setHealth(services: Iterable<readonly [name: string, health: Health]>): void {
    this.#stored.known = Object.fromEntries(
      [...services].map(([name, { state, output, since, wellAt }]) => [
        name,
        { state, output, since, wellAt: state === "fail" ? wellAt : since },
      ]),
    );
  }

  /** Returns whether a service's last hook disabled it, or null if it is unknown whether the hook completed. */
  isDisabled(name: string): boolean | null {
    const { disabled } = this.#stored;
    return Object.hasOwn(disabled, name) ? (disabled[name] ?? null) : false;
  }

  setDisabled(name: string, disabled: boolean | null): void {
    this.#stored.disabled[name] = disabled;
  }

  save(): Promise<void> {
    const write = async (): Promise<void> => {
      const text = JSON.stringify(this.#stored);
      if (text === this.#written) return;
      await writeFileAtomic(this.#path, text, 0o600);
      this.#written = text;
    };
    this.#writeQueue = this.#writeQueue.then(write, write);
    return this.#writeQueue;
  }
}

import type { RunningState } from "#agent/databases/engines/tarantool/response-schemas.ts";
import type { Machine } from "./machine.ts";
import type { TarantoolProcess } from "./tarantool-process.ts";
import type { Row } from "./tarantool-storage.ts";

const CHECK_EVERY_MS = 1000;
/** A connection without traffic for this long counts as lost. */
export const DISCONNECT_MS = 4000;
const DIVERGED = "the replica has changes that the primary lacks";

/** Returns the loaded Tarantool that listens at a replication URI, or null. */
export function connectTo(from: Machine, uri: string): TarantoolProcess | null {
  const machine = from.world.machineAt(uri.slice(uri.indexOf("@") + 1));
  if (machine === undefined || !from.world.reachesPort(from, machine)) return null;
  const process = machine.engine as TarantoolProcess | null;
  return process !== null && !process.life.frozen && process.cfg["listen"] !== undefined ? process : null;
}

/** Replication from one source, with the divergence checks of `replication.lua` if that source is the primary. */
export class Applier {
  readonly uri: string;
  isPrimary: boolean;
  diverged: string | null = null;
  readonly #own: TarantoolProcess;
  /** Whether the first comparison of epochs is done. */
  #isChecked: boolean;
  #checkAtMs = 0;
  #stopped: string | null = null;
  #subscription: { readonly source: TarantoolProcess; next: number; lastIoMs: number } | null = null;

  constructor(own: TarantoolProcess, uri: string, isPrimary: boolean) {
    this.#own = own;
    this.uri = uri;
    this.isPrimary = isPrimary;
    this.#isChecked = !isPrimary;
  }

  tick(): void {
    const { machine, storage } = this.#own;
    const { nowMs } = machine.world;
    const source = connectTo(machine, this.uri);
    if (source === null || this.diverged !== null) return;
    if (this.isPrimary && nowMs >= this.#checkAtMs) {
      this.#checkAtMs = nowMs + CHECK_EVERY_MS;
      if (this.#hasSurplus(source)) this.diverged = DIVERGED;
      this.#isChecked = true;
    }
    if (this.diverged !== null || this.#stopped !== null || !machine.receivesFrom(source.machine)) return;
    if (this.#subscription?.source !== source) this.#subscription = { source, next: 0, lastIoMs: nowMs };
    for (const row of source.storage.wal.entries.slice(this.#subscription.next)) {
      // A row with a known sequence number is skipped, even if its content differs.
      if (row.lsn > storage.lsnOf(row.origin) && !this.#apply(row)) return;
      this.#subscription.next += 1;
    }
    this.#subscription.lastIoMs = nowMs;
    source.downstreams.set(machine.name, { lsn: storage.lsnOf(source.id), atMs: nowMs });
  }

  status(): RunningState["replication"] {
    if (this.#subscription === null || this.diverged !== null) return [];
    const { source, lastIoMs } = this.#subscription;
    const idleMs = source.machine.world.nowMs - lastIoMs;
    const upstream = (state: object) => [
      { uuid: source.machine.name, upstream: { status: "follow", peer: this.uri, ...state } },
    ];
    if (this.#stopped !== null) return upstream({ status: "stopped", message: this.#stopped });
    const isLost = !source.life.alive || idleMs > DISCONNECT_MS;
    return upstream(isLost ? { status: "disconnected", message: "timed out" } : { lag: idleMs / 1000 });
  }

  #hasSurplus(source: TarantoolProcess): boolean {
    const { epochs } = source.storage.schema;
    const { storage } = this.#own;
    const own = storage.schema.epochs;
    const next = epochs[epochs.findLastIndex((epoch) => own.includes(epoch)) + 1];
    if (next !== undefined) return storage.isBeyond(next);
    return (
      !this.#isChecked && own.slice(-1).some((last) => !epochs.includes(last) && last.primary !== source.id)
    );
  }

  #apply(row: Row): boolean {
    const { machine, storage, syncsWrites } = this.#own;
    const [epoch, previous] = (row.change.type === "schema" && row.change.schema.epochs?.toReversed()) || [];
    const isForeign =
      epoch !== undefined &&
      (previous !== storage.schema.epochs.at(-1) || storage.isBeyond(epoch, epoch.primary));
    if (this.isPrimary && isForeign) this.diverged = DIVERGED;
    else if (machine.disk.isFull) this.#stopped = "Failed to write to disk";
    else storage.append(row, syncsWrites);
    return this.diverged === null && this.#stopped === null;
  }
}

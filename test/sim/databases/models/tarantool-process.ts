import type { Lease, Login } from "#agent/databases/engines/engine-interface.ts";
import { hashPassword } from "#agent/databases/engines/tarantool/logins.ts";
import type { RunningState } from "#agent/databases/engines/tarantool/response-schemas.ts";
import { QUORUM_OPTION } from "#shared/databases/ha/write-quorum.ts";
import type { ProcessLifetime } from "#test/sim/cluster/process-lifetime.ts";
import type { EngineProcess, Write } from "./engine-model.ts";
import type { Machine } from "./machine.ts";
import { DISCONNECT_MS, type Applier } from "./tarantool-replication.ts";
import { TarantoolStorage, type Change, type Row } from "./tarantool-storage.ts";

export const DEFAULT_OPTIONS: Readonly<RunningState["cfg"]> = {
  checkpoint_count: 2,
  feedback_enabled: true,
  readahead: 16_320,
  replication_connect_quorum: 32,
  [QUORUM_OPTION]: 1,
};
const SYNCHRO_TIMEOUT_MS = 5000;

/** A model of Tarantool 2.6, with the lease and journal fibers that the agent installs. */
export class TarantoolProcess implements EngineProcess {
  readonly machine: Machine;
  readonly life: ProcessLifetime;
  /** The replica id in vector clocks. */
  readonly id: string;
  readonly cfg = { ...DEFAULT_OPTIONS };
  /** How many of this database's own rows each replica has acknowledged, and when. */
  readonly downstreams = new Map<string, { readonly lsn: number; readonly atMs: number }>();
  appliers: readonly Applier[] = [];
  readonly version: string;
  isLoading = false;
  isReadOnly = true;
  syncsWrites = false;
  lease: { readonly term: number; ends: number } | null = null;
  #storage: TarantoolStorage | null = null;
  #waiting: { readonly lsn: number; readonly sinceMs: number; readonly acknowledge: () => void }[] = [];
  #syncedMs: number;
  readonly #lapsed = new WeakSet<object>();

  constructor(machine: Machine) {
    this.machine = machine;
    this.version = machine.hasNewerEngine ? "2.7.3" : "2.6.0";
    this.life = machine.newProcess();
    this.id = String(machine.world.machines.indexOf(machine) + 1);
    this.#syncedMs = machine.world.nowMs;
  }

  get isLoaded(): boolean {
    return this.#storage !== null;
  }

  get storage(): TarantoolStorage {
    if (this.#storage === null) throw new TypeError("the Tarantool model has not loaded its data");
    return this.#storage;
  }

  get data(): readonly Write[] {
    return this.#storage?.data ?? [];
  }

  get isProvisioned(): boolean {
    return "listen" in this.cfg && this.storage.schema.isSync === this.syncsWrites;
  }

  get isWritable(): boolean {
    this.#enforceLease();
    return !this.isReadOnly;
  }

  /** The replicas that currently follow this database. */
  get followers(): string[] {
    const sinceMs = this.machine.world.nowMs - DISCONNECT_MS;
    return [...this.downstreams].filter(([, { atMs }]) => atMs >= sinceMs).map(([name]) => name);
  }

  get hasQuorum(): boolean {
    return this.followers.length + 1 >= Number(this.cfg[QUORUM_OPTION]);
  }

  load(snapshot: readonly Row[]): void {
    this.#storage = new TarantoolStorage(this.machine.disk, snapshot);
  }

  option(name: string): string {
    return String(this.cfg[name]);
  }

  acceptsLogin({ name, password }: Login): boolean {
    return this.storage.schema.logins.some(
      (login) => login.name === name && login.hash === hashPassword(password),
    );
  }

  compact(): void {
    this.#storage?.wal.sync();
  }

  /** Writes a row of this database's own. Returns false if the disk is full. */
  commit(change: Change): boolean {
    if (this.machine.disk.isFull) return false;
    const row = { origin: this.id, lsn: this.storage.lsnOf(this.id) + 1, bytes: 64, change };
    this.storage.append(row, this.syncsWrites);
    return true;
  }

  write(write: Write, acknowledge: () => void): boolean {
    if (!this.isWritable) return false;
    const { isSync } = this.storage.schema;
    if ((isSync && !this.hasQuorum) || !this.commit({ type: "write", write, isSync })) return false;
    if (isSync)
      this.#waiting.push({
        lsn: this.storage.lsnOf(this.id),
        sinceMs: this.machine.world.nowMs,
        acknowledge,
      });
    else acknowledge();
    return true;
  }

  /** Fails the writes that wait for replicas. Tarantool exits if it cannot log that. */
  rollBack(): void {
    const [first] = this.#waiting.splice(0);
    if (first !== undefined && !this.commit({ type: "rollback", owner: this.id, lsn: first.lsn }))
      this.machine.killEngine();
  }

  tick(): void {
    if (this.#storage === null) return;
    const { nowMs } = this.machine.world;
    this.#enforceLease();
    if (nowMs - this.#syncedMs >= 1000) {
      this.#syncedMs = nowMs;
      this.#storage.wal.sync();
    }
    for (const applier of this.appliers) applier.tick();
    this.#confirm();
    if (nowMs - (this.#waiting[0]?.sinceMs ?? nowMs) > SYNCHRO_TIMEOUT_MS) this.rollBack();
  }

  extendLease({ term, untilMs }: Lease): void {
    if (this.lease?.term === term) this.lease.ends = Math.max(this.lease.ends, untilMs);
  }

  #enforceLease(): void {
    const { lease } = this;
    if (lease === null) return;
    if (this.machine.uptimeMs() < lease.ends) {
      if (this.#lapsed.delete(lease)) this.isReadOnly = false;
    } else if (!this.isReadOnly) {
      this.#lapsed.add(lease);
      this.isReadOnly = true;
      this.rollBack();
    }
  }

  #confirm(): void {
    const copiesOf = (lsn: number) =>
      1 + [...this.downstreams.values()].filter((one) => one.lsn >= lsn).length;
    const confirmed = this.#waiting.filter(({ lsn }) => copiesOf(lsn) >= Number(this.cfg[QUORUM_OPTION]));
    const last = confirmed.at(-1);
    if (last === undefined) return;
    if (!this.commit({ type: "confirm", owner: this.id, lsn: last.lsn })) return this.machine.killEngine();
    for (const { acknowledge } of this.#waiting.splice(0, confirmed.length)) acknowledge();
  }
}

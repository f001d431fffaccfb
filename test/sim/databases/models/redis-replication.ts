import type { Write } from "./engine-model.ts";
import { PORT, type Machine } from "./machine.ts";
import { isWrite, SELECT, type Command } from "./redis-persistence.ts";
import type { RedisProcess } from "./redis-process.ts";

const PING: Command = { bytes: 14 };
const PING_EVERY_MS = 10_000;
const RECONNECT_MS = 1000;
const TIMEOUT_MS = 60_000;

/** A snapshot on its way to a replica. */
interface FullSync {
  readonly data: readonly Write[];
  readonly id: string;
  readonly offset: number;
  readonly arrivesMs: number;
  hasArrived: boolean;
}

/** A replica's connection to its source. Each side learns of its end separately. */
interface Link {
  readonly source: RedisProcess;
  readonly replica: RedisProcess;
  sync: FullSync | null;
  /** Index of the next command in the source's backlog. */
  next: number;
  lastIoMs: number;
  /** The offset that the replica has confirmed to be on its disk. */
  durableOffset: number;
}

/** Redis's replication protocol, PSYNC. None of this state survives a restart. */
export class RedisReplication {
  id: string;
  offset = 0;
  /** The source's address, or null on a primary. */
  source: string | null;
  readonly replicas = new Set<Link>();
  readonly #redis: RedisProcess;
  readonly #machine: Machine;
  /** The previous replication id, and the offset at which it ended. */
  #previous: { readonly id: string; readonly offset: number } | null = null;
  /** The offset advances only once there is a backlog. */
  #backlog: { readonly from: number; readonly command: Command }[] | null = null;
  #link: Link | null = null;
  #downSinceMs: number | null = null;
  #connectAtMs = 0;
  #pingAtMs = 0;
  #hasSelected = false;

  constructor(redis: RedisProcess, source: string | null) {
    this.#redis = redis;
    this.#machine = redis.machine;
    this.id = redis.machine.world.uniqueId();
    this.source = source;
  }

  replicateFrom(source: string | null): void {
    if (source === this.source) return;
    this.#disconnect();
    this.source = source;
    this.#connectAtMs = 0;
    if (source !== null) return;
    this.#changeId(this.#machine.world.uniqueId());
    this.#downSinceMs = null;
    this.#hasSelected = false;
  }

  /** Sends a client's command to the replicas. */
  propagate(command: Command): void {
    if (!this.#hasSelected) this.#feed(SELECT);
    this.#hasSelected = true;
    this.#feed(command);
  }

  /** Returns the backlog index at which a partial sync would continue, or null if it needs a full one. */
  continuationOf(id: string, offset: number): number | null {
    const isOwn = id === this.id || (id === this.#previous?.id && offset <= this.#previous.offset);
    if (!isOwn || this.#backlog === null) return null;
    if (offset === this.offset) return this.#backlog.length;
    const index = this.#backlog.findLastIndex(({ from }) => from === offset);
    return index === -1 ? null : index;
  }

  isIdleAfter(id: string, offset: number): boolean {
    const index = this.continuationOf(id, offset);
    if (index === null) return id === this.id && offset === this.offset;
    return (
      this.#backlog?.slice(index).every(({ command }) => command === PING || command === SELECT) === true
    );
  }

  tick(): void {
    const { nowMs } = this.#machine.world;
    this.finishSync();
    for (const link of this.replicas) if (this.#isClosed(link)) this.replicas.delete(link);
    if (this.source === null && this.replicas.size > 0 && nowMs >= this.#pingAtMs) {
      this.#pingAtMs = nowMs + PING_EVERY_MS;
      this.#feed(PING);
    }
    if (this.#link !== null && this.#isClosed(this.#link)) this.#disconnect();
    if (this.#link === null && this.source !== null && nowMs >= this.#connectAtMs) this.#connect(this.source);
    if (this.#link !== null && this.#machine.receivesFrom(this.#link.source.machine))
      this.#receive(this.#link);
  }

  /** Adopts the source's position once its snapshot is loaded. */
  finishSync(): void {
    const link = this.#link;
    if (link?.sync?.hasArrived !== true || this.#redis.isLoading) return;
    ({ id: this.id, offset: this.offset } = link.sync);
    [this.#previous, this.#backlog, link.sync] = [null, [], null];
    this.#redis.persistence.setAppendOnly(this.#redis.option("appendonly") === "yes");
  }

  info(): string[] {
    const secondsSince = (ms: number) => Math.floor((this.#machine.world.nowMs - ms) / 1000);
    const lines = [
      `role:${this.source === null ? "master" : "slave"}`,
      `master_replid:${this.id}`,
      `master_replid2:${this.#previous?.id ?? 0}`,
      `master_repl_offset:${this.offset}`,
      `second_repl_offset:${(this.#previous?.offset ?? -2) + 1}`,
      `repl_backlog_active:${Number(this.#backlog !== null)}`,
      `repl_backlog_first_byte_offset:${(this.#backlog?.[0]?.from ?? this.offset) + 1}`,
      ...[...this.replicas].map(
        ({ replica, sync, lastIoMs }, n) =>
          `slave${n}:ip=${replica.machine.name},port=${PORT},state=${sync ? "send_bulk" : "online"},lag=${secondsSince(lastIoMs)}`,
      ),
    ];
    if (this.source === null) return lines;
    lines.push(`master_host:${this.source.split(":")[0]}`, `master_port:${PORT}`);
    lines.push(`master_sync_in_progress:${Number(Boolean(this.#link?.sync))}`);
    if (this.#link?.sync === null)
      return [
        ...lines,
        "master_link_status:up",
        `master_last_io_seconds_ago:${secondsSince(this.#link.lastIoMs)}`,
      ];
    const downS = this.#downSinceMs === null ? -1 : secondsSince(this.#downSinceMs);
    return [...lines, "master_link_status:down", `master_link_down_since_seconds:${downS}`];
  }

  #isClosed(link: Link): boolean {
    const { source, replica } = link;
    const { world } = this.#machine;
    if (!world.reachesPort(replica.machine, source.machine)) return world.nowMs - link.lastIoMs > TIMEOUT_MS;
    const isKept = source.replication.replicas.has(link) && replica.replication.#link === link;
    return !(isKept && source.life.alive && replica.life.alive);
  }

  #disconnect(): void {
    if (this.#link?.sync === null) this.#downSinceMs = this.#machine.world.nowMs;
    this.#link = null;
  }

  #changeId(id: string): void {
    this.#previous = { id: this.id, offset: this.offset };
    this.id = id;
    this.replicas.clear();
  }

  #feed(command: Command): void {
    if (this.#backlog === null) return;
    this.#backlog.push({ from: this.offset, command });
    this.offset += command.bytes;
  }

  #connect(address: string): void {
    const { world, disk } = this.#machine;
    const machine = world.machineAt(address);
    if (machine === undefined || !this.#machine.receivesFrom(machine)) return;
    this.#connectAtMs = world.nowMs + RECONNECT_MS;
    const source = machine.engine as RedisProcess;
    const other = source.replication;
    const login = { name: this.#redis.option("masteruser"), password: this.#redis.option("masterauth") };
    if (source.isLoading || !source.config.allowsSync(login)) return;
    if (other.source !== null && other.#link?.sync !== null) return;
    const partial = this.#redis.isEmptied ? null : other.continuationOf(this.id, this.offset);
    if (partial === null && disk.isFull) return;
    const sync = partial === null ? other.#snapshot() : null;
    if (sync !== null)
      world.record(`${this.#machine.name} syncs ${sync.data.length} writes from ${machine.name}`);
    else if (this.id !== other.id) this.#changeId(other.id);
    const next = partial ?? other.#backlog?.length ?? 0;
    this.#link = { source, replica: this.#redis, sync, next, lastIoMs: world.nowMs, durableOffset: -1 };
    other.replicas.add(this.#link);
  }

  #snapshot(): FullSync {
    const { world } = this.#machine;
    if (this.#backlog === null) {
      this.id = world.uniqueId();
      this.#previous = null;
      this.#backlog = [];
      this.#pingAtMs = world.nowMs + PING_EVERY_MS;
    }
    this.#hasSelected = false;
    const { id, offset } = this;
    return { data: [...this.#redis.data], id, offset, arrivesMs: world.copyEndsMs(), hasArrived: false };
  }

  /** Redis discards its data before it reads the snapshot's header. */
  #load(sync: FullSync, source: RedisProcess): void {
    const redis = this.#redis;
    if (this.#machine.disk.isFull) return this.#disconnect();
    redis.isEmptied = source.isNewer && !redis.isNewer;
    this.replicas.clear();
    this.#backlog = null;
    redis.persistence.replace(redis.isEmptied ? [] : sync.data, sync.id, sync.offset);
    if (redis.isEmptied) return this.#disconnect();
    sync.hasArrived = true;
    this.finishSync();
  }

  #receive(link: Link): void {
    link.lastIoMs = this.#machine.world.nowMs;
    if (link.sync !== null && link.lastIoMs >= link.sync.arrivesMs) this.#load(link.sync, link.source);
    if (link.sync !== null) return;
    for (const { command } of link.source.replication.#backlog?.slice(link.next) ?? []) {
      if (isWrite(command) && !this.#redis.apply(command)) return;
      this.#feed(command);
      link.next += 1;
    }
    if (this.#redis.persistence.isDurable) link.durableOffset = this.offset;
  }
}

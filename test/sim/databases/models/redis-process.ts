import { ErrorReply } from "redis";

import type { Login } from "#agent/databases/engines/engine-interface.ts";
import {
  endHold,
  FENCE_REPLICA_COUNT,
  HOLD_WRITES,
  REPLICAS_NEEDED,
  REPLICA_LAG,
} from "#agent/databases/engines/redis/fence-commands.ts";
import type { ProcessLifetime } from "#test/sim/cluster/process-lifetime.ts";
import type { EngineProcess, Write } from "./engine-model.ts";
import type { Machine } from "./machine.ts";
import { CONFIG_PATH, RedisConfig } from "./redis-config.ts";
import { RedisPersistence, type Command } from "./redis-persistence.ts";
import { RedisReplication } from "./redis-replication.ts";
import type { Lease } from "#agent/databases/engines/engine-interface.ts";
import type { Target } from "#agent/databases/engines/redis/watchdog-messages.ts";
import { ENGINE_FENCE_MS } from "#shared/lib/limits.ts";

/** What the proxy's confirmation of a write adds to the replication stream. It reaches no file. */
const CONFIRMATION: Command = { bytes: 81 };
const CONFIRM_MS_MAX = 5000;
/** How long after fencing the lease watchdog disconnects clients again. */
const DISCONNECT_AFTER_MS = 1000;

/** A model of Redis 7, with its lease watchdog and guard, and the proxy's confirmation of `safe` writes. */
export class RedisProcess implements EngineProcess {
  readonly machine: Machine;
  readonly life: ProcessLifetime;
  readonly guard: ProcessLifetime;
  readonly config: RedisConfig;
  readonly persistence: RedisPersistence;
  readonly replication: RedisReplication;
  readonly isNewer: boolean;
  isEmptied = false;
  /** What the agent last sent its watchdog about a promotion. */
  promotion: (NonNullable<Target["promotion"]> & Pick<Target, "replicaLag">) | null = null;
  /** The agent's open connections. */
  readonly connections = new Set<object>();
  readonly #runId: string;
  readonly #startedMs: number;
  /** Whether `CLIENT PAUSE WRITE` is in effect. The model's clients give up instead of waiting. */
  #isPaused = false;
  #leaseEndsMs = Infinity;
  /** The end of a lease that passed during a stall. If the stalled processes are killed, their successors enforce it. */
  #missedEndMs: number | null = null;
  #isGuardKilled = false;
  /** Whether the kernel has stopped the process because its guard died. */
  #isStopped = false;
  #disconnectAtMs = Infinity;
  #unconfirmed: { readonly offset: number; readonly untilMs: number; readonly acknowledge: () => void }[] =
    [];

  constructor(machine: Machine) {
    this.machine = machine;
    this.isNewer = machine.hasNewerEngine;
    this.life = machine.newProcess();
    this.guard = machine.newProcess();
    this.config = new RedisConfig(machine.disk);
    this.persistence = new RedisPersistence(machine, this.option("appendonly") === "yes");
    if (this.persistence.aof === "off") this.config.set(["appendonly", "no"]);
    this.replication = new RedisReplication(this, this.option("replicaof") || null);
    this.#runId = machine.world.uniqueId();
    this.#startedMs = machine.world.nowMs;
  }

  get data(): readonly Write[] {
    return this.persistence.data;
  }

  get isLoading(): boolean {
    return this.persistence.isLoading;
  }

  get isProvisioned(): boolean {
    return new RedisConfig(this.machine.disk).options["appendonly"] === "yes";
  }

  get isWritable(): boolean {
    this.enforceLease();
    const rejects = this.option(REPLICAS_NEEDED) === FENCE_REPLICA_COUNT && this.option(REPLICA_LAG) !== "0";
    return this.replication.source === null && !rejects && !this.#isPaused && !this.#isStopped;
  }

  get hasOutlivedLease(): boolean {
    const isUnenforced = this.#isEnforcerStalled || this.#missedEndMs === this.#leaseEndsMs;
    return isUnenforced && this.machine.uptimeMs() >= this.#leaseEndsMs;
  }

  option(name: string): string {
    return this.config.options[name] ?? "";
  }

  acceptsLogin(login: Login): boolean {
    return this.config.userOf(login) !== undefined;
  }

  compact(): void {
    this.persistence.rewrite();
  }

  write(write: Write, acknowledge: () => void): boolean {
    const { nowMs, proxyQuorum } = this.machine.world;
    const { replication, persistence } = this;
    const lagMs = (Number(this.option(REPLICA_LAG)) + 1) * 1000;
    const good = [...replication.replicas].filter(({ sync, lastIoMs }) => !sync && nowMs - lastIoMs < lagMs);
    if (!this.isWritable || good.length < Number(this.option(REPLICAS_NEEDED))) return false;
    if (persistence.unwritten.length > 0 || !this.apply(write)) return false;
    replication.propagate(write);
    if (proxyQuorum === null) acknowledge();
    else {
      replication.propagate(CONFIRMATION);
      this.#unconfirmed.push({ offset: replication.offset, untilMs: nowMs + CONFIRM_MS_MAX, acknowledge });
    }
    return true;
  }

  /** Returns false if the process exits instead, because it can neither store the write nor refuse it. */
  apply(write: Write): boolean {
    const syncs = this.option("appendfsync") === "always";
    const hadFailed = this.persistence.unwritten.length > 0;
    this.persistence.apply(write, syncs);
    if (this.persistence.unwritten.length > 0 && (syncs || hadFailed)) this.machine.killEngine();
    return this.life.alive;
  }

  extendLease({ term, untilMs }: Lease, isUnattended: boolean): void {
    const { promotion } = this;
    if (promotion?.term !== term || promotion.runId !== this.#runId) return;
    this.enforceLease();
    if (this.#leaseEndsMs === Infinity || this.#leaseEndsMs < untilMs) this.setLease(untilMs);
    const hasTime = untilMs - this.machine.uptimeMs() >= ENGINE_FENCE_MS;
    if (!isUnattended || !hasTime || this.life.frozen || this.replication.source !== null) return;
    const lift = [
      ["CONFIG", "SET", REPLICAS_NEEDED, promotion.replicasNeeded],
      ...endHold(promotion.replicaLag),
    ];
    if (!this.isWritable) for (const command of lift) this.execute(command, this);
  }

  setLease(untilMs: number): void {
    this.#leaseEndsMs = untilMs;
    this.#disconnectAtMs = Infinity;
    this.#isGuardKilled = false;
    if (this.#isStopped && untilMs > this.machine.uptimeMs() + ENGINE_FENCE_MS) {
      this.#isStopped = false;
      this.life.thaw();
    }
    this.enforceLease();
  }

  /** A running watchdog replaces the guard at once. */
  killGuard(): void {
    const { isWatchdogDown, world } = this.machine;
    this.enforceLease();
    if (!isWatchdogDown || !this.#hasGuard) return;
    this.#isGuardKilled = true;
    if (world.hasSystemd) return;
    this.#isStopped = true;
    this.life.freeze();
  }

  get #hasGuard(): boolean {
    return this.#leaseEndsMs < Infinity && !this.#isGuardKilled && !this.machine.isAlone;
  }

  get #isEnforcerStalled(): boolean {
    const enforcers = [this.machine.watchdog?.life, this.#hasGuard ? this.guard : undefined];
    const running = enforcers.filter((one) => one !== undefined);
    return running.length > 0 && running.every(({ frozen }) => frozen);
  }

  /** The watchdog's fence is queued in a stalled Redis, which acknowledges nothing before it takes effect. */
  enforceLease(): void {
    if (this.#isStopped || (this.machine.isWatchdogDown && !this.#hasGuard)) return;
    if (this.hasOutlivedLease) this.#missedEndMs = this.#leaseEndsMs;
    if (this.#isEnforcerStalled) return;
    const nowMs = this.machine.uptimeMs();
    if (nowMs >= this.#leaseEndsMs) {
      this.#leaseEndsMs = Infinity;
      this.#disconnectAtMs = nowMs + DISCONNECT_AFTER_MS;
      const undo = this.replication.source === null ? [] : endHold(this.option(REPLICA_LAG));
      for (const command of [...HOLD_WRITES, ...undo]) this.execute(command, this);
      this.#disconnectClients();
    } else if (nowMs >= this.#disconnectAtMs) {
      this.#disconnectAtMs = Infinity;
      if (this.replication.source === null) this.#disconnectClients();
    }
  }

  tick(): void {
    // The end of another fault's pause does not continue a stopped process.
    if (this.#isStopped) return this.life.freeze();
    this.enforceLease();
    if (this.isLoading) return;
    this.persistence.tick();
    this.replication.tick();
    const { nowMs, proxyQuorum } = this.machine.world;
    if (this.machine.proxy.frozen) return;
    this.#unconfirmed = this.#unconfirmed.filter(({ offset, untilMs, acknowledge }) => {
      const replicas = [...this.replication.replicas].filter(({ durableOffset }) => durableOffset >= offset);
      if (replicas.length + Number(this.persistence.isDurable) < (proxyQuorum ?? 0)) return nowMs < untilMs;
      acknowledge();
      return false;
    });
  }

  /** Executes one of the agent's commands. */
  execute([name = "", ...args]: readonly string[], connection: object): unknown {
    const { config, persistence, replication } = this;
    const command = ["CONFIG", "ACL", "CLIENT"].includes(name) ? `${name} ${args.shift()}` : name;
    const [first = ""] = args;
    if (this.isLoading && ["BGSAVE", "REPLICAOF"].includes(command))
      throw new ErrorReply("LOADING Redis is loading the dataset in memory");
    // A sync ends before Redis serves the next command.
    replication.finishSync();
    switch (command) {
      case "INFO":
        return this.#info();
      case "AUTH":
      case "CLIENT ID":
      case "XREAD":
        return "OK";
      case "BGSAVE":
        return persistence.save(replication.id, replication.offset);
      case "REPLICAOF":
        config.set(["replicaof", first === "NO" ? "" : args.join(":")]);
        this.#unconfirmed = [];
        return replication.replicateFrom(this.option("replicaof") || null);
      case "CONFIG GET":
        return first in config.options ? [first, this.option(first)] : [];
      case "CONFIG SET": {
        const before = this.option("appendonly");
        config.set(args);
        return this.option("appendonly") === before || persistence.setAppendOnly(before === "no");
      }
      case "CONFIG REWRITE":
        return config.rewrite();
      case "ACL LIST":
        return config.users.map(
          (user) => `user ${user.name} ${user.on ? "on" : "off"} ${user.rules.join(" ")}`,
        );
      case "ACL SETUSER":
        return config.setUser(args);
      case "ACL DELUSER":
        return config.removeUser(first);
      case "CLIENT PAUSE":
        return (this.#isPaused ||= first !== "0");
      case "CLIENT UNPAUSE":
        return (this.#isPaused = false);
      case "CLIENT KILL":
        if (!args.includes("USER")) this.#disconnectClients();
        this.connections.add(connection);
        return 0;
      default:
        throw new TypeError(`the Redis model lacks ${command}`);
    }
  }

  #disconnectClients(): void {
    this.connections.clear();
    this.#unconfirmed = [];
  }

  #info(): string {
    return [
      `redis_version:${this.isNewer ? "8.0.2" : "7.0.15"}`,
      `run_id:${this.#runId}`,
      `config_file:${CONFIG_PATH}`,
      `uptime_in_seconds:${Math.floor((this.machine.world.nowMs - this.#startedMs) / 1000)}`,
      `connected_clients:${this.connections.size}`,
      ...this.persistence.info(),
      ...this.replication.info(),
    ].join("\r\n");
  }
}

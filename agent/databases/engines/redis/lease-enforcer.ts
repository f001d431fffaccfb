import { setTimeout as sleep } from "node:timers/promises";

import {
  DISCONNECT_CLIENTS,
  endHold,
  FENCE_REPLICA_COUNT,
  HOLD_WRITES,
  pauseWrites,
  rejectWrites,
  REPLICA_LAG,
  REPLICAS_NEEDED,
  type Command,
} from "#agent/databases/engines/redis/fence-commands.ts";
import { LeaseGuard } from "#agent/databases/engines/redis/lease-guard.ts";
import { parseInfo } from "#agent/databases/engines/redis/parse-info.ts";
import { PipelineConnection } from "#agent/lib/redis-pipeline-connection.ts";
import { EXTRA_CONNECTIONS } from "#agent/databases/engines/redis/raise-maxclients.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import type { Reply } from "#shared/databases/discovery/resp-decoder.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { ENGINE_CALL_MS, ENGINE_FENCE_MS, ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { WATCHDOG_RETRY_MS } from "#agent/databases/engines/watchdog/messages.ts";
import type { Lease } from "#agent/databases/engines/engine-interface.ts";
import type { Target } from "./watchdog-messages.ts";

/** A renewal is overdue when less than this is left of the lease. */
const OVERDUE_MS = 1000;
/** Bounds of the growing interval at which a fenced primary's clients are disconnected. */
const DISCONNECT_MS = { min: 1000, max: 30_000 };

/** Replaced on every change, so that work which has waited for Redis can detect that it is obsolete. */
type State =
  | { readonly type: "unknown" | "idle" | "expired" }
  | { readonly type: "leased"; readonly untilMs: number; isChecked?: true; isArmed?: true; reopens?: boolean }
  | { readonly type: "fenced"; readonly sinceMs: number; disconnectAtMs: number };

type Leased = Extract<State, { type: "leased" }>;

interface Deps {
  readonly log: (message: string) => void;
  /** Whether no replica can replace the primary, which may then outlive its watchdog. */
  readonly isAlone: () => boolean;
  /** Called when the state or the guards may have changed. */
  readonly onChange: () => void;
}

class OtherProcess extends Error {}

/**
 * Stops one Redis's writes when its lease expires, in three independent ways:
 *
 * 1. At expiry the fence goes out on a connection that is already open, followed by `CLIENT KILL`. Redis reads all
 *    ready connections before it replies on any, so a stalled Redis that resumes acknowledges no queued write.
 * 2. In case this process stalls too, the same commands wait inside Redis, behind a read that blocks until the expiry.
 *    This timer counts in `blocked_clients`, so it is armed only while a renewal is overdue or clients make writes that
 *    no replica confirms.
 * 3. In case this process dies, a `LeaseGuard` holds the same commands.
 *
 * The agent is disconnected too, so that a stalled agent's late command cannot lift the fence. Requests on the open
 * connection have no timeout, since the fence must stay queued for as long as Redis stalls.
 */
export class LeaseEnforcer {
  target: Target;
  readonly guard: LeaseGuard;
  readonly #deps: Deps;
  #state: State = { type: "idle" };
  #control: PipelineConnection | null = null;
  #connecting: Promise<PipelineConnection> | null = null;
  #armed: PipelineConnection | null = null;
  /** The connection on which a fence is waiting for its replies. */
  #fencing: PipelineConnection | null = null;
  #timer: NodeJS.Timeout | undefined;
  #isWorking = false;
  #isLimitRaised = false;
  #canPause = false;
  #runId: string | undefined;
  #reopening: Promise<unknown> | null = null;
  #writes: { readonly count: string | undefined; readonly atMs: number } | null = null;

  constructor(deps: Deps, target: Target) {
    this.#deps = deps;
    this.target = target;
    this.guard = new LeaseGuard({
      target: () => this.target,
      fence: () => [...this.#fenceCommands(), ...DISCONNECT_CLIENTS],
      logIn: (connection) => this.#logInGuard(connection),
      onChange: () => this.#tick(),
    });
  }

  /** Whether Redis can be fenced, also if this process dies. */
  get isReady(): boolean {
    return this.isConnected && (!this.#needsGuard || this.guard.isSettled);
  }

  /** Whether Redis has or had a lease that is not released. */
  get isEnforcing(): boolean {
    return this.#state.type !== "idle";
  }

  get warning(): string | null {
    return this.#needsGuard ? this.guard.problem : null;
  }

  get isConnected(): boolean {
    return this.#control?.socket.destroyed === false;
  }

  /** How long Redis is safe without a watchdog. */
  get safeForMs(): number {
    const state = this.#state;
    if (state.type === "leased") return state.untilMs - uptimeMs();
    return state.type === "idle" || state.type === "fenced" ? Infinity : 0;
  }

  get #needsGuard(): boolean {
    return this.#state.type === "leased" && !this.#deps.isAlone();
  }

  /** Fences Redis if it turns out to accept writes without a lease. */
  watch(): void {
    if (this.#state.type === "idle") this.#enter({ type: "unknown" });
  }

  renew(untilMs: number, reopens = false): void {
    // The previous timer overlaps with the next one, unless it is about to fire.
    const previous = this.#armed;
    if (this.safeForMs < ENGINE_FENCE_MS) previous?.socket.destroy();
    else if (previous !== null) setTimeout(() => previous.socket.destroy(), WATCHDOG_RETRY_MS);
    this.#armed = null;
    this.guard.renew(untilMs);
    this.#enter({ type: "leased", untilMs, reopens });
  }

  /**
   * Takes a failsafe lease. Returns false if the agent has fenced Redis since its promotion in that term.
   *
   * @param reopens Whether to lift the fence of an earlier expiry, which the agent does if it runs.
   */
  extend({ term, untilMs }: Lease, reopens: boolean): boolean {
    if (this.target.promotion?.term !== term) return false;
    if (this.#state.type !== "leased" || this.#state.untilMs < untilMs) this.renew(untilMs, reopens);
    return true;
  }

  /** Resolves once the current lease can no longer lift a fence. */
  async stopReopening(): Promise<void> {
    if (this.#state.type === "leased") this.#state.reopens = false;
    await this.#reopening?.catch(() => {});
  }

  /**
   * Resolves once Redis has executed everything sent so far, so that no earlier fence can take effect later, and a
   * guard holds the next.
   */
  async confirm(): Promise<void> {
    await this.#send([["CLIENT", "ID"]]);
    if (this.#needsGuard) await this.guard.ensure();
  }

  /** Forgets the lease of a Redis that is no longer a replica set's primary. */
  release(): Promise<void> {
    this.#enter({ type: "idle" });
    return this.confirm();
  }

  /**
   * Ends the pause of a Redis that is no longer a fenced primary. A fenced primary stays paused: the agent may be saving
   * its config, and then restores the options of a hold, which stop no write without the pause.
   */
  async unpause(): Promise<void> {
    const { isPrimary, isFenced } = await this.#role();
    if (isPrimary && isFenced) return;
    const lag = await this.#option(REPLICA_LAG);
    await this.#send(endHold(lag === "0" ? this.target.replicaLag : lag));
  }

  /** Lets the agent connect to a Redis that is at `maxclients`. */
  async raiseClientLimit(): Promise<void> {
    if (this.#isLimitRaised || !this.isConnected) return;
    this.#isLimitRaised = true;
    try {
      const limit = await this.#option("maxclients");
      await this.#send([["CONFIG", "SET", "maxclients", String(Number(limit) + EXTRA_CONNECTIONS)]]);
      await sleep(WATCHDOG_RETRY_MS);
      await this.#send([["CONFIG", "SET", "maxclients", limit]]);
    } finally {
      this.#isLimitRaised = false;
    }
  }

  #enter(state: State): void {
    if (state.type !== "expired") this.#armed?.socket.destroy();
    this.#state = state;
    this.#tick();
  }

  #tick(): void {
    clearTimeout(this.#timer);
    const state = this.#state;
    const leftMs = state.type === "leased" ? this.safeForMs : Infinity;
    if (leftMs > 0) this.#maintainGuard();
    this.#deps.onChange();
    if (state.type === "idle") return;
    if (leftMs <= 0) {
      // The fence must not wait for the reply to an earlier request.
      this.#isWorking = false;
      return this.#enter({ type: "expired" });
    }
    // Poll, because timers stand still while the host is suspended. `setImmediate` lets a waiting renewal go first.
    const pollMs = this.isConnected ? ENGINE_FENCE_MS / 2 : WATCHDOG_RETRY_MS;
    this.#timer = setTimeout(() => setImmediate(() => this.#tick()), Math.min(leftMs, pollMs));
    if (!this.#isWorking) void this.#work(state);
  }

  /** A Redis that a guard's death has stopped continues only under another guard, or with the fence queued. */
  #maintainGuard(): void {
    const { guard } = this;
    const { type } = this.#state;
    if (this.#needsGuard) {
      if (this.isConnected || guard.mayHaveStopped) guard.ensure().catch(() => {});
      if ((guard.isArmed || guard.problem !== null) && this.safeForMs > ENGINE_FENCE_MS) guard.resume();
    } else if (type !== "unknown" && type !== "expired") guard.dismiss();
    else if (this.#fencing === this.#control && this.isConnected) guard.resume();
  }

  async #logInGuard(connection: PipelineConnection): Promise<number> {
    // The reply also proves that the port still belongs to this Redis, before the password is sent there.
    const idleTimeoutS = Number(await this.#option("timeout"));
    requireSuccess(await connection.send([...this.#login(), ["CLIENT", "ID"]]));
    return idleTimeoutS * 1000;
  }

  async #work(state: State): Promise<void> {
    this.#isWorking = true;
    try {
      const control = await this.#connect();
      if (this.#state !== state) return;
      if (state.type === "leased") await this.#maintain(state);
      else if (state.type === "fenced") await this.#disconnectClients(state);
      else if (state.type === "expired") await this.#fence(control, state, DISCONNECT_CLIENTS);
      else await this.#inspect(control, state);
    } catch (error) {
      const isGone = error instanceof OtherProcess || errorCode(error) === "ECONNREFUSED";
      if (!isGone) this.#deps.log(`a request to Redis failed: ${errorMessage(error)}`);
      else if (this.#state === state && state.type !== "leased") this.#enter({ type: "idle" });
    } finally {
      this.#isWorking = false;
    }
  }

  async #inspect(control: PipelineConnection, state: State): Promise<void> {
    const { isPrimary, isFenced } = await this.#role();
    const isHeld = isFenced && (await this.#option(REPLICA_LAG)) === "0";
    const disconnectAgent = [
      "CLIENT",
      "KILL",
      "TYPE",
      "normal",
      "USER",
      this.target.login?.name ?? "default",
    ];
    if (isPrimary && !isFenced) await this.#fence(control, state, [disconnectAgent]);
    else if (this.#state === state) this.#enter(isHeld ? fencedNow() : { type: "idle" });
  }

  #fenceCommands(): readonly Command[] {
    const { replicaLag, fenceCommands = [] } = this.target;
    return [...(this.#canPause ? HOLD_WRITES : rejectWrites(replicaLag)), ...fenceCommands];
  }

  async #fence(control: PipelineConnection, state: State, disconnect: readonly Command[]): Promise<void> {
    while (this.#state === state) {
      this.#fencing = control;
      const replies = await control.send([...this.#fenceCommands(), ...disconnect]);
      this.#fencing = null;
      // A long script makes Redis refuse commands. Retry without delay, so that a fence is queued when the script ends.
      if (replies.some((reply) => reply instanceof Error && reply.message.startsWith("BUSY"))) continue;
      if (this.#canPause && replies[0] !== "OK") this.#canPause = false;
      else {
        requireSuccess(replies.slice(0, HOLD_WRITES.length));
        this.#deps.log("stopped writes, because the primary has no lease");
        if (this.#state === state) this.#enter(fencedNow());
      }
    }
  }

  async #maintain(state: Leased): Promise<void> {
    this.#maintainGuard();
    if (state.reopens === true && state.isChecked === undefined) await this.#reopen(state);
    await this.#armIfNeeded(state);
  }

  /** The timer comes first: if this process stalls, it closes the connection before a late command lifts the fence. */
  async #reopen(state: Leased): Promise<void> {
    const { isPrimary, isFenced } = await this.#role();
    // The fence of Redis 6 also changes users' permissions, which only the agent can restore.
    const isReversible = this.#canPause && (this.target.fenceCommands ?? []).length === 0;
    if (!isPrimary || !isFenced || !isReversible || this.#state !== state) return;
    await Promise.all([this.#arm(state), this.#needsGuard && this.guard.ensure()]);
    const { promotion, replicaLag } = this.target;
    const isSame = this.#state === state && promotion?.runId === this.#runId && this.isConnected;
    if (!promotion || !isSame || state.reopens !== true || this.safeForMs < ENGINE_FENCE_MS) return;
    const lift = [["CONFIG", "SET", REPLICAS_NEEDED, promotion.replicasNeeded], ...endHold(replicaLag)];
    this.#reopening = this.#control?.send(lift).then(requireSuccess) ?? null;
    await this.#reopening;
    this.#deps.log("resumed writes, because all replicas have granted a lease");
  }

  async #armIfNeeded(state: Leased): Promise<void> {
    const isOverdue = this.safeForMs < OVERDUE_MS;
    if (state.isArmed || (state.isChecked && !isOverdue)) return;
    state.isChecked = true;
    // The reply also proves that the port still belongs to this Redis, before the password is sent there.
    const [info = ""] = await this.#send([["INFO", "persistence"]]);
    const count = /rdb_changes_since_last_save:(\d+)/.exec(info)?.[1];
    this.#writes ??= { count, atMs: -Infinity };
    if (count !== this.#writes.count) this.#writes = { count, atMs: performance.now() };
    const isExposed = !this.target.confirmsWrites && performance.now() - this.#writes.atMs < ENGINE_LEASE_MS;
    if (this.#state === state && (isOverdue || isExposed)) await this.#arm(state);
  }

  async #arm(state: Leased): Promise<void> {
    state.isArmed = true;
    const armed = (this.#armed = new PipelineConnection(this.target));
    // If Redis refused the blocking read, the fence behind it would run at once. So try the read first.
    const stream = ["STREAMS", `muster:${Math.random()}`, "$"];
    requireSuccess(await armed.send([...this.#login(), ["XREAD", ...stream]]));
    const wait = (ms: number): Command => ["XREAD", "BLOCK", String(Math.max(1, Math.floor(ms))), ...stream];
    // After a slow command, the timer of a lease that was renewed meanwhile fires too. The second wait makes Redis
    // notice that its connection has closed, while the short pause keeps writes out.
    const delay = [wait(state.untilMs - uptimeMs()), pauseWrites(ENGINE_FENCE_MS), wait(1)];
    armed.send([...delay, ...this.#fenceCommands(), ...DISCONNECT_CLIENTS]).catch(() => {});
  }

  /** Clients look up the primary only when they connect, and return while there is no new one. So this repeats. */
  async #disconnectClients(state: State & { type: "fenced" }): Promise<void> {
    const { isPrimary, isFenced } = await this.#role();
    const nowMs = uptimeMs();
    if (this.#state !== state) return;
    if (!isPrimary || !isFenced) {
      // The fence crossed a demotion.
      if (this.#canPause) await this.unpause();
      if (this.#state === state) this.#enter({ type: "idle" });
    } else if (nowMs >= state.disconnectAtMs) {
      state.disconnectAtMs =
        nowMs + Math.min(DISCONNECT_MS.min + (nowMs - state.sinceMs) / 4, DISCONNECT_MS.max);
      await this.#send(DISCONNECT_CLIENTS);
    }
  }

  async #role(): Promise<{ readonly isPrimary: boolean; readonly isFenced: boolean }> {
    const [info = "", needed] = await this.#send([
      ["INFO", "replication"],
      ["CONFIG", "GET", REPLICAS_NEEDED],
    ]);
    return { isPrimary: parseInfo(info).get("role") === "master", isFenced: needed === FENCE_REPLICA_COUNT };
  }

  async #option(name: string): Promise<string> {
    return (await this.#send([["CONFIG", "GET", name]]))[0] ?? "";
  }

  async #send(commands: readonly Command[]): Promise<string[]> {
    return requireSuccess(await (await this.#connect()).send(commands));
  }

  #login(): readonly Command[] {
    const { login } = this.target;
    return login === null ? [] : [["AUTH", login.name, login.password]];
  }

  async #connect(): Promise<PipelineConnection> {
    if (this.#control !== null && this.isConnected) return this.#control;
    return (this.#connecting ??= this.#open().finally(() => (this.#connecting = null)));
  }

  async #open(): Promise<PipelineConnection> {
    const connection = new PipelineConnection(this.target);
    const identify = async (login: readonly Command[]): Promise<Reply[]> => {
      const replies = await connection.send([...login, ["INFO", "server"]]);
      const runId = parseInfo(textOf(replies.at(-1))).get("run_id");
      if (runId !== undefined && runId !== (this.target.runId ?? runId)) throw new OtherProcess();
      return replies;
    };
    try {
      connection.socket.setTimeout(ENGINE_CALL_MS);
      // A server that identifies itself as another one without a login never gets the password.
      await identify([]);
      const info = requireSuccess(await identify(this.#login())).join("");
      this.#canPause = !/redis_version:(?:[0-5]|6\.[01])\./.test(info);
      this.#runId = parseInfo(info).get("run_id");
      connection.socket.setTimeout(0);
      return (this.#control = connection);
    } catch (error) {
      connection.socket.destroy();
      throw error;
    }
  }
}

function fencedNow(): State {
  return { type: "fenced", sinceMs: uptimeMs(), disconnectAtMs: uptimeMs() + DISCONNECT_MS.min };
}

/** Throws only the code of an error reply, because its text may quote a password or a renamed command. */
function requireSuccess(replies: readonly Reply[]): string[] {
  const error = replies.find((reply) => reply instanceof Error);
  if (error !== undefined) throw new Error(error.message.split(" ", 1)[0]);
  return replies.map(textOf);
}

/** Returns a reply's text; for the name and value that `CONFIG GET` returns, the value. */
function textOf(reply: Reply | undefined): string {
  const text: unknown = Array.isArray(reply) ? reply.at(-1) : reply;
  return typeof text === "string" ? text : "";
}

import { portUser } from "#shared/databases/port-users.ts";
import type { PortLogin } from "#shared/forwarding/login-rewriter.ts";
import type { Route, Safe } from "#shared/forwarding/messages.ts";
import type { Gate } from "#shared/forwarding/held-answers.ts";
import { writersAmong } from "#shared/forwarding/writing-commands.ts";

import { readState, redisClient, type RedisClient } from "./redis-client.ts";
import { ReplicaProbes } from "./replica-probes.ts";

/** Longest that the answer to a write is held back. Milliseconds. */
const CONFIRM_MS_MAX = 5000;
/** Longest that replicas are waited for at once: what was written meanwhile then waits together with the rest. Milliseconds. */
const WAIT_MS = 500;
/** How long a database that has just become the master may have too few replicas, before clients are let in all the same, to read. Milliseconds. */
const ALONE_MS_MAX = 5000;
/** Nobody has to be subscribed to it. What is said there goes to the replicas like a write, but changes no data. */
const CHANNEL = "muster:confirm";

interface Write {
  readonly gate: Gate;
  readonly done: () => void;
  readonly untilMs: number;
}

interface Told {
  /** Clients may come now. `user` is null where the application's own user may write. */
  readonly onReady: (user: PortLogin | null) => void;
  /** The database is gone, or another one; called once. */
  readonly onLost: (reason: string) => void;
}

/**
 * Asks a master of Redis whether enough replicas have what was written, for all clients of a host at once: `WAIT` counts for everything that the
 * master has sent to its replicas before. Since this connection is older than those of the clients, and a master that has restarted breaks it,
 * an answer is about the very process that has taken their writes.
 */
export class Confirmer {
  readonly #replicas: number;
  readonly #told: Told;
  readonly #probes = new ReplicaProbes();
  #client: RedisClient | null = null;
  /** See `peers` of Route. */
  #checksDisks = false;
  #hasWaitAof = false;
  /** A primary that was promoted right after a full sync has no append-only file yet. */
  #isPrimaryDurable = false;
  #waiting: Write[] = [];
  #isAsking = false;
  #isOver = false;
  #mayWrite: (command: string) => boolean = () => true;

  constructor(target: NonNullable<Route["target"]>, { replicas, login }: Safe, told: Told) {
    this.#replicas = replicas;
    this.#told = told;
    this.#open(target, login).catch((error: unknown) => this.#end(error));
  }

  /** Whether a command, by its name in small letters, may change data. */
  mayWrite(command: string): boolean {
    return this.#mayWrite(command);
  }

  /** Replicas may be added and removed while clients stay connected. */
  setPeers(peers: Route["peers"]): void {
    this.#checksDisks = peers !== undefined;
    this.#probes.use(peers ?? []);
  }

  /** Opens the gate once enough replicas have all that the master has taken until now, or loses it. */
  confirm(gate: Gate, done: () => void): void {
    this.#waiting.push({ gate, done, untilMs: performance.now() + CONFIRM_MS_MAX });
    if (this.#isOver) this.#settle("lost", () => true);
    else if (!this.#isAsking) void this.#ask();
  }

  close(): void {
    this.#isOver = true;
    this.#probes.use([]);
    if (this.#client?.isOpen === true) this.#client.destroy();
    this.#settle("lost", () => true);
  }

  async #open(target: NonNullable<Route["target"]>, login: Safe["login"]): Promise<void> {
    const client = await redisClient({ ...target, login });
    if (this.#isOver) return;
    this.#client = client;
    client.on("error", (error: unknown) => this.#end(error));
    await client.connect();
    this.#mayWrite = writersAmong(await client.sendCommand(["COMMAND"]));
    const [waitAof] = await client.sendCommand<unknown[]>(["COMMAND", "INFO", "WAITAOF"]);
    this.#hasWaitAof = Array.isArray(waitAof);
    const user = login === null ? null : await logInAsWriter(client, login);
    const fromMs = performance.now();
    while (!(await this.#isConfirmed()) && performance.now() - fromMs < ALONE_MS_MAX);
    if (!this.#isOver) this.#told.onReady(user);
  }

  /** One question for all that were written before it. */
  async #ask(): Promise<void> {
    this.#isAsking = true;
    try {
      while (this.#waiting.length > 0) {
        const asked = new Set(this.#waiting);
        const isConfirmed = await this.#isConfirmed();
        const nowMs = performance.now();
        if (isConfirmed) this.#settle("open", (write) => asked.has(write));
        else this.#settle("lost", ({ untilMs }) => untilMs <= nowMs);
      }
    } catch (error) {
      this.#end(error);
    }
    this.#isAsking = false;
  }

  async #isConfirmed(): Promise<boolean> {
    const client = this.#client;
    if (client === null) return false;
    if (!this.#checksDisks) return this.#wait(client);
    this.#isPrimaryDurable ||= (await readState(client, "persistence")).hasCompleteAof;
    const needed = this.#replicas + (this.#isPrimaryDurable ? 0 : 1);
    const [before, isReplicated, { syncs }] = await Promise.all([
      readState(client, "replication"),
      this.#wait(client),
      readState(client, "stats"),
    ]);
    if (!isReplicated) return false;
    const written = { ...before, syncs };
    if (this.#isPrimaryDurable && this.#probes.areAllDurable(written)) return true;
    if (await this.#probes.reach(written, needed, WAIT_MS))
      return (await readState(client, "stats")).syncs === syncs;
    if (!this.#hasWaitAof) return false;
    // WAITAOF can tell a routine rewrite from a first one. It comes last: right after a PUBLISH it waits for a replica's next periodic
    // acknowledgement, and it never counts a replica older than 7.2.
    const [own, replicas] = await client.sendCommand<[number, number]>([
      "WAITAOF",
      "0",
      String(this.#replicas),
      String(WAIT_MS),
    ]);
    return replicas >= (own === 1 ? this.#replicas : needed);
  }

  /** Whether enough replicas have received everything. */
  async #wait(client: RedisClient): Promise<boolean> {
    // From version 7.2 on, WAIT is about what the same connection has written.
    const [, replicas] = await Promise.all([
      client.sendCommand(["PUBLISH", CHANNEL, ""]),
      client.sendCommand(["WAIT", String(this.#replicas), String(WAIT_MS)]),
    ]);
    return Number(replicas) >= this.#replicas;
  }

  #settle(state: Gate["state"], isMeant: (write: Write) => boolean): void {
    const settled = this.#waiting.filter(isMeant);
    this.#waiting = this.#waiting.filter((write) => !isMeant(write));
    for (const { gate } of settled) gate.state = state;
    for (const { done } of settled) done();
  }

  #end(error: unknown): void {
    if (this.#isOver) return;
    this.close();
    this.#told.onLost(error instanceof Error ? error.message : String(error));
  }
}

/**
 * Null: the primary has no separate user for the port. When its agent adds or removes that user, Redis closes this connection, so the result holds
 * for as long as the connection does.
 */
async function logInAsWriter(client: RedisClient, login: PortLogin["login"]): Promise<PortLogin | null> {
  try {
    await client.sendCommand(["AUTH", portUser(login.name, "safe"), login.password]);
    return { login, role: "safe" };
  } catch (error) {
    if (error instanceof Error && error.message.startsWith("WRONGPASS")) return null;
    throw error;
  }
}

import { portUser } from "#shared/databases/proxy-user-variants.ts";
import type { PortLogin } from "#shared/databases/proxy/login-rewriter.ts";
import type { Route, ConfirmationConfig } from "#shared/databases/proxy/control-messages.ts";
import type { ConfirmationGate } from "#shared/databases/proxy/hold-replies-until-replicated.ts";
import { writeCommandClassifier } from "#shared/databases/proxy/redis-write-commands.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

import { readState, redisClient, type RedisClient } from "./redis-client.ts";
import { ReplicaProbes } from "./replica-durable-offsets.ts";

/** Maximum time that the proxy holds back the response to a write while it waits for replicas. */
const CONFIRM_MS_MAX = 5000;
/** Timeout of a single wait for replicas. Writes that arrive meanwhile join the next wait. */
const WAIT_MS = 500;
/** How long a new primary may have too few replicas before clients are admitted anyway, for reads. */
const INITIAL_REPLICA_WAIT_MS = 5000;
/** Pub/sub channel that needs no subscriber. Its messages replicate like writes but change no data. */
const CHANNEL = "muster:confirm";

interface Write {
  readonly gate: ConfirmationGate;
  readonly done: () => void;
  readonly untilMs: number;
}

interface ConfirmerCallbacks {
  /** Called when the proxy can admit clients, with its port's login; null if the application's user may write. */
  readonly onReady: (user: PortLogin | null) => void;
  /** Called once, when the Redis primary goes away or is replaced. */
  readonly onLost: (reason: string) => void;
}

/**
 * Confirms that enough replicas have a Redis primary's writes, for all of a host's clients at once: `WAIT` covers
 * everything that the primary replicated earlier. This connection predates the clients' connections and breaks if the
 * primary restarts, so a confirmation always comes from the process that accepted their writes.
 */
export class WriteConfirmer {
  readonly #replicas: number;
  readonly #callbacks: ConfirmerCallbacks;
  readonly #probes = new ReplicaProbes();
  #client: RedisClient | null = null;
  /** Whether replicas must also have the writes on disk. See `peers` in `Route`. */
  #checksDisks = false;
  #hasWaitAof = false;
  /** A primary that was promoted right after a full sync has no append-only file yet. */
  #isPrimaryDurable = false;
  #waiting: Write[] = [];
  #isConfirming = false;
  #isClosed = false;
  #mayWrite: (command: string) => boolean = () => true;

  constructor(
    target: NonNullable<Route["target"]>,
    { replicas, login }: ConfirmationConfig,
    callbacks: ConfirmerCallbacks,
  ) {
    this.#replicas = replicas;
    this.#callbacks = callbacks;
    this.#open(target, login).catch((error: unknown) => this.#end(error));
  }

  /** Returns whether a command, given by its lowercase name, may change data. */
  mayWrite(command: string): boolean {
    return this.#mayWrite(command);
  }

  /** Sets the replicas that are checked for having writes on disk. They may change while clients stay connected. */
  setPeers(peers: Route["peers"]): void {
    this.#checksDisks = peers !== undefined;
    this.#probes.use(peers ?? []);
  }

  /** Releases held responses once enough replicas have all of the primary's writes so far, or marks them lost. */
  confirm(gate: ConfirmationGate, done: () => void): void {
    this.#waiting.push({ gate, done, untilMs: performance.now() + CONFIRM_MS_MAX });
    if (this.#isClosed) this.#settle("lost", () => true);
    else if (!this.#isConfirming) void this.#confirmPending();
  }

  close(): void {
    this.#isClosed = true;
    this.#probes.use([]);
    if (this.#client?.isOpen === true) this.#client.destroy();
    this.#settle("lost", () => true);
  }

  async #open(target: NonNullable<Route["target"]>, login: ConfirmationConfig["login"]): Promise<void> {
    const client = await redisClient({ ...target, login });
    if (this.#isClosed) return;
    this.#client = client;
    client.on("error", (error: unknown) => this.#end(error));
    await client.connect();
    this.#mayWrite = writeCommandClassifier(await client.sendCommand(["COMMAND"]));
    const [waitAof] = await client.sendCommand<unknown[]>(["COMMAND", "INFO", "WAITAOF"]);
    this.#hasWaitAof = Array.isArray(waitAof);
    const user = login === null ? null : await logInAsWriter(client, login);
    const fromMs = performance.now();
    while (!(await this.#isConfirmed()) && performance.now() - fromMs < INITIAL_REPLICA_WAIT_MS);
    if (!this.#isClosed) this.#callbacks.onReady(user);
  }

  /** Confirms the replication of pending writes in batches. One check covers all writes that preceded it. */
  async #confirmPending(): Promise<void> {
    this.#isConfirming = true;
    try {
      while (this.#waiting.length > 0) {
        const batch = new Set(this.#waiting);
        const isConfirmed = await this.#isConfirmed();
        const nowMs = performance.now();
        if (isConfirmed) this.#settle("open", (write) => batch.has(write));
        else this.#settle("lost", ({ untilMs }) => untilMs <= nowMs);
      }
    } catch (error) {
      this.#end(error);
    }
    this.#isConfirming = false;
  }

  async #isConfirmed(): Promise<boolean> {
    const client = this.#client;
    if (client === null) return false;
    if (!this.#checksDisks) return this.#waitForReplicas(client);
    this.#isPrimaryDurable ||= (await readState(client, "persistence")).hasCompleteAof;
    const needed = this.#replicas + (this.#isPrimaryDurable ? 0 : 1);
    const [before, isReplicated, { syncs }] = await Promise.all([
      readState(client, "replication"),
      this.#waitForReplicas(client),
      readState(client, "stats"),
    ]);
    if (!isReplicated) return false;
    const written = { ...before, syncs };
    if (this.#isPrimaryDurable && this.#probes.areAllDurable(written)) return true;
    if (await this.#probes.reach(written, needed, WAIT_MS))
      return (await readState(client, "stats")).syncs === syncs;
    if (!this.#hasWaitAof) return false;
    // WAITAOF distinguishes a routine rewrite from the first one. It is the last resort: right after a PUBLISH it waits
    // for a replica's next periodic acknowledgement, and it never counts replicas older than 7.2.
    const command = ["WAITAOF", "0", String(this.#replicas), String(WAIT_MS)];
    const [own, replicas] = await client.sendCommand<[number, number]>(command);
    return replicas >= (own === 1 ? this.#replicas : needed);
  }

  async #waitForReplicas(client: RedisClient): Promise<boolean> {
    // Since Redis 7.2, WAIT covers only writes made on the same connection.
    const [, replicas] = await Promise.all([
      client.sendCommand(["PUBLISH", CHANNEL, ""]),
      client.sendCommand(["WAIT", String(this.#replicas), String(WAIT_MS)]),
    ]);
    return Number(replicas) >= this.#replicas;
  }

  #settle(state: ConfirmationGate["state"], matches: (write: Write) => boolean): void {
    const settled = this.#waiting.filter(matches);
    this.#waiting = this.#waiting.filter((write) => !matches(write));
    for (const { gate } of settled) gate.state = state;
    for (const { done } of settled) done();
  }

  #end(error: unknown): void {
    if (this.#isClosed) return;
    this.close();
    this.#callbacks.onLost(errorMessage(error));
  }
}

/**
 * Authenticates as the port's dedicated user. Returns null if the primary has none. The result is valid for the
 * connection's lifetime, since Redis closes it when the agent adds or removes that user.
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

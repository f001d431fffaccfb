import { setTimeout as sleep } from "node:timers/promises";

import { portUser } from "#shared/databases/proxy-user-variants.ts";
import type { Reply } from "#shared/databases/discovery/resp-decoder.ts";
import type { PortLogin } from "#shared/databases/proxy/login-rewriter.ts";
import type { Route, ConfirmationConfig } from "#shared/databases/proxy/control-messages.ts";
import type { ConfirmationGate } from "#shared/databases/proxy/hold-replies-until-replicated.ts";
import { writeCommandClassifier } from "#shared/databases/proxy/redis-write-commands.ts";
import { serverStateOf } from "#shared/databases/proxy/replica-durability.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

import { RedisClient } from "./redis-client.ts";
import { ReplicaProbes } from "./replica-durable-offsets.ts";

/** Maximum time that the proxy holds back the response to a write while it waits for replicas. */
const CONFIRM_MS_MAX = 5000;
/** Timeout of a single wait for replicas. Writes that arrive meanwhile join the next wait. */
const WAIT_MS = 500;
/** How long a new primary may have too few replicas before clients are admitted anyway, for reads. */
const INITIAL_REPLICA_WAIT_MS = 5000;
/** Delay before querying a primary again that is busy with a script, or whose replicas are still connecting. */
const RETRY_MS = 20;
/** A message that replicates like a write but changes no data. Patterns do not apply to shard channels. */
const MARKER = ["SPUBLISH", "muster:confirm", ""];
/** Redis 6 has no shard channels, but there `*` does not match an empty channel name. */
const REDIS_6_MARKER = ["PUBLISH", "", ""];

/** What depends on the primary's version. */
interface Features {
  readonly marker: readonly string[];
  readonly hasWaitAof: boolean;
}

interface Write {
  readonly gate: ConfirmationGate;
  readonly done: () => void;
  readonly untilMs: number;
}

interface ConfirmerCallbacks {
  /** Called when the proxy can admit clients, with its port's login; null if the application's user may write. */
  readonly onReady: (user: PortLogin | null) => void;
  /** Called once, when the Redis primary goes away or is replaced, before pending writes are marked lost. */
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
  readonly #client: RedisClient;
  /** Whether replicas must also have the writes on disk. See `peers` in `Route`. */
  #checksDisks = false;
  #features: Features | null = null;
  /** A primary that was promoted right after a full sync has no append-only file yet. */
  #isPrimaryDurable = false;
  #waiting: Write[] = [];
  #isConfirming = false;
  #isClosed = false;
  #mayWrite = writeCommandClassifier([]);

  constructor(
    target: NonNullable<Route["target"]>,
    { replicas, login }: ConfirmationConfig,
    callbacks: ConfirmerCallbacks,
  ) {
    this.#replicas = replicas;
    this.#callbacks = callbacks;
    const onError = (error: unknown): void => {
      if (!isBusy(error)) this.#end(error);
    };
    this.#client = new RedisClient({ ...target, login }, { onError });
    this.#open(login).catch((error: unknown) => this.#end(error));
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
    this.#client.destroy();
    this.#settle("lost", () => true);
  }

  async #open(login: ConfirmationConfig["login"]): Promise<void> {
    await this.#client.ready;
    const user = login === null ? null : await logInAsWriter(this.#client, login);
    const fromMs = performance.now();
    try {
      while (!(await this.#isConfirmed(RETRY_MS)) && performance.now() - fromMs < INITIAL_REPLICA_WAIT_MS);
    } catch (error) {
      // Admit clients to a busy primary, since one of them may bring SCRIPT KILL.
      if (!isBusy(error)) throw error;
    }
    if (!this.#isClosed) this.#callbacks.onReady(user);
  }

  async #readCommands(client: RedisClient): Promise<Features> {
    this.#mayWrite = writeCommandClassifier(await client.sendCommand(["COMMAND"]));
    const [spublish, waitAof] = await client.sendCommand<Reply[]>(["COMMAND", "INFO", "SPUBLISH", "WAITAOF"]);
    return { marker: Array.isArray(spublish) ? MARKER : REDIS_6_MARKER, hasWaitAof: Array.isArray(waitAof) };
  }

  /** Confirms the replication of pending writes in batches. One check covers all writes that preceded it. */
  async #confirmPending(): Promise<void> {
    this.#isConfirming = true;
    try {
      while (this.#waiting.length > 0) {
        const batch = new Set(this.#waiting);
        const isConfirmed = await this.#isConfirmed().catch(pauseIfBusy);
        const nowMs = performance.now();
        if (isConfirmed) this.#settle("open", (write) => batch.has(write));
        else this.#settle("lost", ({ untilMs }) => untilMs <= nowMs);
      }
    } catch (error) {
      this.#end(error);
    }
    this.#isConfirming = false;
  }

  async #isConfirmed(waitMs = WAIT_MS): Promise<boolean> {
    const client = this.#client;
    const { marker, hasWaitAof } = (this.#features ??= await this.#readCommands(client));
    // Since Redis 7.2, WAIT covers only writes made on the same connection.
    const wait = [marker, ["WAIT", String(this.#replicas), String(waitMs)]];
    const isEnough = (acknowledged: number): boolean => acknowledged >= this.#replicas;
    if (!this.#checksDisks) return isEnough((await client.sendCommands<[Reply, number]>(wait))[1]);
    this.#isPrimaryDurable ||= (await client.readState("persistence")).hasCompleteAof;
    const needed = this.#replicas + (this.#isPrimaryDurable ? 0 : 1);
    const [before, , acknowledged, after] = await client.sendCommands<[string, Reply, number, string]>([
      ["INFO", "replication"],
      ...wait,
      ["INFO", "stats"],
    ]);
    if (!isEnough(acknowledged)) return false;
    const written = serverStateOf(before + after);
    const { syncs } = written;
    if (this.#isPrimaryDurable && this.#probes.areAllDurable(written)) return true;
    if (await this.#probes.reach(written, needed, WAIT_MS))
      return (await client.readState("stats")).syncs === syncs;
    if (!hasWaitAof) return false;
    // WAITAOF distinguishes a routine rewrite from the first one. It is the last resort: right after a marker it waits
    // for a replica's next periodic acknowledgement, and it never counts replicas older than 7.2.
    const command = ["WAITAOF", "0", String(this.#replicas), String(WAIT_MS)];
    const [own, replicas] = await client.sendCommand<[number, number]>(command);
    return replicas >= (own === 1 ? this.#replicas : needed);
  }

  #settle(state: ConfirmationGate["state"], matches: (write: Write) => boolean): void {
    const settled = this.#waiting.filter(matches);
    this.#waiting = this.#waiting.filter((write) => !matches(write));
    for (const { gate } of settled) gate.state = state;
    for (const { done } of settled) done();
  }

  #end(error: unknown): void {
    if (this.#isClosed) return;
    this.#callbacks.onLost(errorMessage(error));
    this.close();
  }
}

/** Whether Redis refused a command because a script is running. The connection remains usable. */
function isBusy(error: unknown): boolean {
  return error instanceof Error && error.message.startsWith("BUSY ");
}

function pauseIfBusy(error: unknown): Promise<false> {
  if (!isBusy(error)) throw error;
  return sleep(RETRY_MS, false);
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

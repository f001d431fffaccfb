import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { call, type ApiResponse } from "#test/support/clients/http-client.ts";

/** Error code for a duplicate zone name. Each name is written once, so it means a write was applied twice. */
const ZONE_EXISTS = 101;
/** Slightly below the maximum number of zones in a cluster. */
const WRITES_MAX = 4000;
/** Multiplies the pauses after half of `WRITES_MAX`, so that long runs on slow machines stay below the limit. */
const SLOWDOWN_FACTOR = 10;
/** Client request timeout, longer than any pause in a scenario. */
const CLIENT_MS_MAX = 90_000;
/** Delay before a client retries an agent that is not running. */
const RECONNECT_DELAY_MS = 100;
/** Timeout for expected writes to be acknowledged. */
const AWAIT_MS = 60_000;

export interface LoadOptions {
  /** Number of sequentially writing clients per agent. */
  readonly writers?: number;
  /** A client's pause between writes. */
  readonly pauseMs?: number;
}

interface Acknowledged {
  /** The agent that acknowledged the write. */
  readonly by: string;
  readonly id: number;
  readonly name: string;
  readonly atMs: number;
}

/** An unacknowledged write and how long it took to fail. */
interface FailedWrite {
  readonly by: string;
  readonly name: string;
  /** The error response or connection error. */
  readonly message: string;
  readonly tookMs: number;
}

/**
 * Load generator. Writers on every agent create unique zones and record each outcome. One reader per agent reads the
 * latest acknowledged write linearizably and checks that the index of local reads never decreases.
 */
export class Load {
  readonly agents: readonly AgentProcess[];
  readonly acknowledged: Acknowledged[] = [];
  readonly refused: FailedWrite[] = [];
  readonly unknown: FailedWrite[] = [];
  /** Descriptions of responses that no write or read should ever get. */
  readonly surprises: string[] = [];
  /** Writes that were applied twice. */
  readonly doubled: string[] = [];
  /** Reads of an agent's local registry, which must succeed whenever the agent is running. */
  readonly plainReads = new Reads();
  /** Reads that need a quorum. */
  readonly linearizableReads = new Reads();
  readonly #options: Required<LoadOptions>;
  readonly #stop = new AbortController();
  #clients: Promise<unknown> = Promise.resolve();
  #startedMs = 0;
  #stoppedMs = 0;

  constructor(agents: readonly AgentProcess[], options: LoadOptions) {
    this.agents = agents;
    this.#options = { writers: 2, pauseMs: 60, ...options };
  }

  start(): void {
    this.#startedMs = performance.now();
    const { writers } = this.#options;
    this.#clients = Promise.all(
      this.agents.flatMap((agent) => [
        ...Array.from({ length: writers }, (_, number) => this.#write(agent, number)),
        this.#read(agent),
      ]),
    );
  }

  async stop(): Promise<void> {
    if (!this.#stop.signal.aborted) {
      this.#stop.abort();
      this.#stoppedMs = performance.now();
    }
    await this.#clients;
  }

  /** Waits until the given agents (default: all) have acknowledged `count` more writes. */
  async untilMore(count: number, by: readonly AgentProcess[] = this.agents): Promise<void> {
    const names = by.map(({ name }) => name);
    const known = this.acknowledged.length;
    const more = (): number => this.acknowledged.slice(known).filter((one) => names.includes(one.by)).length;
    const deadline = performance.now() + AWAIT_MS;
    while (more() < count) {
      if (performance.now() > deadline) {
        throw new Error(`only ${more()} of ${count} writes were acknowledged in time by ${names.join(", ")}`);
      }
      await pause(20);
    }
  }

  /** Waits until each of the given agents explicitly rejects a write. */
  async untilRefused(by: readonly AgentProcess[]): Promise<void> {
    for (const agent of by) {
      await agent.until("refuses a write", async () => {
        const known = this.refused.length;
        await this.writeOnce(agent, `refuse ${agent.name} ${performance.now()}`);
        return this.refused.slice(known).some(({ by: refuser }) => refuser === agent.name);
      });
    }
  }

  /** Returns the latest write acknowledged by the given agents (default: all). Throws if there is none. */
  newest(by: readonly AgentProcess[] = this.agents): Acknowledged {
    const names = by.map(({ name }) => name);
    const newest = this.acknowledged.findLast((one) => names.includes(one.by));
    if (newest === undefined) throw new Error("nothing was written yet");
    return newest;
  }

  /** Longest interval without an acknowledged write. */
  get unavailableMs(): number {
    const times = [this.#startedMs, ...this.acknowledged.map(({ atMs }) => atMs), this.#stoppedMs];
    return Math.max(...times.map((time, i) => (i === 0 ? 0 : time - (times[i - 1] ?? time))));
  }

  async #write(agent: AgentProcess, number: number): Promise<void> {
    for (let i = 0; !this.#stop.signal.aborted; i += 1) {
      if (this.acknowledged.length > WRITES_MAX) {
        this.surprises.push("a cluster holds no more zones; give the load longer pauses");
        return;
      }
      await this.writeOnce(agent, `${agent.name} ${number} ${i}`);
      const slowdown = this.acknowledged.length > WRITES_MAX / 2 ? SLOWDOWN_FACTOR : 1;
      await pause(this.#options.pauseMs * slowdown);
    }
  }

  /** Creates one zone, whose name must be unique, and records the outcome. */
  async writeOnce(agent: AgentProcess, name: string): Promise<void> {
    const startedMs = performance.now();
    const response = await callOverSocket(agent, "/api/v1/zone", { name });
    const by = agent.name;
    const failedWrite = (message: string): FailedWrite => ({
      by,
      name,
      message,
      tookMs: performance.now() - startedMs,
    });
    if (response === "away") await pause(RECONNECT_DELAY_MS);
    else if (response instanceof Error) this.unknown.push(failedWrite(response.message));
    else if (response.status === 504) this.unknown.push(failedWrite(response.text));
    else if (response.status === 503) this.refused.push(failedWrite(response.text));
    else if (response.status === 200) {
      this.acknowledged.push({ by, id: response.json.data.id as number, name, atMs: performance.now() });
    } else if (response.json?.error?.code === ZONE_EXISTS) this.doubled.push(name);
    else this.surprises.push(`${by} answered a write with ${response.status} ${response.text}`);
  }

  async #read(agent: AgentProcess): Promise<void> {
    let lastPid = 0;
    let index = 0;
    while (!this.#stop.signal.aborted) {
      await this.#readNewest(agent);
      const pid = agent.running ? agent.pid : 0;
      const response = await callOverSocket(agent, "/api/v1/zones/weights");
      this.plainReads.count(response);
      if (response !== "away" && !(response instanceof Error) && response.status === 200) {
        const seen = Number(response.headers["x-muster-index"]);
        if (pid === lastPid && seen < index) {
          this.surprises.push(`${agent.name} went back from ${index} to ${seen}`);
        }
        index = pid === lastPid ? Math.max(index, seen) : seen;
        lastPid = pid;
      }
      await pause(response === "away" ? RECONNECT_DELAY_MS : this.#options.pauseMs);
    }
  }

  /** Checks that a linearizable read sees the latest write that any agent acknowledged before it started. */
  async #readNewest(agent: AgentProcess): Promise<void> {
    if (this.acknowledged.length === 0) return;
    const newest = this.newest();
    this.checkRead(
      agent,
      newest,
      await callOverSocket(agent, `/api/v1/zone/${newest.id}?consistency=linearizable`),
    );
  }

  checkRead(agent: AgentProcess, expected: Acknowledged, response: CallResult): void {
    this.linearizableReads.count(response);
    if (
      response === "away" ||
      response instanceof Error ||
      response.status === 503 ||
      response.status === 504
    )
      return;
    if (response.status !== 200 || response.json.data[0]?.name !== expected.name) {
      this.surprises.push(
        `${agent.name} read stale: no ${expected.name} but ${response.status} ${response.text}`,
      );
    }
  }
}

/** Outcomes of read requests. */
class Reads {
  succeeded = 0;
  /** Status and body of each error response. */
  readonly refused: string[] = [];
  /** Connection errors that occurred before a response arrived. */
  readonly broken: string[] = [];

  count(response: CallResult): void {
    if (response === "away") return;
    if (response instanceof Error) this.broken.push(response.message);
    else if (response.status !== 200) this.refused.push(`${response.status} ${response.text}`);
    else this.succeeded += 1;
  }
}

/** Outcome of a request. `away`: no listener, so nothing was sent. An error: possibly sent, but no response. */
type CallResult = ApiResponse | "away" | Error;

/**
 * Sends a request over the agent's Unix socket. Uses a new connection because the agent may close a keep-alive
 * connection just as it is reused.
 */
export async function callOverSocket(agent: AgentProcess, path: string, body?: unknown): Promise<CallResult> {
  const headers = { connection: "close" };
  try {
    const write = body === undefined ? {} : { method: "POST", body };
    const { socketPath } = agent;
    return await call(`http://localhost${path}`, { ...write, headers, socketPath, timeoutMs: CLIENT_MS_MAX });
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    return code === "ECONNREFUSED" || code === "ENOENT" ? "away" : (error as Error);
  }
}

export function pause(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

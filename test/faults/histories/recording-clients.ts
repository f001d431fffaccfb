import { Prng } from "#shared/lib/prng.ts";

import { attempt, type TargetAgent, type ClientRequest } from "./request-attempt.ts";
import type { Call, History } from "./history-format.ts";
import { randomRequest } from "./random-workload.ts";

/** Maximum attempts for a write with an `Idempotency-Key`. */
const ATTEMPTS_MAX = 4;
/** Fraction of idempotent writes whose first response the client discards. */
const DROPPED_RESPONSE_RATE = 0.2;
/** Maximum pause between two calls of a client. */
const THINK_MS_MAX = 15;
/** Clients operate on only this many of the newest zones, so that their operations conflict. */
const ACTIVE_ZONES = 4;
/** Id of the first zone, which is never deleted. */
export const HOME_ZONE_ID = 1;

interface Options {
  readonly scenario: string;
  readonly seed: number;
  /** Uuids of detected nodes. */
  readonly nodes: readonly [string, ...string[]];
}

/** Concurrent HTTP clients of real agents that record every call and its outcome. */
export class Clients {
  readonly #agents: readonly TargetAgent[];
  readonly #options: Options;
  readonly #startMs = performance.now();
  readonly #calls: Call[] = [];
  readonly #startCounts = new Map<string, number>();
  readonly #excluded = new Set<string>();
  readonly #running: Promise<void>[] = [];
  #stopped = false;
  #zones: readonly number[] = [];
  #acknowledged = 0;
  #inFlight = 0;
  #writesTried = 0;
  #newestIndex = 0;
  /** Timeout for subsequent requests, or null for the default. */
  timeoutMs: number | null = null;

  constructor(agents: readonly TargetAgent[], options: Options) {
    this.#agents = agents;
    this.#options = options;
  }

  /** Creates two zones and registers one node, then starts the clients, which run until `stop`. */
  async start(clients: number): Promise<void> {
    const [first] = this.#agents as [TargetAgent];
    const [node] = this.#options.nodes;
    await this.send(first, { action: { type: "create_zone", name: "home" }, read: null, key: "home" });
    await this.send(first, { action: { type: "create_zone", name: "first" }, read: null, key: "zone" });
    await this.send(first, {
      action: { type: "register_node", node, zone: HOME_ZONE_ID, uri: "first" },
      read: null,
      key: "first",
    });
    for (let client = 1; client <= clients; client += 1) this.#running.push(this.#runClient(client));
  }

  /** Stops the clients and waits for their calls in flight. */
  async stop(): Promise<void> {
    this.#stopped = true;
    await Promise.all(this.#running);
  }

  /** Writes acknowledged so far. */
  get acknowledged(): number {
    return this.#acknowledged;
  }

  /** Number of requests awaiting a response. */
  get inFlight(): number {
    return this.#inFlight;
  }

  /** Number of finished write attempts, whatever their outcome. */
  get writesTried(): number {
    return this.#writesTried;
  }

  /** Highest log index in any response so far. */
  get newestIndex(): number {
    return this.#newestIndex;
  }

  get history(): History {
    const { scenario, seed } = this.#options;
    return { scenario, seed, calls: this.#calls };
  }

  /** Stops sending new requests to the agent, as a load balancer would. Requests in flight continue. */
  exclude({ name }: TargetAgent): void {
    this.#excluded.add(name);
  }

  isExcluded({ name }: TargetAgent): boolean {
    return this.#excluded.has(name);
  }

  include({ name }: TargetAgent): void {
    this.#excluded.delete(name);
  }

  /** Records that the agent is about to restart. Its indexes are monotonic only within one process lifetime. */
  recordRestart({ name }: TargetAgent): void {
    this.#startCounts.set(name, this.#startCountOf(name) + 1);
  }

  /** Sends one request to the given agent without retries, even if the agent is excluded. */
  async send(agent: TargetAgent, request: ClientRequest): Promise<Call> {
    const [invokedMs, life] = [performance.now(), this.#startCountOf(agent.name)];
    return this.#record(
      0,
      request,
      invokedMs,
      { name: agent.name, life },
      await this.#attempt(agent, request),
    );
  }

  async #runClient(client: number): Promise<void> {
    const { seed, nodes } = this.#options;
    const prng = new Prng(seed * 1000 + client);
    let index = 0;
    for (let count = 1; !this.#stopped; count += 1) {
      const request = randomRequest(prng, { client, count, index, zones: this.#zones, nodes });
      const { outcome } = await this.#perform(prng, client, request);
      if (outcome.type === "answered") index = Math.max(index, outcome.index ?? 0);
      const thinkMs = prng.below(THINK_MS_MAX);
      await new Promise((resolve) => setTimeout(resolve, thinkMs));
    }
  }

  /**
   * Sends a request, retrying with its idempotency key while the outcome is unknown. Records all attempts as one
   * operation.
   */
  async #perform(prng: Prng, client: number, request: ClientRequest): Promise<Call> {
    const invokedMs = performance.now();
    // Simulate a lost response: the retry must return the same result without applying the write again.
    let dropResponse = request.key !== null && prng.chance(DROPPED_RESPONSE_RATE);
    let unknown = false;
    for (let attempts = 1; ; attempts += 1) {
      const agent = prng.pick(await this.#availableAgents());
      const life = this.#startCountOf(agent.name);
      const outcome = await this.#attempt(agent, request);
      unknown ||= outcome.type === "unknown" || dropResponse;
      const again = request.key !== null && attempts < ATTEMPTS_MAX && !this.#stopped;
      if (unknown && again && (outcome.type !== "answered" || dropResponse)) {
        dropResponse = false;
        continue;
      }
      // A rejected retry does not prove that the earlier attempts had no effect.
      const finalOutcome =
        unknown && outcome.type === "refused" ? { ...outcome, type: "unknown" as const } : outcome;
      return this.#record(client, request, invokedMs, { name: agent.name, life }, finalOutcome);
    }
  }

  async #attempt(agent: TargetAgent, request: ClientRequest): Promise<Call["outcome"]> {
    this.#inFlight += 1;
    const outcome = await attempt(agent, request, this.timeoutMs);
    this.#inFlight -= 1;
    if (request.read === null) this.#writesTried += 1;
    if (outcome.type === "answered") this.#newestIndex = Math.max(this.#newestIndex, outcome.index ?? 0);
    return outcome;
  }

  /** Waits for agents that are not excluded and returns them. Falls back to all agents after `stop`. */
  async #availableAgents(): Promise<readonly TargetAgent[]> {
    for (;;) {
      const present = this.#agents.filter(({ name }) => !this.#excluded.has(name));
      if (present.length > 0) return present;
      if (this.#stopped) return this.#agents;
      await new Promise((resolve) => setTimeout(resolve, THINK_MS_MAX));
    }
  }

  #record(
    client: number,
    { action, read }: ClientRequest,
    invokedMs: number,
    agent: { readonly name: string; readonly life: number },
    outcome: Call["outcome"],
  ): Call {
    const times = { invoked_ms: invokedMs - this.#startMs, ended_ms: performance.now() - this.#startMs };
    const record: Call = { client, agent: agent.name, life: agent.life, action, read, ...times, outcome };
    this.#calls.push(record);
    if (outcome.type === "answered") {
      const { result } = outcome;
      if (read === null && result.type !== "error") this.#acknowledged += 1;
      if (result.type === "id" && result.id !== HOME_ZONE_ID)
        this.#zones = [...this.#zones, result.id].slice(-ACTIVE_ZONES);
    }
    return record;
  }

  #startCountOf(name: string): number {
    return this.#startCounts.get(name) ?? 1;
  }
}

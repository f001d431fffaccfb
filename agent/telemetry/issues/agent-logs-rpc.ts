import type { Clock } from "#agent/ports/clock.ts";
import type { AgentLogs } from "#agent/ports/issues-and-diagnostics.ts";
import type { RecentLog, LogRange, LogText } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { queryHost, RPC } from "./host-rpcs.ts";

/** Maximum long-poll wait for the next log line, and the extra time allowed for the response. */
const LONG_POLL_MS = 20_000;
const RESPONSE_MS_MAX = 5000;
const QUERY = { timeoutMs: RESPONSE_MS_MAX };

interface Deps {
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  readonly registry: Pick<Registry, "state">;
  readonly clock: Clock;
  /** This agent's recent log lines, or null if they are not retained in memory. */
  readonly logBuffer: RecentLog | null;
}

/** Fetches other agents' logs over the mesh, and serves this agent's log to them. */
export class MeshAgentLogs implements AgentLogs {
  readonly #deps: Deps;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  start(): void {
    const { transport } = this.#deps;
    RPC.readLog.handle(transport, (range) => this.read(transport.self, range));
    RPC.waitForLog.handle(transport, async ({ cursor }, _from, signal) => {
      await this.waitForMore(transport.self, cursor, signal);
      return {};
    });
  }

  async read(host: MemberId, range: LogRange): Promise<LogText> {
    const { transport, logBuffer } = this.#deps;
    if (host === transport.self) return logBuffer?.read(range) ?? { text: "", cursor: "" };
    return queryHost(this.#deps, host, RPC.readLog, range, QUERY);
  }

  async waitForMore(host: MemberId, cursor: string, signal: AbortSignal): Promise<void> {
    const { transport, clock, logBuffer } = this.#deps;
    if (host !== transport.self) {
      const options = { ...QUERY, timeoutMs: LONG_POLL_MS + RESPONSE_MS_MAX, signal };
      await queryHost(this.#deps, host, RPC.waitForLog, { cursor }, options);
      return;
    }
    const done = new AbortController();
    const over = AbortSignal.any([signal, done.signal]);
    const timeout = clock.sleep(LONG_POLL_MS, over).catch(() => undefined);
    await Promise.race([timeout, logBuffer?.waitForMore(cursor, over) ?? timeout]);
    done.abort();
  }
}

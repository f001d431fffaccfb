import { Type } from "typebox";

import type { Clock } from "#agent/ports/clock.ts";
import type { AgentLogs } from "#agent/ports/issues.ts";
import type { RecentLog, LogRange, LogText } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Transport, Wire } from "#agent/ports/mesh-transport.ts";
import { validOrNull } from "#shared/contract/validate.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { LOG_LINES_MAX } from "#shared/lib/limits.ts";
import { nameOf } from "#shared/registry/queries/members.ts";

/** Maximum long-poll wait for the next log line, and the extra time allowed for the response. */
const LONG_POLL_MS = 20_000;
const RESPONSE_MS_MAX = 5000;

const Cursor = Type.String({ maxLength: 500 });
const ReadRequest = Type.Object({
  lines: Type.Integer({ minimum: 1, maximum: LOG_LINES_MAX }),
  cursor: Cursor,
});
const WaitRequest = Type.Object({ cursor: Cursor });
const ReadResponse = Type.Object({ text: Type.String(), cursor: Cursor });

interface Deps {
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  readonly registry: Pick<Registry, "state">;
  readonly clock: Clock;
  /** Null if log lines are not retained in memory. */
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
    transport.onRequest("host.log", async (_from, body) =>
      this.read(transport.self, validOrNull(ReadRequest, body) ?? throwMalformedBody()),
    );
    transport.onRequest("host.logged", async (_from, body, signal) => {
      await this.waitForMore(
        transport.self,
        (validOrNull(WaitRequest, body) ?? throwMalformedBody()).cursor,
        signal,
      );
      return {};
    });
  }

  async read(host: MemberId, range: LogRange): Promise<LogText> {
    const { transport, registry, logBuffer } = this.#deps;
    if (host === transport.self) return logBuffer?.read(range) ?? { text: "", cursor: "" };
    const response = validOrNull(
      ReadResponse,
      await this.#request(host, "host.log", range, { timeoutMs: RESPONSE_MS_MAX }),
    );
    if (response !== null) return response;
    const peer = nameOf(registry.state, host);
    throw new AppError("peer_refused", { peer, reason: "it answers in an unknown form" });
  }

  async waitForMore(host: MemberId, cursor: string, signal: AbortSignal): Promise<void> {
    const { transport, clock, logBuffer } = this.#deps;
    if (host !== transport.self) {
      await this.#request(
        host,
        "host.logged",
        { cursor },
        { timeoutMs: LONG_POLL_MS + RESPONSE_MS_MAX, signal },
      );
      return;
    }
    const done = new AbortController();
    const over = AbortSignal.any([signal, done.signal]);
    const timeout = clock.sleep(LONG_POLL_MS, over).catch(() => undefined);
    await Promise.race([timeout, logBuffer?.waitForMore(cursor, over) ?? timeout]);
    done.abort();
  }

  async #request(host: MemberId, method: string, body: Wire, options: Parameters<Transport["request"]>[4]) {
    const { transport, registry } = this.#deps;
    const peer = nameOf(registry.state, host);
    return transport.request(host, "bulk", method, body, options).catch((error: unknown) => {
      if (!isKind(error, "peer_refused")) throw new AppError("peer_unreachable", { peer });
      throw new AppError("peer_refused", { peer, reason: "its agent is too old to send its log" });
    });
  }
}

function throwMalformedBody(): never {
  throw new AppError("bad_request", { field: "body", rule: "has an unknown form" });
}

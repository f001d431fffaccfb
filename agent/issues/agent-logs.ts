import { Type } from "typebox";

import type { Clock } from "#agent/ports/clock.ts";
import type { AgentLogs } from "#agent/ports/issues.ts";
import type { KeptLog, LogPart, LogText } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Transport, Wire } from "#agent/ports/transport.ts";
import { checked } from "#shared/contract/check.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { LOG_LINES_MAX } from "#shared/lib/limits.ts";
import { nameOf } from "#shared/registry/queries/members.ts";

/** Maximum long-poll wait for the next log line, and the extra time allowed for the response. */
const QUIET_MS_MAX = 20_000;
const ANSWER_MS_MAX = 5000;

const Cursor = Type.String({ maxLength: 500 });
const Part = Type.Object({ lines: Type.Integer({ minimum: 1, maximum: LOG_LINES_MAX }), cursor: Cursor });
const Place = Type.Object({ cursor: Cursor });
const Text = Type.Object({ text: Type.String(), cursor: Cursor });

interface Deps {
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  readonly registry: Pick<Registry, "state">;
  readonly clock: Clock;
  /** Null if log lines are not retained in memory. */
  readonly keptLog: KeptLog | null;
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
      this.read(transport.self, checked(Part, body) ?? unknownForm()),
    );
    transport.onRequest("host.logged", async (_from, body, signal) => {
      await this.beyond(transport.self, (checked(Place, body) ?? unknownForm()).cursor, signal);
      return {};
    });
  }

  async read(host: MemberId, part: LogPart): Promise<LogText> {
    const { transport, registry, keptLog } = this.#deps;
    if (host === transport.self) return keptLog?.read(part) ?? { text: "", cursor: "" };
    const told = checked(Text, await this.#ask(host, "host.log", part, { timeoutMs: ANSWER_MS_MAX }));
    if (told !== null) return told;
    const peer = nameOf(registry.state, host);
    throw new AppError("peer_refused", { peer, reason: "it answers in an unknown form" });
  }

  async beyond(host: MemberId, cursor: string, signal: AbortSignal): Promise<void> {
    const { transport, clock, keptLog } = this.#deps;
    if (host !== transport.self) {
      await this.#ask(host, "host.logged", { cursor }, { timeoutMs: QUIET_MS_MAX + ANSWER_MS_MAX, signal });
      return;
    }
    const done = new AbortController();
    const over = AbortSignal.any([signal, done.signal]);
    const quiet = clock.sleep(QUIET_MS_MAX, over).catch(() => undefined);
    await Promise.race([quiet, keptLog?.beyond(cursor, over) ?? quiet]);
    done.abort();
  }

  async #ask(host: MemberId, method: string, body: Wire, options: Parameters<Transport["request"]>[4]) {
    const { transport, registry } = this.#deps;
    const peer = nameOf(registry.state, host);
    return transport.request(host, "bulk", method, body, options).catch((error: unknown) => {
      if (!isKind(error, "peer_refused")) throw new AppError("peer_unreachable", { peer });
      throw new AppError("peer_refused", { peer, reason: "its agent is too old to send its log" });
    });
  }
}

function unknownForm(): never {
  throw new AppError("bad_request", { field: "body", rule: "has an unknown form" });
}

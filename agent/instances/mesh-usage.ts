import { Type, type Static } from "typebox";

import type { HostUsage, Usages } from "#agent/ports/instances.ts";
import type { Transport } from "#agent/ports/transport.ts";
import { checked } from "#shared/contract/check.ts";
import { Usage } from "#shared/contract/instances.ts";
import { isKind } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { INSTANCES_PER_HOST_MAX } from "#shared/model/instances.ts";
import { formed } from "./names.ts";
import type { NamedUsage } from "./usage.ts";

const METHOD = "instances.usage";
/** A list waits so long for the slowest host. Milliseconds. */
const ANSWER_MS_MAX = 3000;

/** Null: of all. */
const Question = Type.Object({ uuid: Type.Union([Type.String(), Type.Null()]) });
const Answer = Type.Array(Type.Object({ uuid: Type.String(), usage: Usage }), {
  maxItems: INSTANCES_PER_HOST_MAX,
});

interface Deps {
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  /** What the instances of this host use, as it was measured last: so no question makes work for it. */
  readonly own: () => readonly NamedUsage[];
}

/** What instances use changes all the time, so it is not gossiped: their host is asked when somebody wants to know. */
export class MeshUsage implements Usages {
  readonly #deps: Deps;

  constructor(deps: Deps) {
    this.#deps = deps;
    deps.transport.onRequest(METHOD, async (_from, body) => this.#answer(formed(Question, body).uuid));
  }

  async on(host: MemberId, uuid: string | null): Promise<HostUsage> {
    const { transport } = this.#deps;
    try {
      const said =
        host === transport.self
          ? this.#answer(uuid)
          : await transport.request(host, "bulk", METHOD, { uuid }, { timeoutMs: ANSWER_MS_MAX });
      const all = checked(Answer, said);
      return all === null ? "silent" : new Map(all.map((one) => [one.uuid, one.usage]));
    } catch (error) {
      return isKind(error, "peer_refused") ? "older" : "silent";
    }
  }

  #answer(uuid: string | null): Static<typeof Answer> {
    const asked = this.#deps.own().filter((one) => uuid === null || one.uuid === uuid);
    return asked.slice(0, INSTANCES_PER_HOST_MAX).map((one) => ({ uuid: one.uuid, usage: toUsage(one) }));
  }
}

function toUsage(one: NamedUsage): Usage {
  const rounded = (value?: number) => (value === undefined ? null : Math.round(value * 1000) / 1000);
  return {
    measured_at_ms: one.at,
    memory_bytes: one.memory ?? null,
    cpus: rounded(one.busy),
    cpu_seconds: rounded(one.processor),
    disk_used_bytes: one.stored ?? null,
    disk_read_bytes: one.read ?? null,
    disk_written_bytes: one.written ?? null,
    network_received_bytes: one.received ?? null,
    network_sent_bytes: one.sent ?? null,
  };
}

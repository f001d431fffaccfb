import { Type, type Static } from "typebox";

import { defineRpc } from "#agent/lib/rpc.ts";
import type { HostUsage, Usages } from "#agent/ports/instances.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import { Usage } from "#shared/contract/instances.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { INSTANCES_PER_HOST_MAX } from "#shared/model/instance-reports.ts";
import type { NamedUsage } from "./usage-sampling.ts";

/** Limits how long an instance listing waits for the slowest host. */
const REQUEST_TIMEOUT_MS = 3000;

/** A null `uuid` requests the usage of all instances. */
const UsageRequest = Type.Object({ uuid: Type.Union([Type.String(), Type.Null()]) });
const UsageResponse = Type.Array(Type.Object({ uuid: Type.String(), usage: Usage }), {
  maxItems: INSTANCES_PER_HOST_MAX,
});

const USAGE = defineRpc("instances.usage", "bulk", { request: UsageRequest, response: UsageResponse });

interface Deps {
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  /** Returns the last measured usage of this host's instances, so that a request never triggers a measurement. */
  readonly own: () => readonly NamedUsage[];
}

/** Queries hosts for instance resource usage when it is needed. Usage changes too often to be gossiped. */
export class MeshUsage implements Usages {
  readonly #deps: Deps;

  constructor(deps: Deps) {
    this.#deps = deps;
    USAGE.handle(deps.transport, ({ uuid }) => this.#localUsage(uuid));
  }

  async on(host: MemberId, uuid: string | null): Promise<HostUsage> {
    const { transport } = this.#deps;
    try {
      const all =
        host === transport.self
          ? USAGE.parseResponse(this.#localUsage(uuid), host)
          : await USAGE.call(transport, host, { uuid }, { timeoutMs: REQUEST_TIMEOUT_MS });
      return new Map(all.map((one) => [one.uuid, one.usage]));
    } catch {
      return "silent";
    }
  }

  #localUsage(uuid: string | null): Static<typeof UsageResponse> {
    const matching = this.#deps.own().filter((one) => uuid === null || one.uuid === uuid);
    return matching.slice(0, INSTANCES_PER_HOST_MAX).map((one) => ({ uuid: one.uuid, usage: toUsage(one) }));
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

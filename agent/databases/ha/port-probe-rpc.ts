import { Type } from "typebox";

import { splitAddress } from "#agent/databases/engines/address.ts";
import { probePort } from "#agent/lib/probe-port.ts";
import { defineRpc } from "#agent/lib/rpc.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { CONNECT_MS, REPORT_MS } from "#shared/databases/ha/timing.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import { appliedConfiguration, indexOfVersion } from "#shared/registry/queries/database-config.ts";

const PROBE = defineRpc("engines.probe_ports", "bulk", {
  request: Type.Object({ replicaset: Type.String() }),
  response: Type.Object({ reached: Type.Array(Type.String(), { maxItems: REPLICA_SET_NODES_MAX }) }),
  onBadRequest: () => ({ reached: [] }),
});

interface Deps {
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  readonly registry: Pick<Registry, "state">;
}

/** Mesh client and server for testing which of a replica set's ports a host can connect to. */
export class PortProbeRpc {
  readonly #deps: Deps;

  constructor(deps: Deps) {
    this.#deps = deps;
    PROBE.handle(deps.transport, async ({ replicaset }) => ({ reached: await this.#probe(replicaset) }));
  }

  /** Returns the nodes that `host` can connect to. Rejects if its agent does not respond. */
  async reachedFrom(host: MemberId, replicaset: string): Promise<readonly string[]> {
    const { transport } = this.#deps;
    if (host === transport.self) return this.#probe(replicaset);
    return (await PROBE.call(transport, host, { replicaset }, { timeoutMs: CONNECT_MS + REPORT_MS })).reached;
  }

  /** The addresses come from the registry, so a request cannot direct this host elsewhere. */
  async #probe(replicaset: string): Promise<string[]> {
    const applied = appliedConfiguration(this.#deps.registry.state);
    if (applied === null) return [];
    const nodes = applied.replicaSets.find(({ uuid }) => uuid === replicaset)?.nodes ?? [];
    const probes = nodes.map(async ({ uuid }) => {
      const { host, port } = splitAddress(indexOfVersion(applied).nodes.get(uuid)?.uri ?? "");
      const error = await probePort({ host, port: Number(port) }, CONNECT_MS).catch(() => "invalid port");
      return error === null ? [uuid] : [];
    });
    return (await Promise.all(probes)).flat();
  }
}

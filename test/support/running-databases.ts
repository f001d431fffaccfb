import { expect } from "vitest";

import type { Command } from "#shared/registry/command-catalog.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { ADMIN } from "#test/support/fakes/fake-api.ts";
import { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";

const idOf = (n: number): string => `00000000-0000-4000-8000-00000000000${n}`;

/** The replica sets of `RunningDatabases`, in the order of their creation. `legacy` is assembled by hand. */
export const SETS = {
  shop: { id: idOf(1), engine: "redis", replicas: 3, fields: { copies: 3, port: 10_001, read_port: 10_002 } },
  cache: {
    id: idOf(2),
    engine: "redis",
    replicas: 1,
    fields: { copies: 1, port: 10_003, private_port: true },
  },
  users: {
    id: idOf(3),
    engine: "tarantool",
    replicas: 2,
    fields: { copies: 2, port: 10_004, sharding: "shard" },
  },
  legacy: { id: idOf(4), engine: "redis", replicas: 2, fields: {} },
} as const;

interface SetSpec {
  readonly id: string;
  readonly engine: EngineKind;
  /** By default, a memory limit of the engine. */
  readonly cfg?: Record<string, unknown>;
  readonly replicas: number;
  readonly fields: object;
}

/** The real APIs over a registry with applied databases, whose hosts are fakes. Replica n of `shop` is `shop-n`. */
export class RunningDatabases implements AsyncDisposable {
  readonly cluster: ManifestCluster;
  #nextPort = 20_000;

  private constructor(cluster: ManifestCluster) {
    this.cluster = cluster;
  }

  static async start(): Promise<RunningDatabases> {
    const running = new RunningDatabases(await ManifestCluster.start());
    await running.submit({ type: "zone.create", name: "default" });
    for (const [name, spec] of Object.entries(SETS)) await running.stageSet(name, spec);
    await running.submit({ type: "sharding.set", bucket_count: 30 }, { type: "config.apply" });
    return running;
  }

  get state() {
    return this.cluster.state;
  }

  async submit(...commands: readonly Command[]): Promise<void> {
    for (const command of commands) {
      const { result } = await this.cluster.api.registry.submit(command, { by: "agent" });
      expect(result, command.type).toMatchObject({ ok: true });
    }
  }

  /** Declares, registers and stages a replica set as muster does: every replica has the database's name. */
  async stageSet(name: string, spec: SetSpec, prefix = name): Promise<void> {
    const { id, engine, replicas, fields } = spec;
    const hosts = membersByUid(this.state).slice(-replicas);
    const cfg =
      spec.cfg ?? (engine === "redis" ? { maxmemory: 2 ** 26, timeout: 5 } : { memtx_memory: 2 ** 27 });
    for (const [i, { peer, addr, engines = [] }] of hosts.entries()) {
      const uuid = `${prefix}-${i + 1}`;
      const uri = `${addr}:${(this.#nextPort += 1)}`;
      await this.submit(
        { type: "member.update", peer, engines: [...engines, { uuid, name: prefix, engine }] },
        { type: "node.register", uuid, zone_id: 1, uri, user: `${name}:${prefix}-password`, cfg },
      );
    }
    const nodes = hosts.map((_, i) => ({ uuid: `${prefix}-${i + 1}`, master: i === 0 }));
    await this.submit({ type: "replicaset.create", uuid: id, name, nodes, ...fields });
  }

  /** Sends a request such as `GET /muster/v1/issues` as the administrator. */
  call(request: string, payload?: object) {
    const [method, url] = request.split(" ") as ["GET" | "POST" | "PUT" | "PATCH" | "DELETE", string];
    return this.cluster.api.app.inject({ method, url, headers: ADMIN, ...(payload && { payload }) });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.cluster[Symbol.asyncDispose]();
  }
}

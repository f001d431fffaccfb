import type { SetSpec } from "#shared/databases/plans/provision-replica-set.ts";
import { cfgAfter } from "#shared/databases/plans/update-replica-set.ts";
import type { EngineInstallation } from "#shared/model/engine-installations.ts";
import type { StorageFields } from "#shared/model/storage-fields.ts";
import { clusterViewOf, makeHostView, withHosts } from "#test/support/instances/instance-builders.ts";

export const GIB = 2 ** 30;
export const BOOKWORM = "glibc 2.36, ICU 72, x64";
export const TRIXIE = "glibc 2.41, ICU 76, x64";

export const SHOP: SetSpec = {
  replicaset: "s",
  name: "shop",
  engine: "postgres",
  promise: "safe",
  memory: null,
  port: null,
  copies: ["a", "b"],
};

/** A host with a disk of 100 GiB. */
export interface Host {
  readonly installations: readonly EngineInstallation[];
  readonly freeGib?: number;
  readonly memoryMib?: number;
  readonly isDown?: boolean;
}

export function installation(version: string, rest: Partial<EngineInstallation> = {}): EngineInstallation {
  return { version, collation: BOOKWORM, hasBundled: true, extensions: {}, ...rest };
}

function hostViewOf({ installations, freeGib = 100, memoryMib = 8192, isDown = false }: Host) {
  const { report } = makeHostView({}, { memory: memoryMib });
  if (report === null || isDown) return { liveness: "dead", report: null } as const;
  const { facts } = report;
  const storage = facts.live.storage.map((one) => ({ ...one, size: 100 * GIB, free: freeGib * GIB }));
  return {
    liveness: "alive",
    report: {
      ...report,
      facts: {
        ...facts,
        static: { ...facts.static, memory_total: 16 * GIB },
        live: { ...facts.live, storage },
      },
      engines: installations.length === 0 ? [] : ["postgres"],
      installations: { postgres: installations },
    },
  } as const;
}

export function clusterOf(hosts: readonly Host[]) {
  const log = withHosts(hosts.length);
  return { log, view: clusterViewOf(log, hosts.map(hostViewOf)) };
}

/** Returns a cluster with `SHOP` on its first two hosts, created with PostgreSQL 15 on `BOOKWORM`. */
export function withShop(hosts: readonly Host[], fields: StorageFields = {}) {
  const { log, view } = clusterOf(hosts);
  const { replicaset: uuid, name, engine, copies } = SHOP;
  const cfg = cfgAfter({}, { replicaset: uuid, version: 15, collation: BOOKWORM, ...fields }, engine);
  log.must({ type: "zone.create", name: "default" });
  for (const [i, node] of copies.entries()) {
    log.must({ type: "member.update", peer: `peer-${i + 1}`, engines: [{ uuid: node, name, engine }] });
    log.must({ type: "node.register", uuid: node, zone_id: 1, uri: `10.0.0.${i + 1}:20000`, cfg });
  }
  const nodes = copies.map((node, i) => ({ uuid: node, master: i === 0 }));
  log.must({ type: "replicaset.create", uuid, name, nodes, copies: 2, port: 10_001, promise: "safe" });
  log.must({ type: "config.apply" });
  return { log, view };
}

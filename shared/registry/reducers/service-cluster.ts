import { Type } from "typebox";

import { canonicalJson } from "#shared/lib/canonical-json.ts";
import {
  MEMBERS_MAX,
  SERVICE_CLUSTER_TEXT_CHARS_MAX,
  SERVICE_CLUSTERS_PER_COMMAND_MAX,
  SERVICE_CLUSTERS_MAX,
} from "#shared/registry/limits.ts";
import {
  hasOperatorSettings,
  findServiceCluster,
  SERVICE_CLUSTER_DEFAULTS,
} from "#shared/registry/queries/service-clusters.ts";
import { Count } from "#shared/registry/records/shared-field-schemas.ts";
import type { ServiceCluster } from "#shared/registry/records/service-cluster.ts";
import {
  done,
  refuse,
  recordSet,
  recordDeleted,
  type EmptyResult,
  type Outcome,
  type Touched,
} from "./result-types.ts";
import { rule } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const Name = Type.String({ minLength: 1, maxLength: SERVICE_CLUSTER_TEXT_CHARS_MAX });
const TextOrNull = Type.Union([Type.String({ maxLength: SERVICE_CLUSTER_TEXT_CHARS_MAX }), Type.Null()]);

/**
 * Submitted by the leader with the hosts of each service cluster. Creates unknown clusters and deletes empty ones,
 * unless they have operator settings, so that an accidentally removed service returns unchanged.
 */
const report = rule(
  {
    clusters: Type.Array(
      Type.Object({ name: Name, binary: Name, hosts: Type.Array(Count, { maxItems: MEMBERS_MAX }) }),
      { maxItems: SERVICE_CLUSTERS_PER_COMMAND_MAX },
    ),
  },
  (state, { clusters }, { at }) => {
    const added = clusters.filter(
      ({ name, binary }) => findServiceCluster(state, name, binary) === undefined,
    );
    if (state.serviceClusters.size + added.length > SERVICE_CLUSTERS_MAX) {
      return refuse("limit_reached", { what: "service groups", limit: SERVICE_CLUSTERS_MAX });
    }
    const touched: Touched[] = [];
    for (const { name, binary, hosts: reported } of clusters) {
      const hosts = [...new Set(reported)].toSorted((a, b) => a - b);
      const existing = findServiceCluster(state, name, binary);
      if (hosts.length === 0 && (existing === undefined || !hasOperatorSettings(existing))) {
        if (existing !== undefined) touched.push(remove(state, existing.id));
      } else if (existing === undefined) {
        const id = state.nextServiceClusterId;
        state.nextServiceClusterId += 1;
        const created = { id, name, binary, hosts, createdAt: at, changedAt: null };
        touched.push(put(state, { ...SERVICE_CLUSTER_DEFAULTS, ...created }));
      } else if (canonicalJson(existing.hosts) !== canonicalJson(hosts)) {
        touched.push(put(state, { ...existing, hosts }));
      }
    }
    return done(touched);
  },
);

const enable = rule({ id: Count }, (state, { id }, { at }) =>
  change(state, id, { disabled: false, disabledReason: null, changedAt: at }),
);

/** Disables a service cluster: it gets no new placements, and each host runs its services' `on_disable`. */
const disable = rule({ id: Count, reason: TextOrNull }, (state, { id, reason }, { at }) =>
  change(state, id, { disabled: true, disabledReason: reason, changedAt: at }),
);

const set = rule(
  {
    id: Count,
    replication_status: Type.Optional(TextOrNull),
    frozen: Type.Optional(Type.Boolean()),
    active_backend_id: Type.Optional(TextOrNull),
  },
  (state, { id, replication_status, frozen, active_backend_id }, { at }) =>
    change(state, id, {
      ...(replication_status === undefined ? {} : { replicationStatus: replication_status }),
      ...(frozen === undefined ? {} : { frozen }),
      ...(active_backend_id === undefined ? {} : { activeBackendId: active_backend_id }),
      changedAt: at,
    }),
);

export const serviceClusterRules = {
  "servicecluster.report": report,
  "servicecluster.enable": enable,
  "servicecluster.disable": disable,
  "servicecluster.set": set,
};

function change(state: RegistryState, id: number, changed: Partial<ServiceCluster>): Outcome<EmptyResult> {
  const existing = state.serviceClusters.get(id);
  if (existing === undefined) return refuse("service_cluster_not_found", { cluster: String(id) });
  const next = { ...existing, ...changed };
  if (canonicalJson({ ...next, changedAt: existing.changedAt }) === canonicalJson(existing)) return done([]);
  return done([put(state, next)]);
}

function put(state: RegistryState, cluster: ServiceCluster): Touched {
  state.serviceClusters.set(cluster.id, cluster);
  return recordSet("serviceClusters", String(cluster.id));
}

function remove(state: RegistryState, id: number): Touched {
  state.serviceClusters.delete(id);
  return recordDeleted("serviceClusters", String(id));
}

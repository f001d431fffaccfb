import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { problemOf } from "#shared/instances/failover.ts";
import { instanceView } from "#shared/instances/status-views.ts";
import { addressTargetOf, type AddressTarget } from "#shared/registry/queries/addresses.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { hasKnownPort, routesTo } from "./address-balancers.ts";
import { acceptsRequests, backendOf, type Backend } from "./balancer-backends.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { standaloneHealthOf } from "./health-check.ts";
import { databaseNamed } from "#shared/registry/queries/databases.ts";

// What a job waits for before it starts a workload that uses an address or a database.

export type Readiness =
  /** Ready once one of these accepts connections. If there is none, waiting would not help. */
  { readonly backends: readonly Backend[] } | { readonly why: string; readonly isFinal?: boolean };

/** A target that is stopped on purpose, or that the job creates later, is not waited for. */
export function addressReadiness(view: ClusterView, name: string): Readiness {
  const target = addressTargetOf(view.registry, name);
  if (target === null) return { backends: [] };
  const readiness = readinessOf(view, target);
  return "backends" in readiness && !hasKnownPort(view, target) ? { backends: [] } : readiness;
}

function readinessOf(view: ClusterView, target: AddressTarget): Readiness {
  const { registry } = view;
  if ("instance" in target) {
    const { instance } = target;
    const { backends } = routesTo(view, instance);
    if (instance.wanted !== "up") return { backends };
    const unready = unreadinessOf(view, instance);
    return unready ?? (backends.length > 0 ? { backends } : { why: "it does not run" });
  }
  const { group } = target;
  const ready = nodesOfCluster(registry, group.id).filter((node) => acceptsRequests(group, node));
  const backends = ready.flatMap((node) => backendOf(registry, node) ?? []);
  if (group.desired === 0 || backends.length > 0) return { backends };
  const { stable, waiting, failures } = group.desiredState;
  const failure = stable === null && waiting.length === 0 ? failures.at(-1)?.reason : undefined;
  return { why: failure ?? "it has no ready instance", isFinal: failure !== undefined };
}

/** Returns why a standalone instance does not run or pass its health check, or null if it does. */
export function unreadinessOf(
  view: ClusterView,
  instance: Instance,
): { readonly why: string; readonly isFinal: boolean; readonly startS?: number | undefined } | null {
  const seen = instanceView(view, instance);
  const health = standaloneHealthOf(instance, seen.report);
  if (seen.report?.state !== "up")
    return { why: problemOf(view.registry, seen) ?? "it does not run", isFinal: false };
  if (health === null || health?.state === "passing") return null;
  const why = `its health check fails: ${health?.why ?? "no response yet"}`;
  return { why, isFinal: health?.state === "failing", startS: health?.startS };
}

/** `address` is that of the asking host's database proxy. */
export function databaseReadiness({ registry }: ClusterView, name: string, address: string): Readiness {
  const { id = "", port = null } = databaseNamed(registry, name) ?? {};
  if (port === null) return { why: "it does not exist", isFinal: true };
  const hasPrimary = (registry.masters.get(id)?.node ?? null) !== null;
  return hasPrimary ? { backends: [{ address, port }] } : { why: "it has no primary" };
}

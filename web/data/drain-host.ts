import type { LiveHost } from "#shared/contract/dashboard.ts";
import { markDrained } from "#shared/contract/drain-role.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

import { callApi, sendRequest } from "./api-client.ts";
import { jobSuccess } from "./notifications.ts";

export function setRole(name: string, role: "regular" | "drained") {
  return callApi("PUT /hosts/:name/role", { name, body: { role } });
}

export function moveInstancesRequest(name: string) {
  return nativeRequest("POST /hosts/:name/move-instances", { name });
}

/**
 * Does what `muster drain` does: moves leadership, primaries and instances off a host. One failed move does not block
 * the others, and draining again completes the rest.
 */
export async function drainHost(host: LiveHost, keepsInstances: boolean): Promise<void> {
  const left: string[] = [];
  const attempt = (what: string, response: Promise<unknown>) =>
    response.then(jobSuccess).catch((error: unknown) => void left.push(`${what}: ${errorMessage(error)}`));
  await markDrained({
    isLeader: async () => (await callApi("GET /status")).registry.leader === host.name,
    transferLeadership: () => callApi("POST /leader", { body: {} }),
    setDrainedRole: async () => host.out_of_service ?? jobSuccess(await setRole(host.name, "drained")),
  });
  for (const { name, replicaset, takes_writes: isPrimary } of host.databases) {
    if (!isPrimary || replicaset === null) continue;
    const switched = callApi("POST /databases/sets/:set/switch", { set: replicaset, body: {} });
    await attempt(`the primary of ${name} was not moved`, switched);
  }
  if (!keepsInstances && host.instances.length > 0) {
    const started = sendRequest(moveInstancesRequest(host.name));
    await attempt("the instances were not moved", started);
    const { moves = [] } = (await started.catch(() => null)) ?? {};
    for (const move of moves) await attempt("an instance was not moved", Promise.resolve(move));
  }
  if (left.length > 0) throw new Error(left.join("; "));
}

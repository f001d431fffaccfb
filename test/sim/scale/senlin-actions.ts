import { clusterSubject, orderJobSpec, type ActionOrder } from "#shared/scaling-groups/action-job-specs.ts";
import { profileCreation } from "#shared/manifest/scaling-group-spec.ts";
import type { LargeWorld } from "./large-world.ts";

// The actions of a cluster from the Senlin API, which scripts carry out instead of the reconciler.

const CLUSTER = { id: "5e011100-0000-4000-8000-000000000000", name: "scripted", by: "admin" };
const TIMEOUT_S = 3600;

function newProfile(world: LargeWorld, memory: string): string {
  const id = world.newUuid();
  world.must({ ...profileCreation(CLUSTER, { image: "web", memory, vcpus: 0 }), id });
  return id;
}

export function act(world: LargeWorld, order: ActionOrder): Promise<void> {
  const request = { action: world.newUuid(), cause: "RPC Request", inputs: {} } as const;
  return world.run(orderJobSpec(request, clusterSubject({ ...CLUSTER, timeoutS: TIMEOUT_S }), order));
}

export async function createScripted(world: LargeWorld, size: number): Promise<void> {
  const fields = {
    min_size: 0,
    max_size: -1,
    desired_capacity: size,
    timeout_s: TIMEOUT_S,
    metadata: {},
    config: {},
  };
  world.must({ type: "elasticcluster.create", ...CLUSTER, profile: newProfile(world, "128M"), ...fields });
  await act(world, { what: "fill" });
}

export function updateScripted(world: LargeWorld, options: { readonly rolling?: true } = {}): Promise<void> {
  return act(world, {
    what: "update",
    changes: { profile: newProfile(world, "129M") },
    profileOnly: false,
    ...options,
  });
}

import { instanceNamed } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { PlacementConstraints } from "./host-selection.ts";
import type { ClusterView } from "./cluster-view.ts";
import {
  isHostResponsive,
  commands,
  failedPlan,
  refusedPlan,
  noHostFailure,
  hostOf,
  markCreatedStep,
  DISK_TASK_TIMEOUT_MS,
  noCapacityFailure,
  hostTaskStep,
  settleStep,
  START_MS_MAX,
  unreachableFailure,
  instancePlan,
  type InstancePlan,
} from "./job-steps.ts";
import { placeNewInstances, deleteInstance, type NewInstance } from "./operation-plans.ts";
import { hasVolumes } from "#shared/registry/queries/instance-volumes.ts";

// Moves an instance between clusters, as driven by Ganeti's `move-instance`: the source prepares, the target listens,
// the source sends. The clusters authenticate with a shared secret that only their hosts read. Data in jobs is signed
// with it and grants nothing without it.

export const PREPARE_TRANSFER_TASK = "instances.prepare";
export const SEND_INSTANCE_TASK = "instances.send";
export const RECEIVE_INSTANCE_TASK = "instances.receive";

/** Prefix of the job log line that gives the endpoint of a cross-cluster instance import as JSON. */
export const REMOTE_IMPORT_LOG_PREFIX = "remote-import ";

const PREPARE_TIMEOUT_MS = 60_000;

/** Unverified details of the cluster that receives an instance. The sending host verifies them. */
export interface Recipient {
  /** The receiving cluster's signed endpoint for each disk of the instance. */
  readonly disks: readonly unknown[];
  /** The sending cluster's signed key name, from the job that prepared the instance's move. */
  readonly key: unknown;
  /** The receiving cluster's signed certificate. */
  readonly certificate: string;
}

export interface Origin {
  readonly handshake: unknown;
  readonly certificate: string;
}

/** Plans the task that prepares an instance's move. Its result is the handshake for the receiving cluster. */
export function prepareInstance(view: ClusterView, instance: Instance): InstancePlan {
  const { uuid, name, disks } = instance;
  const host = hostOf(view, instance);
  if (host === null) return noHostFailure(instance);
  if (!isHostResponsive(view, host)) return unreachableFailure(host);
  if (hasVolumes(instance))
    return refusedPlan(`prepare ${name} for another cluster`, "it has volumes; export and import it instead");
  if (disks.length > 0)
    return instancePlan(uuid, host, [hostTaskStep(PREPARE_TRANSFER_TASK, host, {}, PREPARE_TIMEOUT_MS)]);
  const reason = "the instance has no disks to send; create a new instance in the other cluster instead";
  return refusedPlan(`prepare ${name} for another cluster`, reason);
}

/** Plans copying an instance to another cluster. With `leaves` it is deleted here and never runs in both. */
export function sendInstance(
  view: ClusterView,
  instance: Instance,
  to: Recipient,
  { leaves }: { readonly leaves: boolean },
): InstancePlan {
  const { uuid } = instance;
  const host = hostOf(view, instance);
  if (host === null) return noHostFailure(instance);
  if (!isHostResponsive(view, host)) return unreachableFailure(host);
  const send = hostTaskStep(SEND_INSTANCE_TASK, host, { uuid, ...to, leaves }, DISK_TASK_TIMEOUT_MS);
  const deletion = leaves ? deleteInstance(view, instance) : null;
  // A refused deletion must not leave the instance in both clusters.
  return deletion?.host === null ? deletion : instancePlan(uuid, host, [send, ...(deletion?.steps ?? [])]);
}

/** Plans receiving an instance from another cluster. It is created only once it has fully arrived. */
export function receiveInstance(
  view: ClusterView,
  spec: NewInstance,
  from: Origin,
  constraints: PlacementConstraints = {},
): InstancePlan {
  const { uuid, name, wanted: desired } = spec;
  const existing = instanceNamed(view.registry, name);
  if (existing !== undefined)
    return failedPlan({ kind: "instance_exists", facts: { instance: existing.name } });
  const isUp = desired === "up";
  const [found] = placeNewInstances(view, [{ ...spec, wanted: isUp ? "down" : desired }], constraints);
  if (found === undefined || found.host === null)
    return noCapacityFailure(name, found ?? { host: null, reasons: [] });
  const { host, create, log } = found;
  const receive = hostTaskStep(RECEIVE_INSTANCE_TASK, host, { create, ...from }, DISK_TASK_TIMEOUT_MS);
  const start = [commands({ type: "instance.start", uuid }), settleStep(uuid, host, START_MS_MAX)];
  return instancePlan(uuid, host, [receive, markCreatedStep(uuid), ...(isUp ? start : [])], log);
}

import { instanceNamed } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Wishes } from "./allocation.ts";
import type { Scene } from "./scene.ts";
import {
  answers,
  commands,
  failing,
  homeless,
  hostOf,
  madeBy,
  MAKE_MS_MAX,
  noRoom,
  onHost,
  settle,
  START_MS_MAX,
  unreachable,
  workOn,
  type InstanceWork,
} from "./steps.ts";
import { creationsOf, deleteInstance, type NewInstance } from "./work.ts";

// Moves an instance between clusters, as driven by Ganeti's `move-instance`: the source prepares, the target listens,
// the source sends. The clusters authenticate with a shared secret that only their hosts read. Data in jobs is signed
// with it and grants nothing without it.

/** Names of the host tasks that produce the handshake, send an instance, and receive one. */
export const PREPARE = "instances.prepare";
export const SEND = "instances.send";
export const RECEIVE = "instances.receive";

/** Prefix of the job log line that gives the import's endpoint as JSON. */
export const AWAITED = "remote-import ";

const ANSWER_MS_MAX = 60_000;

/** The receiving cluster's details, not yet verified. The sending host verifies them. */
export interface Recipient {
  /** The signed endpoint for each disk. */
  readonly disks: readonly unknown[];
  /** This cluster's signed key name, as returned by `prepareInstance`. */
  readonly key: unknown;
  /** The receiving cluster's signed certificate. */
  readonly certificate: string;
}

export interface Origin {
  readonly handshake: unknown;
  readonly certificate: string;
}

/** Plans the task whose result is the handshake to pass to the receiving cluster. */
export function prepareInstance(scene: Scene, instance: Instance): InstanceWork {
  const { uuid, name, disks } = instance;
  const host = hostOf(scene, instance);
  if (host === null) return homeless(instance);
  if (!answers(scene, host)) return unreachable(host);
  if (disks.length > 0) return workOn(uuid, host, [onHost(PREPARE, host, {}, ANSWER_MS_MAX)]);
  const reason = "it has no disks that could be sent; make it anew there";
  return failing({ kind: "change_refused", facts: { what: `prepare ${name} for another cluster`, reason } });
}

/**
 * Plans sending an instance to another cluster. With `leaves` it is then deleted here and never runs in both; otherwise
 * it is copied.
 */
export function sendInstance(
  scene: Scene,
  instance: Instance,
  to: Recipient,
  { leaves }: { readonly leaves: boolean },
): InstanceWork {
  const { uuid } = instance;
  const host = hostOf(scene, instance);
  if (host === null) return homeless(instance);
  if (!answers(scene, host)) return unreachable(host);
  const send = onHost(SEND, host, { uuid, ...to, leaves }, MAKE_MS_MAX);
  return workOn(uuid, host, [send, ...(leaves ? deleteInstance(scene, instance).steps : [])]);
}

/** Plans receiving an instance from another cluster. It is created only once it has fully arrived. */
export function receiveInstance(
  scene: Scene,
  wish: NewInstance,
  from: Origin,
  wishes: Wishes = {},
): InstanceWork {
  const { uuid, name, wanted } = wish;
  const twin = instanceNamed(scene.registry, name);
  if (twin !== undefined) return failing({ kind: "instance_exists", facts: { instance: twin.name } });
  const isUp = wanted === "up";
  const [found] = creationsOf(scene, [{ ...wish, wanted: isUp ? "down" : wanted }], wishes);
  if (found === undefined || found.host === null) return noRoom(name, found ?? { host: null, reasons: [] });
  const { host, create, log } = found;
  const take = onHost(RECEIVE, host, { create, ...from }, MAKE_MS_MAX);
  const start = [commands({ type: "instance.start", uuid }), settle(uuid, host, START_MS_MAX)];
  return workOn(uuid, host, [take, madeBy(uuid), ...(isUp ? start : [])], log);
}

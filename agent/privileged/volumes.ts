import { fileURLToPath } from "node:url";

import type { VolumeOrder } from "#agent/ports/privileged.ts";
import { requireListed, VOLUME_GROUPS } from "./allowed.ts";

const SCRIPT = fileURLToPath(new URL("./volume.sh", import.meta.url));
/** Holds a directory per volume group, with a device node per volume that only its VM can open. */
export const NODES = "/dev/muster-volumes";

/** Volume group names per lvm(8), "Valid names", except those that look like an option or a directory. */
const GROUP = /^[\w+][\w+.-]{0,63}$/;
const UUID = /^[\w-]{1,64}$/;
const FILE = /^\/\P{Cc}*$/u;

/** Throws unless the volume group is on root's allowlist. */
export function demandAllowedGroup(group: string, list = VOLUME_GROUPS): void {
  requireListed("volume group", group, list);
}

/** Returns whether `path` is a volume device of the instance that runs as `unit`. */
export function isVolumeOf(unit: string, path: string): boolean {
  const [group = "", name = "", ...more] = path.slice(NODES.length + 1).split("/");
  const [instance, disk = "", ...rest] = name.split(".");
  const isPlain = GROUP.test(group) && UUID.test(disk) && more.length + rest.length === 0;
  return path.startsWith(`${NODES}/`) && isPlain && unit === `instance-${instance}`;
}

/** The users involved in a host's volume operations. */
export interface VolumeUsers {
  /** The agent's user, which owns the files copied to and from volumes. */
  readonly agent: { readonly uid: number; readonly gid: number };
  /** Returns a unit's UID and service name. Omitted if VMs do not run as systemd units. */
  readonly unitOf?: (unit: string) => readonly [user: number, service: string];
}

/** Validates an untrusted volume request and returns the command that root runs for it. */
export function volumeCommand(
  order: VolumeOrder,
  { agent, unitOf }: VolumeUsers,
  nodes = NODES,
): readonly [string, ...string[]] {
  const group = fitting(order.group, GROUP);
  const script = ["/bin/bash", SCRIPT, `${nodes}/${group}`, group, order.to] as const;
  if (order.to === "room") return script;
  const instance = fitting(order.instance, UUID);
  if (order.to === "list") return [...script, `${instance}.`];
  const name = `${instance}.${fitting(order.disk, UUID)}`;
  switch (order.to) {
    case "remove":
      return [...script, name];
    case "make": {
      const [user, service] = unitOf?.(`instance-${instance}`) ?? [0, "-"];
      return [...script, name, fitting(String(order.size), /^[1-9]\d{0,9}$/), String(user), service];
    }
    case "fill":
    case "dump": {
      const from = fitting(String(order.from), /^(?:0|[1-9]\d{0,9})$/);
      return [...script, name, from, fitting(order.file, FILE), String(agent.uid), String(agent.gid)];
    }
    default:
      throw new Error("not understood: that is not done with volumes");
  }
}

function fitting(text: unknown, form: RegExp): string {
  if (typeof text === "string" && form.test(text)) return text;
  throw new Error(`not understood: no volume has to do with ${JSON.stringify(text)}`);
}

import { fileURLToPath } from "node:url";

import type { VolumeOrder } from "#agent/ports/privileged.ts";
import { requireListed, VOLUME_GROUPS } from "./allowed.ts";

const SCRIPT = fileURLToPath(new URL("./volume.sh", import.meta.url));
/** Has a folder for each group, with a device for each volume that only its machine can open. */
export const NODES = "/dev/muster-volumes";

/** lvm(8), "Valid names"; but for those that look like an option or a folder. */
const GROUP = /^[\w+][\w+.-]{0,63}$/;
const UUID = /^[\w-]{1,64}$/;
const FILE = /^\/\P{Cc}*$/u;

/** Throws unless root has named that group. */
export function demandAllowedGroup(group: string, list = VOLUME_GROUPS): void {
  requireListed("volume group", group, list);
}

/** Whether that is the device of one of the volumes of the instance that runs as this unit. */
export function isVolumeOf(unit: string, path: string): boolean {
  const [group = "", name = "", ...more] = path.slice(NODES.length + 1).split("/");
  const [instance, disk = "", ...rest] = name.split(".");
  const isPlain = GROUP.test(group) && UUID.test(disk) && more.length + rest.length === 0;
  return path.startsWith(`${NODES}/`) && isPlain && unit === `instance-${instance}`;
}

/** Who has to do with volumes on a host. */
export interface VolumeUsers {
  /** Owns the files that are copied. */
  readonly agent: { readonly uid: number; readonly gid: number };
  /** The user and the service of a unit; left out: machines are no units here. */
  readonly unitOf?: (unit: string) => readonly [user: number, service: string];
}

/** What root runs for an order, of which it believes nothing. Throws with what is wrong. */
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

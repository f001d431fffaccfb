import { fileURLToPath } from "node:url";

import type { VolumeRequest } from "#agent/ports/privileged.ts";
import { requireListed, VOLUME_GROUP_ALLOWLIST } from "./allowlists.ts";

const SCRIPT = fileURLToPath(new URL("./volume.sh", import.meta.url));
const COPIER = [process.execPath, fileURLToPath(new URL("./copy-volume.ts", import.meta.url))];
/** Holds a directory per volume group, with a device node per volume that only its VM can open. */
export const VOLUME_DEVICE_ROOT = "/dev/muster-volumes";

/** Volume group names per lvm(8), "Valid names", except those that look like an option or a directory. */
const GROUP = /^[\w+][\w+.-]{0,63}$/;
const UUID = /^[\w-]{1,64}$/;
const FILE = /^\/\P{Cc}*$/u;

export function requireAllowedGroup(group: string, list = VOLUME_GROUP_ALLOWLIST): void {
  requireListed("volume group", group, list);
}

/** Returns whether `path` is a volume device of the instance that runs as `unit`. */
export function isVolumeOf(unit: string, path: string): boolean {
  const [group = "", name = "", ...more] = path.slice(VOLUME_DEVICE_ROOT.length + 1).split("/");
  const [instance, disk = "", ...rest] = name.split(".");
  const isPlain = GROUP.test(group) && UUID.test(disk) && more.length + rest.length === 0;
  return path.startsWith(`${VOLUME_DEVICE_ROOT}/`) && isPlain && unit === `instance-${instance}`;
}

export interface VolumeUsers {
  /** The agent's user, which owns the files copied to and from volumes. */
  readonly agent: { readonly uid: number; readonly gid: number };
  /** Returns a unit's UID and service name. Omitted if VMs do not run as systemd units. */
  readonly unitOf?: (unit: string) => readonly [user: number, service: string];
}

/** Validates an untrusted volume request and returns the command that root runs for it. */
export function volumeCommand(
  request: VolumeRequest,
  { agent, unitOf }: VolumeUsers,
  nodes = VOLUME_DEVICE_ROOT,
): readonly [string, ...string[]] {
  const group = requireMatch(request.group, GROUP);
  const script = ["/bin/bash", SCRIPT, `${nodes}/${group}`, group, request.to] as const;
  if (request.to === "room") return script;
  const instance = requireMatch(request.instance, UUID);
  if (request.to === "list") return [...script, `${instance}.`];
  const name = `${instance}.${requireMatch(request.disk, UUID)}`;
  switch (request.to) {
    case "remove":
      return [...script, name];
    case "make": {
      const [user, service] = unitOf?.(`instance-${instance}`) ?? [0, "-"];
      return [...script, name, requireMatch(String(request.size), /^[1-9]\d{0,9}$/), String(user), service];
    }
    case "fill":
    case "dump": {
      const from = requireMatch(String(request.from), /^(?:0|[1-9]\d{0,9})$/);
      const file = requireMatch(request.file, FILE);
      return [...script, name, from, file, String(agent.uid), String(agent.gid), ...COPIER];
    }
    default:
      throw new Error("invalid root helper request: unknown volume operation");
  }
}

function requireMatch(text: unknown, pattern: RegExp): string {
  if (typeof text === "string" && pattern.test(text)) return text;
  throw new Error(`invalid root helper request: bad volume argument ${JSON.stringify(text)}`);
}

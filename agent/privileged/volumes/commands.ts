import { isIP } from "node:net";
import { fileURLToPath } from "node:url";

import { COPY_ROLES, type ContainerVolumeRequest, type StartCopy } from "#agent/ports/privileged.ts";
import { userOf } from "#agent/privileged/unit-users.ts";

// The commands with which root serves containers' volumes. The root helper runs them as units, and an agent that is
// root itself runs them directly.

export const COPY_SCRIPT = fileURLToPath(new URL("./volume-copy.sh", import.meta.url));
const FILE_SYSTEM_SCRIPT = fileURLToPath(new URL("./volume-file-system.sh", import.meta.url));

export const VOLUME_NAME = /^[\w-]{1,128}$/;
/** The user of all volumes' daemons. They have the agent's group, and each sees only its own files and processes. */
export const VOLUME_USER = userOf("volumes");

interface Agent {
  /** Null if the agent is root. */
  readonly uid: number | null;
  readonly gid: number;
}

export function copyCommand(
  { role, name, control, file, listen }: StartCopy,
  { uid, gid }: Agent,
): readonly [string, ...string[]] {
  const address = listen === undefined ? [] : [listen.host, String(listen.port)];
  return [
    "/bin/bash",
    COPY_SCRIPT,
    role,
    name,
    String(uid ?? "-"),
    `${VOLUME_USER}:${gid}`,
    control,
    file,
    ...address,
  ];
}

export function fileSystemCommand(
  request: Extract<ContainerVolumeRequest, { to: "measure" | "grow" }>,
): readonly [string, ...string[]] {
  const size = request.to === "grow" ? [String(request.size)] : [];
  return [
    "unshare",
    "--mount",
    "/bin/bash",
    FILE_SYSTEM_SCRIPT,
    request.name,
    `${VOLUME_USER}:${VOLUME_USER}`,
    request.to,
    ...size,
  ];
}

/** Returns the field that makes a request invalid, or null. `isPath` decides about its paths. */
export function invalidFieldOf(
  request: Readonly<Record<string, unknown>>,
  isPath: (path: unknown) => boolean,
): string | null {
  const { to, name, size, role, control, file, listen } = request;
  if (typeof name !== "string" || !VOLUME_NAME.test(name)) return "volume name";
  if (to === "stop" || to === "measure") return null;
  if (to === "grow") return Number.isSafeInteger(size) && Number(size) > 0 ? null : "size";
  if (to !== "start" || !COPY_ROLES.some((one) => one === role)) return "volume operation";
  if (!isPath(control) || !isPath(file)) return "volume path";
  if (role !== "replica") return listen === undefined ? null : "address";
  const { host, port } = (listen ?? {}) as Readonly<Record<string, unknown>>;
  const isPort = Number.isInteger(port) && Number(port) >= 1024 && Number(port) <= 0xff_ff;
  return typeof host === "string" && isIP(host) !== 0 && isPort ? null : "address";
}

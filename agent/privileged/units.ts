import { createHash } from "node:crypto";
import { isIP } from "node:net";
import { basename, dirname } from "node:path";
import { fileURLToPath } from "node:url";

import type { StartOrder, UnitLimits } from "#agent/ports/privileged.ts";
import { launcherOf } from "./containers.ts";
import type { Installation } from "./definitions.ts";

// The transient units that the helper starts, as arguments of systemd-run(1).

/** A throwaway unit for a program that reads untrusted files: see agent/supervision/sandbox.ts. */
export const isSandbox = (unit: string): boolean => unit.startsWith("sandbox-");

export const serviceOf = (unit: string): string => `muster-${unit}.service`;

/** The user of a unit, and his group: a number between 0x70000000 and 0x7fffffff, which nobody else gives to anyone (systemd: docs/UIDS-GIDS). */
export function userOf(unit: string): number {
  const hash = createHash("sha256").update(unit).digest().readUInt32BE();
  return 0x70_00_00_00 + (hash & 0x0f_ff_ff_ff);
}

/** What everything that runs apart has to do without: systemd.exec(5). */
const PROPERTIES = [
  "NoNewPrivileges=yes",
  "ProtectSystem=strict",
  "ProtectHome=tmpfs",
  "TemporaryFileSystem=/var/lib/muster:ro /run:ro",
  "InaccessiblePaths=-/etc/muster",
  "BindReadOnlyPaths=-/run/systemd/resolve -/run/resolvconf -/run/NetworkManager", // /etc/resolv.conf may be a link to there.
  "PrivateTmp=yes",
  "ProtectControlGroups=yes",
  "ProtectKernelModules=yes",
  "RestrictRealtime=yes",
  "LockPersonality=yes",
  "SystemCallArchitectures=native",
  "LimitNOFILE=65536",
  // When the host goes down the agent stops first, and hands over what takes writes.
  "Before=muster.service",
];

/** Beside that a program. */
const OF_PROGRAMS = [
  "ProtectClock=yes",
  "ProtectKernelLogs=yes",
  "ProtectKernelTunables=yes",
  "ProtectProc=invisible",
  "RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK",
  "RestrictNamespaces=yes",
  "RestrictSUIDSGID=yes",
  // The agent reads what is in its folders, which are closed to everybody else.
  "UMask=0000",
];

/** And what makes a container, which stays root. */
const OF_CONTAINERS = [
  "KillMode=mixed", // It passes on that it is asked to end.
  "DevicePolicy=closed",
  "DeviceAllow=/dev/loop-control rw",
  "DeviceAllow=block-loop rw",
  "RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK AF_PACKET",
];

const OF_SANDBOXES = [
  "PrivateNetwork=yes",
  "RuntimeMaxSec=2h",
  "TimeoutStopSec=1",
  "CollectMode=inactive-or-failed",
];

/** Beside those that do no harm, such as /dev/null. */
const MACHINE_DEVICES = ["DevicePolicy=closed", "DeviceAllow=/dev/kvm rw", "DeviceAllow=/dev/net/tun rw"];

/** What a machine has to know of its host. */
export interface MachineHost {
  /** Who may open /dev/kvm. */
  readonly kvmGroup: number | null;
  /** The text of /etc/resolv.conf. */
  readonly resolver: string;
}

/** QEMU connects for a guest on a network of its own: not to what only its host is meant to reach, but for name servers. */
function guestReach({ resolver }: MachineHost): readonly string[] {
  const servers = [...resolver.matchAll(/^nameserver\s+([^\s%]+)/gm)].map(([, address = ""]) => address);
  return [
    "IPAddressDeny=localhost",
    "IPAddressDeny=link-local",
    ...servers.filter((one) => isIP(one) !== 0).map((one) => `IPAddressAllow=${one}`),
  ];
}

export function limitsOf({ memory, vcpus }: UnitLimits): readonly string[] {
  return [`MemoryMax=${Math.round(memory)}M`, `CPUQuota=${Math.round(vcpus * 100)}%`];
}

export const variablesFile = (stage: string): string => `${stage}/variables`;

/** As systemd.exec(5) reads an EnvironmentFile. */
export function variablesText(variables: StartOrder["variables"]): string {
  const lines = Object.entries(variables).map(
    ([name, value]) => `${name}="${value.replaceAll(/["\\$`]/g, String.raw`\$&`)}"\n`,
  );
  return lines.join("");
}

/** systemd expands `$NAME`, `${NAME}` and `$$` in a command's arguments, so each `$` is escaped: systemd.service(5), "Command lines". */
function runArguments(
  options: readonly string[],
  properties: readonly string[],
  command: readonly string[],
): readonly string[] {
  return [
    "--quiet",
    ...options,
    ...properties.map((property) => `--property=${property}`),
    "--",
    ...command.map((word) => word.replaceAll("$", () => "$$")),
  ];
}

/** A mount point in the unit's own tmpfs, which the agent cannot redirect. */
const fixedPath = (index: number): string => `/var/lib/muster/${index}`;

/** The command and variables of the unit. */
export function runOf(order: StartOrder): Pick<StartOrder, "command" | "variables"> {
  const { container, unit, folders, command, variables } = order;
  // setpriv looks the program up inside the unit; systemd-run would do that as root, in the helper's directory and PATH.
  if (container === undefined) return { command: ["setpriv", "--no-new-privs", "--", ...command], variables };
  const disks = container.disks.map(
    (disk) => `${fixedPath(folders.findIndex(({ path }) => path === dirname(disk)))}/${basename(disk)}`,
  );
  return launcherOf({ ...container, disks }, order, userOf(unit));
}

interface StartContext {
  /** See stage.ts. */
  readonly stage: string;
  /** Directories above the unit's own that its user cannot enter. */
  readonly closed?: readonly string[];
  readonly host?: MachineHost;
}

/** The arguments of systemd-run(1) for a workload. No shell reads them. */
export function startArguments(order: StartOrder, context: StartContext): readonly string[] {
  const { unit, command, limits, container } = order;
  const { stage, host = { kvmGroup: null, resolver: "" } } = context;
  const [program = ""] = command;
  const properties = [
    ...PROPERTIES,
    ...(container === undefined ? asItsUser(order, host) : OF_CONTAINERS),
    ...(isSandbox(unit) ? OF_SANDBOXES : []),
    ...mountsOf(order, context),
    `SyslogIdentifier=${basename(program).replaceAll(/[^\w.+-]/g, "_")}`,
    // Not as an argument: others see those, and variables may be secret.
    `EnvironmentFile=${variablesFile(stage)}`,
    ...(limits === undefined ? [] : [...limitsOf(limits), "IOAccounting=yes", "IPAccounting=yes"]),
  ];
  const description = `--description=${unit.replace("-", " ")}, run by muster`;
  return runArguments(
    ["--service-type=exec", `--unit=${serviceOf(unit)}`, description],
    properties,
    runOf(order).command,
  );
}

/** A container's launcher is root, so no path of the agent's may decide what is mounted where in its unit. */
function mountsOf(
  { unit, workDir, folders, container }: StartOrder,
  { stage, closed = [] }: StartContext,
): readonly string[] {
  if (container !== undefined || isSandbox(unit))
    return [
      ...folders.map((_, index) => `BindPaths=${stage}/${index}:${fixedPath(index)}`),
      `WorkingDirectory=${container === undefined ? fixedPath(0) : "/"}`,
    ];
  return [
    ...closed.map((path) => `TemporaryFileSystem="${path}:ro"`),
    ...folders.map(({ path }, index) => `BindPaths=${stage}/${index}:"${path}"`),
    `WorkingDirectory=${workDir}`,
  ];
}

function asItsUser(
  { unit, lowPorts = false, isMachine = false, volumes = [] }: StartOrder,
  host: MachineHost,
): readonly string[] {
  const devices = [...MACHINE_DEVICES, ...volumes.map((path) => `DeviceAllow=${path} rw`)];
  const capabilities = lowPorts ? "CAP_NET_BIND_SERVICE" : "";
  return [
    ...OF_PROGRAMS,
    ...(isMachine ? [...devices, ...guestReach(host)] : ["PrivateDevices=yes"]),
    // Without DynamicUser=, systemd refuses an id that is not in the user database.
    "DynamicUser=yes",
    `User=${userOf(unit)}`,
    ...(isMachine && host.kvmGroup !== null ? [`SupplementaryGroups=${host.kvmGroup}`] : []),
    `CapabilityBoundingSet=${capabilities}`,
    `AmbientCapabilities=${capabilities}`,
  ];
}

const PIN = fileURLToPath(new URL("./pin.sh", import.meta.url));

/** The same for pin.sh. No setting may give it a mount namespace of its own. */
export function pinArguments(args: readonly string[]): readonly string[] {
  return runArguments(
    ["--collect", "--pipe", "--description=prepares the start of a unit for muster"],
    ["NoNewPrivileges=yes", "RuntimeMaxSec=90"],
    ["/bin/bash", PIN, ...args],
  );
}

/** The same for a program of the system, which needs devices or sees all files, and is waited for. */
export function toolArguments(
  command: readonly string[],
  needs: "disks" | "network" = "disks",
): readonly string[] {
  const properties = [
    "NoNewPrivileges=yes",
    "ProtectHome=yes",
    needs === "disks" ? "PrivateNetwork=yes" : "CapabilityBoundingSet=CAP_NET_ADMIN",
    "RuntimeMaxSec=50",
    "Environment=LC_ALL=C LVM_SUPPRESS_FD_WARNINGS=1",
  ];
  return runArguments(
    ["--collect", "--wait", "--pipe", `--description=looks after ${needs} for muster`],
    properties,
    command,
  );
}

/** What an installation is given beyond its own time, to tidy up. Seconds. */
const TIDY_S = 60;

/** The same for the scripts of an OS definition, which have all the rights of root. */
export function installArguments(
  { name, command, tidy }: Installation,
  seconds: number,
  stage: string,
): readonly string[] {
  const properties = [
    "PrivateTmp=yes",
    // It is gone once the unit has started, and has to be no obstacle to tidying up.
    `EnvironmentFile=-${variablesFile(stage)}`,
    `RuntimeMaxSec=${seconds + TIDY_S}`,
    `ExecStopPost=${tidy.join(" ")}`,
  ];
  return runArguments(
    ["--collect", "--pipe", `--unit=${serviceOf(name)}`, "--description=runs an OS definition for muster"],
    properties,
    command,
  );
}

/** The arguments of find(1) that list the blocks of all files that a user has there, a line for each. */
export function weighArguments(user: number, folders: readonly string[]): readonly string[] {
  const asked = ["-xdev", "-ignore_readdir_race", "-user", String(user), "-printf", String.raw`%b\n`];
  return ["find", "/tmp", "/var/tmp", ...folders, ...asked];
}

/** The arguments of setquota(8) that hold a user to so much of a file system, whatever he writes there; 0: to nothing. */
export function quotaArguments(user: number, room: number, disk: string): readonly string[] {
  return ["setquota", "-u", String(user), "0", String(room * 1024), "0", "0", disk];
}

const FENCE = fileURLToPath(new URL("./fence-units.sh", import.meta.url));

/** The same for what ends instances with their leases. */
export function fenceArguments(folder: string): readonly string[] {
  const properties = [
    "NoNewPrivileges=yes",
    "CapabilityBoundingSet=CAP_KILL CAP_DAC_READ_SEARCH",
    "ProtectSystem=strict",
    "PrivateNetwork=yes",
    "PrivateDevices=yes",
  ];
  return runArguments(
    [
      "--collect",
      `--unit=${serviceOf("fence-instances")}`,
      "--description=ends instances of muster with their leases",
    ],
    properties,
    ["bash", FENCE, folder],
  );
}

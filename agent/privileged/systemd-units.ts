import { isIP } from "node:net";
import { basename, dirname } from "node:path";
import { fileURLToPath } from "node:url";

import {
  IMAGE_MOUNT_POINT,
  SECRETS_MOUNT_POINT,
  signalPipesOf,
  type OwnService,
  type OwnServiceRequest,
  type StartUnitRequest,
  type UnitLimits,
} from "#agent/ports/privileged.ts";
import { containerLaunchCommand } from "./container-config.ts";
import type { Installation } from "./os-definitions.ts";
import { SIGNAL_PIPES_LAUNCHER, SIGNAL_PIPES_MOUNT_POINT } from "./signal-pipes.ts";
import { userOf } from "./unit-users.ts";

// The transient units that the helper starts, as arguments of systemd-run(1).

/** A throwaway unit for a program that reads untrusted files: see agent/host/supervision/sandbox.ts. */
export const isSandbox = (unit: string): boolean => unit.startsWith("sandbox-");

export const serviceOf = (unit: string): string => `muster-${unit}.service`;

/**
 * The order in which the kernel kills processes when memory runs out, highest first. A score counts as that many
 * thousandths of the host's memory, so even a small application goes before a large database. The agent's is in
 * systemd/muster.service.
 */
const OOM_SCORES = { application: 500, dataPath: -500, proxy: -900, watchdog: -999 };

function oomProperties(unit: string): readonly string[] {
  if (!/^(?:database|balancer)-/.test(unit)) return [`OOMScoreAdjust=${OOM_SCORES.application}`];
  // A database survives the loss of the child that writes its snapshot, and HAProxy replaces a worker.
  return [`OOMScoreAdjust=${OOM_SCORES.dataPath}`, "OOMPolicy=continue"];
}

/** Sandboxing applied to every unit of a workload or of the agent's own processes; see systemd.exec(5). */
const BASE_PROPERTIES = [
  "PrivateTmp=yes",
  // PrivateIPC= covers neither /dev/shm nor the host's mount of its message queues. mq_open(3) needs no mount.
  "PrivateIPC=yes",
  "TemporaryFileSystem=/dev/shm:mode=1777,nosuid,nodev",
  "InaccessiblePaths=-/dev/mqueue",
  "ProtectControlGroups=yes",
  "ProtectKernelModules=yes",
  "RestrictRealtime=yes",
  "LockPersonality=yes",
  "SystemCallArchitectures=native",
  // At host shutdown the agent stops before its workloads, so that it can hand over its database primaries.
  "Before=muster.service",
];

/** Sandboxing applied to every isolated workload. */
const COMMON_PROPERTIES = [
  ...BASE_PROPERTIES,
  "ProtectSystem=strict",
  "ProtectHome=tmpfs",
  "TemporaryFileSystem=/var/lib/muster:ro /run:ro",
  "InaccessiblePaths=-/etc/muster",
  "BindReadOnlyPaths=-/run/systemd/resolve -/run/resolvconf -/run/NetworkManager", // /etc/resolv.conf may be a symlink into these directories.
  "LimitNOFILE=65536",
];

/** Additional restrictions for every unit that does not run as root. */
const UNPRIVILEGED_PROPERTIES = [
  "NoNewPrivileges=yes",
  "ProtectClock=yes",
  "ProtectKernelLogs=yes",
  "ProtectKernelTunables=yes",
  "RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK",
  "RestrictNamespaces=yes",
  "RestrictSUIDSGID=yes",
];

/** Additional systemd restrictions for workloads other than containers. */
const PROGRAM_PROPERTIES = [
  ...UNPRIVILEGED_PROPERTIES,
  "ProtectProc=invisible",
  // Umask 0 lets the agent read the program's files. This is safe: no other user can enter their directories.
  "UMask=0000",
];

/** systemd looks `block-loop` up when a unit starts, and Debian 13 does not load that driver at boot. */
const LOOP_DEVICES = [
  "Wants=modprobe@loop.service",
  "After=modprobe@loop.service",
  "DevicePolicy=closed",
  "DeviceAllow=/dev/loop-control rw",
];

/** Additional settings for a container's launcher, which keeps running as root. */
const CONTAINER_PROPERTIES = [
  "KillMode=mixed", // The launcher forwards SIGTERM to the container.
  ...LOOP_DEVICES,
  "DeviceAllow=block-loop rw",
  "RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK AF_PACKET",
];

const SANDBOX_PROPERTIES = ["RuntimeMaxSec=2h", "TimeoutStopSec=1", "CollectMode=inactive-or-failed"];

/** Devices that a VM may open, besides harmless ones such as /dev/null. */
const MACHINE_DEVICES = ["DevicePolicy=closed", "DeviceAllow=/dev/kvm rw", "DeviceAllow=/dev/net/tun rw"];

export interface MachineHost {
  /** ID of the group that may open /dev/kvm. */
  readonly kvmGroup: number | null;
  /** The text of /etc/resolv.conf. */
  readonly resolver: string;
}

/**
 * With user-mode networking QEMU connects on the guest's behalf, so block loopback and link-local addresses, except
 * name servers.
 */
function guestIpFilter({ resolver }: MachineHost): readonly string[] {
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
export const passwdFile = (stage: string): string => `${stage}/passwd`;
export const secretFile = (stage: string, name: string): string => `${stage}/secret-${name}`;

/** Formats variables as an `EnvironmentFile`; see systemd.exec(5). */
export function variablesText(variables: StartUnitRequest["variables"]): string {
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
export const fixedPath = (index: number): string => `/var/lib/muster/${index}`;

export function unitCommandOf(request: StartUnitRequest): Pick<StartUnitRequest, "command" | "variables"> {
  const { container, unit, folders: directories, command, variables, environment } = request;
  // setpriv looks the program up inside the unit; systemd-run would do that as root, in the helper's directory and PATH.
  if (container === undefined)
    return {
      command: ["setpriv", "--no-new-privs", "--", ...command],
      variables: { ...variables, ...environment },
    };
  const disks = container.disks.map(
    (disk) => `${fixedPath(directories.findIndex(({ path }) => path === dirname(disk)))}/${basename(disk)}`,
  );
  const image = request.imageDirectory !== undefined && { imageDirectory: fixedPath(directories.length) };
  return containerLaunchCommand({ ...container, disks }, { ...request, ...image }, userOf(unit));
}

interface StartContext {
  /** The root-owned staging directory; see unit-bind-mount-staging.ts. */
  readonly stage: string;
  /** Ancestors of the unit's directories that its user cannot enter. */
  readonly closed?: readonly string[];
  readonly host?: MachineHost;
  /** Whether the unit's signal pipes exist. */
  readonly hasSignalPipes?: boolean;
}

/** The arguments of systemd-run(1) for a workload. No shell reads them. */
export function startArguments(request: StartUnitRequest, context: StartContext): readonly string[] {
  const { unit, command, limits, container } = request;
  const { stage, host = { kvmGroup: null, resolver: "" }, hasSignalPipes = false } = context;
  const [program = ""] = command;
  const properties = [
    ...COMMON_PROPERTIES,
    ...(container === undefined ? unprivilegedProperties(request, host) : CONTAINER_PROPERTIES),
    ...(isSandbox(unit) && !unit.startsWith("sandbox-online-") ? ["PrivateNetwork=yes"] : []),
    ...(isSandbox(unit) ? SANDBOX_PROPERTIES : []),
    ...oomProperties(unit),
    ...mountsOf(request, context),
    ...(hasSignalPipes ? [`BindReadOnlyPaths=${signalPipesOf(unit)}:${SIGNAL_PIPES_MOUNT_POINT}`] : []),
    `SyslogIdentifier=${basename(program).replaceAll(/[^\w.+-]/g, "_")}`,
    // Pass variables in a file: they may be secret, and arguments are visible to other users.
    `EnvironmentFile=${variablesFile(stage)}`,
    ...(limits === undefined ? [] : [...limitsOf(limits), "IOAccounting=yes", "IPAccounting=yes"]),
  ];
  const description = `--description=${unit.replace("-", " ")}, run by muster`;
  return runArguments(["--service-type=exec", `--unit=${serviceOf(unit)}`, description], properties, [
    ...(hasSignalPipes ? SIGNAL_PIPES_LAUNCHER : []),
    ...unitCommandOf(request).command,
  ]);
}

/** A container's launcher runs as root, so paths from the agent must not determine its unit's mount points. */
function mountsOf(
  {
    unit,
    workDir,
    folders: directories,
    container,
    imageDirectory,
    secretFiles = {},
    hasUserEntry,
  }: StartUnitRequest,
  { stage, closed = [] }: StartContext,
): readonly string[] {
  // The image directory is staged after the writable ones.
  const imageAt = (path: string): readonly string[] =>
    imageDirectory === undefined ? [] : [`BindReadOnlyPaths=${stage}/${directories.length}:${path}`];
  if (container !== undefined || isSandbox(unit))
    return [
      ...directories.map((_, index) => `BindPaths=${stage}/${index}:${fixedPath(index)}`),
      ...imageAt(fixedPath(directories.length)),
      `WorkingDirectory=${container === undefined ? fixedPath(0) : "/"}`,
    ];
  return [
    ...closed.map((path) => `TemporaryFileSystem="${path}:ro"`),
    ...directories.map(({ path }, index) => `BindPaths=${stage}/${index}:"${path}"`),
    ...imageAt(IMAGE_MOUNT_POINT),
    ...Object.keys(secretFiles).map(
      (name) => `BindReadOnlyPaths=${secretFile(stage, name)}:${SECRETS_MOUNT_POINT}/${name}`,
    ),
    ...(hasUserEntry === true ? [`BindReadOnlyPaths=${passwdFile(stage)}:/etc/passwd`] : []),
    `WorkingDirectory=${workDir}`,
  ];
}

function unprivilegedProperties(
  { unit, lowPorts = false, isMachine = false, volumes = [] }: StartUnitRequest,
  host: MachineHost,
): readonly string[] {
  const devices = [...MACHINE_DEVICES, ...volumes.map((path) => `DeviceAllow=${path} rw`)];
  const capabilities = lowPorts ? "CAP_NET_BIND_SERVICE" : "";
  return [
    ...PROGRAM_PROPERTIES,
    ...(isMachine ? [...devices, ...guestIpFilter(host)] : ["PrivateDevices=yes"]),
    // Without DynamicUser=, systemd refuses an id that is not in the user database.
    "DynamicUser=yes",
    `User=${userOf(unit)}`,
    ...(isMachine && host.kvmGroup !== null ? [`SupplementaryGroups=${host.kvmGroup}`] : []),
    `CapabilityBoundingSet=${capabilities}`,
    `AmbientCapabilities=${capabilities}`,
  ];
}

/** What the agent's own services take from muster.service, where an operator's drop-ins may have changed it. */
export const INHERITED_PROPERTIES = [
  "User",
  "Group",
  "SupplementaryGroups",
  "CapabilityBoundingSet",
  "AmbientCapabilities",
  "ProtectSystem",
  "ProtectHome",
  "StateDirectory",
  "StateDirectoryMode",
  "ReadWritePaths",
  "ReadOnlyPaths",
  "InaccessiblePaths",
  "BindPaths",
  "BindReadOnlyPaths",
  "NetworkNamespacePath",
  "IPAddressAllow",
  "IPAddressDeny",
  "Slice",
  "LimitNOFILE",
  "LimitNICE",
  "UMask",
];

const OWN_SERVICE_PROPERTIES = [
  ...BASE_PROPERTIES,
  ...UNPRIVILEGED_PROPERTIES,
  "PrivateDevices=yes",
  "SystemCallFilter=@system-service",
  "SystemCallErrorNumber=EPERM",
  "Restart=always",
  "RestartSec=100ms",
  "StartLimitIntervalSec=0",
  // systemd's exit code for a missing working directory: the host's data was deleted.
  "RestartPreventExitStatus=200",
  "TimeoutStopSec=5",
  "OOMPolicy=continue",
  // A proxy names its successor as the unit's main process.
  "NotifyAccess=all",
];

const CPU_WEIGHTS = { watchdog: 10_000, proxy: 1000 };

/** Returns the systemd-run arguments for the lease watchdog or the database proxy. */
export function ownServiceArguments(
  unit: OwnService,
  { command, workDir }: NonNullable<OwnServiceRequest["to"]>,
  agentUnit: Readonly<Record<string, string>>,
): readonly string[] {
  if (!agentUnit["User"] || ["root", "0"].includes(agentUnit["User"]))
    throw new Error("muster.service must have an unprivileged user");
  const inherited = INHERITED_PROPERTIES.filter(
    // An empty bounding set allows nothing, whereas other empty values are the default.
    (name) => agentUnit[name] || name === "CapabilityBoundingSet",
  ).map((name) => `${name}=${agentUnit[name] ?? ""}`);
  const description = unit === "proxy" ? "muster database proxy" : "muster lease watchdog";
  return runArguments(
    ["--collect", "--service-type=exec", `--unit=${serviceOf(unit)}`, `--description=${description}`],
    [
      ...OWN_SERVICE_PROPERTIES,
      ...inherited,
      `WorkingDirectory=${workDir}`,
      `SyslogIdentifier=muster-${unit}`,
      `OOMScoreAdjust=${OOM_SCORES[unit]}`,
      `CPUWeight=${CPU_WEIGHTS[unit]}`,
      // The lease guards must outlive the watchdog. They exit by themselves.
      ...(unit === "watchdog" ? ["KillMode=process"] : []),
    ],
    // setpriv looks the program up inside the unit, as for a workload.
    ["setpriv", "--no-new-privs", "--", ...command],
  );
}

const PIN = fileURLToPath(new URL("./pin.sh", import.meta.url));

/** Returns the systemd-run arguments for pin.sh, which must not get its own mount namespace. */
export function pinArguments(): readonly string[] {
  return runArguments(
    ["--collect", "--pipe", "--description=prepares the start of units for muster"],
    ["NoNewPrivileges=yes", "RuntimeMaxSec=150"],
    ["/bin/bash", PIN],
  );
}

/** Returns the systemd-run arguments to run and await a system tool that needs devices or all files. */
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
    ["--collect", "--wait", "--pipe", `--description=manages ${needs} for muster`],
    properties,
    command,
  );
}

/** Returns the systemd-run arguments for volumes/volume-copy.sh, whose two directories are staged. */
export function volumeCopyArguments(
  service: string,
  command: readonly string[],
  stage: string,
): readonly string[] {
  const properties = [
    ...COMMON_PROPERTIES,
    ...LOOP_DEVICES,
    "DeviceAllow=block-loop rw",
    "DeviceAllow=/dev/fuse rw",
    "RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK",
    ...[0, 1].map((index) => `BindPaths=${stage}/${index}:${fixedPath(index)}`),
    "BindPaths=/run/systemd/notify",
    "NotifyAccess=all",
    "KillMode=mixed",
    "TimeoutStartSec=30",
    "TimeoutStopSec=15",
    "SyslogIdentifier=muster-volume",
    // Every write of the volume's users waits for these processes.
    `OOMScoreAdjust=${OOM_SCORES.proxy}`,
    `CPUWeight=${CPU_WEIGHTS.proxy}`,
  ];
  const options = [
    "--collect",
    "--service-type=notify",
    `--unit=${service}`,
    "--description=a copy of a volume, run by muster",
  ];
  return runArguments(options, properties, command);
}

/** Returns the systemd-run arguments for volumes/volume-file-system.sh. A resize must not be cut short. */
export function volumeToolArguments(command: readonly string[]): readonly string[] {
  const properties = [
    ...LOOP_DEVICES,
    "DeviceAllow=block-loop rwm",
    "ProtectSystem=strict",
    "ProtectHome=yes",
    "PrivateNetwork=yes",
    "RuntimeMaxSec=6h",
  ];
  return runArguments(
    ["--collect", "--wait", "--pipe", "--description=measures or grows a volume for muster"],
    properties,
    command,
  );
}

/** Time for cleanup, added to an OS installation's own time limit. */
const CLEANUP_S = 60;

/** Returns the systemd-run arguments for an OS definition's scripts, which run with full root privileges. */
export function installArguments(
  { name, command, cleanup }: Installation,
  seconds: number,
  stage: string,
): readonly string[] {
  const properties = [
    "PrivateTmp=yes",
    // The variables file is optional because it is gone once the unit has started, and cleanup must still run.
    `EnvironmentFile=-${variablesFile(stage)}`,
    `RuntimeMaxSec=${seconds + CLEANUP_S}`,
    `ExecStopPost=${cleanup.join(" ")}`,
  ];
  return runArguments(
    ["--collect", "--pipe", `--unit=${serviceOf(name)}`, "--description=runs an OS definition for muster"],
    properties,
    command,
  );
}

/** Returns the systemd-run arguments for pause-writes.ts. systemd kills it if it stalls, and runs `resume` after it. */
export function pauseArguments(command: readonly string[], resume: readonly string[]): readonly string[] {
  const capabilities =
    "CAP_SYS_ADMIN CAP_SYS_PTRACE CAP_SYS_CHROOT CAP_KILL CAP_DAC_READ_SEARCH CAP_SETUID CAP_SETGID";
  return runArguments(
    ["--collect", "--pipe", "--description=pauses an instance's writes for a backup by muster"],
    [
      "NoNewPrivileges=yes",
      `CapabilityBoundingSet=${capabilities}`,
      "RestrictAddressFamilies=AF_UNIX",
      "OOMScoreAdjust=-1000",
      "Environment=LC_ALL=C",
      "NotifyAccess=all",
      // The program shortens this once it runs.
      "WatchdogSec=60",
      "WatchdogSignal=SIGKILL",
      `ExecStopPost=${resume.join(" ")}`,
    ],
    command,
  );
}

/** Returns the systemd-run arguments for a command that reads other users' memory maps, and can change nothing. */
export function mapsArguments(command: readonly string[]): readonly string[] {
  return runArguments(
    ["--collect", "--wait", "--pipe", "--description=looks for replaced files for muster"],
    [
      "NoNewPrivileges=yes",
      "CapabilityBoundingSet=CAP_SYS_PTRACE",
      "SystemCallFilter=@system-service",
      "ProtectSystem=strict",
      "PrivateNetwork=yes",
      "RuntimeMaxSec=50",
      // The exit codes of grep(1) if nothing matches, and if a process has exited meanwhile.
      "SuccessExitStatus=1 2",
      "Environment=LC_ALL=C",
    ],
    command,
  );
}

/** Returns a find(1) command that prints the block count of each file a user owns, one per line. */
export function diskUsageArguments(user: number, directories: readonly string[]): readonly string[] {
  const args = ["-xdev", "-ignore_readdir_race", "-user", String(user), "-printf", String.raw`%b\n`];
  return ["find", "/tmp", "/var/tmp", ...directories, ...args];
}

/** Returns a setquota(8) command that limits a user's space on a file system. 0 removes the limit. */
export function quotaArguments(user: number, quotaMib: number, disk: string): readonly string[] {
  return ["setquota", "-u", String(user), "0", String(quotaMib * 1024), "0", "0", disk];
}

const FENCE = fileURLToPath(new URL("./fence-units.sh", import.meta.url));

/** Returns the systemd-run arguments for the fence, which kills instances when their leases expire. */
export function fenceArguments(directory: string): readonly string[] {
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
      "--description=stops muster instances whose leases expire",
    ],
    properties,
    ["bash", FENCE, directory],
  );
}

export const NETWORK_SERVICE = serviceOf("network");

/** Returns the systemd-run arguments for network/reconciler.sh. It stops after the workloads, which use its tunnel. */
export function networkArguments(command: readonly string[]): readonly string[] {
  const properties = [
    "NoNewPrivileges=yes",
    // The legacy iptables needs CAP_NET_RAW.
    "CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW",
    "ProtectSystem=full",
    "ProtectHome=yes",
    "DevicePolicy=closed",
    "DeviceAllow=/dev/net/tun rw",
    `OOMScoreAdjust=${OOM_SCORES.proxy}`,
    "Restart=on-failure",
    "RestartForceExitStatus=SIGTERM",
    "RestartSec=100ms",
    "StartLimitIntervalSec=0",
    "Before=network.target",
  ];
  return runArguments(
    ["--collect", `--unit=${NETWORK_SERVICE}`, "--description=keeps the network of muster's workloads"],
    properties,
    command,
  );
}

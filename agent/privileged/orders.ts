import { createHash } from "node:crypto";
import { isIP } from "node:net";
import { basename, dirname } from "node:path";
import { fileURLToPath } from "node:url";

import type {
  BridgePort,
  InstallOrder,
  LvmOrder,
  PrivilegedOrder,
  StartOrder,
  TapOrder,
  UnitLimits,
  VolumeOrder,
} from "#agent/ports/privileged.ts";
import { launcherOf, RUNTIMES } from "./containers.ts";
import type { Installation } from "./definitions.ts";
import { BRIDGE, TAP } from "./taps.ts";
import { isVolumeOf } from "./volumes.ts";

const KINDS = [
  "start",
  "signal",
  "take",
  "tell",
  "weigh",
  "limit",
  "fence",
  "lvm",
  "volume",
  "tap",
  "install",
];
const SIGNALS = ["SIGTERM", "SIGKILL"];
const UNIT = /^[a-z]+-[A-Za-z0-9][A-Za-z0-9._-]{0,99}$/;
const VARIABLE = /^[A-Za-z_][A-Za-z0-9_]*$/;
/** What starts a program is root for a moment, and would load what these name: ld.so(8), "Secure-execution mode". */
const LOADS = /^(?:LD_|GLIBC_|MALLOC_|GCONV_PATH$|LOCPATH$|NLSPATH$)/;
/** Neither `..` nor what separates paths in a unit's settings. */
const PATH = /^(?:\/(?!\.\.?(?:\/|$))[^/\s:"'\\%\p{Cc}]+)+$/u;

/** What LVM may be asked for, with a blank between arguments, which have none themselves. */
const LVM = [
  /^(?:pvs|vgs) --reportformat json --units b --nosuffix -o [a-z_,]+$/,
  // By its path: a tag would stand for many.
  /^pvchange --allocatable [yn] -- (?:\/(?!\.\.?(?:\/|$))[\w+.:=@-]+)+$/,
  /^vgreduce --removemissing -- [\w+.][\w+.-]*$/,
];

type Said = Readonly<Record<string, unknown>>;

/** What the agent has asked for. Throws with what is wrong with it. */
export function readOrder(text: string): PrivilegedOrder | InstallOrder {
  const order = JSON.parse(text) as Said;
  const { do: kind, unit, folders = [], signal = "SIGTERM", limits = { memory: 1, vcpus: 1 } } = order;
  demand(KINDS.includes(kind as string), "no such order");
  if (kind === "lvm") {
    const { command } = order;
    demand(isTexts(command) && command.every((one) => !/\s/.test(one)), "no command of LVM");
    demand(
      LVM.some((form) => form.test(command.join(" "))),
      "LVM is not asked for that",
    );
    return order as unknown as LvmOrder;
  }
  if (kind === "volume") return order as unknown as VolumeOrder; // See `volumeCommand`.
  if (kind === "tap") return readTap(order);
  if (kind === "install") return readInstall(order);
  demand(typeof unit === "string" && UNIT.test(unit), "no name of a unit");
  demand(SIGNALS.includes(signal as string), "no such signal");
  demand(Array.isArray(folders) && folders.every(isShared), "no list of folders");
  demand(
    Object.values(limits as object).every((one) => typeof one === "number" && one > 0),
    "no limits",
  );
  const { after = "", lines = 1 } = order;
  demand(/^[1-9]\d{0,4}$/.test(JSON.stringify(lines)), "no number of lines");
  demand(typeof after === "string" && /^[\w=;]{0,256}$/.test(after), "no place in the journal");
  if (kind === "fence") demand(isShared({ path: order["folder"] }), "no folder");
  if (kind === "start") {
    const { command, workDir, variables = {}, room = 0, volumes = [] } = order;
    demand(isTexts(volumes) && volumes.every((one) => isVolumeOf(unit, one)), "no volumes of its own");
    demand(Number.isSafeInteger(room) && (room as number) >= 0, "no size");
    demand(isTexts(command) && command.length > 0, "no command");
    demand(
      typeof workDir === "string" &&
        PATH.test(workDir) &&
        folders.some(({ path }) => `${workDir}/`.startsWith(`${path}/`)),
      "it starts in none of its folders",
    );
    demand(isTexts(Object.values(variables as object)), "no variables");
    demand(
      Object.keys(variables as object).every((name) => VARIABLE.test(name) && !LOADS.test(name)),
      "no name of a variable",
    );
    if (order["container"] !== undefined)
      checkContainer(order["container"] as Said, folders as StartOrder["folders"]);
  }
  return order as unknown as PrivilegedOrder;
}

/** What it says is judged with the definition at hand: see `installationOf`. */
function readInstall(order: Said): InstallOrder {
  const { folder, disks } = order;
  // In arguments systemd would put a variable in the place of `$NAME`.
  const isPlain = (path: unknown): path is string => typeof path === "string" && /^\/[^$]*$/.test(path);
  const isDisk = (disk: Said | null): boolean => isPlain(disk?.["path"]);
  demand(isPlain(folder) && PATH.test(folder), "no folder");
  demand(disks === null || (Array.isArray(disks) && disks.every(isDisk)), "no disks");
  return order as unknown as InstallOrder;
}

function readTap({ name, to, unit }: Said): TapOrder {
  demand(typeof name === "string" && TAP.test(name), "no name of a tap device");
  demand(unit === undefined || (typeof unit === "string" && UNIT.test(unit)), "no name of a unit");
  const whose = unit === undefined ? {} : { unit };
  if (to === null) return { do: "tap", name, to, ...whose };
  return { do: "tap", name, to: readPort((to ?? {}) as Said), ...whose };
}

function readPort({ bridge, vlan }: Said): BridgePort {
  demand(typeof bridge === "string" && BRIDGE.test(bridge), "no name of a bridge");
  demand(
    vlan === null || (typeof vlan === "number" && Number.isInteger(vlan) && vlan > 0 && vlan < 4095),
    "no VLAN",
  );
  return { bridge, vlan };
}

function checkContainer(said: Said, folders: StartOrder["folders"]): void {
  const { runtime, hostname, disks, cards, nameServers, untilS } = said;
  const fits = (text: unknown, form: RegExp): text is string => typeof text === "string" && form.test(text);
  const isAddress = (text: unknown): boolean => fits(text, /^[\da-f.:]+$/i) && isIP(text) !== 0;
  const isOwn = (disk: string): boolean =>
    PATH.test(disk) && folders.some(({ path }) => path === dirname(disk));
  demand(
    RUNTIMES.some((one) => one === runtime),
    "no runtime",
  );
  demand(fits(hostname, /^[\w.-]{1,64}$/), "no name of a host");
  demand(isTexts(disks) && disks.length > 0 && disks.every(isOwn), "no disks in its folders");
  demand(isTexts(nameServers) && nameServers.every(isAddress), "no name servers");
  demand(untilS === null || Number.isSafeInteger(untilS), "no time");
  demand(Array.isArray(cards), "no cards");
  for (const card of cards as readonly Said[]) {
    const { name, mac, address, gateway } = card;
    readPort(card);
    demand(fits(name, TAP) && fits(mac, /^[\da-f:]{17}$/), "no card");
    demand(address === null || fits(address, /^[\da-f.:]+\/\d+$/i), "no address");
    demand(gateway === null || isAddress(gateway), "no gateway");
  }
}

function isShared({ path, names = [] }: Said): boolean {
  return typeof path === "string" && PATH.test(path) && isTexts(names);
}

function isTexts(value: unknown): value is readonly string[] {
  return Array.isArray(value) && value.every((one) => typeof one === "string" && !one.includes("\0"));
}

function demand(holds: boolean, otherwise: string): asserts holds {
  if (!holds) throw new Error(`not understood: ${otherwise}`);
}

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

/** To become its user; gone from then on. */
const RIGHTS = "CAP_SETUID CAP_SETGID CAP_SETPCAP";

export function limitsOf({ memory, vcpus }: UnitLimits): readonly string[] {
  return [`MemoryMax=${Math.round(memory)}M`, `CPUQuota=${Math.round(vcpus * 100)}%`];
}

/** Only root reads it, and it is gone once the unit has started. */
export const variablesFile = (unit: string): string => `/run/muster-${unit}.variables`;

/** As systemd.exec(5) reads an EnvironmentFile. */
export function variablesText(variables: StartOrder["variables"]): string {
  const lines = Object.entries(variables).map(
    ([name, value]) => `${name}="${value.replaceAll(/["\\$`]/g, String.raw`\$&`)}"\n`,
  );
  return lines.join("");
}

/** What its unit runs, and is told. */
export function runOf(order: StartOrder): Pick<StartOrder, "command" | "variables"> {
  const { container, unit } = order;
  return container === undefined ? order : launcherOf(container, order, userOf(unit));
}

/** The arguments of systemd-run(1) for it. No shell reads them. */
export function startArguments(
  order: StartOrder,
  host: MachineHost = { kvmGroup: null, resolver: "" },
): readonly string[] {
  const { unit, command, workDir, folders, limits, container } = order;
  const [program = ""] = command;
  const shut = container === undefined ? asItsUser(order, host) : { properties: OF_CONTAINERS, before: [] };
  const properties = [
    ...PROPERTIES,
    ...shut.properties,
    `WorkingDirectory=${workDir}`,
    `BindPaths=${folders.map(({ path }) => path).join(" ")}`,
    `SyslogIdentifier=${basename(program)}`,
    // Not as an argument: others see those, and variables may be secret.
    `EnvironmentFile=${variablesFile(unit)}`,
    ...(limits === undefined ? [] : [...limitsOf(limits), "IOAccounting=yes", "IPAccounting=yes"]),
  ];
  return [
    "--quiet",
    "--service-type=exec",
    `--unit=${serviceOf(unit)}`,
    `--description=${unit.replace("-", " ")}, run by muster`,
    ...properties.map((property) => `--property=${property}`),
    "--",
    ...shut.before,
    ...runOf(order).command,
  ];
}

function asItsUser(
  { unit, lowPorts = false, isMachine = false, volumes = [] }: StartOrder,
  host: MachineHost,
) {
  const devices = [...MACHINE_DEVICES, ...volumes.map((path) => `DeviceAllow=${path} rw`)];
  const user = userOf(unit);
  const properties = [
    ...OF_PROGRAMS,
    ...(isMachine ? [...devices, ...guestReach(host)] : ["PrivateDevices=yes"]),
    `CapabilityBoundingSet=${RIGHTS}${lowPorts ? " CAP_NET_BIND_SERVICE" : ""}`,
  ];
  const kept = lowPorts ? "-all,+net_bind_service" : "-all";
  const before = [
    "setpriv",
    `--reuid=${user}`,
    `--regid=${user}`,
    isMachine && host.kvmGroup !== null ? `--groups=${host.kvmGroup}` : "--clear-groups",
    `--inh-caps=${kept}`,
    `--ambient-caps=${kept}`,
    "--",
  ];
  return { properties, before };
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
  return [
    "--quiet",
    "--collect",
    "--wait",
    "--pipe",
    `--description=looks after ${needs} for muster`,
    ...properties.map((property) => `--property=${property}`),
    "--",
    ...command,
  ];
}

/** What an installation is given beyond its own time, to tidy up. Seconds. */
const TIDY_S = 60;

/** The same for the scripts of an OS definition, which have all the rights of root. */
export function installArguments({ name, command, tidy }: Installation, seconds: number): readonly string[] {
  const properties = [
    "PrivateTmp=yes",
    // It is gone once the unit has started, and has to be no obstacle to tidying up.
    `EnvironmentFile=-${variablesFile(name)}`,
    `RuntimeMaxSec=${seconds + TIDY_S}`,
    `ExecStopPost=${tidy.join(" ")}`,
  ];
  return [
    "--quiet",
    "--collect",
    "--pipe",
    `--unit=${serviceOf(name)}`,
    "--description=runs an OS definition for muster",
    ...properties.map((property) => `--property=${property}`),
    "--",
    ...command,
  ];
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
  return [
    "--quiet",
    "--collect",
    `--unit=${serviceOf("fence-instances")}`,
    "--description=ends instances of muster with their leases",
    ...properties.map((property) => `--property=${property}`),
    "--",
    "bash",
    FENCE,
    folder,
  ];
}

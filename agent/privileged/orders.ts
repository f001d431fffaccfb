import { createHash } from "node:crypto";
import { isIP } from "node:net";
import { basename } from "node:path";
import { fileURLToPath } from "node:url";

import type { LvmOrder, PrivilegedOrder, StartOrder, TapOrder, UnitLimits } from "#agent/ports/privileged.ts";
import { BRIDGE, TAP } from "./taps.ts";

const KINDS = ["start", "signal", "take", "tell", "weigh", "limit", "fence", "lvm", "tap"];
const SIGNALS = ["SIGTERM", "SIGKILL"];
const UNIT = /^[a-z]+-[A-Za-z0-9][A-Za-z0-9._-]{0,99}$/;
const VARIABLE = /^[A-Za-z_][A-Za-z0-9_]*$/;
/** Neither `..` nor what separates paths in a unit's settings. */
const PATH = /^(?:\/(?!\.\.?(?:\/|$))[^/\s:"'\\%\p{Cc}]+)+$/u;

/** What LVM may be asked for, with a blank between arguments, which have none themselves. */
const LVM = [
  /^(?:pvs|vgs) --reportformat json --units b --nosuffix -o [a-z_,]+$/,
  // By its path: a tag would stand for many.
  /^pvchange --allocatable [yn] -- (?:\/(?!\.\.?(?:\/|$))[\w+.:=@-]+)+$/,
  /^vgreduce --removemissing -- [\w+.][\w+.-]*$/,
];

/** What the agent has asked for. Throws with what is wrong with it. */
export function readOrder(text: string): PrivilegedOrder {
  const order = JSON.parse(text) as Readonly<Record<string, unknown>>;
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
  if (kind === "tap") return readTap(order);
  demand(typeof unit === "string" && UNIT.test(unit), "no name of a unit");
  demand(SIGNALS.includes(signal as string), "no such signal");
  demand(Array.isArray(folders) && folders.every(isShared), "no list of folders");
  demand(
    Object.values(limits as object).every((one) => typeof one === "number" && one > 0),
    "no limits",
  );
  if (kind === "fence") demand(isShared({ path: order["folder"] }), "no folder");
  if (kind === "start") {
    const { command, workDir, variables = {}, room = 0 } = order;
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
      Object.keys(variables as object).every((name) => VARIABLE.test(name)),
      "no name of a variable",
    );
  }
  return order as unknown as PrivilegedOrder;
}

function readTap({ name, to, unit }: Readonly<Record<string, unknown>>): TapOrder {
  demand(typeof name === "string" && TAP.test(name), "no name of a tap device");
  demand(unit === undefined || (typeof unit === "string" && UNIT.test(unit)), "no name of a unit");
  const whose = unit === undefined ? {} : { unit };
  if (to === null) return { do: "tap", name, to, ...whose };
  const { bridge, vlan } = (to ?? {}) as Readonly<Record<string, unknown>>;
  demand(typeof bridge === "string" && BRIDGE.test(bridge), "no name of a bridge");
  demand(
    vlan === null || (typeof vlan === "number" && Number.isInteger(vlan) && vlan > 0 && vlan < 4095),
    "no VLAN",
  );
  return { do: "tap", name, to: { bridge, vlan }, ...whose };
}

function isShared({ path, names = [] }: Readonly<Record<string, unknown>>): boolean {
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

/** What every program that runs apart has to do without: systemd.exec(5). */
const PROPERTIES = [
  "NoNewPrivileges=yes",
  "ProtectSystem=strict",
  "ProtectHome=tmpfs",
  "TemporaryFileSystem=/var/lib/muster:ro /run:ro",
  "InaccessiblePaths=-/etc/muster",
  "BindReadOnlyPaths=-/run/systemd/resolve -/run/resolvconf -/run/NetworkManager", // /etc/resolv.conf may be a link to there.
  "PrivateTmp=yes",
  "ProtectClock=yes",
  "ProtectControlGroups=yes",
  "ProtectKernelLogs=yes",
  "ProtectKernelModules=yes",
  "ProtectKernelTunables=yes",
  "ProtectProc=invisible",
  "RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK",
  "RestrictNamespaces=yes",
  "RestrictRealtime=yes",
  "RestrictSUIDSGID=yes",
  "LockPersonality=yes",
  "SystemCallArchitectures=native",
  "LimitNOFILE=65536",
  // The agent reads what is in its folders, which are closed to everybody else.
  "UMask=0000",
  // When the host goes down the agent stops first, and hands over what takes writes.
  "Before=muster.service",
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

/** The arguments of systemd-run(1) for it. No shell reads them. */
export function startArguments(
  { unit, command, workDir, folders, limits, lowPorts = false, isMachine = false }: StartOrder,
  host: MachineHost = { kvmGroup: null, resolver: "" },
): readonly string[] {
  const user = userOf(unit);
  const [program = ""] = command;
  const properties = [
    ...PROPERTIES,
    ...(isMachine ? [...MACHINE_DEVICES, ...guestReach(host)] : ["PrivateDevices=yes"]),
    `WorkingDirectory=${workDir}`,
    `BindPaths=${folders.map(({ path }) => path).join(" ")}`,
    `SyslogIdentifier=${basename(program)}`,
    // Not as an argument: others see those, and variables may be secret.
    `EnvironmentFile=${variablesFile(unit)}`,
    ...(limits === undefined ? [] : limitsOf(limits)),
    `CapabilityBoundingSet=${RIGHTS}${lowPorts ? " CAP_NET_BIND_SERVICE" : ""}`,
  ];
  const kept = lowPorts ? "-all,+net_bind_service" : "-all";
  const asItsUser = [
    "setpriv",
    `--reuid=${user}`,
    `--regid=${user}`,
    isMachine && host.kvmGroup !== null ? `--groups=${host.kvmGroup}` : "--clear-groups",
    `--inh-caps=${kept}`,
    `--ambient-caps=${kept}`,
    "--",
  ];
  return [
    "--quiet",
    "--service-type=exec",
    `--unit=${serviceOf(unit)}`,
    `--description=${unit.replace("-", " ")}, run by muster`,
    ...properties.map((property) => `--property=${property}`),
    "--",
    ...asItsUser,
    ...command,
  ];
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

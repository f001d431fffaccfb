import { isIP } from "node:net";
import { dirname } from "node:path";

import type {
  BridgePort,
  InstallOrder,
  LvmOrder,
  PrivilegedOrder,
  StartOrder,
  TapOrder,
  VolumeOrder,
} from "#agent/ports/privileged.ts";
import { RUNTIMES } from "./containers.ts";
import { BRIDGE, TAP } from "./taps.ts";
import { isSandbox } from "./units.ts";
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
/** Other names, such as `install-…` and `fence-…`, are reserved for the helper's own units, which run as root. */
const UNIT = /^(?:database|instance|balancer|sandbox)-[A-Za-z0-9][A-Za-z0-9._-]{0,99}$/;
const VARIABLE = /^(?:PATH|LANG|LC_ALL|TZ|HOME|PORT|MUSTER_INSTANCE|(?:INSTANCE|DISK|NIC|OSP)_[A-Z0-9_]*)$/;
/** An absolute path without `.` or `..` segments. */
const ANY_PATH = /^(?:\/(?!\.\.?(?:\/|$))[^/\0]+)+$/;
/**
 * A path that is safe in unit settings, which systemd stores unquoted. A segment may contain spaces, but not end in
 * one.
 */
const PATH = /^(?:\/(?!\.\.?(?:\/|$))[^/:"'\\%\p{Cc}]+(?<! ))+$/u;

/** The allowed LVM commands, with arguments joined by spaces. Arguments cannot contain whitespace. */
const LVM = [
  /^(?:pvs|vgs) --reportformat json --units b --nosuffix -o [a-z_,]+$/,
  // Require a path in /dev: a tag could match many devices, and the agent could swap any other path after its group was
  // checked.
  /^pvchange --allocatable [yn] -- \/dev(?!\/(?:shm|fd)\/)(?:\/(?!\.\.?(?:\/|$))[\w+.:=@-]+)+$/,
  /^vgreduce --removemissing -- [\w+.][\w+.-]*$/,
];

type Said = Readonly<Record<string, unknown>>;

/** Parses and validates a request from the agent. Throws if it is invalid. */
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
  if (kind === "volume") return order as unknown as VolumeOrder; // Validated by `volumeCommand`.
  if (kind === "tap") return readTap(order);
  if (kind === "install") return readInstall(order);
  if (kind === "fence") {
    demand(unit === "fence-instances" && isShared({ path: order["folder"] }, ANY_PATH), "no folder");
    return order as unknown as PrivilegedOrder;
  }
  demand(typeof unit === "string" && UNIT.test(unit), "no name of a unit");
  // The paths of a sandbox do not appear in its settings.
  const pathForm = isSandbox(unit) ? ANY_PATH : PATH;
  demand(SIGNALS.includes(signal as string), "no such signal");
  demand(
    Array.isArray(folders) && folders.every((one: Said) => isShared(one, pathForm)),
    "no list of folders",
  );
  demand(
    Object.values(limits as object).every((one) => typeof one === "number" && one > 0),
    "no limits",
  );
  const { after = "", lines = 1 } = order;
  demand(/^[1-9]\d{0,4}$/.test(JSON.stringify(lines)), "no number of lines");
  demand(typeof after === "string" && /^[\w=;]{0,256}$/.test(after), "no place in the journal");
  if (kind === "start") {
    const { command, workDir, variables = {}, room = 0, volumes = [] } = order;
    demand(isTexts(volumes) && volumes.every((one) => isVolumeOf(unit, one)), "no volumes of its own");
    demand(Number.isSafeInteger(room) && (room as number) >= 0, "no size");
    demand(isTexts(command) && command.length > 0, "no command");
    demand(
      typeof workDir === "string" &&
        pathForm.test(workDir) &&
        folders.some(({ path }) => `${workDir}/`.startsWith(`${path}/`)),
      "it starts in none of its folders",
    );
    demand(isTexts(Object.values(variables as object)), "no variables");
    demand(
      Object.keys(variables as object).every((name) => VARIABLE.test(name)),
      "no name of a variable",
    );
    if (order["container"] !== undefined)
      checkContainer(order["container"] as Said, folders as StartOrder["folders"]);
  }
  return order as unknown as PrivilegedOrder;
}

/** Checks only the paths. `installationOf` validates the rest against the OS definition. */
function readInstall(order: Said): InstallOrder {
  const { folder, disks } = order;
  const isDisk = (disk: Said | null): boolean =>
    typeof disk?.["path"] === "string" && disk["path"].startsWith("/");
  demand(typeof folder === "string" && PATH.test(folder), "no folder");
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

function isShared({ path, names = [] }: Said, form: RegExp): boolean {
  return typeof path === "string" && form.test(path) && isTexts(names);
}

function isTexts(value: unknown): value is readonly string[] {
  return Array.isArray(value) && value.every((one) => typeof one === "string" && !one.includes("\0"));
}

function demand(holds: boolean, otherwise: string): asserts holds {
  if (!holds) throw new Error(`not understood: ${otherwise}`);
}

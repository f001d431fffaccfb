import { isIP } from "node:net";
import { dirname } from "node:path";

import {
  MAPPED_PIDS_MAX,
  OWN_SERVICES,
  PAUSE_S_MAX,
  type PauseRequest,
  type StreamingRequest,
  UNIT_SIGNALS,
  type BridgePort,
  type NetworkRequest,
  type InstallOsRequest,
  type LvmRequest,
  type OwnService,
  type OwnServiceRequest,
  type PrivilegedRequest,
  type StartUnitRequest,
  type TapRequest,
  type VolumeRequest,
} from "#agent/ports/privileged.ts";
import { RUNTIMES } from "./container-config.ts";
import { block, ipv4, numberIn } from "./network/literals.ts";
import { BRIDGE_NAME, TAP_NAME } from "./tap-devices.ts";
import { isSandbox } from "./systemd-units.ts";
import { isVolumeOf } from "./lvm-volumes.ts";
import { invalidFieldOf, VOLUME_NAME } from "./volumes/commands.ts";

const KINDS = [
  "start",
  "service",
  "signal",
  "take",
  "tell",
  "note",
  "weigh",
  "limit",
  "fence",
  "network",
  "maps",
  "lvm",
  "volume",
  "container-volume",
  "tap",
  "install",
  "pause",
];
/** Unit names the agent may use. Others, like `install-…` and `fence-…`, are for the helper's own root units. */
const UNIT = /^(?:database|instance|balancer|sandbox)-[A-Za-z0-9][A-Za-z0-9._-]{0,99}$/;
const VARIABLE = /^(?:PATH|LANG|LC_ALL|TZ|HOME|PORT|MUSTER_INSTANCE|(?:INSTANCE|DISK|NIC|OSP)_[A-Z0-9_]*)$/;
const ANY_VARIABLE = /^[A-Za-z_][A-Za-z0-9_]{0,63}$/;
/** An absolute path without `.` or `..` segments. */
const ANY_PATH = /^(?:\/(?!\.\.?(?:\/|$))[^/\0]+)+$/;
/** A path safe in unit settings, which systemd stores unquoted. A segment may not end in a space. */
const PATH = /^(?:\/(?!\.\.?(?:\/|$))[^/:"'\\%\p{Cc}]+(?<! ))+$/u;

/** The allowed LVM commands, with arguments joined by spaces. Arguments cannot contain whitespace. */
const LVM_COMMANDS = [
  /^(?:pvs|vgs) --reportformat json --units b --nosuffix -o [a-z_,]+$/,
  // Require a path in /dev: a tag could match many devices, and the agent could swap any other path after its group was
  // checked.
  /^pvchange --allocatable [yn] -- \/dev(?!\/(?:shm|fd)\/)(?:\/(?!\.\.?(?:\/|$))[\w+.:=@-]+)+$/,
  /^vgreduce --removemissing -- [\w+.][\w+.-]*$/,
];

type UntrustedFields = Readonly<Record<string, unknown>>;

/** Parses and validates a request from the agent. Throws if it is invalid. */
export function parseHelperRequest(text: string): PrivilegedRequest | StreamingRequest {
  const request = JSON.parse(text) as UntrustedFields;
  const {
    do: kind,
    unit,
    folders: directories = [],
    signal = "SIGTERM",
    limits = { memory: 1, vcpus: 1 },
  } = request;
  check(KINDS.includes(kind as string), "unknown operation");
  if (kind === "lvm") {
    const { command } = request;
    check(isStringArray(command) && command.every((one) => !/\s/.test(one)), "bad LVM command");
    check(
      LVM_COMMANDS.some((pattern) => pattern.test(command.join(" "))),
      "this LVM command is not allowed",
    );
    return request as unknown as LvmRequest;
  }
  if (kind === "volume") return request as unknown as VolumeRequest; // LVM volume requests are validated later, by `volumeCommand`.
  if (kind === "container-volume") {
    const field = invalidFieldOf(request, (path) => typeof path === "string" && PATH.test(path));
    check(field === null, `bad ${field}`);
    return request as unknown as PrivilegedRequest;
  }
  if (kind === "tap") return readTap(request);
  if (kind === "install") return readInstall(request);
  if (kind === "service") return readOwnService(request);
  if (kind === "network") return request as unknown as NetworkRequest; // See network/literals.ts.
  if (kind === "pause") return readPause(request);
  if (kind === "maps") return readMaps(request);
  if (kind === "fence") {
    check(
      unit === "fence-instances" && isSharedDirectory({ path: request["folder"] }, ANY_PATH),
      "bad directory",
    );
    return request as unknown as PrivilegedRequest;
  }
  const isOwn = isOwnService(unit) && (kind === "signal" || kind === "tell");
  check(typeof unit === "string" && (isOwn || UNIT.test(unit)), "bad unit name");
  // A sandbox's paths do not appear in its systemd unit settings, so they may contain any character.
  const pathPattern = isSandbox(unit) ? ANY_PATH : PATH;
  check(
    UNIT_SIGNALS.some((one) => one === signal),
    "unsupported signal",
  );
  check(
    Array.isArray(directories) &&
      directories.every((one: UntrustedFields) => isSharedDirectory(one, pathPattern)),
    "bad directory list",
  );
  check(
    Object.values(limits as object).every((one) => typeof one === "number" && one > 0),
    "bad resource limits",
  );
  const { after = "", lines = 1, line } = request;
  check(kind !== "note" || (typeof line === "string" && /^[ -~]{1,512}$/.test(line)), "bad line");
  check(/^[1-9]\d{0,4}$/.test(JSON.stringify(lines)), "bad line count");
  check(typeof after === "string" && /^[\w=;]{0,256}$/.test(after), "bad journal cursor");
  if (kind === "start") {
    const { command, workDir, variables = {}, room = 0, volumes = [] } = request;
    check(
      isStringArray(volumes) && volumes.every((one) => isVolumeOf(unit, one)),
      "the volumes must belong to the unit",
    );
    check(Number.isSafeInteger(room) && (room as number) >= 0, "bad disk quota");
    check(isStringArray(command) && command.length > 0, "bad command");
    check(
      typeof workDir === "string" &&
        pathPattern.test(workDir) &&
        directories.some(({ path }) => `${workDir}/`.startsWith(`${path}/`)),
      "the working directory must be in one of the unit's directories",
    );
    check(isStringArray(Object.values(variables as object)), "bad environment variable value");
    check(
      Object.keys(variables as object).every((name) => VARIABLE.test(name)),
      "bad environment variable name",
    );
    checkProvisions(request);
    check(
      request["hasSignalPipes"] !== true || request["container"] === undefined,
      "a container cannot have signal pipes",
    );
    if (request["container"] !== undefined)
      checkContainer(request["container"] as UntrustedFields, directories as StartUnitRequest["folders"]);
  }
  return request as unknown as PrivilegedRequest;
}

function checkProvisions({ environment = {}, secretFiles = {}, imageDirectory }: UntrustedFields): void {
  for (const values of [environment, secretFiles] as object[])
    check(
      isStringArray(Object.values(values)) && Object.keys(values).every((name) => ANY_VARIABLE.test(name)),
      "bad variable or secret file",
    );
  check(
    imageDirectory === undefined || isSharedDirectory({ path: imageDirectory }, ANY_PATH),
    "bad image directory",
  );
}

/** Checks only the paths of an install request. `installationOf` validates the rest against the OS definition. */
function readInstall(request: UntrustedFields): InstallOsRequest {
  const { folder: directory, disks } = request;
  const isDisk = (disk: UntrustedFields | null): boolean =>
    typeof disk?.["path"] === "string" && disk["path"].startsWith("/");
  check(typeof directory === "string" && PATH.test(directory), "bad directory");
  check(disks === null || (Array.isArray(disks) && disks.every(isDisk)), "bad disk list");
  return request as unknown as InstallOsRequest;
}

function isOwnService(unit: unknown): unit is OwnService {
  return OWN_SERVICES.some((one) => one === unit);
}

function readOwnService({ unit, to }: UntrustedFields): OwnServiceRequest {
  check(isOwnService(unit), "bad unit name");
  if (to === null) return { do: "service", unit, to };
  const { command, workDir } = (to ?? {}) as UntrustedFields;
  check(isStringArray(command) && command.length > 0, "bad command");
  check(typeof workDir === "string" && PATH.test(workDir), "bad directory");
  return { do: "service", unit, to: { command, workDir } };
}

function readMaps({ pids }: UntrustedFields): PrivilegedRequest {
  check(
    Array.isArray(pids) && pids.length <= MAPPED_PIDS_MAX && pids.every(Number.isSafeInteger),
    "bad pid list",
  );
  return { do: "maps", pids };
}

function readPause({ unit, seconds, disks, home }: UntrustedFields): PauseRequest {
  check(typeof unit === "string" && UNIT.test(unit) && unit.startsWith("instance-"), "bad unit name");
  check(isUint16(seconds) && seconds > 0 && seconds <= PAUSE_S_MAX, "bad duration");
  if (isUint16(disks)) return { do: "pause", unit, seconds, disks };
  check(typeof home === "string" && PATH.test(home), "bad directory");
  return { do: "pause", unit, seconds, home };
}

function readTap({ name, to, unit }: UntrustedFields): TapRequest {
  check(typeof name === "string" && TAP_NAME.test(name), "bad tap device name");
  check(unit === undefined || (typeof unit === "string" && UNIT.test(unit)), "bad unit name");
  const owner = unit === undefined ? {} : { unit };
  if (to === null) return { do: "tap", name, to, ...owner };
  return { do: "tap", name, to: readPort((to ?? {}) as UntrustedFields), ...owner };
}

function readPort({ bridge, vlan, mtu }: UntrustedFields): BridgePort {
  check(typeof bridge === "string" && BRIDGE_NAME.test(bridge), "bad bridge name");
  check(
    vlan === null || (typeof vlan === "number" && Number.isInteger(vlan) && vlan > 0 && vlan < 4095),
    "the VLAN ID must be between 1 and 4094",
  );
  check(mtu === undefined || isUint16(mtu), "bad MTU");
  return { bridge, vlan, ...(mtu !== undefined && { mtu }) };
}

function checkContainer(container: UntrustedFields, directories: StartUnitRequest["folders"]): void {
  const { runtime, hostname, disks, cards: nics, nameServers, untilS, root } = container;
  const matches = (text: unknown, pattern: RegExp): text is string =>
    typeof text === "string" && pattern.test(text);
  const isAddress = (text: unknown): boolean => matches(text, /^[\da-f.:]+$/i) && isIP(text) !== 0;
  const isOwn = (disk: string): boolean =>
    PATH.test(disk) && directories.some(({ path }) => path === dirname(disk));
  check(
    RUNTIMES.some((one) => one === runtime),
    "unknown container runtime",
  );
  check(root === undefined || root === "overlay" || root === "tools", "bad root file system");
  check(matches(hostname, /^[\w.-]{1,64}$/), "bad hostname");
  check(
    isStringArray(disks) && disks.length > 0 && disks.every(isOwn),
    "a container needs disks in its own directories",
  );
  const { volumes: mounts = [], files = {}, network } = container;
  const isMountPoint = (path: string): boolean => ANY_PATH.test(path) && !path.includes("\n");
  check(
    isStringArray(mounts) && mounts.length < disks.length && mounts.every(isMountPoint),
    "bad volume list",
  );
  const isMount = ({ device, path, subpath = "any" }: UntrustedFields): boolean =>
    matches(device, VOLUME_NAME) &&
    isStringArray([path, subpath]) &&
    [String(path), `/${String(subpath)}`].every(isMountPoint);
  const { mounts: devices = [] } = container;
  check(Array.isArray(devices) && devices.every(isMount), "bad volume list");
  const isFile = ([path, data]: [string, unknown]): boolean =>
    isMountPoint(path) && matches(data, /^[A-Za-z0-9+/=]*$/);
  check(typeof files === "object" && files !== null && Object.entries(files).every(isFile), "bad file list");
  if (network !== undefined) checkNetwork(network as UntrustedFields);
  check(isStringArray(nameServers) && nameServers.every(isAddress), "bad name server list");
  check(untilS === null || Number.isSafeInteger(untilS), "bad lease deadline");
  if (container["process"] !== undefined) checkProcess(container["process"] as UntrustedFields);
  check(Array.isArray(nics), "bad NIC list");
  for (const nic of nics as readonly UntrustedFields[]) {
    const { name, mac, address, gateway } = nic;
    readPort(nic);
    check(matches(name, TAP_NAME) && matches(mac, /^[\da-f:]{17}$/), "bad NIC name or MAC address");
    check(address === null || matches(address, /^[\da-f.:]+\/\d+$/i), "bad IP address");
    check(gateway === null || isAddress(gateway), "bad gateway");
  }
}

function checkNetwork({ address, subnet, tag, port, names }: UntrustedFields): void {
  const isName = ({ name, address }: UntrustedFields): boolean =>
    typeof name === "string" && /^\w[\w.-]{0,252}$/.test(name) && ipv4(address as string) !== "";
  check(numberIn(block(subnet as string), ipv4(address as string)) !== null, "bad container address");
  check(typeof tag === "string" && /^(?:\d{3})?$/.test(tag) && isUint16(port), "bad container network");
  check(Array.isArray(names) && names.every(isName), "bad name list");
}

function checkProcess({ user, cwd, environment, stopSignal }: UntrustedFields): void {
  const { uid, gid, additionalGids } = user as UntrustedFields;
  check(
    Array.isArray(additionalGids) && [uid, gid].every(isUint16) && additionalGids.every(isUint16),
    "bad user",
  );
  check(isStringArray([cwd, ...Object.entries(environment as object).flat()]), "bad directory or variable");
  check(typeof stopSignal === "string" && /^[A-Z\d][A-Z\d+-]{0,11}$/.test(stopSignal), "bad stop signal");
}

function isUint16(value: unknown): value is number {
  return typeof value === "number" && Number.isInteger(value) && value >= 0 && value <= 0xff_ff;
}

function isSharedDirectory({ path, names = [] }: UntrustedFields, pattern: RegExp): boolean {
  return typeof path === "string" && pattern.test(path) && isStringArray(names);
}

function isStringArray(value: unknown): value is readonly string[] {
  return Array.isArray(value) && value.every((one) => typeof one === "string" && !one.includes("\0"));
}

function check(condition: boolean, message: string): asserts condition {
  if (!condition) throw new Error(`invalid root helper request: ${message}`);
}

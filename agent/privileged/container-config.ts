import { existsSync } from "node:fs";
import { dirname } from "node:path";
import { fileURLToPath } from "node:url";

import {
  IMAGE_MOUNT_POINT,
  SECRETS_MOUNT_POINT,
  type Container,
  type ContainerNetwork,
  type ContainerNic,
  type StartUnitRequest,
} from "#agent/ports/privileged.ts";
import { gatewayOf, numberIn } from "./network/literals.ts";
import { namesOf } from "./network/names.ts";
import { bridgePortCommands } from "./tap-devices.ts";
import { COPY_SCRIPT } from "./volumes/commands.ts";

// Builds a container's configuration (OCI Runtime Specification 1.0). The root helper generates it, so that no command
// from the agent runs outside the container.

const LAUNCHER = fileURLToPath(new URL("./container.sh", import.meta.url));
/** The directory of the scripts for volumes, which the launcher sources. */
const VOLUME_SCRIPTS = dirname(COPY_SCRIPT);
/** The runtime's hook that waits until container-network.sh has connected the container. */
export const AWAIT_NETWORK = "cat >/run/created && read -r status </run/connected && exit $status";
export const CHECK_SCRIPT = fileURLToPath(new URL("./check.pl", import.meta.url));
export const EXEC_SCRIPT = fileURLToPath(new URL("./exec.pl", import.meta.url));
export const RUNTIMES = ["runc", "crun"] as const;
/** Host path of the containers' init process, which forwards signals and reaps orphans. */
export const CONTAINER_INIT = "/usr/bin/catatonit";
/** Root must create this file to allow containers, as the kernel mounts disks written by the agent's user. */
export const CONTAINERS_OPT_IN_FILE = "/etc/muster/allow-containers";
/** The ids that a container's users have on its disks, its root first. The same on all hosts, as disks move. container.sh maps them to a range of its own. */
export const CONTAINER_IDS = { first: 0x6f_ff_00_00, count: 0x1_00_00 } as const;
/** An unpacked image is this ext4 file, and its files are in this directory of it. container.sh has both names too. */
export const [UNPACKED_FILE, UNPACKED_TREE] = ["image.ext4", "tree"];
const HOST_PROGRAMS = ["/usr", "/bin", "/sbin", "/lib", "/lib64"];
const PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/** Capabilities that a container has over its own files, users and processes. */
const CAPABILITIES =
  "CHOWN DAC_OVERRIDE FOWNER FSETID KILL SETGID SETUID SETPCAP SETFCAP SYS_CHROOT NET_BIND_SERVICE";
/** Unprivileged system calls that expose kernel attack surface and that programs can do without. */
const BLOCKED_SYSCALLS =
  "add_key bpf clone3 io_uring_enter io_uring_register io_uring_setup keyctl perf_event_open request_key userfaultfd";
/** The variables that describe the instance, which an image cannot override. */
const INSTANCE_VARIABLE = /^(?:PORT$|(?:MUSTER|INSTANCE|DISK|NIC|OSP)_)/;
/** As under Docker, any user may bind low ports and send pings in a container's own network. */
const NETWORK_SYSCTLS = {
  "net.ipv4.ip_unprivileged_port_start": "0",
  "net.ipv4.ping_group_range": "0 65535",
};
const [EPERM, ENOSYS] = [1, 38];
const [AF_INET, AF_PACKET, SOCK_PACKET] = [2, 17, 10];
const [INT_MASK, SOCK_TYPE_MASK] = [0xff_ff_ff_ff, 0xf];
const CLONE_NEWUSER = 0x10_00_00_00;

export const mountPointOf = (index: number): string => (index === 0 ? "/" : `/mnt/disk${index}`);

type Run = Pick<StartUnitRequest, "command" | "variables" | "environment" | "secretFiles" | "imageDirectory">;

/**
 * Returns the command that root executes to run `inside` in a container.
 *
 * @param owner The user that must own the disks, or null if the agent itself is root.
 */
export function containerLaunchCommand(container: Container, inside: Run, owner: number | null): Run {
  const { runtime, untilS, disks, hostname, nameServers, process: image } = container;
  const { files = {}, network } = container;
  const secrets = Object.entries(inside.secretFiles ?? {});
  const numbered = (prefix: string, values: readonly string[]) =>
    Object.fromEntries(values.map((value, index) => [`${prefix}${index}`, value]));
  return {
    command: ["bash", LAUNCHER, String(untilS ?? "-"), runtime, String(owner ?? "-"), ...disks],
    variables: {
      PATH,
      MUSTER_CONTAINER: JSON.stringify(configOf(container, inside)),
      MUSTER_IDS: `${CONTAINER_IDS.first} ${CONTAINER_IDS.count}`,
      MUSTER_IMAGE: inside.imageDirectory ?? "",
      MUSTER_ROOT: container.root ?? "",
      MUSTER_USER: `${image?.user.uid ?? 0}:${image?.user.gid ?? 0}`,
      MUSTER_NETWORK: network ? linkOf(network) : "",
      MUSTER_VOLUMES: volumesOf(container)
        .map(({ mountPoint, device, path, subpath }) => [mountPoint, device, path, subpath].join("\n"))
        .join("\n"),
      MUSTER_SCRIPTS: VOLUME_SCRIPTS,
      ...numbered("MUSTER_FILE_", Object.values(files)),
      MUSTER_HOSTS: hostsFileOf(container),
      MUSTER_HOSTNAME: hostname,
      MUSTER_STOP_SIGNAL: image?.stopSignal ?? "TERM",
      MUSTER_RESOLVER: nameServers.map((address) => `nameserver ${address}`).join("\n"),
      ...Object.fromEntries(secrets.map(([name, data]) => [`MUSTER_SECRET_${name}`, data])),
    },
  };
}

/**
 * Lists a container's volumes, each after those that contain it. pause-disks.ts freezes what is mounted at `diskN`.
 * `device` is `-` for one of the container's disks.
 */
function volumesOf({ disks, volumes = [], mounts = [] }: Container) {
  const onDisks = volumes.map((path, at) => ({
    mountPoint: `disk${disks.length - volumes.length + at}`,
    device: "-",
    path,
  }));
  const onDevices = mounts.map(({ isOwn, ...mount }, at) => ({
    mountPoint: `${isOwn ? "disk" : "shared"}${disks.length + at}`,
    ...mount,
  }));
  return [...onDisks, ...onDevices]
    .map((one) => ({ subpath: ".", isReadOnly: false, ...one }))
    .toSorted((a, b) => a.path.length - b.path.length);
}

/** See container-network.sh. */
function linkOf({ address, subnet, tag }: ContainerNetwork): string {
  return `${address} ${gatewayOf(subnet)} ${namesOf(tag).container}${numberIn(subnet, address)}`;
}

/** The container's name resolves to its addresses or, as in Debian, to a loopback address of its own. */
function hostsFileOf({ hostname, cards: nics, network }: Container): string {
  const names = [...new Set([hostname, hostname.split(".")[0]])].join(" ");
  const addresses = network ? [network.address] : nics.flatMap(({ address }) => address?.split("/")[0] ?? []);
  const own = (addresses.length > 0 ? addresses : ["127.0.1.1"]).map((address) => `${address} ${names}`);
  const used = (network?.names ?? []).map(({ name, address }) => `${address} ${name}`);
  return ["127.0.0.1 localhost", "::1 localhost ip6-localhost ip6-loopback", ...own, ...used].join("\n");
}

function configOf(container: Container, { command, variables, environment: own }: Run): object {
  const { hostname, cards: nics, network, process: image } = container;
  const { uid = 0, gid = 0, additionalGids = [] } = image?.user ?? {};
  const [isConnected, isTool] = [hasOwnDevices(container), container.root === "tools"];
  // BusyBox's ping needs a raw socket. Only a container on a bridge configures its own devices.
  const capabilities = [
    ...CAPABILITIES.split(" "),
    ...(isConnected ? ["NET_RAW"] : []),
    ...(nics.length > 0 ? ["NET_ADMIN"] : []),
  ].map((one) => `CAP_${one}`);
  const ids = [{ containerID: 0, hostID: CONTAINER_IDS.first, size: CONTAINER_IDS.count }];
  const isolated = isConnected || isTool ? ["network"] : [];
  const namespaces = ["user", "pid", "mount", "ipc", "uts", "cgroup", ...isolated];
  const defaults = { ...variables, PATH, HOME: "/root", HOSTNAME: hostname };
  const described = Object.fromEntries(
    Object.entries(variables).filter(([name]) => INSTANCE_VARIABLE.test(name)),
  );
  const environment = {
    ...defaults,
    ...image?.environment,
    ...described,
    ...(network && { PORT: String(network.port), INSTANCE_ADDRESS: network.address }),
    container: "muster",
    ...own,
  };
  const connecting = network ? [["sh", "-c", AWAIT_NETWORK]] : [];
  const hooks = [...connecting, ...nics.flatMap(nicSetupCommands)].map((args) => ({
    path: "/usr/bin/env",
    args: ["env", ...args],
  }));
  return {
    ociVersion: "1.0.2",
    hostname,
    root: { path: "disk0" },
    // exec.pl reads the text from `env` up to `mounts`.
    process: {
      args: ["/dev/init", "--", ...command],
      env: Object.entries(environment).map(([name, value]) => `${name}=${value}`),
      cwd: image?.cwd ?? "/",
      user: { uid, gid, additionalGids, umask: 0o022 },
      capabilities: { bounding: capabilities, effective: capabilities, permitted: capabilities },
      // Set-user-ID programs and file capabilities work, but grant nothing outside the container's user namespace.
      noNewPrivileges: false,
    },
    mounts: mountsOf(container),
    hooks: { createRuntime: hooks.map((hook) => ({ ...hook, env: [`PATH=${PATH}`] })) },
    linux: {
      namespaces: namespaces.map((type) => ({ type })),
      sysctl: isConnected ? NETWORK_SYSCTLS : {},
      uidMappings: ids,
      gidMappings: ids,
      maskedPaths: ["/proc/keys", "/proc/timer_list", "/proc/sched_debug", "/sys/firmware"],
      seccomp: {
        defaultAction: "SCMP_ACT_ALLOW",
        syscalls: [
          ...seccompRules(),
          ...(network ? packetSocketRules() : []),
          ...(isTool ? unmappedOwnerRules() : []),
        ],
      },
    },
  };
}

const hasOwnDevices = ({ cards: nics, network }: Container): boolean =>
  nics.length > 0 || network !== undefined;

function mountsOf(container: Container): readonly object[] {
  const { disks, volumes = [], files = {}, root } = container;
  const fresh = (type: string, destination: string, ...options: string[]): object => {
    return { type, source: type, destination, options: ["nosuid", ...options] };
  };
  const bound = (source: string, destination: string, ...options: string[]): object => {
    return { type: "bind", source, destination, options: ["rbind", "nosuid", "nodev", ...options] };
  };
  return [
    fresh("proc", "/proc", "nodev", "noexec"),
    fresh("tmpfs", "/dev", "mode=755", "size=64m"),
    fresh("devpts", "/dev/pts", "noexec", "newinstance", "ptmxmode=0666", "mode=0620"),
    fresh("tmpfs", "/dev/shm", "nodev", "mode=1777"),
    // container.sh replaces this mode with the owner and the mode in the image.
    fresh("tmpfs", "/run", "nodev", "mode=755", "tmpcopyup"),
    // Only a container with its own network namespace may mount its own sysfs.
    hasOwnDevices(container)
      ? fresh("sysfs", "/sys", "nodev", "noexec", "ro")
      : bound("/sys", "/sys", "noexec", "ro"),
    // Of /sys/fs, a container sees only its own cgroup, in which runtimes such as Java's read their limits.
    fresh("tmpfs", "/sys/fs", "nodev", "noexec", "mode=755", "size=4k"),
    ...(existsSync("/sys/fs/cgroup/cgroup.controllers")
      ? [fresh("cgroup2", "/sys/fs/cgroup", "nodev", "noexec", "ro")]
      : []),
    ...(root === "tools"
      ? [
          ...HOST_PROGRAMS.filter((path) => existsSync(path)).map((path) => bound(path, path, "ro")),
          bound("/run/input", IMAGE_MOUNT_POINT, "ro"),
          bound("/run/image", "/mnt/image", "ro"),
        ]
      : []),
    ...disks
      .slice(1, disks.length - volumes.length)
      .map((_, at) => bound(`/run/disk${at + 1}`, mountPointOf(at + 1))),
    ...volumesOf(container).map(({ path, isReadOnly }, at) =>
      bound(`/run/volume${at}`, path, ...(isReadOnly ? ["ro"] : [])),
    ),
    bound(CONTAINER_INIT, "/dev/init", "ro"),
    bound("/run/secrets", SECRETS_MOUNT_POINT, "ro"),
    bound("/run/hosts", "/etc/hosts"),
    bound("/run/hostname", "/etc/hostname"),
    bound("/run/resolv.conf", "/etc/resolv.conf"),
    ...Object.keys(files).map((path, index) => bound(`/run/files/${index}`, path, "ro")),
  ];
}

/** Seccomp rules also block new user namespaces, which grant full capabilities and expose more of the kernel. */
function seccompRules(): readonly object[] {
  const args = [{ index: 0, value: CLONE_NEWUSER, valueTwo: CLONE_NEWUSER, op: "SCMP_CMP_MASKED_EQ" }];
  return [
    { names: BLOCKED_SYSCALLS.split(" "), action: "SCMP_ACT_ERRNO", errnoRet: ENOSYS },
    { names: ["clone", "unshare"], action: "SCMP_ACT_ERRNO", errnoRet: EPERM, args },
  ];
}

/** Blocks packet sockets, a large part of the kernel that only DHCP clients and sniffers need, in both of their forms. */
function packetSocketRules(): readonly object[] {
  const is = (index: number, mask: number, value: number) => ({
    index,
    value: mask,
    valueTwo: value,
    op: "SCMP_CMP_MASKED_EQ",
  });
  return [[is(0, INT_MASK, AF_PACKET)], [is(0, INT_MASK, AF_INET), is(1, SOCK_TYPE_MASK, SOCK_PACKET)]].map(
    (args) => ({ names: ["socket"], action: "SCMP_ACT_ERRNO", errnoRet: EPERM, args }),
  );
}

/** Makes it a no-op to give a file an owner or group that containers lack, so that such an image can be unpacked. */
function unmappedOwnerRules(): readonly object[] {
  const idArguments = { chown: [1, 2], fchown: [1, 2], lchown: [1, 2], fchownat: [2, 3] };
  return Object.entries(idArguments).flatMap(([name, indexes]) =>
    indexes.map((index) => {
      const args = [{ index, value: CONTAINER_IDS.count, op: "SCMP_CMP_GE" }];
      return { names: [name], action: "SCMP_ACT_ERRNO", errnoRet: 0, args };
    }),
  );
}

/** An OCI hook receives the container's state, including its PID, on stdin. */
const ENTER_CONTAINER_NETNS = String.raw`exec nsenter --net --target "$(sed -n 's/.*"pid": *\([0-9]*\).*/\1/p')" "$@"`;

/** Returns the commands that create a veth pair between the container and the host's network namespace. */
function nicSetupCommands(nic: ContainerNic, index: number): readonly (readonly string[])[] {
  const { name, mac, address, gateway, mtu = 1500 } = nic;
  const inside = (line: string): string[] => [
    "sh",
    "-c",
    ENTER_CONTAINER_NETNS,
    "sh",
    "ip",
    ...line.split(" "),
  ];
  const own = `eth${index}`;
  return [
    inside(`link add ${own} address ${mac} mtu ${mtu} type veth peer name ${name} netns 1`),
    ...bridgePortCommands(name, nic),
    inside(`link set ${own} up`),
    ...(address === null ? [] : [inside(`address add ${address} dev ${own}`)]),
    ...(gateway === null ? [] : [inside(`route add default via ${gateway} dev ${own} onlink`)]),
  ];
}

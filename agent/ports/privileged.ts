import type { EndedFlows, NetworkPlan, Tunnel } from "#shared/model/network-plan.ts";

export type { NetworkPlan, Tunnel };

/** Where a unit finds its `imageDirectory` and its `secretFiles`. */
export const IMAGE_MOUNT_POINT = "/run/image";
export const SECRETS_MOUNT_POINT = "/run/secrets";

/** The directory with a unit's pipes `STOP` and `CONT`. Closing the last write end of one sends the unit that signal. */
export const signalPipesOf = (unit: string): string => `/run/muster-signals/${unit}`;

export type UnitExit =
  | { readonly type: "code"; readonly code: number }
  | { readonly type: "signal"; readonly signal: string }
  /** The unit was restarted through systemd, whatever its program's exit code. */
  | { readonly type: "restarted" };

/** A directory owned by the agent's user that a workload may write to. */
export interface SharedDirectory {
  readonly path: string;
  /** Directory entries that belong to the workload. Defaults to all except the agent's own files. */
  readonly names?: readonly string[];
}

/** Resource limits for all processes of a systemd unit combined. Memory is in MiB. */
export interface UnitLimits {
  readonly memory: number;
  readonly vcpus: number;
}

/** The host bridge and VLAN that a NIC attaches to. */
export interface BridgePort {
  readonly bridge: string;
  readonly vlan: number | null;
  /** The bridge's MTU. A port with a lower one would lower it for the host too. */
  readonly mtu?: number;
}

export interface ContainerNic extends BridgePort {
  /** Name of the host-side interface, in the same format as a tap device name. */
  readonly name: string;
  readonly mac: string;
  /** Address with prefix length. If null, the container configures its own address. */
  readonly address: string | null;
  readonly gateway: string | null;
}

/** A container's place in the workloads' network. */
export interface ContainerNetwork {
  readonly address: string;
  /** The host's subnet. */
  readonly subnet: string;
  /** Separates several agents on one machine; see agent/privileged/network/names.ts. */
  readonly tag: string;
  /** The container's `PORT`. */
  readonly port: number;
  /** The container's host names, each with its service's virtual address. */
  readonly names: readonly { readonly name: string; readonly address: string }[];
}

/** A volume on a device that a `ContainerVolumeRequest` provides, and where a container has it. */
export interface VolumeMount {
  /** The name of the request. */
  readonly device: string;
  readonly path: string;
  /** Whether it is the container's own, which a `PauseRequest` freezes with its disks. */
  readonly isOwn: boolean;
  readonly isReadOnly?: boolean;
  readonly subpath?: string;
}

export interface Container {
  readonly runtime: "runc" | "crun";
  readonly hostname: string;
  /** Paths of ext4 image files. The first is the root file system. */
  readonly disks: readonly string[];
  /**
   * `overlay`: the first disk holds only the changes to the unpacked image in the unit's `imageDirectory`. `tools`: the
   * container has no network, and sees the host's programs and the `imageDirectory`, both read-only.
   */
  readonly root?: "overlay" | "tools";
  /** The paths at which the last disks are mounted as volumes. */
  readonly volumes?: readonly string[];
  readonly mounts?: readonly VolumeMount[];
  /** Read-only files that are kept in memory: their content in base64, by path. */
  readonly files?: Readonly<Record<string, string>>;
  /** Gives a container without NICs a network of its own. */
  readonly network?: ContainerNetwork;
  /** The container's NICs. With neither these nor a `network`, it uses the host's network. */
  readonly cards: readonly ContainerNic[];
  /** The container's DNS servers. If empty, it uses the host's. */
  readonly nameServers: readonly string[];
  /** Deadline for starting the container, in seconds since host boot. */
  readonly untilS: number | null;
  /** What the container's image asks for. By default, it runs as its root user, in `/`, and stops on SIGTERM. */
  readonly process?: ContainerProcess;
}

interface ContainerProcess {
  readonly user: { readonly uid: number; readonly gid: number; readonly additionalGids: readonly number[] };
  readonly cwd: string;
  /** Defaults for the container's variables. */
  readonly environment: Readonly<Record<string, string>>;
  /** A signal's number, or its name without `SIG`. */
  readonly stopSignal: string;
}

/** Starts a program isolated from the agent, as a systemd unit with its own user. */
export interface StartUnitRequest {
  readonly do: "start";
  /**
   * Unit name without the `muster-` prefix. A `sandbox-…` unit starts in its first directory, which is mounted under a
   * different path. It has no network, unless it is a `sandbox-online-…` unit.
   */
  readonly unit: string;
  readonly command: readonly string[];
  readonly workDir: string;
  /** Writable directories, including `workDir`. All else is read-only, and the agent's files are hidden. */
  readonly folders: readonly SharedDirectory[];
  readonly variables: Readonly<Record<string, string>>;
  /** Variables of any name. They reach only the program, and nothing that runs as root. */
  readonly environment?: Readonly<Record<string, string>>;
  /** Read-only files that are kept in memory: their content in base64, by name. */
  readonly secretFiles?: Readonly<Record<string, string>>;
  /** A directory of the agent's that the unit may read. */
  readonly imageDirectory?: string;
  /** The unit's memory and CPU limits. If omitted, only those from an operator's systemd drop-in apply. */
  readonly limits?: UnitLimits;
  /**
   * Disk quota of the unit's user per writable file system, in MiB. 0 is unlimited; omitted keeps the current quota.
   * Rejected if a file system lacks user quotas.
   */
  readonly room?: number;
  /** Whether the unit may listen on ports below 1024. */
  readonly lowPorts?: boolean;
  /** Whether the unit gets signal pipes; see `signalPipesOf`. Not for containers. */
  readonly hasSignalPipes?: boolean;
  /** Whether the unit's /etc/passwd has one entry, for its own user. Not for containers. */
  readonly hasUserEntry?: boolean;
  /** Whether the unit may use KVM and its own tap devices. */
  readonly isMachine?: boolean;
  /** Block devices of a VM's own volumes, which the unit may open. */
  readonly volumes?: readonly string[];
  /** The container, if any, inside which the unit's command and environment variables apply. */
  readonly container?: Container;
}

/** The agent's own processes that serve databases without it. Each is also the name of its unit. */
export const OWN_SERVICES = ["watchdog", "proxy"] as const;
export type OwnService = (typeof OWN_SERVICES)[number];

/**
 * Runs a process of the agent's own as a unit that systemd restarts. It has the agent's user and permissions, so the
 * agent gains nothing by choosing the command. The response holds its pid, also if it was already running.
 */
export interface OwnServiceRequest {
  readonly do: "service";
  readonly unit: OwnService;
  /** What the unit runs. Null stops it. */
  readonly to: { readonly command: readonly string[]; readonly workDir: string } | null;
}

export const UNIT_SIGNALS = ["SIGTERM", "SIGKILL"] as const;
export type UnitSignal = (typeof UNIT_SIGNALS)[number];

/** Signals all processes of a unit. A container is stopped gracefully through its init process. */
interface SignalUnitRequest {
  readonly do: "signal";
  readonly unit: string;
  readonly signal: UnitSignal;
}

/** Adds a line of printable ASCII to a unit's output in the journal. */
interface NoteRequest {
  readonly do: "note";
  readonly unit: string;
  readonly line: string;
}

/**
 * Returns ownership of an exited program's files to the agent. If the program still runs, nothing changes and the
 * response holds its pid.
 */
interface ReclaimFilesRequest {
  readonly do: "take";
  readonly unit: string;
  readonly folders: readonly SharedDirectory[];
  /** Also clears the unit's failed state, when its exit status is no longer needed. */
  readonly forget?: boolean;
}

/** Queries a unit's exit status and output. */
interface UnitStatusRequest {
  readonly do: "tell";
  readonly unit: string;
  /** Journal cursor from an earlier response; selects the output after it. If empty or omitted, the last lines. */
  readonly after?: string;
  /** Number of trailing lines of the unit's output to return. Defaults to a few. */
  readonly lines?: number;
}

/** Measures the disk usage of a unit's user on these directories' disks and in temporary directories. */
interface DiskUsageRequest {
  readonly do: "weigh";
  readonly unit: string;
  readonly folders: readonly SharedDirectory[];
}

interface SetLimitsRequest {
  readonly do: "limit";
  readonly unit: string;
  readonly limits: UnitLimits;
}

/** Starts the unit that stops instances when their leases expire, even if the agent is down. */
interface FenceRequest {
  readonly do: "fence";
  readonly unit: "fence-instances";
  /** Directory containing the `leases` file. See agent/instances/leases.ts. */
  readonly folder: string;
}

export interface HostNetwork {
  readonly plan: NetworkPlan;
  /** The host's WireGuard key, in base64. */
  readonly privateKey: string;
  readonly ended: EndedFlows;
}

export interface TunnelState {
  /** `kernel` or `wireguard-go`. Empty without a tunnel. */
  readonly implementation: string;
  /** Why the plan's tunnel could not be set up. Empty if it could. */
  readonly fault: string;
}
export const NO_TUNNEL: TunnelState = { implementation: "", fault: "" };

/** Replaces the workloads' network, which lasts until a reboot. Null removes it. */
export interface NetworkRequest {
  readonly do: "network";
  readonly to: HostNetwork | null;
}

/**
 * The parts of a line in `/proc/PID/maps` that maps code from a deleted file. Only the directories of installed programs
 * count. No workload can write there, so its temporary files, shared memory and compiled code never match.
 */
export const DELETED_CODE = {
  before: String.raw`^\S+ ..x. \S+ \S+ \d+ +`,
  path: String.raw`/(?:usr|opt|s?bin|lib|lib64)/.{1,200}`,
  after: String.raw` \(deleted\)$`,
};
export const MAPPINGS_PER_PROCESS_MAX = 32;
export const MAPPED_PIDS_MAX = 1024;

/** Lists the `DELETED_CODE` of workloads' processes, in lines like `/proc/PID/maps:PATH`. Other pids are ignored. */
interface MapsRequest {
  readonly do: "maps";
  readonly pids: readonly number[];
}

/** Lists or modifies LVM volumes. */
export interface LvmRequest {
  readonly do: "lvm";
  /** LVM program and arguments, restricted to the forms allowed in agent/privileged/request-validation.ts. */
  readonly command: readonly string[];
}

/** Manages VM disks in a volume group that root has allowed. Sizes are in MiB. See agent/privileged/volume.sh. */
export type VolumeRequest = { readonly do: "volume"; readonly group: string } & (
  | { readonly to: "room" }
  | { readonly to: "list"; readonly instance: string }
  | (Volume & { readonly to: "remove" })
  | (Volume & { readonly to: "make"; readonly size: number })
  | (Volume & { readonly to: "fill" | "dump"; readonly file: string; readonly from: number })
);

/** Identifies a volume by instance uuid and disk uuid. */
interface Volume {
  readonly instance: string;
  readonly disk: string;
}

export const COPY_ROLES = ["plain", "replicated", "replica"] as const;

/** Serves this host's copy of a volume; see agent/privileged/volumes/volume-copy.sh. */
export interface StartCopy {
  /** Names the unit and the device. No other agent on this machine uses it. */
  readonly name: string;
  readonly role: (typeof COPY_ROLES)[number];
  /** A directory of the agent's, which the daemons can write to. */
  readonly control: string;
  readonly file: string;
  /** Where a replica listens. */
  readonly listen?: { readonly host: string; readonly port: number };
}

/** Manages a volume of containers. `stop` also kills the containers that have it mounted. The size is in MiB. */
export type ContainerVolumeRequest = { readonly do: "container-volume"; readonly name: string } & (
  | (StartCopy & { readonly to: "start" })
  | { readonly to: "stop" }
  | { readonly to: "measure" }
  | { readonly to: "grow"; readonly size: number }
);

/** Makes a tap device on a bridge of the host, or removes one. */
export interface TapRequest {
  readonly do: "tap";
  /** The tap device's name, restricted by agent/privileged/tap-devices.ts. */
  readonly name: string;
  /** The bridge and VLAN to attach the tap device to. Null removes the device. */
  readonly to: BridgePort | null;
  /** The systemd unit whose user may open the tap device. Defaults to the agent's user. */
  readonly unit?: string;
}

/**
 * Installs an OS onto disks with a Ganeti OS definition. Script output is streamed back before the response. The
 * scripts are killed if the agent closes the connection.
 */
export interface InstallOsRequest {
  readonly do: "install";
  /** Directory of the OS definition. */
  readonly folder: string;
  /** The OS variant to install. Empty if the OS definition has no variants. */
  readonly variant: string;
  /** OS parameters, keyed by the names that the definition declares. */
  readonly parameters: Readonly<Record<string, string>>;
  /** Environment variables describing the instance, restricted by agent/privileged/os-definitions.ts. */
  readonly facts: Readonly<Record<string, string>>;
  /** Disk files writable by the agent's user, with sizes in MiB. If null, only the parameters are verified. */
  readonly disks: readonly { readonly path: string; readonly size: number }[] | null;
  /** Time limit for the OS installation. */
  readonly seconds: number;
}

/** A container with this many disks, including its root file system, or a program with this directory. */
export type PauseTarget = { readonly disks: number } | { readonly home: string };

/** Pauses an instance's writes for at most `seconds`. agent/privileged/pause-writes.ts takes over the connection. */
export type PauseRequest = PauseTarget & {
  readonly do: "pause";
  readonly unit: string;
  readonly seconds: number;
};
export const PAUSE_S_MAX = 3600;

/** The requests whose connection the root helper hands to another process. */
export type StreamingRequest = InstallOsRequest | PauseRequest;

/** Any other request to the root helper. */
export type PrivilegedRequest =
  | StartUnitRequest
  | OwnServiceRequest
  | SignalUnitRequest
  | ReclaimFilesRequest
  | UnitStatusRequest
  | NoteRequest
  | DiskUsageRequest
  | SetLimitsRequest
  | FenceRequest
  | NetworkRequest
  | MapsRequest
  | TapRequest
  | VolumeRequest
  | ContainerVolumeRequest
  | LvmRequest;

/** In a response, says that the root helper serves further requests on this connection. 0.6.0's does so only on request. */
export interface KeepAlive {
  readonly keepAlive?: boolean;
}

export interface PrivilegedResponse {
  readonly error?: string;
  /** Id of the process that was started or is still running. */
  readonly pid?: number;
  readonly exit?: UnitExit;
  /** `exit` for a 0.6.0 agent, which uses this helper from the unpacking of the package until its restart. */
  readonly ended?: string;
  /** Set if the unit ended because the kernel killed one of its processes for lack of memory. */
  readonly isOutOfMemory?: true;
  /** Exit time in milliseconds since the epoch. */
  readonly at?: number;
  readonly output?: string;
  readonly tunnel?: TunnelState;
  /** Journal cursor at the end of `output`. */
  readonly cursor?: string;
  /** Disk space used by the systemd unit's user. */
  readonly bytes?: number;
}

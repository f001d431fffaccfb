import type { Duplex } from "node:stream";

import type { InstanceUsage } from "#agent/ports/instances.ts";
import type { Container, VolumeMount, ContainerNetwork } from "#agent/ports/privileged.ts";
import type { ResolvedNic } from "#shared/instances/nics.ts";
import type { MigrationRole } from "#shared/instances/migration-outcome.ts";
import type { DiskForm, FurtherPorts, InstanceKind, InstanceReport } from "#shared/model/instance-reports.ts";
import type { Instance, InstanceOptions } from "#shared/registry/records/instance.ts";
import type { Delivery } from "./delivered-secrets.ts";
import type { Listening } from "#shared/instances/listen-addresses.ts";
import type { PauseOptions, WritePause } from "./write-pause.ts";

/** Prefix of agent-owned temporary directories of an instance. The guest's user cannot plant files there. */
export const SCRATCH_PREFIX = "scratch-";
/** Prefix of the root file system of a container without a root disk. Each host makes its own, so it is never archived. */
export const ROOT_FILE_PREFIX = "root-";

/** The socket at which a program takes the commands of health checks. It is never archived. */
export const CHECK_SOCKET = "check.sock";

/** The socket at which an instance takes users' commands; see agent/privileged/exec.pl. */
export const EXEC_SOCKET = "exec.sock";
/** Where a container has its init process, the one program that is in every container. */
export const CONTAINER_INIT_PATH = "/dev/init";

/** A connection that runs one health check, and the command to send on it. */
export interface CheckConnection {
  readonly socket: Duplex;
  readonly command: readonly string[];
}

/** An instance's resource limits. Memory is in MiB. */
export interface Limits {
  readonly memory: number;
  readonly vcpus: number;
}

export interface InstancePaths {
  /** The instance's working directory. */
  readonly home: string;
  readonly disks: readonly {
    readonly uuid: string;
    readonly path: string;
    readonly size: number;
    /** The path of a container's volume. */
    readonly mount?: string;
  }[];
  /** The disk format. Raw files if omitted. */
  readonly form?: DiskForm;
}

/** An instance's desired configuration, from the registry. */
export interface DesiredInstance
  extends
    Limits,
    InstanceOptions,
    Pick<Instance, "uuid" | "name" | "system" | "nics" | "params" | "installed"> {
  /** Log index of the registry command that requested this run of the instance; see `Instance`. */
  readonly run: number;
  /** The instance's `nics`, resolved against this host's networks. */
  readonly resolvedNics: readonly ResolvedNic[];
  /** Set if the disks have or may get a replica. The VM then starts paused until it is released. */
  readonly isMirrored?: true;
  /** Set if the instance runs no command of its own, and only waits for a user's. */
  readonly awaitsCommand?: true;
}

/** A program that the VM or container driver passes to a runner. */
interface Program {
  /** Builds the program's command line, given the instance's port and the directory of its secret files. */
  readonly command: (port: number, secretsDirectory: string) => readonly [string, ...string[]];
  /** The system user to run as; see `ImageSetting`. */
  readonly user: string | null;
  /** Set if the program needs access to the virtualization devices. */
  readonly isMachine?: true;
  readonly container?: Container;
}

/** What an instance gets from the registry's secrets and images at its start. */
export interface Provisions extends Partial<Listening> {
  readonly environment: Readonly<Record<string, string>>;
  /** The instance's parameters in clear text. */
  readonly params: Instance["params"];
  /** File contents in base64, by the variable that gets the file's path. */
  readonly secretFiles: Readonly<Record<string, string>>;
  /** The contents of a container's files in base64, by path. */
  readonly mountedFiles?: Readonly<Record<string, string>>;
  /** Adds a container to the workloads' network, once its ports are known. Absent if it has no network of its own. */
  readonly attach?: (ports: AssignedPorts) => Promise<ContainerNetwork>;
  /** Kept with the process, and returned in its `RunningStatus`. */
  readonly delivery?: Delivery;
  /** The directory to mount as /run/image. */
  readonly imageDirectory?: string;
  /** Set if API users chose code that the instance runs, so it must never run as the agent's or a configured user. */
  readonly needsIsolation: boolean;
  /** Set if API users may choose the instance's commands, because its image is from the registry. */
  readonly takesCommands?: boolean;
}

export type Provide = (instance: Instance, signal: AbortSignal) => Promise<Provisions>;

export interface LaunchSpec extends DesiredInstance, InstancePaths, Partial<Omit<Provisions, "params">> {
  /** The program to launch. Defaults to the one configured for the instance's image. */
  readonly program?: Program;
  /** A container's volumes that are served as devices. Those of its own are among its `disks` too. */
  readonly volumeMounts?: readonly VolumeMount[];
  /**
   * Lease expiry in milliseconds since boot. The instance must not start later, however long the start is delayed. Null
   * if it needs no lease.
   */
  readonly untilMs: number | null;
}

/** Whether a container gets one of its disks as a volume's device, and so not as a file. */
export function isOnDevice(
  { mount }: InstancePaths["disks"][number],
  { volumeMounts = [] }: LaunchSpec,
): boolean {
  return volumeMounts.some(({ path }) => path === mount);
}

/** An instance's ports on its host, and a container's own address. */
export interface AssignedPorts {
  readonly port: number;
  readonly furtherPorts?: FurtherPorts;
  readonly address?: string;
}

export interface RunningStatus
  extends Limits, Partial<AssignedPorts>, Pick<InstanceReport, "missingDefaults"> {
  readonly state: "up";
  readonly run: number;
  /** Set while the process uses more than its memory limit, which nothing enforces. */
  readonly isOverLimit?: true;
  /** Absent if an agent before 0.5.0 started the process. */
  readonly delivery?: Delivery;
  /** Set if the VM is or was the source or target of a migration, in which case it may be paused. */
  readonly migration?: MigrationRole;
  /** Set if the process runs no guest and only receives writes for the disk replica of this epoch. */
  readonly replicaEpoch?: number;
}

/** An instance's actual state on this host, regardless of which agent run started it. */
export type DriverStatus = { readonly state: "absent" } | RunningStatus | ExitedStatus;

/** Status of an exited instance. `well` means that it exited on its own and successfully. */
export interface ExitedStatus {
  readonly state: "ended";
  readonly run: number;
  readonly well: boolean;
  readonly why: string;
  /** The exit code. Omitted if unknown or if a signal killed the process. */
  readonly code?: number;
  /** Exit time in Unix milliseconds, if it was recorded. */
  readonly at?: number;
  readonly outputTail?: string;
}

/**
 * Runs instances of one kind on this host. Instances outlive the agent, which adopts them after a restart from the
 * state in their directories. Every instance process has `MUSTER_INSTANCE` set to that directory, so that the fence
 * script can find it.
 */
export interface Driver extends AsyncDisposable {
  readonly kind: InstanceKind;
  /** Returns the UUIDs of all instances for which the driver has state. */
  list(): Promise<readonly string[]>;
  inspect(uuid: string): Promise<DriverStatus>;
  /**
   * Starts a stopped instance. Resolves once it runs and could be adopted after an agent restart. Rejects with a
   * message meant for operators.
   */
  start(launch: LaunchSpec): Promise<RunningStatus>;
  /** Requests a graceful stop, which the instance may delay or ignore. */
  requestStop(uuid: string): Promise<void>;
  /** Kills the instance and its child processes, and resolves once all are gone. Idempotent. */
  kill(uuid: string): Promise<void>;
  /** Kills the instance, which stays down until it is explicitly started. `why` is reported as the reason. */
  killAndKeepStopped(uuid: string, why: string): Promise<void>;
  /** Returns the host disk space that the instance uses in `directory`, including its own disks. */
  diskUsageBytes(uuid: string, directory: string): Promise<number>;
  /** Applies an instance's memory and CPU limits. Returns false if they only take effect at its next start. */
  setLimits(uuid: string, limits: Limits): Promise<boolean>;
  usage(): Promise<readonly InstanceUsage[]>;
  /** Removes the driver's recorded state of a stopped instance. */
  clearState(uuid: string): Promise<void>;
  /** Permanently removes a stopped instance's recorded state and output. */
  remove(uuid: string): Promise<void>;
  /** Installs the instance's image on new disks. If a driver omits this, the disks stay empty. */
  install?(
    desired: Pick<DesiredInstance, "system" | "params">,
    paths: InstancePaths,
    signal: AbortSignal,
  ): Promise<void>;
  /** Adds a line to a stopped instance's output. The driver of programs also keeps that of VMs and containers. */
  appendOutput?(uuid: string, line: string): Promise<void>;
  /** Returns whether a running container has got past the filling of its volumes, which `start` does not wait for. */
  hasFilledVolumes?(uuid: string): Promise<boolean>;
  /** Makes an image ready on this host, so that a later `install` is quick. */
  prepareImage?(image: string, signal: AbortSignal): Promise<void>;
  /**
   * Applies disk and NIC changes to a running instance, which keeps running if this rejects. If a driver omits this,
   * changes take effect at the next start.
   */
  hotPlug?(desired: DesiredInstance, disks: Instance["disks"], hooks: HotPlugHooks): Promise<void>;
  /** Resumes a VM on this host after its migration has ended with this host as the owner. */
  finishMigration?(uuid: string): Promise<void>;
  /** Waits for in-flight writes to the instance's disk replica on this host. */
  drainReplica?(uuid: string): Promise<void>;
}

/** The user that a program runs as: a systemd unit's user, or a numeric UID. */
export type Owner = { readonly unit: string } | { readonly uid: number };

/** A chunk of program output and the cursor that follows it. */
export interface OutputChunk {
  readonly data: Buffer;
  readonly next: string;
}

/** A driver that runs programs, including those of the VM and container drivers. */
export interface Runner extends Driver {
  /** Returns the first process of a running instance, or null. */
  pidOf(uuid: string): Promise<number | null>;
  /** Returns the user that the instance will run as, given the `user` of its `ImageSetting`. */
  ownerOf(of: Pick<LaunchSpec, "uuid" | "home">, user: string | null): Promise<Owner>;
  /** Reads an instance's output after a cursor from an earlier call or, given null, from shortly before its end. */
  readOutput(uuid: string, after: string | null): Promise<OutputChunk>;
  /** Connects to a program to run a health check's command. Rejects if it takes none. */
  connectForCheck(uuid: string, command: readonly string[]): Promise<CheckConnection>;
  /** Pauses the writes of a running program or container. */
  pauseWrites(uuid: string, options: PauseOptions): Promise<WritePause>;
  /** Adds a `Delivery` to a process that was started without one. The next start discards it. */
  recordDelivery(uuid: string, delivery: Delivery): Promise<void>;
}

export type Drivers = Readonly<Record<InstanceKind, Driver>>;

export interface HotPlugHooks {
  /** Brings the instance's disks on this host in line with the registry. */
  readonly ensureDisks: () => Promise<InstancePaths>;
  /** Called before a device is removed. Rejects unless the current registry still requires the removal. */
  readonly confirm: () => Promise<void>;
}

import type { Usage } from "#shared/contract/instances.ts";
import type { RetainedFiles } from "#shared/model/retained-files.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { HostInstances, InstanceKind } from "#shared/model/instance-reports.ts";
import type { ImageFile } from "#shared/model/images.ts";
import type { HealthMap } from "#shared/model/health.ts";

/** Initial content of a guest's first disk: raw or qcow2 for a VM, a file archive for a container. */
export interface Image {
  /** Path or URL of the guest image. */
  readonly source: string;
  /** The image's SHA-256 or SHA-512 in hex. Null for a local file, which is used unverified. */
  readonly checksum: string | null;
  /** Set if the image is from the registry. */
  readonly stored?: Pick<ImageFile, "checksum" | "url">;
  /** Set if the file is the manifest of a container image: the checksums of its configuration and layers. */
  readonly blobs?: readonly string[];
}

/** How a VM boots. With neither image nor kernel, it boots whatever is already on its disks. */
export interface Boot {
  readonly image: Image | null;
  /** Host files for direct kernel boot. If null, the VM boots from its first disk. */
  readonly kernel: { readonly path: string; readonly initrd: string | null; readonly args: string } | null;
}

/** One of Ganeti's OS definitions. */
export interface DefinitionSetting {
  readonly directory: string;
  readonly timeoutMs: number;
}

/** A program or OS that this host's configuration allows instances to run. */
export interface ImageSetting {
  /** Name of the program or OS, unique per host. Hosts that offer the same one use the same name. */
  readonly name: string;
  readonly kind: InstanceKind;
  /** Program and arguments, run without a shell. Null if there is nothing to run. */
  readonly command: readonly [string, ...string[]] | null;
  /** User to run as. Null means the agent's user. */
  readonly user: string | null;
  /** The image or kernel to boot from. VMs and containers only. */
  readonly boot?: Boot;
  /** OS definition that populates a VM's disks instead of an image. */
  readonly definition?: DefinitionSetting;
}

/** `import` fills an empty volume from an archive, and `replace` any volume. */
export const VOLUME_TRANSFER_KINDS = ["import", "replace", "export"] as const;
export type VolumeTransferKind = (typeof VOLUME_TRANSFER_KINDS)[number];

export const isVolumeTransfer = (kind: string): kind is VolumeTransferKind =>
  VOLUME_TRANSFER_KINDS.some((one) => one === kind);

/**
 * The kinds of console. `output` shows what a program or a container prints; `exec` runs a command. A transfer's
 * session belongs to a volume instead of an instance.
 */
export type ConsoleKind = "serial" | "vnc" | "output" | "exec" | VolumeTransferKind;

/** A user's command for the one-off instance that waits for it. */
export interface AttachedCommand {
  readonly command: readonly string[];
  readonly terminal?: { readonly rows: number; readonly columns: number };
}

/** A chunk of console output. See `ConsolePiece`. */
export type ConsoleOutput = { readonly data: string; readonly next: number; readonly ended: string | null };

/** Consoles of the instances on any host. Bytes are in base64. All reject with an AppError. */
export interface Consoles {
  /** Opens a console session and returns its id. Except for `exec` and transfers, an existing one is disconnected. */
  open(host: MemberId, uuid: string, kind: ConsoleKind, attached?: AttachedCommand): Promise<string>;
  /** Returns a console's output after byte offset `from`. Long-polls if there is none yet. */
  read(host: MemberId, session: string, from: number): Promise<ConsoleOutput>;
  write(host: MemberId, session: string, data: string): Promise<void>;
  close(host: MemberId, session: string): Promise<void>;
}

/**
 * Resource usage of a running instance, in bytes (`processor` in seconds). All fields except `memory` and `stored` are
 * cumulative since its start. Absent means unknown.
 */
export interface InstanceUsage {
  readonly uuid: string;
  readonly memory?: number;
  readonly processor?: number;
  readonly stored?: number;
  readonly read?: number;
  readonly written?: number;
  readonly received?: number;
  readonly sent?: number;
}

/** A host's resource usage by instance uuid. `silent` means that its agent did not respond. */
export type HostUsage = ReadonlyMap<string, Usage> | "silent";

/** Queries the resource usage of instances on any host. */
export interface Usages {
  /** Fetches an instance's usage within seconds; a null `uuid` selects all running on the host. Never rejects. */
  on(host: MemberId, uuid: string | null): Promise<HostUsage>;
}

/** Queries the files that any host has retained of its instances. */
export interface RetainedFileListing {
  /** Lists a host's files within seconds: all, or those with this ID or instance name. Null if it does not respond. */
  on(host: MemberId, match: string | null): Promise<readonly RetainedFiles[] | null>;
}

export interface LocalInstances {
  /** Returns the instance status that is published to other hosts. */
  reports(): HostInstances;
  /** Subscribes to changes in this host's instance reports, except changes in memory usage. */
  onChange(listener: () => void): Disposable;
}

/** What this host's load balancer has passed to a workload since it last reloaded. */
export interface BalancerTraffic {
  /** The process that has counted, and its name for these counters. */
  readonly worker: string | null;
  readonly pool: string;
  /** The ID of the scaling group or instance; null while an address has no target. */
  readonly workload: string | null;
  readonly name: string;
  readonly entrance: string;
  readonly requests: number;
  readonly errors: number;
  /** The number of HTTP responses by class of status, such as `2xx`. */
  readonly responses: Readonly<Record<string, number>>;
  /** Null unless the workload speaks HTTP. */
  readonly responseMs: { readonly mean: number; readonly max: number } | null;
}

/** Runs health checks inside this host's instances. Both methods reject with a message for operators. */
export interface InsideChecks {
  /** Returns the `HEALTHCHECK` of a container's image. It has no command if the image says `NONE`. */
  imageCheckOf(uuid: string, signal: AbortSignal): Promise<HealthMap>;
  /** Runs a check's command. Returns why it has failed, with secrets masked, or null. Aborting kills its processes. */
  run(uuid: string, check: HealthMap, signal: AbortSignal): Promise<string | null>;
}

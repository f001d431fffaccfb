import type { Usage } from "#shared/contract/instances.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { HostInstances, InstanceKind } from "#shared/model/instances.ts";

/** What the first disk of a new guest gets: raw or qcow2 for a virtual machine, an archive of files for a container. */
export interface Image {
  /** A path, or a URL. */
  readonly source: string;
  /** SHA-256 or SHA-512, in hex. Null: of a file, which is taken as it is. */
  readonly checksum: string | null;
}

/** How a virtual machine comes up; with neither it has what somebody has put on its disks. */
export interface Boot {
  readonly image: Image | null;
  /** Files of the host. Null: it boots from its first disk. */
  readonly kernel: { readonly path: string; readonly initrd: string | null; readonly args: string } | null;
}

/** One of Ganeti's OS definitions. */
export interface DefinitionSetting {
  readonly folder: string;
  /** Longest that its scripts may take for one instance. */
  readonly timeoutMs: number;
}

/** Something that this host's configuration lets instances run. */
export interface SystemSetting {
  /** Unique on its host; hosts that can run the same call it the same. */
  readonly name: string;
  readonly kind: InstanceKind;
  /** The program and its arguments; no shell reads them. Null: there is nothing to run. */
  readonly command: readonly [string, ...string[]] | null;
  /** Who it runs as; null: the agent's own user. */
  readonly user: string | null;
  /** Of virtual machines and containers alone. */
  readonly boot?: Boot;
  /** What fills the disks of a virtual machine in place of an image. */
  readonly definition?: DefinitionSetting;
}

/** `output`: what a program or a container prints. */
export type ConsoleKind = "serial" | "vnc" | "output";

/** See ConsolePiece. */
export type ConsoleOutput = { readonly data: string; readonly next: number; readonly ended: string | null };

/** Consoles of the instances on any host. Bytes are in base64. All reject with an AppError. */
export interface Consoles {
  /** Answers with the name of a session. Whoever had that console loses it. */
  open(host: MemberId, uuid: string, kind: ConsoleKind): Promise<string>;
  /** What has come after so many bytes; waits for a while where that is nothing. */
  read(host: MemberId, session: string, from: number): Promise<ConsoleOutput>;
  write(host: MemberId, session: string, data: string): Promise<void>;
  close(host: MemberId, session: string): Promise<void>;
}

/** What an instance uses that runs. Bytes; the processor in seconds. All but `memory` and `stored` are sums since its start. Left out: nobody can tell. */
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

/** By the uuids of its instances. `older`: its agent does not know the question. */
export type HostUsage = ReadonlyMap<string, Usage> | "older" | "silent";

/** What instances use, on any host. */
export interface Usages {
  /** Resolves within seconds, and never rejects. @param uuid null: of all that run there */
  on(host: MemberId, uuid: string | null): Promise<HostUsage>;
}

/** The instances on this host. */
export interface LocalInstances {
  /** What others are told. */
  reports(): HostInstances;
  /** Called when that has changed, but for the memory in use. */
  onChange(listener: () => void): Disposable;
}

import type { Instance } from "#shared/registry/records/instance.ts";

/** With this begins a folder of the agent's, in that of an instance, for what is unfinished. What a guest's user plants beside it cannot get in there. */
export const SCRATCH = "scratch-";

/** Size in MiB. */
export type Disk = Pick<Instance["disks"][number], "uuid" | "size">;

/** Whose disks they are. */
export interface Holder {
  readonly uuid: string;
  /** Has its home, and all else of it that is a file. */
  readonly folder: string;
}

/**
 * Where disks lie, and in which form. Whatever that is, a disk is installed, and travels at rest, as a raw file (`rawFileOf`): so nothing that came from
 * elsewhere is ever taken for more than the bytes that a guest sees.
 */
export interface DiskStore {
  /** What a program opens. */
  pathOf(of: Holder, disk: string): string;
  /** Those that are there by their uuids, each with how much of it can be used as it is. MiB. */
  list(of: Holder): Promise<ReadonlyMap<string, number>>;
  /** Makes one that is not there, or larger one that is. What is new reads as zeros. */
  make(of: Holder, disk: Disk, how: Making): Promise<void>;
  /** Also where there is none. */
  remove(of: Holder, disk: string): Promise<void>;
  /** What one takes of the file system of that folder. Bytes. */
  taken(of: Holder, disk: string): Promise<number>;
  /** Left out: its disks are those raw files. */
  readonly raw?: {
    /** Makes a disk anew, with what the file has; it would be there after a power cut. */
    read(of: Holder, disk: Disk, file: string): Promise<void>;
    /** Makes the file, with holes for zeros. Nobody may write to the disk meanwhile. */
    write(of: Holder, disk: string, file: string, signal: AbortSignal): Promise<void>;
  };
}

export interface Making {
  /** False: it is there, and if it goes just now, nobody gets an empty one in its place. */
  readonly isNew: boolean;
  /** A machine has it open, and is told of its new size afterwards. */
  readonly isInUse: boolean;
}

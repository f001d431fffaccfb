import type { Instance } from "#shared/registry/records/instance.ts";

/** An instance disk's UUID and its size in MiB. */
export type Disk = Pick<Instance["disks"][number], "uuid" | "size">;

/** The instance that the disks belong to. */
export interface DiskOwner {
  readonly uuid: string;
  /** Contains the instance's home directory and all its other files. */
  readonly directory: string;
}

/**
 * A storage backend for disks. With every backend, disks are installed and transferred offline as raw files
 * (`rawFileOf`), so foreign data is only ever treated as guest-visible bytes.
 */
export interface DiskStore {
  /** Returns the path at which a program opens the disk. */
  pathOf(owner: DiskOwner, disk: string): string;
  /** Returns the usable size in MiB of each existing disk, by UUID. */
  list(owner: DiskOwner): Promise<ReadonlyMap<string, number>>;
  /** Creates a missing disk or grows an existing one. New space reads as zeros. */
  ensure(owner: DiskOwner, disk: Disk, options: EnsureDiskOptions): Promise<void>;
  /** Deletes a disk. Succeeds even if it does not exist. */
  remove(owner: DiskOwner, disk: string): Promise<void>;
  /** Returns the space that a disk occupies on the file system of the instance's directory. */
  allocatedBytes(owner: DiskOwner, disk: string): Promise<number>;
  /** Conversion from and to raw files. Omitted if the store's disks already are raw files. */
  readonly raw?: {
    /** Recreates a disk from a raw file and syncs it to storage. */
    read(owner: DiskOwner, disk: Disk, file: string): Promise<void>;
    /** Dumps a disk to a sparse raw file. The disk must not be written to meanwhile. */
    write(owner: DiskOwner, disk: string, file: string, signal: AbortSignal): Promise<void>;
  };
}

export interface EnsureDiskOptions {
  /** Whether the disk may be created. If false it must exist, so one just deleted is not recreated empty. */
  readonly isNew: boolean;
  /** Whether a VM has the disk open. The VM is notified of the new size afterwards. */
  readonly isInUse: boolean;
}

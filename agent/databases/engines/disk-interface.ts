/** What an engine contributes to keeping a database within its share of a disk. See shared/databases/disk-pressure.ts. */
export interface DiskControl {
  /** Returns the size of the database's files. Absent if the agent can read them. */
  readonly usedBytes?: () => Promise<number>;
  /** Begins to remove the logs and the deleted data that it can do without. That may take `bytesMax` for a while. */
  readonly reclaim: (bytesMax: number) => Promise<void>;
  /** Ends the long statements that are writing. Absent if the engine has none. */
  readonly endBulkWrites?: () => Promise<void>;
}

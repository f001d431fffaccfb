import type { MemberId } from "#shared/lib/ids.ts";
import type { LeftoverDirectory } from "#shared/model/leftovers.ts";

/** This host's leftover directories of one kind. */
export interface LeftoverPaths {
  /** Returns only directories that this cluster wrote, and that nothing runs in. */
  leftoverPaths(): Promise<readonly string[]>;
  onDeleted?(): Promise<void>;
}

/** Queries the leftover directories of any host. */
export interface LeftoverListing {
  /** Lists a host's directories within seconds. Null if it does not respond. */
  on(host: MemberId): Promise<readonly LeftoverDirectory[] | null>;
}

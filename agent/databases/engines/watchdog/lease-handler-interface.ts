import type { Lease } from "#agent/databases/engines/engine-interface.ts";
import type { Delegation } from "#shared/databases/ha/failsafe-renewer.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { LeaseRecipient } from "./messages.ts";

/** An engine's part of the lease watchdog, for all its databases on the host. It must import little: see `SMALL_NODE`. */
export interface LeaseHandler<Kind extends EngineKind> {
  /**
   * Passes on a failsafe lease.
   *
   * @param isUnattended Whether no agent is left to lift the fence of an earlier expiry.
   */
  extend(recipient: LeaseRecipient<Kind>, lease: Lease, isUnattended: boolean): Promise<void>;
  /** Resolves once nothing can act on the database's earlier delegation. */
  delegate(recipient: LeaseRecipient<Kind>, delegation: Delegation | null): Promise<void>;
  /** Null if the engine fences itself when its lease expires. */
  readonly enforcement: LeaseEnforcement | null;
}

/** Fences the databases of an engine that cannot fence itself. */
export interface LeaseEnforcement {
  /** Reads what the previous watchdog stored. The arguments are those of `StoredEntries.load`. */
  load(predecessor: string | null, owner: string): Promise<void>;
  /** Continues with the leases that `load` found. */
  resume(): Promise<void>;
  /** Stores the leases again if their file is missing or outdated. */
  repair(): Promise<void>;
  /** Leaves the stored leases to another watchdog. */
  close(): void;
  /** Returns how long every database is safe without a watchdog. */
  safeForMs(): Promise<number>;
}

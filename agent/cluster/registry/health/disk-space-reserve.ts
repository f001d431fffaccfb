import type { Log } from "#agent/ports/log.ts";
import type { StoreDisk } from "#agent/ports/cluster-stores.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import { RPC } from "#agent/cluster/registry/protocol/rpc-schemas.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** On a small disk this share is kept free instead of the configured reserve, which could be the whole disk. */
const RESERVE_SHARE = 0.05;
const QUERY_TIMEOUT_MS = 1000;
const TRANSFER_TIMEOUT_MS = 2000;

export interface Leader {
  readonly leads: boolean;
  otherVoters(): readonly MemberId[];
  transfer(timeoutMs: number, among: ReadonlySet<MemberId>): Promise<void>;
}

interface Deps {
  readonly disk: Pick<StoreDisk, "path" | "space">;
  readonly transport: Pick<Transport, "self" | "request">;
  readonly log: Log;
}

/**
 * Keeps a reserve of free disk space. A leader whose disk falls below the reserve transfers leadership to a voter that has space. If
 * there is none it refuses new commands, so that the reserve is left for those under way. Followers continue until a write fails.
 */
export class DiskSpace {
  readonly #deps: Deps;
  readonly #options: { readonly reserveBytes: number };
  #free = Number.POSITIVE_INFINITY;
  #needed = 0;
  /** Whether no other voter has enough disk space to take over leadership. */
  #noTransferTarget = false;
  #measuring = false;

  constructor(deps: Deps, options: { readonly reserveBytes: number }) {
    this.#deps = deps;
    this.#options = options;
  }

  get enough(): boolean {
    return this.#free >= this.#needed;
  }

  /** Whether this agent, if it leads, refuses new commands for lack of disk space. */
  get refuses(): boolean {
    return !this.enough && this.#noTransferTarget;
  }

  error(host: string): AppError<"disk_full"> {
    const { disk } = this.#deps;
    const free_bytes = Number.isFinite(this.#free) ? this.#free : 0;
    return new AppError("disk_full", { host, path: disk.path, free_bytes, needed_bytes: this.#needed });
  }

  /** Measures free space. Failures are ignored, since a full disk will also show up as a failed write. */
  async measure(): Promise<void> {
    const { disk, log } = this.#deps;
    if (this.#measuring) return; // The previous free space query is blocked on the file system.
    this.#measuring = true;
    const before = this.enough;
    try {
      const { freeBytes, totalBytes } = await disk.space();
      this.#free = freeBytes;
      this.#needed = Math.min(this.#options.reserveBytes, Math.floor(totalBytes * RESERVE_SHARE));
    } catch (error) {
      log.debug({ path: disk.path, err: error }, "failed to measure free disk space");
    } finally {
      this.#measuring = false;
    }
    if (this.enough) this.#noTransferTarget = false;
    if (this.enough === before) return;
    const facts = { path: disk.path, free_bytes: this.#free, needed_bytes: this.#needed };
    if (this.enough) log.info(facts, "disk has enough free space again");
    else log.error(facts, "the disk is almost full; free up space before writes fail");
  }

  /** Transfers leadership to a voter with disk space. */
  async moveLeader(leader: Leader): Promise<void> {
    const voters = leader.otherVoters();
    const responses = await Promise.all(voters.map((peer) => this.#hasSpace(peer)));
    const eligible = new Set(voters.filter((_, i) => responses[i] === true));
    if (eligible.size > 0) await leader.transfer(TRANSFER_TIMEOUT_MS, eligible);
    this.#noTransferTarget = leader.leads;
  }

  /** Returns whether the voter has disk space. One that lacks the method or does not respond counts as full. */
  async #hasSpace(peer: MemberId): Promise<boolean> {
    try {
      return (await RPC.diskSpace.call(this.#deps.transport, peer, {}, { timeoutMs: QUERY_TIMEOUT_MS })).room;
    } catch (error) {
      this.#deps.log.debug({ peer, err: error }, "failed to query a voter's disk space");
      return false;
    }
  }
}

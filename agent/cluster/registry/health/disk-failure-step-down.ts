import type { MonitoredConsensus } from "./disk-monitor.ts";
import type { Log } from "#agent/ports/log.ts";
import type { RegistryStatus } from "#agent/ports/registry.ts";
import type { WriteFailed } from "#agent/ports/cluster-stores.ts";
import type { StatusTracker } from "#agent/cluster/registry/following/consensus-status-tracker.ts";
import type { LeadershipTransfer } from "#agent/cluster/registry/leading/leadership-transfer.ts";
import type { ConsensusLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** How long a leader with a hung disk tries to transfer leadership before it stops sending messages. */
const TRANSFER_MS = 1000;

interface Deps {
  readonly loop: Pick<
    ConsensusLoop,
    "status" | "ended" | "silent" | "waitsMs" | "savedAtMs" | "failure" | "suspendUntil" | "fail"
  >;
  readonly transfer: Pick<LeadershipTransfer, "toAny">;
  readonly tracker: Pick<StatusTracker, "status">;
  readonly log: Log;
}

/** Exposes consensus to the disk monitor, and gives up leadership when the disk hangs or fails. */
export class DiskFailover implements MonitoredConsensus {
  readonly #deps: Deps;
  readonly #self: MemberId;
  #steppingDown = false;

  constructor(deps: Deps, options: { readonly self: MemberId }) {
    this.#deps = deps;
    this.#self = options.self;
  }

  get leads(): boolean {
    const { loop } = this.#deps;
    return loop.status.role === "leader" && !loop.ended && !loop.silent;
  }

  get waitsMs(): number {
    return this.#deps.loop.waitsMs;
  }

  get savedAtMs(): number {
    return this.#deps.loop.savedAtMs;
  }

  get failure(): WriteFailed | null {
    return this.#deps.loop.failure;
  }

  status(): RegistryStatus {
    return this.#deps.tracker.status();
  }

  otherVoters(): readonly MemberId[] {
    return this.#deps.loop.status.config.voters.filter((peer) => peer !== this.#self);
  }

  transfer(timeoutMs: number, among: ReadonlySet<MemberId>): Promise<void> {
    return this.#deps.transfer.toAny(timeoutMs, among);
  }

  fail(error: Error): void {
    this.#deps.loop.fail(error);
  }

  stepDown(until: Promise<unknown>): void {
    if (this.#steppingDown) return;
    this.#steppingDown = true;
    this.#deps.log.error({}, "disk is hung; giving up leadership");
    void this.#stepDown(until).finally(() => {
      this.#steppingDown = false;
    });
  }

  async #stepDown(until: Promise<unknown>): Promise<void> {
    await this.#deps.transfer.toAny(TRANSFER_MS);
    if (this.leads) this.#deps.loop.suspendUntil(until);
    await until;
  }
}

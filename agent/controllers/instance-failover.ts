import type { Controller, ControllerView } from "#agent/ports/controllers.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { hasActiveSiblingElsewhere } from "#shared/scaling-groups/active-siblings.ts";
import { isRebooting } from "#shared/instances/cluster-view.ts";
import { allocate } from "#shared/instances/host-selection.ts";
import { nextFailoverStep } from "#shared/instances/failover.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { INSTANCE_LEASE_MS } from "#shared/lib/limits.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import { diskOwnerOf } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { FailureDetector } from "./failure-detector.ts";
import { PlacementLock } from "./placement-lock.ts";
import { ReplacementPace } from "./replacement-pace.ts";
import { FailoverTracker } from "./failover-lease-tracker.ts";

/** Limit on concurrent instance reassignments, since a whole site can go down at once. */
const CHANGES_MAX = 64;
const RETRY_MS = 2000;
/** The longest that a host counts as silent before it was found to be down. */
const DETECTION_MS_MAX = 8000;
/** How long after its last lease request a host may still use the lease, allowing for clock drift. */
export const INSTANCE_RELEASE_MS_MAX = INSTANCE_LEASE_MS + 300;

type HostCommand = Extract<Command, { readonly type: keyof typeof LOG_TEXTS }>;

const LOG_TEXTS = {
  "instance.release": "unassigned an instance from a lost host",
  "instance.place": "assigned an instance to a new host",
  "instance.abandon": "abandoned an instance on a lost host; its scaling group creates a new one",
};

interface Deps {
  readonly registry: Pick<Registry, "submit" | "status">;
  readonly membership: Pick<Membership, "self" | "view">;
  readonly log: Log;
  readonly placing?: PlacementLock;
}

/**
 * Assigns a host to instances that have none or whose host is lost, as decided by shared/instances/failover.ts. An
 * instance is reassigned only after its former host confirms that it stopped, or its lease expires by this leader's
 * clock.
 */
export class InstanceFailoverController implements Controller {
  readonly #deps: Deps;
  readonly #detector: FailureDetector;
  readonly #placementLock: PlacementLock;
  readonly #pace: ReplacementPace;
  /** Instances with no host or a lost host. */
  readonly #trackers = new Map<string, FailoverTracker>();
  /** Instances for which the lack of a suitable host has been logged. */
  readonly #warned = new Set<string>();
  /** Instances whose migration is being aborted. */
  readonly #aborting = new Set<string>();
  #changes = 0;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#detector = new FailureDetector(deps);
    this.#placementLock = deps.placing ?? new PlacementLock();
    this.#pace = new ReplacementPace(deps);
  }

  run(view: ControllerView): void {
    const { state, alive, nowMs } = view;
    for (const uuid of this.#trackers.keys()) if (!state.instances.has(uuid)) this.#trackers.delete(uuid);
    this.#detector.observe(view);
    const { quorum } = this.#deps.registry.status();
    const unplaced: Instance[] = [];
    for (const instance of state.instances.values()) {
      const { uuid, host, term } = instance;
      this.#abortStalledMigration(instance);
      if (host !== null && alive.has(host) && state.members.has(host)) {
        if (this.#trackers.delete(uuid)) this.#warned.delete(uuid);
        continue;
      }
      const tracker = this.#trackers.get(uuid) ?? new FailoverTracker(term, nowMs);
      this.#trackers.set(uuid, tracker);
      tracker.observe(term, nowMs);
      if (tracker.isChanging || nowMs < tracker.retryAtMs || this.#changes + unplaced.length >= CHANGES_MAX)
        continue;
      const step = nextFailoverStep(instance, {
        registry: state,
        isMember: (peer) => state.members.has(peer),
        // A host counts as lost only once its lease has expired. A restarting agent returns sooner.
        // The expiry stops a fenced instance, so even an overloaded leader has nothing more to wait for.
        isLost: (peer) =>
          (instance.unfencedAt === undefined ? quorum && !alive.has(peer) : this.#detector.isDown(peer)) &&
          view.lastBarrierMs(peer) + INSTANCE_RELEASE_MS_MAX <= nowMs,
        // In a large cluster, the leader does not hear from each healthy host all the time.
        silentMs: (peer) =>
          Math.min(
            this.#deps.membership.view(peer).lastSeenMsAgo ?? Infinity,
            nowMs - tracker.sinceMs + DETECTION_MS_MAX,
          ),
        awaitsReboot: () => this.#awaitsReboot(instance, view),
        hasLeaseExpired: freeFromMs(instance, tracker, view) <= nowMs,
      });
      if (step === "abandon" && !state.members.has(diskOwnerOf(instance) ?? ""))
        this.#change({ type: "instance.abandon", uuid, term }, tracker, view);
      else if (step === "place" || (step !== null && this.#pace.hasRoom(view))) unplaced.push(instance);
    }
    if (unplaced.length > 0 && this.#placementLock.isFree(this)) this.#place(unplaced, view);
  }

  reset(): void {
    this.#trackers.clear();
    this.#warned.clear();
    this.#detector.reset();
  }

  #awaitsReboot({ uuid, host }: Instance, { state }: ControllerView): boolean {
    if (!isRebooting({ registry: state, membership: this.#deps.membership }, host ?? "")) return false;
    const node = groupNodeOf(state, uuid);
    return node !== undefined && hasActiveSiblingElsewhere(state, node);
  }

  /** Aborts a migration if one side is unresponsive, so the other does not hang. Aborting is always safe. */
  #abortStalledMigration({ uuid, host, migration }: Instance): void {
    if (migration === undefined || this.#aborting.has(uuid)) return;
    if (!this.#detector.isDown(host ?? "") && !this.#detector.isDown(migration.to)) return;
    this.#aborting.add(uuid);
    void this.#deps.registry
      .submit({ type: "instance.stays", uuid, migration: migration.index }, { by: "agent" })
      .catch(() => undefined) // The controller's next run retries aborting the migration.
      .finally(() => this.#aborting.delete(uuid));
  }

  #place(unplaced: readonly Instance[], view: ControllerView): void {
    const { membership, log } = this.#deps;
    const { state, nowMs, alive } = view;
    const found = allocate({ registry: state, membership }, unplaced, { ignorePolicy: true });
    for (const [i, { uuid, name, host, next, source, term, unfencedAt }] of unplaced.entries()) {
      const place = found[i];
      const tracker = this.#trackers.get(uuid) as FailoverTracker;
      // Prefer the host that still has the disks, then an already chosen target.
      const known = source ?? (next !== null && alive.has(next) ? next : null);
      const chosen: MemberId | null = known ?? place?.host?.peer ?? null;
      if (chosen === null || !alive.has(chosen)) {
        tracker.retryAtMs = nowMs + RETRY_MS;
        const reasons = place?.host === null ? place.reasons : [];
        if (!this.#warned.has(uuid)) log.warn({ name, reasons }, "no host can take an instance");
        this.#warned.add(uuid);
        continue;
      }
      // An unfenced instance may still serve, so it is abandoned only if a successor fits.
      const command: HostCommand =
        unfencedAt !== undefined
          ? { type: "instance.abandon", uuid, term }
          : host === null
            ? { type: "instance.place", uuid, term, host: chosen }
            : { type: "instance.release", uuid, term, next: chosen };
      if (command.type === "instance.place" || this.#pace.admits(uuid, view))
        this.#change(command, tracker, view);
    }
  }

  #change(command: HostCommand, tracker: FailoverTracker, { nowMs, term, runAgain }: ControllerView): void {
    tracker.isChanging = true;
    tracker.retryAtMs = nowMs + RETRY_MS;
    this.#changes += 1;
    this.#placementLock.acquire(this);
    void this.#commit(command, (index) => {
      tracker.retryAtMs = 0;
      if (command.type === "instance.release")
        tracker.recordRelease({ mark: index, term, submittedMs: nowMs });
    }).finally(() => {
      tracker.isChanging = false;
      this.#changes -= 1;
      this.#placementLock.release();
      runAgain(0);
    });
  }

  /** Commits the release or placement of an instance. Never rejects. */
  async #commit(command: HostCommand, done: (index: number) => void): Promise<void> {
    const { log, registry } = this.#deps;
    try {
      const { index, result } = await registry.submit(command, { by: "agent" });
      // The instance's record changed; the next run sees the new state.
      if (!result.ok) return;
      log.info({ ...command }, LOG_TEXTS[command.type]);
      done(index);
    } catch (error) {
      log.warn({ instance: command.uuid, err: error }, "failed to reassign an instance");
    }
  }
}

/** Returns the time from which an unassigned instance cannot be running on any host. */
function freeFromMs({ host, former }: Instance, tracker: FailoverTracker, view: ControllerView): number {
  if (host !== null || former === null) return Infinity;
  return tracker.freeFromMs(view, { host: former, leaseMs: INSTANCE_RELEASE_MS_MAX });
}

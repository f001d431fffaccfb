import { Loop } from "#agent/lib/clock/loop.ts";
import type { ImageFileSizes } from "#agent/lib/image-file-sizes.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { findReferences, imagesOfBackups } from "#shared/instances/image-and-secret-references.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { InstanceBackup } from "#shared/model/instance-backups.ts";
import { checksumsOf, versionsByDeployer, type FileSizes } from "#shared/registry/deployers/image-space.ts";
import {
  CROWDED_VERSIONS,
  expiredImageVersions,
  hasImageRetention,
} from "#shared/registry/queries/image-retention.ts";
import { nameOf } from "#shared/registry/queries/members.ts";

const CHECK_INTERVAL_MS = 15_000;
/** How long it is assumed that the backups still need the versions that they needed. */
const RELIST_MS = { complete: 3_600_000, incomplete: 300_000 };
const QUORUM_TIMEOUT_MS = 5000;

interface Deps {
  readonly self: MemberId;
  readonly registry: Pick<Registry, "state" | "status" | "submit" | "readBarrier">;
  readonly membership: ClusterView["membership"];
  /** Lists the backups of all instances, and the names of the hosts that may have others. */
  readonly listBackups: () => Promise<{
    readonly backups: readonly Omit<InstanceBackup, "files">[];
    readonly unreached: readonly string[];
  }>;
  /** Without it, no version is removed for its deployer's space. */
  readonly fileSizes?: Pick<ImageFileSizes, "of">;
  readonly clock: Clock;
  readonly log: Log;
}

/** Removes expired image versions while this host leads. The hosts and the backup store then delete their files. */
export class ImageRetention implements Disposable {
  readonly #deps: Deps;
  readonly #loop: Loop;
  /** The expired versions that had to stay, and the monotonic time of the next attempt. */
  #held = { ids: new Set<string>(), untilMs: 0 };

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#loop = new Loop(deps, () => this.#removeExpired(), {
      everyMs: CHECK_INTERVAL_MS,
      onError: (err) => deps.log.warn({ err }, "failed to remove old image versions"),
    });
  }

  start(): void {
    this.#loop.start();
  }

  [Symbol.dispose](): void {
    this.#loop[Symbol.dispose]();
  }

  get #isActive(): boolean {
    const { registry, self } = this.#deps;
    return registry.status().leader === self && hasImageRetention(registry.state);
  }

  #expired(sizes?: FileSizes, backedUp?: ReadonlySet<string>): string[] {
    const { registry, membership } = this.#deps;
    const { state } = registry;
    if (!this.#isActive) return [];
    // Finding the references reads all instances, which most clusters can skip.
    if (expiredImageVersions(state, new Map(), backedUp, sizes).length === 0) return [];
    // A host's exports are known only from its report.
    const isUnknown = (peer: MemberId): boolean =>
      membership.view(peer).report === null && state.members.get(peer)?.failedAt === null;
    if (state.members.keys().some(isUnknown)) return [];
    return expiredImageVersions(
      state,
      findReferences({ registry: state, membership }).images,
      backedUp,
      sizes,
    );
  }

  async #removeExpired(): Promise<void> {
    const { registry, listBackups, fileSizes, self, clock, log } = this.#deps;
    if (!this.#isActive) return;
    const sizes = await fileSizes?.of(checksumsOf([...versionsByDeployer(registry.state).values()].flat()));
    const candidates = this.#expired(sizes);
    const held = clock.monotonicMs() < this.#held.untilMs ? this.#held.ids : new Set();
    if (candidates.every((id) => held.has(id))) return;
    const { backups, unreached } = await listBackups();
    await registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS });
    // A silent host may have a backup of any version. It stops the removal, unless releases would soon be refused.
    const isCrowded = registry.state.images.size > CROWDED_VERSIONS;
    const mayRemove = isCrowded ? !unreached.includes(nameOf(registry.state, self)) : unreached.length === 0;
    const ids = mayRemove ? this.#expired(sizes, imagesOfBackups(registry.state, backups)) : [];
    if (ids.length > 0) {
      const { result } = await registry.submit({ type: "image.remove", ids }, { by: "agent" });
      if (!result.ok) return;
      log.info({ versions: ids.length, first: ids[0] }, "removed old image versions");
    }
    const untilMs = clock.monotonicMs() + RELIST_MS[mayRemove ? "complete" : "incomplete"];
    this.#held = { ids: new Set(candidates).difference(new Set(ids)), untilMs };
  }
}

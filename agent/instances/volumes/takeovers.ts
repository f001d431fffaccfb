import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { isTakeoverDue } from "#shared/instances/volumes/takeover.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { labelOf, volumeSetsOf, volumesOn, type VolumeSet } from "#shared/registry/queries/volumes.ts";
import type { CopyFile } from "./copy-interface.ts";
import { commit } from "./mirror.ts";

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  readonly file: Pick<CopyFile, "inspect">;
  /** Returns how long a host has been down, or null if it is up. */
  readonly downMs: (peer: MemberId) => number | null;
  /** Returns the time since any of these replicas last received anything, or null if their owner is not connected. */
  readonly silenceOf: (ids: readonly string[]) => Promise<number | null>;
}

/** Takes over the sets of volumes whose replicas are on this host, once their owner is lost. */
export class Takeovers {
  readonly #deps: Deps;
  /** When each owner that is down was last heard, as far as its connections have shown. */
  readonly #heardMs = new Map<MemberId, number>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Returns whether an owner is down. */
  async update(): Promise<boolean> {
    const { registry, self, downMs } = this.#deps;
    const orphans = volumesOn(registry.state, self).replicas.filter(({ host }) => downMs(host) !== null);
    for (const peer of this.#heardMs.keys()) if (downMs(peer) === null) this.#heardMs.delete(peer);
    const byOwner = Map.groupBy(volumeSetsOf(registry.state, orphans), ({ host }) => host);
    await Promise.all([...byOwner].map(([owner, sets]) => this.#takeOverFrom(owner, sets)));
    return orphans.length > 0;
  }

  async #takeOverFrom(owner: MemberId, sets: readonly VolumeSet[]): Promise<void> {
    const { registry, self, clock, log, file, downMs, silenceOf } = this.#deps;
    const silentMs =
      (await silenceOf(sets.flatMap(({ volumes }) => volumes.map(({ id }) => id)))) ?? Infinity;
    this.#heardMs.set(owner, Math.max(this.#heardMs.get(owner) ?? -Infinity, clock.monotonicMs() - silentMs));
    const facts = { downMs: downMs(owner), silentMs: clock.monotonicMs() - (this.#heardMs.get(owner) ?? 0) };
    const due = sets.filter((set) => isTakeoverDue(registry.state, set, self, facts));
    await Promise.all(
      due.map(async ({ volumes }) => {
        for (const one of volumes) if (one.made && (await file.inspect(one)).state !== "whole") return;
        const [volume] = volumes;
        if (volume === undefined) return;
        await commit(registry, { type: "volume.switch", id: volume.id, term: volume.term, to: self });
        log.warn(
          { volume: labelOf(registry.state, volume), from: nameOf(registry.state, owner) },
          "took over a volume from a lost host",
        );
      }),
    );
  }
}

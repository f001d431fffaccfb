import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { isTakeoverDue } from "#shared/instances/volumes/takeover.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { labelOf, volumeSetsOf, volumesOn, type VolumeSet } from "#shared/registry/queries/volumes.ts";
import type { CopyFile } from "./copy-interface.ts";
import { commit } from "./mirror.ts";
import type { OwnerFault } from "#shared/model/volume-reports.ts";
import type { Volume } from "#shared/registry/records/volume.ts";

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  readonly file: Pick<CopyFile, "inspect">;
  /** Returns how long a host has been down, or null if it is up. */
  readonly downMs: (peer: MemberId) => number | null;
  /** Returns the fault that a volume's owner reports, if it is up. */
  readonly faultOf: (volume: Volume) => OwnerFault | undefined;
  /** Returns the time since any of these replicas last received anything, or null if their owner is not connected. */
  readonly silenceOf: (ids: readonly string[]) => Promise<number | null>;
}

/** Takes over the sets of volumes whose replicas are on this host, once their owner is lost or cannot serve them. */
export class Takeovers {
  readonly #deps: Deps;
  /** When each owner that is down or has a fault was last heard, as far as its connections have shown. */
  readonly #heardMs = new Map<MemberId, number>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Returns whether an owner is down or has a fault. */
  async update(): Promise<boolean> {
    const { registry, self, downMs, faultOf } = this.#deps;
    const atRisk = volumesOn(registry.state, self).replicas.filter(
      (one) => downMs(one.host) !== null || faultOf(one) !== undefined,
    );
    const byOwner = Map.groupBy(volumeSetsOf(registry.state, atRisk), ({ host }) => host);
    for (const peer of this.#heardMs.keys()) if (!byOwner.has(peer)) this.#heardMs.delete(peer);
    await Promise.all([...byOwner].map(([owner, sets]) => this.#takeOverFrom(owner, sets)));
    return atRisk.length > 0;
  }

  async #takeOverFrom(owner: MemberId, sets: readonly VolumeSet[]): Promise<void> {
    const { registry, self, clock, log, file, downMs, faultOf, silenceOf } = this.#deps;
    const silentMs =
      (await silenceOf(sets.flatMap(({ volumes }) => volumes.map(({ id }) => id)))) ?? Infinity;
    const nowMs = clock.monotonicMs();
    // An owner that is up gets the whole time to overcome its fault.
    const knownMs = this.#heardMs.get(owner) ?? (downMs(owner) === null ? nowMs : -Infinity);
    const heardMs = Math.max(knownMs, nowMs - silentMs);
    this.#heardMs.set(owner, heardMs);
    await Promise.all(
      sets.map(async (set) => {
        const [[volume], faults] = [set.volumes, set.volumes.map(faultOf)];
        const facts = { downMs: downMs(owner), silentMs: nowMs - heardMs, faults };
        if (volume === undefined || !isTakeoverDue(registry.state, set, self, facts)) return;
        for (const one of set.volumes) if (one.made && (await file.inspect(one)).state !== "whole") return;
        const { id, term } = volume;
        await commit(registry, {
          type: "volume.switch",
          id,
          term,
          to: self,
          rebuilds: faults.includes("copy"),
        });
        log.warn(
          { volume: labelOf(registry.state, volume), from: nameOf(registry.state, owner) },
          "took over a volume from a host that cannot serve it",
        );
      }),
    );
  }
}

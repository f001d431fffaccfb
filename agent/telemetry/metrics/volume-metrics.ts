import { Gauge, type Metric } from "prom-client";

import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { redundancyOf, reportOfVolume, type Redundancy } from "#shared/instances/volumes/redundancy.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { labelOf, volumeSetsOf, volumesOn } from "#shared/registry/queries/volumes.ts";
import type { Volume } from "#shared/registry/records/volume.ts";

const MIB = 2 ** 20;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly membership: Pick<Membership, "view">;
  readonly self: MemberId;
}

const STATES = {
  redundant: "redundant",
  single: "single",
  syncing: "syncing",
  plain: "unreplicated",
  no_host: "unreplicated",
  host_down: "host_down",
} as const satisfies Record<Redundancy["state"], string>;

/** Per-name series cover only the volumes that this host owns, to bound cardinality. */
export function volumeMetrics({ registry, membership, self }: Deps): readonly Metric[] {
  const viewOf = (): ClusterView => ({ registry: registry.state, membership });
  const bytesOfOwned = (name: string, help: string, mibOf: (volume: Volume) => number | undefined): Metric =>
    new Gauge({
      name,
      help,
      labelNames: ["name"],
      registers: [],
      collect() {
        this.reset();
        for (const volume of volumesOn(registry.state, self).owned) {
          const mib = mibOf(volume);
          if (mib !== undefined) this.set({ name: labelOf(registry.state, volume) }, mib * MIB);
        }
      },
    });
  return [
    new Gauge({
      name: "muster_volumes",
      help: "Volumes of the cluster, by the state of their copies. Every agent tells of all.",
      labelNames: ["state"],
      registers: [],
      collect() {
        const view = viewOf();
        for (const state of Object.values(STATES)) this.set({ state }, 0);
        for (const set of volumeSetsOf(view.registry, view.registry.volumes.values()))
          for (const volume of set.volumes)
            this.inc({ state: STATES[redundancyOf(view, set, volume).state] });
      },
    }),
    bytesOfOwned("muster_volume_size_bytes", "The size of a volume that this host owns.", ({ size }) => size),
    bytesOfOwned(
      "muster_volume_used_bytes",
      "What its files took at the last measurement.",
      (volume) => reportOfVolume(viewOf(), volume)?.usedMib,
    ),
  ];
}

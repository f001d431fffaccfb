import { replicaHostOf } from "#shared/instances/volumes/replica-host.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { workloadsUsing } from "#shared/registry/queries/volume-users.ts";
import { namedVolumes, volumeSetsOf } from "#shared/registry/queries/volumes.ts";
import type { Draft } from "./draft.ts";

/** Says which workloads the named volumes of a plan tie to one host, and which volumes can get no replica. */
export function volumeNotes({ state, view, changes }: Draft): string[] {
  const changed = new Set(changes.map(({ name }) => name));
  return volumeSetsOf(state, changed.size === 0 ? [] : namedVolumes(state)).flatMap((set) => {
    const named = set.volumes.filter(({ name }) => name !== undefined);
    const [names, users] = [
      named.flatMap(({ name }) => name ?? []),
      [...new Set(named.flatMap((one) => workloadsUsing(state, one)))],
    ];
    if (![...names, ...users].some((name) => changed.has(name))) return [];
    const volumes = `${names.length === 1 ? "volume" : "volumes"} ${formatNameList(names)}`;
    const replica = set.volumes.some(({ replicas }) => replicas > 1) && replicaHostOf(view, set);
    return [
      ...(users.length === 0
        ? []
        : [
            `All instances of ${formatNameList(users)} run on one host, now ${nameOf(state, set.host)}, and move together with the ${volumes}.`,
          ]),
      ...(replica && "why" in replica
        ? [`For now, there is only one copy of the ${volumes}: ${replica.why}.`]
        : []),
    ];
  });
}

import { byText } from "#shared/lib/canonical-json.ts";
import { isWildcard, namesOf, type Https } from "#shared/model/https.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { isReconciled, type ReconciledGroup } from "./reconciled-groups.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";

type State = Pick<RegistryState, "scalingGroups" | "instances">;

/** A scaling group or standalone instance with `https`. */
export interface Site {
  /** The group's ID or the instance's UUID. */
  readonly id: string;
  readonly name: string;
  readonly https: Https;
  readonly target: { readonly group: ReconciledGroup } | { readonly instance: Instance };
}

const instancesBySite = defineIndex(({ https, deleting }: Instance) => [https && !deleting ? "site" : null]);

/** Returns all sites, those with shorter paths first. */
export function sitesOf({ scalingGroups, instances }: State): readonly Site[] {
  const ofGroups = [...scalingGroups.values()].filter(isReconciled).flatMap((group) => {
    const { id, name, desiredState } = group;
    return desiredState.https ? { id, name, https: desiredState.https, target: { group } } : [];
  });
  const ofInstances = [...instancesBySite(instances).get("site")].flatMap((instance) => {
    const { uuid: id, name, https } = instance;
    return https ? { id, name, https, target: { instance } } : [];
  });
  const depth = ({ https }: Site): number => https.path?.length ?? 0;
  return [...ofGroups, ...ofInstances].toSorted((a, b) => depth(a) - depth(b) || byText(a.id, b.id));
}

export const describeSite = ({ name, target }: Site): string =>
  `${"group" in target ? "scaling group" : "instance"} ${name}`;

/**
 * Maps each host name to the secret with its certificate, or to null if muster obtains one by ACME. Sites that share a
 * name share its certificate. A wildcard without a secret is left out, because HTTP-01 cannot validate it.
 */
export function certificateSourcesOf(sites: readonly Site[]): ReadonlyMap<string, string | null> {
  const sources = new Map<string, string | null>();
  for (const { https } of sites)
    for (const name of namesOf(https))
      if (https.certificate !== undefined || !isWildcard(name))
        sources.set(name, sources.get(name) ?? https.certificate?.secret ?? null);
  return sources;
}

/** Returns why another site is in the way of this one, or null. */
export function whySiteIsTaken(state: State, id: string, https: Https): string | null {
  for (const other of sitesOf(state)) {
    if (other.id === id || other.https.path !== https.path) continue;
    const name = namesOf(https).find((one) => namesOf(other.https).includes(one));
    if (name !== undefined) return `${describeSite(other)} already serves ${name}${https.path ?? ""}`;
  }
  return null;
}

import { byText } from "#shared/lib/canonical-json.ts";
import type { Reference } from "#shared/model/references.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { InstanceBackup } from "#shared/model/instance-backups.ts";
import { isOwnBackup } from "#shared/registry/queries/backup-ids.ts";
import { findImageVersion } from "#shared/registry/queries/images.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import { CHANNELS, urlSecretOf, urlSettingOf } from "#shared/registry/queries/notification-settings.ts";
import { storedReleasesOf } from "#shared/registry/queries/releases.ts";
import { usersOfImages, usersOfSecrets } from "#shared/registry/queries/workload-references.ts";
import type { ClusterView } from "./cluster-view.ts";

// Everything that needs an image version or a secret. Reducers refuse a removal only if a workload needs it. Cleanups
// keep what anything here needs, and an explicit removal names what it breaks.

type Table = "images" | "secrets";
type Needed = readonly [Table, string];

/** The fields of specs and job steps whose keys the user chooses, and that hold no references. */
const FREE_FORM_FIELDS: ReadonlySet<string> = new Set(["params", "hvparams", "metadata", "config"]);

/** Maps each image version, as `NAME+VERSION`, and each secret to what needs it. */
export function findReferences({
  registry: state,
  membership,
}: ClusterView): Readonly<Record<Table, ReadonlyMap<string, readonly Reference[]>>> {
  const found = { images: new Map<string, Reference[]>(), secrets: new Map<string, Reference[]>() };
  const seen = new Set<string>();
  const add = ([table, text]: Needed, reference: Reference): void => {
    const id = table === "images" ? findImageVersion(state, text)?.id : text;
    // A group that runs a version needs no second mention for its rollback or its history.
    const key = JSON.stringify([
      table,
      id,
      reference.kind.replace(/rollback|history/, "workload"),
      reference.name,
    ]);
    if (id === undefined || seen.has(key)) return;
    seen.add(key);
    if (!found[table].has(id)) found[table].set(id, []);
    found[table].get(id)?.push(reference);
  };
  const users = { images: usersOfImages(state), secrets: usersOfSecrets(state) };
  for (const table of ["images", "secrets"] as const)
    for (const [id, names] of users[table])
      for (const name of names) add([table, id], { kind: "workload", name });
  for (const [reference, spec] of storedSpecs(state))
    for (const needed of neededBy(spec)) add(needed, reference);
  for (const channel of CHANNELS) {
    const secret = urlSecretOf(state, channel);
    if (secret !== null) add(["secrets", secret], { kind: "setting", name: urlSettingOf(channel) });
  }
  // A host that is down still has the exports of its last report.
  for (const peer of state.members.keys())
    for (const { name, system: image } of membership.view(peer).report?.instances?.exports ?? [])
      add(["images", image], { kind: "export", name });
  return found;
}

/** Returns the image versions of this cluster's backups of instances. The registry does not know those. */
export function imagesOfBackups(
  state: Readonly<RegistryState>,
  backups: readonly Omit<InstanceBackup, "files">[],
): ReadonlySet<string> {
  const images = backups.flatMap((one) => (isOwnBackup(state, one) ? [one.spec["image"]] : []));
  return new Set(images.filter((image) => typeof image === "string"));
}

/** Yields the specs from which instances may be created later, each with its holder. */
function* storedSpecs(state: Readonly<RegistryState>): Generator<readonly [Reference, unknown]> {
  const { profiles, scalingGroups, groupNodes, jobStages } = state;
  const groups = [...scalingGroups.values()].toSorted((a, b) => byText(a.name, b.name));
  for (const { name, previous, desiredState } of groups)
    yield [
      { kind: "rollback", name },
      [previous?.spec, profiles.get(desiredState?.stable?.profile ?? "")?.spec],
    ];
  for (const { id, name } of groups)
    yield [{ kind: "history", name }, storedReleasesOf(state, id).map(({ profile }) => profile.spec)];
  const ofGroups = new Set(groups.map(({ profile }) => profile));
  const ofNodes = new Set(
    groupNodes.values().flatMap(({ cluster, profile }) => (cluster === null ? [profile] : [])),
  );
  for (const { id, name, spec } of profiles.values())
    if (!ofGroups.has(id) && (ofNodes.has(id) || !wasMadeForGroup(id)))
      yield [{ kind: "profile", name }, spec];
  for (const { id, ops } of liveJobs(state))
    yield [{ kind: "job", name: String(id) }, [ops.map(({ steps }) => steps), jobStages.get(String(id))]];
}

/** A native group's profile has a version 8 UUID. It can outlast the group, and nothing needs it then. */
const wasMadeForGroup = (profile: string): boolean => profile[14] === "8";

/** Lists the images and secrets that a profile's spec or a job's steps name, at any depth. */
export function* neededBy(value: unknown, parent = ""): Generator<Needed> {
  if (typeof value !== "object" || value === null) return;
  for (const [field, part] of Object.entries(value)) {
    // A variable's name is the user's choice, and means nothing here.
    if (parent === "env") yield* neededBy(part);
    else if (typeof part !== "string") yield* FREE_FORM_FIELDS.has(field) ? [] : neededBy(part, field);
    else if (field === "secret" || field === "secret_file") yield ["secrets", part];
    else if (field === "system" || (field === "image" && parent === "properties")) yield ["images", part];
  }
}

import { byText } from "#shared/lib/canonical-json.ts";
import { isRecord } from "#shared/lib/json.ts";
import { addressesIn, databasesIn, secretsIn, type Environment } from "#shared/model/instance-environment.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { withSecretFiles, type ContainerFiles } from "#shared/model/container-mounts.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { sitesOf } from "./sites.ts";
import { isDatabaseName } from "./databases.ts";
import { nodeIdOf } from "./instance-owners.ts";

// Which instances, scaling groups and tasks need an image, a secret, a database or an address. Reducers use these functions: they are
// rules of level 4.

type State = Pick<RegistryState, "instances" | "scalingGroups" | "groupNodes" | "profiles" | "tasks">;
type Uses = readonly string[];
type ReferencesOf = (workload: {
  readonly image: string;
  readonly env: Environment;
  readonly uses: Uses;
}) => readonly string[];
type User = Pick<Instance, "env"> & { readonly uses?: Uses };

/** The names of the workloads and the databases that an instance connects to. */
export interface Targets {
  readonly addresses: readonly string[];
  readonly databases: readonly string[];
}

/** A name in `uses` that means no database means a scaling group or an instance. */
export function targetsOf(state: Readonly<RegistryState>, { env, uses = [] }: User): Targets {
  return {
    addresses: [...addressesIn(env), ...uses.filter((name) => !isDatabaseName(state, name))],
    databases: [...databasesIn(env), ...uses.filter((name) => isDatabaseName(state, name))],
  };
}

/** Returns the names that may mean a scaling group or an instance, whatever exists now. */
export const possibleAddressesOf = ({ env, uses = [] }: User = {}): readonly string[] => [
  ...addressesIn(env),
  ...uses,
];

/** Maps `NAME+VERSION`, or the name of an image from a host's settings, to the workloads that run it. */
export const usersOfImages = (state: State) => usersBy(state, ({ image }) => [image]);
export const usersOfDatabases = (state: State) =>
  usersBy(state, ({ env, uses }) => [...databasesIn(env), ...uses]);
export const usersOfAddresses = (state: State) => usersBy(state, possibleAddressesOf);
export const usersOfNames = (state: State) => usersBy(state, ({ uses }) => uses);

export function usersOfSecrets(state: State): ReadonlyMap<string, readonly string[]> {
  const users = new Map(usersBy(state, ({ env }) => secretsIn(env)));
  for (const { name, https } of sitesOf(state)) {
    const secret = https.certificate?.secret;
    if (secret !== undefined) users.set(secret, [...new Set(users.get(secret)).add(name)].toSorted(byText));
  }
  return users;
}

/** The instances of a scaling group count under the group's name. */
function usersBy(state: State, referencesOf: ReferencesOf): ReadonlyMap<string, readonly string[]> {
  const instances = [...state.instances.values()]
    .filter(({ deleting }) => deleting === undefined)
    .map(({ name, system: image, uses = [], ...own }) => {
      const env = withSecretFiles(own);
      const node = state.groupNodes.get(nodeIdOf(own) ?? "");
      return { name: state.scalingGroups.get(node?.cluster ?? "")?.name ?? name, image, env, uses };
    });
  const groups = [...state.scalingGroups.values()].map(({ name, profile }) => {
    const properties = state.profiles.get(profile)?.spec["properties"];
    const { system: imageName, image = imageName, env, files, uses } = isRecord(properties) ? properties : {};
    const own = {
      env: isRecord(env) ? (env as Environment) : {},
      files: isRecord(files) ? (files as ContainerFiles) : {},
    };
    return {
      name,
      image: String(image),
      env: withSecretFiles(own),
      uses: Array.isArray(uses) ? (uses as Uses) : [],
    };
  });
  const tasks = [...state.tasks.values()].map(({ name, template: { image, uses = [], ...own } }) => ({
    name,
    image,
    env: withSecretFiles(own),
    uses,
  }));
  const pairs = [...instances, ...groups, ...tasks].flatMap((one) =>
    referencesOf(one).map((reference) => ({ reference, name: one.name })),
  );
  return new Map(
    [...Map.groupBy(pairs, ({ reference }) => reference)].map(([reference, users]) => [
      reference,
      [...new Set(users.map(({ name }) => name))].toSorted(byText),
    ]),
  );
}

import type { Configuration } from "#shared/registry/records/database-config.ts";
import type { Change, RegistryState } from "#shared/registry/state.ts";
import { changesBetween, EMPTY_CONFIGURATION } from "./database-config.ts";
import { databaseOf } from "./databases.ts";
import { isManaged } from "./managed-replica-sets.ts";

type State = Readonly<RegistryState>;

export interface DatabaseEvent {
  readonly name: string;
  readonly op: Change["op"];
}

/** The topics in which a managed database is stored. */
const STORAGE_TOPICS: ReadonlySet<string> = new Set(["nodes", "replicaSets", "configVersions"]);

export const storesDatabases = (topic: string): boolean => STORAGE_TOPICS.has(topic);

/** Returns the one managed database that a log entry changed. Null if it changed none, or more of the topology. */
export function databaseChangedBy(
  state: State,
  changes: readonly (Pick<Change, "op" | "id"> & { readonly topic: string })[],
): DatabaseEvent | null {
  const idOf = (topic: string) => changes.find((one) => one.topic === topic && one.op === "set")?.id;
  const version = idOf("configVersions");
  if (version !== undefined) return databaseChangedIn(state, Number(version));
  // An election also records its primary in the replica set.
  const elected = databaseOf(state, idOf("masters") ?? "");
  return elected?.isManaged === true ? { name: elected.name, op: "set" } : null;
}

function databaseChangedIn({ configVersions }: State, version: number): DatabaseEvent | null {
  const before = version === 1 ? EMPTY_CONFIGURATION : configVersions.get(version - 1);
  const after = configVersions.get(version);
  if (before === undefined || after === undefined) return null;
  // The first database also brings the default zone.
  const owners = changesBetween(before, after)
    .filter(({ what, op }) => what !== "zones" || op !== "add")
    .map(({ what, id }) => setOfRecord(after, what, id) ?? setOfRecord(before, what, id));
  const [set] = owners;
  if (set === undefined || !isManaged(set) || owners.some((one) => one?.uuid !== set.uuid)) return null;
  return {
    name: set.name ?? set.uuid,
    op: after.replicaSets.some(({ uuid }) => uuid === set.uuid) ? "set" : "delete",
  };
}

function setOfRecord({ replicaSets }: Configuration, topic: string, id: string) {
  return replicaSets.find(({ uuid, nodes }) =>
    topic === "replicaSets" ? uuid === id : topic === "nodes" && nodes.some((node) => node.uuid === id),
  );
}

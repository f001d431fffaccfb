import { refused, type Plan } from "#shared/databases/plans/provision-replica-set.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { warningLine } from "#shared/lib/log-warnings.ts";
import { SINCE } from "#shared/lib/rules-levels.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { appliedContent, changesBetween } from "#shared/registry/queries/database-config.ts";
import { databaseOf, hostnameOfNode, type Database } from "#shared/registry/queries/databases.ts";
import { hasNode } from "#shared/registry/queries/replica-sets.ts";
import { DEFAULT_ZONE } from "#shared/registry/records/zone.ts";
import { withOptions, type DatabasePatch } from "#shared/registry/reducers/database-patch.ts";
import type { SetCommand } from "#shared/registry/reducers/legacy/replica-set-transaction.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import {
  effectiveConfiguration,
  stagedConfiguration,
  zonesById,
} from "#shared/registry/queries/staged-configuration.ts";

// Below rules level 6, a database changes by staging the change in the orchestrator's draft, and then publishing all
// that is staged for its replica set.

type State = Readonly<RegistryState>;

export function publishesDraft({ level }: State): boolean {
  return level < SINCE.databaseChanges;
}

/** Returns the registry in which the databases are those that a change starts from: the drafted ones below level 6. */
export function baseOfChanges(state: State): State {
  return publishesDraft(state) ? { ...state, configVersions: new Map() } : state;
}

export function databaseToChange(state: State, id: string): Database | undefined {
  return databaseOf(baseOfChanges(state), id);
}

/** Plans a change from its base, and adds to the plan's log what else it publishes. */
export function planOnBase(state: State, database: Database, plan: (base: Database) => Plan): Plan {
  const base = databaseToChange(state, database.id);
  const reason =
    "its deletion is staged, which prevents changes until all hosts run muster 0.6; see `muster topology diff`";
  if (base === undefined) return refused(`change the database ${database.name}`, reason);
  const { steps, log } = plan(base);
  return { steps, log: steps[0]?.do === "fail" ? log : [...log, ...publicationWarnings(state, database)] };
}

/** Warns of the staged changes that a change of an applied database publishes too. */
export function publicationWarnings(state: State, { id, name, isApplied, record }: Database): string[] {
  if (!publishesDraft(state) || !isApplied) return [];
  const isOwn = (node: string): boolean => hasNode(record, node) && hasNode(state.replicaSets.get(id), node);
  const changes = changesBetween(effectiveConfiguration(state), stagedConfiguration(state)).flatMap(
    (change) => {
      if (change.what === "replicaSets" && change.id === id) return change.fields;
      // A host's new name is no staged change.
      const fields = change.fields.filter((field) => field !== "hostname" && field !== "name");
      const isListed = change.what === "nodes" && isOwn(change.id);
      return isListed ? fields.map((field) => `${field} on ${hostnameOfNode(state, change.id)}`) : [];
    },
  );
  if (changes.length === 0) return [];
  const text = `until all hosts run muster 0.6, this also publishes the staged changes of ${name} (${formatNameList(changes)}); see \`muster topology diff\``;
  return [warningLine(text)];
}

export function promotionCommands(uuid: string, node: string): Command[] {
  return [
    { type: "replicaset.set_master", uuid, node },
    { type: "config.apply_set", uuid },
  ];
}

/** Returns the command that creates a zone for a patch's new replicas, or null if they need none. */
export function zoneCommand(state: State, { replicas = [] }: DatabasePatch): Command | null {
  const isNeeded = state.zones.size === 0 && replicas.some(({ uri }) => uri !== undefined);
  return isNeeded ? { type: "zone.create", name: DEFAULT_ZONE } : null;
}

/** Translates `database.change` into one transaction, or into single commands below rules level 4. */
export function stagingCommands(state: State, patch: DatabasePatch): Command[] {
  const commands = [...nodeCommands(state, patch), ...setCommands(state, patch)];
  return state.level < SINCE.rollbackSteps ? commands : [{ type: "replicaset.transact", commands }];
}

function nodeCommands(
  state: State,
  { uuid: id, replicas, options, logins = [] }: DatabasePatch,
): SetCommand[] {
  const set = state.replicaSets.get(id);
  const listed: NonNullable<DatabasePatch["replicas"]> = replicas ?? set?.nodes ?? [];
  const [model = state.nodes.get(set?.master ?? "")] = listed.flatMap(
    ({ uuid }) => state.nodes.get(uuid) ?? [],
  );
  return listed.flatMap(({ uuid, uri }): SetCommand | [] => {
    const { user, replUser, extraLogins } = logins.find((one) => one.uuid === uuid) ?? {};
    const cfg = withOptions((state.nodes.get(uuid) ?? model)?.cfg ?? {}, options ?? {});
    const fields = {
      ...(options && { cfg }),
      ...(user && { sealed_user: user }),
      ...(replUser && { sealed_repl_user: replUser }),
      ...(extraLogins && { extra_logins: extraLogins }),
    };
    if (uri !== undefined)
      return { type: "node.register", uuid, zone_id: zonesById(state)[0]?.id ?? 0, uri, cfg, ...fields };
    return Object.keys(fields).length === 0 ? [] : { type: "node.update", uuid, ...fields };
  });
}

function setCommands(state: State, patch: DatabasePatch): SetCommand[] {
  const { uuid, replicas, options: _options, logins: _logins, ...settings } = patch;
  const drafted = state.replicaSets.get(uuid);
  const applied = appliedContent(state).replicaSets.find((set) => set.uuid === uuid);
  const uuidsOf = (nodes: readonly { readonly uuid: string }[] = []) => nodes.map((node) => node.uuid);
  const listed = uuidsOf(replicas ?? drafted?.nodes);
  const isOff = (node: string): boolean =>
    drafted?.nodes.some((one) => one.uuid === node && one.off) === true;
  // A change of settings keeps the current primary in its role; one of replicas keeps the configured primary.
  const writer = replicas === undefined ? state.masters.get(uuid)?.node : null;
  const primary = [writer, drafted?.master].find((node) => listed.includes(node ?? "") && !isOff(node ?? ""));
  const nodes = listed.map((node) => ({
    uuid: node,
    master: node === (primary ?? listed[0]),
    off: isOff(node),
  }));
  const commands: SetCommand[] = [];
  if (replicas?.length === 0) {
    if (drafted !== undefined) commands.push({ type: "replicaset.delete", uuid });
  } else {
    const isNew = drafted === undefined && replicas !== undefined;
    commands.push({ type: isNew ? "replicaset.create" : "replicaset.update", uuid, ...settings, nodes });
  }
  if (replicas === undefined || uuidsOf(applied?.nodes).join() !== listed.join())
    commands.push({ type: "config.apply_set", uuid });
  // A change of settings unregisters no node, not even one whose staged removal it publishes.
  const former = replicas === undefined ? [] : [...uuidsOf(applied?.nodes), ...uuidsOf(drafted?.nodes)];
  for (const node of new Set(former))
    if (!listed.includes(node) && state.nodes.has(node))
      commands.push({ type: "node.unregister", uuid: node });
  return commands;
}

import { Argument, type Command } from "commander";

import { callApi, CliError, parserOf, type Target } from "#agent/cli/client/api-client.ts";
import {
  readModifyWrite,
  callOrchestrator,
  APPLY_HINT,
  writeOrchestrator,
} from "#agent/cli/client/orchestrator-client.ts";
import {
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
} from "#agent/cli/command/connection-options.ts";
import { cfgRows, parseCfgChange, withCfgOptions, type CfgFlags } from "#agent/cli/command/engine-options.ts";
import { table } from "#agent/cli/output/format-table.ts";
import { validOrNull } from "#shared/contract/schema-validation.ts";
import { NewReplicaSet, ReplicaSets, ReplicaSetStatus } from "#shared/contract/tarantool-orchestrator.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { changeCfg, findNode, findRegistered, listNodes, NODE_HELP, type Node } from "./database-nodes.ts";

type Sets = Readonly<
  Record<string, Readonly<Record<string, { readonly master: boolean; readonly off: boolean }>>>
>;

interface Topology {
  readonly target: Target;
  readonly nodes: readonly Node[];
  readonly sets: Sets;
}

const SET_HELP = "replica set name or UUID, or one of the set's database nodes";

/** Registers the `muster replicasets` subcommands that stage changes. */
export function replicaSetChangeCommands(sets: Command): void {
  clientCommand(sets, "create", "stage a new replica set; apply it with `muster topology apply`")
    .argument("<nodes...>", "registered database nodes, by name, HOSTNAME:NAME or UUID")
    .option("--primary <node>", "node to use as the primary (default: the first node)")
    .option(
      "--name <name>",
      "name that applications use to discover the primary (default: the replica set's UUID)",
    )
    .action(async (texts: readonly string[], options: ConnectionOptions & CreateOptions) => {
      const created = await createSet(await targetOf(options), texts, options);
      print(
        options,
        created,
        () => `staged replica set ${created.uuid} with primary ${escapeControls(created.master)}`,
      );
    });

  clientCommand(sets, "primary", "make a database node the primary of its replica set")
    .argument("<node>", NODE_HELP)
    .action(async (text: string, options: ConnectionOptions) => {
      const { node, set, target } = await memberOf(options, text);
      await writeOrchestrator(target, "POST", `${pathOf(set)}/master`, { instance_uuid: node.uuid });
      printStaged(options, set, `chose ${node.name} as the primary of ${set}`);
    });

  clientCommand(sets, "add", "add registered nodes to a replica set")
    .argument("<set>", SET_HELP)
    .argument("<nodes...>", "database nodes, by name, HOSTNAME:NAME or UUID")
    .action(async (text: string, texts: readonly string[], options: ConnectionOptions) => {
      const found = await loadTopology(options);
      const set = await findSet(found, text);
      const added = texts.map((one) => findRegistered(found.nodes, one));
      for (const { uuid } of added)
        await writeOrchestrator(found.target, "POST", `${pathOf(set)}/node`, { instance_uuid: uuid });
      printStaged(options, set, `added ${namesOf(added)} to replica set ${set}`);
    });

  clientCommand(sets, "remove", "remove a database node from its replica set; the node stays registered")
    .argument("<node>", NODE_HELP)
    .action(async (text: string, options: ConnectionOptions) => {
      const { node, set, target } = await memberOf(options, text);
      await updateSet(target, set, (now) => ({ replicaset: without(node, now) }));
      printStaged(options, set, `removed ${node.name} from replica set ${set}`);
    });

  for (const [word, off, what] of [
    ["off", true, "stop a replica from replicating and serving clients; it stays in its replica set"],
    ["on", false, "resume replication on a replica that was turned off"],
  ] as const) {
    clientCommand(sets, word, what)
      .argument("<node>", NODE_HELP)
      .action(async (text: string, options: ConnectionOptions) => {
        const { node, set, target } = await memberOf(options, text);
        await writeOrchestrator(target, "POST", `${pathOf(set)}/node`, { instance_uuid: node.uuid, off });
        printStaged(options, set, `turned ${node.name} ${word}`);
      });
  }

  clientCommand(
    sets,
    "durability",
    "set durability: `fast` acknowledges writes immediately; `safe` waits for replication, so a failover loses no writes",
  )
    .argument("<set>", SET_HELP)
    .addArgument(new Argument("<mode>").choices(["fast", "safe"]))
    .action(async (text: string, durability: string, options: ConnectionOptions) => {
      const found = await loadTopology(options);
      const set = await findSet(found, text);
      await updateSet(found.target, set, (now) => ({ replicaset: nodesOf(now), promise: durability }));
      printStaged(options, set, `changed the durability of ${set} to ${durability}`);
    });

  clientCommand(sets, "name", "set the name that applications use to discover a replica set's primary")
    .argument("<set>", SET_HELP)
    .argument("<name>", "letters, digits, dots, dashes and underscores")
    .action(async (text: string, name: string, options: ConnectionOptions) => {
      const found = await loadTopology(options);
      const set = await findSet(found, text);
      await updateSet(found.target, set, (now) => ({ replicaset: nodesOf(now), name }));
      printStaged(options, set, `renamed replica set ${set} to ${name}`);
    });

  clientCommand(sets, "delete", "delete a replica set; its nodes stay registered")
    .argument("<set>", SET_HELP)
    .action(async (text: string, options: ConnectionOptions) => {
      const found = await loadTopology(options);
      const set = await findSet(found, text);
      await writeOrchestrator(found.target, "DELETE", pathOf(set));
      printStaged(options, set, `deleted replica set ${set}`);
    });

  withCfgOptions(
    clientCommand(sets, "cfg", "show or change the engine options of all replicas in a set").argument(
      "<set>",
      SET_HELP,
    ),
  ).action(async (text: string, settings: readonly string[], options: ConnectionOptions & CfgFlags) => {
    const found = await loadTopology(options);
    const replicas = Object.keys(found.sets[await findSet(found, text)] ?? {});
    const change = await parseCfgChange(settings, options);
    const cfgs: [Node, Readonly<Record<string, unknown>>][] = [];
    for (const uuid of replicas)
      cfgs.push([findNode(found.nodes, uuid), await changeCfg(found.target, uuid, change)]);
    const byUuid = Object.fromEntries(cfgs.map(([{ uuid }, cfg]) => [uuid, cfg]));
    print(options, byUuid, () => {
      const rows = cfgs.flatMap(([{ name }, cfg]) => cfgRows(cfg).map((row) => [name, ...row]));
      const output =
        rows.length === 0
          ? "no replica in this set has engine options set"
          : table(["NODE", "OPTION", "VALUE"], rows);
      return change === null ? output : `${output}\n${APPLY_HINT}`;
    });
  });
}

interface CreateOptions {
  readonly primary?: string;
  readonly name?: string;
}

async function createSet(
  target: Target,
  texts: readonly string[],
  { primary: primaryName, name }: CreateOptions,
): Promise<{ readonly uuid: string; readonly master: string }> {
  const known = await listNodes(target);
  const nodes = texts.map((text) => findRegistered(known, text));
  const primary = primaryName === undefined ? nodes[0] : findNode(known, primaryName);
  if (primary === undefined || !nodes.includes(primary)) {
    throw new CliError(`the primary ${primaryName} must be one of the listed nodes`);
  }
  const replicaset = nodes.map((node) => ({ uuid: node.uuid, master: node === primary }));
  const body = { replicaset, name };
  const created = await callOrchestrator(target, "POST", "replicaset", parserOf(NewReplicaSet), body);
  return { uuid: created.replicaset_uuid, master: primary.name };
}

function updateSet(target: Target, set: string, make: (now: Sets[string]) => object): Promise<void> {
  const read = (data: unknown): Sets[string] | null => validOrNull(ReplicaSets, data)?.[set] ?? null;
  return readModifyWrite(target, pathOf(set), { read, make });
}

async function loadTopology(options: ConnectionOptions): Promise<Topology> {
  const target = await targetOf(options);
  const sets = await callOrchestrator(target, "GET", "replicaset", parserOf(ReplicaSets));
  return { target, sets, nodes: await listNodes(target) };
}

async function memberOf(
  options: ConnectionOptions,
  text: string,
): Promise<{ readonly target: Target; readonly node: Node; readonly set: string }> {
  const { target, nodes, sets } = await loadTopology(options);
  const node = findNode(nodes, text);
  const set = setContaining(sets, node.uuid);
  if (set !== undefined) return { target, node, set };
  throw new CliError(
    `${node.name} is not in a replica set; add it with \`muster replicasets add SET ${node.name}\``,
  );
}

/** Finds a replica set by its uuid, its name or one of its nodes. */
async function findSet({ target, sets, nodes }: Topology, text: string): Promise<string> {
  if (Object.hasOwn(sets, text)) return text;
  const { cluster } = await callOrchestrator(target, "GET", "replicaset/status", parserOf(ReplicaSetStatus));
  const names = new Map(cluster.storages.map((one) => [setContaining(sets, one.uuid), one.replicaset_name]));
  const named = names.keys().find((set) => names.get(set) === text);
  const lower = text.toLowerCase();
  const matching = nodes.filter((node) => namesFor(node).some((name) => name.toLowerCase() === lower));
  // All replicas of a managed database have its name, and keep it when the database is renamed.
  const [first, ...others] = new Set(matching.flatMap(({ uuid }) => setContaining(sets, uuid) ?? []));
  const unnamed = [first, ...others].find((set) => set !== undefined && names.get(set) === undefined);
  if (named !== undefined && unnamed !== undefined)
    throw new CliError(
      `${text} names both replica set ${named} and a node of replica set ${unnamed}; use a UUID`,
    );
  const found = named ?? (others.length === 0 ? first : setContaining(sets, findNode(nodes, text).uuid));
  if (found !== undefined) return found;
  // The running database has its former name until a staged renaming is applied.
  const { databases } = await callApi(target, "GET /databases");
  const running = databases.find(({ called }) => called === text)?.replicaset ?? null;
  if (running !== null && Object.hasOwn(sets, running)) return running;
  if (running !== null) throw new CliError(`the deletion of ${text} is staged; see \`muster topology diff\``);
  throw new CliError(
    `${text} is neither a replica set nor a node in one; run \`muster replicasets\` to list them`,
  );
}

function namesFor({ uuid, hostname, name }: Node): readonly string[] {
  return [uuid, `${hostname}:${name}`, name, hostname];
}

function setContaining(sets: Sets, node: string): string | undefined {
  return Object.entries(sets).find(([, nodes]) => Object.hasOwn(nodes, node))?.[0];
}

function without({ uuid, name }: Node, set: Sets[string]): readonly object[] {
  const rest = Object.entries(set).filter(([one]) => one !== uuid);
  if (rest.length === 0)
    throw new CliError(
      `${name} is the only replica in its set; delete the set with \`muster replicasets delete ${name}\``,
    );
  if (set[uuid]?.master === true)
    throw new CliError(
      `${name} is the primary of its replica set; first choose another with \`muster replicasets primary NODE\``,
    );
  return nodesOf(Object.fromEntries(rest));
}

function nodesOf(set: Sets[string]): readonly object[] {
  return Object.entries(set).map(([uuid, { master, off }]) => ({ uuid, master, off }));
}

function pathOf(set: string): string {
  return `replicaset/${encodeURIComponent(set)}`;
}

function namesOf(nodes: readonly Node[]): string {
  return nodes.map(({ name }) => name).join(", ");
}

function printStaged(options: ConnectionOptions, set: string, what: string): void {
  print(options, { replicaset: set }, () => `${escapeControls(what)}; ${APPLY_HINT}`);
}

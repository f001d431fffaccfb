import { Argument, type Command } from "commander";

import { checked } from "#shared/contract/check.ts";
import { NewReplicaSet, ReplicaSets } from "#shared/contract/orchestrator.ts";
import { visible } from "#shared/lib/visible.ts";

import { cfgRows, changeOf, changingCfg, type CfgWishes } from "./cfg.ts";
import { NoAnswer, type Target } from "./client.ts";
import { connecting, print, targetOf, type Connection } from "./connection.ts";
import { changeCfg, findNode, findRegistered, listNodes, type Node } from "./nodes.ts";
import { amend, ask, NEXT_APPLY, order } from "./orchestrator.ts";
import { table } from "./print.ts";

type Sets = Readonly<
  Record<string, Readonly<Record<string, { readonly master: boolean; readonly off: boolean }>>>
>;

interface Found {
  readonly target: Target;
  readonly nodes: readonly Node[];
  readonly sets: Sets;
}

const NODE = "its name, HOSTNAME:NAME or uuid";
const SET = "its uuid, or one of its nodes";

/** Registers the `muster replicasets` subcommands that stage changes. */
export function changingCommands(sets: Command): void {
  connecting(sets.command("create").description("create a replica set; muster version apply applies it"))
    .argument("<nodes...>", "registered nodes, by name, HOSTNAME:NAME or uuid")
    .option("--master <node>", "the one that takes writes; the first when left out")
    .option(
      "--name <name>",
      "what applications ask for when they look for the master; its uuid when left out",
    )
    .action(async (texts: readonly string[], options: Connection & Wishes) => {
      const made = await createSet(await targetOf(options), texts, options);
      print(
        options,
        made,
        () => `the replica set ${made.uuid} is staged, its master is ${visible(made.master)}`,
      );
    });

  connecting(sets.command("master").description("make a node the master of its replica set"))
    .argument("<node>", NODE)
    .action(async (text: string, options: Connection) => {
      const { node, set, target } = await memberOf(options, text);
      await order(target, "POST", `${pathOf(set)}/master`, { instance_uuid: node.uuid });
      done(options, set, `${node.name} is the master of ${set}`);
    });

  connecting(sets.command("add").description("add registered nodes to a replica set"))
    .argument("<set>", SET)
    .argument("<nodes...>", "by name, HOSTNAME:NAME or uuid")
    .action(async (text: string, texts: readonly string[], options: Connection) => {
      const found = await look(options);
      const set = findSet(found, text);
      const added = texts.map((one) => findRegistered(found.nodes, one));
      for (const { uuid } of added)
        await order(found.target, "POST", `${pathOf(set)}/node`, { instance_uuid: uuid });
      done(options, set, `${namesOf(added)} belongs to ${set}`);
    });

  connecting(sets.command("remove").description("take a node out of its replica set; it stays registered"))
    .argument("<node>", NODE)
    .action(async (text: string, options: Connection) => {
      const { node, set, target } = await memberOf(options, text);
      await amend(target, pathOf(set), {
        read: (data) => checked(ReplicaSets, data)?.[set] ?? null,
        make: (now) => ({ replicaset: without(node, now) }),
      });
      done(options, set, `${node.name} is taken out of ${set}`);
    });

  for (const [word, off, what] of [
    ["off", true, "let a node neither replicate nor serve; it still belongs to its set"],
    ["on", false, "let a node that is off replicate again"],
  ] as const) {
    connecting(sets.command(word).description(what))
      .argument("<node>", NODE)
      .action(async (text: string, options: Connection) => {
        const { node, set, target } = await memberOf(options, text);
        await order(target, "POST", `${pathOf(set)}/node`, { instance_uuid: node.uuid, off });
        done(options, set, `${node.name} is ${word}`);
      });
  }

  connecting(
    sets
      .command("promise")
      .description("safe: answer a write once others have it, so that a failover loses none; fast: at once"),
  )
    .argument("<set>", SET)
    .addArgument(new Argument("<promise>").choices(["fast", "safe"]))
    .action(async (text: string, promise: string, options: Connection) => {
      const found = await look(options);
      const set = findSet(found, text);
      await amend(found.target, pathOf(set), {
        read: (data) => checked(ReplicaSets, data)?.[set] ?? null,
        make: (now) => ({ replicaset: nodesOf(now), promise }),
      });
      done(options, set, `the writes of ${set} are ${promise}`);
    });

  connecting(
    sets.command("name").description("name a set, for applications that look for its master by that name"),
  )
    .argument("<set>", SET)
    .argument("<name>", "letters, digits, dots, dashes and underscores")
    .action(async (text: string, name: string, options: Connection) => {
      const found = await look(options);
      const set = findSet(found, text);
      await amend(found.target, pathOf(set), {
        read: (data) => checked(ReplicaSets, data)?.[set] ?? null,
        make: (now) => ({ replicaset: nodesOf(now), name }),
      });
      done(options, set, `${set} is called ${name}`);
    });

  connecting(sets.command("delete").description("delete a replica set; its nodes stay registered"))
    .argument("<set>", SET)
    .action(async (text: string, options: Connection) => {
      const found = await look(options);
      const set = findSet(found, text);
      await order(found.target, "DELETE", pathOf(set));
      done(options, set, `the replica set ${set} is deleted`);
    });

  changingCfg(
    connecting(
      sets.command("cfg").description("show or change the options of all databases of a set"),
    ).argument("<set>", SET),
  ).action(async (text: string, settings: readonly string[], options: Connection & CfgWishes) => {
    const found = await look(options);
    const members = Object.keys(found.sets[findSet(found, text)] ?? {});
    const change = await changeOf(settings, options);
    const cfgs: [Node, Readonly<Record<string, unknown>>][] = [];
    for (const uuid of members)
      cfgs.push([findNode(found.nodes, uuid), await changeCfg(found.target, uuid, change)]);
    const byUuid = Object.fromEntries(cfgs.map(([{ uuid }, cfg]) => [uuid, cfg]));
    print(options, byUuid, () => {
      const rows = cfgs.flatMap(([{ name }, cfg]) => cfgRows(cfg).map((row) => [name, ...row]));
      const shown =
        rows.length === 0
          ? "none of its nodes has options of its own"
          : table(["NODE", "OPTION", "VALUE"], rows);
      return change === null ? shown : `${shown}\n${NEXT_APPLY}`;
    });
  });
}

interface Wishes {
  readonly master?: string;
  readonly name?: string;
}

async function createSet(
  target: Target,
  texts: readonly string[],
  { master: leader, name }: Wishes,
): Promise<{ readonly uuid: string; readonly master: string }> {
  const known = await listNodes(target);
  const nodes = texts.map((text) => findRegistered(known, text));
  const master = leader === undefined ? nodes[0] : findNode(known, leader);
  if (master === undefined || !nodes.includes(master)) {
    throw new NoAnswer(`the master ${leader} must be one of the nodes`);
  }
  const replicaset = nodes.map((node) => ({ uuid: node.uuid, master: node === master }));
  const read = (data: unknown) => checked(NewReplicaSet, data);
  const { replicaset_uuid: uuid } = await ask(target, "POST", "replicaset", read, {
    replicaset,
    ...(name !== undefined && { name }),
  });
  return { uuid, master: master.name };
}

async function look(options: Connection): Promise<Found> {
  const target = await targetOf(options);
  const sets = await ask(target, "GET", "replicaset", (data) => checked(ReplicaSets, data));
  return { target, sets, nodes: await listNodes(target) };
}

/** Finds a node and its replica set. Rejects with `NoAnswer` if it belongs to none. */
async function memberOf(
  options: Connection,
  text: string,
): Promise<{ readonly target: Target; readonly node: Node; readonly set: string }> {
  const { target, nodes, sets } = await look(options);
  const node = findNode(nodes, text);
  const set = setWith(sets, node.uuid);
  if (set !== undefined) return { target, node, set };
  throw new NoAnswer(
    `${node.name} is in no replica set; muster replicasets add SET ${node.name} puts it into one`,
  );
}

/** Finds a replica set by its uuid or by one of its nodes. Throws `NoAnswer` if there is none. */
function findSet({ sets, nodes }: Found, text: string): string {
  if (Object.hasOwn(sets, text)) return text;
  const lower = text.toLowerCase();
  const set = nodes.some((node) => namesFor(node).some((name) => name.toLowerCase() === lower))
    ? setWith(sets, findNode(nodes, text).uuid)
    : undefined;
  if (set !== undefined) return set;
  throw new NoAnswer(
    `there is no replica set ${text}, nor one with such a node; muster replicasets lists them`,
  );
}

function namesFor({ uuid, hostname, name }: Node): readonly string[] {
  return [uuid, `${hostname}:${name}`, name, hostname];
}

function setWith(sets: Sets, node: string): string | undefined {
  return Object.entries(sets).find(([, nodes]) => Object.hasOwn(nodes, node))?.[0];
}

function without({ uuid, name }: Node, set: Sets[string]): readonly object[] {
  const rest = Object.entries(set).filter(([one]) => one !== uuid);
  if (rest.length === 0)
    throw new NoAnswer(
      `${name} is the only node of its set; muster replicasets delete ${name} deletes the set`,
    );
  if (set[uuid]?.master === true)
    throw new NoAnswer(
      `${name} is the master of its set; muster replicasets master NODE appoints another one first`,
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

function done(options: Connection, set: string, what: string): void {
  print(options, { replicaset: set }, () => `${visible(what)}; ${NEXT_APPLY}`);
}

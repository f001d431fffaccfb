import type { Command } from "commander";

import { checked } from "#shared/contract/check.ts";
import { DetectedNodes, RegisteredNodes } from "#shared/contract/orchestrator.ts";
import { visible } from "#shared/lib/visible.ts";

import { cfgRows, changeOf, changingCfg, type CfgWishes } from "./cfg.ts";
import { NoAnswer, type Target } from "./client.ts";
import { connecting, print, readSecret, targetOf, type Connection } from "./connection.ts";
import { amend, ask, NEXT_APPLY, order } from "./orchestrator.ts";
import { table } from "./print.ts";
import { findZone, listZones } from "./zones.ts";

/** A database node. It is detected when its host joins the cluster, and then registered by an operator. */
export interface Node {
  readonly uuid: string;
  readonly hostname: string;
  readonly name: string;
  readonly state: "registered" | "detected";
  /** Zone name, or null until the node is registered. */
  readonly zone: string | null;
  readonly uri: string | null;
  /** A problem that does not stop the node from serving. */
  readonly warning: string | null;
}

/** Node properties that are set at registration and can be changed later. */
interface Registration {
  readonly zone?: string;
  readonly uri?: string;
  readonly loginFile?: string;
  readonly replLoginFile?: string;
}

export const NODE = "its name, HOSTNAME:NAME or uuid";

/** Registers `muster nodes` and its subcommands. */
export function nodeCommands(program: Command): void {
  const nodes = program.command("nodes").description("list, register and change the database nodes");

  connecting(
    nodes.command("list", { isDefault: true }).description("list the detected and the registered nodes"),
  ).action(async (options: Connection) => {
    const found = await listNodes(await targetOf(options));
    print(options, found, () => nodesTable(found));
  });

  connecting(nodes.command("register").description("register a detected node, so that it can be used"))
    .argument("<node>", NODE)
    .requiredOption("--zone <zone>", "the zone that it is in, by id or name")
    .requiredOption("--uri <host:port>", "where its database engine listens")
    .option("--login-file <file>", "file with LOGIN:PASSWORD of its clients; - reads it from the input")
    .option("--repl-login-file <file>", "the same of those who replicate from it")
    .action(async (text: string, options: Connection & Registration) => {
      const target = await targetOf(options);
      const { uuid, name } = findNode(await listNodes(target), text);
      const { zone, ...wishes } = await wishesOf(target, options);
      await order(target, "POST", "registry/node", { uuid, ...wishes });
      print(
        options,
        { registered: uuid },
        () => `${visible(name)} is registered in the zone ${visible(zone ?? "")}`,
      );
    });

  connecting(nodes.command("change").description("change what a node was registered with"))
    .argument("<node>", NODE)
    .option("--zone <zone>", "the zone that it is in, by id or name")
    .option("--uri <host:port>", "where its database engine listens")
    .option("--login-file <file>", "file with LOGIN:PASSWORD of its clients; - reads it from the input")
    .option("--repl-login-file <file>", "the same of those who replicate from it")
    .action(async (text: string, options: Connection & Registration) => {
      const target = await targetOf(options);
      const { uuid, name } = findRegistered(await listNodes(target), text);
      const { zone: _zone, ...wishes } = await wishesOf(target, options);
      if (Object.keys(wishes).length === 0)
        throw new NoAnswer("nothing is to change; muster nodes change --help lists what can be");
      await order(target, "PUT", `registry/node/${encodeURIComponent(uuid)}`, wishes);
      print(options, { changed: uuid }, () => `${visible(name)} is changed; ${NEXT_APPLY}`);
    });

  connecting(nodes.command("unregister").description("forget a node that is in no replica set"))
    .argument("<node>", NODE)
    .action(async (text: string, options: Connection) => {
      const target = await targetOf(options);
      const { uuid, name } = findRegistered(await listNodes(target), text);
      await order(target, "DELETE", `registry/node/${encodeURIComponent(uuid)}`);
      print(options, { unregistered: uuid }, () => `${visible(name)} is unregistered`);
    });

  changingCfg(
    connecting(
      nodes.command("cfg").description("show or change the options of a node's database engine"),
    ).argument("<node>", NODE),
  ).action(async (text: string, settings: readonly string[], options: Connection & CfgWishes) => {
    const target = await targetOf(options);
    const { uuid, name } = findRegistered(await listNodes(target), text);
    const change = await changeOf(settings, options);
    const cfg = await changeCfg(target, uuid, change);
    print(options, cfg, () => {
      const rows = cfgRows(cfg);
      const shown =
        rows.length === 0 ? `${visible(name)} has no options of its own` : table(["OPTION", "VALUE"], rows);
      return change === null ? shown : `${shown}\n${NEXT_APPLY}`;
    });
  });
}

/** Applies `change`, if any, to a registered node's engine options and returns the resulting options. */
export async function changeCfg(
  target: Target,
  uuid: string,
  change: Awaited<ReturnType<typeof changeOf>>,
): Promise<Readonly<Record<string, unknown>>> {
  const path = `registry/node/${encodeURIComponent(uuid)}`;
  const read = (data: unknown) => checked(RegisteredNodes, data)?.[uuid]?.cfg ?? null;
  if (change === null) return ask(target, "GET", path, read);
  let cfg: Readonly<Record<string, unknown>> = {};
  await amend(target, path, { read, make: (now) => ({ cfg: (cfg = change(now)) }) });
  return cfg;
}

/** Builds the request fields from only the flags that were given, plus the zone's name for display. */
async function wishesOf(
  target: Target,
  { zone, uri, loginFile, replLoginFile }: Registration,
): Promise<{ readonly zone?: string } & Readonly<Record<string, unknown>>> {
  const found = zone === undefined ? null : await findZone(target, zone);
  const [user, repl_user] = [await readLogin(loginFile), await readLogin(replLoginFile)];
  return {
    ...(found !== null && { zone: found.name, zone_id: found.id }),
    ...(uri !== undefined && { uri }),
    ...(user !== undefined && { user }),
    ...(repl_user !== undefined && { repl_user }),
  };
}

/** Lists registered nodes, then detected ones, each in API order. */
export async function listNodes(target: Target): Promise<readonly Node[]> {
  const [zones, detected, registered] = [
    await listZones(target),
    await ask(target, "GET", "registry/nodes/new", (data) => checked(DetectedNodes, data)),
    await ask(target, "GET", "registry/node", (data) => checked(RegisteredNodes, data)),
  ];
  const names = new Map(zones.map(({ id, name }) => [id, name]));
  return [
    ...Object.entries(registered).map(([uuid, { hostname, name, uri, zone_id, warning = null }]): Node => {
      const zone = names.get(zone_id) ?? String(zone_id);
      return { uuid, hostname, name, state: "registered", zone, uri, warning };
    }),
    ...detected
      .filter(({ uuid }) => !Object.hasOwn(registered, uuid))
      .map(({ uuid, hostname, name }): Node => {
        return { uuid, hostname, name, state: "detected", zone: null, uri: null, warning: null };
      }),
  ];
}

/**
 * Finds a node by uuid, HOSTNAME:NAME, name or hostname, in that order, first case-sensitively and then ignoring case.
 * Throws `NoAnswer` if none or several match.
 */
export function findNode(nodes: readonly Node[], text: string): Node {
  const called = [
    ({ uuid }: Node) => uuid,
    ({ hostname, name }: Node) => `${hostname}:${name}`,
    ({ name }: Node) => name,
    ({ hostname }: Node) => hostname,
  ];
  const lower = text.toLowerCase();
  const alike = called.map((nameOf) => (node: Node) => nameOf(node).toLowerCase() === lower);
  for (const isCalled of [...called.map((nameOf) => (node: Node) => nameOf(node) === text), ...alike]) {
    const [found, ...more] = nodes.filter(isCalled);
    if (more.length > 0)
      throw new NoAnswer(
        `several nodes are called ${text}; write HOSTNAME:NAME, or a uuid that muster nodes shows`,
      );
    if (found !== undefined) return found;
  }
  throw new NoAnswer(`no node is called ${text}; muster nodes lists them`);
}

/** Like `findNode`, but also throws if the node is not registered. */
export function findRegistered(nodes: readonly Node[], text: string): Node {
  const node = findNode(nodes, text);
  if (node.state === "registered") return node;
  const { name } = node;
  throw new NoAnswer(
    `${name} is not registered yet; muster nodes register ${name} --zone ZONE --uri HOST:PORT does that`,
  );
}

/** Reads `LOGIN:PASSWORD` from a file. Returns undefined, meaning no login, if no file is given. */
async function readLogin(file: string | undefined): Promise<string | undefined> {
  if (file === undefined) return undefined;
  const login = await readSecret(file);
  if (/^[^:\s]+:./.test(login)) return login;
  throw new NoAnswer(`${file === "-" ? "the input" : file} does not hold LOGIN:PASSWORD`);
}

function nodesTable(nodes: readonly Node[]): string {
  const warnings = nodes.flatMap(({ name, warning }) =>
    warning === null ? [] : [visible(`${name}: ${warning}`)],
  );
  const known = table(
    ["NODE", "HOST", "STATE", "ZONE", "URI", "UUID"],
    nodes.map(({ uuid, hostname, name, state, zone, uri }) => [
      name,
      hostname,
      state,
      zone ?? "-",
      uri ?? "-",
      uuid,
    ]),
  );
  return [known, ...warnings].join("\n");
}

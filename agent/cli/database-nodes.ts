import type { Command } from "commander";

import { validOrNull } from "#shared/contract/schema-validation.ts";
import { DetectedNodes, RegisteredNodes } from "#shared/contract/tarantool-orchestrator.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { cfgRows, parseCfgChange, withCfgOptions, type CfgFlags } from "./engine-options.ts";
import { CliError, parserOf, type Target } from "./api-client.ts";
import {
  print,
  readSecret,
  targetOf,
  fetchAndPrint,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "./connection-options.ts";
import { readModifyWrite, callOrchestrator, APPLY_HINT, writeOrchestrator } from "./orchestrator-client.ts";
import { table } from "./format-table.ts";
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

export const NODE_HELP = "its name, HOSTNAME:NAME or uuid";

export function nodeCommands(program: Command): void {
  const nodes = program.command("nodes").description("list, register and change the database nodes");

  defaultCommand(nodes, "list", "list the detected and the registered nodes").action(
    fetchAndPrint(listNodes, nodesTable),
  );

  clientCommand(nodes, "register", "register a detected node, so that it can be used")
    .argument("<node>", NODE_HELP)
    .requiredOption("--zone <zone>", "the zone that it is in, by id or name")
    .requiredOption("--uri <host:port>", "where its database engine listens")
    .option("--login-file <file>", "file with LOGIN:PASSWORD of its clients; - reads it from the input")
    .option("--repl-login-file <file>", "the same of those who replicate from it")
    .action(async (text: string, options: ConnectionOptions & Registration) => {
      const target = await targetOf(options);
      const { uuid, name } = findNode(await listNodes(target), text);
      const { zone, ...fields } = await registrationFields(target, options);
      await writeOrchestrator(target, "POST", "registry/node", { uuid, ...fields });
      print(
        options,
        { registered: uuid },
        () => `${escapeControls(name)} is registered in the zone ${escapeControls(zone ?? "")}`,
      );
    });

  clientCommand(nodes, "change", "change what a node was registered with")
    .argument("<node>", NODE_HELP)
    .option("--zone <zone>", "the zone that it is in, by id or name")
    .option("--uri <host:port>", "where its database engine listens")
    .option("--login-file <file>", "file with LOGIN:PASSWORD of its clients; - reads it from the input")
    .option("--repl-login-file <file>", "the same of those who replicate from it")
    .action(async (text: string, options: ConnectionOptions & Registration) => {
      const target = await targetOf(options);
      const { uuid, name } = findRegistered(await listNodes(target), text);
      const { zone: _zone, ...fields } = await registrationFields(target, options);
      if (Object.keys(fields).length === 0)
        throw new CliError("nothing is to change; muster nodes change --help lists what can be");
      await writeOrchestrator(target, "PUT", `registry/node/${encodeURIComponent(uuid)}`, fields);
      print(options, { changed: uuid }, () => `${escapeControls(name)} is changed; ${APPLY_HINT}`);
    });

  clientCommand(nodes, "unregister", "forget a node that is in no replica set")
    .argument("<node>", NODE_HELP)
    .action(async (text: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const { uuid, name } = findRegistered(await listNodes(target), text);
      await writeOrchestrator(target, "DELETE", `registry/node/${encodeURIComponent(uuid)}`);
      print(options, { unregistered: uuid }, () => `${escapeControls(name)} is unregistered`);
    });

  withCfgOptions(
    clientCommand(nodes, "cfg", "show or change the options of a node's database engine").argument(
      "<node>",
      NODE_HELP,
    ),
  ).action(async (text: string, settings: readonly string[], options: ConnectionOptions & CfgFlags) => {
    const target = await targetOf(options);
    const { uuid, name } = findRegistered(await listNodes(target), text);
    const change = await parseCfgChange(settings, options);
    const cfg = await changeCfg(target, uuid, change);
    print(options, cfg, () => {
      const rows = cfgRows(cfg);
      const output =
        rows.length === 0
          ? `${escapeControls(name)} has no options of its own`
          : table(["OPTION", "VALUE"], rows);
      return change === null ? output : `${output}\n${APPLY_HINT}`;
    });
  });
}

/** Applies `change`, if any, to a registered node's engine options and returns the resulting options. */
export async function changeCfg(
  target: Target,
  uuid: string,
  change: Awaited<ReturnType<typeof parseCfgChange>>,
): Promise<Readonly<Record<string, unknown>>> {
  const path = `registry/node/${encodeURIComponent(uuid)}`;
  const read = (data: unknown) => validOrNull(RegisteredNodes, data)?.[uuid]?.cfg ?? null;
  if (change === null) return callOrchestrator(target, "GET", path, read);
  let cfg: Readonly<Record<string, unknown>> = {};
  await readModifyWrite(target, path, { read, make: (now) => ({ cfg: (cfg = change(now)) }) });
  return cfg;
}

/** Builds the request fields from only the flags that were given, plus the zone's name for display. */
async function registrationFields(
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

export async function listNodes(target: Target): Promise<readonly Node[]> {
  const [zones, detected, registered] = [
    await listZones(target),
    await callOrchestrator(target, "GET", "registry/nodes/new", parserOf(DetectedNodes)),
    await callOrchestrator(target, "GET", "registry/node", parserOf(RegisteredNodes)),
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
 * Throws `CliError` if none or several match.
 */
export function findNode(nodes: readonly Node[], text: string): Node {
  const nameGetters = [
    ({ uuid }: Node) => uuid,
    ({ hostname, name }: Node) => `${hostname}:${name}`,
    ({ name }: Node) => name,
    ({ hostname }: Node) => hostname,
  ];
  const lower = text.toLowerCase();
  const caseInsensitive = nameGetters.map((nameOf) => (node: Node) => nameOf(node).toLowerCase() === lower);
  for (const matches of [
    ...nameGetters.map((nameOf) => (node: Node) => nameOf(node) === text),
    ...caseInsensitive,
  ]) {
    const [found, ...more] = nodes.filter(matches);
    if (more.length > 0)
      throw new CliError(
        `several nodes are called ${text}; write HOSTNAME:NAME, or a uuid that muster nodes shows`,
      );
    if (found !== undefined) return found;
  }
  throw new CliError(`no node is called ${text}; muster nodes lists them`);
}

export function findRegistered(nodes: readonly Node[], text: string): Node {
  const node = findNode(nodes, text);
  if (node.state === "registered") return node;
  const { name } = node;
  throw new CliError(
    `${name} is not registered yet; muster nodes register ${name} --zone ZONE --uri HOST:PORT does that`,
  );
}

async function readLogin(file: string | undefined): Promise<string | undefined> {
  if (file === undefined) return undefined;
  const login = await readSecret(file);
  if (/^[^:\s]+:./.test(login)) return login;
  throw new CliError(`${file === "-" ? "the input" : file} does not hold LOGIN:PASSWORD`);
}

function nodesTable(nodes: readonly Node[]): string {
  const warnings = nodes.flatMap(({ name, warning }) =>
    warning === null ? [] : [escapeControls(`${name}: ${warning}`)],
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

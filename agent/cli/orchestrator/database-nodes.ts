import type { Command } from "commander";

import { CliError, parserOf, type Target } from "#agent/cli/client/api-client.ts";
import {
  readModifyWrite,
  callOrchestrator,
  APPLY_HINT,
  writeOrchestrator,
} from "#agent/cli/client/orchestrator-client.ts";
import {
  print,
  readSecret,
  targetOf,
  fetchAndPrint,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "#agent/cli/command/connection-options.ts";
import { cfgRows, parseCfgChange, withCfgOptions, type CfgFlags } from "#agent/cli/command/engine-options.ts";
import { table } from "#agent/cli/output/format-table.ts";
import { validOrNull } from "#shared/contract/schema-validation.ts";
import { DetectedNodes, RegisteredNodes } from "#shared/contract/tarantool-orchestrator.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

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

type NodeNames = Pick<Node, "uuid" | "hostname" | "name">;

/** Node properties that are set at registration and can be changed later. */
interface Registration {
  readonly zone?: string;
  readonly uri?: string;
  readonly loginFile?: string;
  readonly replLoginFile?: string;
}

export const NODE_HELP = "database node name, HOSTNAME:NAME or UUID";

export function nodeCommands(program: Command): void {
  const nodes = program.command("nodes").description("list, register and change the database nodes");

  defaultCommand(nodes, "list", "list detected and registered database nodes").action(
    fetchAndPrint(listNodes, nodesTable),
  );

  clientCommand(nodes, "register", "register a detected database node for use as a replica or router")
    .argument("<node>", NODE_HELP)
    .requiredOption("--zone <zone>", "ID or name of the node's zone")
    .requiredOption("--uri <host:port>", "address that the node's database engine listens on")
    .option("--login-file <file>", "file with client credentials as USER:PASSWORD; - reads from stdin")
    .option("--repl-login-file <file>", "file with replication credentials as USER:PASSWORD")
    .action(async (text: string, options: ConnectionOptions & Registration) => {
      const target = await targetOf(options);
      const { uuid, name } = findNode(await listNodes(target), text);
      const { zone, ...fields } = await registrationFields(target, options);
      await writeOrchestrator(target, "POST", "registry/node", { uuid, ...fields });
      print(
        options,
        { registered: uuid },
        () => `registered ${escapeControls(name)} in zone ${escapeControls(zone ?? "")}`,
      );
    });

  clientCommand(nodes, "change", "change a database node's zone, address or credentials")
    .argument("<node>", NODE_HELP)
    .option("--zone <zone>", "ID or name of the node's zone")
    .option("--uri <host:port>", "address that the node's database engine listens on")
    .option("--login-file <file>", "file with client credentials as USER:PASSWORD; - reads from stdin")
    .option("--repl-login-file <file>", "file with replication credentials as USER:PASSWORD")
    .action(async (text: string, options: ConnectionOptions & Registration) => {
      const target = await targetOf(options);
      const { uuid, name } = findRegistered(await listNodes(target), text);
      const { zone: _zone, ...fields } = await registrationFields(target, options);
      if (Object.keys(fields).length === 0)
        throw new CliError("no changes were specified; see `muster nodes change --help`");
      await writeOrchestrator(target, "PUT", `registry/node/${encodeURIComponent(uuid)}`, fields);
      print(options, { changed: uuid }, () => `updated ${escapeControls(name)}; ${APPLY_HINT}`);
    });

  clientCommand(nodes, "unregister", "unregister a database node that is not in a replica set")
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
          ? `${escapeControls(name)} has no engine options set`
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
export function findNode<N extends NodeNames>(nodes: readonly N[], text: string): N {
  const nameGetters = [
    ({ uuid }: N) => uuid,
    ({ hostname, name }: N) => `${hostname}:${name}`,
    ({ name }: N) => name,
    ({ hostname }: N) => hostname,
  ];
  const lower = text.toLowerCase();
  const caseInsensitive = nameGetters.map((nameOf) => (node: N) => nameOf(node).toLowerCase() === lower);
  for (const matches of [
    ...nameGetters.map((nameOf) => (node: N) => nameOf(node) === text),
    ...caseInsensitive,
  ]) {
    const [found, ...more] = nodes.filter(matches);
    if (more.length > 0)
      throw new CliError(
        `several database nodes match ${text}; use HOSTNAME:NAME, or a UUID from \`muster nodes\``,
      );
    if (found !== undefined) return found;
  }
  throw new CliError(`database node ${text} does not exist; run \`muster nodes\` to list nodes`);
}

export function findRegistered(nodes: readonly Node[], text: string): Node {
  const node = findNode(nodes, text);
  if (node.state === "registered") return node;
  const { name } = node;
  throw new CliError(
    `${name} is not registered yet; run \`muster nodes register ${name} --zone ZONE --uri HOST:PORT\``,
  );
}

async function readLogin(file: string | undefined): Promise<string | undefined> {
  if (file === undefined) return undefined;
  const login = await readSecret(file);
  if (/^[^:\s]+:./.test(login)) return login;
  throw new CliError(`${file === "-" ? "stdin" : file} must contain credentials as USER:PASSWORD`);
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

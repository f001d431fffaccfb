import type { Command } from "commander";

import { parserOf, type Target } from "#agent/cli/client/api-client.ts";
import { callOrchestrator, APPLY_HINT, writeOrchestrator } from "#agent/cli/client/orchestrator-client.ts";
import {
  print,
  targetOf,
  fetchAndPrint,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "#agent/cli/command/connection-options.ts";
import { findRegistered, listNodes, type Node } from "#agent/cli/orchestrator/database-nodes.ts";
import { table } from "#agent/cli/output/format-table.ts";
import { ReplicaSetStatus } from "#shared/contract/tarantool-orchestrator.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { fetchShardingStatus } from "./sharding-status.ts";

type Router = Node & {
  readonly status: string | null;
  readonly total_rps: number | null;
  readonly problem?: string;
};

export function routerCommands(program: Command): void {
  const routers = program.command("routers").description("list, add or remove vshard routers");

  defaultCommand(routers, "list", "list the routers").action(fetchAndPrint(listRouters, routersTable));

  clientCommand(routers, "add", "add the router role to registered database nodes")
    .argument("<nodes...>", "database nodes, by name, HOSTNAME:NAME or UUID")
    .action((texts: readonly string[], options: ConnectionOptions) =>
      change(options, texts, "is a router", (target, uuid) =>
        writeOrchestrator(target, "POST", "routers", { uuid }),
      ),
    );

  clientCommand(routers, "remove", "remove the router role from database nodes; they stay registered")
    .argument("<nodes...>", "database nodes, by name, HOSTNAME:NAME or UUID")
    .action((texts: readonly string[], options: ConnectionOptions) =>
      change(options, texts, "is no longer a router", (target, uuid) =>
        writeOrchestrator(target, "DELETE", `routers/${encodeURIComponent(uuid)}`),
      ),
    );
}

async function change(
  options: ConnectionOptions,
  texts: readonly string[],
  message: string,
  send: (target: Target, uuid: string) => Promise<void>,
): Promise<void> {
  const target = await targetOf(options);
  const known = await listNodes(target);
  const nodes = texts.map((text) => findRegistered(known, text));
  for (const { uuid } of nodes) await send(target, uuid);
  print(options, { changed: nodes.map(({ uuid }) => uuid) }, () =>
    [...nodes.map(({ name }) => `${escapeControls(name)} ${message}`), APPLY_HINT].join("\n"),
  );
}

async function listRouters(target: Target): Promise<readonly Router[]> {
  const { cluster } = await callOrchestrator(target, "GET", "replicaset/status", parserOf(ReplicaSetStatus));
  const nodes = await listNodes(target);
  const sharding = await fetchShardingStatus(target);
  const routers = sharding?.uses_vshard === true ? sharding.routers : [];
  return cluster.routers.flatMap(({ uuid, status, total_rps, error }) => {
    // Only a database reports an error or its absence; other nodes are configured externally.
    const problem = error === undefined ? null : (error ?? routers.find((one) => one.uuid === uuid)?.problem);
    const node = nodes.find((one) => one.uuid === uuid);
    return node === undefined ? [] : [{ ...node, status, total_rps, ...(status && problem && { problem }) }];
  });
}

function routersTable(routers: readonly Router[]): string {
  if (routers.length === 0) return "no routers; add one with `muster routers add NODE`";
  const problems = routers.flatMap(({ name, hostname, problem }) =>
    problem === undefined ? [] : escapeControls(`${name} on ${hostname}: ${problem}`),
  );
  const rows = table(
    ["NODE", "HOST", "ZONE", "STATUS", "REQUESTS/S", "URI"],
    routers.map(({ name, hostname, zone, status, total_rps, uri, problem }) => [
      name,
      hostname,
      zone ?? "-",
      problem === undefined ? (status ?? "unreachable") : "faulty",
      total_rps === null ? "-" : String(Math.round(total_rps)),
      uri ?? "-",
    ]),
  );
  return [rows, ...problems].join("\n");
}

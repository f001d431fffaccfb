import type { Command } from "commander";

import { checked } from "#shared/contract/check.ts";
import { ReplicaSetStatus } from "#shared/contract/orchestrator.ts";
import { visible } from "#shared/lib/visible.ts";

import type { Target } from "./client.ts";
import { connecting, print, targetOf, type Connection } from "./connection.ts";
import { findRegistered, listNodes, type Node } from "./nodes.ts";
import { ask, NEXT_APPLY, order } from "./orchestrator.ts";
import { table } from "./print.ts";

type Router = Node & { readonly status: string | null; readonly total_rps: number | null };

/** Registers `muster routers` and its subcommands. */
export function routerCommands(program: Command): void {
  const routers = program.command("routers").description("list, add or remove the nodes that route");

  connecting(routers.command("list", { isDefault: true }).description("list the routers")).action(
    async (options: Connection) => {
      const found = await listRouters(await targetOf(options));
      print(options, found, () => routersTable(found));
    },
  );

  connecting(routers.command("add").description("make registered nodes routers"))
    .argument("<nodes...>", "by name, HOSTNAME:NAME or uuid")
    .action((texts: readonly string[], options: Connection) =>
      change(options, texts, {
        send: (target, uuid) => order(target, "POST", "routers", { uuid }),
        said: "is a router",
      }),
    );

  connecting(routers.command("remove").description("let nodes route no more; they stay registered"))
    .argument("<nodes...>", "by name, HOSTNAME:NAME or uuid")
    .action((texts: readonly string[], options: Connection) =>
      change(options, texts, {
        send: (target, uuid) => order(target, "DELETE", `routers/${encodeURIComponent(uuid)}`),
        said: "is no router",
      }),
    );
}

async function change(
  options: Connection,
  texts: readonly string[],
  { send, said }: { readonly send: (target: Target, uuid: string) => Promise<void>; readonly said: string },
): Promise<void> {
  const target = await targetOf(options);
  const known = await listNodes(target);
  const nodes = texts.map((text) => findRegistered(known, text));
  for (const { uuid } of nodes) await send(target, uuid);
  print(options, { changed: nodes.map(({ uuid }) => uuid) }, () =>
    [...nodes.map(({ name }) => `${visible(name)} ${said}`), NEXT_APPLY].join("\n"),
  );
}

async function listRouters(target: Target): Promise<readonly Router[]> {
  const { cluster } = await ask(target, "GET", "replicaset/status", (data) =>
    checked(ReplicaSetStatus, data),
  );
  const nodes = await listNodes(target);
  return cluster.routers.flatMap(({ uuid, status, total_rps }) => {
    const node = nodes.find((one) => one.uuid === uuid);
    return node === undefined ? [] : [{ ...node, status, total_rps }];
  });
}

function routersTable(routers: readonly Router[]): string {
  if (routers.length === 0) return "there is no router yet; muster routers add NODE makes one";
  return table(
    ["NODE", "HOST", "ZONE", "STATUS", "REQUESTS/S", "URI"],
    routers.map(({ name, hostname, zone, status, total_rps, uri }) => [
      name,
      hostname,
      zone ?? "-",
      status ?? "unreachable",
      total_rps === null ? "-" : String(Math.round(total_rps)),
      uri ?? "-",
    ]),
  );
}

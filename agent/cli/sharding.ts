import { Option, type Command } from "commander";

import { ShardingConfig, type Zone } from "#shared/contract/tarantool-orchestrator.ts";

import { CliError, parserOf, type Target } from "./api-client.ts";
import {
  print,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "./connection-options.ts";
import { findRegistered, listNodes } from "./database-nodes.ts";
import { callOrchestrator, APPLY_HINT, writeOrchestrator } from "./orchestrator-client.ts";
import { table } from "./format-table.ts";
import { listZones } from "./zones.ts";

const BUCKETS_MAX = 1_000_000;

interface ShowOptions {
  readonly role?: "storage" | "router";
  readonly node?: string;
}

export function shardingCommands(program: Command): void {
  const sharding = program
    .command("sharding")
    .description("show or set how data is sharded across replica sets");

  defaultCommand(sharding, "show", "show the shards, or print the vshard configuration")
    .addOption(
      new Option(
        "--role <role>",
        "print the vshard configuration for this role, including credentials",
      ).choices(["storage", "router"]),
    )
    .option("--node <node>", "router to print the configuration for, by name, HOSTNAME:NAME or UUID")
    .action(async (options: ConnectionOptions & ShowOptions) => {
      const target = await targetOf(options);
      const path = `sharding/cfg${await queryOf(target, options)}`;
      const config = await callOrchestrator(target, "GET", path, parserOf(ShardingConfig));
      const zones = options.role === undefined && options.json !== true ? await listZones(target) : [];
      // With `--role` the output is a vshard configuration, so it is always JSON.
      const form: Pick<ConnectionOptions, "json"> = options.role === undefined ? options : { json: true };
      print(form, config, () => shardingTable(config, zones));
    });

  clientCommand(sharding, "set", "shard data across all replica sets")
    .option(
      "--buckets <n>",
      "number of buckets (default: the current number, initially 3000)",
      wholeNumber(1, BUCKETS_MAX),
    )
    .option(
      "--force",
      "force a change of the bucket count; use only after deleting the sharded data on all storage nodes",
    )
    .action(async (options: ConnectionOptions & { buckets?: number; force?: true }) => {
      const target = await targetOf(options);
      const { buckets: bucket_count, force } = options;
      await writeOrchestrator(target, "POST", "sharding/cfg", { bucket_count, force });
      const { bucket_count: staged } = await callOrchestrator(
        target,
        "GET",
        "sharding/cfg",
        parserOf(ShardingConfig),
      );
      print(options, { bucket_count: staged }, () => `staged sharding with ${staged} buckets; ${APPLY_HINT}`);
    });
}

async function queryOf(target: Target, { role, node }: ShowOptions): Promise<string> {
  if (role !== "router") {
    if (node === undefined) return role === undefined ? "" : `?role=${role}`;
    throw new CliError("--node requires --role router");
  }
  if (node === undefined)
    throw new CliError("--role router requires --node, because the configuration includes the router's zone");
  const { uuid } = findRegistered(await listNodes(target), node);
  return `?role=router&uuid=${encodeURIComponent(uuid)}`;
}

function shardingTable(
  { bucket_count: buckets, sharding = {} }: ShardingConfig,
  zones: readonly Zone[],
): string {
  if (buckets === undefined) return "sharding is not configured; enable it with `muster sharding set`";
  const sets = Object.entries(sharding);
  const head = `${buckets} buckets in ${sets.length} replica set${sets.length === 1 ? "" : "s"}`;
  if (sets.length === 0) return head;
  const names = new Map(zones.map(({ id, name }) => [String(id), name]));
  const rows = sets.flatMap(([uuid, { replicas }]) =>
    Object.values(replicas).map(({ name, master = false, zone = "" }) => [
      uuid,
      name,
      master ? "primary" : "replica",
      names.get(zone) ?? zone,
    ]),
  );
  return `${head}\n${table(["REPLICASET", "NODE", "ROLE", "ZONE"], rows)}`;
}

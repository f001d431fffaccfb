import { Option, type Command } from "commander";

import { CliError, parserOf, type Target } from "#agent/cli/client/api-client.ts";
import { callOrchestrator, APPLY_HINT, writeOrchestrator } from "#agent/cli/client/orchestrator-client.ts";
import {
  decimalNumber,
  fetchAndPrint,
  print,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "#agent/cli/command/connection-options.ts";
import { findRegistered, listNodes } from "#agent/cli/orchestrator/database-nodes.ts";
import { listZones } from "#agent/cli/orchestrator/zones.ts";
import { table } from "#agent/cli/output/format-table.ts";
import { ShardingConfig, type Zone } from "#shared/contract/tarantool-orchestrator.ts";

import { drainCommand } from "./drain-shard.ts";
import { readApplication } from "./read-application.ts";
import { fetchShardingStatus, formatShardingStatus, NOT_SHARDED } from "./sharding-status.ts";

const BUCKETS_MAX = 1_000_000;

interface SetOptions {
  readonly buckets?: number;
  readonly force?: true;
  readonly application?: string | false;
  readonly maxSending?: number;
  readonly maxReceiving?: number;
  readonly disbalanceThreshold?: number;
  readonly sendTimeout?: number;
  readonly rebalancer?: string;
}

interface ShowOptions {
  readonly role?: "storage" | "router";
  readonly node?: string;
}

export function shardingCommands(program: Command): void {
  const sharding = program
    .command("sharding")
    .description("show or set how data is sharded across replica sets");

  defaultCommand(
    sharding,
    "show",
    "show each shard's buckets and vshard's alerts, or print the vshard configuration",
  )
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
      const isText = options.role === undefined && options.json !== true;
      const zones = isText ? await listZones(target) : [];
      const status = isText ? await fetchShardingStatus(target) : null;
      // With `--role` the output is a vshard configuration, so it is always JSON.
      const form: Pick<ConnectionOptions, "json"> = options.role === undefined ? options : { json: true };
      print(form, config, () =>
        [shardingTable(config, zones), ...(status === null ? [] : [formatShardingStatus(status)])].join(
          "\n\n",
        ),
      );
    });

  clientCommand(sharding, "status", "show only what vshard reports, also as JSON").action(
    fetchAndPrint(fetchShardingStatus, (status) =>
      status === null ? NOT_SHARDED : formatShardingStatus(status),
    ),
  );

  clientCommand(sharding, "set", "stage the settings that a manifest's section `sharding` applies at once")
    .option(
      "--buckets <n>",
      "number of buckets (default: the current number, initially 3000)",
      wholeNumber(1, BUCKETS_MAX),
    )
    .option("--application <file>", "Lua file that all storages and routers run")
    .option("--no-application", "remove the application")
    .option("--max-sending <n>", "buckets that a shard sends at once (initially 1)", wholeNumber(1, 15))
    .option(
      "--max-receiving <n>",
      "buckets that a shard receives at once (initially 100)",
      wholeNumber(1, BUCKETS_MAX),
    )
    .option(
      "--disbalance-threshold <percent>",
      "imbalance above which buckets move (initially 1)",
      decimalNumber,
    )
    .option("--send-timeout <seconds>", "time limit for moving one bucket (initially none)", decimalNumber)
    .addOption(new Option("--rebalancer <mode>", "`off` starts no further moves").choices(["auto", "off"]))
    .option(
      "--force",
      "force a change of the bucket count; use only after deleting the sharded data on all storage nodes",
    )
    .action(async (options: ConnectionOptions & SetOptions) => {
      const target = await targetOf(options);
      const { buckets: bucket_count, force } = options;
      const settings = {
        application: options.application === undefined ? undefined : await applicationOf(options.application),
        rebalancer_max_sending: options.maxSending,
        rebalancer_max_receiving: options.maxReceiving,
        rebalancer_disbalance_threshold: options.disbalanceThreshold,
        rebalancer_bucket_send_timeout: options.sendTimeout,
        rebalancer_mode: options.rebalancer,
      };
      await writeOrchestrator(target, "POST", "sharding/cfg", { bucket_count, force, ...settings });
      const { bucket_count: staged } = await callOrchestrator(
        target,
        "GET",
        "sharding/cfg",
        parserOf(ShardingConfig),
      );
      print(options, { bucket_count: staged }, () => `staged sharding with ${staged} buckets; ${APPLY_HINT}`);
    });

  drainCommand(sharding);
}

async function applicationOf(file: string | false): Promise<string> {
  if (file === false) return "";
  const source = await readApplication(file);
  if (source.trim() === "")
    throw new CliError("the application is empty; to remove it, use --no-application");
  return source;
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

import { setTimeout as sleep } from "node:timers/promises";

import type { Command } from "commander";

import { CliError, type Target } from "#agent/cli/client/api-client.ts";
import { reviewLosses, type ForceOptions } from "#agent/cli/command/confirm-data-loss.ts";
import { clientCommand, print, targetOf, wholeNumber } from "#agent/cli/command/connection-options.ts";
import { runJob } from "#agent/cli/command/jobs.ts";
import { DATABASE_HELP, fetchDatabaseAccess } from "#agent/cli/databases/database-client.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import { forcedIf, nativeRequest } from "#shared/contract/native-request.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { fetchShardingStatus, rebalancerObstacles } from "./sharding-status.ts";

const POLL_INTERVAL_MS = 1000;
const PRINT_INTERVAL_MS = 5000;
const STALL_TIMEOUT_S = 300;

export function drainCommand(sharding: Command): void {
  clientCommand(sharding, "drain", "set a shard's weight to 0, and wait until its buckets have moved")
    .argument("<shard>", DATABASE_HELP)
    .option(
      "--stall-timeout <seconds>",
      "stop waiting if no bucket moves for this long",
      wholeNumber(1, 86_400),
      STALL_TIMEOUT_S,
    )
    .option("--force", "drain even if that can lose data")
    .action(async (name: string, options: ForceOptions & { readonly stallTimeout: number }) => {
      const target = await targetOf(options);
      const { replicaset } = await fetchDatabaseAccess(target, name);
      const { shard } = await observe(target, replicaset);
      const request = nativeRequest("PATCH /databases/sets/:set", { set: replicaset, body: { weight: 0 } });
      const isAccepted = await reviewLosses(target, options, { ...request, force: options.force });
      if (shard.weight > 0) await runJob(target, forcedIf(isAccepted, request));
      const drained = await untilDrained(target, replicaset, options.stallTimeout * 1000);
      print(options, drained, () => escapeControls(`shard ${shard.name} is drained, and can be deleted`));
    });
}

async function observe(target: Target, replicaset: string) {
  const status = await fetchShardingStatus(target);
  const shard = status?.shards.find(({ uuid }) => uuid === replicaset);
  if (status === null || shard === undefined)
    throw new CliError("that database is not a shard; run `muster sharding` to list the shards");
  return { status, shard };
}

/** Prints the progress. Rejects with `CliError` if the drain cannot finish, or stalls. */
async function untilDrained(target: Target, replicaset: string, stallMs: number) {
  let [fewest, movedMs] = [Infinity, performance.now()];
  let printed = { line: "", atMs: -Infinity };
  for (; ; await sleep(POLL_INTERVAL_MS)) {
    const { status, shard } = await observe(target, replicaset);
    const { active = Infinity, pinned = 0, sending = 0, receiving = 0, garbage = 0 } = shard.buckets ?? {};
    const left = active + sending + receiving;
    // A destination needs the source to recover an interrupted move.
    const hasArrived = status.shards.every(({ buckets }) => buckets?.receiving === 0);
    if (left + garbage === 0 && hasArrived) return shard;
    if (shard.weight > 0)
      throw new CliError(`the drain was canceled: the shard's weight is ${shard.weight} again`);
    if (left > 0 && left === pinned)
      throw new CliError(
        `pinned buckets cannot move (${pinned}); release them with vshard.storage.bucket_unpin`,
      );
    const nowMs = performance.now();
    if (left < fewest) [fewest, movedMs] = [left, nowMs];
    const line = [
      `buckets left: ${left === Infinity ? "unknown" : left}`,
      ...rebalancerObstacles(status),
    ].join("; ");
    if (nowMs - movedMs >= stallMs)
      throw new CliError(`the drain has stalled, and continues in the background; ${line}`);
    if (line === printed.line || nowMs - printed.atMs < PRINT_INTERVAL_MS) continue;
    printError(line);
    printed = { line, atMs: nowMs };
  }
}

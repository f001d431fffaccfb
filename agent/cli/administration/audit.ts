import { InvalidArgumentError, type Command } from "commander";

import { callApi } from "#agent/cli/client/api-client.ts";
import {
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
} from "#agent/cli/command/connection-options.ts";
import { table, formatTime } from "#agent/cli/output/format-table.ts";
import type { AuditEntry } from "#shared/contract/audit.ts";

import { parsePastTime } from "./revoke-user.ts";

interface Options extends ConnectionOptions {
  readonly by?: string;
  readonly since?: number;
  readonly limit?: number;
}

export function auditCommand(program: Command): void {
  clientCommand(program, "audit", "show who changed what, through which agent and API")
    .argument("[text]", "only changes with this text in their request, action or objects")
    .option("--by <user>", "only changes by this user")
    .option(
      "--since <time>",
      "only changes since this date or within this period, such as 2026-12-20 or 36h",
      parsePastTime,
    )
    .option("--limit <count>", "number of most recent entries to show (default: 100)", parseCount)
    .action(async (about: string | undefined, options: Options) => {
      const { entries } = await callApi(await targetOf(options), "GET /audit", {
        query: { about, user: options.by, since_ms: options.since, limit: options.limit },
      });
      print(options, entries, () => auditTable(entries));
    });
}

function auditTable(entries: readonly AuditEntry[]): string {
  return table(
    ["TIME", "USER", "HOST", "API", "REQUEST", "ACTION", "OBJECTS"],
    entries.map(({ at_ms, user, token, host, api, request, action, objects }) => [
      formatTime(at_ms),
      token === null ? user : `${user} (token ${token})`,
      host,
      api ?? "-",
      request ?? "-",
      action,
      objects.join(" "),
    ]),
  );
}

function parseCount(text: string): number {
  if (/^[1-9]\d{0,8}$/.test(text)) return Number(text);
  throw new InvalidArgumentError("Expected a whole number of 1 or more.");
}

import { InvalidArgumentError, type Command } from "commander";

import { callApi } from "#agent/cli/client/api-client.ts";
import {
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "#agent/cli/command/connection-options.ts";
import { table, formatTime } from "#agent/cli/output/format-table.ts";
import { LOGIN_TOKEN_TTL_S_MAX, type LoginTokenList } from "#shared/contract/login-tokens.ts";
import { durationMs } from "#shared/lib/duration.ts";

export function loginTokenCommands(users: Command): void {
  const tokens = users.command("tokens").description("create, list and revoke login tokens for scripts");

  defaultCommand(tokens, "list", "list login tokens, and those that expired lately").action(
    async (options: ConnectionOptions) => {
      const found = await callApi(await targetOf(options), "GET /login-tokens");
      print(options, found.tokens, () => tokensTable(found));
    },
  );

  clientCommand(tokens, "create", "create a login token for a user; it is shown only once")
    .argument(
      "<user>",
      "user that the token authenticates as; a token for another user requires an agent's local socket",
    )
    .requiredOption("--note <text>", "purpose of the token, shown in the token list")
    .option("--ttl <time>", "lifetime of the token, such as 12h or 30d (default: 90d)", parseTtlSeconds)
    .action(
      async (user: string, options: ConnectionOptions & { readonly note: string; readonly ttl?: number }) => {
        const request = { user, note: options.note, ttl_s: options.ttl };
        const target = await targetOf(options);
        const created = await callApi(target, "POST /login-tokens", { body: request });
        // Print only the token, so that the output can be redirected to a file.
        print(options, created, () => created.token);
      },
    );

  clientCommand(tokens, "revoke", "revoke a login token immediately")
    .argument("<id>", "token ID, as shown in the token list")
    .action(async (id: string, options: ConnectionOptions) => {
      await callApi(await targetOf(options), "DELETE /login-tokens/:id", { id });
      print(options, { revoked: id }, () => `revoked token ${id}`);
    });
}

function tokensTable({ tokens, expired = [] }: LoginTokenList): string {
  const rowOf = ({ id, user, expires_at_ms, note }: (typeof tokens)[number], prefix: string) => [
    id,
    user,
    prefix + formatTime(expires_at_ms),
    note,
  ];
  return table(
    ["ID", "USER", "EXPIRES", "NOTE"],
    [...tokens.map((one) => rowOf(one, "")), ...expired.map((one) => rowOf(one, "expired "))],
  );
}

function parseTtlSeconds(text: string): number {
  const value = (durationMs(text) ?? 0) / 1000;
  if (value >= 1 && Number.isInteger(value) && value <= LOGIN_TOKEN_TTL_S_MAX) return value;
  throw new InvalidArgumentError(
    `Expected a duration such as 12h or 30d, at most ${LOGIN_TOKEN_TTL_S_MAX / 86_400}d.`,
  );
}

import { InvalidArgumentError, type Command } from "commander";

import { LOGIN_TOKEN_TTL_S_MAX, LoginTokenList, NewLoginToken } from "#shared/contract/login-tokens.ts";
import { durationMs } from "#shared/lib/duration.ts";

import { callAndParse, callOrThrow, parserOf } from "./api-client.ts";
import {
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "./connection-options.ts";
import { table, formatTime } from "./format-table.ts";

const PATH = "/muster/v1/login-tokens";

export function loginTokenCommands(users: Command): void {
  const tokens = users
    .command("tokens")
    .description("make, list and revoke the tokens with which scripts log in");

  defaultCommand(tokens, "list", "list the tokens that are valid").action(
    async (options: ConnectionOptions) => {
      const found = await callAndParse(await targetOf(options), "GET", PATH, parserOf(LoginTokenList));
      print(options, found.tokens, () => tokensTable(found));
    },
  );

  clientCommand(tokens, "create", "make a token that stands for a user; it is shown this once")
    .argument("<user>", "whose it is: your own name, unless you ask on a member's host")
    .requiredOption("--note <text>", "what it is for, shown in the list")
    .option("--ttl <time>", "how long it is valid: 12h, 30d (default: 90d)", parseTtlSeconds)
    .action(
      async (user: string, options: ConnectionOptions & { readonly note: string; readonly ttl?: number }) => {
        const request = { user, note: options.note, ttl_s: options.ttl };
        const target = await targetOf(options);
        const created = await callAndParse(target, "POST", PATH, parserOf(NewLoginToken), request);
        // Print only the token, so that the output can be redirected to a file.
        print(options, created, () => created.token);
      },
    );

  clientCommand(tokens, "revoke", "end a token at once")
    .argument("<id>", "its id, as the list shows it")
    .action(async (id: string, options: ConnectionOptions) => {
      await callOrThrow(await targetOf(options), "DELETE", `${PATH}/${encodeURIComponent(id)}`);
      print(options, { revoked: id }, () => `the token ${id} is revoked`);
    });
}

function tokensTable({ tokens }: LoginTokenList): string {
  return table(
    ["ID", "USER", "EXPIRES", "NOTE"],
    tokens.map(({ id, user, expires_at_ms, note }) => [id, user, formatTime(expires_at_ms), note]),
  );
}

function parseTtlSeconds(text: string): number {
  const value = (durationMs(text) ?? 0) / 1000;
  if (value >= 1 && Number.isInteger(value) && value <= LOGIN_TOKEN_TTL_S_MAX) return value;
  throw new InvalidArgumentError(`a time such as 12h or 30d, at most ${LOGIN_TOKEN_TTL_S_MAX / 86_400}d.`);
}

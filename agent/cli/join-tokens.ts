import { InvalidArgumentError, type Command } from "commander";

import { callAndParse, callOrThrow, parserOf, type Target } from "./api-client.ts";
import {
  print,
  targetOf,
  fetchAndPrint,
  type ConnectionOptions,
  clientCommand,
} from "./connection-options.ts";
import { table, formatTime } from "./format-table.ts";
import { JoinTokenList, NewJoinToken, TOKEN_TTL_S_MAX, type JoinToken } from "#shared/contract/native-api.ts";
import { durationMs } from "#shared/lib/duration.ts";

const PATH = "/muster/v1/tokens";

export function tokenCommands(program: Command): void {
  const token = program.command("token").description("make, list and revoke the tokens that let hosts join");

  clientCommand(token, "create", "make a token that lets one host join; it is shown this once")
    .option("--ttl <time>", "how long it is valid: 90s, 30m, 12h, 7d", parseTtlSeconds)
    .option("--note <text>", "what it is for, shown in the list")
    .action(async (options: ConnectionOptions & { ttl?: number; note?: string }) => {
      const created = await createToken(await targetOf(options), options);
      // Print only the token, so that the output can be redirected to a file.
      print(options, created, () => created.token);
    });

  clientCommand(token, "list", "list the tokens and what became of them").action(
    fetchAndPrint(listTokens, tokensTable),
  );

  clientCommand(token, "revoke", "take a token back: nobody can join with it any more")
    .argument("<id>", "its id, as the list shows it")
    .action(async (id: string, options: ConnectionOptions) => {
      await callOrThrow(await targetOf(options), "DELETE", `${PATH}/${encodeURIComponent(id)}`);
      print(options, { revoked: id }, () => `the token ${id} is revoked`);
    });
}

/** Creates a join token. `ttl` is in seconds and defaults to one day. */
export function createToken(
  target: Target,
  { ttl, note }: { readonly ttl?: number; readonly note?: string },
): Promise<NewJoinToken> {
  return callAndParse(target, "POST", PATH, parserOf(NewJoinToken), { ttl_s: ttl, note });
}

async function listTokens(target: Target): Promise<readonly JoinToken[]> {
  return (await callAndParse(target, "GET", PATH, parserOf(JoinTokenList))).tokens;
}

function tokensTable(tokens: readonly JoinToken[]): string {
  return table(
    ["ID", "STATE", "EXPIRES", "MADE BY", "USED BY", "NOTE"],
    tokens.map(({ id, state, expires_at_ms, created_by, used_by, note }) => [
      id,
      state,
      formatTime(expires_at_ms),
      created_by,
      used_by === null ? "-" : (used_by.name ?? used_by.peer),
      note,
    ]),
  );
}

export function parseTtlSeconds(text: string): number {
  const value = (durationMs(text) ?? 0) / 1000;
  if (value >= 1 && Number.isInteger(value) && value <= TOKEN_TTL_S_MAX) return value;
  throw new InvalidArgumentError(`a time such as 90s, 30m, 12h or 7d, at most ${TOKEN_TTL_S_MAX / 86_400}d.`);
}

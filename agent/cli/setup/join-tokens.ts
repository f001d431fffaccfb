import { InvalidArgumentError, type Command } from "commander";

import { callApi, type Target } from "#agent/cli/client/api-client.ts";
import {
  print,
  targetOf,
  fetchAndPrint,
  type ConnectionOptions,
  clientCommand,
} from "#agent/cli/command/connection-options.ts";
import { table, formatTime } from "#agent/cli/output/format-table.ts";
import { TOKEN_TTL_S_MAX, type JoinToken, type NewJoinToken } from "#shared/contract/native-api.ts";
import { durationMs } from "#shared/lib/duration.ts";

export function tokenCommands(program: Command): void {
  const token = program.command("token").description("create, list and revoke join tokens");

  clientCommand(token, "create", "create a token that lets one host join; it is shown only once")
    .option(
      "--ttl <time>",
      "lifetime of the token, such as 90s, 30m, 12h or 7d (default: 1d)",
      parseTtlSeconds,
    )
    .option("--note <text>", "purpose of the token, shown in the token list")
    .action(async (options: ConnectionOptions & { ttl?: number; note?: string }) => {
      const created = await createToken(await targetOf(options), options);
      // Print only the token, so that the output can be redirected to a file.
      print(options, created, () => created.token);
    });

  clientCommand(token, "list", "list join tokens and their state").action(
    fetchAndPrint(listTokens, tokensTable),
  );

  clientCommand(token, "revoke", "revoke a join token, so that no host can join with it")
    .argument("<id>", "token ID, as shown in the token list")
    .action(async (id: string, options: ConnectionOptions) => {
      await callApi(await targetOf(options), "DELETE /tokens/:id", { id });
      print(options, { revoked: id }, () => `revoked token ${id}`);
    });
}

/** Creates a join token. `ttl` is in seconds and defaults to one day. */
export function createToken(
  target: Target,
  { ttl, note }: { readonly ttl?: number; readonly note?: string },
): Promise<NewJoinToken> {
  return callApi(target, "POST /tokens", { body: { ttl_s: ttl, note } });
}

async function listTokens(target: Target): Promise<readonly JoinToken[]> {
  return (await callApi(target, "GET /tokens")).tokens;
}

function tokensTable(tokens: readonly JoinToken[]): string {
  return table(
    ["ID", "STATE", "EXPIRES", "CREATED BY", "USED BY", "NOTE"],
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
  throw new InvalidArgumentError(
    `Expected a duration such as 90s, 30m, 12h or 7d, at most ${TOKEN_TTL_S_MAX / 86_400}d.`,
  );
}

import { InvalidArgumentError, type Command } from "commander";

import { callApi } from "#agent/cli/client/api-client.ts";
import {
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
} from "#agent/cli/command/connection-options.ts";
import {
  readOrGeneratePassword,
  generatedPasswordNote,
  withNewPasswordOption,
  type NewPassword,
} from "#agent/cli/command/read-or-generate-password.ts";
import { table, formatTime } from "#agent/cli/output/format-table.ts";
import type { Deeds, UserArtifact } from "#shared/contract/user-revocation.ts";
import { durationMs } from "#shared/lib/duration.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

const KINDS: Readonly<Record<UserArtifact["kind"], string>> = {
  user: "user",
  password: "credentials of",
  receiver: "receiver",
  token: "join token",
  job: "job",
  member: "host",
};

/** Registers `muster users revoke`, which removes what was created with a stolen password. */
export function revokeCommand(users: Command): void {
  withNewPasswordOption(
    clientCommand(users, "revoke", "list and revoke what was created with a user's stolen credentials"),
  )
    .argument("<name>", "user whose password was stolen; may be a deleted user")
    .requiredOption(
      "--since <when>",
      "earliest possible time of the theft, such as 2026-12-20, 2026-12-20T14:00 or 36h for 36 hours ago",
      parsePastTime,
    )
    .option("--yes", "revoke the listed items, end the user's sessions and reset the password")
    .action(
      async (name: string, options: ConnectionOptions & NewPassword & { since: number; yes?: true }) => {
        const target = await targetOf(options);
        const found = await callApi(target, "GET /users/:name/made", {
          name,
          query: { since_ms: options.since },
        });
        if (options.yes !== true) {
          print(options, found, () => previewText(found));
          return;
        }
        const { password, shown: generated } =
          found.role === null ? { shown: {} } : await readOrGeneratePassword(options);
        const body = { since_ms: options.since, password };
        const done = await callApi(target, "POST /users/:name/revoke", { name, body });
        print(options, { ...done, ...generated }, () =>
          [
            done.taken_back.length === 0
              ? "nothing to revoke"
              : `revoked:\n${createdObjectsTable(done.taken_back)}`,
            ...(done.left.length === 0
              ? []
              : [
                  `not revoked; review these manually:\n${createdObjectsTable(done.left)}`,
                  advice(done.left),
                ]),
            ...(found.role === null
              ? []
              : [`${escapeControls(done.user)} has a new password${generatedPasswordNote(generated)}`]),
          ].join("\n\n"),
        );
      },
    );
}

function previewText({ user, made }: Deeds): string {
  const list =
    made.length === 0
      ? `nothing was created with the credentials of ${escapeControls(user)} in that period`
      : createdObjectsTable(made);
  return `${list}\n\nNothing has changed. Use --yes to revoke any listed items (except hosts) and end all sessions of ${escapeControls(user)}.`;
}

function createdObjectsTable(all: readonly UserArtifact[]): string {
  return table(
    ["TIME", "TYPE", "NAME", "BY"],
    all.map(({ kind, id, name, by, at_ms }) => [
      formatTime(at_ms),
      KINDS[kind],
      name === "" ? id : name,
      by ?? "unknown",
    ]),
  );
}

function advice(left: readonly UserArtifact[]): string {
  const hosts = left
    .filter(({ kind }) => kind === "member")
    .map(({ name }) => `muster remove ${shellQuote(name)} --force`);
  const users = left
    .filter(({ kind }) => kind === "user")
    .map(({ name }) => `muster users delete ${shellQuote(name)}`);
  return ["If the attacker added them, run:", ...hosts, ...users].join("\n  ");
}

/** Quotes a name for the shell. Names are untrusted, because a joining host chooses its own. */
function shellQuote(name: string): string {
  return /^[\w.@+-]+$/.test(name) ? name : `'${escapeControls(name).replaceAll("'", "'\\''")}'`;
}

/** Parses a past date, time or duration into epoch milliseconds. A bare date means local midnight. */
export function parsePastTime(text: string): number {
  const ago = durationMs(text.replace(/ ago$/, ""));
  const at =
    ago === null ? Date.parse(/^\d{4}-\d\d-\d\d$/.test(text) ? `${text}T00:00` : text) : Date.now() - ago;
  if (Number.isFinite(at) && at >= 0 && at <= Date.now()) return at;
  throw new InvalidArgumentError(
    "Expected a past date, a past time or a duration, such as 2026-12-20, 2026-12-20T14:00 or 36h.",
  );
}

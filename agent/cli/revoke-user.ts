import { InvalidArgumentError, type Command } from "commander";

import { Deeds, Revoked, type UserArtifact } from "#shared/contract/user-revocation.ts";
import { durationMs } from "#shared/lib/duration.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { callAndParse, parserOf } from "./api-client.ts";
import { print, targetOf, type ConnectionOptions, clientCommand } from "./connection-options.ts";
import {
  readOrGeneratePassword,
  generatedPasswordNote,
  withNewPasswordOption,
  type NewPassword,
} from "./read-or-generate-password.ts";
import { table, formatTime } from "./format-table.ts";

const KINDS: Readonly<Record<UserArtifact["kind"], string>> = {
  user: "user",
  password: "login of",
  receiver: "receiver",
  token: "join token",
  job: "job",
  member: "host",
};

/** Registers `muster users revoke`, which removes what was created with a stolen password. */
export function revokeCommand(users: Command): void {
  withNewPasswordOption(
    clientCommand(
      users,
      "revoke",
      "after a theft: show what was made with a user's login since then, and take it back",
    ),
  )
    .argument("<name>", "whose password was stolen; they may have been deleted since")
    .requiredOption(
      "--since <when>",
      "a day or a time such as 2026-12-20 or 2026-12-20T14:00, or 36h ago",
      parsePastTime,
    )
    .option("--yes", "take it back: their logins end, and they get another password")
    .action(
      async (name: string, options: ConnectionOptions & NewPassword & { since: number; yes?: true }) => {
        const target = await targetOf(options);
        const path = `/muster/v1/users/${encodeURIComponent(name)}`;
        const url = `${path}/made?since_ms=${options.since}`;
        const found = await callAndParse(target, "GET", url, parserOf(Deeds));
        if (options.yes !== true) {
          print(options, found, () => previewText(found));
          return;
        }
        const { password, shown: generated } =
          found.role === null ? { shown: {} } : await readOrGeneratePassword(options);
        const body = { since_ms: options.since, password };
        const done = await callAndParse(target, "POST", `${path}/revoke`, parserOf(Revoked), body);
        print(options, { ...done, ...generated }, () =>
          [
            done.taken_back.length === 0
              ? "nothing had to be taken back"
              : `taken back:\n${createdObjectsTable(done.taken_back)}`,
            ...(done.left.length === 0
              ? []
              : [`still there, for you to judge:\n${createdObjectsTable(done.left)}`, advice(done.left)]),
            ...(found.role === null
              ? []
              : [`${escapeControls(done.user)} has another password${generatedPasswordNote(generated)}`]),
          ].join("\n\n"),
        );
      },
    );
}

function previewText({ user, made }: Deeds): string {
  const list =
    made.length === 0
      ? `nothing was made with the login of ${escapeControls(user)} since then`
      : createdObjectsTable(made);
  return `${list}\n\nNothing has changed. With --yes it is taken back (hosts stay), and all logins of ${escapeControls(user)} end.`;
}

function createdObjectsTable(all: readonly UserArtifact[]): string {
  return table(
    ["WHEN", "WHAT", "NAME", "BY"],
    all.map(({ kind, id, name, by, at_ms }) => [
      formatTime(at_ms),
      KINDS[kind],
      name === "" ? id : name,
      by ?? "nobody knows",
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
  return ["If they are the thief's:", ...hosts, ...users].join("\n  ");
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
  throw new InvalidArgumentError("a day or time that has been, such as 2026-12-20, 2026-12-20T14:00 or 36h.");
}

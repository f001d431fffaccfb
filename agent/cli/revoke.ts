import { InvalidArgumentError, type Command } from "commander";

import { checked } from "#shared/contract/check.ts";
import { Deeds, Revoked, type Deed } from "#shared/contract/revocation.ts";
import { durationMs } from "#shared/lib/duration.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import { visible } from "#shared/lib/visible.ts";

import { demand } from "./client.ts";
import { connecting, print, targetOf, type Connection } from "./connection.ts";
import { passwordOf, told, withPassword, type NewPassword } from "./new-password.ts";
import { table } from "./print.ts";

const KINDS: Readonly<Record<Deed["kind"], string>> = {
  user: "user",
  password: "login of",
  receiver: "receiver",
  token: "join token",
  job: "job",
  member: "host",
};

/** Registers `muster users revoke`, which removes what was created with a stolen password. */
export function revokeCommand(users: Command): void {
  withPassword(
    connecting(
      users
        .command("revoke")
        .description("after a theft: show what was made with a user's login since then, and take it back"),
    ),
  )
    .argument("<name>", "whose password was stolen; they may have been deleted since")
    .requiredOption(
      "--since <when>",
      "a day or a time such as 2026-12-20 or 2026-12-20T14:00, or 36h ago",
      moment,
    )
    .option("--yes", "take it back: their logins end, and they get another password")
    .action(async (name: string, options: Connection & NewPassword & { since: number; yes?: true }) => {
      const target = await targetOf(options);
      const path = `/muster/v1/users/${encodeURIComponent(name)}`;
      const found = await demand(target, "GET", `${path}/made?since_ms=${options.since}`, (body) =>
        checked(Deeds, body),
      );
      if (options.yes !== true) {
        print(options, found, () => shown(found));
        return;
      }
      const { password, shown: drawn } = found.role === null ? { shown: {} } : await passwordOf(options);
      const body = { since_ms: options.since, ...(password === undefined ? {} : { password }) };
      const done = await demand(target, "POST", `${path}/revoke`, (answer) => checked(Revoked, answer), body);
      print(options, { ...done, ...drawn }, () =>
        [
          done.taken_back.length === 0
            ? "nothing had to be taken back"
            : `taken back:\n${deeds(done.taken_back)}`,
          ...(done.left.length === 0
            ? []
            : [`still there, for you to judge:\n${deeds(done.left)}`, advice(done.left)]),
          ...(found.role === null ? [] : [`${visible(done.user)} has another password${told(drawn)}`]),
        ].join("\n\n"),
      );
    });
}

function shown({ user, made }: Deeds): string {
  const list =
    made.length === 0 ? `nothing was made with the login of ${visible(user)} since then` : deeds(made);
  return `${list}\n\nNothing has changed. With --yes it is taken back (hosts stay), and all logins of ${visible(user)} end.`;
}

function deeds(all: readonly Deed[]): string {
  return table(
    ["WHEN", "WHAT", "NAME", "BY"],
    all.map(({ kind, id, name, by, at_ms }) => [
      isoSeconds(epochMs(at_ms)),
      KINDS[kind],
      name === "" ? id : name,
      by ?? "nobody knows",
    ]),
  );
}

function advice(left: readonly Deed[]): string {
  const hosts = left
    .filter(({ kind }) => kind === "member")
    .map(({ name }) => `muster remove ${word(name)} --force`);
  const users = left
    .filter(({ kind }) => kind === "user")
    .map(({ name }) => `muster users delete ${word(name)}`);
  return ["If they are the thief's:", ...hosts, ...users].join("\n  ");
}

/** Quotes a name for the shell. Names are untrusted, because a joining host chooses its own. */
function word(name: string): string {
  return /^[\w.@+-]+$/.test(name) ? name : `'${visible(name).replaceAll("'", "'\\''")}'`;
}

/** Parses a past date, time or duration into epoch milliseconds. A bare date means local midnight. */
export function moment(text: string): number {
  const ago = durationMs(text.replace(/ ago$/, ""));
  const at =
    ago === null ? Date.parse(/^\d{4}-\d\d-\d\d$/.test(text) ? `${text}T00:00` : text) : Date.now() - ago;
  if (Number.isFinite(at) && at >= 0 && at <= Date.now()) return at;
  throw new InvalidArgumentError("a day or time that has been, such as 2026-12-20, 2026-12-20T14:00 or 36h.");
}

// oxlint-disable-next-line no-restricted-imports -- works in a private directory
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { addAbortSignal } from "node:stream";

import { splitAddress } from "#agent/databases/engines/address.ts";
import type { SqlTransfer } from "#agent/databases/engines/import-interface.ts";
import { listDatabases, TEMPLATE } from "#agent/databases/engines/postgres/databases.ts";
import {
  COMPLETE,
  DUMP_TRAILER_BYTES,
  type DumpRequest,
} from "#agent/databases/engines/postgres/guard/dump-messages.ts";
import { GUARD_SOCKET } from "#agent/databases/engines/postgres/guard/messages.ts";
import { localSessions } from "#agent/databases/engines/postgres/open-session.ts";
import { COMMENTS } from "#agent/databases/engines/postgres/roles.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { runTool } from "#agent/lib/run-tool.ts";
import { ADMIN_DATABASE } from "#shared/databases/engines/postgres/server-settings.ts";
import {
  EXPORT_FACTS,
  furtherArchiveOf,
  MAIN_ARCHIVE,
  type ServerFacts,
} from "#shared/databases/engines/postgres/transfer/server-facts.ts";
import { warningLine } from "#shared/lib/log-warnings.ts";

const EXPORT = "export.tar";

/** The application's roles. `isInDump`: the main database's archive names it, so that an import creates it. */
const ROLES = `
  SELECT rolname AS name,
    EXISTS (SELECT FROM pg_shdepend JOIN pg_database d ON d.oid = dbid WHERE refobjid = r.oid AND datname = $1) AS "isInDump",
    ARRAY(SELECT DISTINCT pg_get_userbyid(member)::text FROM pg_auth_members
      WHERE roleid = r.oid AND pg_has_role(member, roleid, 'USAGE') AND pg_get_userbyid(member) !~ '^(pg_|muster:)') AS members
  FROM pg_roles r
  WHERE rolname !~ '^(pg_|muster:)' AND coalesce(shobj_description(oid, 'pg_authid'), '') <> ALL ($2) ORDER BY oid`;

interface Role {
  readonly name: string;
  readonly isInDump: boolean;
  readonly members: readonly string[];
}

/** Writes an archive in pg_dump's custom format. If that cannot hold all the data, writes a tar file of archives. */
export async function exportDump(request: SqlTransfer): Promise<string> {
  const { target, scratch, signal, appendLog } = request;
  const { roles, databases } = await listContents(request);
  const archives = new Map([
    [MAIN_ARCHIVE, target.login.name],
    ...databases.map((name, index) => [furtherArchiveOf(index), name] as const),
  ]);
  for (const [file, database] of archives)
    await writeFile(join(scratch, file), archiveOf(request, database), { flag: "wx" });
  if (databases.length === 0 && roles.every(({ isInDump, members }) => isInDump && members.length === 0))
    return join(scratch, MAIN_ARCHIVE);
  const facts: ServerFacts = {
    roles: roles.map(({ name }) => name),
    memberships: roles.flatMap(({ name: role, members }) => members.map((member) => ({ role, member }))),
    settings: {},
    databases: [...databases],
  };
  await writeFile(join(scratch, EXPORT_FACTS), `${JSON.stringify(facts, null, 2)}\n`, { flag: "wx" });
  await runTool(
    [
      "tar",
      "--create",
      "--format=gnu",
      "--remove-files",
      `--file=${EXPORT}`,
      EXPORT_FACTS,
      ...archives.keys(),
    ],
    {
      cwd: scratch,
      signal,
    },
  );
  appendLog(
    `The application has further databases or roles, so the export is a tar file, with an archive for each database. ${EXPORT_FACTS} in it lists them.`,
  );
  return join(scratch, EXPORT);
}

async function listContents({ clock, target: { workDir, address, login } }: SqlTransfer) {
  using session = await localSessions(clock, { workDir, port: Number(splitAddress(address).port) })(
    ADMIN_DATABASE,
  );
  return {
    roles: await session.query<Role>(ROLES, [login.name, Object.values(COMMENTS)]),
    databases: (await listDatabases(session, "all")).filter(
      (name) => name !== login.name && name !== TEMPLATE,
    ),
  };
}

/** The guard makes the archive, with the data's own major version. */
async function* archiveOf(
  { target, signal, appendLog }: SqlTransfer,
  database: string,
): AsyncGenerator<Buffer> {
  const socket = addAbortSignal(signal, new WorkloadPath(target.workDir).below(GUARD_SOCKET).connectSync());
  const request: DumpRequest = { type: "dump", database };
  socket.write(`${JSON.stringify(request)}\n`);
  let tail = Buffer.alloc(0);
  for await (const chunk of socket as AsyncIterable<Buffer>) {
    const bytes = Buffer.concat([tail, chunk]);
    tail = bytes.subarray(-DUMP_TRAILER_BYTES);
    yield bytes.subarray(0, bytes.length - tail.length);
  }
  const trailer = tail.toString().trimEnd();
  if (trailer === COMPLETE) return;
  if (trailer === "ok")
    return appendLog(
      warningLine(
        `the export of ${database} has no GRANT or REVOKE, because an older muster has started its primary; to get them, run \`muster databases upgrade --restart\` first`,
      ),
    );
  const [, reason = "the replica has stopped"] = /^error: (.*)/.exec(trailer) ?? [];
  throw new Error(`pg_dump failed: ${reason}`);
}

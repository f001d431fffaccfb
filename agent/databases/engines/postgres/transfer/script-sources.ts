// oxlint-disable-next-line no-restricted-imports -- works in a private directory
import { rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { getCACertificates } from "node:tls";

import type { ServerToCopy, SqlImport } from "#agent/databases/engines/import-interface.ts";
import { errorIn } from "#agent/databases/engines/postgres/guard/programs.ts";
import { findInstallations, installationOf } from "#agent/databases/engines/postgres/installations.ts";
import { runInSandbox } from "#agent/host/supervision/sandbox.ts";
import { CHUNK_BYTES } from "#agent/lib/files/read-chunks.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { dumpFormatOf, HEAD_BYTES } from "#shared/databases/engines/postgres/transfer/dump-format.ts";
import { whyTooNew } from "#shared/databases/engines/postgres/transfer/script-review.ts";
import {
  parseServerUrl,
  sourceConnectionOf,
  trustsHostCas,
} from "#shared/databases/engines/postgres/transfer/source-url.ts";
import type { Script } from "./run-script.ts";

// Turns every source into SQL. pg_restore and pg_dump parse what a stranger may have made, so they run in a sandbox,
// which reaches no replica's socket.

const [ARCHIVE, SCRIPT, PASSWORD, AUTHORITIES] = ["archive", "script.sql", "password", "authorities.pem"];
const OUTPUT_FLAGS = ["--no-owner", "--no-privileges", "--no-tablespaces", `--file=${SCRIPT}`];
/** Arguments are visible to every user of the host, and a process's environment is not. */
const WITH_PASSWORD = ["sh", "-c", `PGPASSWORD=$(cat ${PASSWORD}) HOME=$PWD exec "$@"`, "sh"];

type Workplace = Pick<SqlImport, "scratch" | "signal">;

export async function scriptOfFile(file: AsyncIterable<Buffer>, workplace: Workplace): Promise<Script> {
  const { head, content } = await withHead(file);
  const format = dumpFormatOf(head);
  if (format.type === "unusable") throw new Error(format.reason);
  if (format.type === "script") return { format, content, isOriginal: true };
  const { scratch: cwd, signal } = workplace;
  await writeFile(join(cwd, ARCHIVE), content, { flag: "wx", signal });
  // Only the newest pg_restore reads the archives of every pg_dump.
  const [newest = await installationOf(null)] = (await findInstallations()).toSorted(
    (a, b) => b.major - a.major,
  );
  const command = [
    join(newest.directory, "pg_restore"),
    `--format=${format.format}`,
    ...OUTPUT_FLAGS,
    ARCHIVE,
  ];
  const { succeeded, output } = await runInSandbox(command, { cwd, signal });
  if (output.includes("unsupported version"))
    throw new Error(
      `it is from a newer pg_dump than this host's PostgreSQL ${newest.major} can read; install that version on the hosts, or dump as plain SQL`,
    );
  if (!succeeded) throw new Error(`the file is incomplete or damaged (pg_restore: ${errorIn(output)})`);
  await rm(join(cwd, ARCHIVE), { force: true });
  return generatedScript(cwd);
}

/** pg_dump reads in one snapshot, so the copy is consistent. */
export async function scriptOfServer(
  { url, address, authority }: ServerToCopy,
  major: number,
  { scratch: cwd, signal }: Workplace,
): Promise<Script> {
  const server = parseServerUrl(url);
  const hostAuthorities = trustsHostCas(server)
    ? [...getCACertificates(), ...getCACertificates("system")]
    : [];
  const authorities = [...hostAuthorities, authority ?? ""];
  await writeFile(join(cwd, AUTHORITIES), authorities.join("\n"), { flag: "wx" });
  await writeFile(join(cwd, PASSWORD), server.password, { flag: "wx", mode: 0o600 });
  const command = [
    ...WITH_PASSWORD,
    join((await installationOf(major)).directory, "pg_dump"),
    ...OUTPUT_FLAGS,
    "--no-password",
    "--no-sync",
    "--no-subscriptions",
    "--lock-wait-timeout=60s",
    `--dbname=${sourceConnectionOf(server, { address, authorities: AUTHORITIES })}`,
  ];
  const { succeeded, output } = await runInSandbox(command, { cwd, signal, hasNetwork: true });
  await rm(join(cwd, PASSWORD), { force: true });
  if (succeeded) return generatedScript(cwd);
  const [, version = 0] = /server version: (\d+)/.exec(output) ?? [];
  throw new Error(whyTooNew(Number(version), major) ?? `pg_dump failed: ${errorIn(output)}`);
}

function generatedScript(directory: string): Script {
  async function* read(): AsyncGenerator<Buffer> {
    await using file = await new WorkloadPath(directory).below(SCRIPT).open();
    yield* file.createReadStream({ highWaterMark: CHUNK_BYTES, autoClose: false });
  }
  return {
    format: { type: "script", mark: null, hasWindowsLines: false },
    content: read(),
    isOriginal: false,
  };
}

/** Returns the first bytes of a file, and its whole content. */
async function withHead(file: AsyncIterable<Buffer>) {
  const chunks = file[Symbol.asyncIterator]();
  let head = Buffer.alloc(0);
  while (head.length < HEAD_BYTES) {
    const next = await chunks.next();
    if (next.done === true) break;
    head = Buffer.concat([head, next.value]);
  }
  async function* content(): AsyncGenerator<Buffer> {
    yield head;
    yield* { [Symbol.asyncIterator]: () => chunks };
  }
  return { head, content: content() };
}

// oxlint-disable-next-line no-restricted-imports -- works in a private directory, after its sandbox has ended
import { open, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { join, normalize } from "node:path";

import { Type } from "typebox";

import { checkerOf } from "#shared/lib/checker.ts";
import { DATA } from "./data-files.ts";

/** Lua files concatenated in this order; each may use the locals of earlier ones. */
const PARTS = ["kept.lua", "versions.lua", "snapshots.lua", "identity.lua"] as const;
const PROGRAM = "muster-identity.lua";
/** How much of a data file to read to find its instance uuid. */
const HEAD_BYTES = 1024;
const INSTANCE = /^(?:SNAP|XLOG|VYLOG|RUN|INDEX)\n(?:.*\n){1,4}?Instance: (?=[\da-f-]{36}\n)/;

const Answer = Type.Object({ files: Type.Union([Type.Array(Type.String()), Type.Null()]) });
const answers = checkerOf(Answer);

interface Identity {
  readonly uuid: string;
  readonly replicaset: string;
  /** Memory limit in case the data has to be loaded. */
  readonly memoryBytes: number;
}

/**
 * Rewrites the uuids in a data directory, because Tarantool does not start with another instance's data.
 *
 * @param run Runs a program in that directory and resolves with its output.
 */
export async function takeIdentity(
  folder: string,
  { uuid, replicaset, memoryBytes }: Identity,
  run: (command: readonly string[]) => Promise<string>,
): Promise<void> {
  const parts = PARTS.map((name) => readFile(new URL(`./${name}`, import.meta.url), "utf8"));
  await writeFile(join(folder, PROGRAM), (await Promise.all(parts)).join(""), { mode: 0o600 });
  const said = await run(["tarantool", PROGRAM, uuid, replicaset, String(memoryBytes)]);
  const answer: unknown = JSON.parse(said.split("\n").findLast((line) => line.startsWith("{")) ?? "");
  if (!answers.Check(answer)) throw new TypeError("Tarantool answers in an unknown form");
  // Remove non-data files: code stored in the dump may have created them, and they would move into the database's
  // directory.
  for (const name of await readdir(folder))
    if (!DATA.test(name)) await rm(join(folder, name), { recursive: true });
  const names = answer.files?.map((name) => normalize(name));
  const entries = await readdir(folder, { recursive: true, withFileTypes: true });
  for (const entry of entries.filter((one) => !one.isDirectory())) {
    const path = join(entry.parentPath, entry.name);
    const isPart = names?.some((name) => join(folder, name) === path) ?? true;
    if (isPart && entry.isFile()) await sign(path, uuid);
    else await rm(path);
  }
}

/** Overwrites the uuid in place. The file header is text without a checksum, and uuids have a fixed length. */
async function sign(path: string, uuid: string): Promise<void> {
  await using file = await open(path, "r+");
  const { buffer, bytesRead } = await file.read(Buffer.alloc(HEAD_BYTES), 0, HEAD_BYTES, 0);
  const before = INSTANCE.exec(buffer.toString("latin1", 0, bytesRead))?.[0];
  if (before !== undefined) await file.write(uuid, before.length, "latin1");
}

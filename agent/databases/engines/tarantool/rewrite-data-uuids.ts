// oxlint-disable-next-line no-restricted-imports -- works in a private directory, after its sandbox has ended
import { open, readdir, rm, writeFile } from "node:fs/promises";
import { join, normalize } from "node:path";

import { Type } from "typebox";

import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import { DATA_FILE_PATTERN } from "./data-files.ts";
import { linkModules } from "./lua-modules.ts";

const PROGRAM = "muster-identity.lua";
const HEADER_BYTES = 1024;
const INSTANCE = /^(?:SNAP|XLOG|VYLOG|RUN|INDEX)\n(?:.*\n){1,4}?Instance: (?=[\da-f-]{36}\n)/;

const ScriptResult = Type.Object({ files: Type.Union([Type.Array(Type.String()), Type.Null()]) });
const resultChecker = lazyValidator(ScriptResult);

interface Identity {
  readonly uuid: string;
  readonly replicaset: string;
  /** Tarantool's memory limit, in case it has to load the data to rewrite the uuids. */
  readonly memoryBytes: number;
}

/** Rewrites the uuids in a data directory, because Tarantool does not start with another instance's data. */
export async function rewriteIdentity(
  directory: string,
  { uuid, replicaset, memoryBytes }: Identity,
  runInDirectory: (command: readonly string[]) => Promise<string>,
): Promise<void> {
  await writeFile(join(directory, PROGRAM), await linkModules("rewrite-uuids"), { mode: 0o600 });
  const output = await runInDirectory(["tarantool", PROGRAM, uuid, replicaset, String(memoryBytes)]);
  const result: unknown = JSON.parse(output.split("\n").findLast((line) => line.startsWith("{")) ?? "");
  if (!resultChecker.Check(result)) throw new TypeError("Tarantool responded in an unknown format");
  // Remove non-data files, which code in the dump may have created, before they reach the database.
  for (const name of await readdir(directory))
    if (!DATA_FILE_PATTERN.test(name)) await rm(join(directory, name), { recursive: true });
  const names = result.files?.map((name) => normalize(name));
  const entries = await readdir(directory, { recursive: true, withFileTypes: true });
  for (const entry of entries.filter((one) => !one.isDirectory())) {
    const path = join(entry.parentPath, entry.name);
    const isPart = names?.some((name) => join(directory, name) === path) ?? true;
    if (isPart && entry.isFile()) await writeHeaderUuid(path, uuid);
    else await rm(path);
  }
}

/** Overwrites the uuid in place. The file header is text without a checksum, and uuids have a fixed length. */
async function writeHeaderUuid(path: string, uuid: string): Promise<void> {
  await using file = await open(path, "r+");
  const { buffer, bytesRead } = await file.read(Buffer.alloc(HEADER_BYTES), 0, HEADER_BYTES, 0);
  const before = INSTANCE.exec(buffer.toString("latin1", 0, bytesRead))?.[0];
  if (before !== undefined) await file.write(uuid, before.length, "latin1");
}

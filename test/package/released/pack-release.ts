import { execFileSync } from "node:child_process";
import { readdir, readFile, writeFile } from "node:fs/promises";
import { join, relative } from "node:path";
import { parseArgs } from "node:util";
import { brotliCompressSync, constants } from "node:zlib";

import { Bundle } from "#test/support/fleet/agent-bundle.ts";

// `npm run released -- COMMIT`: builds the agent of a commit with that commit's bundler and saves it as one compressed
// file in this directory, for upgrade tests (test/support/fleet/released-agent.ts). Only the previous release is kept. The platform-specific LevelDB addon
// and the trial cluster's example are omitted.

async function pack(commit: string): Promise<string> {
  await using bundle = await Bundle.ofCommit(commit);
  const manifest = execFileSync("git", ["show", `${commit}:package.json`], { encoding: "utf8" });
  const { version } = JSON.parse(manifest) as { version: string };
  const names = (await readdir(bundle.dir, { recursive: true, withFileTypes: true }))
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => relative(bundle.dir, join(parentPath, name)))
    .filter((name) => !/^example\/|\.(map|node)$/.test(name));
  const files = await Promise.all(
    names.toSorted().map(async (name) => [name, await readFile(join(bundle.dir, name), "utf8")]),
  );
  const path = join(import.meta.dirname, `agent-${version}.json.br`);
  const text = JSON.stringify(Object.fromEntries(files));
  await writeFile(path, brotliCompressSync(text, { params: { [constants.BROTLI_PARAM_LGWIN]: 24 } }));
  return path;
}

const { positionals } = parseArgs({ allowPositionals: true });
const [commit] = positionals;
if (commit === undefined) throw new Error("which commit? npm run released -- COMMIT");
process.stdout.write(`packed into ${await pack(commit)}\n`);

import { execFile } from "node:child_process";
import { mkdtemp, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs, promisify } from "node:util";
import { brotliCompressSync, constants } from "node:zlib";

// `npm run released -- COMMIT`: builds the agent of a commit with that commit's bundler and saves it as one compressed
// file in this directory, for upgrade tests (test/support/fleet/released-agent.ts). The platform-specific LevelDB addon is omitted.

const ROOT = join(import.meta.dirname, "../../..");
const run = promisify(execFile);

async function pack(commit: string): Promise<string> {
  const dir = await mkdtemp(join(tmpdir(), "muster-released-"));
  try {
    const [archive, sources, out] = [join(dir, "all.tar"), join(dir, "sources"), join(dir, "out")];
    await run("git", ["archive", "--prefix", "sources/", "--output", archive, commit], { cwd: ROOT });
    await run("tar", ["-xf", archive, "-C", dir]);
    await run("npm", ["ci", "--ignore-scripts"], { cwd: sources });
    await run(process.execPath, ["packaging/bundle.ts", "--out", out], { cwd: sources });
    const { version } = JSON.parse(await readFile(join(sources, "package.json"), "utf8")) as {
      version: string;
    };
    const names = (await readdir(out)).filter((name) => !/\.(map|node)$/.test(name));
    const files = await Promise.all(
      names.toSorted().map(async (name) => [name, await readFile(join(out, name), "utf8")]),
    );
    const path = join(import.meta.dirname, `agent-${version}.json.br`);
    const text = JSON.stringify(Object.fromEntries(files));
    await writeFile(path, brotliCompressSync(text, { params: { [constants.BROTLI_PARAM_LGWIN]: 24 } }));
    return path;
  } finally {
    await rm(dir, { recursive: true, force: true });
  }
}

const { positionals } = parseArgs({ allowPositionals: true });
const [commit] = positionals;
if (commit === undefined) throw new Error("which commit? npm run released -- COMMIT");
process.stdout.write(`packed into ${await pack(commit)}\n`);

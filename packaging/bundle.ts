import { copyFile, cp, mkdir, rm, writeFile } from "node:fs/promises";
import { basename, dirname, join, relative } from "node:path";
import { parseArgs } from "node:util";

import { rolldown, type Plugin } from "rolldown";

import { licencesOf, packagesOf, type BundledPackage } from "./bundled-packages.ts";
import { buildDashboard } from "./dashboard.ts";

// `npm run bundle [-- --out DIR]` bundles the agent, the CLI and all libraries as plain JavaScript, next to the LevelDB
// addon. The bundle starts faster and uses less memory than the sources, which need type stripping
// (docs/reference/results/bench.md). `node build/muster.js` is equivalent to `npm run muster`.

const ROOT = join(import.meta.dirname, "..");

/** Bundle entry points: the files that are started by path, as processes or threads. */
const ENTRIES = {
  muster: "agent/muster.js",
  main: "agent/main.ts",
  "slow-child": "agent/host/inventory/slow-child.ts",
  "certificate-child": "agent/api/tls/certificate-child.ts",
  "acme-child": "agent/acme/acme-child.ts",
  "forwarder-child": "agent/databases/proxy/forwarder-child.ts",
  "watchdog-child": "agent/databases/engines/watchdog/watchdog-child.ts",
  "postgres-guard": "agent/databases/engines/postgres/guard/postgres-guard.ts",
  "verify-worker": "agent/cluster/backup/verify-worker.ts",
  "copy-volume": "agent/privileged/copy-volume.ts",
  "pause-writes": "agent/privileged/pause-writes.ts",
  "resume-writes": "agent/privileged/resume-writes.ts",
  privileged: "agent/privileged/main.ts",
};

/** Location of the database engine scripts, which are copied into the bundle unchanged. */
const ENGINES = "agent/databases/engines";

const ADDON = "classic-level.node";
/** File name of the prebuilt LevelDB addon for each CPU architecture and C library. */
const PREBUILT: Readonly<Record<string, string>> = {
  "x64 glibc": ADDON,
  "x64 musl": "classic-level.musl.node",
  "arm64 glibc": "classic-level.armv8.node",
};

/** Returns whether this machine uses glibc rather than musl. The LevelDB addon has builds for both. */
function isGlibc(): boolean {
  const { header } = process.report.getReport() as { header: { glibcVersionRuntime?: string } };
  return header.glibcVersionRuntime !== undefined;
}

/** Rewrites URLs of entry point source files, because the bundle puts all entry points in one directory. */
const flattenEntryUrls: Plugin = {
  name: "beside each other",
  transform: {
    filter: { id: /\/agent\/.*\.ts$/ },
    handler: (code) => ({
      code: code.replaceAll(
        /new URL\("[./\w-]*?([\w-]+)\.ts", import\.meta\.url\)/g,
        (_all, name: string) => {
          if (!(name in ENTRIES))
            throw new Error(`${name} is started by its path but is not an entry point of the bundle`);
          return `new URL("./${name}.js", import.meta.url)`;
        },
      ),
      // No source map is needed: the rewrite preserves line numbers, which is enough for stack traces.
      map: null,
    }),
  },
};

const DASHBOARD = "dashboard.json";

/** Loads the dashboard from a prebuilt file. An agent running from source builds it on the first request instead. */
const prebuiltDashboard: Plugin = {
  name: "the dashboard beside it",
  load: {
    filter: { id: /\/agent\/api\/dashboard\/asset-bundle\.ts$/ },
    handler: () => `
      import { readFile } from "node:fs/promises";
      export const readBuilt = () => readFile(new URL("./${DASHBOARD}", import.meta.url), "utf8");`,
  },
};

/** Replaces the LevelDB addon's loader, which expects a directory of builds for all platforms. */
const localAddon: Plugin = {
  name: "the addon beside it",
  load: {
    filter: { id: /\/classic-level\/binding\.js$/ },
    handler: () => `module.exports = require("./${ADDON}");`,
  },
  resolveId: {
    filter: { id: /\.node$/ },
    handler: (id) => ({ id: `./${basename(id)}`, external: true }),
  },
};

/**
 * Loads `node:http` and `node:https` through `getBuiltinModule`. An ESM import evaluates all their exports, including
 * Node's unused fetch implementation, which costs 1 to 2 MB.
 */
const lazyHttpImports: Plugin = {
  name: "no more than used",
  resolveId: {
    filter: { id: /^node:https?$/ },
    handler: (id, _importer, { kind }) => (kind === "import-statement" ? `\0${id}` : null),
  },
  load: {
    filter: { id: /^\0node:https?$/ },
    handler: (id) => `export const { createServer, request } = process.getBuiltinModule("${id.slice(1)}");`,
  },
};

/**
 * Replaces `localeCompare` in libp2p with a plain comparison. Locale collation loads 2 MB of tables, and libp2p only
 * needs a consistent order for its peer data.
 */
const noLocaleCompare: Plugin = {
  name: "no dictionary",
  transform: {
    filter: { id: /\/@libp2p\/.*\.js$/, code: "localeCompare" },
    handler: (code) => {
      const text = String.raw`(\w+(?:\.\w+(?:\(\))?)*)`;
      const compared = new RegExp(String.raw`${text}\.localeCompare\(${text}\)`, "g");
      const plain = code.replaceAll(compared, "($1 < $2 ? -1 : +($1 > $2))");
      if (plain.includes("localeCompare")) throw new Error("libp2p has changed how it compares strings");
      return { code: plain, map: null };
    },
  },
};

/**
 * Stubs out the WebAssembly cipher and hash of libp2p's Noise, which cost 4 MB to compile. Agents use OpenSSL instead
 * (agent/cluster/mesh/noise-cipher.ts).
 */
const noWebAssembly: Plugin = {
  name: "no WebAssembly",
  load: {
    filter: { id: /\/@chainsafe\/as-[\w-]+\/lib\/(src\/)?index\.js$/ },
    handler: () => `
      const leftOut = () => { throw new Error("noise's own cipher is not included in the package"); };
      export { leftOut as digest };
      export const newInstance = () => null;
      export class ChaCha20Poly1305 { seal = leftOut; open = leftOut; }`,
  },
  generateBundle: (_options, files) => {
    for (const file of Object.values(files)) {
      if (file.type === "chunk" && file.code.includes("WebAssembly"))
        throw new Error(`there is WebAssembly in ${file.fileName}`);
    }
  },
};

/** Makes the helper programs and the CLI report an uncaught error with source positions. The agent logs its own. */
const reportCrashes: Plugin = {
  name: "readable crashes",
  transform: {
    filter: { id: /\/agent\/(?:.*-child|cli\/main)\.ts$/ },
    // The import shares the first line, which preserves line numbers.
    handler: (code) => ({ code: `import "#agent/lib/report-crashes.ts";${code}`, map: null }),
  },
};

/** Builds the bundle and returns the npm packages that it includes. `main` is the agent's entry point. */
export async function bundle(
  out: string,
  {
    arch = process.arch,
    libc = isGlibc() ? "glibc" : "musl",
    main = ENTRIES.main,
  }: { arch?: string; libc?: "glibc" | "musl"; main?: string } = {},
): Promise<readonly BundledPackage[]> {
  await rm(out, { recursive: true, force: true });
  await mkdir(out, { recursive: true });
  const build = await rolldown({
    cwd: ROOT,
    input: { ...ENTRIES, main },
    platform: "node",
    // The default UMD build hides its imports from the bundler.
    resolve: { alias: { "jsonc-parser": "jsonc-parser/lib/esm/main.js" } },
    plugins: [
      flattenEntryUrls,
      localAddon,
      prebuiltDashboard,
      lazyHttpImports,
      noLocaleCompare,
      noWebAssembly,
      reportCrashes,
    ],
    onLog: (level, log) => {
      if (level === "warn") throw new Error(`the bundler warns: ${log.message}`);
    },
  });
  const { output } = await build.write({
    dir: out,
    format: "esm",
    // Minify, because source text stays in memory, but keep function and class names for stack traces. The source
    // maps give those their positions (agent/lib/source-positions.ts).
    sourcemap: true,
    sourcemapExcludeSources: true,
    sourcemapPathTransform: (source, map) => relative(ROOT, join(dirname(map), source)),
    minify: {
      compress: true,
      mangle: { toplevel: false, keepNames: { function: true, class: true } },
      // One character outside Latin-1 makes V8 store the whole source at two bytes per character.
      codegen: { removeWhitespace: true, asciiOnly: true },
    },
    entryFileNames: "[name].js",
    chunkFileNames: "[name]-[hash].js",
  });
  await build.close();
  const prebuilds = `node_modules/classic-level/prebuilds/${process.platform}-${arch}`;
  const prebuilt = PREBUILT[`${arch} ${libc}`];
  if (prebuilt === undefined) throw new Error(`LevelDB has no build for ${arch} with ${libc}`);
  await copyFile(join(ROOT, prebuilds, prebuilt), join(out, ADDON));
  for (const name of ["tarantool/init.lua", "tarantool/watch.lua", "redis/load.sh", "redis/lease-guard.pl"]) {
    await copyFile(join(ROOT, ENGINES, name), join(out, basename(name)));
  }
  await cp(join(ROOT, ENGINES, "tarantool/lua"), join(out, "lua"), { recursive: true });
  for (const name of [
    "fence.sh",
    "drivers/launch.sh",
    "drivers/keep-output.sh",
    "drivers/begin.sh",
    "drivers/accept-checks.pl",
    "drivers/qemu/machine.sh",
  ])
    await copyFile(join(ROOT, "agent/instances", name), join(out, basename(name)));
  for (const name of [
    "fence-units.sh",
    "network/reconciler.sh",
    "container.sh",
    "container-network.sh",
    "definition.sh",
    "volume.sh",
    "pin.sh",
    "volumes/container-volumes.sh",
    "volumes/heartbeat.pl",
    "volumes/serve-replica.pl",
    "volumes/storage-daemon.sh",
    "volumes/volume-copy.sh",
    "volumes/volume-device.sh",
    "volumes/volume-file-system.sh",
    "idmap.pl",
    "exec.pl",
    "check.pl",
    "signal-pipes.pl",
  ])
    await copyFile(join(ROOT, "agent/privileged", name), join(out, basename(name)));
  await cp(join(ROOT, "agent/cli/dev/example"), join(out, "example"), { recursive: true });
  // Declare the module type, or Node parses each file twice to detect it.
  await writeFile(join(out, "package.json"), '{"type": "module"}\n');
  await cp(join(ROOT, "LICENSE"), join(out, "LICENSE"));
  const modules = output.flatMap((file) => (file.type === "chunk" ? file.moduleIds : []));
  const dashboard = await buildDashboard();
  await writeFile(join(out, DASHBOARD), JSON.stringify(dashboard.files));
  const packages = packagesOf([...modules, ...dashboard.modules]);
  await writeFile(join(out, "LICENSES"), licencesOf(packages));
  return packages;
}

if (import.meta.main) {
  const { values } = parseArgs({
    options: {
      out: { type: "string", default: join(ROOT, "build") },
      main: { type: "string", default: ENTRIES.main },
    },
  });
  await bundle(values.out, { main: values.main });
  process.stdout.write(`bundled into ${values.out}\n`);
}

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempDisposable, readFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";

import { expect, test } from "vitest";

import { freePorts } from "#test/support/fleet/free-port.ts";

const ROOT = new URL("../../..", import.meta.url).pathname;
const run = promisify(execFile);

/** An end user's environment: the system's Node and npm, and nothing from this checkout. */
const env = {
  // Without the machine's proxy and CA, npm would retry each of its hundreds of requests.
  ...Object.fromEntries(
    Object.entries(process.env).filter(([name]) => /^(NODE_EXTRA_CA_CERTS|(https?|no)_proxy)$/i.test(name)),
  ),
  HOME: process.env["HOME"],
  PATH: "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin",
  // Do not stall on an unreachable npm registry; `npm ci` has already cached the required packages.
  npm_config_prefer_offline: "true",
  npm_config_fetch_retries: "1",
};
/** Local path of muster's bundled Node package. npm would silently skip it if the download failed. */
const NODE = join(ROOT, "node_modules", `node-linux-${process.arch}`);

async function packTarball(directory: string): Promise<string> {
  const { stdout } = await run("npm", ["pack", "--json", "--pack-destination", directory], {
    cwd: ROOT,
    env,
  });
  const [{ filename, files }] = JSON.parse(stdout.slice(stdout.indexOf("["))) as [
    { readonly filename: string; readonly files: readonly { readonly path: string }[] },
  ];
  const left = files.map(({ path }) => path).filter((path) => /^(agent|shared|test)\/|\.ts$/.test(path));
  expect(left).toEqual([]); // The package contains the bundle but no sources.
  return join(directory, filename);
}

async function gitUrl(): Promise<string> {
  return `git+file://${ROOT.replace(/\/$/, "")}`;
}

const sources: [string, (directory: string) => Promise<string>][] = [
  ["a package", packTarball],
  ["a git URL", gitUrl],
];

test.each(sources)(
  "npm installs muster from %s, and `muster dev` forms a cluster from any directory",
  async (_what, source) => {
    await using dir = await mkdtempDisposable(join(tmpdir(), "muster-install-"));
    const spec = await source(dir.path);
    await run("npm", ["install", "--no-audit", "--no-fund", "--prefix", dir.path, spec, NODE], { env });

    const port = await freePorts("127.0.0.1", 2);
    const muster = join(dir.path, "node_modules/.bin/muster");
    const cluster = join(dir.path, "cluster");
    const child = spawn(muster, ["dev", "--dir", cluster, "--base-port", String(port)], {
      cwd: "/",
      env,
      stdio: ["ignore", "pipe", "inherit"],
    });
    const outputLines: string[] = [];
    try {
      for await (const line of createInterface(child.stdout)) {
        outputLines.push(line);
        if (line.includes("Ctrl-C stops all")) break;
      }
      expect(outputLines).toContain("A new cluster is ready.");
      const { username, password } = JSON.parse(
        await readFile(join(cluster, "credentials.json"), "utf8"),
      ) as Record<"username" | "password", string>;
      const { stdout } = await run("curl", [
        "-sku",
        `${username}:${password}`,
        `https://127.0.0.2:${port}/muster/v1/members`,
      ]);
      expect(stdout).toContain("muster-3");
    } finally {
      child.kill("SIGTERM");
      await once(child, "exit");
    }
  },
);

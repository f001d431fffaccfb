import { spawnSync } from "node:child_process";
import { copyFile, mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { nodeComplaint } from "#agent/own-node.js";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { ROOT } from "#test/tidy/repository-files.ts";

/** The system's Node, which users get outside npm and which may be too old for the agent. */
const SYSTEM_NODE = "/usr/bin/node";
const version = spawnSync(SYSTEM_NODE, ["--version"], { encoding: "utf8" }).stdout?.trim().slice(1) ?? "";
const isOld = version !== "" && nodeComplaint(version) !== null;

test.skipIf(!isOld)("an outdated system Node delegates to the one installed by npm", () => {
  const run = spawnSync(SYSTEM_NODE, [join(ROOT, "agent/muster.js"), "--version"], { encoding: "utf8" });
  expect(run).toMatchObject({ status: 0, stdout: `${SOFTWARE_VERSION}\n`, stderr: "" });
});

test.skipIf(!isOld)("an outdated system Node without a replacement prints one error and exits", async () => {
  await using dir = await mkdtempDisposable(join(tmpdir(), "muster-node-"));
  for (const name of ["muster.js", "own-node.js"])
    await copyFile(join(ROOT, "agent", name), join(dir.path, name));
  await writeFile(join(dir.path, "package.json"), '{"type": "module"}');
  for (const verb of ["dev", "agent"]) {
    const run = spawnSync(SYSTEM_NODE, [join(dir.path, "muster.js"), verb], { encoding: "utf8" });
    expect(run).toMatchObject({ status: 1, stdout: "", stderr: `${nodeComplaint(version)}\n` });
  }
});

test.each<[string, boolean]>([
  ["12.22.0", false],
  ["20.20.2", false],
  ["23.11.0", false],
  ["24.11.1", false],
  ["24.12.0", true],
  ["24.21.0", true],
  ["25.0.0", true],
])("Node %s is new enough: %s", (given, enough) => {
  expect(nodeComplaint(given) === null).toBe(enough);
});

import { spawnSync } from "node:child_process";
import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { Terminal } from "#test/support/clients/pseudo-terminal.ts";

const NODE = process.execPath;
const MUSTER = `${NODE} muster.mjs`;
const HAS_SUDO = spawnSync("sudo", ["-n", "true"]).status === 0;
const spawning = `(await import("node:child_process")).spawnSync("${NODE}", ["muster.mjs"], { stdio: "inherit" })`;
const FILES = {
  "muster.mjs": `import { invocation } from "${join(process.cwd(), "agent/cli/command/invocation.ts")}";
    if (process.argv[2] === "relaunch") ${spawning}; else console.log("<" + invocation() + ">");`,
  "script.mjs": spawning,
  "script.sh": '"$@"\ntrue',
  "package.json": JSON.stringify({ scripts: { muster: `exec ${MUSTER}`, cleanup: `exec ${MUSTER}` } }),
};

test.for([
  [MUSTER, "typed"],
  [`${MUSTER} relaunch`, "typed"],
  [`sudo ${MUSTER}`, "typed"],
  ["npm run muster", "typed"],
  [`script -qec "exec ${MUSTER}" /dev/null`, "unknown"],
  [`${MUSTER} | cat`, "script"],
  [`${NODE} script.mjs`, "script"],
  ["npm run cleanup", "script"],
  [`bash script.sh ${MUSTER}`, "script"],
  [`sh -m script.sh ${MUSTER}`, "script"],
  [`bash script.sh sudo ${MUSTER}`, "script"],
  [`sudo bash script.sh ${MUSTER}`, "script"],
] as const)("`%s` at an interactive shell counts as %s", async ([line, expected], { skip }) => {
  skip(line.includes("sudo") && !HAS_SUDO, "needs sudo without a password");
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-invocation-"));
  for (const [name, text] of Object.entries(FILES)) await writeFile(join(directory.path, name), text);
  const env = {
    PATH: process.env["PATH"],
    HOME: directory.path,
    HISTFILE: "",
    npm_config_update_notifier: "false",
  };
  await using terminal = new Terminal("bash --norc", { env, cwd: directory.path });
  terminal.type(`${line}; exit\n`);
  await terminal.ended;
  expect(terminal.output).toContain(`<${expected}>`);
});

import { execFile } from "node:child_process";
import { copyFile, mkdir, symlink, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { generateSource } from "oazapfts";
import { expect, test } from "vitest";

import { DIALECT_SERVERS } from "#agent/api/dialect-servers.ts";
import { TestFleet } from "#test/support/fleet/agent-processes.ts";
import { ROOT } from "#test/tidy/repository-files.ts";

const CHECKS = "--noEmit --strict --skipLibCheck --allowImportingTsExtensions --module nodenext --types node";

/** Runs a Node program and returns its stdout, stderr and any error message. Never rejects. */
function runNode(cwd: string, ...args: string[]): Promise<string> {
  return new Promise((resolve) => {
    execFile(process.execPath, args, { cwd, timeout: 120_000 }, (error, out, err) =>
      resolve(`${out}${err}${error?.message ?? ""}`),
    );
  });
}

test("clients generated from the served OpenAPI documents compile, create a cluster, and use every API", async () => {
  await using fleet = await TestFleet.create();
  const agent = await fleet.add({ MUSTER_IMAGES: JSON.stringify([{ name: "nothing", kind: "fake" }]) });
  await agent.start();
  const directory = join(fleet.root, "client");
  await mkdir(directory);
  for (const name of Object.keys(DIALECT_SERVERS)) {
    const file = join(directory, `${name}.json`);
    await writeFile(file, (await agent.call(`/muster/v1/openapi/${name}.json`)).text);
    await writeFile(join(directory, `${name}.ts`), await generateSource(file, { useUnknown: true }));
  }
  await copyFile(join(ROOT, "test/support/clients/generated-client.ts.txt"), join(directory, "main.ts"));
  await writeFile(join(directory, "package.json"), '{"type": "module"}');
  await symlink(join(ROOT, "node_modules"), join(directory, "node_modules"));

  expect(await runNode(directory, "node_modules/typescript/bin/tsc", ...CHECKS.split(" "), "main.ts")).toBe(
    "",
  );
  expect(await runNode(directory, "main.ts", agent.plainUrl)).toBe("driven\n");
});

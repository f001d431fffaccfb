import { mkdtemp, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { afterEach } from "vitest";

import { TestFleet } from "./agent-processes.ts";

// A fleet deletes its directory, and a rare failure may not recur, so a failed test saves its file's agent logs.

afterEach(async ({ task }) => {
  if (task.result?.state !== "fail" || TestFleet.created.length === 0) return;
  const directory = await mkdtemp(join(tmpdir(), "muster-failure-"));
  for (const { root, agents } of TestFleet.created)
    for (const { name, output } of agents)
      await writeFile(join(directory, `${basename(root)}-${name}.log`), output);
  process.stderr.write(`The agent logs of "${task.name}" are in ${directory}\n`);
});

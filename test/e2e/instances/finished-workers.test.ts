import { readFile } from "node:fs/promises";
import { join } from "node:path";

import { expect, test, vi } from "vitest";

import type { Issue } from "#shared/model/issues.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { formCluster, TestFleet } from "#test/support/fleet/agent-processes.ts";

const LONG = { timeout: 60_000, interval: 200 };

test("workers with `restart: on-failure` run once and raise no issue, until the group gets `always`", async () => {
  await using fleet = await TestFleet.create();
  const agent = await fleet.add();
  const file = join(fleet.root, "runs");
  const images = [{ name: "once", command: ["/bin/sh", "-c", `echo run >>${file}; sleep 1`] }];
  agent.env["MUSTER_IMAGES"] = JSON.stringify(images);
  await agent.start();
  await formCluster([agent]);
  await agent.until("offers the image", async () => (await agent.get("/2/os")).text.includes("once"));
  const muster = async (line: string): Promise<string> => {
    const { code, out, err } = await new MusterCommand(agent).run(...line.split(" "));
    expect(code, `muster ${line}: ${out}${err}`).toBe(0);
    return out;
  };
  const runs = async () => (await readFile(file, "utf8")).trim().split("\n").length;

  const shown = await muster(
    "scaling-groups create batch --image once --size 2 --memory 64M --restart on-failure",
  );
  expect(shown).toMatch(/^restart +on-failure$/m);
  await vi.waitFor(async () => {
    const { instances } = (await agent.get("/muster/v1/elastic-clusters/batch")).json;
    expect(instances).toMatchObject([{ status: "error" }, { status: "error" }]);
    const issues = (await agent.get("/muster/v1/issues")).json.issues as Issue[];
    expect(issues.filter(({ subject }) => subject.startsWith("batch"))).toEqual([]);
  }, LONG);
  expect(await runs()).toBe(2);

  await muster("scaling-groups update batch --restart always --no-auto-replace");
  await vi.waitFor(async () => expect(await runs()).toBeGreaterThan(4), LONG);
});

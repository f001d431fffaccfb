import { createHash, randomBytes } from "node:crypto";
import { globSync } from "node:fs";
import { mkdir, open, readFile, rename, rm, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";

import { createClient } from "redis";
import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { ReleasedAgent } from "#test/support/fleet/released-agent.ts";

import { untilLevel } from "./upgrade-helpers.ts";

// Tests that images, disks and backups move in every direction while one host runs 0.4.0, which has no byte streams.

const stack = new AsyncDisposableStack();
let agents: Record<"old" | "new" | "other", AgentProcess>;
let released: ReleasedAgent;
let root: string;

beforeAll(async () => {
  released = stack.use(await ReleasedAgent.unpack("0.4.0"));
  const env = { MUSTER_IMAGES: JSON.stringify([{ name: "nap", command: ["/bin/sleep", "600"] }]) };
  const fleet = stack.use(await TestFleet.create({ env }));
  agents = { old: await fleet.add(), new: await fleet.add(), other: await fleet.add() };
  agents.old.main = released.main;
  root = fleet.root;
  await Promise.all(fleet.agents.map((agent) => agent.start()));
  await formCluster(fleet.agents);
  await untilLevel(fleet.agents, 4);
});
afterAll(() => stack.disposeAsync());

const cliOf = (agent: AgentProcess) =>
  new MusterCommand(agent, agent === agents.old ? released.cli : undefined);
const sha256 = (bytes: Buffer) => createHash("sha256").update(bytes).digest("hex");

async function muster(agent: AgentProcess, line: string): Promise<void> {
  const { code, out, err } = await cliOf(agent).run(...line.split(" "));
  expect(code, `muster ${line}: ${out}${err}`).toBe(0);
}

async function ask(
  { urls: [url = ""] }: { readonly urls: readonly string[] },
  ...command: string[]
): Promise<unknown> {
  const client = await createClient({ url })
    .on("error", () => {})
    .connect();
  return client.sendCommand(command).finally(() => client.destroy());
}

describe.each([
  ["old", "new"],
  ["new", "old"],
  ["new", "other"],
] as const)("from the %s agent to the %s one", (from, to) => {
  const name = `${from}-${to}`;
  const content = randomBytes(1_500_000);
  const checksum = sha256(content);

  test("an image file is uploaded, and fetched again", async () => {
    const fileOn = ({ dir }: AgentProcess) => join(dir, "image-files", checksum);
    await writeFile(join(root, name), content);
    await muster(agents[from], `images add ${name} --file ${join(root, name)}`);
    expect(sha256(await readFile(fileOn(agents[to])))).toBe(checksum);
    for (const agent of Object.values(agents)) if (agent !== agents[from]) await rm(fileOn(agent));
    // Any change of the images makes the holders fetch what they lack.
    await agents[from].post("/muster/v1/images", {
      name: `${name}-2`,
      kind: "process",
      command: ["/bin/true"],
    });
    await agents[to].until(
      "has the file",
      async () => sha256(await readFile(fileOn(agents[to]))) === checksum,
    );
  });

  test("a disk moves, and stays sparse", async () => {
    const diskOn = ({ dir }: AgentProcess) => globSync(`${dir}/**/disk-*`)[0] ?? "";
    await muster(
      agents.old,
      `instances create ${name} --image nap --memory 128M --disk 1G --on ${agents[from].name}`,
    );
    await writeFile(diskOn(agents[from]), content, { flag: "r+" });
    await muster(agents.old, `instances move ${name} --to ${agents[to].name}`);
    await using disk = await open(diskOn(agents[to]));
    expect(sha256((await disk.read(Buffer.alloc(content.length))).buffer)).toBe(checksum);
    expect((await disk.stat()).blocks * 512).toBeLessThan(2 * content.length);
    await muster(agents.old, `instances delete ${name} --force`);
    await agents.old.until("the disks are gone", async () =>
      Object.values(agents).every((one) => diskOn(one) === ""),
    );
  });
});

test("every replica restores a backup that only the old agent has, or only a new one", async () => {
  const value = randomBytes(1_000_000).toString("base64");
  const shop = await cliOf(agents.old).databases(
    "create",
    "shop",
    "--replicas",
    "3",
    "--memory",
    "64M",
    "--durability",
    "safe",
  );
  await ask(shop, "SET", "key", value);
  await muster(agents.old, "databases backup shop");
  const backups = () => globSync("host-*/**/backup.json", { cwd: root }).map((file) => dirname(file));
  expect(backups()).not.toEqual([]);
  for (const holder of [agents.old, agents.new]) {
    for (const path of backups()) {
      const to = path.replace(/^[^/]+/, holder.dir);
      await mkdir(dirname(to), { recursive: true });
      await rename(join(root, path), to);
    }
    const copy = await cliOf(agents.old).databases(
      "create",
      holder.name,
      "--from",
      "shop",
      "--replicas",
      "3",
    );
    expect((await ask(copy, "GET", "key")) === value).toBe(true);
  }
});

import { createHash, randomBytes } from "node:crypto";
import { globSync } from "node:fs";
import { mkdir, open, readFile, rename, rm, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";

import { createClient } from "redis";
import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { nodesOf, runBootstrap } from "#test/e2e/cluster/cluster-helpers.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { AUTH, formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { ReleasedAgent } from "#test/support/fleet/released-agent.ts";
import { ClusterGuest } from "#test/support/fleet/vm-fixture.ts";
import { makeGuest, VM_SKIP_REASON } from "#test/support/instances/vm-guest.ts";

import { untilLevel } from "./upgrade-helpers.ts";

// Tests that every kind of file moves in every direction while one host runs 0.6.0.

let released: ReleasedAgent;
let fleet: TestFleet;
let agents: Record<"old" | "new" | "other", AgentProcess>;

beforeAll(async () => {
  released = await ReleasedAgent.unpack("0.6.0");
  return () => released[Symbol.asyncDispose]();
});

async function startCluster(imagesIn?: (directory: string) => Promise<object[]>): Promise<void> {
  fleet = await TestFleet.create();
  const env = { MUSTER_IMAGES: JSON.stringify((await imagesIn?.(fleet.root)) ?? []) };
  agents = { old: await fleet.add(env), new: await fleet.add(env), other: await fleet.add(env) };
  agents.old.main = released.main;
  await Promise.all(fleet.agents.map((agent) => agent.start()));
  await formCluster(fleet.agents);
  await untilLevel(fleet.agents, 6);
}

const cliOf = (agent: AgentProcess) =>
  new MusterCommand(agent, agent === agents.old ? released.cli : undefined);
const sha256 = (bytes: Buffer) => createHash("sha256").update(bytes).digest("hex");
const diskOn = ({ dir }: AgentProcess) =>
  globSync(`${dir}/**/disk-*`).find((path) => !/backups|retired/.test(path)) ?? "";

async function muster(line: string, agent = agents.old): Promise<void> {
  const { code, out, err } = await cliOf(agent).run(...line.split(" "));
  expect(code, `muster ${line}: ${out}${err}`).toBe(0);
}

async function deleteInstance(name: string): Promise<void> {
  await muster(`instances delete ${name} --force`);
  await agents.old.until("the disks are gone", async () => fleet.agents.every((one) => diskOn(one) === ""));
}

/** Asserts that a host's disk begins with `content`, and that the rest is a hole. */
async function expectSparseDisk(agent: AgentProcess, content: Buffer): Promise<void> {
  await using disk = await open(diskOn(agent));
  expect(sha256((await disk.read(Buffer.alloc(content.length))).buffer)).toBe(sha256(content));
  expect((await disk.stat()).blocks * 512).toBeLessThan(2 * content.length);
}

async function ask({ urls: [url = ""] }: { readonly urls: readonly string[] }, ...command: string[]) {
  const client = await createClient({ url })
    .on("error", () => {})
    .connect();
  return client.sendCommand<unknown>(command).finally(() => client.destroy());
}

describe("in a running cluster", () => {
  beforeAll(() =>
    startCluster(async (directory) => [
      { name: "nap", command: ["/bin/sleep", "600"] },
      ...(VM_SKIP_REASON === null ? [{ name: "small", ...(await makeGuest(directory)) }] : []),
    ]),
  );
  afterAll(() => fleet[Symbol.asyncDispose]());

  describe.each([
    ["old", "new"],
    ["new", "old"],
    ["new", "other"],
  ] as const)("from the %s agent to the %s one", (from, to) => {
    const name = `${from}-${to}`;
    const content = randomBytes(1_500_000);
    const fileOn = ({ dir }: AgentProcess, bytes: Buffer) => join(dir, "image-files", sha256(bytes));
    const keepOnlyAtSender = async (bytes: Buffer) => {
      for (const agent of fleet.agents) if (agent !== agents[from]) await rm(fileOn(agent, bytes));
    };

    test("an image file is uploaded, and fetched again", async () => {
      const hasFile = async () => (await readFile(fileOn(agents[to], content))).equals(content);
      await writeFile(join(fleet.root, name), content);
      await muster(`images add ${name} --file ${join(fleet.root, name)}`, agents[from]);
      expect(await hasFile()).toBe(true);
      await keepOnlyAtSender(content);
      // Any change of the images makes the holders fetch what they lack.
      await agents[from].post("/muster/v1/images", {
        name: `${name}-2`,
        kind: "process",
        command: ["/bin/true"],
      });
      await agents[to].until("has the file", hasFile);
    });

    test("the API reads a range of another host's image file, and reports a missing one", async () => {
      const bytes = content.subarray(0, 100_000);
      const path = `/muster/v1/image-files/${sha256(bytes)}`;
      expect((await agents[to].get(path)).status).toBe(404);
      const body = { size: bytes.length, offset: 0, data: bytes.toString("base64") };
      await agents[from].call(path, { method: "PUT", auth: AUTH, body });
      await keepOnlyAtSender(bytes);
      for (const offset of [99_000, bytes.length]) {
        const data = bytes.toString("base64", offset);
        expect((await agents[to].get(`${path}?offset=${offset}`)).json).toEqual({ ...body, offset, data });
      }
    });

    test("a disk moves, and stays sparse", async () => {
      await muster(`instances create ${name} --image nap --memory 128M --disk 1G --on ${agents[from].name}`);
      await writeFile(diskOn(agents[from]), content, { flag: "r+" });
      await muster(`instances move ${name} --to ${agents[to].name}`);
      await expectSparseDisk(agents[to], content);
      await deleteInstance(name);
    });

    describe.skipIf(VM_SKIP_REASON !== null)(VM_SKIP_REASON ?? "with QEMU", () => {
      test("a disk replica is resynced, and the VM's backup is restored", async () => {
        const guest = new ClusterGuest(`vm-${name}`, fleet.agents);
        await guest.enableDiskTemplates(["file", "drbd"]);
        const { json: job } = await agents.old.post("/2/instances", {
          __version__: 1,
          mode: "create",
          name: guest.name,
          os: "small",
          nics: [],
          start: false,
          disks: [{ size: 64 }],
          disk_template: "drbd",
          ignore_ipolicy: true,
          pnode: agents[from].name,
          snode: agents[to].name,
        });
        expect(await guest.ended(job as number)).toMatchObject({ status: "success" });
        await writeFile(diskOn(agents[from]), content, { flag: "r+" });
        await muster(`instances replica ${guest.name} --resync --yes`);
        await expectSparseDisk(agents[to], content);

        await muster(`instances snapshot ${guest.name}`);
        await deleteInstance(guest.name);
        await muster(`instances create copy-${name} --from ${guest.name} --on ${agents[to].name} --stopped`);
        await expectSparseDisk(agents[to], content);
        await deleteInstance(`copy-${name}`);
      });
    });
  });

  test("every replica restores a database backup that only the old agent has, or only a new one", async () => {
    const value = randomBytes(1_000_000).toString("base64");
    const databases = (line: string) => cliOf(agents.old).databases(...line.split(" "));
    await ask(
      await databases("create shop --replicas 3 --memory 64M --durability safe"),
      "SET",
      "key",
      value,
    );
    await muster("databases backup shop");
    const backups = () =>
      globSync("host-*/**/backup.json", { cwd: fleet.root, exclude: ["**/instances/**"] }).map((file) =>
        dirname(file),
      );
    expect(backups()).not.toEqual([]);
    for (const holder of [agents.old, agents.new]) {
      for (const path of backups()) {
        const to = path.replace(/^[^/]+/, holder.dir);
        await mkdir(dirname(to), { recursive: true });
        await rename(join(fleet.root, path), to);
      }
      const copy = await databases(`create ${holder.name} --from shop --replicas 3`);
      expect((await ask(copy, "GET", "key")) === value).toBe(true);
    }
  });
});

test.each([
  ["old", "new"],
  ["new", "old"],
] as const)("a recovery copies the registry from the %s agent to the %s one", async (from, to) => {
  await startCluster();
  await using _fleet = fleet;
  const [survivor, empty] = [agents[from], agents[to]];
  expect((await survivor.post("/api/v1/zone", { name: "kept" })).status).toBe(200);
  for (const agent of [empty, agents.other]) await agent.stop("SIGKILL");
  await rm(empty.dir, { recursive: true });
  await empty.start();
  await survivor.until("knows no leader", async () => {
    return (await survivor.get("/muster/v1/status")).json.registry.leader === null;
  });
  const body = { cluster: nodesOf(survivor), node: { identity: { uid: 1 + fleet.agents.indexOf(empty) } } };
  expect(await runBootstrap(empty, "recover_cluster", body)).toMatchObject({ state: "completed" });
  expect((await empty.get("/api/v1/zone")).text).toContain("kept");
});

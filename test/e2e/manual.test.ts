import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { promisify } from "node:util";

import { createClient } from "redis";
import { afterAll, beforeAll, expect, test } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { LEVEL_KNOWN } from "#shared/registry/level.ts";
import { formCluster, MUSTER, TestFleet, type AgentProcess } from "#test/support/agents.ts";
import { mentionedIn } from "#test/support/manual.ts";

// The commands that three pages name in passing, typed as they stand there. Their scripts run where each belongs: see test/support/manual.ts.

let fleet: TestFleet;
let [one, two, three] = [] as unknown as [AgentProcess, AgentProcess, AgentProcess];
let uuid = "UUID";
const left = new Set(["START", "OUTAGE", "DATABASES"].flatMap(mentionedIn));

function wordsOf(command: string, on: AgentProcess): string[] {
  left.delete(command);
  const own = command.replace("two", two.name).replace("three", three.name).replace("UUID", uuid);
  return [MUSTER, ...own.split(" ").slice(1), "--url", `unix:${on.socketPath}`];
}

async function typed(command: string, on = one): Promise<string> {
  return (await promisify(execFile)(process.execPath, wordsOf(command, on), { cwd: fleet.root })).stdout;
}

/** One that ends with 2 when it finds something, as it may on the machine of the tests. */
const judged = (command: string): Promise<string> =>
  typed(command).catch((error: unknown) => {
    expect(error).toMatchObject({ code: 2 });
    return (error as { readonly stdout: string }).stdout;
  });

/** One that goes on until it is ended. */
async function watched(command: string, wanted: string): Promise<void> {
  const child = spawn(process.execPath, wordsOf(command, one));
  let said = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (bytes) => (said += String(bytes)));
  const ended = once(child, "exit");
  await one.until(
    `${command} prints ${wanted}`,
    async () => said.includes(wanted) || child.exitCode !== null,
  );
  child.kill();
  await ended;
  expect(said).toContain(wanted);
}

const shop = async () => (await one.get("/muster/v1/databases/sets/shop")).json as DatabaseAccess;
const untilWhole = () =>
  one.until(
    "all copies follow",
    async () => (await shop()).nodes.map(({ state }) => state).join() === "writes,follows,follows",
  );

async function switchFromTwo(): Promise<void> {
  await untilWhole();
  if ((await shop()).nodes[0]?.host === two.name)
    await typed(`muster databases switch shop --to ${one.name}`);
  await untilWhole();
}

beforeAll(async () => {
  const systems = [{ name: "web", command: ["sh", "-c", "echo serves; exec sleep 1000"] }];
  fleet = await TestFleet.create({ env: { MUSTER_SYSTEMS: JSON.stringify(systems) } });
  [one, two, three] = [await fleet.add(), await fleet.add(), await fleet.add()];
  await Promise.all(fleet.agents.map((agent) => agent.start()));
  await formCluster(fleet.agents);
  await one.until(
    "there can be databases",
    async () => (await one.get("/muster/v1/status")).json.cluster.level === LEVEL_KNOWN,
  );
  await typed("muster databases create shop --memory 16M");
  await typed(`muster instances create web1 --system web --on ${one.name}`);
  await untilWhole();
  const { replicaset, password, nodes } = await shop();
  uuid = replicaset;
  const client = await createClient({ url: `redis://shop:${password}@${nodes[0]?.address}` }).connect();
  await client.incr("visits");
  client.destroy();
});
afterAll(() => fleet[Symbol.asyncDispose]());

test("those that look", async () => {
  const wanted = {
    "muster status": two.name,
    "muster host two": two.name,
    "muster events": "web1",
    "muster audit": "web1",
    "muster databases show shop": "redis://shop:",
    "muster replicasets": "shop",
    "muster replicasets --help": "Usage",
    "muster nodes": "shop",
    "muster cluster get": "test.cluster",
    "muster logs web1": "serves",
    "muster debug bundle": "muster-",
  };
  for (const [command, text] of Object.entries(wanted)) expect(await typed(command), command).toContain(text);
  expect(await judged("muster status --check")).toContain(two.name);
  expect(await judged("muster doctor")).toContain("clock");
  await watched("muster watch", two.name);
  await watched("muster logs shop -f", "Redis");
});

test("those that change instances and databases", async () => {
  await typed("muster instances restart web1");
  await typed("muster version rollback 1");
  await typed("muster sharding set --buckets 3000");
  await typed("muster version apply");
  await switchFromTwo();
  await typed("muster databases switch shop --to two --force");
  await untilWhole();
  expect((await shop()).nodes[0]?.host).toBe(two.name);
  await typed("muster databases change shop --read-port 10100");
  await typed("muster databases change UUID --name shop --port 10000");
  expect(await shop()).toMatchObject({ port: 10_000, read_port: 10_100 });
  await typed("muster databases backup shop");
  await typed("muster databases create shop2 --from shop");
  await typed("muster databases delete shop2 --force");
  await switchFromTwo();
  await typed("muster databases renew two:shop");
  await untilWhole();
  await typed("muster cluster set --automatic-failover off");
});

test("those that end a cluster, and begin one", async () => {
  await typed("muster databases delete shop --force");
  await three.stop();
  await one.until("it is missed", async () => /^host-3 .*(?:left|dead)/m.test(await typed("muster members")));
  await typed("muster remove three");
  await three.start();
  await three.untilState("idle");
  expect(await typed("muster up", three)).toContain("muster join");
  await typed("muster leave --force", three);
  await three.untilState("idle");
  expect([...left], "not typed").toEqual([]);
});

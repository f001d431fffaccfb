import { createClient } from "redis";
import { afterAll, beforeAll, expect, test } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { mentioned } from "#test/support/manual/doc-commands.ts";
import { terminalOn, runShellOn } from "#test/support/host-shell.ts";

// Runs the commands mentioned inline in the START, OUTAGE and DATABASES docs.

let fleet: TestFleet;
let [one, two, three] = [] as unknown as [AgentProcess, AgentProcess, AgentProcess];
let uuid = "UUID";

const runScript = (command: string, on = one): Promise<string> => runShellOn(on, command, fleet.root);

/** Runs a diagnostic command, tolerating exit code 2 because the test machine may have real issues. */
const runCheck = (command: string): Promise<string> =>
  runScript(command).catch((error: unknown) => {
    expect(error).toMatchObject({ code: 2 });
    return (error as { readonly stdout: string }).stdout;
  });

/** Runs a long-running command until it prints the expected text, then sends Ctrl-C. */
async function runUntilOutput(command: string, expected: string): Promise<void> {
  await using terminal = terminalOn(one, command);
  await terminal.waitForOutput(new RegExp(expected));
  terminal.type("\u0003");
  await terminal.ended;
}

const shop = async () => (await one.get("/muster/v1/databases/sets/shop")).json as DatabaseAccess;
const untilReplicating = () =>
  one.until(
    "all copies follow",
    async () => (await shop()).nodes.map(({ state }) => state).join() === "writes,follows,follows",
  );

async function switchFromTwo(): Promise<void> {
  await untilReplicating();
  if ((await shop()).nodes[0]?.host === two.name)
    await runScript(`muster databases switchover shop --to ${one.name}`);
  await untilReplicating();
}

beforeAll(async () => {
  const images = [{ name: "web", command: ["sh", "-c", "echo serves; exec sleep 1000"] }];
  fleet = await TestFleet.create({ env: { MUSTER_IMAGES: JSON.stringify(images) } });
  [one, two, three] = [await fleet.add(), await fleet.add(), await fleet.add()];
  await Promise.all(fleet.agents.map((agent) => agent.start()));
  await formCluster(fleet.agents);
  await runScript("muster databases create shop --memory 16M --durability fast");
  await runScript(`muster instances create web1 --image web --on ${one.name}`);
  await untilReplicating();
  const { replicaset, password, nodes } = await shop();
  uuid = replicaset;
  const client = await createClient({ url: `redis://shop:${password}@${nodes[0]?.address}` }).connect();
  await client.incr("visits");
  client.destroy();
});
afterAll(() => fleet[Symbol.asyncDispose]());

/** Checks that read-only commands work as documented. */
async function inspectCluster(): Promise<void> {
  const expected = [
    [mentioned("muster status"), two.name],
    [mentioned("muster host two", { two: two.name }), two.name],
    [mentioned("muster logs two", { two: two.name }), " INFO "],
    [mentioned("muster events"), "web1"],
    [mentioned("muster audit"), "web1"],
    ["muster databases", "shop"],
    [mentioned("muster databases show shop"), "redis://shop:"],
    [mentioned("muster replicasets"), "shop"],
    ["muster replicasets --help", "Usage"],
    [mentioned("muster nodes"), "shop"],
    [mentioned("muster cluster get"), "test.cluster"],
    ["muster logs web1", "serves"],
    [mentioned("muster debug bundle"), "muster-"],
  ] as const;
  for (const [command, text] of expected) expect(await runScript(command), command).toContain(text);
  expect(await runCheck(mentioned("muster status --check"))).toContain(two.name);
  expect(await runCheck(mentioned("muster doctor"))).toContain("clock");
  await runUntilOutput(mentioned("muster watch"), two.name);
  // Redis's banner may be older than the lines that the command shows.
  await runUntilOutput(mentioned("muster logs shop -f"), String.raw`\d+:[MS] \d\d \w{3} \d{4}`);
}

/** Checks that commands that change instances and databases work as documented. */
async function changeWorkloads(): Promise<void> {
  await runScript(mentioned("muster instances restart web1"));
  await runScript("muster topology rollback 1");
  await runScript("muster sharding set --help");
  await runScript(mentioned("muster topology apply"));
  await switchFromTwo();
  await runScript(mentioned("muster databases switchover shop --to two --force", { two: two.name }));
  await untilReplicating();
  expect((await shop()).nodes[0]?.host).toBe(two.name);
  await runScript("muster databases change shop --read-port 10100");
  await runScript(mentioned("muster databases change UUID --name shop --port 10000", { UUID: uuid }));
  expect(await shop()).toMatchObject({ port: 10_000, read_port: 10_100 });
  const { password } = await shop();
  await runScript(mentioned("muster databases change NAME --new-password", { NAME: "shop" }));
  expect((await shop()).password).not.toBe(password);
  await runScript("muster databases backup shop");
  await runScript("muster databases create shop2 --from shop");
  await runScript("muster databases delete shop2 --force");
  await switchFromTwo();
  await runScript(mentioned("muster databases resync two:shop", { two: two.name }));
  await untilReplicating();
  await runScript(mentioned("muster cluster set --automatic-failover off"));
}

/** Checks that commands that remove a host, create a cluster and leave it work as documented. */
async function removeHost(): Promise<void> {
  await runScript("muster databases delete shop --force");
  await three.stop();
  await one.until("it is missed", async () =>
    /^host-3 .*(?:left|dead)/m.test(await runScript(mentioned("muster members"))),
  );
  await runScript(mentioned("muster remove three", { three: three.name }));
  await three.start();
  await three.untilState("idle");
  expect(await runScript("muster up", three)).toContain("muster join");
  await runScript(mentioned("muster leave --force"), three);
  await three.untilState("idle");
}

test("the documented commands inspect, change and shrink a cluster", async () => {
  await inspectCluster();
  await changeWorkloads();
  await removeHost();
});

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { clientCommand, targetOf, type ConnectionOptions } from "#agent/cli/command/connection-options.ts";
import { scalingGroupCommands } from "#agent/cli/instances/scaling-groups.ts";
import { eventAndLogCommands } from "#agent/cli/status/events-and-logs.ts";
import { instanceCommands } from "#agent/cli/instances/instances.ts";
import { ScalingGroupLog } from "#agent/cli/status/scaling-group-logs.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { resolveInstance } from "#shared/registry/queries/instances.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import { GanetiCluster } from "#test/contract/ganeti/ganeti-fixture.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { DIAGNOSTICS_STUB } from "#test/support/fakes/diagnostics-stub.ts";

const [a, b, added] = ["web-1", "web-2", "web-3"];

let cluster: GanetiCluster;
let cli: CliRunner;
/** Each instance's output by its name. A cursor is an offset in it. */
let outputs: Map<string, string | AppError>;
let followed: ScalingGroupLog | null;

const muster = (line: string): Promise<string> => cli.run(...line.split(" "));

/** Creates an instance and records it as a member of the group, without a rollout and its pauses. */
async function addToGroup(name: string, host: string): Promise<void> {
  await muster(`instances create ${name} --image dummy+one --on ${host}`);
  const { registry } = cluster.api;
  const [group] = registry.state.scalingGroups.keys();
  const instance = resolveInstance(registry.state, name)?.uuid;
  registry.state.groupNodes.set(name, {
    id: name,
    name,
    status: "active",
    cluster: group,
    instance,
  } as GroupNode);
}

beforeEach(async () => {
  [outputs, followed] = [new Map(), null];
  cluster = await GanetiCluster.start();
  cli = await CliRunner.start(cluster.api, (program) => {
    for (const add of [scalingGroupCommands, eventAndLogCommands, instanceCommands]) add(program);
    // One round of `muster logs web --follow`, without the pause between rounds.
    clientCommand(program, "poll", "").action(async (options: ConnectionOptions) => {
      const target = await targetOf(options);
      followed ??= await ScalingGroupLog.find(target, "web", { lines: 1, follow: true });
      await followed?.poll(target);
    });
  });
  vi.spyOn(DIAGNOSTICS_STUB, "logs").mockImplementation(async (_host, { uuid, lines, cursor }) => {
    const output = outputs.get(cluster.api.registry.state.instances.get(uuid)?.name ?? "") ?? "";
    if (output instanceof AppError) throw output;
    const text =
      cursor === ""
        ? output
            .split(/(?<=\n)/)
            .slice(-lines)
            .join("")
        : output.slice(Number(cursor));
    return { text, cursor: String(output.length) };
  });
  await muster("instances create other --image dummy+one");
  outputs.set("other", "not in the group\n");
  await muster("scaling-groups create web --image dummy+one --size 0");
  await addToGroup(a, "node2");
  await addToGroup(b, "node3");
});
afterEach(async () => {
  vi.restoreAllMocks();
  process.exitCode = undefined;
  await cli[Symbol.asyncDispose]();
  await cluster[Symbol.asyncDispose]();
});

test("a group's log has each instance's last lines after its name, without control characters", async () => {
  outputs.set(a, "old\none\r\ntwo").set(b, "\u001b[31mred\u0007\n");
  expect(await muster(`${"muster logs web".replace("muster ", "")} -n 2`)).toBe(
    `${a} | one\n${a} | two\n${b} | red\\u0007`,
  );
  const chunks = (await muster("logs web -n 1 --json")).split("\n").map((line) => JSON.parse(line));
  expect(chunks).toMatchObject([{ instance: a, text: "two" }, { instance: b }]);
});

test("--on selects the instances on one host", async () => {
  outputs.set(a, "up\n").set(b, "up\n");
  expect(await muster("logs web --on node3.gnt.test")).toBe(`${b} | up`);
});

test("an instance of the same name takes precedence, unless --kind names the group", async () => {
  await muster("instances create web --image dummy+one");
  outputs.set("web", "alone\n").set(a, "grouped\n");
  expect(await muster("logs web")).toBe("alone");
  expect(await muster("logs web --kind scaling-group")).toBe(`${a} | grouped`);
  await expect(muster("logs other --kind scaling-group")).rejects.toThrow(
    "the scaling group other does not exist",
  );
});

test("an unreachable host fails the command, but hides no other instance", async () => {
  const errors = vi.spyOn(process.stderr, "write").mockReturnValue(true);
  outputs.set(a, new AppError("peer_unreachable", { peer: "node2" })).set(b, "up\n");
  expect(await muster("logs web")).toBe(`${b} | up`);
  expect(errors.mock.calls).toEqual([[expect.stringContaining(`muster: ${a}: `)]]);
  expect(process.exitCode).toBe(1);
});

test("following prints whole lines once, and takes in new instances", async () => {
  outputs.set(a, "old\nlast\n").set(b, "half");
  expect(await muster("poll")).toBe(`${a} | last`);
  outputs.set(b, "half a line\n");
  expect(await muster("poll")).toBe(`${b} | half a line`);
  await addToGroup(added, "node2");
  outputs.set(added, "starting\nready\nbye");
  expect(await muster("poll")).toBe(`${added} | starting\n${added} | ready`);
  cluster.api.registry.state.groupNodes.delete(added);
  expect(await muster("poll")).toBe(`${added} | bye`);
});

test("`muster events` names a scaling group", async () => {
  expect(await muster("events")).toMatch(/changed {2}scaling groups +web$/m);
});

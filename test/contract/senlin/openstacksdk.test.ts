import { spawn, type ChildProcessByStdio } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";

import { afterAll, beforeAll, expect, test } from "vitest";

import { SenlinFixture } from "./senlin-fixture.ts";

// Checks that openstacksdk's clustering proxy, which the OpenStack CLI uses, discovers the API and parses every
// response. Uses Debian's python3-openstacksdk over HTTP with Basic auth.

const SCRIPT = new URL("../../support/clients/clustering-sdk.py", import.meta.url).pathname;
/** Installed by .ci/setup. */
const HAS_SDK = existsSync("/usr/lib/python3/dist-packages/openstack");

let api: SenlinFixture;
let child: ChildProcessByStdio<Writable, Readable, null>;
let lines: AsyncIterator<string>;
beforeAll(async () => {
  api = await SenlinFixture.started();
  const url = await api.app.listen({ host: "127.0.0.1", port: 0 });
  child = spawn("/usr/bin/python3", [SCRIPT, `${url}/v1`, "admin", "secret"], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
});
afterAll(async () => {
  const ended = once(child, "exit");
  child.stdin.end();
  await ended;
  await api[Symbol.asyncDispose]();
});

/** Calls an openstacksdk method, lets the resulting work finish, and returns the result. */
async function sdk<T>(method: string, args: readonly unknown[] = [], named: object = {}): Promise<T> {
  child.stdin.write(`${JSON.stringify([method, args, named])}\n`);
  const { value } = await lines.next();
  await api.settle();
  const result = JSON.parse(String(value)) as T & { readonly error?: string; readonly message?: string };
  if (result?.error !== undefined) throw new Error(`${method}: ${result.error}: ${result.message}`);
  return result;
}

interface Resource {
  readonly id: string;
  readonly name: string;
  readonly status: string;
}

test.runIf(HAS_SDK)("the SDK creates, scales, inspects and deletes a cluster", async () => {
  const spec = { type: "muster.instance", version: "1.0", properties: { system: "i", memory: 16 } };
  expect(await sdk("create_profile", [], { name: "web", spec })).toMatchObject({
    type: "muster.instance-1.0",
  });
  const made = await sdk<Resource>("create_cluster", [], {
    name: "farm",
    profile_id: "web",
    desired_capacity: 2,
  });
  expect(made).toMatchObject({ name: "farm", status: "INIT" });
  expect(await sdk("get_cluster", ["farm"])).toMatchObject({
    id: made.id,
    status: "ACTIVE",
    desired_capacity: 2,
  });
  expect(await sdk("find_cluster", ["farm"])).toMatchObject({ id: made.id });

  const { action } = await sdk<{ action: string }>("scale_out_cluster", [made.id, 1]);
  expect(await sdk("get_action", [action])).toMatchObject({
    action: "CLUSTER_SCALE_OUT",
    status: "SUCCEEDED",
  });
  await sdk("resize_cluster", [made.id], { adjustment_type: "EXACT_CAPACITY", number: 1 });
  const nodes = await sdk<Resource[]>("nodes", [], { cluster_id: "farm" });
  expect(nodes).toMatchObject([{ status: "ACTIVE" }]);

  const deletion = { type: "senlin.policy.deletion", version: "1.1", properties: {} };
  const policy = await sdk<Resource>("create_policy", [], { name: "gone", spec: deletion });
  await sdk("attach_policy_to_cluster", [made.id, policy.id], { enabled: true });
  expect(await sdk("cluster_policies", [made.id])).toMatchObject([{ policy_name: "gone", is_enabled: true }]);
  await sdk("detach_policy_from_cluster", [made.id, policy.id]);

  const receiver = { name: "r", type: "webhook", cluster_id: "farm", action: "CLUSTER_SCALE_OUT" };
  const { id } = await sdk<Resource>("create_receiver", [], receiver);
  await sdk("delete_receiver", [id]);
  expect(await sdk("collect_cluster_attrs", [made.id, "name"])).toMatchObject([
    { attr_value: nodes[0]?.name },
  ]);
  await sdk("delete_cluster", [made.id]);
  expect(await sdk("clusters", [], { limit: 1 })).toEqual([]);
});

test.runIf(HAS_SDK)("the SDK follows pagination to the end", async () => {
  const spec = { type: "muster.instance", version: "1.0", properties: { system: "i", memory: 16 } };
  for (const name of ["a", "b", "c", "d"]) await sdk("create_profile", [], { name: `page-${name}`, spec });
  const profiles = await sdk<Resource[]>("profiles", [], { limit: 2, sort: "name:desc" });
  expect(profiles.map(({ name }) => name).filter((name) => name.startsWith("page-"))).toEqual([
    "page-d",
    "page-c",
    "page-b",
    "page-a",
  ]);
  // Produce several pages of events.
  const { id } = await sdk<Resource>("create_cluster", [], {
    name: "paged",
    profile_id: "page-a",
    desired_capacity: 1,
  });
  for (let i = 0; i < 5; i += 1) await sdk("scale_out_cluster", [id, 1]);
  await sdk("delete_cluster", [id]);
  expect((await sdk<Resource[]>("events", [], { limit: 3 })).length).toBeGreaterThan(6);
  expect(await sdk("services")).toMatchObject([{ state: "up" }]);
  expect(await sdk("profile_types")).toHaveLength(4);
});

import { afterEach, beforeEach, expect, test } from "vitest";

import { seedFacts, SELF_PEER } from "#test/support/fakes/fake-api.ts";

import { SenlinFixture } from "./senlin-fixture.ts";

let api: SenlinFixture;
beforeEach(async () => {
  api = await SenlinFixture.started();
});
afterEach(() => api[Symbol.asyncDispose]());

interface Node {
  readonly id: string;
  readonly status: string;
  readonly status_reason: string;
  readonly physical_id: string | null;
}

async function createProfile(name: string, type: string, properties: object) {
  return api.request("POST", "/v1/profiles", {
    profile: { name, spec: { type, version: "1.0", properties } },
  });
}

async function createNode(name: string, profile_id: string): Promise<Node> {
  await api.requestOk("POST", "/v1/nodes", { node: { name, profile_id } });
  return (await api.requestOk<{ node: Node }>("GET", `/v1/nodes/${name}`)).node;
}

const DOCKER = "container.dockerinc.docker";

test("a container profile maps image to the instance's system and passes the command", async () => {
  const made = await createProfile("web", DOCKER, { image: "i", command: "serve 80", name: "any" });
  expect([made.statusCode, made.json()]).toMatchObject([201, { profile: { type: `${DOCKER}-1.0` } }]);
  const { id, status, physical_id } = await createNode("n1", "web");
  expect(status).toBe("ACTIVE");
  expect(api.registry.state.instances.get(physical_id ?? "")).toMatchObject({
    system: "i",
    params: { command: "serve 80" },
  });
  const { operations } = await api.requestOk<{ operations: object }>(
    "GET",
    `/v1/profile-types/${DOCKER}-1.0/ops`,
  );
  expect(Object.keys(operations)).toEqual(["restart", "start", "stop"]);
  await api.requestOk("POST", `/v1/nodes/${id}/ops`, { restart: { timeout: 5 } });
  expect(await api.requestOk("GET", "/v1/nodes/n1")).toMatchObject({ node: { status: "ACTIVE" } });
  await api.requestOk("POST", `/v1/nodes/${id}/ops`, { stop: {} });
  expect(api.registry.state.instances.get(physical_id ?? "")?.wanted).toBe("down");
  const refused = await api.request("POST", `/v1/nodes/${id}/ops`, { pause: {} });
  const message = `The requested operation 'pause' is not supported by the profile type '${DOCKER}-1.0'.`;
  expect(refused.json()).toMatchObject({ error: { code: 400, message } });
});

test("a container runs on its host_node's host, and deleting that node needs force", async () => {
  const unknown = await createProfile("lost", DOCKER, { image: "i", host_node: "bed" });
  const message = "Failed in creating profile lost: The host_node 'bed' could not be found.";
  expect(unknown.json()).toMatchObject({ error: { code: 400, type: "InvalidSpec", message } });

  await createProfile("plain", "muster.instance", { system: "i" });
  const hostNode = await createNode("bed", "plain");
  const other = await api.addMember();
  await api.registry.submit({ type: "member.activate", peer: other }, { by: "agent" });
  const { report } = api.membership.view(SELF_PEER);
  // The second host has more free capacity, so placement would otherwise prefer it.
  const { facts, instances = null } = report ?? { facts: seedFacts() };
  const empty = instances === null ? {} : { instances: { ...instances, used: 0, instances: [] } };
  api.membership.receive({ peer: other, name: "host-2", facts, apiUrls: [], meshAddrs: [], ...empty });
  await createProfile("beside", DOCKER, { image: "i", host_node: "bed" });
  const { physical_id, status } = await createNode("n1", "beside");
  expect([status, api.registry.state.instances.get(physical_id ?? "")?.host]).toEqual(["ACTIVE", SELF_PEER]);

  const rejected = await api.request("DELETE", "/v1/nodes/bed");
  expect(rejected.json()).toMatchObject({ error: { code: 409, type: "ResourceInUse" } });
  await api.requestOk("DELETE", "/v1/nodes/bed?force=true");
  expect((await api.request("GET", `/v1/nodes/${hostNode.id}`)).statusCode).toBe(404);
  expect(await createNode("n2", "beside")).toMatchObject({
    status: "ERROR",
    status_reason: "The host_node 'bed' could not be found.",
  });
});

test("a container fails while its host_cluster has no nodes", async () => {
  await createProfile("plain", "muster.instance", { system: "i" });
  await api.requestOk("POST", "/v1/clusters", { cluster: { name: "beds", profile_id: "plain" } });
  await createProfile("beside", DOCKER, { image: "i", host_cluster: "beds" });
  expect(await createNode("n1", "beside")).toMatchObject({ status: "ERROR", physical_id: null });
  await api.requestOk("POST", "/v1/clusters/beds/actions", { scale_out: {} });
  expect(await createNode("n2", "beside")).toMatchObject({ status: "ACTIVE" });
  const rejected = await api.request("DELETE", "/v1/clusters/beds");
  expect(rejected.json()).toMatchObject({ error: { code: 409, type: "ResourceInUse" } });
});

test("a Heat stack profile is accepted, but its nodes fail", async () => {
  const template = { heat_template_version: "2014-10-16" };
  const bare = await createProfile("s", "os.heat.stack", { parameters: {} });
  expect(bare.json()).toMatchObject({ error: { code: 400, type: "InvalidSpec" } });
  expect((await createProfile("s", "os.heat.stack", { template })).statusCode).toBe(201);
  expect(await createNode("n1", "s")).toMatchObject({
    status: "ERROR",
    status_reason: "Creating Heat stacks is not supported; use another profile type.",
  });
  await createProfile("plain", "muster.instance", { system: "i" });
  await api.requestOk("POST", "/v1/clusters", { cluster: { name: "c1", profile_id: "plain" } });
  const changed = await api.request("PATCH", "/v1/clusters/c1", { cluster: { profile_id: "s" } });
  const message = "Cannot update a cluster to a different profile type, operation aborted.";
  expect(changed.json()).toMatchObject({ error: { code: 400, message } });
});

test("user_data is limited to 64 KiB", async () => {
  const make = (name: string, length: number) =>
    createProfile(name, "os.nova.server", { image: "i", flavor: "m1.nano", user_data: "x".repeat(length) });
  expect((await make("long", 65_536)).statusCode).toBe(201);
  expect(await createNode("n2", "long")).toMatchObject({ status: "ACTIVE" });
  const refused = await make("longer", 65_537);
  expect(refused.statusCode).toBe(400);
  expect(refused.payload).toContain("Parameter 'user_data' must be at most 65536 characters");
});

import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { json } from "node:stream/consumers";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import { SenlinFixture, PROFILE } from "./senlin-fixture.ts";

// With a deletion hook, a node is deleted when a client completes its lifecycle action or the timeout expires, and the
// webhook is called for each node. The server, reducers, controllers and tasks are real; the webhook is a test server.

interface Action {
  readonly id: string;
  readonly action: string;
  readonly status: string;
  readonly cause: string;
  readonly target: string;
  readonly depends_on: readonly string[];
  readonly depended_by: readonly string[];
}

const LOOPBACK = { family: "ipv4", address: "127.0.0.0", prefixLength: 8 } as const;

let api: SenlinFixture;
const servers: Server[] = [];
afterEach(() => api[Symbol.asyncDispose]());

/** Creates a three-node cluster whose deletion policy has the given hooks. */
async function startWithHooks(
  hooks: object,
  options: Parameters<typeof SenlinFixture.started>[0] = {},
): Promise<void> {
  api = await SenlinFixture.started(options);
  await api.requestOk("POST", "/v1/profiles", { profile: { name: "p1", spec: PROFILE } });
  await api.requestOk("POST", "/v1/clusters", {
    cluster: { name: "c1", profile_id: "p1", desired_capacity: 3 },
  });
  const spec = { type: "senlin.policy.deletion", version: "1.1", properties: { hooks } };
  await api.requestOk("POST", "/v1/policies", { policy: { name: "d", spec } });
  await api.requestOk("POST", "/v1/clusters/c1/actions", { policy_attach: { policy_id: "d" } });
}

const act = (what: object) => api.requestOk<{ action: string }>("POST", "/v1/clusters/c1/actions", what);
const actionOf = async (id: string): Promise<Action> =>
  (await api.requestOk<{ action: Action }>("GET", `/v1/actions/${id}`)).action;
const waiting = async (): Promise<readonly Action[]> =>
  (await api.requestOk<{ actions: Action[] }>("GET", "/v1/actions?status=WAITING_LIFECYCLE_COMPLETION"))
    .actions;
const nodes = async (): Promise<readonly string[]> =>
  (await api.requestOk<{ nodes: { id: string }[] }>("GET", "/v1/nodes?cluster_id=c1")).nodes.map(
    ({ id }) => id,
  );

describe("nodes held by a deletion hook", () => {
  beforeEach(() => startWithHooks({ type: "zaqar", params: { queue: "q" }, timeout: 60 }));

  test("each wait for their own complete_lifecycle", async () => {
    const { action } = await act({ scale_in: { count: 2 } });
    const [first, second] = await waiting();
    expect(await nodes()).toHaveLength(3);
    const whole = await actionOf(action);
    expect(whole).toMatchObject({ status: "WAITING", depends_on: [first?.id, second?.id] });
    expect(first).toMatchObject({ action: "NODE_DELETE", cause: "Derived Action with Lifecycle Hook" });
    expect(first?.depended_by).toEqual([action]);

    const done = { complete_lifecycle: { lifecycle_action_token: first?.id } };
    const old = await api.request("POST", "/v1/clusters/c1/actions", done, { version: "clustering 1.8" });
    expect(old.json()).toMatchObject({ error: { code: 400, type: "MethodVersionNotFound" } });
    const reply = await api.request("POST", "/v1/clusters/c1/actions", done);
    expect([reply.statusCode, reply.json()]).toEqual([202, { action: first?.id }]);
    expect(reply.headers["location"]).toMatch(new RegExp(`/v1/actions/${first?.id}$`));
    await api.settle();
    expect(await nodes()).not.toContain(first?.target);
    expect(await nodes()).toHaveLength(2);
    expect(await actionOf(first?.id ?? "")).toMatchObject({ status: "SUCCEEDED" });
    expect(await actionOf(action)).toMatchObject({ status: "WAITING", depends_on: [second?.id] });

    // Repeating `complete_lifecycle` has no effect.
    await act(done);
    await act({ complete_lifecycle: { lifecycle_action_token: second?.id } });
    expect(await actionOf(action)).toMatchObject({ status: "SUCCEEDED", depends_on: [] });
    const { cluster } = await api.requestOk<{ cluster: object }>("GET", "/v1/clusters/c1");
    expect(cluster).toMatchObject({ status: "ACTIVE", desired_capacity: 1 });
  });

  test("are deleted on timeout", async () => {
    const { action } = await act({ scale_in: {} });
    expect(await nodes()).toHaveLength(3);
    await api.settle(60);
    expect(await nodes()).toHaveLength(2);
    expect(await actionOf(action)).toMatchObject({ status: "SUCCEEDED" });
  });

  test("remain if the action is canceled, even after complete_lifecycle", async () => {
    const { action } = await act({ scale_in: {} });
    const [one] = await waiting();
    await api.requestOk("PATCH", `/v1/actions/${one?.id}`, { action: { status: "CANCELLED" } });
    expect(await actionOf(action)).toMatchObject({ status: "CANCELLED" });
    await act({ complete_lifecycle: { lifecycle_action_token: one?.id } });
    expect(await nodes()).toHaveLength(3);
  });

  test("an unknown lifecycle token returns 404", async () => {
    const token = crypto.randomUUID();
    const body = { complete_lifecycle: { lifecycle_action_token: token } };
    const reply = await api.request("POST", "/v1/clusters/c1/actions", body);
    expect(reply.json()).toMatchObject({
      error: { code: 404, message: `The action '${token}' could not be found.` },
    });
  });

  test("include directly deleted nodes, unless forced", async () => {
    const [first, second] = await nodes();
    await api.requestOk("DELETE", `/v1/nodes/${first}`);
    const [one] = await waiting();
    expect(one?.target).toBe(first);
    await act({ complete_lifecycle: { lifecycle_action_token: one?.id } });
    await api.requestOk("DELETE", `/v1/nodes/${second}`, { force: true });
    expect(await nodes()).toHaveLength(1);
  });
});

/** Starts a webhook server that records requests and gets each response from the callback. */
async function startWebhookServer(respond: (n: number) => readonly [status: number, location?: string]) {
  const heard: { readonly token: string; readonly node: string }[] = [];
  const take = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const body = (await json(request)) as Record<string, string>;
    heard.push({ token: body["lifecycle_action_token"] ?? "", node: body["node_id"] ?? "" });
    const [status, location] = respond(heard.length);
    response.writeHead(status, location === undefined ? {} : { location }).end("secret");
  };
  const server = createServer((request, response) => void take(request, response));
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  servers.push(server);
  return { heard, port: (server.address() as AddressInfo).port };
}

describe("a webhook", () => {
  const hook = (url: string) => ({ type: "webhook", params: { url }, timeout: 10 });
  afterEach(() => {
    for (const server of servers.splice(0)) server.close();
  });

  test("is called for each node and retried on failure; jobs omit its query and response", async () => {
    const { heard, port } = await startWebhookServer((n) => (n === 1 ? [503] : [204]));
    await startWithHooks(hook(`http://localhost:${port}/drain?key=hidden`), { webhooksTo: [LOOPBACK] });
    const { action } = await act({ scale_in: { count: 2 } });
    await vi.waitFor(async () => {
      await api.clock.advance(1000);
      expect(new Set(heard.map(({ token }) => token)).size).toBe(2);
      expect(heard).toHaveLength(3);
    });
    const going = await waiting();
    expect(new Set(heard.map(({ node }) => node))).toEqual(new Set(going.map(({ target }) => target)));
    for (const { id } of going) await act({ complete_lifecycle: { lifecycle_action_token: id } });
    expect(await actionOf(action)).toMatchObject({ status: "SUCCEEDED" });
    const storedJobs = JSON.stringify([...api.registry.state.jobs.values()]);
    expect(storedJobs).not.toMatch(/hidden|secret/);
    expect(JSON.stringify(api.log.lines)).not.toContain("hidden");
  });

  test("cannot redirect the agent", async () => {
    const other = await startWebhookServer(() => [204]);
    const { heard, port } = await startWebhookServer(() => [307, `http://127.0.0.1:${other.port}/`]);
    await startWithHooks(hook(`http://127.0.0.1:${port}/`), { webhooksTo: [LOOPBACK] });
    await act({ scale_in: {} });
    await vi.waitFor(() => expect(heard).not.toEqual([]));
    await api.settle(25);
    expect(await nodes(), "the node goes all the same").toHaveLength(2);
    expect(other.heard).toEqual([]);
  });

  test.each(["127.0.0.1", "localhost"])(
    "at %s is not called unless senlin.webhooks_to allows it",
    async (host) => {
      const { heard, port } = await startWebhookServer(() => [204]);
      await startWithHooks(hook(`http://${host}:${port}/`));
      const { action } = await act({ scale_in: {} });
      const logs = (): string => JSON.stringify([...api.registry.state.jobs.values()].map(({ log }) => log));
      await vi.waitFor(() => expect(logs()).toContain("senlin.webhooks_to"));
      await api.settle(25);
      expect(await actionOf(action)).toMatchObject({ status: "SUCCEEDED" });
      expect(heard).toEqual([]);
    },
  );

  test.each(["ftp://a/", "http://me:secret@a/", "drain", ""])("cannot have the URL %j", async (url) => {
    api = await SenlinFixture.started();
    const spec = { type: "senlin.policy.deletion", version: "1.1", properties: { hooks: hook(url) } };
    const reply = await api.request("POST", "/v1/policies", { policy: { name: "d", spec } });
    expect([reply.statusCode, reply.body]).toEqual([400, expect.stringContaining("'url' of a webhook")]);
  });
});

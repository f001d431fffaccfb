import { writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { json } from "node:stream/consumers";

import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";

import {
  AUTH,
  formCluster,
  TestFleet,
  untilCertified,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";

import { call } from "#test/support/clients/http-client.ts";
import { mentioned, printed } from "#test/support/manual/doc-commands.ts";
import { runShellOn } from "#test/support/host-shell.ts";

import { cell, row, run, type CliResult } from "#test/e2e/clients/openstack-cli-helpers.ts";

// Tests creating, scaling, healing and deleting clusters of real instances with Debian's OpenStack CLI, through any
// agent.

const [USER = "", PASSWORD = ""] = AUTH.split(":");
/** HTTP server that responds with its instance's name, delays PUT responses, and exits on a POST. */
const SERVER = `
import os, random, time, http.server as web
class Answer(web.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(os.environ["INSTANCE_NAME"].encode())
    def do_PUT(self):
        time.sleep(random.uniform(0.1, 0.4))
        self.do_GET()
    def do_POST(self):
        os._exit(1)
    def log_message(self, *all):
        pass
web.ThreadingHTTPServer(("", int(os.environ["PORT"])), Answer).serve_forever()
`;
const IMAGES = [
  { name: "names", command: ["/usr/bin/python3", "-c", SERVER] },
  { name: "web", command: ["/bin/sleep", "infinity"] },
  { name: "nothing", kind: "fake" },
];

let fleet: TestFleet;
let agents: [AgentProcess, AgentProcess, AgentProcess];
beforeAll(async () => {
  const env = {
    MUSTER_IMAGES: JSON.stringify(IMAGES),
    MUSTER_OPENSTACK_IDENTITY: "on",
    MUSTER_SENLIN_WEBHOOKS_TO: "127.0.0.0/8",
  };
  fleet = await TestFleet.create({ env });
  // Two of the three agents run a load balancer, each on its own address.
  agents = [await fleet.add(), await fleet.add(), await fleet.add()];
  for (const { env: own, address } of agents.slice(0, 2)) own["MUSTER_BALANCER_LISTEN"] = address;
  agents[2].env["MUSTER_SENLIN_DELETE_IN_USE"] = "detach";
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  await untilCertified(agents);
  for (const agent of agents)
    await agent.until("instances can be created", async () => {
      const { json: images } = await agent.get("/2/os");
      return images?.length === IMAGES.length;
    });
});
afterAll(async () => {
  await fleet[Symbol.asyncDispose]();
});

function loginAt(agent: AgentProcess): Record<string, string> {
  return {
    OS_AUTH_TYPE: "http_basic",
    OS_USERNAME: USER,
    OS_PASSWORD: PASSWORD,
    OS_ENDPOINT: `${agent.url}/v1`,
    OS_CACERT: join(agent.dir, "api-certificate.pem"),
  };
}

/** Runs an `openstack cluster` subcommand and expects success. */
async function cluster(agent: AgentProcess, ...args: string[]): Promise<CliResult> {
  const result = await run("openstack", ["cluster", ...args], loginAt(agent));
  expect([result.code, result.err], args.join(" ")).toEqual([0, ""]);
  return result;
}

interface SenlinCluster {
  readonly id: string;
  readonly status: string;
  readonly status_reason: string;
  readonly nodes: readonly string[];
}

/** Polls the agent until the named scaling group satisfies `holds`. */
async function until(
  agent: AgentProcess,
  name: string,
  holds: (view: SenlinCluster) => boolean,
): Promise<SenlinCluster> {
  let view: SenlinCluster | undefined;
  await agent.until(`the cluster ${name} is as it should be`, async () => {
    const { json } = await agent.get(`/clustering/v1/clusters/${name}`);
    view = json?.cluster as SenlinCluster | undefined;
    return view !== undefined && holds(view);
  });
  return view as SenlinCluster;
}

const isActive = ({ status }: SenlinCluster): boolean => status === "ACTIVE";

/** Posts to the Senlin API. Setup avoids the CLI, which takes a second to start. */
async function post(path: string, body: object, expectedStatus: number) {
  const { status, text, json } = await agents[0].post(`/clustering/v1/${path}`, body);
  expect(status, text).toBe(expectedStatus);
  return json;
}

/** Deletes a scaling group if it exists, through the agent that detaches policies. */
async function deleteCluster(name: string): Promise<void> {
  const [, , agent] = agents;
  const path = `/clustering/v1/clusters/${name}`;
  await agent.until(`the deletion of ${name} is accepted`, async () =>
    [202, 404].includes((await agent.call(path, { method: "DELETE", auth: AUTH })).status),
  );
  await agent.until(`${name} is deleted`, async () => (await agent.get(path)).status === 404);
}

/** Creates a profile and a scaling group of the same name. The cluster is deleted after the test. */
async function createCluster(name: string, size: number, image = "web"): Promise<void> {
  const spec = { type: "muster.instance", version: "1.0", properties: { system: image, memory: 64 } };
  await post("profiles", { profile: { name, spec } }, 201);
  await post("clusters", { cluster: { name, profile_id: name, desired_capacity: size } }, 202);
  onTestFinished(() => deleteCluster(name));
  await until(agents[0], name, (view) => isActive(view) && view.nodes.length === size);
}

/** Creates a policy named after the scaling group, and waits until it is attached. */
async function attachPolicy(name: string, spec: object): Promise<void> {
  await post("policies", { policy: { name, spec } }, 201);
  const { action } = await post(
    `clusters/${name}/actions`,
    { policy_attach: { policy_id: name, enabled: true } },
    202,
  );
  await agents[0].until("the policy is attached", async () => {
    const { json } = await agents[0].get(`/clustering/v1/actions/${action}`);
    return json?.action?.status === "SUCCEEDED";
  });
}

test("the commands in the Senlin API docs work as written", async () => {
  onTestFinished(() => deleteCluster("farm"));
  const [agent, other] = agents;
  await runShellOn(agent, mentioned("muster ca > ca.pem"), fleet.root);
  const script = printed("api/senlin", "export", {
    "https://127.0.0.1:9443": agent.url,
    "=admin": `=${USER}`,
    "PASSWORD OF ADMIN": PASSWORD,
    " pool": " farm",
  });
  const result = await run("sh", ["-eu", "-c", `cd ${fleet.root}\n${script}`]);
  expect([result.code, result.err]).toEqual([0, ""]);
  const { nodes } = await until(other, "farm", (view) => isActive(view) && view.nodes.length === 3);
  expect(nodes).toHaveLength(3);
});

test("resizes and shrinks through different agents, and lists the actions and events", async () => {
  await createCluster("resized", 3);
  const [first, second, third] = agents;
  await cluster(second, "resize", "--capacity", "4", "resized");
  await until(third, "resized", (view) => isActive(view) && view.nodes.length === 4);
  await cluster(third, "shrink", "--count", "2", "resized");
  const { id } = await until(first, "resized", (view) => isActive(view) && view.nodes.length === 2);
  const view = await cluster(first, "show", "resized");
  expect([cell(view, "status"), cell(view, "desired_capacity")]).toEqual(["ACTIVE", "2"]);
  const actions = await cluster(first, "action", "list");
  expect(actions.out).toMatch(new RegExp(`cluster_scale_in_${id.slice(0, 8)}.* SUCCEEDED`));
  expect((await cluster(first, "event", "list")).out).toContain("CLUSTER_RESIZE");
});

test("adds and deletes nodes back to back", async () => {
  await createCluster("grown", 2);
  const [first, second, third] = agents;
  const names = ["n1", "n2", "n3"];
  const created: string[] = [];
  for (const [i, name] of names.entries()) {
    const at = agents[i] ?? first;
    const result = await cluster(at, "node", "create", "--cluster", "grown", "--profile", "grown", name);
    created.push(cell(result, "id"));
  }
  await until(third, "grown", (view) => isActive(view) && view.nodes.length === 5);
  const gone = await cluster(second, "node", "delete", "--force", ...created);
  expect(gone.out).not.toContain("failed");
  const { nodes } = await until(first, "grown", (view) => isActive(view) && view.nodes.length === 2);
  expect(nodes.filter((id) => created.includes(id))).toEqual([]);
});

test("a health policy recreates a failed node", async () => {
  await createCluster("healed", 1);
  const [agent] = agents;
  const spec = join(fleet.root, "health.json");
  const properties = {
    detection: { node_update_timeout: 5, detection_modes: [{ type: "NODE_STATUS_POLLING" }] },
    recovery: { actions: [{ name: "RECREATE" }] },
  };
  await writeFile(spec, JSON.stringify({ type: "senlin.policy.health", version: "1.1", properties }));
  await cluster(agent, "policy", "create", "--spec-file", spec, "heal");
  await cluster(agent, "policy", "attach", "--policy", "heal", "healed");
  expect((await cluster(agent, "policy", "binding", "list", "healed")).out).toContain(
    "senlin.policy.health-1.1",
  );
  const { nodes } = await until(agent, "healed", isActive);
  const detailsOf = async (id = nodes[0]) => {
    const { json } = await agent.get(`/clustering/v1/nodes/${id}?show_details=true`);
    return json?.node as { physical_id: string; details: { id: string; status: string } };
  };
  const { physical_id: before } = await detailsOf();
  // Delete the instance through the Ganeti API, bypassing its scaling group.
  const gone = await agent.call(`/2/instances/${before}`, { method: "DELETE", auth: AUTH });
  expect(gone.status).toBe(200);
  await agent.until("the node has another instance that runs", async () => {
    const { physical_id: now, details } = await detailsOf();
    return now !== null && now !== before && details.status === "ACTIVE";
  });
  await until(agent, "healed", isActive);
});

describe("a load balancer", () => {
  const PORT = 18_080;
  /** Sends a request to the agent's load balancer and returns the body, normally the backend's name. */
  const requestVia = async ({ address }: AgentProcess, method = "GET"): Promise<string> =>
    (await call(`http://${address}:${PORT}/`, { method })).text;

  /** Waits until a batch of requests to the load balancer reaches exactly `count` distinct nodes. */
  async function untilAllRespond(agent: AgentProcess, count: number): Promise<void> {
    await agent.until(`${count} nodes answer`, async () => {
      const names = await Promise.all(Array.from({ length: 4 * count }, () => requestVia(agent)));
      return new Set(names.filter((name) => name.startsWith("node-"))).size === count;
    });
  }

  test("routes to all nodes, drops no request during scale-in, and recovers after a node crash", async () => {
    const [agent, other, third] = agents;
    const act = async (on: AgentProcess, what: object): Promise<void> => {
      expect((await on.post("/clustering/v1/clusters/shop/actions", what)).status).toBe(202);
    };
    await createCluster("shop", 4, "names");
    await attachPolicy("shop", {
      type: "senlin.policy.loadbalance",
      version: "1.3",
      properties: { vip: { protocol_port: PORT } },
    });
    await Promise.all([untilAllRespond(agent, 4), untilAllRespond(other, 4)]);
    const { json } = await third.get("/clustering/v1/clusters/shop");
    expect(Object.values(json?.cluster.data.loadbalancers)).toEqual([{ vip_address: agent.address }]);

    const responses: string[] = [];
    const over = new AbortController();
    // Use PUT, because the load balancer retries only GET requests on another node.
    const client = async (at: AgentProcess): Promise<void> => {
      while (!over.signal.aborted) responses.push(await requestVia(at, "PUT"));
    };
    const clients = Array.from({ length: 12 }, (_, i) => client(i % 2 === 0 ? agent : other));
    await act(third, { scale_in: { count: 2 } });
    await until(agent, "shop", (view) => isActive(view) && view.nodes.length === 2);
    over.abort();
    await Promise.all(clients);
    expect(responses.filter((response) => !response.startsWith("node-"))).toEqual([]);
    await untilAllRespond(other, 2);

    // The POST crashes one instance, which its host then restarts.
    expect(await requestVia(agent, "POST")).toContain("502");
    await untilAllRespond(agent, 2);

    const gone = await agent.call("/clustering/v1/clusters/shop?force=true", {
      method: "DELETE",
      auth: AUTH,
    });
    expect(gone.status).toBe(202);
    for (const at of [agent, other]) {
      await at.until("nothing listens there any more", () =>
        requestVia(at).then(
          () => false,
          () => true,
        ),
      );
    }
  });
});

const certificateOf = (agent: AgentProcess): string => join(agent.dir, "api-certificate.pem");

test("a Keystone token issued by one agent is valid on all agents until revoked", async () => {
  await createCluster("listed", 0);
  const [first, second, third] = agents;
  const keystone = (agent: AgentProcess) => ({
    OS_AUTH_TYPE: "v3password",
    OS_AUTH_URL: `${agent.url}/v3`,
    OS_USERNAME: USER,
    OS_PASSWORD: PASSWORD,
    OS_USER_DOMAIN_NAME: "Default",
    OS_CACERT: certificateOf(agent),
  });
  const issued = await run("openstack", ["token", "issue", "-f", "value", "-c", "id"], keystone(first));
  expect([issued.code, issued.err]).toEqual([0, ""]);
  const listed = await run("openstack", ["cluster", "list"], keystone(second));
  expect([listed.code, listed.out]).toEqual([0, expect.stringMatching(row("[^|]+", "listed"))]);

  const token = issued.out.trim();
  const statuses = (): Promise<number[]> =>
    Promise.all(
      agents.map(async (agent) => {
        const headers = { "x-auth-token": token };
        return (await agent.call("/clustering/v1/clusters", { headers })).status;
      }),
    );
  expect(await statuses()).toEqual([200, 200, 200]);
  const revoked = await run(
    "sh",
    ["-c", `${mentioned("openstack token revoke")} "$0"`, token],
    keystone(third),
  );
  expect([revoked.code, revoked.err]).toEqual([0, ""]);
  await first.until("all agents have heard of it", async () =>
    (await statuses()).every((one) => one === 401),
  );
  expect(agents.map(({ output }) => output).join("")).not.toContain(token.split(".")[1]);
});

test("openstacksdk's functional tests pass when spread across agents", async () => {
  const reach = agents.flatMap((agent) => [agent.url, certificateOf(agent)]);
  const script = new URL("../../support/clients/clustering-functional.py", import.meta.url).pathname;
  const result = await run("/usr/bin/python3", [script, USER, ...reach], { OS_PASSWORD: PASSWORD });
  expect([result.code, result.out, result.err]).toEqual([0, "8 of 8 passed\n", ""]);
});

test("node deletion waits for its lifecycle hook, and a receiver message is queued until then", async () => {
  await createCluster("hooked", 2);
  const [agent, other] = agents;
  const webhookPayload = Promise.withResolvers<Record<string, string>>();
  await using server = createServer((request, response) => {
    response.writeHead(204).end();
    void json(request).then(
      (body) => webhookPayload.resolve(body as Record<string, string>),
      webhookPayload.reject,
    );
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/drain`;
  const properties = { hooks: { type: "webhook", params: { url }, timeout: 600 } };
  await attachPolicy("hooked", { type: "senlin.policy.deletion", version: "1.1", properties });
  const { nodes } = await until(agent, "hooked", isActive);
  await post("clusters/hooked/actions", { scale_in: { count: 1 } }, 202);
  const { lifecycle_action_token, node_id } = await webhookPayload.promise;
  expect((await cluster(other, "action", "list")).out).toMatch(
    row(
      `${lifecycle_action_token?.slice(0, 8)}`,
      "node_delete_[^|]+",
      "NODE_DELETE",
      "WAITING_LIFECYCLE_COMPLETION",
    ),
  );
  const created = await cluster(other, "receiver", "create", "--type", "message", "inbox");
  const to = new URL(/https:[^"' ]+notify/.exec(created.out)?.[0] ?? "").pathname;
  const message = { cluster: "hooked", action: "CLUSTER_SCALE_OUT", params: { count: 2 } };
  const options = { method: "POST", auth: AUTH };
  expect((await other.call(to, { ...options, body: message })).status).toBe(204);
  const body = { complete_lifecycle: { lifecycle_action_token } };
  const headers = { "openstack-api-version": "clustering 1.9" };
  expect((await agent.call("/v1/clusters/hooked/actions", { ...options, body, headers })).status).toBe(202);
  const now = await until(
    agent,
    "hooked",
    (view) => isActive(view) && view.nodes.length === nodes.length + 1,
  );
  expect(nodes).toContain(node_id);
  expect(now.nodes).not.toContain(node_id);
});

test("deletes a cluster with attached policies only when configured to detach them", async () => {
  await createCluster("bound", 1);
  const properties = { criteria: "OLDEST_FIRST" };
  await attachPolicy("bound", { type: "senlin.policy.deletion", version: "1.1", properties });
  const [agent, , other] = agents;
  const refused = await run("openstack", ["cluster", "delete", "--force", "bound"], loginAt(agent));
  expect(refused.out + refused.err).toContain("policy(s) attached");
  await cluster(other, "delete", "--force", "bound");
  await agent.until("it is gone", async () => {
    const { json } = await agent.get("/clustering/v1/clusters");
    return (json?.clusters as unknown[] | undefined)?.length === 0;
  });
  expect((await cluster(agent, "list")).out).not.toMatch(row("[^|]+", "bound"));
  expect((await agent.get("/clustering/v1/nodes")).json).toEqual({ nodes: [] });
});

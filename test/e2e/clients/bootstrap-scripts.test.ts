import { networkInterfaces } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { AgentProcess, TestFleet } from "#test/support/fleet/agent-processes.ts";
import { call } from "#test/support/clients/http-client.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";

import { curl, httpCode, jq, poll } from "#test/e2e/manual/shell-script-helpers.ts";

// Reimplements public bootstrap scripts for Redis Enterprise, keeping each script's request order, response parsing and
// polling. Only the delays are shorter. Agents use Redis Enterprise's port 9443.

const USER = "admin@my.cluster";
const PASSWORD = "12345678";
const LOGIN = `${USER}:${PASSWORD}`;

let fleet: TestFleet;

beforeEach(async () => {
  fleet = await TestFleet.create();
});

afterEach(async () => {
  await fleet[Symbol.asyncDispose]();
});

/** Adds an agent to the fleet without starting it. */
function addAgent(env: Record<string, string> = {}): AgentProcess {
  const number = fleet.agents.length + 1;
  const agent = new AgentProcess({
    name: `node-${number}`,
    address: fleet.net.address(number),
    dir: join(fleet.root, `node-${number}`),
    apiPort: 9443,
    // Port 9444 (the API port + 1) is used for plain HTTP.
    meshPort: 9445,
    env,
  });
  fleet.agents.push(agent);
  return agent;
}

async function startAgents(count: number, env: Record<string, string> = {}): Promise<AgentProcess[]> {
  const agents = Array.from({ length: count }, () => addAgent(env));
  await Promise.all(agents.map((agent) => agent.start()));
  return agents;
}

const credentials = { username: USER, password: PASSWORD };
const post = (body: object): string[] => [
  "-X",
  "POST",
  "-H",
  "Content-Type: application/json",
  "-d",
  JSON.stringify(body),
];
const addressesOf = (agents: readonly AgentProcess[]): string[] => agents.map(({ address }) => address);

/** Returns the sorted member names, queried as the administrator. */
async function membersAt(agent: AgentProcess): Promise<string[]> {
  const { json } = await call(`${agent.url}/muster/v1/members`, { auth: LOGIN });
  return (json.members as { name: string }[]).map(({ name }) => name).toSorted();
}

describe("Terraform install script that retries joins", () => {
  /** Polls without credentials until the bootstrap state is `completed` or `error`. */
  const untilFinished = (agent: AgentProcess): Promise<string> =>
    poll(`${agent.name} is through`, async () => {
      const { out } = await curl(`${agent.url}/v1/bootstrap`);
      const state = jq(out, "bootstrap_status.state");
      return state === "completed" || state === "error" ? state : undefined;
    });

  test("forms three nodes in three racks, polling without credentials even after bootstrap", async () => {
    const [first, ...others] = (await startAgents(3, { MUSTER_BOOTSTRAP_OPEN_STATUS: "local" })) as [
      AgentProcess,
      AgentProcess,
      AgentProcess,
    ];
    const node = (agent: AgentProcess, rack: string): object => ({
      paths: { persistent_path: join(agent.dir, "persist"), ephemeral_path: join(agent.dir, "tmp") },
      identity: { addr: agent.address, external_addr: [agent.address], rack_id: rack },
    });
    let tries = 0;
    /** Joins the cluster, retrying on error for up to 20 attempts. */
    const joins = async (agent: AgentProcess, rack: string): Promise<string> => {
      for (let i = 0; i < 20; i += 1) {
        tries += 1;
        const body = {
          action: "join_cluster",
          cluster: { nodes: [first.address] },
          node: node(agent, rack),
          credentials,
        };
        expect(await httpCode(...post(body), `${agent.url}/v1/bootstrap/join_cluster`)).toBe("200");
        if ((await untilFinished(agent)) === "completed") return "completed";
      }
      return "error";
    };
    // Joining nodes do not wait for the first node, so the first attempt finds no cluster yet.
    const early = joins(others[0], "rack-2");
    early.catch(() => undefined); // The promise is awaited below.
    await poll("the early joiner was told that there is no cluster", async () => {
      const { out } = await curl(`${others[0].url}/v1/bootstrap`);
      return jq(out, "bootstrap_status.error_code") === "connect_error" || tries > 1 ? true : undefined;
    });
    const body = {
      action: "create_cluster",
      cluster: { nodes: [], name: "tf.example.com", rack_aware: true },
      node: node(first, "rack-1"),
      policy: { rack_aware: true },
      credentials,
    };
    const created = await curl(...post(body), `${first.url}/v1/bootstrap/create_cluster`);
    expect(created).toEqual({ code: 0, out: "" });
    expect(await untilFinished(first)).toBe("completed");
    expect(await Promise.all([early, joins(others[1], "rack-3")])).toEqual(["completed", "completed"]);
    expect(tries).toBeGreaterThan(2);

    // The script considers the cluster ready once the API requires authentication.
    expect(await httpCode(`${first.url}/v1/cluster`)).toBe("401");
    // Unauthenticated local requests get only the bootstrap state.
    const open = JSON.parse((await curl(`${first.url}/v1/bootstrap`)).out) as object;
    expect(open).toEqual({ bootstrap_status: { state: "completed" } });
    // The script uploads the license last and searches the response for `shards_limit`.
    const license = "----- LICENSE START -----\nZmlyc3QgbGluZQ==\n----- LICENSE END -----\n";
    const put = ["-X", "PUT", "-H", "Content-Type: application/json", "-d", JSON.stringify({ license })];
    const { out } = await curl("-u", LOGIN, ...put, `${first.url}/v1/license`);
    expect(out).toContain('"shards_limit"');
  });
});

// By default, test/contract/redis/bootstrap-scripts.test.ts covers this.
describe.runIf(IS_EXTENDED)("Terraform modules for two clouds", () => {
  test("waits for idle without credentials, creates with all options, then polls with credentials", async () => {
    const agents = [addAgent(), addAgent()] as [AgentProcess, AgentProcess];
    const [first, second] = agents;
    // The script runs while the host is booting and treats a non-JSON response as "not ready".
    const idle = (agent: AgentProcess): Promise<true> =>
      poll(`${agent.name} is idle`, async () => {
        const { out } = await curl(`${agent.url}/v1/bootstrap`);
        return jq(out, "bootstrap_status.state") === "idle" ? true : undefined;
      });
    const ready = Promise.all(agents.map(idle));
    await Promise.all(agents.map((agent) => agent.start()));
    await ready;

    const body = (agent: AgentProcess, action: object, zone: string): object => ({
      ...action,
      node: {
        paths: { persistent_path: join(agent.dir, "persist"), ephemeral_path: join(agent.dir, "tmp") },
        bigstore_enabled: false,
        identity: { addr: agent.address, external_addr: [agent.address], rack_id: zone },
      },
      dns_suffixes: [
        {
          name: "redis.example.com",
          cluster_default: true,
          use_aaaa_ns: false,
          use_internal_addr: false,
          slaves: [],
        },
        { name: "internal.redis.example.com", use_aaaa_ns: false, use_internal_addr: true, slaves: [] },
      ],
      credentials,
      license: "",
    });
    const untilFinished = (agent: AgentProcess): Promise<string> =>
      poll(`${agent.name} is through`, async () => {
        const { out } = await curl("-u", LOGIN, `${agent.url}/v1/bootstrap`);
        const state = jq(out, "bootstrap_status.state");
        return state === "completed" || state === "error" ? state : undefined;
      });
    const create = body(
      first,
      {
        action: "create_cluster",
        cluster: { name: "redis.example.com", nodes: [] },
        policy: { rack_aware: true },
      },
      "us-east1-b",
    );
    await curl(...post(create), `${first.url}/v1/bootstrap/create_cluster`);
    expect(await untilFinished(first)).toBe("completed");
    const join_ = body(second, { action: "join_cluster", cluster: { nodes: [first.address] } }, "us-east1-c");
    await curl(...post(join_), `${second.url}/v1/bootstrap/join_cluster`);
    expect(await untilFinished(second)).toBe("completed");
    expect(await membersAt(second)).toEqual(["node-1", "node-2"]);
    expect(await httpCode("-u", LOGIN, `${first.url}/v1/license`)).toBe("404");
  });
});

// By default, test/contract/redis/bootstrap-scripts.test.ts covers this.
describe.runIf(IS_EXTENDED)("VM image startup script", () => {
  test("always sends credentials, checks .error_code, and joins only a healthy cluster", async () => {
    const [first, second] = (await startAgents(2)) as [AgentProcess, AgentProcess];
    const own = Object.values(networkInterfaces())
      .flatMap((list) => list ?? [])
      .find(({ internal, address }) => !internal && !address.startsWith("fe80"))?.address;
    const prepared = (agent: AgentProcess): Promise<true> =>
      poll(`${agent.name} knows its address`, async () => {
        const { out } = await curl("-u", LOGIN, `${agent.url}/v1/bootstrap`);
        const addresses = JSON.parse(jq(out, "local_node_info.available_addresses")) as { address: string }[];
        const known = addresses.some(({ address }) => address === (own ?? "127.0.0.1"));
        return jq(out, "bootstrap_status.state") === "idle" && known ? true : undefined;
      });
    const posts = async (agent: AgentProcess, action: string, body: object): Promise<void> => {
      const { out } = await curl("-u", LOGIN, ...post(body), `${agent.url}/v1/bootstrap/${action}`);
      // The script treats any output from jq as a failure.
      expect(jq(out, "error_code")).toBe("");
      await poll(`${agent.name} has completed`, async () => {
        const response = await curl("-u", LOGIN, `${agent.url}/v1/bootstrap`);
        return jq(response.out, "bootstrap_status.state") === "completed" ? true : undefined;
      });
    };
    await Promise.all([prepared(first), prepared(second)]);
    await posts(first, "create_cluster", {
      action: "create_cluster",
      cluster: { nodes: [], name: "startup.example.com" },
      node: { identity: { addr: first.address } },
      credentials,
    });
    const healthy = (agent: AgentProcess): Promise<true> =>
      poll(`the cluster is healthy for ${agent.name}`, async () => {
        const { out } = await curl("-u", LOGIN, `${agent.url}/v1/cluster/check`);
        return jq(out, "cluster_test_result") === "true" ? true : undefined;
      });
    await healthy(first);
    await posts(second, "join_cluster", {
      action: "join_cluster",
      cluster: { nodes: [first.address] },
      node: { identity: { addr: second.address } },
      credentials,
    });
    // An invalid request is reported in `error_code`, the response field that the script checks.
    const again = await curl(
      "-u",
      LOGIN,
      ...post({ action: "join_cluster", cluster: {}, credentials }),
      `${second.url}/v1/bootstrap/join_cluster`,
    );
    expect(jq(again.out, "error_code")).toBe("already_in_cluster");
    await healthy(second);
  });
});

describe("Ansible roles", () => {
  /** Mimics Ansible's `uri` module: forces basic authentication, checks the status, parses the body. */
  const uri = async (
    agent: AgentProcess,
    path: string,
    options: { body?: object; expected?: number[] } = {},
    // oxlint-disable-next-line typescript/no-explicit-any -- a role reads whatever it finds
  ): Promise<any> => {
    const { body, expected = [200] } = options;
    const { status, json, text } = await call(`${agent.url}${path}`, {
      method: body === undefined ? "GET" : "POST",
      auth: LOGIN,
      ...(body === undefined ? {} : { body }),
    });
    if (!expected.includes(status)) throw new Error(`${agent.name} ${path}: ${status} ${text}`);
    return json;
  };

  /** Runs the playbook once on all hosts and returns the tasks that made changes. */
  async function playbook(agents: readonly AgentProcess[]): Promise<string[]> {
    const changed: string[] = [];
    const [first] = agents as [AgentProcess];
    for (const agent of agents) {
      await poll(`${agent.name} tells a state`, async () => {
        const json = await uri(agent, "/v1/bootstrap").catch(() => undefined);
        return json?.bootstrap_status?.state === undefined ? undefined : true;
      });
    }
    for (const agent of agents) {
      const { bootstrap_status } = await uri(agent, "/v1/bootstrap");
      if (bootstrap_status.state === "completed") continue;
      const action = agent === first ? "create_cluster" : "join_cluster";
      const cluster =
        agent === first
          ? { nodes: [], name: "ansible.example.com", clobber: true }
          : { nodes: [first.address], name: "ansible.example.com", clobber: true };
      const body = {
        action,
        cluster,
        node: {
          paths: { persistent_path: join(agent.dir, "persist"), ephemeral_path: join(agent.dir, "tmp") },
          identity: { addr: agent.address, rack_id: `rack-${agents.indexOf(agent) + 1}` },
        },
        policy: { rack_aware: true },
        dns_suffixes: [{ name: "ansible.example.com", cluster_default: true }],
        credentials,
      };
      await uri(agent, `/v1/bootstrap/${action}`, { body });
      changed.push(`${action} ${agent.name}`);
      await poll(`${agent.name} has completed`, async () => {
        const { bootstrap_status: now } = await uri(agent, "/v1/bootstrap");
        if (now.state === "error") throw new Error(JSON.stringify(now));
        return now.state === "completed" ? true : undefined;
      });
    }
    return changed;
  }

  test("idle nodes accept forced basic auth, and a second run changes nothing", async () => {
    const agents = await startAgents(2);
    expect(await playbook(agents)).toEqual(["create_cluster node-1", "join_cluster node-2"]);
    const before = await Promise.all(
      agents.map(async (agent) => (await uri(agent, "/v1/bootstrap")).bootstrap_status),
    );
    expect(await playbook(agents)).toEqual([]);
    const after = await Promise.all(
      agents.map(async (agent) => (await uri(agent, "/v1/bootstrap")).bootstrap_status),
    );
    expect(after).toEqual(before);
    expect(await membersAt(agents[0] as AgentProcess)).toEqual(["node-1", "node-2"]);
  });
});

// By default, test/contract/redis/bootstrap-scripts.test.ts covers this.
describe.runIf(IS_EXTENDED)("test and demo setups", () => {
  test("plugin setup script: waits for 200, posts with curl -f, then polls with credentials", async () => {
    const node = addAgent();
    const up = poll("200 on /v1/bootstrap", async () =>
      (await httpCode(`${node.url}/v1/bootstrap`)) === "200" ? true : undefined,
    );
    await node.start();
    await up;
    const body = { action: "create_cluster", cluster: { name: "cluster.local" }, credentials };
    expect(
      await curl("-f", "-o", "/dev/null", ...post(body), `${node.url}/v1/bootstrap/create_cluster`),
    ).toEqual({ code: 0, out: "" });
    await poll("completed", async () => {
      const { code, out } = await curl("-f", "-u", LOGIN, `${node.url}/v1/bootstrap`);
      return code === 0 && jq(out, "bootstrap_status.state") === "completed" ? true : undefined;
    });
    expect(await curl("-f", "-u", LOGIN, `${node.url}/v1/bdbs`)).toEqual({ code: 0, out: "[]" });
    // Redis ACL endpoints are not implemented, so `curl -f` fails immediately.
    const acls = `${node.url}/v1/redis_acls`;
    expect((await curl("-f", "-u", LOGIN, acls)).code).toBe(22);
    expect(await httpCode("-u", LOGIN, acls)).toBe("404");
  });

  test("demo script: retries the POST, then polls its endpoints while a health probe keeps passing", async () => {
    const node = addAgent();
    const probe = (): Promise<string> => httpCode("-u", LOGIN, `${node.plainUrl}/v1/bootstrap`);
    const body = {
      action: "create_cluster",
      cluster: { name: "re-cluster.local" },
      node: { paths: {} },
      policy: { rack_aware: false },
      credentials,
    };
    const taken = poll("the POST is taken", async () =>
      (await httpCode(...post(body), `${node.url}/v1/bootstrap/create_cluster`)) === "200" ? true : undefined,
    );
    await node.start();
    const seen = new Set<string>();
    await taken;
    for (const [path, expectedStatus] of [
      ["/v1/bootstrap", "200"],
      ["/v1/nodes", "200"],
      ["/v1/modules", "200"],
    ] as const) {
      await poll(`${expectedStatus} on ${path}`, async () => {
        seen.add(await probe());
        return (await httpCode("-u", LOGIN, `${node.url}${path}`)) === expectedStatus ? true : undefined;
      });
    }
    // The pod's health probe passes before, during and after bootstrap.
    expect([...seen]).toEqual(["200"]);
  });

  test("Java harness: polls until idle ignoring errors, then bootstraps with minimal bodies", async () => {
    const agents = [addAgent(), addAgent()] as [AgentProcess, AgentProcess];
    const [first, second] = agents;
    const idle = agents.map((agent) =>
      poll("idle", async () => {
        try {
          const { json } = await call(`${agent.url}/v1/bootstrap`, { auth: LOGIN });
          return json.bootstrap_status.state === "idle" ? true : undefined;
        } catch {
          return undefined;
        }
      }),
    );
    // The pod's health probe also expects 200 before bootstrap.
    const probe = poll("the probe is content", async () =>
      (await httpCode("-u", LOGIN, `${first.plainUrl}/v1/bootstrap`)) === "200" ? true : undefined,
    );
    await Promise.all(agents.map((agent) => agent.start()));
    await Promise.all([...idle, probe]);

    const completed = (agent: AgentProcess): Promise<true> =>
      poll("completed", async () => {
        const { out } = await curl("-u", LOGIN, `${agent.url}/v1/bootstrap`);
        return jq(out, "bootstrap_status.state") === "completed" ? true : undefined;
      });
    const create = { action: "create_cluster", cluster: { name: "cluster.local" }, credentials };
    expect(await httpCode(...post(create), `${first.url}/v1/bootstrap/create_cluster`)).toBe("200");
    await completed(first);
    const join_ = { action: "join_cluster", cluster: { nodes: [first.address] }, credentials };
    expect(await httpCode(...post(join_), `${second.url}/v1/bootstrap/join_cluster`)).toBe("200");
    await completed(second);
    expect(await membersAt(first)).toEqual(["node-1", "node-2"]);
  });
});

// By default, test/contract/redis/bootstrap-scripts.test.ts covers this.
describe.runIf(IS_EXTENDED)("rerunnable container lab", () => {
  const IGNORED_ERRORS = /already|member|join.*progress/i;

  async function lab(agents: readonly AgentProcess[]): Promise<void> {
    const [first, ...others] = agents as [AgentProcess, ...AgentProcess[]];
    const postAction = async (agent: AgentProcess, action: string, body: object): Promise<void> => {
      const { out } = await curl("-u", LOGIN, ...post(body), `${agent.url}/v1/bootstrap/${action}`);
      if (jq(out, "error_code") !== "" && !IGNORED_ERRORS.test(out)) throw new Error(out);
    };
    // Create the cluster only if none exists yet.
    if ((await httpCode("-u", LOGIN, `${first.url}/v1/nodes`)) !== "200") {
      await postAction(first, "create_cluster", {
        action: "create_cluster",
        cluster: { name: "docker-cluster" },
        credentials,
      });
      await poll("there are nodes", async () =>
        (await httpCode("-u", LOGIN, `${first.url}/v1/nodes`)) === "200" ? true : undefined,
      );
    }
    for (const agent of others) {
      await postAction(agent, "join_cluster", {
        action: "join_cluster",
        cluster: { nodes: [first.address] },
        credentials,
      });
    }
    await poll("three nodes are active", async () => {
      const { out } = await curl("-u", LOGIN, `${first.url}/v1/nodes`);
      const nodes = JSON.parse(out) as { status: string }[];
      return nodes.filter(({ status }) => status === "active").length === 3 ? true : undefined;
    });
  }

  test('checks for a cluster first, treats "already a member" as success, and waits for three active nodes', async () => {
    const agents = await startAgents(3);
    const all = ["node-1", "node-2", "node-3"];
    await lab(agents);
    for (const agent of agents) {
      await poll(`${agent.name} knows all three`, async () =>
        (await membersAt(agent)).join() === all.join() ? true : undefined,
      );
    }
    await lab(agents);
    expect(await membersAt(agents[1] as AgentProcess)).toEqual(all);
    const { out } = await curl("-u", LOGIN, `${(agents[2] as AgentProcess).url}/v1/nodes`);
    const nodes = JSON.parse(out) as { uid: number; addr: string }[];
    expect(nodes.map(({ addr }) => addr).toSorted()).toEqual(addressesOf(agents).toSorted());
  });
});

// Covered by default by the Terraform install script above, and the rack and retry tests of join-cluster.test.ts.
describe.runIf(IS_EXTENDED)("racks", () => {
  test("an early join retries until the cluster exists, and a join without a rack fails listing the racks", async () => {
    const [first, early, third, without] = (await startAgents(4)) as [
      AgentProcess,
      AgentProcess,
      AgentProcess,
      AgentProcess,
    ];
    const identity = (rack: string): object => ({ node: { identity: { rack_id: rack } } });
    const joins = (agent: AgentProcess, more: object): Promise<string> => {
      const body = { action: "join_cluster", cluster: { nodes: [first.address] }, credentials, ...more };
      return httpCode(...post(body), `${agent.url}/v1/bootstrap/join_cluster`);
    };
    const untilFinished = (agent: AgentProcess): Promise<string> =>
      poll(`${agent.name} is through`, async () => {
        const { out } = await curl("-u", LOGIN, `${agent.url}/v1/bootstrap`);
        return ["completed", "error"].includes(jq(out, "bootstrap_status.state")) ? out : undefined;
      });
    expect(await joins(early, { ...identity("rack-b"), max_retries: 30, retry_time: 1 })).toBe("200");
    await poll("its first try has failed", async () => {
      const { out } = await curl(`${early.url}/v1/bootstrap`);
      const { steps = [] } = JSON.parse(jq(out, "bootstrap_status")) as { steps?: { state: string }[] };
      return steps.some(({ state }) => state === "failed") ? true : undefined;
    });
    const create = {
      action: "create_cluster",
      cluster: { name: "racks.example.com" },
      policy: { rack_aware: true },
      credentials,
      ...identity("rack-a"),
    };
    expect(await httpCode(...post(create), `${first.url}/v1/bootstrap/create_cluster`)).toBe("200");
    expect(jq(await untilFinished(early), "bootstrap_status.state")).toBe("completed");

    expect(await joins(without, {})).toBe("200");
    const refused = await untilFinished(without);
    expect(jq(refused, "bootstrap_status.error_code")).toBe("rack_id_required");
    expect(jq(refused, "bootstrap_status.error_details.current_rack_ids")).toBe('["rack-a","rack-b"]');
    // After a failed join, the node still requires no login and accepts a corrected request.
    expect(await httpCode(`${without.url}/v1/bootstrap`)).toBe("200");

    expect(await joins(third, identity("RACK-C"))).toBe("200");
    expect(jq(await untilFinished(third), "bootstrap_status.state")).toBe("completed");
    expect(await joins(without, identity("Rack-A"))).toBe("200");
    expect(jq(await untilFinished(without), "bootstrap_status.state")).toBe("completed");
    // Query the node that joined last, because its member list is complete.
    const { out } = await curl("-u", LOGIN, `${without.url}/v1/nodes`);
    const racks = (JSON.parse(out) as { uid: number; rack_id: string }[]).map(({ rack_id }) => rack_id);
    expect(racks.toSorted()).toEqual(["RACK-C", "rack-a", "rack-a", "rack-b"]);
  });
});

import { once } from "node:events";
import { writeFile } from "node:fs/promises";
import { Agent, request as httpsRequest, type RequestOptions } from "node:https";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { connect } from "node:tls";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import type { InstanceSummary } from "#shared/contract/workloads.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import {
  AUTH,
  formCluster,
  leaderOf,
  TestFleet,
  untilVoters,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";

// A database, an API with a migration, a worker and a proxy with HTTPS, on real agents and HAProxy. Port 443 needs root.

const LONG = { timeout: 90_000, interval: 200 };
const APP = new URL("../../support/instances/stack-app.py", import.meta.url).pathname;
const SHOP = "shop.example.com";
const API = "api.example.com";
const run = (role: string) => ["/usr/bin/python3", APP, role];

describe.runIf(process.getuid?.() === 0)("a stack from one manifest", { timeout: 240_000 }, () => {
  let fleet: TestFleet;
  let agents: AgentProcess[];
  /** The host of the database, which no test loses. */
  let first: AgentProcess;
  let current = "one";

  /** Lists every user before its target. */
  function manifestOf(release: string, more: object = {}) {
    const env = { DATABASE: { address: "db" }, RELEASE: release, GATES: fleet.root, KEY: { secret: "key" } };
    const common = { image: "app", memory: "128M", update: { min_healthy_s: 1 } };
    const https = (host: string) => ({ host, certificate: { secret: "cert" } });
    const web = { ...common, health: "/health" };
    return {
      images: { app: { command: run("api") } },
      scaling_groups: {
        proxy: { ...web, command: run("proxy"), env: { API: { address: "api" } }, https: https(SHOP) },
        worker: { ...common, command: run("work"), env },
        api: { ...web, env, before_release: run("migrate"), https: https("API.example.com"), ...more },
      },
      instances: { db: { image: "app", memory: "128M", command: run("database"), host: first.name } },
    };
  }

  const muster = (...argv: string[]) => new MusterCommand(first).run(...argv);
  async function apply(manifest: object) {
    const file = join(fleet.root, `${crypto.randomUUID()}.json`);
    await writeFile(file, JSON.stringify(manifest));
    return muster("apply", "-f", file, "--yes");
  }
  async function release(name: string, more?: object): Promise<void> {
    const { code, err } = await apply(manifestOf(name, more));
    expect(code === 0 ? "" : err).toBe("");
    current = name;
  }
  const instances = async () => (await first.get("/muster/v1/instances")).json.instances as InstanceSummary[];
  const uuids = async () => (await instances()).map(({ uuid }) => uuid);
  const setSecret = (name: string, secret: string) =>
    first.call(`/muster/v1/secrets/${name}`, { method: "PUT", body: { secret }, auth: AUTH });
  async function setCertificate(name: string, hosts = [SHOP, API]) {
    const { certificate, key } = await issueTestCertificate({ name, hosts });
    return setSecret("cert", certificate + key);
  }

  function request(options: RequestOptions = {}): Promise<string> {
    const defaults = { host: first.address, servername: SHOP, headers: { host: SHOP }, agent: false };
    return new Promise((resolve) => {
      httpsRequest({ ...defaults, rejectUnauthorized: false, ...options }, (response) => {
        const { statusCode } = response;
        text(response).then((body) => resolve(statusCode === 200 ? body : `HTTP ${statusCode}`), resolve);
      })
        .on("error", (error) => resolve(error.message))
        .end();
    });
  }
  const migrations = async () => (await request({ path: "/rows" })).replace("rows:", "").split(",");
  const untilMigrating = (name: string) =>
    vi.waitFor(async () => expect(await migrations()).toContain(name), LONG);

  /** Returns the distinct responses of all hosts during `work`, on new and on kept connections. */
  async function responsesDuring(work: () => Promise<unknown>): Promise<string[]> {
    const responses = new Set([await request()]);
    const done = new AbortController();
    const kept = new Agent({ keepAlive: true });
    const clients = agents.flatMap(({ address: host }) =>
      [false, kept].map(async (agent) => {
        while (!done.signal.aborted) responses.add(await request({ host, agent, method: "POST" }));
      }),
    );
    await work().finally(() => done.abort());
    await Promise.all(clients);
    kept.destroy();
    return [...responses];
  }

  beforeAll(async () => {
    fleet = await TestFleet.create({ env: { MUSTER_TRIAL: "on" } });
    agents = [await fleet.add(), await fleet.add(), await fleet.add()];
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
    const leader = await leaderOf(agents);
    first = agents.find((one) => one !== leader) as AgentProcess;
    await setSecret("key", "hunter2-hunter2");
    await setCertificate("first");
    await release("one");
    for (const { address: host } of agents)
      await vi.waitFor(async () => expect(await request({ host })).toBe("one"), LONG);
  }, 240_000);
  afterAll(() => fleet?.[Symbol.asyncDispose]());

  test("the migration has waited for the database, and an export changes nothing", async () => {
    expect((await migrations()).filter((one) => one === "one")).toEqual(["one"]);
    const file = join(fleet.root, "export.yaml");
    await writeFile(file, (await muster("export")).out);
    const diff = await muster("apply", "-f", file, "--prune", "--dry-run", "--json");
    expect(JSON.parse(diff.out).changes).toEqual([]);
  });

  test("port 443 routes by host name, and sets the forwarding headers", async () => {
    const headers = {
      host: "Api.Example.com:443",
      "x-forwarded-for": "192.0.2.1",
      "x-forwarded-proto": "http",
    };
    expect(await request({ path: "/forwarded", headers, localAddress: first.address })).toBe(
      `https ${first.address}`,
    );
    expect(await request({ headers: { host: "other.example.com" } })).toBe("HTTP 421");
    expect(await request({ servername: "other.example.com" })).toMatch("unrecognized name");
    const old = { minVersion: "TLSv1", maxVersion: "TLSv1.1", ciphers: "DEFAULT:@SECLEVEL=0" } as const;
    expect(await request(old)).toMatch("alert protocol version");
  });

  test("a release migrates once and drops no request; a restart, a resize and a rollback do not migrate", async () => {
    const [before, former] = [await migrations(), current];
    const proxy = (await instances()).find((one) => one.scaling_group === "proxy")?.uuid;
    expect(await responsesDuring(() => release("two"))).toEqual([former, "two"]);
    expect(await uuids()).toContain(proxy);
    for (const argv of [["restart"], ["resize", "2"], ["resize", "1"], ["rollback"]] as const)
      expect(await muster("scaling-groups", argv[0], "api", ...argv.slice(1))).toMatchObject({ code: 0 });
    expect(await migrations()).toEqual([...before, "two"]);
    await release("two");
  });

  test("a failed migration shows its output, changes nothing, and is retried", async () => {
    const [before, running] = [await migrations(), await uuids()];
    for (let tries = 0; tries < 2; tries += 1) {
      const { code, err } = await apply(manifestOf("broken"));
      expect([code, err]).toEqual([
        1,
        expect.stringMatching(/^ {2}no such table.*\nmuster: cannot release api.*code 1/m),
      ]);
      expect(err).not.toContain("hunter2");
    }
    expect([await migrations(), await uuids()]).toEqual([[...before, "broken", "broken"], running]);
  });

  test.each(["instances", "elastic-clusters"])(
    "POST /%s creates nothing if its migration fails",
    async (path) => {
      const running = await uuids();
      const { env, before_release } = manifestOf("broken").scaling_groups.api;
      const { json } = await first.post(`/muster/v1/${path}`, {
        name: "new",
        image: "app",
        env,
        before_release,
      });
      expect((await muster("jobs", "wait", String(json.job))).out).toMatch(
        /cannot release new[^]*no such table/,
      );
      expect(await uuids()).toEqual(running);
    },
  );

  test("a migration that passes its deadline is stopped", async () => {
    const running = await uuids();
    const { code, err } = await apply(manifestOf("slow-forever", { timeout_s: 3 }));
    expect([code, err]).toEqual([1, expect.stringMatching(/migrating to slow-forever\n.*within 3 s/)]);
    expect(await uuids()).toEqual(running);
  });

  test("a new certificate is served without a dropped request, and an unfit one is refused", async () => {
    expect((await setCertificate("unfit", [SHOP])).json.error.message).toContain(`not valid for ${API}`);
    const https = { host: "other.example.com", certificate: { secret: "cert" } };
    expect((await apply(manifestOf(current, { https }))).err).toContain("not valid for other.example.com");
    const subjectAt = async ({ address: host }: AgentProcess) => {
      const socket = connect({ host, port: 443, servername: SHOP, rejectUnauthorized: false });
      await once(socket, "secureConnect");
      const { CN } = socket.getPeerCertificate().subject;
      socket.destroy();
      return CN;
    };
    const replace = async () => {
      await setCertificate("second");
      for (const agent of agents)
        await vi.waitFor(async () => expect(await subjectAt(agent)).toBe("second"), LONG);
    };
    expect(await responsesDuring(replace)).toEqual([current]);
    for (const agent of agents) expect(agent.output).not.toContain("PRIVATE KEY");
  });

  test("a target that is in use stays, and its address follows it to another host", async () => {
    expect((await muster("instances", "delete", "db", "--force")).err).toContain("used by api, worker");
    expect((await muster("scaling-groups", "delete", "api", "--force")).err).toContain("used by proxy");
    const running = await uuids();
    for (const { name } of [agents.find((one) => one !== first) as AgentProcess, first]) {
      expect(await muster("instances", "move", "db", "--to", name)).toMatchObject({ code: 0 });
      await vi.waitFor(async () => expect(await request({ path: "/rows" })).toBe("rows:"), LONG);
    }
    expect(await uuids()).toEqual(running);
  });

  async function oneOffHost(): Promise<AgentProcess> {
    const { host } = (await instances()).find(({ name }) => name.startsWith("api-release-")) ?? {};
    return agents.find(({ name }) => name === host) as AgentProcess;
  }

  test("a migration outlives the leader and its own agent, and runs once", async () => {
    const { json } = await first.post("/muster/v1/manifest/apply", { manifest: manifestOf("slow-one") });
    await untilMigrating("slow-one");
    expect((await muster("scaling-groups", "update", "api", "--vcpus", "2")).err).toMatch("still running");
    for (const agent of new Set([await leaderOf(agents), await oneOffHost()])) {
      await agent.stop("SIGKILL");
      await agent.start();
      await untilVoters(agents, 3);
    }
    await writeFile(join(fleet.root, "slow-one"), "");
    expect(await muster("jobs", "wait", String(json.job))).toMatchObject({ code: 0 });
    current = "slow-one";
    expect([await request(), (await migrations()).filter((one) => one === current)]).toEqual([
      current,
      [current],
    ]);
  });

  test("a lost host fails the migration, and no other host runs it", async () => {
    const others = agents.filter((one) => one !== first);
    const far = { groups: { far: {} }, hosts: { [others[0]?.name ?? ""]: { group: "far" } } };
    expect(await apply(far)).toMatchObject({ code: 0 });
    const applying = apply(manifestOf("slow-lost", { group: "far" }));
    await untilMigrating("slow-lost");
    const lost = await oneOffHost();
    await lost.stop("SIGKILL");
    expect((await applying).err).toContain(`${lost.name} was lost during its before_release`);
    await lost.start();
    await vi.waitFor(async () => expect(await oneOffHost()).toBeUndefined(), LONG);
    await vi.waitFor(async () => expect(await request()).toBe(current), LONG);
    expect((await migrations()).filter((one) => one === "slow-lost")).toEqual(["slow-lost"]);
  });
});

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { Route } from "#agent/api/http/route-table.ts";
import { PROBE_OFFSET } from "#shared/contract/images-and-secrets.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import { ADMIN, FakeApi, SELF_PEER } from "#test/support/fakes/fake-api.ts";
import { CI, outcomeOf, SCOPE, startTeam, teamWith } from "#test/support/instances/deployer-cluster.ts";
import type { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";

// These lists are the specification. Do not derive them from the source: a route that opens must fail a test.

interface Probe {
  /** A value of the route's parameter that the deployer may use. */
  readonly own: string;
  /** Values that it may not. */
  readonly foreign: readonly string[];
  readonly body?: object;
}

const GROUP = { own: "web", foreign: ["payroll", "worker", "missing"] };
const INSTANCE = { own: "worker", foreign: ["ledger", "payroll-1", "missing"] };
/** The administrator has submitted job 1, and the deployer job 2. */
const JOB = { own: "2", foreign: ["1"] };
const TASK = { own: "mail", foreign: ["wages", "web", "missing"] };
/** The administrator has requested runs 1 and 2, and the deployer run 3, a command in `web`. */
const RUN = { own: "3", foreign: ["1", "2", "99"] };
const OWN_INSTANCE = "00000000-0000-4000-8000-000000000003";
const SESSION = {
  own: `host.${OWN_INSTANCE}_random`,
  foreign: ["1", "2"].map((run) => `host.${OWN_INSTANCE.replace(/3$/, run)}_random`),
};

/** Native routes for one object. */
const FOR_OWN_OBJECTS: Readonly<Record<string, Probe>> = {
  "GET /elastic-clusters/:id": GROUP,
  "GET /elastic-clusters/:id/logs": GROUP,
  "GET /elastic-clusters/:id/releases": GROUP,
  "PATCH /elastic-clusters/:id": { ...GROUP, body: { memory: 64 } },
  "POST /elastic-clusters/:id/restart": GROUP,
  "POST /elastic-clusters/:id/rollback": GROUP,
  "GET /instances/:instance": INSTANCE,
  "PATCH /instances/:instance": { ...INSTANCE, body: { memory: 64 } },
  "POST /instances/:instance/restart": { ...INSTANCE, body: {} },
  "GET /logs/:name": { own: "web-2", foreign: [...INSTANCE.foreign, "node1.gnt.test"] },
  "GET /tasks/:task": TASK,
  "POST /tasks/:task/runs": TASK,
  "POST /elastic-clusters/:id/runs": GROUP,
  "GET /runs/:run": RUN,
  "GET /runs/:run/log": RUN,
  "POST /runs/:run/stop": RUN,
  "POST /runs/:run/attach": { ...RUN, body: { command: ["env"] } },
  "GET /consoles/:session": SESSION,
  "POST /consoles/:session": { ...SESSION, body: { data: "" } },
  "DELETE /consoles/:session": SESSION,
  "GET /jobs/:id": JOB,
  "DELETE /jobs/:id": JOB,
};

/** Native routes whose response names no object of others. */
const FILTERED = [
  "GET /certificates",
  "GET /elastic-clusters",
  "GET /images",
  "GET /instances",
  "GET /jobs",
  "GET /login-tokens",
  "GET /manifest/schema",
  "GET /session",
  "GET /status",
  "GET /tasks",
];

/** Native routes that other tests cover. */
const OTHERS = [
  "POST /manifest/diff",
  "POST /manifest/apply",
  "PUT /image-files/:checksum",
  "GET /image-files/:checksum",
  "POST /login-tokens",
  "DELETE /login-tokens/:id",
  "DELETE /session",
];

/** Routes of any API that need no login. */
const WITHOUT_LOGIN = [
  "GET /clustering",
  "GET /clustering/v1",
  "GET /clustering/versions",
  "GET /muster/v1/dashboard",
  "GET /muster/v1/dashboard/:file",
  "GET /muster/v1/health/live",
  "GET /muster/v1/health/ready",
  "GET /muster/v1/mesh",
  "GET /muster/v1/openapi",
  "GET /muster/v1/openapi/:api",
  "GET /v3",
  "GET /versions",
  "GET /volume",
  "GET /volume/v3",
  "POST /clustering/v1/webhooks/:id/trigger",
  "POST /muster/v1/session",
  "POST /v1/webhooks/:id/trigger",
  "POST /v3/auth/tokens",
];

const FOREIGN = /payroll|ledger|wages|books|private|script/;

describe("with a login token", () => {
  let api: FakeApi;
  let routes: Route[][];
  let token: string;
  const call = (headers: Record<string, string>, method: string, url: string, payload?: object) =>
    api.app.inject({ method: method as "GET", url, headers, ...(payload && { payload }) });

  beforeEach(async () => {
    // These ports only make their routes exist.
    const ports = { consoles: {} as never, usages: {} as never, metricHistory: {} as never };
    [api, routes] = [new FakeApi({ identity: true }, ports), []];
    api.app.onServer((app) => routes.push(app.declared));
    await api.createCluster();
    api.clock.jumpWall(api.registry.state.at - api.clock.now());
    const user = { name: "ci", password: "deploys!", role: "deployer", deploys: SCOPE };
    await call(ADMIN, "POST", "/muster/v1/users", user);
    token = (await call(CI, "POST", "/muster/v1/login-tokens", { note: "pipeline" })).json().token;
  });
  afterEach(() => api[Symbol.asyncDispose]());

  test("of all routes of all APIs, a deployer may call exactly the listed ones", async () => {
    await api.app.ready();
    const namesOf = (some: readonly Route[]) => some.map(({ method, url }) => `${method} ${url}`).toSorted();
    const isOpen = ({ config }: Route): boolean => config.gate.auth === "open";
    const admitted = [];
    for (const route of routes.flat().filter((one) => !isOpen(one))) {
      const headers = {
        authorization: `Bearer ${token}`,
        ...(route.config.dialect === "cinder" && { "openstack-api-version": "volume 3.70" }),
      };
      const { statusCode, body } = await call(headers, route.method, route.url.replaceAll(/:\w+/g, "9"));
      // A handler's refusal of the object 9 shows that the request has passed the gate.
      if (statusCode !== 403 || body.includes("is limited to")) admitted.push(route);
    }
    const listed = [...Object.keys(FOR_OWN_OBJECTS), ...FILTERED, ...OTHERS];
    expect(namesOf(admitted)).toEqual(listed.map((one) => one.replace(" ", " /muster/v1")).toSorted());
    expect(namesOf(routes.flat().filter(({ config }) => config.gate.admitsDeployers))).toEqual(
      namesOf(admitted),
    );
    expect([...new Set(namesOf(routes.flat().filter(isOpen)))]).toEqual(WITHOUT_LOGIN.toSorted());
    expect(new Set(routes.flat().map(({ config }) => config.dialect)).size).toBeGreaterThanOrEqual(7);
  });

  test("a deployer gets no OpenStack token, by its password or by its login token", async () => {
    for (const identity of [
      { methods: ["password"], password: { user: { name: "ci", password: "deploys!" } } },
      { methods: ["token"], token: { id: token } },
    ])
      expect((await call({}, "POST", "/v3/auth/tokens", { auth: { identity } })).statusCode).toBe(403);
  });
});

describe("beside the objects of others", () => {
  const consoles = {
    open: async () => "",
    read: async () => ({ data: "", next: 0, ended: null }),
    write: async () => undefined,
    close: async () => undefined,
  };
  let cluster: ManifestCluster;
  beforeEach(async () => {
    const site = (host: string) => ({ https: { host } });
    cluster = await startTeam(
      teamWith(
        "instances",
        "ledger",
        site("ledger.test"),
        teamWith("instances", "worker", site("shop.test")),
      ),
      { consoles },
    );
    await outcomeOf(
      cluster,
      (await cluster.send("PATCH", "elastic-clusters/web", { memory: 96 }, CI)).json().job,
    );
    await cluster.send("POST", "tasks/wages/runs");
    await cluster.send("POST", "elastic-clusters/payroll/runs");
    await cluster.send("POST", "elastic-clusters/web/runs", undefined, CI);
    // No leader places the runs here.
    for (const [id, run] of cluster.state.runs) {
      const instance = { uuid: OWN_INSTANCE.replace(/3$/, String(id)), host: SELF_PEER, image: "shop+1" };
      cluster.state.runs.set(id, { ...run, instance });
    }
  });
  afterEach(() => cluster[Symbol.asyncDispose]());

  test.each(Object.entries(FOR_OWN_OBJECTS))(
    "%s serves only its objects",
    async (route, { own, foreign, body }) => {
      const [method, pattern = ""] = route.split(" ");
      const send = (name: string, prefix = "") =>
        cluster.send(method as "GET", `${prefix}${pattern.slice(1).replace(/:\w+/, name)}`, body, CI);
      const { index, scalingGroups } = cluster.state;
      const ids = [
        scalingGroups.values().find(({ name }) => name === "payroll")?.id,
        instanceNamed(cluster.state, "ledger")?.uuid,
      ];
      for (const name of [
        ...foreign,
        ...(/^\/(?:jobs|runs|consoles)/.test(pattern) ? [] : ids.map(String)),
      ]) {
        const { statusCode, body: text } = await send(name);
        expect([403, 404], name).toContain(statusCode);
        expect(text, name).toContain("deployer");
        const dryRun = await send(name, "dry-run/muster/v1/");
        expect(dryRun.body.replaceAll(name, ""), name).not.toMatch(FOREIGN);
      }
      expect(cluster.state.index).toBe(index);
      const response = await send(own);
      expect(response.statusCode, response.body).toBeLessThan(300);
      expect(response.body).not.toMatch(FOREIGN);
      if (method !== "GET" && response.statusCode !== 204 && response.json().job)
        expect(await outcomeOf(cluster, response.json().job)).toBe("done");
    },
  );

  test("its lists have its own objects, and no others", async () => {
    const texts = [];
    for (const route of FILTERED) {
      const response = await cluster.send("GET", route.slice("GET /".length), undefined, CI);
      expect(response.statusCode, route).toBe(200);
      if (!route.endsWith("schema")) texts.push(response.body);
    }
    expect(texts.join()).not.toMatch(FOREIGN);
    expect(texts.join()).not.toContain("b".repeat(64));
    for (const own of ['"web"', '"web-', '"worker"', '"mail"', '"shop+1"', '"shop.test"'])
      expect(texts.join()).toContain(own);
    const { jobs } = (await cluster.send("GET", "jobs", undefined, CI)).json();
    expect(jobs).toMatchObject([{ id: 2, by: "ci" }]);
  });

  test("it can ask whether an image file exists, but not download it", async () => {
    const status = async (query: string) =>
      (await cluster.send("GET", `image-files/${"b".repeat(64)}${query}`, undefined, CI)).statusCode;
    expect([await status(`?offset=${PROBE_OFFSET}`), await status(""), await status("?offset=1")]).toEqual([
      200, 403, 403,
    ]);
  });
});

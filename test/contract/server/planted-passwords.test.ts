import { expect, test } from "vitest";

import type { Route } from "#agent/api/http/route-table.ts";
import { DRY_RUN_PATH } from "#shared/contract/dry-run.ts";
import { ADMIN, basic, VIEWER } from "#test/support/fakes/fake-api.ts";
import { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";

// Plants a password in every field that holds variables, commands or arguments, and reads every route. The dashboard's
// stream relays the responses of these routes.

const SECRET = "hunter2";
const OPERATOR = basic("otto", "operates");
const JDBC = `jdbc:postgresql://db/shop?user=shop&password=${SECRET}`;
const command = ["app", "--password", SECRET, `--db=postgres://shop:${SECRET}/x@db/shop`];
const values = {
  JDBC,
  DSN: `host=db password=${SECRET}`,
  OPTS: `-v --token ${SECRET}`,
  DB_PASS: SECRET,
  SALT: SECRET,
};
const kernel_args = `quiet root_password=${SECRET}`;
const workload = { image: "app", command, env: values, params: values };
const file = { url: `https://example.com/disk?token=${SECRET}`, checksum: "a".repeat(64) };
const MANIFEST = {
  images: { app: { kind: "fake", command }, vm: { kind: "vm", kernel: file, kernel_args } },
  instances: { web: workload },
  scaling_groups: {
    farm: { ...workload, size: 1, update: { min_healthy_s: 0 } },
    vms: { image: "vm", size: 0, hvparams: { kernel_args } },
    docker: {
      size: 0,
      profile: {
        type: "container.dockerinc.docker",
        version: "1.0",
        properties: { image: "app", command: command.join(" ") },
      },
    },
  },
};
/** Routes that show more with a query. */
const WITH_QUERIES = [
  "/2/instances?bulk=1",
  "/2/jobs?bulk=1",
  "/2/query/instance?fields=osparams,custom_osparams,hvparams,custom_hvparams",
  "/2/query/job?fields=ops,opresult,oplog",
  "/clustering/v1/nodes/:id?show_details=true",
  "/clustering/v1/clusters/:id/attrs/details",
];

async function plant(cluster: ManifestCluster): Promise<void> {
  const { api, state } = cluster;
  const ganeti = async (method: "GET" | "PUT", url: string, payload?: object) => {
    const response = await api.app.inject({ method, url, headers: ADMIN, ...(payload && { payload }) });
    await cluster.untilSucceeded(Number(response.json()));
    return state.jobs.get(Number(response.json()));
  };
  await cluster.apply(MANIFEST);
  await ganeti("GET", "/2/instances/web/info");
  const job = await ganeti("PUT", "/2/instances/web/modify", { osparams: values });
  // Fake hosts run neither VMs nor one-off instances, so these values are written into the records.
  for (const one of state.instances.values())
    Object.assign(one, { hvparams: { kernel_args }, before_release: command });
  // This is how 0.5.0 has stored the job.
  Object.assign(job?.ops[0] ?? {}, { params: { osparams: { JDBC } }, result: [["os/JDBC", JDBC]] });
}

/** Returns what a path parameter may be. */
function identifiers({ state }: ManifestCluster, url: string): string[] {
  const { instances, scalingGroups, groupNodes, profiles, jobs } = state;
  const actions = [...jobs.values()].map(({ ops }) => ops[0]?.params["id"]);
  const byCollection: Readonly<Record<string, Iterable<unknown>>> = {
    instances: instances.keys(),
    clusters: scalingGroups.keys(),
    "elastic-clusters": scalingGroups.keys(),
    nodes: [...groupNodes.keys(), "node1"],
    profiles: profiles.keys(),
    jobs: jobs.keys(),
    actions,
  };
  return [...(byCollection[/([\w-]+)\/:/.exec(url)?.[1] ?? ""] ?? ["node1.gnt.test"])].map(String);
}

test("no route shows a viewer or an operator a planted password", async () => {
  const routes: Route[][] = [];
  await using cluster = await ManifestCluster.start();
  const { app } = cluster.api;
  app.onServer((server) => routes.push(server.declared));
  await cluster.api.addViewer();
  await cluster.send("POST", "users", { name: "otto", password: "operates", role: "operator" });
  await plant(cluster);
  await app.ready();
  const reads = routes.flat().filter(({ method, config }) => method === "GET" && config.routine !== "stream");
  const [shown, leaked] = [new Set<string>(), new Set<string>()];
  const read = (url: string, headers: Record<string, string>) =>
    app.inject({ url, headers: { ...headers, "openstack-api-version": "clustering 1.14" } });
  for (const route of [...reads.map(({ url }) => url), ...WITH_QUERIES]) {
    const paths = new Set(identifiers(cluster, route).map((id) => route.replaceAll(/:\w+/g, id)));
    for (const url of paths) {
      // The administrator reads first, to expose a shared cache.
      const { statusCode, body } = await read(url, ADMIN);
      if (statusCode !== 200) continue;
      if (body.includes(SECRET)) shown.add(route);
      for (const headers of [VIEWER, OPERATOR])
        if ((await read(url, headers)).body.includes(SECRET)) leaked.add(route);
    }
  }
  expect([...leaked]).toEqual([]);
  expect([...shown]).toEqual(
    expect.arrayContaining([
      "/muster/v1/instances/:instance",
      "/muster/v1/images",
      "/clustering/v1/profiles/:id",
      ...WITH_QUERIES.filter((url) => !url.includes("job")),
    ]),
  );
});

test("plans and exports show no planted password, and an export applies without a change", async () => {
  await using cluster = await ManifestCluster.start();
  const plan = await cluster.send("POST", "manifest/diff", { manifest: MANIFEST });
  await cluster.apply(MANIFEST);
  const url = `${DRY_RUN_PATH}/muster/v1/elastic-clusters/farm`;
  const dryRun = await cluster.api.app.inject({ method: "DELETE", url, headers: ADMIN });
  const exported = await cluster.export();
  expect([plan.statusCode, dryRun.statusCode]).toEqual([200, 200]);
  expect(JSON.stringify([plan.body, dryRun.body, exported])).not.toContain(SECRET);
  expect(await cluster.apply(exported)).toEqual([]);
});

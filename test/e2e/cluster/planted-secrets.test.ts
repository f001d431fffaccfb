import { readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";

import S3rver from "@20minutes/s3rver";
import { afterAll, beforeAll, expect, test, vi } from "vitest";

import { openStores } from "#agent/cluster/store/open-stores.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { makeRootArchive } from "#test/support/instances/container-image.ts";

// Plants a distinct value in every place where users put secrets, under names that suggest none, and searches all
// that a viewer or another deployer can get. The bucket has no backup key, so that it can be searched too.

const LONG = { timeout: 120_000, interval: 250 };
const APIS = ["native", "redis", "orchestrator", "ganeti", "cinder", "senlin"];
/** Routes that show more with a query. */
const WITH_QUERIES = [
  "/2/instances?bulk=1",
  "/2/jobs?bulk=1",
  "/2/query/instance?fields=osparams,custom_osparams",
  "/2/query/job?fields=ops,opresult,oplog",
  "/clustering/v1/nodes/{id}?show_details=true",
  "/muster/v1/manifest?with_secrets=true",
];

/** The planted values by their places. */
const planted = new Map<string, string>();
function plant(place: string, value = `x${crypto.randomUUID().slice(0, 8)}${planted.size}y`): string {
  if (!planted.has(place)) planted.set(place, value);
  return planted.get(place) ?? "";
}
const placesIn = (text: string): string[] =>
  [...planted].flatMap(([place, value]) => (text.includes(value) ? place : []));

const stack = new AsyncDisposableStack();
let agent: AgentProcess;
let root: string;
/** All that the plans and the applies have printed, which ends up in a pipeline's log. */
let printed = "";

const typed = (script: string) => runShellOn(agent, script, root);

function workload(name: string, release: string) {
  const place = (what: string) => plant(`${name}'s ${what}, release ${release}`);
  return {
    image: "app",
    env: {
      APP_KEY: place("variable"),
      FROM_SECRET: { secret: "one" },
      FROM_FILE: { secret_file: "two" },
      URL: { database: "shop" },
    },
    env_file: `${release}.env`,
    params: { salt: place("parameter") },
  };
}

async function apply(release: string, { fails = false } = {}): Promise<void> {
  await writeFile(join(root, `${release}.env`), `STRIPE_KEY=${plant(`env_file, release ${release}`)}\n`);
  await writeFile(join(root, "app.conf"), `key ${plant(`local file, release ${release}`)}\n`);
  const files = { "/a": { text: plant(`file, release ${release}`) }, "/b": "app.conf" };
  const web = { ...workload("group", release), update: { min_healthy_s: 1, start_timeout_s: 10 } };
  const manifest = {
    images: { app: { file: "app" }, box: { kind: "container", file: "root.tar.gz", command: ["/bin/true"] } },
    databases: { shop: { replicas: 1, memory: "64M" } },
    instances: { worker: { ...workload("instance", release), disks: ["1G"] }, other: { image: "app" } },
    scaling_groups: {
      web: {
        ...web,
        before_release: ["/bin/true"],
        ...(fails && { command: ["/bin/sh", "-c", "env; exit 1"] }),
      },
      boxes: { image: "box", size: 0, files },
    },
    tasks: { nightly: { ...workload("task", release), command: ["/bin/sh", "-c", "env; exit 1"] } },
  };
  await writeFile(join(root, "app.json"), JSON.stringify(manifest));
  const script = "muster apply -f app.json --dry-run || true; muster apply -f app.json";
  printed += await typed(`{ ${script} ${fails ? "|| true" : ""}; } 2>&1`);
}

async function plantThroughOtherApis(): Promise<void> {
  const osparams = { salt: plant("Ganeti's osparams") };
  const created = { __version__: 1, mode: "create", name: "vm", os: "app", disks: [], nics: [{}], osparams };
  await typed(`muster jobs wait ${(await agent.post("/2/instances", created)).text}`);
  await typed(`muster jobs wait ${(await agent.get("/2/instances/vm/info")).text}`);
  const [user_data, metadata] = [plant("Nova's user_data"), { salt: plant("Nova's metadata") }];
  const properties = { flavor: "1x64", image: "app", user_data, metadata };
  const spec = { type: "os.nova.server", version: "1.0", properties };
  expect((await agent.post("/v1/profiles", { profile: { name: "nova", spec } })).status).toBe(201);
}

beforeAll(async () => {
  const fleet = stack.use(await TestFleet.create());
  ({ root } = fleet);
  const configureBuckets = [{ name: "backups" }];
  const directory = join(root, "bucket");
  const s3 = new S3rver({ address: "127.0.0.1", port: 0, silent: true, directory, configureBuckets });
  const endpoint = `http://127.0.0.1:${(await s3.run()).port}`;
  stack.defer(() => s3.close());
  await writeFile(join(root, "s3.key"), "S3RVER:S3RVER\n");
  await writeFile(join(root, "app"), "#!/bin/sh\nenv\nexec sleep infinity\n");
  makeRootArchive(root);
  agent = await fleet.add({
    MUSTER_TRIAL: "on",
    MUSTER_DATABASE_BACKUP_S3_ENDPOINT: endpoint,
    MUSTER_DATABASE_BACKUP_S3_BUCKET: "backups",
    MUSTER_DATABASE_BACKUP_S3_KEY_FILE: join(root, "s3.key"),
  });
  await agent.start();
  await formCluster([agent]);
  await writeFile(join(root, "password"), plant("user's password"));
  await typed(
    `echo ${plant("secret")} | muster secrets set one; echo ${plant("secret file")} | muster secrets set two`,
  );
  await apply("1");
  await apply("2");
  await apply("3", { fails: true });
  await plantThroughOtherApis();
  await typed(`muster users create eve --role viewer --new-password-file password
    muster users create ci --role deployer --instances other --new-password-file password
    muster run nightly >/dev/null 2>&1 || true
    muster instances snapshot worker; muster databases backup shop`);
  plant("login token", (await typed("muster users tokens create eve --note test")).trim());
  plant("join token", (await typed("muster token create")).trim());
  const { password } = JSON.parse(await typed("muster databases show shop --json")) as DatabaseAccess;
  plant("database's password", password ?? expect.fail("the database has no password"));
  // The registry is backed up after a new secret, and then contains everything above.
  const saves = () => agent.output.split("saved to the backup store").length;
  for (const name of ["three", "four"]) {
    const before = saves();
    await typed(`echo ${plant(`secret ${name}`)} | muster secrets set ${name}`);
    await vi.waitUntil(() => saves() > before, LONG);
  }
}, 600_000);
afterAll(() => stack.disposeAsync());

/** Returns the paths of all GET routes, with every name and ID that a parameter may be. */
async function readablePaths(): Promise<readonly string[]> {
  const routes = [...WITH_QUERIES];
  for (const api of APIS) {
    const { json } = await agent.get(`/muster/v1/openapi/${api}.json`);
    const paths = Object.entries(json.paths as Record<string, object>);
    routes.push(...paths.flatMap(([path, methods]) => ("get" in methods ? path : [])));
  }
  const lists = ["profiles", "nodes", "actions", "clusters"].map((one) => agent.get(`/clustering/v1/${one}`));
  const uuids = (await Promise.all(lists)).flatMap(({ text }) => text.match(/(?<="id": ?")[\w-]+/g) ?? []);
  const numbers = Array.from({ length: 15 }, (_, at) => String(at + 1));
  const ids = [...uuids, ...numbers, "worker", "web", "boxes", "nightly", "vm", "shop", "one", agent.name];
  // The two streams never end. They carry only the IDs of changed records, and the responses of other routes.
  const ending = routes.filter((route) => !/^\/muster\/v1\/(?:events|live)$/.test(route));
  return [...new Set(ending.flatMap((route) => ids.map((id) => route.replaceAll(/\{\w+\}/g, id))))];
}

async function filesUnder(directory: string): Promise<string> {
  const entries = await readdir(directory, { recursive: true, withFileTypes: true });
  const files = entries.filter((one) => one.isFile()).map(({ parentPath, name }) => join(parentPath, name));
  return (await Promise.all(files.map((file) => readFile(file, "latin1")))).join("\n");
}

test("the workloads get the planted values, and an administrator can read them", async () => {
  expect(placesIn(await typed("muster logs worker"))).toEqual(
    expect.arrayContaining([
      "instance's variable, release 2",
      "instance's parameter, release 2",
      "env_file, release 2",
      "secret",
      "database's password",
    ]),
  );
  expect(placesIn(await typed("muster export --with-secrets"))).toEqual(
    expect.arrayContaining([
      "group's variable, release 2",
      "task's parameter, release 2",
      "Ganeti's osparams",
    ]),
  );
  expect(placesIn((await agent.get("/v1/profiles/nova")).text)).toEqual([
    "Nova's user_data",
    "Nova's metadata",
  ]);
});

test("no plan shows a value, and each names what changes", () => {
  expect(placesIn(printed)).toEqual([]);
  for (const line of [
    "env.APP_KEY: added",
    "env.STRIPE_KEY: changed",
    "files./b: changed",
    "APP_KEY=********",
  ])
    expect(printed).toContain(line);
});

test(
  "no route shows a viewer or another deployer a value, or its ciphertext",
  { timeout: 600_000 },
  async () => {
    const [leaks, served] = [[] as string[], new Set<string>()];
    for (const path of await readablePaths())
      for (const user of ["eve", "ci"]) {
        const headers = { "openstack-api-version": "clustering 1.14" };
        const { status, text } = await agent.call(path, {
          auth: `${user}:${plant("user's password")}`,
          headers,
        });
        if (status === 200) served.add(`${user} ${path}`);
        const found = [...placesIn(text), ...(/\\u00001\.[\w-]{16}\./.test(text) ? ["a ciphertext"] : [])];
        leaks.push(...found.map((place) => `${user} reads ${place} at ${path}`));
      }
    expect(leaks).toEqual([]);
    expect([...served]).toEqual(
      expect.arrayContaining([
        "eve /muster/v1/instances/worker",
        "eve /muster/v1/elastic-clusters/web/releases",
        "eve /muster/v1/events/recent",
        "eve /muster/v1/metrics",
        "eve /2/jobs?bulk=1",
        "ci /muster/v1/instances",
      ]),
    );
  },
);

test("the events, the history, the support bundle, the process list and the bucket have no value", async () => {
  const processes = await typed("ps axww -o args");
  const bucket = await filesUnder(join(root, "bucket"));
  expect([processes.includes("sleep infinity"), bucket.includes("STRIPE_KEY")]).toEqual([true, true]);
  const texts = {
    events: await typed("muster events; muster audit; muster status || true"),
    history: await typed("muster scaling-groups releases web; muster jobs; muster export"),
    bundle: await typed("muster debug bundle bundle.json; cat bundle.json"),
    backup: (await agent.get("/muster/v1/backup")).text,
    processes,
    bucket,
  };
  expect(texts.history).toContain("env.APP_KEY: changed");
  for (const [name, text] of Object.entries(texts)) expect(placesIn(text), name).toEqual([]);
});

test("an instance that is created from a backup gets the values", async () => {
  await typed("muster instances create copy --from worker");
  await expect
    .poll(async () => placesIn(await typed("muster logs copy")), LONG)
    .toContain("env_file, release 3");
});

test("the agent's log and its store have no value", async () => {
  await agent.stop();
  expect(placesIn(agent.output)).toEqual([]);
  await using stores = await openStores(join(agent.dir, "store"), { log: new RecordingLog() });
  const held = await stores.held();
  const snapshot = Buffer.from(held?.snapshot?.body ?? []).toString();
  const stored = [snapshot, ...(held?.entries ?? []).map(({ data }) => data)].join("\n");
  expect(stored).toContain("STRIPE_KEY");
  expect(placesIn(stored)).toEqual([]);
});

import { afterAll, beforeAll, expect, test } from "vitest";

import { formCluster, TestFleet, untilJobSucceeds } from "#test/support/fleet/agent-processes.ts";
import { alertQueries, dashboardQueries, promtool } from "#test/support/monitoring.ts";

// Tests the Prometheus metrics of an agent with a database, an instance and a failing service.

const stack = new AsyncDisposableStack();
let text: string;

beforeAll(async () => {
  const fleet = stack.use(await TestFleet.create());
  const agent = await fleet.add({
    MUSTER_IMAGES: JSON.stringify([{ name: "nothing", kind: "fake" }]),
    MUSTER_SERVICES: JSON.stringify([
      { binary: "web", cluster: "front", check: { script: ["/bin/sh", "-c", "exit 2"] } },
    ]),
  });
  await agent.start();
  await formCluster([agent]);
  await untilJobSucceeds(agent, await agent.post("/muster/v1/databases", { name: "shop", replicas: 1 }));
  const spec = {
    __version__: 1,
    mode: "create",
    name: "one",
    os: "nothing",
    disks: [{ size: "1G" }],
    nics: [{}],
  };
  await agent.post("/2/instances", spec, { "content-type": "application/json" });
  for (const name of ["twice", "twice"]) await agent.post("/muster/v1/groups", { name });
  await agent.until("tells of them", async () => {
    ({ text } = await agent.get("/muster/v1/metrics"));
    const awaited = [
      /^muster_instances\{state="running"\} 1/m,
      /^muster_database_takes_writes.* 1$/m,
      /^muster_service_up\{name="web".* 0$/m,
    ];
    return awaited.every((line) => line.test(text));
  });
});
afterAll(() => stack.disposeAsync());

test("metric names, types and units pass promtool", () => {
  expect(promtool(["check", "metrics"], text)).toBe("");
});

test.each([
  /^muster_database_up\{database="shop",replicaset="[\w-]{36}",node="[\w-]{36}"\} 1$/m,
  /^muster_database_data_bytes\{database="shop".*\} \d+$/m,
  /^muster_database_requests_total\{database="shop".*\} [1-9]/m,
  /^muster_registry_commit_duration_seconds_count\{outcome="done"\} [1-9]/m,
  /^muster_registry_commit_duration_seconds_count\{outcome="refused"\} [1-9]/m,
  /^muster_store_fsync_duration_seconds_count [1-9]/m,
  /^muster_service_up\{name="muster-agent",.*\} 1$/m,
])("exports %s", (line) => {
  expect(text).toMatch(line);
});

test("alerts and the dashboard use only exported metrics and labels", () => {
  const served = [...text.matchAll(/^# TYPE (\w+) (\w+)$/gm)].flatMap(([, name = "", type]) =>
    type === "histogram" ? ["bucket", "sum", "count"].map((part) => `${name}_${part}`) : [name],
  );
  for (const query of [...alertQueries().values(), ...dashboardQueries()]) {
    const names: string[] = query.match(/\b(?:muster|process)_\w+/g) ?? [];
    expect(names, query).not.toEqual([]);
    expect(names.filter((name) => !served.includes(name))).toEqual([]);
    // Some metrics have no series on a single healthy host.
    const series = text.split("\n").filter((line) => names.includes(line.split(/[{ ]/)[0] ?? ""));
    if (series.length === 0) continue;
    const labels = [...query.matchAll(/(\w+)(?:=~?|!=)"|(?:by|on) \(([^)]*)\)/g)].flatMap(
      ([, matched, grouped = ""]) => matched ?? grouped.split(", "),
    );
    const own = labels.filter((label) => label !== "job" && label !== "instance");
    expect(
      own.filter((label) => !new RegExp(`[{,]${label}="`).test(series.join())),
      query,
    ).toEqual([]);
  }
});

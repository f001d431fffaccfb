import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { OutdatedList, RebootCheck } from "#shared/contract/patching.ts";
import { issuesOf } from "#shared/issues/evaluate-rules.ts";
import { withStartTimes } from "#shared/issues/issue-tracking.ts";
import { instanceRunId } from "#shared/issues/local-detection.ts";
import { rebootObstacles } from "#shared/issues/reboot-obstacles.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import { awaitingDefaults, outdatedWorkloadIssues } from "#shared/issues/outdated-workloads.ts";
import { ADVISORY_KINDS } from "#shared/issues/rule-types.ts";
import { instanceKey, toHostIssues, type OutdatedProcess } from "#shared/model/replaced-files.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import { addAllCommands, CliRunner } from "#test/support/clients/cli-runner.ts";
import { FakeApi } from "#test/support/fakes/fake-api.ts";
import { FULL_SYNC, redisReport } from "#test/support/fakes/redis-report.ts";
import { addDatabase, changeDatabase, PEERS } from "#test/support/fakes/three-host-database.ts";
import { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";
import { mentioned } from "#test/support/manual/doc-commands.ts";

const image = "dummy+one";
const update = { min_healthy_s: 0 };

describe("with instances", () => {
  let cluster: ManifestCluster;
  let cli: CliRunner;
  /** The runs of instances that have loaded replaced files. */
  let oldRuns: Set<string>;
  let silent: string | null;
  let outdatedOn: (peer: string) => OutdatedProcess[];

  const runsOf = () => [...cluster.state.instances.values()].map(instanceRunId);
  const instance = (name: string) => instanceNamed(cluster.state, name) ?? expect.unreachable();
  const processesOn = (peer: string): OutdatedProcess[] =>
    [...cluster.state.instances.values()]
      .filter((one) => one.host === peer && oldRuns.has(instanceRunId(one)))
      .map(({ uuid }) => ({ key: instanceKey(uuid), files: ["libc.so.6"] }));
  const outdated = async () => (await cluster.send("GET", "outdated")).json<OutdatedList>().workloads;
  const obstaclesOf = async (host: string | null) =>
    (await cluster.send("GET", `hosts/${host}/reboot-check`)).json<RebootCheck>().obstacles;

  beforeEach(async () => {
    [silent, outdatedOn] = [null, processesOn];
    const on = async (peer: string) => (peer === silent ? { why: "it does not respond" } : outdatedOn(peer));
    cluster = await ManifestCluster.start({ outdated: { on } });
    cli = await CliRunner.start(cluster.api, addAllCommands);
    await cluster.apply({
      instances: { app: { image } },
      scaling_groups: {
        web: { image, size: 3, update },
        single: { image, size: 1, update: { ...update, surge: true } },
        stateful: { image, size: 1, disks: ["1G"], update },
      },
    });
    oldRuns = new Set(runsOf());
  });
  afterEach(async () => {
    await cli[Symbol.asyncDispose]();
    await cluster[Symbol.asyncDispose]();
  });

  test("status has one warning for each outdated workload, and one for a host's own processes", () => {
    const { registry, membership, clock } = cluster.api;
    for (const peer of cluster.state.members.keys()) {
      const own = peer === PEERS.a ? ["balancer", "agent"].map((key) => ({ key, files: ["libc.so.6"] })) : [];
      const hostIssues = withStartTimes(toHostIssues([...own, ...processesOn(peer)]), [], 0);
      membership.receive({ ...(membership.view(peer).report ?? expect.unreachable()), troubles: hostIssues });
    }
    const view = { registry: registry.state, membership, consensus: registry.status() };
    const issues = issuesOf({ ...view, self: "", now: clock.now(), uptimeMs: 0, split: null }).filter(
      ({ command }) => command === "muster restart-outdated",
    );
    expect(issues.map(({ subject }) => subject)).toEqual([
      "single",
      "stateful",
      "web",
      "app",
      "node1.gnt.test",
    ]);
    expect(issues.at(-1)?.summary).toBe(
      "Host node1.gnt.test (load balancer, agent) still runs files that an update has replaced: libc.so.6",
    );
  });

  test("status has one advisory for each workload that waits for a default, and restart-outdated restarts it", async () => {
    const { registry, membership, clock } = cluster.api;
    const reportsOn = (peer: string) =>
      [...cluster.state.instances.values()]
        .filter(
          (one) => one.host === peer && /^(?:app|web)/.test(one.name) && oldRuns.has(instanceRunId(one)),
        )
        .map(({ uuid }) => ({
          uuid,
          state: "up" as const,
          why: "",
          memory: 1,
          vcpus: 1,
          missingDefaults: ["memory_limit"],
        }));
    const viewOf = (peer: string) => {
      const view = membership.view(peer);
      const host = view.report?.instances ?? expect.unreachable();
      return {
        ...view,
        report: view.report && { ...view.report, instances: { ...host, instances: reportsOn(peer) } },
      };
    };
    const view = { registry: registry.state, membership: { view: viewOf }, consensus: registry.status() };
    const issues = outdatedWorkloadIssues({ ...view, self: "", now: clock.now(), uptimeMs: 0, split: null });
    expect(issues.map(({ kind, subject }) => [ADVISORY_KINDS.has(kind), subject])).toEqual([
      [true, "web"],
      [true, "app"],
    ]);
    expect(issues.at(-1)?.summary).toMatch(
      /^Instance app on \S+ gets an enforced memory limit at its next start$/,
    );

    outdatedOn = (peer) => awaitingDefaults(cluster.state, reportsOn(peer));
    expect(await cli.run("restart-outdated", "--allow-downtime")).toMatch(
      /app on \S+ \[an enforced memory limit\]/,
    );
    expect(await outdated()).toEqual([]);
  });

  test("a dry run names the downtime first, and restarts nothing", async () => {
    const lines = (await cli.run("restart-outdated", "--dry-run")).split("\n");
    expect(lines.map((line) => line.split(" on ", 1)[0]?.trim())).toEqual([
      "Skipped without --allow-downtime:",
      "Scaling group stateful",
      "Instance app",
      "Without downtime:",
      "Scaling group single",
      "Scaling group web",
      "Dry run: nothing was changed.",
    ]);
    expect(new Set(runsOf())).toEqual(oldRuns);
  });

  test("what needs downtime restarts only if that is allowed", async () => {
    await cli.run(...mentioned("muster scaling-groups restart NAME", { NAME: "single" }).split(" ").slice(1));
    await expect(cli.run("restart-outdated")).rejects.toThrow(
      "still outdated: stateful, app; repeat with --allow",
    );
    expect((await outdated()).map(({ name }) => name)).toEqual(["stateful", "app"]);
    expect(await cli.run("restart-outdated", "--allow-downtime")).toContain(
      "Everything runs the installed files.",
    );
    expect(await outdated()).toEqual([]);
  });

  test("a host that cannot be checked fails the command", async () => {
    [oldRuns, silent] = [new Set(), "12D3KooWnode2"];
    await expect(cli.run("restart-outdated")).rejects.toThrow("not checked: node2.gnt.test");
    expect((await cluster.send("POST", "hosts/node2.gnt.test/restart-outdated")).statusCode).toBe(409);
  });

  test("a host cannot reboot while it alone runs a workload", async () => {
    const { host } = instance("app");
    await expect(cli.run("can-reboot", host ?? "")).rejects.toThrow(
      /Instance app runs only on (\S+): run `muster drain \1`/,
    );
    expect(await obstaclesOf(instance("single-1").host)).toContainEqual({
      text: expect.stringMatching(/^scaling group single runs only on/),
      remedy: expect.stringContaining("muster drain"),
    });
  });

  test("a reboot waits for a host that is away, and then for its instances", async () => {
    await cluster.apply(
      { scaling_groups: { web: { image, size: 3, update } } },
      { prune: true, force: true },
    );
    const { membership } = cluster.api;
    const [own = "", ...others] = [1, 2, 3].map((n) => instance(`web-${n}`).host ?? "");
    const texts = async () =>
      (await obstaclesOf(own)).map(({ text }) => text).filter((text) => !text.includes("quorum"));
    expect(await texts()).toEqual([]);
    const report = (peer: string) => membership.view(peer).report ?? expect.unreachable();
    membership.receive({ ...report(others[0] ?? ""), shutdown: { isReboot: true } });
    expect(await texts()).toEqual([expect.stringMatching(/is rebooting$/)]);
    for (const peer of others) {
      const { shutdown: _, instances = expect.unreachable(), ...rest } = report(peer);
      const starting = instances.instances.map((one) => ({ ...one, state: "starting" as const }));
      membership.receive({ ...rest, instances: { ...instances, instances: starting } });
    }
    expect(await texts()).toEqual([
      "scaling group web has no ready instance on another host",
      ...others.map(() => expect.stringMatching(/is still starting .*web-[23]$/)),
    ]);
  });
});

describe("with a database whose primary is on a", () => {
  let api: FakeApi;
  let reports: Record<string, EngineStatus["report"]>;
  let current: Set<string>;

  function obstaclesOf(host: keyof typeof PEERS): string[] {
    const { registry, membership } = api;
    const statusOf = (uuid: string) => ({ uuid, applied: 1, error: null, report: reports[uuid] ?? null });
    const facts = {
      registry: registry.state,
      membership,
      voters: Object.values(PEERS),
      currentVoters: current,
      statusOf,
    };
    return rebootObstacles(facts, registry.state.members.get(PEERS[host]) ?? expect.unreachable()).map(
      ({ text, remedy }) => (remedy === null ? `wait: ${text}` : `fail: ${text}`),
    );
  }
  function takeOutOfService(host: keyof typeof PEERS, outOfService: "drained" | "offline"): void {
    const { members } = api.registry.state;
    members.set(PEERS[host], { ...(members.get(PEERS[host]) ?? expect.unreachable()), outOfService });
  }

  beforeEach(async () => {
    api = new FakeApi();
    await addDatabase(api);
    reports = { "on-a": redisReport({ takesWrites: true }), "on-b": redisReport(), "on-c": redisReport() };
    current = new Set(Object.values(PEERS));
  });
  afterEach(() => api.app.close());

  test("any host of a healthy cluster can go down", () => {
    expect((["a", "b", "c"] as const).flatMap(obstaclesOf)).toEqual([]);
  });

  test("a voter waits for the other voters", () => {
    current.delete(PEERS.c);
    expect(obstaclesOf("b")).toEqual(["wait: the quorum needs c to be back and up to date"]);
  });

  test.each([
    ["is receiving a full sync", redisReport(FULL_SYNC as object)],
    ["is not responding", null],
    ["has diverged from the primary", redisReport({ diverged: true })],
  ])("a host waits while another replica %s", (reason, report) => {
    reports["on-c"] = report;
    expect(obstaclesOf("b")).toEqual([`wait: the replica of shop on c ${reason}`]);
  });

  test("a host waits for a primary", () => {
    reports["on-a"] = redisReport();
    expect(obstaclesOf("b")).toEqual(["wait: database shop has no primary that accepts writes"]);
  });

  test.each([
    [{ replicas: 1 }, ["fail: database shop has no replica on another host"]],
    [{ replicas: 2, promise: "safe" }, ["fail: database shop loses its write quorum"]],
    [{ replicas: 2 }, []],
  ] as const)("the primary's host with %j", (change, obstacles) => {
    changeDatabase(api, change);
    expect(obstaclesOf("a")).toEqual(obstacles);
  });

  test("waiting does not help against an offline host, or without a successor", () => {
    takeOutOfService("b", "drained");
    takeOutOfService("c", "drained");
    expect(obstaclesOf("a")).toEqual([
      "fail: no replica can take over as the primary of database shop: b is drained, c is drained",
    ]);
    takeOutOfService("c", "offline");
    expect(obstaclesOf("b")).toEqual([
      "fail: the cluster has no quorum without b",
      "fail: the replica of shop on c is offline",
    ]);
  });
});

import { describe, expect, test } from "vitest";

import type { Engine } from "#agent/databases/engines/engine-interface.ts";
import type { Driver } from "#agent/instances/drivers/driver-interface.ts";
import { AgentMetrics } from "#agent/telemetry/metrics/agent-metrics.ts";
import { TimingMetrics } from "#agent/telemetry/metrics/timing-metrics.ts";
import type { SetBackupStatus } from "#agent/ports/database-backups.ts";
import type { Split } from "#shared/cluster/bootstrap/split-brain.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import { epochMs, type EpochMs } from "#shared/lib/time.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { FakeBootstrap } from "#test/support/fakes/fake-bootstrap.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";

async function createFixture() {
  const registry = new LocalRegistry();
  const membership = new FakeMembership("peer-1");
  const bootstrap = new FakeBootstrap({ at: 0 as never });
  await registry.submit(makeCluster(makeMember(1)), { by: "agent" });
  await registry.submit({ type: "member.add", member: makeMember(2) }, { by: "agent" });
  await registry.submit({ type: "zone.create", name: 'a "quoted" zone' }, { by: "agent" });
  const transport = { self: "peer-1", connected: () => ["peer-2"] };
  const backups: { lastSuccessAt: EpochMs | null; failures: number; failure: null } = {
    lastSuccessAt: null,
    failures: 0,
    failure: null,
  };
  const certificate: { notAfter: EpochMs | null } = { notAfter: null };
  const split: { current: Split | null } = { current: null };
  const databaseBackups = { statuses: new Map<string, SetBackupStatus>() };
  const work = new TimingMetrics();
  const own = { registry, membership, bootstrap, transport, backups, databaseBackups, certificate, split };
  const deps = { ...own, others: work.all };
  const metrics = new AgentMetrics(deps, { version: "1.2.3" });
  return { registry, membership, bootstrap, backups, databaseBackups, certificate, split, metrics, work };
}

/** Returns the value of each metric sample, keyed by name and labels. */
async function samples(metrics: AgentMetrics): Promise<ReadonlyMap<string, number>> {
  const lines = (await metrics.render()).split("\n").filter((line) => line !== "" && !line.startsWith("#"));
  return new Map(
    lines.map((line) => {
      const space = line.lastIndexOf(" ");
      return [line.slice(0, space), Number(line.slice(space + 1))];
    }),
  );
}

describe("agent metrics", () => {
  test("report the local registry status", async () => {
    const { registry, metrics } = await createFixture();
    const now = await samples(metrics);
    expect(now.get("muster_registry_leader")).toBe(registry.status().role === "leader" ? 1 : 0);
    expect(now.get("muster_registry_applied_index")).toBe(registry.state.index);
    expect(now.get("muster_registry_zones")).toBe(1);
    expect(now.get("muster_registry_writable")).toBe(1);
    expect(now.get("muster_registry_halted")).toBe(0);
    expect(now.get('muster_build_info{version="1.2.3"}')).toBe(1);
    expect(now.get("process_resident_memory_bytes")).toBeGreaterThan(1e6);
  });

  test("report durations in seconds", async () => {
    const { registry, membership, metrics } = await createFixture();
    membership.health = { score: 3, loopDelayMs: 250 };
    const healthy = registry.status();
    registry.status = () => ({ ...healthy, ageMs: 1500 });
    metrics.recordRequest({ dialect: "native", method: "GET", status: 200, seconds: 0.25 });
    metrics.recordRequest({ dialect: "native", method: "GET", status: 200, seconds: 4 });
    await metrics.render(); // An extra scrape must not inflate the values.
    const { user, system } = process.cpuUsage();
    const now = await samples(metrics);
    const later = process.cpuUsage();
    expect(now.get("muster_event_loop_delay_seconds")).toBe(0.25);
    expect(now.get("muster_registry_age_seconds")).toBe(1.5);
    expect(now.get('muster_http_request_duration_seconds_sum{dialect="native"}')).toBe(4.25);
    // Accurate to a few seconds, unless the system clock is stepped during the test.
    const startedAt = Date.now() / 1000 - process.uptime();
    expect(now.get("process_start_time_seconds")).toBeCloseTo(startedAt, -1);
    expect(now.get("process_cpu_seconds_total")).toBeGreaterThanOrEqual((user + system) / 1e6);
    expect(now.get("process_cpu_seconds_total")).toBeLessThanOrEqual((later.user + later.system) / 1e6);
  });

  test("omit unknown values", async () => {
    const { registry, metrics } = await createFixture();
    expect((await samples(metrics)).has("muster_registry_age_seconds")).toBe(true);
    registry.quorum = false;
    const now = await samples(metrics);
    expect(now.has("muster_registry_age_seconds")).toBe(false);
    expect(now.get("muster_registry_writable")).toBe(0);
    expect(now.has('muster_peer_rtt_seconds{host="tnt2.public.i"}')).toBe(false);
  });

  test("report each peer until it is removed", async () => {
    const { registry, membership, metrics } = await createFixture();
    const view = {
      ...membership.view("peer-2"),
      liveness: "alive",
      rttMs: 2,
      clockOffsetMs: -300,
      clockAlarm: true,
    } as const;
    membership.views.set("peer-2", view);
    const host = '{host="tnt2.public.i"}';
    const now = await samples(metrics);
    expect(now.get(`muster_peer_rtt_seconds${host}`)).toBe(0.002);
    expect(now.get(`muster_peer_clock_offset_seconds${host}`)).toBe(-0.3);
    expect(now.get(`muster_peer_clock_alarm${host}`)).toBe(1);
    expect(now.get(`muster_peer_alive${host}`)).toBe(1);
    expect(now.get('muster_members{liveness="alive"}')).toBe(2);
    await registry.submit({ type: "member.remove", peer: "peer-2" }, { by: "agent" });
    expect([...(await samples(metrics)).keys()].filter((name) => name.includes("tnt2"))).toEqual([]);
  });

  test("report the last backup time and the failure count", async () => {
    const { backups, metrics } = await createFixture();
    const before = await samples(metrics);
    expect(before.has("muster_backup_last_success_timestamp_seconds")).toBe(false);
    expect(before.get("muster_backup_failures_total")).toBe(0);
    backups.lastSuccessAt = epochMs(1_700_000_000_500);
    backups.failures = 2;
    const now = await samples(metrics);
    expect(now.get("muster_backup_last_success_timestamp_seconds")).toBe(1_700_000_000.5);
    expect(now.get("muster_backup_failures_total")).toBe(2);
    expect((await samples(metrics)).get("muster_backup_failures_total")).toBe(2);
  });

  test("report the API certificate's expiry", async () => {
    const { certificate, metrics } = await createFixture();
    const name = "muster_api_certificate_expiry_timestamp_seconds";
    expect((await samples(metrics)).has(name)).toBe(false);
    certificate.notAfter = epochMs(1_900_000_000_000);
    expect((await samples(metrics)).get(name)).toBe(1_900_000_000);
  });

  test("report the last backup success and failure of each replica set", async () => {
    const { databaseBackups, metrics } = await createFixture();
    const good = { newestMs: 1_700_000_000_000, ownMs: null, isLate: false, error: null };
    const failed = {
      newestMs: null,
      ownMs: null,
      isLate: true,
      error: "no room",
      failedMs: 1_700_000_005_000,
    };
    databaseBackups.statuses.set("a", good).set("b", failed);
    const now = await samples(metrics);
    const of = (name: string, set: string) => now.get(`muster_database_backup_${name}{replicaset="${set}"}`);
    const names = ["last_success_timestamp_seconds", "last_failure_timestamp_seconds", "late"];
    expect(names.map((name) => of(name, "a"))).toEqual([1_700_000_000, undefined, 0]);
    expect(names.map((name) => of(name, "b"))).toEqual([undefined, 1_700_000_005, 1]);
  });

  test("report a full disk and the registry as not writable", async () => {
    const { registry, metrics } = await createFixture();
    expect((await samples(metrics)).get("muster_registry_disk_full")).toBe(0);
    const healthy = registry.status();
    const diskFull = { host: "host-1", path: "/data", free_bytes: 1, needed_bytes: 2 };
    registry.status = () => ({ ...healthy, diskFull });
    const now = await samples(metrics);
    expect([now.get("muster_registry_disk_full"), now.get("muster_registry_writable")]).toEqual([1, 0]);
  });

  test("report failed members and the bootstrap state", async () => {
    const { registry, bootstrap, metrics } = await createFixture();
    await registry.submit({ type: "member.activate", peer: "peer-2" }, { by: "agent" });
    await registry.submit({ type: "member.set_failed", peer: "peer-2", failed: true }, { by: "agent" });
    const now = await samples(metrics);
    expect(now.get("muster_members_failed")).toBe(1);
    expect(now.get(`muster_bootstrap_state{state="${bootstrap.state.name}"}`)).toBe(1);
  });

  test("report whether the cluster is split", async () => {
    const { split, metrics } = await createFixture();
    expect((await samples(metrics)).get("muster_cluster_split")).toBe(0);
    split.current = { incarnation: 2, peer: "peer-2", partedAt: null };
    expect((await samples(metrics)).get("muster_cluster_split")).toBe(1);
  });

  test("count completed HTTP requests", async () => {
    const { metrics } = await createFixture();
    const request = { dialect: "native", method: "GET", status: 200 };
    metrics.recordRequest({ ...request, seconds: 0.004 });
    metrics.recordRequest({ ...request, seconds: 0.2 });
    const now = await samples(metrics);
    expect(now.get('muster_http_requests_total{dialect="native",method="GET",status="200"}')).toBe(2);
    expect(now.get('muster_http_request_duration_seconds_bucket{le="0.005",dialect="native"}')).toBe(1);
    expect(now.get('muster_http_request_duration_seconds_count{dialect="native"}')).toBe(2);
    for (let i = 0; i < 1234; i += 1) metrics.recordRequest({ ...request, seconds: 0.004 });
    const later = await samples(metrics);
    expect(later.get('muster_http_requests_total{dialect="native",method="GET",status="200"}')).toBe(1236);
  });

  test("report job counts and the durations of finished jobs and steps", async () => {
    const { registry, metrics, work } = await createFixture();
    const program = { software_version: SOFTWARE_VERSION };
    for (const peer of ["peer-1", "peer-2"])
      await registry.submit({ type: "member.update", peer, ...program }, { by: "agent" });
    using _watch = work.watchJobs(registry);
    const pause = { name: "TEST", params: {}, steps: [{ do: "pause", ms: 1000 } as const] };
    for (const ops of [[pause], [pause]])
      await registry.submit(jobCommand({ ops }, { name: "admin" }), { by: "admin" });
    const before = await samples(metrics);
    expect(before.get('muster_jobs{status="running"}')).toBe(2);
    expect(before.has('muster_job_duration_seconds_count{status="success"}')).toBe(false);
    await registry.submit({ type: "job.expire", id: 1, turn: 1 }, { by: "agent" });
    const leading = registry.status();
    // Only the leader records job durations, so a follower must skip this job.
    registry.status = () => ({ ...leading, role: "follower" });
    await registry.submit({ type: "job.cancel", id: 2 }, { by: "agent" });
    const now = await samples(metrics);
    expect(now.get('muster_jobs{status="running"}')).toBe(0);
    expect(now.has('muster_job_duration_seconds_count{status="canceled"}')).toBe(false);
    expect(now.get('muster_job_duration_seconds_count{status="success"}')).toBe(1);
    expect(now.get('muster_job_step_duration_seconds_count{kind="pause"}')).toBe(1);
  });

  test("keep the released `call` label of every driver method", async () => {
    type Method = Exclude<keyof Engine | keyof Driver, symbol | "kind" | "disk" | "promotesWithoutConfigure">;
    const labels: Record<Method, string> = {
      appendOutput: "appendOutput",
      clearState: "forget",
      configure: "configure",
      disconnectWriters: "dismissWriters",
      diskUsageBytes: "taken",
      drainReplica: "drainReplica",
      dump: "dump",
      fenceWrites: "seal",
      finishMigration: "conclude",
      flush: "writeOut",
      hasFilledVolumes: "hasFilledVolumes",
      hotPlug: "adjust",
      inspect: "see",
      prepareImage: "prepareImage",
      install: "install",
      kill: "kill",
      killAndKeepStopped: "end",
      list: "known",
      load: "load",
      promote: "promote",
      releaseDump: "releaseDump",
      remove: "remove",
      renewLease: "prolong",
      report: "report",
      requestStop: "ask",
      resetDataState: "forget",
      setLimits: "limit",
      start: "start",
      stopConfirming: "stopConfirming",
      usage: "usage",
      validateOptions: "judge",
    };
    const { metrics, work } = await createFixture();
    for (const method of Object.keys(labels))
      work.recordDriverCall(method, method, { seconds: 1, ok: false });
    const series = [...(await samples(metrics)).keys()];
    for (const [method, label] of Object.entries(labels))
      expect(series).toContain(`muster_driver_call_failures_total{driver="${method}",call="${label}"}`);
  });

  test("report controller and driver call durations", async () => {
    const { metrics, work } = await createFixture();
    work.recordControllerRun("jobs", 0.002);
    work.recordControllerChange("jobs", 0.25);
    work.recordDriverCall("redis", "promote", { seconds: 0.5, ok: true });
    work.recordDriverCall("redis", "promote", { seconds: 2, ok: false });
    const now = await samples(metrics);
    expect(now.get('muster_duty_run_duration_seconds_sum{duty="jobs"}')).toBe(0.002);
    expect(now.get('muster_duty_change_duration_seconds_sum{duty="jobs"}')).toBe(0.25);
    expect(now.get('muster_driver_call_duration_seconds_count{driver="redis",call="promote"}')).toBe(2);
    expect(now.get('muster_driver_call_failures_total{driver="redis",call="promote"}')).toBe(1);
  });
});

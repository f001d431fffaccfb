import { mkdir, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { packBackup } from "#agent/cluster/backup/serialization.ts";
import { epochMs } from "#shared/lib/time.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { rehashAll } from "#shared/registry/state-hash.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { residentMegabytes } from "#test/bench/process-stats.ts";
import type { Report } from "#test/bench/report.ts";
import { median } from "#test/bench/statistics.ts";
import type { AgentProcess, TestFleet } from "#test/support/fleet/agent-processes.ts";
import { call, type ApiResponse, type CallOptions } from "#test/support/clients/http-client.ts";
import { makeCluster, makeMember, RegistryLog } from "#test/support/registry-log.ts";

const IDENTITY = { clusterId: "cluster-1", incarnation: 1 };
/** Number of sequential updates of one record. */
const CHANGES = 400;
/** Timeout for the agent to take a snapshot. */
const SNAPSHOT_MS_MAX = 60_000;

/**
 * Measures a single agent with `count` records of one kind: startup time, memory, update latency, and responsiveness
 * during a snapshot.
 */
export async function benchLargeRegistry(report: Report, fleet: TestFleet, count: number): Promise<void> {
  report.chapter(`${count.toLocaleString("en")} records of one kind`);
  const agent = await fleet.add();
  await agent.start();
  await recoverFrom(agent, await backupOf(stateOf(count), agent.dir));

  await agent.stop();
  const began = performance.now();
  await agent.start();
  await agent.until("writes", async () => (await timeUpdate(agent, "start")) !== null);
  report.row("startup, until a write is acknowledged", performance.now() - began, "ms");
  report.row("memory after the start (RSS)", residentMegabytes(agent.pid), "MB");

  const took: number[] = [];
  for (let i = 0; i < CHANGES; i += 1) took.push((await timeUpdate(agent, `small-${i}`)) ?? Number.NaN);
  report.row("a change of one record (median)", median(took), "ms");

  const idle = await maxProbeLatency(agent, new Promise((resolve) => setTimeout(resolve, 5000)));
  report.row("slowest probe response within 5 s, idle", idle, "ms");
  const busy = await maxProbeLatency(agent, triggerSnapshot(agent));
  report.row("slowest probe response during log writes and a snapshot", busy, "ms");
  await agent.stop();
}

/**
 * Builds the state of a one-host cluster with `count` node groups. The count is unrealistically high, and each record
 * is as large as a finished job.
 */
function stateOf(count: number): RegistryState {
  const log = new RegistryLog();
  log.must(makeCluster(makeMember(1, { software_version: SOFTWARE_VERSION })));
  const { state } = log;
  const at = epochMs(1);
  for (let i = 0; i < count; i += 1) {
    const uuid = uuidOf(i);
    const tags = [`hall-${i % 40}`, `rack-${i % 900}`, "x".repeat(100)];
    state.groups.set(uuid, {
      uuid,
      // Formatting a group first scans all groups for the default one, so put it first.
      name: i === 0 ? "default" : `group-${i}`,
      allocPolicy: "preferred",
      tags,
      createdAt: at,
      changedAt: at,
    });
    state.versions.set(`groups/${uuid}`, state.index);
  }
  rehashAll(state);
  return state;
}

function uuidOf(i: number): string {
  return `00000000-0000-4000-8000-${String(i).padStart(12, "0")}`;
}

async function backupOf(state: RegistryState, directory: string): Promise<string> {
  const maker = { host: "bench", softwareVersion: SOFTWARE_VERSION, at: epochMs(Date.now()) };
  const { bytes } = await packBackup(state, IDENTITY, maker, new SystemClock());
  await mkdir(directory, { recursive: true });
  const path = join(directory, "records.backup");
  await writeFile(path, bytes);
  return path;
}

async function recoverFrom(agent: AgentProcess, file: string): Promise<void> {
  const body = { action: "recover_cluster", recovery_filename: file };
  const response = await callSocket(agent, "/v1/bootstrap/recover_cluster", { method: "POST", body });
  if (response.status !== 200) throw new Error(response.text);
  await agent.until("recovered", async () => {
    const { json } = await callSocket(agent, "/v1/bootstrap");
    return json?.bootstrap_status?.state === "completed";
  });
}

/** Calls the agent over its Unix socket, because the restored users have no password. */
function callSocket(agent: AgentProcess, path: string, options: CallOptions = {}): Promise<ApiResponse> {
  return call(`http://localhost${path}`, { ...options, socketPath: agent.socketPath });
}

/** Updates one record and returns the duration in milliseconds, or null if the update failed. */
async function timeUpdate(agent: AgentProcess, tag: string, size = 1): Promise<number | null> {
  const began = performance.now();
  const tags = Array.from({ length: size }, (_, i) => `${tag}-${i}-${"y".repeat(90)}`);
  const response = await callSocket(agent, `/muster/v1/groups/${uuidOf(1)}`, {
    method: "PATCH",
    body: { tags },
  });
  return response.status === 200 ? performance.now() - began : null;
}

/** Writes until a snapshot is due, and waits until it is taken. */
async function triggerSnapshot(agent: AgentProcess): Promise<void> {
  const taken = new AbortController();
  using _listening = agent.onLine((line) => {
    if (line.includes("took a snapshot of the registry")) taken.abort();
  });
  const endMs = performance.now() + SNAPSHOT_MS_MAX;
  for (let i = 0; !taken.signal.aborted; i += 1) {
    await timeUpdate(agent, `large-${i}`, 400);
    if (performance.now() > endMs) throw new Error("no snapshot was taken in time");
  }
}

/** Polls the liveness endpoint until the promise settles. Returns the highest latency in milliseconds. */
async function maxProbeLatency(agent: AgentProcess, until: Promise<void>): Promise<number> {
  let longest = 0;
  const over = new AbortController();
  const settled = until.finally(() => over.abort());
  while (!over.signal.aborted) {
    const began = performance.now();
    await callSocket(agent, "/muster/v1/health/live");
    longest = Math.max(longest, performance.now() - began);
    await new Promise((resolve) => setTimeout(resolve, 2));
  }
  await settled;
  return longest;
}

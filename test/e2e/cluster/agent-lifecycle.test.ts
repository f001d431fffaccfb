import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { createServer, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { startAgent, type RunningAgent } from "#agent/wiring/agent.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { readConfig } from "#agent/config/read-config-sources.ts";
import { call, type ApiResponse } from "#test/support/clients/http-client.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

// Runs a full agent in-process to inspect its timers. Every background component uses a periodic timer, so a timer
// still active after shutdown reveals a component that would leak on each peer key change.

/** Active periodic timers, with the interval and the call site that started each. */
const activeTimers = new Map<object, { readonly ms: number; readonly from: string }>();
/** Log of the `member` agent. */
let log: RecordingLog;
let dir: string;
let member: RunningAgent;

/** Starts an agent whose data and socket are in the subdirectory `name`. */
async function start(name: string, log = new RecordingLog()): Promise<RunningAgent> {
  const file = join(dir, `${name}.json`);
  const settings = {
    data_dir: join(dir, name, "data"),
    api_listen: [`unix:${join(dir, name, "run/muster.sock")}`],
    mesh_listen: ["127.0.0.1:0"],
    mesh_beacon: "off",
    raft: { tick_ms: 125, election_ms: 2000 },
    password: { scrypt_n: 1024 },
  };
  await writeFile(file, JSON.stringify(settings));
  const outcome = readConfig(["--config", file], {});
  if (outcome.type !== "run") throw new Error(JSON.stringify(outcome));
  return startAgent(outcome.local, { log });
}

const api = (name: string, path: string, body?: object): Promise<ApiResponse> =>
  call(`http://localhost${path}`, {
    socketPath: join(dir, name, "run/muster.sock"),
    ...(body === undefined ? {} : { method: "POST", body }),
  });

const credentials = { username: "admin", password: "a secret" };

beforeEach(async () => {
  // oxlint-disable-next-line typescript/unbound-method -- called with the right `this` below
  const { every } = SystemClock.prototype;
  vi.spyOn(SystemClock.prototype, "every").mockImplementation(function (this: SystemClock, ms, callback) {
    const timer = every.call(this, ms, callback);
    const from = new Error().stack?.split("\n").find((line) => /\/agent\/(?!lib\/clock\/)/.test(line)) ?? "";
    activeTimers.set(timer, { ms, from: from.trim() });
    const end = (): void => {
      activeTimers.delete(timer);
      timer[Symbol.dispose]();
    };
    return { ...timer, [Symbol.dispose]: end };
  });

  dir = await mkdtemp(join(tmpdir(), "muster-lives-"));
  log = new RecordingLog();
  member = await start("member", log);
  const requestBody = { action: "create_cluster", cluster: { name: "lives" }, credentials };
  expect((await api("member", "/v1/bootstrap/create_cluster", requestBody)).status).toBe(200);
  let state = "idle";
  while (state !== "completed") {
    const { json } = await api("member", `/v1/bootstrap?wait=30s&state=${state}`);
    state = json.bootstrap_status.state as string;
    expect(state).not.toBe("error");
  }
});

afterEach(async () => {
  await member.stop(); // Does nothing if the test has already stopped it.
  vi.restoreAllMocks();
  await rm(dir, { recursive: true });
});

test("raft.tick_ms sets the consensus tick interval", () => {
  expect([...activeTimers.values()].map(({ ms }) => ms)).toContain(125);
});

test("the registry records the directory of the Unix socket", async () => {
  const backup = await api("member", "/muster/v1/backup");
  expect(backup.text).toContain(`"socket_directory":"${join(dir, "member/run")}"`);
});

test("stopping aborts a join in progress, and the error is reported after a restart", async () => {
  // This server accepts connections but never responds.
  const unresponsiveServer = createServer();
  unresponsiveServer.listen(0, "127.0.0.1");
  await once(unresponsiveServer, "listening");
  const { port } = unresponsiveServer.address() as AddressInfo;

  const joiner = await start("joiner");
  const requestBody = { action: "join_cluster", cluster: { nodes: [`127.0.0.1:${port}`] }, credentials };
  const called = once(unresponsiveServer, "connection");
  expect((await api("joiner", "/v1/bootstrap/join_cluster", requestBody)).status).toBe(200);
  await called;
  await joiner.stop();
  unresponsiveServer.close();
  const restarted = await start("joiner");
  const { bootstrap_status } = (await api("joiner", "/v1/bootstrap")).json;
  await restarted.stop();
  expect(bootstrap_status).toMatchObject({
    state: "error",
    error_details: { message: expect.stringContaining("was stopped during bootstrap") as string },
  });
});

test("restarting and stopping leaks no timers", async () => {
  const restarted = await member.restart();
  expect((await api("member", "/api/v1/zone?consistency=linearizable")).status).toBe(200);
  await restarted.stop();
  expect([...activeTimers.values()]).toEqual([]);
  expect(log.lines.filter(({ level }) => level === "error")).toEqual([]);
});

import { spawn } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { existsSync, readFileSync, statSync } from "node:fs";
import { mkdtempDisposable, readdir, writeFile } from "node:fs/promises";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { connect as tlsConnect } from "node:tls";

import { afterAll, beforeAll, expect, test } from "vitest";

import { identify } from "#agent/host/supervision/process-identity.ts";
import { AgentProcess, formCluster, TestFleet, untilCertified } from "#test/support/fleet/agent-processes.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";
import { freePorts } from "#test/support/fleet/free-port.ts";
import { NotifyReceiver } from "#test/support/fakes/systemd-notify-receiver.ts";

// Tests the agent as an OS process: systemd notifications, signals, exit codes and file permissions.

const MUSTER = new URL("../../../agent/muster.js", import.meta.url).pathname;

let fleet: TestFleet;
let manager: NotifyReceiver;
let remaining: AgentProcess;
let leaving: AgentProcess;

beforeAll(async () => {
  fleet = await TestFleet.create();
  manager = await NotifyReceiver.start();
  remaining = await fleet.add();
  // With a 1 s systemd watchdog timeout, the agent pings twice a second.
  leaving = await fleet.add({ NOTIFY_SOCKET: manager.socket, WATCHDOG_USEC: "1000000" });
  await Promise.all([remaining.start(), leaving.start()]);
  await formCluster([remaining, leaving]);
  await untilCertified([remaining]);
});

afterAll(async () => {
  await fleet[Symbol.asyncDispose]();
  await manager[Symbol.asyncDispose]();
});

const peerOf = async (agent: AgentProcess): Promise<string> =>
  String((await agent.call("/muster/v1/mesh")).json?.peer_id);

test("notifies systemd of readiness and shutdown, and pings the watchdog across a peer key change", async () => {
  const before = await peerOf(leaving);
  expect((await leaving.post("/muster/v1/leave", undefined)).status).toBe(200);
  await leaving.until("goes on under another key", async () => (await peerOf(leaving)) !== before);
  const messageCount = manager.messages.length;
  await leaving.until("feeds the watchdog", async () => manager.messages.length >= messageCount + 3);

  // Ctrl-C signals the agent twice, from the terminal and from npm; both must count as one signal.
  leaving.signal("SIGSTOP");
  leaving.signal("SIGINT");
  leaving.signal("SIGTERM");
  expect(await leaving.stop("SIGCONT")).toBe(0);
  await leaving.until("has said that it stops", async () => manager.messages.at(-1)?.[0] === "STOPPING=1");
  const [ready, ...others] = manager.messages;
  const out = `STATUS=not in a cluster; ${leaving.url} ${leaving.plainUrl}`;
  expect(ready).toEqual(["READY=1", out]);
  const pings = others.slice(0, -1);
  expect(new Set(pings.map(([first]) => first))).toEqual(new Set(["WATCHDOG=1"]));
  expect(pings.flatMap(([, status]) => status ?? []).at(-1)).toBe(out);
  expect(readFileSync(`/proc/${remaining.pid}/comm`, "utf8")).toBe("muster\n");
});

test("reports the cause of a startup failure to systemd", async () => {
  await using receiver = await NotifyReceiver.start();
  const agent = await fleet.add({ NOTIFY_SOCKET: receiver.socket });
  // Drop connections, or the readiness poll of `start` would wait for its request timeout.
  const other = createServer((socket) => socket.destroy()).listen(agent.apiPort, agent.address);
  await once(other, "listening");
  await expect(agent.start()).rejects.toThrow("ended at start");
  other.close();
  const wrong = await fleet.add({ NOTIFY_SOCKET: receiver.socket, MUSTER_LOG_LEVEL: "loud" });
  await expect(wrong.start()).rejects.toThrow("ended at start");
  const statuses = () =>
    receiver.messages.flatMap(([first = ""]) => (first.startsWith("STATUS=") ? [first] : []));
  await expect
    .poll(statuses, { timeout: 30_000 })
    .toEqual([
      expect.stringMatching(/^STATUS=.* is in use by another process; choose a different address/),
      expect.stringMatching(/^STATUS=MUSTER_LOG_LEVEL: "loud" is not one of/),
    ]);
});

test("the agents of `muster dev` exit when it is killed", async () => {
  await using dir = await mkdtempDisposable(join(tmpdir(), "muster-dev-"));
  const port = String(await freePorts("127.0.0.1", 2));
  const args = [MUSTER, "dev", "--dir", dir.path, "--agents", "2", "--base-port", port];
  const child = spawn(process.execPath, args, {
    env: { PATH: process.env["PATH"] }, // Do not inherit the test runner's environment.
    stdio: ["ignore", "pipe", "inherit"],
  });
  for await (const line of createInterface(child.stdout)) if (line.includes("Ctrl-C stops all")) break;
  const { agents } = JSON.parse(readFileSync(join(dir.path, "running.json"), "utf8")) as { agents: number[] };
  const left = () => agents.filter((pid) => identify(pid) !== null);
  expect(left()).toHaveLength(2);
  child.kill("SIGKILL");
  await remaining.until("is alone again", async () => left().length === 0);
});

test("a second signal aborts a stuck graceful shutdown", async () => {
  await using frozenManager = await NotifyReceiver.start();
  const agent = await fleet.add({ NOTIFY_SOCKET: frozenManager.socket });
  await agent.start();
  await frozenManager.next();
  await frozenManager.freeze();
  const code = agent.stop("SIGTERM");
  await agent.until("has ended", async () => {
    agent.signal("SIGTERM");
    return !agent.running;
  });
  expect(await code).toBe(1);
  await agent.untilLogged("received a second signal, exiting immediately");
});

test("idle connections do not block a graceful shutdown", async () => {
  const agent = await fleet.add();
  await agent.start();
  const callers = [agent.apiPort, agent.apiPort + 1, agent.meshPort].flatMap((port) =>
    Array.from({ length: 20 }, () => connect({ port, host: agent.address, allowHalfOpen: true })),
  );
  await Promise.all(
    callers.map((caller) =>
      once(
        caller.on("error", () => undefined),
        "connect",
      ),
    ),
  );
  expect(await agent.stop()).toBe(0);
  await agent.untilLogged("agent has stopped");
  for (const caller of callers) caller.destroy();
});

test("SIGHUP reloads the certificate without a restart", async () => {
  const own = await issueTestCertificate({ name: remaining.name });
  await writeFile(join(remaining.dir, "api-certificate.pem"), own.certificate);
  await writeFile(join(remaining.dir, "api-key.pem"), own.key);
  const { pid } = remaining;
  remaining.signal("SIGHUP");
  const { fingerprint256 } = new X509Certificate(own.certificate);
  await remaining.until("shows it", async () => {
    const socket = tlsConnect({
      port: remaining.apiPort,
      host: remaining.address,
      rejectUnauthorized: false,
    });
    await once(socket, "secureConnect");
    const shown = socket.getPeerX509Certificate();
    socket.destroy();
    return shown?.fingerprint256 === fingerprint256;
  });
  expect([remaining.running, remaining.pid]).toEqual([true, pid]);
});

test("shuts down gracefully when its terminal is closed", async () => {
  const { name, address, dir, apiPort, meshPort } = await fleet.add();
  const launcher = ["python3", "-c", "import pty, sys; pty.spawn(sys.argv[1:])"];
  const agent = new AgentProcess({ name, address, dir, apiPort, meshPort, launcher });
  await agent.start();
  const pid = Number(readFileSync(`/proc/${agent.pid}/task/${agent.pid}/children`, "utf8"));
  await agent.stop("SIGKILL"); // Killing the pty wrapper closes the agent's terminal.
  try {
    await agent.until("has removed its socket", async () => !existsSync(agent.socketPath));
  } catch (error) {
    process.kill(pid, "SIGKILL");
    throw error;
  }
});

test("a startup failure prints a one-sentence error and exits with 1", async () => {
  const { apiPort } = await fleet.add();
  const { address, meshPort } = remaining;
  const rival = new AgentProcess({
    name: "rival",
    address,
    dir: join(fleet.root, "rival"),
    apiPort,
    meshPort,
  });
  await expect(rival.start()).rejects.toThrow(`muster: mesh_listen: cannot listen: `);
  expect(rival.exitCode).toBe(1);
  rival.env["MUSTER_RAFT_TICK_MS"] = "soon";
  await expect(rival.start()).rejects.toThrow("muster: MUSTER_RAFT_TICK_MS: ");
  expect(rival.exitCode).toBe(1);
});

test("files are owner-only, except that the group can access the socket and database directories", async () => {
  const open: string[] = [];
  for (const name of await readdir(remaining.dir, { recursive: true })) {
    // The running agent may have removed a temporary file since the listing.
    const mode = statSync(join(remaining.dir, name), { throwIfNoEntry: false })?.mode ?? 0;
    if ((mode & 0o077) !== 0) open.push(`${name} ${(mode & 0o777).toString(8)}`);
  }
  // `muster.json` is written by the test, not by the agent.
  expect(open.toSorted()).toEqual(["muster.json 644", "muster.sock 660", "persist 750", "tmp 750"]);
});

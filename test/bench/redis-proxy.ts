import { execFile, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { connect, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

import { SMALL_NODE } from "#agent/host/supervision/small-node.ts";
import type { ProxyConfig, Route } from "#shared/databases/proxy/control-messages.ts";
import { cpuSeconds, privateMegabytes, residentMegabytes } from "#test/bench/process-stats.ts";
import type { Report } from "#test/bench/report.ts";
import { median, percentile } from "#test/bench/statistics.ts";
import { Bundle } from "#test/support/fleet/agent-bundle.ts";
import { freePort } from "#test/support/fleet/free-port.ts";

const HOST = "127.0.0.1";
/** Replica acknowledgments needed for a quorum, given a primary with two replicas. */
const REPLICAS = 1;
const BYTES = 100;

const bulk = (...words: readonly string[]): string =>
  `*${words.length}\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join("")}`;
const SET = { sent: bulk("SET", "key", "x".repeat(BYTES)), response: 5 };
const GET = { sent: bulk("GET", "key"), response: `$${BYTES}\r\n`.length + BYTES + 2 };
const SET_AND_WAIT = { sent: SET.sent + bulk("WAIT", String(REPLICAS), "0"), response: SET.response + 4 };

/** Measures the overhead of muster's Redis proxy against HAProxy and a direct connection. */
export async function benchRedisProxy(report: Report, runs: number, seconds: number): Promise<void> {
  await using fixture = await ProxyFixture.open();
  const { direct, haproxy, plain, safe } = fixture.ports;
  for (const clients of [1, 50]) {
    report.chapter(
      `a Redis with two replicas, ${clients} client${clients === 1 ? "" : "s"}, ${runs} runs of ${seconds} s`,
    );
    const measured = [
      ["GET, directly", direct, GET, null],
      ["GET, through HAProxy (TCP)", haproxy, GET, fixture.haproxy],
      ["GET, through muster", plain, GET, fixture.proxy],
      ["GET, through muster, safe", safe, GET, fixture.proxy],
      ["SET, directly", direct, SET, null],
      ["SET, through HAProxy (TCP)", haproxy, SET, fixture.haproxy],
      ["SET, through muster", plain, SET, fixture.proxy],
      ["SET and WAIT, directly", direct, SET_AND_WAIT, null],
      ["SET, through muster, safe", safe, SET, fixture.proxy],
    ] as const;
    for (const [what, port, exchange, through] of measured) {
      const [rates, p50s, p99s, cpus]: number[][] = [[], [], [], []];
      for (let run = 0; run < runs; run += 1) {
        const before = through === null ? 0 : cpuSeconds(through.pid ?? 0);
        const latencies = await generateLoad(port, exchange, clients, seconds);
        rates?.push(latencies.length / seconds);
        p50s?.push(percentile(latencies, 0.5));
        p99s?.push(percentile(latencies, 0.99));
        if (through !== null) cpus?.push((cpuSeconds(through.pid ?? 0) - before) / seconds);
      }
      report.row(what, median(rates ?? []), "req/s");
      report.row(`${what}, p50`, median(p50s ?? []), "ms");
      report.row(`${what}, p99`, median(p99s ?? []), "ms");
      if (through !== null) report.row(`${what}: CPU`, median(cpus ?? []), "cores");
    }
  }
  const proxies = {
    directly: direct,
    "through HAProxy (TCP)": haproxy,
    "through muster": plain,
    "through muster, safe": safe,
  };
  await compareWithRedisBenchmark(report, proxies, 3 * runs);
  report.chapter("memory afterwards");
  for (const [name, { pid = 0 }] of [
    ["muster's proxy", fixture.proxy],
    ["HAProxy", fixture.haproxy],
  ] as const) {
    report.row(name, residentMegabytes(pid), "MB of memory (RSS)");
    report.row(name, privateMegabytes(pid), "MB of it private");
  }
}

/** redis-benchmark leaves more CPU time to the proxies than `generateLoad` does, but cannot send WAIT after a write. */
async function compareWithRedisBenchmark(
  report: Report,
  ports: Record<string, number>,
  runs: number,
): Promise<void> {
  report.chapter(`redis-benchmark, 50 connections, ${runs} runs, interleaved`);
  const rates = new Map<string, number[]>();
  for (let run = 0; run < runs; run += 1) {
    for (const [how, port] of Object.entries(ports)) {
      const args = `-p ${port} -t set,get -d ${BYTES} -c 50 -n 25000 --csv`.split(" ");
      const { stdout } = await promisify(execFile)("redis-benchmark", args);
      for (const [, command, rate] of stdout.matchAll(/^"(SET|GET)","([\d.]+)"/gm))
        rates.set(`${command}, ${how}`, [...(rates.get(`${command}, ${how}`) ?? []), Number(rate)]);
    }
  }
  for (const [what, all] of rates) report.row(what, median(all), "req/s");
}

/** Repeats one request on every connection and returns each round-trip time in milliseconds. */
async function generateLoad(
  port: number,
  { sent, response }: { readonly sent: string; readonly response: number },
  clients: number,
  seconds: number,
): Promise<readonly number[]> {
  const sockets = await Promise.all(Array.from({ length: clients }, () => openSocket(port)));
  const latencies: number[] = [];
  const untilMs = performance.now() + seconds * 1000;
  await Promise.all(
    sockets.map(
      (socket) =>
        new Promise<void>((resolve, reject) => {
          let [got, fromMs] = [0, performance.now()];
          socket.on("error", reject);
          socket.on("close", () => reject(new Error("a connection has ended")));
          socket.on("data", (bytes) => {
            got += bytes.length;
            if (got < response) return;
            if (got > response) return reject(new Error(`another answer than expected: ${String(bytes)}`));
            const nowMs = performance.now();
            latencies.push(nowMs - fromMs);
            if (nowMs > untilMs) return resolve();
            [got, fromMs] = [0, nowMs];
            socket.write(sent);
          });
          socket.write(sent);
        }),
    ),
  );
  for (const socket of sockets) socket.removeAllListeners("close").destroy();
  return latencies;
}

async function openSocket(port: number): Promise<Socket> {
  const socket = connect({ host: HOST, port, noDelay: true });
  await once(socket, "connect");
  return socket;
}

/** A Redis primary with two replicas, HAProxy, and muster's proxy from the release bundle. */
class ProxyFixture implements AsyncDisposable {
  readonly ports = { direct: 0, haproxy: 0, plain: 0, safe: 0 };
  readonly #stack = new AsyncDisposableStack();
  haproxy = null as unknown as ChildProcess;
  proxy = null as unknown as ChildProcess;

  static async open(): Promise<ProxyFixture> {
    const fixture = new ProxyFixture();
    try {
      await fixture.#open();
      return fixture;
    } catch (error) {
      await fixture[Symbol.asyncDispose]();
      throw error;
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stack.disposeAsync();
  }

  async #open(): Promise<void> {
    const root = await mkdtemp(join(tmpdir(), "muster-bench-forwarding-"));
    this.#stack.defer(() => rm(root, { recursive: true }));
    const { ports } = this;
    for (const name of ["direct", "haproxy", "plain", "safe"] as const) ports[name] = await freePort();
    const replicates = ["--replicaof", HOST, String(ports.direct)];
    for (const port of [ports.direct, await freePort(), await freePort()]) {
      const own = ["--port", String(port), "--bind", HOST, "--save", "", "--repl-diskless-sync-delay", "0"];
      const directory = join(root, String(port));
      await mkdir(directory);
      this.#run("redis-server", [...own, ...(port === ports.direct ? [] : replicates)], directory);
    }
    const config = join(root, "haproxy.cfg");
    await writeFile(
      config,
      `defaults\n  mode tcp\n  timeout connect 5s\n  timeout client 1h\n  timeout server 1h\nlisten redis\n  bind ${HOST}:${ports.haproxy}\n  server master ${HOST}:${ports.direct}\n`,
    );
    this.haproxy = this.#run("haproxy", ["-db", "-f", config], root);
    const bundle = this.#stack.use(await Bundle.make());
    const [node, ...flags] = SMALL_NODE;
    this.proxy = this.#run(node, [...flags, join(bundle.dir, "forwarder-child.js")], root);
    const control = await this.#control(join(root, "control.sock"));
    this.#stack.defer(() => void control.destroy());
    const route = { target: { host: HOST, port: ports.direct }, term: 1 };
    const routes: readonly Route[] = [
      { ...route, replicaset: "plain", port: ports.plain, safe: null },
      { ...route, replicaset: "safe", port: ports.safe, safe: { replicas: REPLICAS, login: null } },
    ];
    control.write(`${JSON.stringify({ listen: [HOST], routes } satisfies ProxyConfig)}\n`);
    // A write in `safe` mode verifies the proxy, the primary and replication together.
    const { length } = await generateLoad(await this.#listening(ports.safe), SET, 1, 1);
    if (length === 0) throw new Error("nothing goes through the forwarder");
  }

  async #listening(port: number): Promise<number> {
    for (;;) {
      try {
        (await openSocket(port)).destroy();
        return port;
      } catch {
        await new Promise((resolve) => setTimeout(resolve, 50));
      }
    }
  }

  async #control(path: string): Promise<Socket> {
    for (;;) {
      const socket = connect(path);
      try {
        await once(socket, "connect");
        return socket.resume();
      } catch {
        await new Promise((resolve) => setTimeout(resolve, 50));
      }
    }
  }

  #run(program: string, args: readonly string[], cwd: string): ChildProcess {
    const child = spawn(program, args, { cwd, stdio: "ignore" });
    this.#stack.defer(async () => {
      const ended = once(child, "exit");
      if (child.kill("SIGKILL")) await ended;
    });
    return child;
  }
}

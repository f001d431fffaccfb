import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { threadCpuSeconds } from "#test/bench/process-stats.ts";
import type { ProxyFixture } from "#test/bench/proxy-fixture.ts";
import { bulk, generateLoad, GET, SET } from "#test/bench/redis-load.ts";
import type { Report } from "#test/bench/report.ts";
import { median, percentile } from "#test/bench/statistics.ts";

/** One kind of traffic. */
interface Shape {
  readonly name: string;
  /** The arguments of redis-benchmark. Null for TLS handshakes, which it cannot start all at once. */
  readonly options: string | null;
  /** Enough requests for about a second. */
  readonly requests: number;
}

const SHAPES: readonly Shape[] = [
  { name: "4 readers of 1 MB values", options: "-c 4 GET large", requests: 600 },
  { name: "50 clients with pipelines of 100 GETs", options: "-c 50 -P 100 GET key", requests: 300_000 },
  { name: "50 clients that connect for each GET", options: "-c 50 -k 0 GET key", requests: 3000 },
  { name: "bursts of 100 TLS handshakes", options: null, requests: 500 },
];
const TLS_BURSTS = fileURLToPath(new URL("./tls-bursts.ts", import.meta.url));
const LARGE_BYTES = 1_000_000;
/** The quiet client pauses between requests, or most of its samples would come from the moments without delay. */
const QUIET_PAUSE_MS = 1;
const WARM_UP_MS = 500;

/** The ways to the busy database and to the quiet one, and the proxy on each. */
function pathsOf({ ports, quietPorts, haproxy, proxy }: ProxyFixture, { options }: Shape) {
  const isTls = options === null;
  const viaHaproxy = { how: "through HAProxy", quiet: quietPorts.haproxy, pid: haproxy.pid ?? 0 };
  const viaMuster = { how: "through muster", quiet: quietPorts.plain, pid: proxy.pid ?? 0 };
  return [
    { ...viaHaproxy, port: isTls ? ports.haproxyTls : ports.haproxy },
    { ...viaMuster, port: isTls ? ports.tls : ports.plain },
    ...(isTls ? [] : [{ ...viaMuster, how: "through muster, safe", port: ports.safe }]),
  ];
}

function commandOf({ options }: Shape, port: number, requests: number): [string, string[]] {
  return options === null
    ? [process.execPath, [TLS_BURSTS, String(port), String(requests)]]
    : ["redis-benchmark", `-p ${port} -n ${requests} -q ${options}`.split(" ")];
}

async function storeValues({ ports, quietPorts }: ProxyFixture): Promise<void> {
  const oneRequest = { clients: 1, seconds: 0 };
  for (const port of [ports.direct, quietPorts.direct]) await generateLoad(port, SET, oneRequest);
  await generateLoad(
    ports.direct,
    { ...SET, sent: bulk("SET", "large", "x".repeat(LARGE_BYTES)) },
    oneRequest,
  );
}

/** Measures the throughput and the proxies' CPU time with large values, pipelines and connection churn. */
export async function measureTrafficShapes(
  report: Report,
  fixture: ProxyFixture,
  runs: number,
): Promise<void> {
  await storeValues(fixture);
  report.chapter(`large values, pipelines and connection churn, ${runs} runs, interleaved`);
  for (const shape of SHAPES) {
    const paths = pathsOf(fixture, shape).map((path) => ({
      ...path,
      rates: [] as number[],
      costs: [] as number[],
    }));
    for (let run = 0; run < runs; run += 1) {
      for (const { port, pid, rates, costs } of paths) {
        const [fromMs, before] = [performance.now(), threadCpuSeconds(pid)];
        await promisify(execFile)(...commandOf(shape, port, shape.requests));
        rates.push((shape.requests * 1000) / (performance.now() - fromMs));
        costs.push(((threadCpuSeconds(pid) - before) * 1e6) / shape.requests);
      }
    }
    for (const { how, rates, costs } of paths) {
      report.row(`${shape.name}, ${how}`, median(rates), "req/s");
      report.row(`${shape.name}, ${how}`, median(costs), "µs of CPU each");
    }
  }
}

/** Measures a quiet database's latency while the same proxy carries another database's heavy traffic. */
export async function measureNeighbors(
  report: Report,
  fixture: ProxyFixture,
  runs: number,
  seconds: number,
): Promise<void> {
  await storeValues(fixture);
  report.chapter(`GET from a quiet database beside a busy one, ${runs} runs of ${seconds} s, interleaved`);
  for (const shape of SHAPES) {
    const paths = pathsOf(fixture, shape).map((path) => ({ ...path, samples: [] as (readonly number[])[] }));
    for (let run = 0; run < runs; run += 1) {
      for (const { port, quiet, samples } of paths) {
        await using _neighbor = await startLoad(shape, port);
        samples.push(await generateLoad(quiet, GET, { clients: 1, seconds, pauseMs: QUIET_PAUSE_MS }));
      }
    }
    for (const { how, samples } of paths) {
      report.row(`beside ${shape.name}, ${how}, p50`, percentile(samples.flat(), 0.5), "ms");
      report.row(`beside ${shape.name}, ${how}, p99`, percentile(samples.flat(), 0.99), "ms");
    }
  }
}

async function startLoad(shape: Shape, port: number): Promise<AsyncDisposable> {
  const child = spawn(...commandOf(shape, port, 1000 * shape.requests), {
    stdio: "ignore",
  });
  const ended = once(child, "exit");
  await sleep(WARM_UP_MS);
  return {
    async [Symbol.asyncDispose]() {
      if (!child.kill("SIGKILL")) throw new Error(`the load of ${shape.name} ended early`);
      await ended;
    },
  };
}

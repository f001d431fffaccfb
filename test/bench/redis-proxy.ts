import { execFile } from "node:child_process";
import { promisify } from "node:util";

import { cpuSeconds, privateMegabytes, residentMegabytes } from "#test/bench/process-stats.ts";
import { ProxyFixture, REPLICAS } from "#test/bench/proxy-fixture.ts";
import { measureNeighbors, measureTrafficShapes } from "#test/bench/proxy-traffic-shapes.ts";
import { bulk, BYTES, generateLoad, GET, SET } from "#test/bench/redis-load.ts";
import type { Report } from "#test/bench/report.ts";
import { median, percentile } from "#test/bench/statistics.ts";

const SET_AND_WAIT = { sent: SET.sent + bulk("WAIT", String(REPLICAS), "0"), response: SET.response + 4 };

/** Measures the overhead of muster's Redis proxy against HAProxy and a direct connection. */
export async function benchRedisProxy(report: Report, runs: number, seconds: number): Promise<void> {
  await using fixture = await ProxyFixture.open();
  await measureRequests(report, fixture, runs, seconds);
  reportMemory(report, fixture, "memory afterwards");
  await measureTrafficShapes(report, fixture, runs);
  await measureNeighbors(report, fixture, runs, seconds);
  reportMemory(report, fixture, "memory after that heavy traffic");
}

function reportMemory(report: Report, fixture: ProxyFixture, title: string): void {
  report.chapter(title);
  for (const [name, { pid = 0 }] of [
    ["muster's proxy", fixture.proxy],
    ["HAProxy", fixture.haproxy],
  ] as const) {
    report.row(name, residentMegabytes(pid), "MB of memory (RSS)");
    report.row(name, privateMegabytes(pid), "MB of it private");
  }
}

async function measureRequests(
  report: Report,
  fixture: ProxyFixture,
  runs: number,
  seconds: number,
): Promise<void> {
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
        const latencies = await generateLoad(port, exchange, { clients, seconds });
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

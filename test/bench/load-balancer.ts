import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { writeFile } from "node:fs/promises";
import { connect, type Socket } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import { HAPROXY_DIRECTORY } from "#agent/instances/balancers/haproxy-files.ts";
import { findWorkers } from "#agent/instances/balancers/haproxy-sockets.ts";
import { proportionalMegabytes, threadCpuSeconds } from "#test/bench/process-stats.ts";
import type { Report } from "#test/bench/report.ts";
import { median } from "#test/bench/statistics.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import {
  formCluster,
  processesUnder,
  type AgentProcess,
  type TestFleet,
} from "#test/support/fleet/agent-processes.ts";

const [GROUPS, ADDRESSES, FIRST_PORT, PLAIN_PORT] = [30, 10, 8100, 8443];
const [SETTLE_S, SAMPLE_S, REQUESTS] = [12, 20, 30_000];
const TIMEOUTS = "timeout connect 3s\n  timeout client 1h\n  timeout server 1h";
/** HAProxy is also the cheapest application. */
const APP_CONFIG = `global
  nbthread 1
  maxconn 200
frontend app
  mode http
  timeout client 1h
  bind "\${INSTANCE_ADDRESS}:\${PORT}"
  timeout tarpit 1h
  http-request tarpit if { path /hold }
  http-request return status 200 content-type text/plain string ok
`;

/** Measures what a host's load balancer costs when idle, and per HTTPS request. Port 443 needs root. */
export async function benchLoadBalancer(report: Report, fleet: TestFleet, runs: number): Promise<void> {
  const agent = await fleet.add({ MUSTER_TRIAL: "on" });
  await agent.start();
  await formCluster([agent]);
  const muster = async (...words: readonly string[]): Promise<void> => {
    const { code, out, err } = await new MusterCommand(agent).run(...words);
    if (code !== 0) throw new Error(out + err);
  };
  const write = async (name: string, text: string): Promise<string> => {
    await writeFile(join(fleet.root, name), text);
    return join(fleet.root, name);
  };
  const { certificate, key } = await issueTestCertificate({ name: "sites", hosts: ["*.example.com"] });
  const pem = await write("sites.pem", certificate + key);
  await muster("secrets", "set", "cert", "--file", pem);
  const images = { app: { command: ["/usr/sbin/haproxy", "-db", "-f", await write("app.cfg", APP_CONFIG)] } };
  const connections: Socket[] = [];
  for (let n = 0; n < GROUPS; n += 1) {
    const hasAddress = n > 0 && n <= ADDRESSES;
    const group = {
      image: "app",
      memory: "32M",
      port: FIRST_PORT + n,
      health: "/",
      https: { host: `app${n}.example.com`, certificate: { secret: "cert" } },
      update: { min_healthy_s: 0 },
      ...(hasAddress && { env: { API: { address: `app${n - 1}` } } }),
    };
    const manifest = JSON.stringify({ images, scaling_groups: { [`app${n}`]: group } });
    await muster("apply", "--yes", "-f", await write("cluster.json", manifest));
    if (hasAddress) connections.push(await holdConnection(agent.address, FIRST_PORT + n));
  }

  report.chapter(
    `an idle host with ${GROUPS} groups, each with a port and a site, and ${ADDRESSES} addresses`,
  );
  await measureIdle(report, agent, `with ${ADDRESSES} old workers that each keep a connection`);
  for (const connection of connections) connection.destroy();
  // The old workers do not notice that while they wait for a response.
  for (const worker of (await findWorkers(join(agent.dir, "balancers", HAPROXY_DIRECTORY))).slice(1))
    process.kill(Number(worker.pid));
  await measureIdle(report, agent, "on this host");
  await muster("config", "set", "balancer_threads=4");
  await measureIdle(report, agent, "with 4 threads, as on any larger host");
  await muster("config", "set", "balancer_threads=0");

  const { instances } = (await agent.get("/muster/v1/elastic-clusters/app0")).json as {
    instances: { address: string }[];
  };
  const plainConfig = `defaults\n  mode http\n  ${TIMEOUTS}
listen site\n  bind ${agent.address}:${PLAIN_PORT} ssl crt ${pem} alpn h2,http/1.1\n  server app ${instances[0]?.address}\n`;
  const plain = spawn("haproxy", ["-db", "-f", await write("plain.cfg", plainConfig)], { stdio: "ignore" });
  try {
    await sleep(2000);
    report.chapter(`HAProxy's CPU time per HTTPS request, 20 clients, ${2 * runs} runs, interleaved`);
    for (const [protocol, flags] of [
      ["HTTP/1.1", ["--h1"]],
      ["HTTP/2", []],
    ] as const) {
      const [own, others]: [number[], number[]] = [[], []];
      for (let run = 0; run < 2 * runs; run += 1) {
        own.push(await cpuPerRequest(await balancerPids(agent), `${agent.address}:443`, flags));
        others.push(await cpuPerRequest([plain.pid ?? 0], `${agent.address}:${PLAIN_PORT}`, flags));
      }
      report.row(`${protocol}, muster`, median(own), "µs");
      report.row(`${protocol}, a minimal configuration`, median(others), "µs");
    }
  } finally {
    plain.kill();
  }
}

/** Starts a request to which the application does not respond, so that the current worker outlasts the next reload. */
async function holdConnection(host: string, port: number): Promise<Socket> {
  const socket = connect(port, host).on("error", () => {});
  await once(socket, "connect");
  socket.write("GET /hold HTTP/1.1\r\nHost: app\r\n\r\n");
  return socket;
}

const balancerPids = (agent: AgentProcess) => processesUnder(join(agent.dir, "balancers"));
const total = (pids: readonly number[], of: (pid: number) => number) =>
  pids.reduce((sum, pid) => sum + of(pid), 0);

async function measureIdle(report: Report, agent: AgentProcess, what: string): Promise<void> {
  await sleep(SETTLE_S * 1000);
  const pids = await balancerPids(agent);
  const before = total(pids, threadCpuSeconds);
  await sleep(SAMPLE_S * 1000);
  report.row(what, pids.length, "processes");
  report.row(what, total(pids, proportionalMegabytes), "MB of memory (PSS)");
  report.row(what, ((total(pids, threadCpuSeconds) - before) / SAMPLE_S) * 100, "% of a core");
}

async function cpuPerRequest(pids: readonly number[], at: string, flags: readonly string[]): Promise<number> {
  const before = total(pids, threadCpuSeconds);
  const args = [
    ...flags,
    "-c",
    "20",
    "-n",
    String(REQUESTS),
    `--connect-to=${at}`,
    "https://app0.example.com/",
  ];
  const { stdout } = await promisify(execFile)("h2load", args);
  if (!stdout.includes(`${REQUESTS} 2xx`)) throw new Error(`requests have failed: ${stdout}`);
  return ((total(pids, threadCpuSeconds) - before) / REQUESTS) * 1e6;
}

import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";

import { AUTH, type AgentProcess, TestFleet } from "#test/support/fleet/agent-processes.ts";
import { comparedBuilds, type ComparisonOptions } from "#test/bench/compared-builds.ts";
import { systemdUnitEnv } from "#test/bench/fleet-setup.ts";
import { cpuSeconds } from "#test/bench/process-stats.ts";
import { RawConnection, requestText } from "#test/bench/raw-http-client.ts";
import type { Report } from "#test/bench/report.ts";

const CLIENTS = 32;
/** More nodes than a three-host test cluster can register. */
const MANY_NODES = 1000;
/** A shared machine's speed can halve from one second to the next, so the targets take short turns. */
const TURN_SECONDS = 0.2;
const WARM_UP_SECONDS = 2;

interface ReadTarget {
  readonly what: string;
  readonly server: { readonly plainUrl: string; readonly pid: number };
  readonly auth: string;
}

/** Measures listing all registered nodes: three in a real cluster, then many in a synthetic registry. */
export async function benchReads(report: Report, options: ComparisonOptions): Promise<void> {
  const { runs, seconds, commits } = options;
  report.chapter(
    `reads of all registered database nodes, ${CLIENTS} clients, ${runs * seconds} s each, in turns of ${TURN_SECONDS} s`,
  );
  await using stack = new AsyncDisposableStack();
  const targets: ReadTarget[] = [];
  for (const [name, { dir, main }] of await comparedBuilds(stack, commits)) {
    const fleet = stack.use(await TestFleet.create({ main, env: systemdUnitEnv(join(dir, "compiled")) }));
    const agents = await fleet.startCluster(3);
    await registerOwnNodes(agents);
    targets.push({ what: `${name}, 3 nodes`, server: agents[0] as AgentProcess, auth: AUTH });
  }
  await withServer(new URL("registry-server.ts", import.meta.url), [MANY_NODES], (server) =>
    measure(
      report,
      [...targets, { what: `muster, ${MANY_NODES} nodes`, server, auth: "admin:secret" }],
      options,
    ),
  );
}

/** Reports requests per second, and per second of agent CPU time as the throughput of one core. */
async function measure(
  report: Report,
  targets: readonly ReadTarget[],
  { runs, seconds }: ComparisonOptions,
): Promise<void> {
  for (const target of targets) await generateLoad(target, WARM_UP_SECONDS);
  const totals = targets.map((target) => ({ target, responses: 0, cpu: 0 }));
  const turns = Math.ceil((runs * seconds) / TURN_SECONDS);
  for (let turn = 0; turn < turns; turn += 1) {
    // Alternate the order, so that no target always follows the same one.
    for (const total of turn % 2 === 0 ? totals : totals.toReversed()) {
      const before = cpuSeconds(total.target.server.pid);
      total.responses += await generateLoad(total.target, TURN_SECONDS);
      total.cpu += cpuSeconds(total.target.server.pid) - before;
    }
  }
  for (const { target, responses, cpu } of totals) {
    report.row(target.what, responses / (turns * TURN_SECONDS), "req/s");
    report.row(`${target.what}, per core-second of the agent`, responses / cpu, "req");
  }
}

async function generateLoad({ server, auth }: ReadTarget, seconds: number): Promise<number> {
  const request = requestText("GET", "/api/v1/registry/node", auth);
  const connections = await Promise.all(
    Array.from({ length: CLIENTS }, () => RawConnection.open(server.plainUrl)),
  );
  const until = performance.now() + seconds * 1000;
  let responses = 0;
  await Promise.all(
    connections.map(async (connection) => {
      while (performance.now() < until) {
        const status = await connection.exchange(request);
        if (status !== 200) throw new Error(`status ${status}`);
        responses += 1;
      }
    }),
  );
  for (const connection of connections) connection.close();
  return responses;
}

/** Runs `work` against a child process that serves the real API over a single-node registry. */
export async function withServer(
  main: URL,
  sizes: readonly number[],
  work: (agent: { readonly plainUrl: string; readonly pid: number }) => Promise<void>,
): Promise<void> {
  const server = spawn(process.execPath, [main.pathname, ...sizes.map(String)], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  const ended = once(server, "exit");
  try {
    const [output] = (await Promise.race([once(server.stdout, "data"), ended])) as [unknown];
    if (!Buffer.isBuffer(output)) throw new Error("the registry's server ended at start");
    const agent = { plainUrl: output.toString().trim(), pid: server.pid ?? Number.NaN };
    await work(agent);
  } finally {
    server.stdin.end();
    await ended;
  }
}

/** Registers the hosts' own nodes, because only detected nodes can be registered. */
async function registerOwnNodes(agents: readonly AgentProcess[]): Promise<void> {
  const [first] = agents as [AgentProcess];
  const zone = (await first.post("/api/v1/zone", { name: "bench" })).json.data.id as number;
  const detected = (await first.get("/api/v1/registry/nodes/new")).json.data as {
    uuid: string;
    hostname: string;
  }[];
  for (const { uuid, hostname } of detected) {
    const uri = `${hostname}:3301`;
    const body = { zone_id: zone, uuid, uri, user: "user1:pass1", cfg: { listen: "0.0.0.0:3301" } };
    const response = await first.post("/api/v1/registry/node", body);
    if (response.status !== 200) throw new Error(response.text);
  }
}

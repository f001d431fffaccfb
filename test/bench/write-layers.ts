import type { Profiler } from "node:inspector";

import { Inspector, sourceOf } from "#test/bench/inspector.ts";
import { runLoad } from "#test/bench/load-generator.ts";
import type { Report } from "#test/bench/report.ts";
import { startVoters } from "#test/bench/write-target.ts";
import type { TestFleet } from "#test/support/fleet/agent-processes.ts";

const WARM_UP_S = 8;

/** The layers of a write, by source file. The first match counts. */
const LAYERS: readonly (readonly [name: string, sources: RegExp])[] = [
  ["gate and login", /agent\/api\/(auth\/|http\/access-control)/],
  ["parsing and validation", /body-parser|schema-validation|decode-command|secure-json-parse|\/ajv\//],
  ["request deduplication", /command-deduplication|idempotency-keys|pending-commands/],
  ["encoding of the command", /registry\/writes\/|wiring\/api-commands/],
  ["state hash", /state-hash/],
  ["audit entry", /append-audit-entry|audit-context/],
  ["watchers", /change-listeners/],
  ["log lines and metrics", /agent\/telemetry\/|request-log|request-metrics|\/pino|prom-client/],
  ["reducer", /shared\/registry\/(reducers|apply-entry|permissions|record-versions)|state\/state-machine/],
  ["journal, LevelDB and snapshots", /cluster\/store\/|registry\/snapshots\/|snapshot-codec|-level\//],
  ["mesh streams", /agent\/cluster\/mesh\/|libp2p|uint8arraylist/],
  ["Raft", /cluster\/consensus\/|agent\/cluster\/registry\//],
  ["route and other hooks", /agent\/api\//],
  ["Fastify and Node's HTTP server", /fastify|find-my-way|node:_http/],
  ["garbage collection", /^\(garbage collector\)/],
];
const REST = "event loop, socket reads and the rest";

/**
 * Divides the time of the leader's main thread among the layers of a write. A sample belongs to the innermost stack frame
 * that is in a layer, so helper functions and system calls count for their caller.
 */
export async function benchWriteLayers(report: Report, fleet: TestFleet, seconds: number): Promise<void> {
  const { agent, request } = await (await startVoters(fleet))();
  using inspector = await Inspector.attach(agent);
  report.chapter(`the leader's main thread per write, profiled for ${seconds} s`);
  for (const clients of [1, 64]) {
    await runLoad(request, clients, WARM_UP_S);
    const { result, profile } = await inspector.profile(() => runLoad(request, clients, seconds));
    for (const [layer, microseconds] of timeByLayer(profile))
      report.row(layer, microseconds / result.latencies.length, `µs, ${clients} at once`);
  }
}

function timeByLayer({ nodes, samples = [], startTime, endTime }: Profiler.Profile): Map<string, number> {
  const layerOf = new Map<number, string>();
  // A profile lists each node before its children.
  for (const { id, callFrame, children = [] } of nodes) {
    const source = sourceOf(callFrame);
    const layer = LAYERS.find(([, sources]) => sources.test(source))?.[0] ?? layerOf.get(id) ?? REST;
    if (callFrame.functionName !== "(idle)") for (const one of [id, ...children]) layerOf.set(one, layer);
    else layerOf.delete(id);
  }
  const times = new Map([...LAYERS.map(([name]) => name), REST].map((name) => [name, 0]));
  for (const id of samples) {
    const layer = layerOf.get(id);
    if (layer !== undefined)
      times.set(layer, (times.get(layer) ?? 0) + (endTime - startTime) / samples.length);
  }
  return times;
}

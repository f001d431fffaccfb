import { type AgentProcess, AUTH, leaderOf } from "#test/support/fleet/agent-processes.ts";
import type { Report } from "#test/bench/report.ts";
import { median, percentile } from "#test/bench/statistics.ts";

const WRITES = 200;
const PAUSE_MS = 20;

/** Measures how long each sequential write at the leader takes to appear in every agent's event stream. */
export async function benchReplicationLatency(
  report: Report,
  agents: readonly AgentProcess[],
): Promise<void> {
  const size = agents.length;
  report.chapter(`a write → visible on all of ${size} agents, as processes, ${WRITES} writes`);
  const arrivals = new Map<number, number[]>();
  let notifyArrival: () => void = () => undefined;
  const stop = new AbortController();
  await Promise.all(
    agents.map((agent) =>
      subscribeToEvents(agent, stop.signal, (index) => {
        arrivals.set(index, [...(arrivals.get(index) ?? []), performance.now()]);
        notifyArrival();
      }),
    ),
  );
  const leader = await leaderOf(agents);
  const acknowledged: number[] = [];
  const everywhere: number[] = [];
  for (let n = 0; n < WRITES; n += 1) {
    const start = performance.now();
    const response = await leader.post("/api/v1/zone", { name: `spread ${n}` });
    acknowledged.push(performance.now() - start);
    const index = Number(response.headers["x-muster-index"]);
    while ((arrivals.get(index)?.length ?? 0) < size) {
      await new Promise<void>((resolve) => {
        notifyArrival = resolve;
      });
    }
    everywhere.push(Math.max(...(arrivals.get(index) ?? [])) - start);
    await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
  }
  stop.abort();
  report.row("acknowledged, p50", median(acknowledged), "ms");
  report.row("visible on all, p50", median(everywhere), "ms");
  report.row("visible on all, p99", percentile(everywhere, 0.99), "ms");
}

/** Reads an agent's event stream in the background. Resolves once the stream is open. */
async function subscribeToEvents(
  agent: AgentProcess,
  signal: AbortSignal,
  onIndex: (index: number) => void,
): Promise<void> {
  const authorization = `Basic ${Buffer.from(AUTH).toString("base64")}`;
  const response = await fetch(`${agent.plainUrl}/muster/v1/events`, { headers: { authorization }, signal });
  const { body } = response;
  if (!response.ok || body === null) throw new Error(`events: ${response.status}`);
  const read = async (): Promise<void> => {
    let rest = "";
    for await (const chunk of body.pipeThrough(new TextDecoderStream())) {
      const lines = (rest + chunk).split("\n");
      rest = lines.pop() ?? "";
      for (const line of lines) {
        if (!line.startsWith("data: ")) continue;
        const event = JSON.parse(line.slice(6)) as { index?: number; changes?: unknown };
        if (event.index !== undefined) onIndex(event.index);
      }
    }
  };
  void read().catch((error: unknown) => {
    if (!signal.aborted) throw error;
  });
}

import { Counter, Gauge, type Metric } from "prom-client";

import type { BalancerTraffic } from "#agent/ports/instances.ts";

type Sample = readonly [labels: { readonly status?: string }, value: number];

const METRICS: readonly (readonly [
  name: string,
  help: string,
  samplesOf: (one: BalancerTraffic) => readonly Sample[],
])[] = [
  [
    "muster_balancer_requests_total",
    "Requests for a workload at this host's load balancer, or connections if it does not speak HTTP.",
    ({ requests }) => [[{}, requests]],
  ],
  [
    "muster_balancer_responses_total",
    "HTTP responses by class of status, including those of the load balancer itself.",
    ({ responses }) => Object.entries(responses).map(([status, count]) => [{ status }, count]),
  ],
  [
    "muster_balancer_errors_total",
    "Requests for which no instance could be reached, or whose response was invalid or incomplete.",
    ({ errors }) => [[{}, errors]],
  ],
  [
    "muster_balancer_response_mean_seconds",
    "Mean time until an instance's response headers, over about the last 1,024 requests.",
    ({ responseMs }) => (responseMs ? [[{}, responseMs.mean / 1000]] : []),
  ],
  [
    "muster_balancer_response_max_seconds",
    "Longest time until an instance's response headers since the load balancer last reloaded.",
    ({ responseMs }) => (responseMs ? [[{}, responseMs.max / 1000]] : []),
  ],
];

/** Exports the traffic of this host's load balancer. A reload resets the counters. */
export function balancerMetrics(read: () => Promise<readonly BalancerTraffic[]>): readonly Metric[] {
  // A scrape collects all metrics at once, so they share one reading.
  let reading: Promise<readonly BalancerTraffic[]> | null = null;
  const traffic = () => (reading ??= read().finally(() => (reading = null)));
  return METRICS.map(([name, help, samplesOf]) => {
    const own = { name, help, labelNames: ["name", "entrance", "status"], registers: [], collect };
    const metric = name.endsWith("_total") ? new Counter(own) : new Gauge(own);
    async function collect(): Promise<void> {
      const all = await traffic();
      metric.reset();
      for (const one of all)
        for (const [labels, value] of samplesOf(one))
          metric.inc({ name: one.name, entrance: one.entrance, ...labels }, value);
    }
    return metric;
  });
}

import { Counter, Gauge, type Metric } from "prom-client";

import type { LocalPorts } from "#agent/ports/database-proxy.ts";

/** Returns traffic metrics for replica set ports, as last reported by the proxy. A proxy restart resets them. */
export function proxyMetrics(local: Pick<LocalPorts, "ports">): readonly Metric[] {
  const labelNames = ["replicaset", "port"] as const;
  const connections = new Gauge({
    name: "muster_forwarded_connections",
    help: "Connections of applications to the port of a replica set on this host.",
    labelNames,
    registers: [],
    collect() {
      this.reset();
      for (const { replicaset, port, open } of local.ports) this.set({ replicaset, port }, open);
    },
  });
  const counter = (name: string, help: string, of: "taken" | "refused" | "sent" | "got"): Metric =>
    new Counter({
      name,
      help,
      labelNames,
      registers: [],
      collect() {
        this.reset();
        for (const { replicaset, port, ...counters } of local.ports)
          this.inc({ replicaset, port }, counters[of]);
      },
    });
  return [
    connections,
    counter("muster_forwarded_connections_taken_total", "Connections that have come to this port.", "taken"),
    counter(
      "muster_forwarded_connections_refused_total",
      "Connections for which there was no room, or no database that takes writes in time.",
      "refused",
    ),
    counter("muster_forwarded_sent_bytes_total", "What applications have sent to this port.", "sent"),
    counter(
      "muster_forwarded_received_bytes_total",
      "What applications have received from this port.",
      "got",
    ),
  ];
}

import { Counter, Gauge, type Metric } from "prom-client";

import type { InstanceUsage } from "#agent/ports/instances.ts";

type UsageField = Exclude<keyof InstanceUsage, "uuid">;

const METRICS: Readonly<Record<UsageField, readonly [name: string, help: string]>> = {
  memory: ["muster_instance_memory_bytes", "What an instance of this host has in memory."],
  processor: ["muster_instance_cpu_seconds_total", "Processor time that it has taken since its start."],
  stored: ["muster_instance_disk_used_bytes", "What its disks take, unless hosts share them."],
  read: ["muster_instance_disk_read_bytes_total", "What it has read from disks."],
  written: ["muster_instance_disk_written_bytes_total", "What it has written to disks."],
  received: ["muster_instance_network_received_bytes_total", "What it has received from the network."],
  sent: ["muster_instance_network_sent_bytes_total", "What it has sent to the network."],
};

/** Exports local instances' last measured usage. The label is `name` because Prometheus reserves `instance`. */
export function instanceMetrics(
  usage: () => readonly (InstanceUsage & { readonly name: string })[],
): readonly Metric[] {
  return Object.entries(METRICS).map(([field, [name, help]]) => {
    const own = { name, help, labelNames: ["name"], registers: [], collect };
    const metric = name.endsWith("_total") ? new Counter(own) : new Gauge(own);
    function collect(): void {
      metric.reset();
      for (const { name: instance, [field as UsageField]: value } of usage())
        if (value !== undefined) metric.inc({ name: instance }, value);
    }
    return metric;
  });
}

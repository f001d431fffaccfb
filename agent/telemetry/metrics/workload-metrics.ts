import { Counter, Gauge, type Metric } from "prom-client";

import type { Clock } from "#agent/ports/clock.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { LocalServices } from "#agent/ports/services.ts";
import { instanceViews, type InstanceView } from "#shared/instances/status-views.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";
import { BucketCounts, RoutedBuckets } from "#shared/model/sharding.ts";
import { knownAlertCode } from "#shared/model/vshard-alert-codes.ts";
import { serviceClusters } from "#shared/services/service-cluster-views.ts";
import { databaseOfReplica } from "#shared/registry/queries/databases.ts";

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly membership: Membership;
  readonly clock: Pick<Clock, "now">;
  readonly services: Pick<LocalServices, "reports">;
  /** Returns the status of this host's databases, or an empty list on timeout. Never rejects. */
  readonly databases: () => Promise<readonly EngineStatus[]>;
}

/** Extracts a metric value. Undefined means unknown, and the series is omitted. */
type MetricReader = (status: EngineStatus) => number | boolean | undefined;

const DATABASE_METRICS: readonly (readonly [name: string, help: string, read: MetricReader])[] = [
  ["up", "1 while a database of this host answers.", ({ report }) => report !== null],
  ["takes_writes", "1 while it takes the writes of its replica set.", ({ report }) => report?.takesWrites],
  [
    "data_bytes",
    "The size of its data: in memory, or on disk for PostgreSQL.",
    ({ report }) => report?.dataBytes,
  ],
  ["wal_bytes", "The size of a PostgreSQL's WAL.", ({ report }) => report?.storage?.walBytes],
  [
    "disk_reserved_bytes",
    "The space that a PostgreSQL reserves for data and WAL.",
    ({ report }) => report?.storage?.reservedBytes,
  ],
  [
    "disk_free_bytes",
    "The free space of a PostgreSQL's file system.",
    ({ report }) => report?.storage?.freeBytes,
  ],
  [
    "unreplayed_bytes",
    "WAL that a PostgreSQL replica has yet to replay.",
    ({ report }) => report?.storage?.unreplayedBytes,
  ],
  [
    "transaction_id_age",
    "The age of a PostgreSQL's oldest unfrozen transaction or multixact ID.",
    ({ report }) => report?.storage?.transactionIdAge,
  ],
  ["connections", "Its connections.", ({ report }) => report?.connections],
  [
    "requests_total",
    "Requests since its start, where its engine counts them. Transactions for PostgreSQL.",
    ({ report }) => report?.counts?.requests ?? report?.storage?.transactions,
  ],
  [
    "replication_lag_seconds",
    "The longest lag on its links to other copies, where its engine tells it.",
    ({ report }) => {
      const lags = report?.replication.flatMap(({ lagS }) => lagS ?? []) ?? [];
      return lags.length === 0 ? undefined : Math.max(...lags);
    },
  ],
];

/** Extracts a metric's values, each with its value of the metric's own label. Values with the same label add up. */
type SeriesReader = (report: EngineReport) => readonly (readonly [label: string, value: number])[];

const SHARDING_METRICS: readonly (readonly [
  name: string,
  help: string,
  label: string,
  read: SeriesReader,
])[] = [
  [
    "buckets",
    "Buckets of a shard whose primary is on this host. The active ones include the pinned ones.",
    "state",
    ({ takesWrites, sharding }) =>
      takesWrites && sharding?.storage ? countsIn(BucketCounts, sharding.buckets?.counts) : [],
  ],
  [
    "router_buckets",
    "Buckets as a router on this host sees them.",
    "state",
    ({ sharding }) => countsIn(RoutedBuckets, sharding?.router),
  ],
  [
    "alerts",
    "Alerts that vshard raises on a storage or router of this host. Unknown codes count as OTHER.",
    "code",
    ({ sharding }) => sharding?.alerts.map(({ code }) => [knownAlertCode(code), 1]) ?? [],
  ],
];

/** Returns only the counts that the schema names, because a workload can report any others. */
function countsIn(
  schema: { readonly properties: object },
  counts: Readonly<Record<string, number>> = {},
): [string, number][] {
  return Object.entries(counts).filter(([state]) => Object.hasOwn(schema.properties, state));
}

const INSTANCE_STATES = {
  running: "running",
  ADMIN_down: "stopped",
  ADMIN_offline: "stopped",
  USER_down: "stopped",
  ERROR_up: "failed",
  ERROR_down: "failed",
  ERROR_wrongnode: "failed",
  ERROR_nodedown: "host_down",
  ERROR_nodeoffline: "host_down",
} as const satisfies Record<InstanceView["status"], string>;

/** Database, instance and service metrics. Per-name series cover only this host, to bound cardinality. */
export function workloadMetrics(deps: Deps): readonly Metric[] {
  const { registry, membership, clock, services } = deps;
  return [
    ...databaseMetrics(deps),
    byState("muster_instances", "Instances of the cluster.", Object.values(INSTANCE_STATES), () =>
      instanceViews({ registry: registry.state, membership }).map(({ status }) => INSTANCE_STATES[status]),
    ),
    byState("muster_service_clusters", "Clusters of services.", ["up", "down", "disabled"], () =>
      serviceClusters(registry.state, membership, clock.now()).map((one) =>
        one.disabled ? "disabled" : one.state,
      ),
    ),
    new Gauge({
      name: "muster_service_up",
      help: "1 while a service of this host passes its check, also with a warning.",
      labelNames: ["name", "service_cluster"],
      registers: [],
      collect() {
        this.reset();
        for (const { name, cluster, state } of services.reports())
          this.set({ name, service_cluster: cluster ?? "" }, state === "fail" ? 0 : 1);
      },
    }),
  ];
}

function byState(
  name: string,
  help: string,
  states: readonly string[],
  now: () => readonly string[],
): Metric {
  return new Gauge({
    name,
    help: `${help} Every agent tells of all.`,
    labelNames: ["state"],
    registers: [],
    collect() {
      const found = Map.groupBy(now(), (state) => state);
      for (const state of states) this.set({ state }, found.get(state)?.length ?? 0);
    },
  });
}

function databaseMetrics({ registry, databases }: Deps): readonly Metric[] {
  const labelsOf = (node: string) => {
    const { name = "", id = "" } = databaseOfReplica(registry.state, node) ?? {};
    return { database: name, replicaset: id, node };
  };
  // All metrics of a scrape are collected together and share one database query.
  let pendingQuery: Promise<readonly (readonly [ReturnType<typeof labelsOf>, EngineStatus])[]> | null = null;
  const query = () =>
    (pendingQuery ??= databases().then((all) => {
      pendingQuery = null;
      return all.map((status) => [labelsOf(status.uuid), status] as const);
    }));
  const labelNames = ["database", "replicaset", "node"];
  const general = DATABASE_METRICS.map(([name, help, read]) => {
    const own = { name: `muster_database_${name}`, help, labelNames, registers: [], collect };
    const metric = name.endsWith("_total") ? new Counter(own) : new Gauge(own);
    async function collect(): Promise<void> {
      const all = await query();
      metric.reset();
      for (const [labels, status] of all) {
        const value = read(status);
        if (value !== undefined) metric.inc(labels, Number(value));
      }
    }
    return metric;
  });
  const sharding = SHARDING_METRICS.map(
    ([name, help, label, read]) =>
      new Gauge({
        name: `muster_sharding_${name}`,
        help,
        labelNames: [...labelNames, label],
        registers: [],
        async collect() {
          const all = await query();
          this.reset();
          for (const [labels, { report }] of all)
            for (const [key, value] of report === null ? [] : read(report))
              this.inc({ ...labels, [label]: key }, value);
        },
      }),
  );
  return [...general, ...sharding];
}

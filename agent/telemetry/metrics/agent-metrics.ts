import { Counter, Gauge, Histogram, Registry as PromRegistry, type Metric } from "prom-client";

import type { BackupHealth } from "#agent/ports/registry-backup.ts";
import type { Bootstrap } from "#agent/ports/bootstrap.ts";
import type { DatabaseBackups, SetBackupStatus } from "#agent/ports/database-backups.ts";
import type { ServedCertificate } from "#agent/ports/credentials.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { CompletedRequest, Metrics } from "#agent/ports/metrics.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Split } from "#shared/cluster/bootstrap/split-brain.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import { membersBlockingLevel, nextLevelOf } from "#shared/registry/queries/rules-level-blockers.ts";
import { registrationCounts } from "#shared/registry/queries/staged-changes.ts";

/** Request latency buckets. Most reads take under 1 ms, most writes under 10 ms. */
const SECONDS_BUCKETS = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10];
/** Per-route histograms use few buckets, because there are hundreds of routes. */
const ROUTE_BUCKETS = [0.005, 0.025, 0.1, 0.5, 2.5];
const REQUEST_BATCH_SIZE = 100;
const BOOTSTRAP_STATES = ["idle", "initiated", "running", "error", "completed"] as const;
const JOB_STATUSES = ["queued", "waiting", "running", "canceling"] as const;
const LIVENESS = ["alive", "suspect", "dead", "left", "unknown"] as const;

interface Deps {
  readonly registry: Pick<Registry, "state" | "status">;
  readonly membership: Pick<Membership, "view" | "isAlive" | "self">;
  readonly bootstrap: Pick<Bootstrap, "state">;
  readonly transport: Pick<Transport, "self" | "connected">;
  readonly backups: BackupHealth;
  readonly databaseBackups: Pick<DatabaseBackups, "statuses">;
  readonly certificate: ServedCertificate;
  readonly split: { readonly current: Split | null };
  /** Metrics maintained by other components. */
  readonly others: readonly Metric[];
}

/**
 * Prometheus metrics with OpenMetrics names (unit last, counters ending in `_total`). Values are collected at scrape
 * time, except for the request metrics.
 */
export class AgentMetrics implements Metrics {
  readonly #deps: Deps;
  readonly #all = new PromRegistry();
  readonly #requests: Counter<"dialect" | "method" | "status">;
  readonly #seconds: Histogram<"dialect">;
  readonly #routeSeconds = new Histogram({
    name: "muster_http_route_duration_seconds",
    help: "Time of the answered requests of each route that has been asked.",
    labelNames: ["method", "route"],
    buckets: ROUTE_BUCKETS,
    registers: [this.#all],
  });
  readonly #routeErrors = new Counter({
    name: "muster_http_route_errors_total",
    help: "Requests of a route that were answered with 4xx, and with 5xx.",
    labelNames: ["method", "route", "class"],
    registers: [this.#all],
  });
  /** Completed API requests not yet counted in the metrics. Counting in batches is much cheaper than singly. */
  #uncounted: CompletedRequest[] = [];

  constructor(deps: Deps, options: { readonly version: string }) {
    this.#deps = deps;
    this.#requests = new Counter({
      name: "muster_http_requests_total",
      help: "Answered requests of the REST API.",
      labelNames: ["dialect", "method", "status"],
      registers: [this.#all],
    });
    this.#seconds = new Histogram({
      name: "muster_http_request_duration_seconds",
      help: "Time from a request's first byte to the end of its answer.",
      labelNames: ["dialect"],
      buckets: SECONDS_BUCKETS,
      registers: [this.#all],
    });
    const build = new Gauge({
      name: "muster_build_info",
      help: "Always 1; the version is in the label.",
      labelNames: ["version"],
      registers: [this.#all],
    });
    build.set({ version: options.version }, 1);
    this.#process();
    this.#bootstrap();
    this.#registry();
    this.#backups();
    this.#databaseBackups();
    this.#certificate();
    this.#members();
    this.#peers();
    this.#jobs();
    for (const metric of deps.others) this.#all.registerMetric(metric);
  }

  get contentType(): string {
    return this.#all.contentType;
  }

  render(): Promise<string> {
    this.#flushRequests();
    return this.#all.metrics();
  }

  recordRequest(request: CompletedRequest): void {
    this.#uncounted.push(request);
    if (this.#uncounted.length >= REQUEST_BATCH_SIZE) this.#flushRequests();
  }

  #flushRequests(): void {
    for (const { dialect, method, route, status, seconds } of this.#uncounted) {
      this.#requests.inc({ dialect, method, status: String(status) });
      this.#seconds.observe({ dialect }, seconds);
      if (route === undefined) continue;
      this.#routeSeconds.observe({ method, route }, seconds);
      if (status >= 400) this.#routeErrors.inc({ method, route, class: status < 500 ? "4xx" : "5xx" });
    }
    this.#uncounted = [];
  }

  #gauge(name: string, help: string, value: () => number | null): void {
    this.#all.registerMetric(
      new Gauge({
        name,
        help,
        registers: [],
        collect() {
          const now = value();
          // Omit a gauge whose value is unknown instead of reporting 0.
          if (now === null) this.remove();
          else this.set(now);
        },
      }),
    );
  }

  /** Registers a gauge with one label. `fill` sets all its series at each scrape. */
  #gaugeBy(label: string, name: string, help: string, fill: (gauge: Gauge) => void): void {
    const gauge: Gauge = new Gauge({ name, help, labelNames: [label], registers: [this.#all], collect });
    function collect(): void {
      gauge.reset();
      fill(gauge);
    }
  }

  #counter(name: string, help: string, total: () => number): void {
    const counter: Counter = new Counter({ name, help, registers: [this.#all], collect });
    function collect(): void {
      counter.reset();
      counter.inc(total());
    }
  }

  #process(): void {
    this.#gauge("process_resident_memory_bytes", "Resident memory of the agent.", () =>
      process.memoryUsage.rss(),
    );
    const startedAt = Date.now() / 1000 - process.uptime();
    this.#gauge("process_start_time_seconds", "When the agent started, since the epoch.", () => startedAt);
    this.#counter("process_cpu_seconds_total", "CPU time of the agent, user and system.", () => {
      const { user, system } = process.cpuUsage();
      return (user + system) / 1e6;
    });
    const { membership } = this.#deps;
    this.#gauge(
      "muster_event_loop_delay_seconds",
      "The latest that any timer of the membership protocol came within the last 10 to 20 s.",
      () => membership.self().loopDelayMs / 1000,
    );
    this.#gauge(
      "muster_local_health_score",
      "0 (well) to 8: by so many times this agent's own timeouts are stretched (Lifeguard).",
      () => membership.self().score,
    );
  }

  #bootstrap(): void {
    const { bootstrap } = this.#deps;
    this.#gaugeBy(
      "state",
      "muster_bootstrap_state",
      "1 for the state that this host's bootstrap is in.",
      (gauge) => {
        for (const state of BOOTSTRAP_STATES) gauge.set({ state }, bootstrap.state.name === state ? 1 : 0);
      },
    );
  }

  #registry(): void {
    const { registry, transport } = this.#deps;
    const status = (): ReturnType<Registry["status"]> => registry.status();
    const gauge = (name: string, help: string, value: () => number | null): void =>
      this.#gauge(`muster_registry_${name}`, help, value);
    gauge("leader", "1 on the agent that leads.", () => (status().role === "leader" ? 1 : 0));
    gauge("voter", "1 on an agent that votes.", () =>
      status().config.voters.includes(transport.self) ? 1 : 0,
    );
    gauge("voters", "Agents that vote.", () => status().config.voters.length);
    gauge("term", "Term of consensus, as this agent knows it.", () => status().term);
    gauge("applied_index", "Index of the last log entry applied here.", () => status().applied);
    gauge("commit_index", "Index of the last log entry known here as committed.", () => status().commit);
    gauge(
      "age_seconds",
      "Age of what is served here; +Inf while a member does not know it, absent outside a cluster.",
      () => {
        const { ageMs } = status();
        if (ageMs !== null) return ageMs / 1000;
        return this.#deps.bootstrap.state.name === "completed" ? Infinity : null;
      },
    );
    gauge("writable", "1 while writes can succeed, as far as this agent knows.", () => {
      const { quorum, diskFull } = status();
      return quorum && diskFull === undefined ? 1 : 0;
    });
    gauge("disk_full", "1 while this agent can or will write no more for want of room.", () =>
      status().diskFull === undefined ? 0 : 1,
    );
    gauge("halted", "1 once nothing is applied here any more; the log and the status say why.", () =>
      status().halted === null ? 0 : 1,
    );
    gauge("quarantined", "1 while what is held here is not what the others hold.", () =>
      status().quarantined ? 1 : 0,
    );
    gauge("level", "Level of the rules that all members go by.", () => registry.state.level);
    this.#heldBack();
    gauge("zones", "Zones.", () => registrationCounts(registry.state).zones);
    gauge("nodes", "Registered nodes.", () => registrationCounts(registry.state).nodes);
  }

  #heldBack(): void {
    const { registry } = this.#deps;
    this.#gaugeBy(
      "member",
      "muster_registry_level_held_back",
      "1 for each member whose program does not know the next level.",
      (gauge) => {
        const { state } = registry;
        if (state.level >= SUPPORTED_LEVEL) return;
        for (const { name } of membersBlockingLevel(state, nextLevelOf(state), state.at))
          gauge.set({ member: name }, 1);
      },
    );
  }

  #backups(): void {
    const { backups } = this.#deps;
    this.#gauge(
      "muster_backup_last_success_timestamp_seconds",
      "When a good backup last held all that this agent did, since the epoch; absent while there is none.",
      () => (backups.lastSuccessAt === null ? null : backups.lastSuccessAt / 1000),
    );
    this.#counter(
      "muster_backup_failures_total",
      "Backups that could not be written since the agent started.",
      () => backups.failures,
    );
  }

  #databaseBackups(): void {
    const { databaseBackups } = this.#deps;
    const each = (name: string, help: string, value: (status: SetBackupStatus) => number | null): void =>
      this.#gaugeBy("replicaset", `muster_database_backup_${name}`, help, (gauge) => {
        for (const [replicaset, status] of databaseBackups.statuses) {
          const now = value(status);
          if (now !== null) gauge.set({ replicaset }, now);
        }
      });
    each(
      "last_success_timestamp_seconds",
      "When the newest good backup of a replica set's data was made, since the epoch; absent while there is none.",
      ({ newestMs }) => (newestMs === null ? null : newestMs / 1000),
    );
    each(
      "last_failure_timestamp_seconds",
      "When this host last failed to back it up, since the epoch; absent once there is a newer backup.",
      ({ error, failedMs = 0 }) => (error === null ? null : failedMs / 1000),
    );
    each("late", "1 for a replica set that has no backup, or an old one only.", ({ isLate }) =>
      isLate ? 1 : 0,
    );
  }

  #jobs(): void {
    const { registry } = this.#deps;
    this.#gaugeBy("status", "muster_jobs", "Jobs of the cluster that have not ended, by status.", (gauge) => {
      const live = Map.groupBy(liveJobs(registry.state), ({ status }) => status);
      for (const status of JOB_STATUSES) gauge.set({ status }, live.get(status)?.length ?? 0);
    });
  }

  #certificate(): void {
    const { certificate } = this.#deps;
    this.#gauge(
      "muster_api_certificate_expiry_timestamp_seconds",
      "When the certificate of the REST API expires, since the epoch; absent while none is served.",
      () => (certificate.notAfter === null ? null : certificate.notAfter / 1000),
    );
  }

  #members(): void {
    const { registry, membership, transport } = this.#deps;
    this.#gaugeBy(
      "liveness",
      "muster_members",
      "Members of the cluster by liveness, as seen from here.",
      (gauge) => {
        const counts = new Map<string, number>(LIVENESS.map((liveness) => [liveness, 0]));
        for (const peer of registry.state.members.keys()) {
          const { liveness } = membership.view(peer);
          counts.set(liveness, (counts.get(liveness) ?? 0) + 1);
        }
        for (const [liveness, count] of counts) gauge.set({ liveness }, count);
      },
    );
    const { split } = this.#deps;
    this.#gauge("muster_cluster_split", "1 while another incarnation of the cluster lives as well.", () =>
      split.current === null ? 0 : 1,
    );
    this.#gauge("muster_members_failed", "Members that the cluster counts as failed.", () => {
      let failed = 0;
      for (const { failedAt } of registry.state.members.values()) if (failedAt !== null) failed += 1;
      return failed;
    });
    this.#gauge(
      "muster_mesh_connections",
      "Members connected with this agent.",
      () => transport.connected().length,
    );
  }

  #peers(): void {
    const each = (name: string, help: string, value: (peer: MemberId) => number | null): void => {
      const { registry, transport } = this.#deps;
      this.#gaugeBy("host", `muster_peer_${name}`, help, (gauge) => {
        for (const { peer, name: host } of membersByUid(registry.state)) {
          const now = peer === transport.self ? null : value(peer);
          if (now !== null) gauge.set({ host }, now);
        }
      });
    };
    const { membership } = this.#deps;
    const seconds = (ms: number | null): number | null => (ms === null ? null : ms / 1000);
    each("alive", "1 while the member is not known to be dead.", (peer) =>
      membership.isAlive(peer) ? 1 : 0,
    );
    each("rtt_seconds", "Round trip to the member.", (peer) => seconds(membership.view(peer).rttMs));
    each("clock_offset_seconds", "The member's clock less this agent's.", (peer) =>
      seconds(membership.view(peer).clockOffsetMs),
    );
    each("clock_alarm", "1 while the member's clock is too far off.", (peer) =>
      membership.view(peer).clockAlarm ? 1 : 0,
    );
  }
}

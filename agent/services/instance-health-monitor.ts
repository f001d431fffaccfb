import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { LocalInstances } from "#agent/ports/instances.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { healthCheckOf, type HealthCheck } from "#shared/elastic/health-check.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { HostInstances, InstanceHealth, InstanceReport } from "#shared/model/instance-reports.ts";
import { elasticNodeOf } from "#shared/registry/queries/elastic-clusters.ts";
import { runHealthCheck } from "./backend-probes.ts";
import type { TcpTarget } from "./checks/tcp.ts";
import { Debouncer } from "#agent/lib/clock/debounce.ts";
import { INSTANCE_SCAN_MS } from "#shared/lib/limits.ts";
import { hasPrivatePorts } from "#shared/registry/queries/private-ports.ts";

/** How often an instance is checked until it has passed. The interval then grows to the check's own. */
const STARTING_EVERY_MS = 200;
const STARTING_SLOWDOWN = 1.1;

interface Deps {
  readonly registry: Pick<Registry, "state" | "watch">;
  readonly instances: LocalInstances;
  readonly clock: Clock;
  readonly log: Log;
  readonly self: MemberId;
}

interface Watch {
  /** The process, its port and its check. The watch starts over when one of them changes. */
  readonly subject: string;
  readonly checks: Loop;
  health?: InstanceHealth;
}

/** Runs the health checks of this host's scaling group instances, and adds the results to the host's reports. */
export class InstanceHealthMonitor implements LocalInstances, Disposable {
  readonly #deps: Deps;
  readonly #watches = new Map<string, Watch>();
  readonly #listeners = new Set<() => void>();
  readonly #stack = new DisposableStack();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  start(): void {
    const { registry, instances } = this.#deps;
    this.#stack.use(
      instances.onChange(() => {
        this.#updateWatches();
        this.#notify();
      }),
    );
    const groupChanges = this.#stack.use(
      new Debouncer(this.#deps, () => this.#updateWatches(), { everyMs: INSTANCE_SCAN_MS }),
    );
    this.#stack.use(registry.watch(["elasticClusters", "addresses"], () => groupChanges.schedule()));
  }

  reports(): HostInstances {
    const all = this.#deps.instances.reports();
    if (this.#watches.size === 0) return all;
    const instances = all.instances.map((report) => {
      const { health, subject = "" } = this.#watches.get(report.uuid) ?? {};
      return health !== undefined && subject.startsWith(processOf(report)) ? { ...report, health } : report;
    });
    return { ...all, instances };
  }

  onChange(listener: () => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => this.#listeners.delete(listener) };
  }

  [Symbol.dispose](): void {
    this.#stack.dispose();
    for (const { checks } of this.#watches.values()) checks[Symbol.dispose]();
  }

  #updateWatches(): void {
    const { registry, instances, self } = this.#deps;
    const host = registry.state.members.get(self)?.addr;
    const checks = new Map<string, HealthCheck | null>();
    const unneeded = new Set(this.#watches.keys());
    for (const report of instances.reports().instances) {
      const { uuid, state, port } = report;
      const node = elasticNodeOf(registry.state, uuid);
      if (state !== "up" || port === undefined || host === undefined || node === undefined) continue;
      const key = `${node.cluster} ${node.profile}`;
      if (!checks.has(key)) checks.set(key, healthCheckOf(registry.state, node));
      const check = checks.get(key) ?? null;
      if (check === null) continue;
      unneeded.delete(uuid);
      const subject = `${processOf(report)}${host} ${JSON.stringify(check)}`;
      if (this.#watches.get(uuid)?.subject === subject) continue;
      this.#watches.get(uuid)?.checks[Symbol.dispose]();
      const instance = registry.state.instances.get(uuid);
      const isForwarded = Boolean(instance?.container_port && !hasPrivatePorts(registry.state, instance));
      this.#watches.set(uuid, this.#startWatch(subject, check, { host, port, isForwarded }));
    }
    for (const uuid of unneeded) {
      this.#watches.get(uuid)?.checks[Symbol.dispose]();
      this.#watches.delete(uuid);
    }
  }

  #startWatch(subject: string, check: HealthCheck, at: TcpTarget): Watch {
    let [failures, hasPassed, startingMs] = [0, false, STARTING_EVERY_MS];
    const checkOnce = async (signal: AbortSignal): Promise<number> => {
      const why = await runHealthCheck(check, at, signal);
      signal.throwIfAborted();
      failures = why === null ? 0 : failures + 1;
      hasPassed ||= why === null;
      const state = !hasPassed ? "starting" : failures < check.fall ? "passing" : "failing";
      const health = { state, check: check.id, why: why ?? "" } as const;
      if (health.state !== watch.health?.state || health.why !== watch.health.why) {
        watch.health = health;
        this.#notify();
      }
      startingMs *= STARTING_SLOWDOWN;
      return Math.min(hasPassed ? Infinity : startingMs, check.everyS * 1000);
    };
    const checks = new Loop(this.#deps, checkOnce, {
      onError: (err) => this.#deps.log.error({ err }, "failed to check an instance's health"),
    });
    const watch: Watch = { subject, checks };
    checks.start();
    return watch;
  }

  #notify(): void {
    for (const listener of this.#listeners) listener();
  }
}

const processOf = ({ state, port, end }: InstanceReport): string => `${state} ${port} ${end?.at} `;

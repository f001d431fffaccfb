import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { InsideChecks, LocalInstances } from "#agent/ports/instances.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { isAwaitedAtPort } from "#shared/scaling-groups/address-balancers.ts";
import {
  instanceCheckOf,
  LISTENING_CHECK,
  startLimitOf,
  withImageCheck,
  type HealthCheck,
} from "#shared/scaling-groups/health-check.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { HostInstances, InstanceHealth, InstanceReport } from "#shared/model/instance-reports.ts";
import { failureWithin, runHealthCheck } from "./run-health-check.ts";
import type { TcpTarget } from "./checks/tcp.ts";
import { Debouncer } from "#agent/lib/clock/debounce.ts";
import { INSTANCE_SCAN_MS } from "#shared/lib/limits.ts";
import { startedWithout } from "#shared/instances/pending-defaults.ts";
import { afterCheck, UNCHECKED } from "#shared/instances/health-progress.ts";
import { runsInside, START_S_DEFAULT } from "#shared/model/health.ts";
import { isStandalone } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";

/** How often an instance is checked until it has passed. The interval then grows to the check's own. */
const STARTING_EVERY_MS = { port: 200, command: 1000 };
const STARTING_SLOWDOWN = 1.1;
/** Time for reading an image's `HEALTHCHECK`, which may copy its archive. */
const IMAGE_READ_S_MAX = 600;

interface Deps {
  readonly registry: Pick<Registry, "state" | "watch">;
  readonly instances: LocalInstances;
  readonly inside: InsideChecks;
  /** Whether a backup has paused an instance since a monotonic time. */
  readonly wasPaused?: (uuid: string, sinceMs: number) => boolean;
  readonly clock: Clock;
  readonly log: Log;
  readonly self: MemberId;
}

type Target = TcpTarget & { readonly instance: Instance };

interface Watch {
  /** The process, its port and its check. The watch starts over when one of them changes. */
  readonly subject: string;
  readonly checks: Loop;
  health?: InstanceHealth;
}

/** Runs the health checks of this host's instances, and adds the results to the host's reports. */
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
    const specChanges = this.#stack.use(
      new Debouncer(this.#deps, () => this.#updateWatches(), { everyMs: INSTANCE_SCAN_MS }),
    );
    this.#stack.use(
      registry.watch([SCALING_GROUPS_TOPIC, "addresses", "instances"], () => specChanges.schedule()),
    );
  }

  reports(): HostInstances {
    const all = this.#deps.instances.reports();
    const instances = all.instances.map((report): InstanceReport => {
      const watch = this.#watches.get(report.uuid);
      const health = watch?.subject.startsWith(processOf(report)) === true ? watch.health : undefined;
      if (health !== undefined && health.check !== LISTENING_CHECK.id) return { ...report, health };
      const isAwaited = (health?.state ?? "starting") === "starting" && this.#isAwaitedAtPort(report);
      return isAwaited ? { ...report, awaitedPort: health ? "closed" : "unchecked" } : report;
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

  #isAwaitedAtPort({ uuid, state, port }: InstanceReport): boolean {
    const { state: registry } = this.#deps.registry;
    const instance = registry.instances.get(uuid);
    return (
      state === "up" && port !== undefined && instance !== undefined && isAwaitedAtPort(registry, instance)
    );
  }

  #updateWatches(): void {
    const { registry, instances, self } = this.#deps;
    const host = registry.state.members.get(self)?.addr;
    const unneeded = new Set(this.#watches.keys());
    for (const report of instances.reports().instances) {
      const { uuid, state, port } = report;
      const instance = registry.state.instances.get(uuid);
      if (state !== "up" || port === undefined || host === undefined || instance === undefined) continue;
      const check = this.#isAwaitedAtPort(report)
        ? LISTENING_CHECK
        : instanceCheckOf(registry.state, instance);
      if (check === null) continue;
      unneeded.delete(uuid);
      const subject = `${processOf(report)}${host} ${JSON.stringify(check)}`;
      if (this.#watches.get(uuid)?.subject === subject) continue;
      this.#watches.get(uuid)?.checks[Symbol.dispose]();
      const isForwarded =
        Boolean(instance.container_port) && startedWithout("private_ports", instance, report);
      this.#watches.set(uuid, this.#startWatch(subject, check, { instance, host, port, isForwarded }));
    }
    for (const uuid of unneeded) {
      this.#watches.get(uuid)?.checks[Symbol.dispose]();
      this.#watches.delete(uuid);
    }
    // The result of a check that was removed must not stay in the report.
    if (unneeded.size > 0) this.#notify();
  }

  #startWatch(subject: string, given: HealthCheck, at: Target): Watch {
    const { clock, inside } = this.#deps;
    const [{ uuid }, sinceMs] = [at.instance, clock.monotonicMs()];
    const isInside = runsInside(given.spec ?? {});
    let [check, progress] = [given, UNCHECKED];
    let startingMs = STARTING_EVERY_MS[isInside ? "command" : "port"];
    const readImage = async (signal: AbortSignal): Promise<null> => {
      check = withImageCheck(given, await inside.imageCheckOf(uuid, signal));
      return null;
    };
    const failureOf = async (stopped: AbortSignal): Promise<string | null> => {
      if (!isInside) return runHealthCheck(check, at, stopped);
      const lacksCommand = check === given && given.spec?.image === true;
      return (
        (lacksCommand ? await failureWithin(IMAGE_READ_S_MAX, [stopped], readImage) : null) ??
        failureWithin(check.timeoutS, [stopped], (signal) => inside.run(uuid, check.spec ?? {}, signal))
      );
    };
    const checkOnce = async (signal: AbortSignal): Promise<number> => {
      const beganMs = clock.monotonicMs();
      const why = await failureOf(signal);
      signal.throwIfAborted();
      if (why !== null && this.#deps.wasPaused?.(uuid, beganMs) === true) return check.everyS * 1000;
      const startS = startLimitOf(check);
      // The leader decides when an instance of a scaling group has had its time.
      const isOverdue = isStandalone(at.instance) && clock.monotonicMs() - sinceMs >= startS * 1000;
      progress = afterCheck(progress, { hasPassed: why === null, fall: check.fall, isOverdue });
      const { state } = progress;
      const isSlow = state === "starting" && startS > START_S_DEFAULT;
      const health = { state, check: check.id, why: why ?? "", ...(isSlow && { startS }) };
      if (JSON.stringify(health) !== JSON.stringify(watch.health)) {
        watch.health = health;
        this.#notify();
      }
      if (given === LISTENING_CHECK && state !== "starting") checks[Symbol.dispose]();
      startingMs *= STARTING_SLOWDOWN;
      return Math.min(state === "starting" ? startingMs : Infinity, check.everyS * 1000);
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

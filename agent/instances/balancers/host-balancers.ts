import { existsSync } from "node:fs";
import { join } from "node:path";

import { findPrivileged, type Privileged } from "#agent/host/supervision/root-helper-client.ts";
import { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import type { BalancerTraffic } from "#agent/ports/instances.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { poolsOfGroup } from "#shared/scaling-groups/haproxy/host-plan.ts";
import { isKind } from "#shared/errors/app-error.ts";
import { SCALING_GROUPS_TOPIC, GROUP_NODES_TOPIC, type Topic } from "#shared/registry/tables.ts";
import { BalancerStatus, type StatusDeps } from "./balancer-status.ts";
import type { Attempt } from "./balancer-wait-task.ts";
import { DesiredSetup, type BalancerOptions, type DesiredSetupDeps } from "./desired-setup.ts";
import { HAPROXY_DIRECTORY } from "./haproxy-files.ts";
import { Haproxy } from "./haproxy.ts";
import { watchLostBackends } from "./lost-backends.ts";
import { directlyBusyBackends, type DirectConnectionDeps } from "./direct-connections.ts";
import type { OpenRequests } from "./open-requests.ts";

/** Registry topics that determine HAProxy's configuration and backends. */
const TOPICS: readonly Topic[] = [
  SCALING_GROUPS_TOPIC,
  GROUP_NODES_TOPIC,
  "instances",
  "members",
  "addresses",
  "secrets",
  "acmeAccounts",
  "siteCertificates",
];
/** How often HAProxy is compared with a setup that has not changed. */
const RESYNC_MS = 10_000;
/** A large cluster changes all the time. After a change that did not matter, planning pauses for this multiple of its time. */
const PAUSE_PER_PLANNING = 19;
const PAUSE_MS_MAX = 500;
const READ_BARRIER_TIMEOUT_MS = 2500;

interface Deps extends DesiredSetupDeps {
  readonly clock: Clock;
  readonly secrets: Pick<Secrets, "open" | "onKey">;
  readonly registry: Registry;
  readonly membership: Membership;
  readonly host: DesiredSetupDeps["host"] &
    StatusDeps["host"] &
    DirectConnectionDeps["host"] & { onChange(listener: () => void): Disposable };
  readonly network: DirectConnectionDeps["network"];
  readonly openRequests: Pick<OpenRequests, "local">;
}

/** Reconciles this host's load balancer. Disposal leaves HAProxy running. */
export class Balancers implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #stack = new AsyncDisposableStack();
  readonly #desired: DesiredSetup;
  readonly #haproxy: Haproxy;
  readonly #status: BalancerStatus;
  readonly #loop: Loop;
  #mayRun: boolean;
  #hasCaughtUp = false;
  /** The plan that HAProxy was last given, as JSON, and when it is given again. */
  #given: { readonly plan: string; readonly dueMs: number } | null = null;
  #attempt: Attempt = { index: -1, failure: null, isRejected: false };

  private constructor(deps: Deps & { readonly privileged: Privileged | null }, options: BalancerOptions) {
    const directory = join(options.directory, HAPROXY_DIRECTORY);
    const supervisor = this.#stack.use(new Supervisor(deps));
    const onStart = (): void => {
      this.#given = null;
      this.refresh();
    };
    this.#deps = deps;
    this.#desired = new DesiredSetup(deps, options);
    this.#haproxy = new Haproxy({ ...deps, supervisor, onStart }, { directory });
    this.#status = new BalancerStatus(deps);
    this.#mayRun = existsSync(directory);
    const onError = (err: unknown): void => deps.log.error({ err }, "failed to reconcile the load balancer");
    this.#loop = this.#stack.use(new Loop(deps, () => this.#reconcile(), { onError }));
  }

  static async open(deps: Deps, options: BalancerOptions): Promise<Balancers> {
    return new Balancers({ ...deps, privileged: await findPrivileged() }, options);
  }

  start(): void {
    const { registry, membership, host, secrets, openRequests } = this.#deps;
    const refresh = (): void => this.refresh();
    this.#desired.noteInstances(null);
    this.#stack.use(
      registry.watch(TOPICS, (changes) => {
        const instances = changes?.flatMap(({ topic, id }) => (topic === "instances" ? id : []));
        this.#desired.noteInstances(instances ?? null);
        refresh();
      }),
    );
    this.#stack.use(secrets.onKey(refresh));
    this.#stack.use(membership.onChange(refresh));
    this.#stack.use(host.onChange(refresh));
    this.#stack.use<Disposable>(watchLostBackends({ ...this.#deps, haproxy: this.#haproxy }));
    this.#loop.start();
    openRequests.local = async (group) => {
      const isOwn = poolsOfGroup(registry.state, group);
      const [busy, direct] = await Promise.all([
        this.#haproxy.busySlots(({ pool }) => isOwn(pool)),
        directlyBusyBackends(this.#deps, group),
      ]);
      return [
        ...busy.flatMap(({ slots }) => slots.map(({ address, port }) => ({ address, port }))),
        ...direct,
      ];
    };
  }

  /** Applies changed settings. */
  refresh(): void {
    this.#loop.wake();
  }

  /** Returns how the last attempt to configure HAProxy has ended. Makes another if it began before log index `index`. */
  lastAttempt(index: number): Attempt {
    if (this.#attempt.index < index) this.refresh();
    return this.#attempt;
  }

  /** Begins to replace HAProxy's worker with one of the installed program. The old one finishes its connections. */
  reload(): void {
    [this.#haproxy.isReloadDue, this.#given] = [true, null];
    this.refresh();
  }

  /** Returns the worker that accepts connections, or null if there is none or HAProxy is reloading. */
  async workerPid(): Promise<number | null> {
    const worker = this.#mayRun ? await this.#haproxy.currentWorker().catch(() => undefined) : undefined;
    return Number(worker?.pid) || null;
  }

  /** Returns each pool's counters since the last reload. Never rejects. */
  async traffic(): Promise<readonly BalancerTraffic[]> {
    const worker = this.#mayRun ? await this.#haproxy.currentWorker().catch(() => undefined) : undefined;
    if (worker === undefined) return [];
    return this.#status.trafficOf(worker.pid, await worker.poolStatistics().catch(() => []));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stack.disposeAsync();
  }

  async #reconcile(): Promise<number> {
    // After an agent restart, catch up first so that a stale registry does not undo working routing.
    if (!this.#hasCaughtUp && this.#mayRun) await this.#catchUp().catch(() => undefined);
    this.#hasCaughtUp = true;
    const { index } = this.#deps.registry.state;
    try {
      const delayMs = await this.#configure();
      this.#attempt = { index, failure: null, isRejected: false };
      return delayMs;
    } catch (error) {
      this.#attempt = { index, ...this.#status.noteFailure(error, await this.#haproxy.outputTail()) };
      return this.#delayMs();
    }
  }

  async #configure(): Promise<number> {
    const { clock } = this.#deps;
    const beganMs = clock.monotonicMs();
    const setup = await this.#desired.setup();
    if (setup === null) return this.#stop();
    const [plan, nowMs] = [JSON.stringify(setup.plan), clock.monotonicMs()];
    if (plan === this.#given?.plan && nowMs < this.#given.dueMs) {
      const { dueMs } = this.#given;
      await clock.sleep(Math.min(PAUSE_PER_PLANNING * (nowMs - beganMs), PAUSE_MS_MAX));
      return Math.max(0, dueMs - clock.monotonicMs());
    }
    const given = { plan, dueMs: nowMs };
    [this.#given, this.#mayRun] = [given, true];
    this.#status.noteServed(await this.#haproxy.serve(setup), setup.thumbprint);
    const delayMs = this.#delayMs();
    given.dueMs = clock.monotonicMs() + delayMs;
    return delayMs;
  }

  #delayMs(): number {
    return Math.min(this.#status.recheckMs, RESYNC_MS);
  }

  /** Stops what runs, once the registry is known to be current. */
  async #stop(): Promise<number> {
    if (this.#mayRun) {
      await this.#catchUp();
      if ((await this.#desired.setup()) !== null) return 0;
      this.#given = null;
      await this.#haproxy.stop();
      this.#mayRun = false;
    }
    this.#status.noteServed(null, null);
    return RESYNC_MS;
  }

  /** Waits until the local registry is current. Rejects without quorum, unless the host has left its cluster. */
  async #catchUp(): Promise<void> {
    await this.#deps.registry.readBarrier({ timeoutMs: READ_BARRIER_TIMEOUT_MS }).catch((error: unknown) => {
      if (!isKind(error, "not_in_cluster")) throw error;
    });
  }
}

import { Loop } from "#agent/lib/clock/loop.ts";
import type { BackupHealth, StoreBackupHealth } from "#agent/ports/registry-backup.ts";
import type { IntervalTimer } from "#agent/ports/clock.ts";
import type { LocalInstances } from "#agent/ports/instances.ts";
import type { Inventory } from "#agent/ports/inventory.ts";
import type { LocalHostIssues } from "#agent/ports/issues-and-diagnostics.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import { isOverloaded } from "#shared/model/overload.ts";
import type { Logins } from "#agent/ports/database-logins.ts";
import {
  needsFastPolls,
  trackIssues,
  withStartTimes,
  type IssueObservation,
  type TrackedIssue,
} from "#shared/issues/issue-tracking.ts";
import { detectAgentIssues, FULL, type LocalAgentStatus } from "#shared/issues/local-detection.ts";
import { ISSUES_PER_HOST_MAX } from "#shared/lib/limits.ts";
import type { HostIssue } from "#shared/model/host-issues.ts";

import { shardingCheck } from "./sharding-check.ts";
import {
  unhealthyInstances,
  databaseCheck,
  otherChecks,
  type CheckDeps,
  type WorkloadCheck,
} from "./workload-checks.ts";

const POLL_INTERVAL_MS = 5000;
/** The poll interval after the agent's start, after a job, and while an issue may be about to start or end. */
const FAST_POLL_MS = 1000;

interface Deps extends CheckDeps {
  readonly log: Log;
  readonly membership: Pick<Membership, "view" | "self">;
  readonly instances: LocalInstances;
  readonly inventory: Pick<Inventory, "current">;
  readonly logins: Pick<Logins, "status">;
  readonly backups: Pick<BackupHealth, "failure">;
  readonly storeBackups?: StoreBackupHealth;
  readonly network?: { readonly issues: readonly IssueObservation[] };
  readonly leftoverMonitor?: { readonly issues: readonly IssueObservation[] };
  readonly notifier?: { readonly issues: readonly IssueObservation[] };
  readonly outdated?: { readonly issues: readonly IssueObservation[] };
  readonly certificate: () => LocalAgentStatus["certificate"];
}

/** Checks are polled independently, so that a slow one delays no other. */
interface PolledCheck {
  readonly loop: Loop;
  tracked: readonly TrackedIssue[];
  /** Monotonic time of the check's first result. */
  firstMs: number | null;
}

/**
 * Periodically checks this host for issues and gossips them only when one starts or ends. Any agent can then list the
 * cluster's issues without querying every host.
 */
export class HostIssueMonitor implements LocalHostIssues, Disposable {
  readonly #deps: Deps;
  readonly #isTrial: boolean;
  readonly #databaseCheck: PolledCheck;
  readonly #healthCheck: PolledCheck;
  readonly #checks: readonly PolledCheck[];
  readonly #listeners = new Set<() => void>();
  #timer: IntervalTimer | null = null;
  #instanceChanges: Disposable | null = null;
  #hasInstanceChanged = false;
  #lastPollMs = 0;
  #jobsVersion = 0;
  #agentIssues: readonly HostIssue[] = [];
  current: readonly HostIssue[] = [];

  constructor(deps: Deps, options: { readonly backsUp: boolean; readonly isTrial?: boolean }) {
    this.#deps = deps;
    this.#isTrial = options.isTrial === true;
    const polled = (run: WorkloadCheck): PolledCheck => {
      const loop = new Loop(deps, () => this.#poll(check, run), {
        retryMs: POLL_INTERVAL_MS,
        onError: (err) => deps.log.warn({ err }, "failed to check this host's databases and instances"),
      });
      const check: PolledCheck = { loop, tracked: [], firstMs: null };
      return check;
    };
    this.#databaseCheck = polled(databaseCheck(deps, options));
    this.#healthCheck = polled(async () => unhealthyInstances(deps));
    this.#checks = [
      this.#databaseCheck,
      this.#healthCheck,
      ...otherChecks(deps).map(polled),
      polled(shardingCheck(deps)),
    ];
  }

  start(): void {
    const { clock, instances } = this.#deps;
    this.refresh();
    this.#timer = clock.every(FAST_POLL_MS, () => this.#tick());
    // A health check that timed out has used half of status's 15 s, so it cannot wait for the next slow poll.
    this.#instanceChanges = instances.onChange(() => {
      this.#hasInstanceChanged = true;
      this.#timer?.resume();
    });
  }

  onChange(listener: () => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => void this.#listeners.delete(listener) };
  }

  /** Recomputes the agent's own issues from in-memory state. */
  refresh(): void {
    const { self, registry, inventory, logins, backups, storeBackups, certificate, clock } = this.#deps;
    const { halted, diskFull = null, ageMs, leader, quorum } = registry.status();
    const { storage } = inventory.current().live;
    const own = { halted, diskFull, ageMs, storage, certificate: certificate(), logins: logins.status() };
    const seen = detectAgentIssues(
      {
        ...own,
        isOverloadedLeader: leader === self && quorum && isOverloaded(this.#deps.membership.self()),
        backupFailure: backups.failure,
        storeFailure: storeBackups?.failure,
        backupGap: this.#isTrial ? null : storeBackups?.gap,
      },
      this.#agentIssues,
      clock.now(),
    );
    seen.push(
      ...(this.#deps.network?.issues ?? []),
      ...(this.#deps.leftoverMonitor?.issues ?? []),
      ...(this.#deps.outdated?.issues ?? []),
      ...(this.#deps.notifier?.issues ?? []),
    );
    // An empty list would claim that this host's databases work.
    const { engines = [] } = (this.#databaseCheck.firstMs === null && registry.state.members.get(self)) || {};
    for (const { uuid } of engines)
      seen.push({ kind: "database_unchecked", of: uuid, why: "its agent has just started" });
    this.#agentIssues = withStartTimes(seen, this.#agentIssues, clock.now());
    const confirmed = this.#checks.flatMap(({ tracked }) =>
      tracked.flatMap(({ issue, isConfirmed }) => (isConfirmed ? [issue] : [])),
    );
    const all = [...this.#agentIssues, ...confirmed].slice(0, ISSUES_PER_HOST_MAX);
    if (JSON.stringify(all) === JSON.stringify(this.current)) return;
    this.current = all;
    for (const listener of this.#listeners) listener();
  }

  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
    for (const { loop } of this.#checks) loop[Symbol.dispose]();
    this.#instanceChanges?.[Symbol.dispose]();
    this.#listeners.clear();
  }

  get #isStarting(): boolean {
    const nowMs = this.#deps.clock.monotonicMs();
    return nowMs - (this.#databaseCheck.firstMs ?? nowMs) < POLL_INTERVAL_MS;
  }

  #tick(): void {
    const { clock, registry } = this.#deps;
    const nowMs = clock.monotonicMs();
    const isStarting = this.#isStarting;
    const isDue = isStarting || nowMs - this.#lastPollMs > POLL_INTERVAL_MS - FAST_POLL_MS / 2;
    if (isDue) this.#lastPollMs = nowMs;
    const { jobs } = registry.state.topicVersions;
    const hasJobChanged = jobs !== this.#jobsVersion;
    this.#jobsVersion = jobs;
    if (this.#hasInstanceChanged) this.#healthCheck.loop.tick();
    this.#hasInstanceChanged = false;
    for (const check of this.#checks)
      if (isDue || check.tracked.some((one) => hasJobChanged || needsFastPolls(one))) check.loop.tick();
    this.refresh();
    const hasFullDisk = this.#agentIssues.some(({ kind, why }) => kind === "disk_full" || why === FULL);
    const isQuiet = !hasFullDisk && this.#checks.every(({ tracked }) => tracked.length === 0);
    if (isDue && isQuiet && !isStarting) this.#timer?.pause(POLL_INTERVAL_MS);
  }

  async #poll(check: PolledCheck, run: WorkloadCheck): Promise<void> {
    const { clock } = this.#deps;
    const [fromMs, isStarting] = [clock.monotonicMs(), this.#isStarting];
    const seen = await run(this.current);
    if (seen === null) return;
    check.firstMs ??= clock.monotonicMs();
    if (seen.length === 0 && check.tracked.length === 0 && !isStarting) return;
    const poll = { fromMs, toMs: clock.monotonicMs(), now: clock.now(), isStarting };
    check.tracked = trackIssues(check.tracked, seen, poll);
    this.#timer?.resume();
    this.refresh();
  }
}

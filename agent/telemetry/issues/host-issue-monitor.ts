import type { BackupHealth } from "#agent/ports/registry-backup.ts";
import type { IntervalTimer, Clock } from "#agent/ports/clock.ts";
import type { DatabaseBackups } from "#agent/ports/database-backups.ts";
import type { EngineReports } from "#agent/ports/database-engines.ts";
import type { LocalInstances } from "#agent/ports/instances.ts";
import type { Inventory } from "#agent/ports/inventory.ts";
import type { LocalHostIssues } from "#agent/ports/issues-and-diagnostics.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Logins } from "#agent/ports/database-logins.ts";
import type { Registry } from "#agent/ports/registry.ts";
import {
  detectAgentIssues,
  detectDatabaseIssues,
  withStartTimes,
  hasIssue,
  detectInstanceIssues,
  type LocalAgentStatus,
} from "#shared/issues/local-detection.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ISSUES_PER_HOST_MAX } from "#shared/lib/limits.ts";
import type { HostIssue } from "#shared/model/host-issues.ts";

const POLL_INTERVAL_MS = 5000;
/** While this host has issues, the delay between a job change and checking whether they are resolved. */
const AFTER_JOB_MS = 1000;
/** Minimum and maximum intervals for listing manual backups, which only jobs create. */
const LIST_EVERY_MS = { afterJob: 900, idle: 3_600_000 };

interface Deps {
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  readonly registry: Pick<Registry, "state" | "status">;
  readonly inventory: Pick<Inventory, "current">;
  readonly engines: EngineReports;
  readonly databaseBackups: Pick<DatabaseBackups, "of">;
  readonly instances: Pick<LocalInstances, "reports">;
  readonly logins: Pick<Logins, "status">;
  readonly backups: Pick<BackupHealth, "failure">;
  readonly certificate: () => LocalAgentStatus["certificate"];
}

/**
 * Periodically checks this host for issues and gossips them only when one starts or ends. Any agent can then list the
 * cluster's issues without querying every host.
 */
export class HostIssueMonitor implements LocalHostIssues, Disposable {
  readonly #deps: Deps;
  readonly #options: { readonly backsUp: boolean };
  readonly #listeners = new Set<() => void>();
  #timer: IntervalTimer | null = null;
  #lastPollMs = 0;
  #jobsVersion = 0;
  #isPolling = false;
  #agentIssues: readonly HostIssue[] = [];
  /**
   * Database and instance issues from the last poll, and those also present in the poll before. Requiring two polls
   * filters out startups and failovers.
   */
  #seen: readonly HostIssue[] = [];
  #persistent: readonly HostIssue[] = [];
  #listed: { readonly atMs: number; readonly jobs: number; readonly newest: Map<string, number> } | null =
    null;
  current: readonly HostIssue[] = [];

  constructor(deps: Deps, options: { readonly backsUp: boolean }) {
    this.#deps = deps;
    this.#options = options;
  }

  start(): void {
    const { clock } = this.#deps;
    this.#lastPollMs = clock.monotonicMs();
    this.#timer = clock.every(AFTER_JOB_MS, () => this.#tick());
    this.#timer.pause(POLL_INTERVAL_MS);
  }

  onChange(listener: () => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => void this.#listeners.delete(listener) };
  }

  /** Recomputes the agent's own issues from in-memory state. */
  refresh(): void {
    const { registry, inventory, logins, backups, certificate, clock } = this.#deps;
    const { halted, diskFull = null, ageMs } = registry.status();
    const { storage } = inventory.current().live;
    const own = { halted, diskFull, ageMs, storage, certificate: certificate(), logins: logins.status() };
    const seen = detectAgentIssues(
      { ...own, backupFailure: backups.failure },
      this.#agentIssues,
      clock.now(),
    );
    this.#agentIssues = withStartTimes(seen, this.#agentIssues, clock.now());
    const all = [...this.#agentIssues, ...this.#persistent].slice(0, ISSUES_PER_HOST_MAX);
    if (JSON.stringify(all) === JSON.stringify(this.current)) return;
    this.current = all;
    for (const listener of this.#listeners) listener();
  }

  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
    this.#listeners.clear();
  }

  #tick(): void {
    const { clock, registry } = this.#deps;
    const isDue = clock.monotonicMs() - this.#lastPollMs > POLL_INTERVAL_MS - AFTER_JOB_MS / 2;
    if (isDue) this.#lastPollMs = clock.monotonicMs();
    const { jobs } = registry.state.topicVersions;
    if (isDue || (this.#persistent.length > 0 && jobs !== this.#jobsVersion)) void this.#poll(isDue);
    this.#jobsVersion = jobs;
    if (isDue && this.#seen.length === 0) this.#timer?.pause(POLL_INTERVAL_MS);
  }

  /** An unscheduled poll only clears resolved issues and never adds new ones. */
  async #poll(isDue: boolean): Promise<void> {
    if (this.#isPolling) return this.refresh();
    this.#isPolling = true;
    const { self, registry, engines, instances, clock, log } = this.#deps;
    try {
      const statuses = await engines.of(self);
      const manualBackups =
        this.#options.backsUp || statuses.length === 0 ? null : await this.#latestManualBackups();
      const [before, now] = [isDue ? this.#seen : this.#persistent, clock.now()];
      const seen = [
        ...detectDatabaseIssues(registry.state, statuses, { manualBackups, now }),
        ...detectInstanceIssues(registry.state, instances.reports().instances, {
          before: this.#persistent,
          now,
        }),
      ];
      const found = withStartTimes(seen, before, now);
      if (isDue) this.#seen = found;
      this.#persistent = found.filter(({ kind, of }) => hasIssue(before, kind, of));
    } catch (err) {
      log.warn({ err }, "failed to check this host's databases and instances");
    } finally {
      this.#isPolling = false;
    }
    this.refresh();
  }

  async #latestManualBackups(): Promise<ReadonlyMap<string, number>> {
    const { self, registry, databaseBackups, clock } = this.#deps;
    const [atMs, jobs] = [clock.monotonicMs(), registry.state.topicVersions.jobs];
    const last = this.#listed;
    if (last !== null && atMs - last.atMs < LIST_EVERY_MS[last.jobs === jobs ? "idle" : "afterJob"])
      return last.newest;
    const oldestFirst = (await databaseBackups.of([self])).toReversed();
    this.#listed = { atMs, jobs, newest: new Map(oldestFirst.map(({ replicaset, at }) => [replicaset, at])) };
    return this.#listed.newest;
  }
}

import type { Clock } from "#agent/ports/clock.ts";
import type { BalancerTraffic } from "#agent/ports/instances.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Pool } from "#shared/scaling-groups/haproxy/config.ts";
import { isForBackend, type Statistics } from "#shared/scaling-groups/haproxy/replies.ts";
import { HTTP_FRONTEND_NAME } from "#shared/scaling-groups/haproxy/site-frontends.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import {
  BALANCER_FAILURE_CHARS_MAX,
  BALANCER_PROBLEMS_MAX,
  type BalancerReport,
} from "#shared/model/balancer-report.ts";
import type { Attempt } from "./balancer-wait-task.ts";
import { ConfigurationRejected, type Served } from "./haproxy.ts";

/** How long a problem lasts before it is logged and reported. Brief ones are normal while HAProxy or an instance starts. */
const REPORT_AFTER_MS = 3000;
const RETRY_MS = 50;
const STATUS_CLASSES = ["1xx", "2xx", "3xx", "4xx", "5xx"];

export interface StatusDeps {
  readonly host: { reportBalancing(report: BalancerReport | undefined): void };
  readonly clock: Pick<Clock, "monotonicMs">;
  readonly log: Log;
}

/** Turns what the load balancer serves into the host's report and metrics. */
export class BalancerStatus {
  readonly #deps: StatusDeps;
  #pools: readonly Pool[] = [];
  #report: BalancerReport | undefined;
  #problem: { readonly sinceMs: number; hasWarned: boolean } | null = null;
  /** Since when no backend of a pool has passed its check, by pool. */
  #downSinceMs = new Map<string, number>();

  constructor(deps: StatusDeps) {
    this.#deps = deps;
  }

  /** How soon the load balancer must be looked at again because of a problem. It grows while the problem lasts. */
  get recheckMs(): number {
    const sinceMs = [...this.#downSinceMs.values(), ...(this.#problem ? [this.#problem.sinceMs] : [])];
    const leastMs = this.#problem ? RETRY_MS : REPORT_AFTER_MS;
    return Math.max((this.#deps.clock.monotonicMs() - Math.max(...sinceMs)) / 2, leastMs);
  }

  /** `served` is null if there is nothing to serve. */
  noteServed(served: Served | null, thumbprint: string | null): void {
    const { plan, blocked = [] } = served ?? {};
    this.#pools = plan?.pools ?? [];
    if (blocked.length === 0) this.#problem = null;
    const isBlocked = blocked.length > 0 && this.#hasLasted({ blocked });
    const hasHttp = plan?.frontends.some(
      ({ name, binds }) => name === HTTP_FRONTEND_NAME && binds.length > 0,
    );
    const report = {
      ...(thumbprint !== null && hasHttp === true && { thumbprint }),
      blocked: isBlocked ? blocked.slice(0, BALANCER_PROBLEMS_MAX) : [],
      unserved: this.#unserved(served).slice(0, BALANCER_PROBLEMS_MAX),
    };
    this.#publish("thumbprint" in report || isBlocked || report.unserved.length > 0 ? report : undefined);
  }

  /** Returns the failure as it is reported. */
  noteFailure(error: unknown, output: string): Omit<Attempt, "index"> {
    const [reason, isRejected] = [errorMessage(error), error instanceof ConfigurationRejected];
    const failure = escapeControls(reason).slice(0, BALANCER_FAILURE_CHARS_MAX).toWellFormed();
    const { isRejected: _former, ...report } = this.#report ?? { blocked: [], unserved: [] };
    if (this.#hasLasted({ reason, said: output }))
      this.#publish({ ...report, failure, ...(isRejected && { isRejected }) });
    return { failure, isRejected };
  }

  trafficOf(worker: string | null, rows: readonly Statistics[]): readonly BalancerTraffic[] {
    const byPool = new Map(rows.map((row) => [row["pxname"], row]));
    return this.#pools.flatMap(({ name, workload, entrance }) => {
      const row = byPool.get(name);
      if (row === undefined) return [];
      const of = (column: string): number => Number(row[column] ?? 0);
      const isHttp = row["mode"] === "http";
      return {
        worker,
        pool: name,
        workload: workload.id,
        name: workload.name,
        entrance,
        requests: of("stot"),
        errors: of("econ") + of("eresp"),
        responses: isHttp ? Object.fromEntries(STATUS_CLASSES.map((one) => [one, of(`hrsp_${one}`)])) : {},
        responseMs: isHttp ? { mean: of("rtime"), max: of("rtime_max") } : null,
      };
    });
  }

  /** Returns the IDs of the workloads with a pool whose backends have all failed its check for a while. */
  #unserved(served: Served | null): string[] {
    const nowMs = this.#deps.clock.monotonicMs();
    const down = this.#pools.filter(({ name }) => {
      const open = served?.slots.get(name)?.filter((slot) => slot.isOpen && isForBackend(slot)) ?? [];
      return open.length > 0 && !open.some(({ isUp }) => isUp);
    });
    this.#downSinceMs = new Map(down.map(({ name }) => [name, this.#downSinceMs.get(name) ?? nowMs]));
    const lasting = down.filter(
      ({ name }) => nowMs - (this.#downSinceMs.get(name) ?? nowMs) >= REPORT_AFTER_MS,
    );
    return [...new Set(lasting.flatMap(({ workload }) => workload.id ?? []))];
  }

  /** Notes a problem, and logs it once it has lasted. */
  #hasLasted(fields: Readonly<Record<string, unknown>>): boolean {
    const { clock, log } = this.#deps;
    this.#problem ??= { sinceMs: clock.monotonicMs(), hasWarned: false };
    if (clock.monotonicMs() - this.#problem.sinceMs < REPORT_AFTER_MS) return false;
    if (!this.#problem.hasWarned) log.warn(fields, "failed to configure the load balancer; retrying");
    this.#problem.hasWarned = true;
    return true;
  }

  #publish(report: BalancerReport | undefined): void {
    if (JSON.stringify(report) === JSON.stringify(this.#report)) return;
    this.#report = report;
    this.#deps.host.reportBalancing(report);
  }
}

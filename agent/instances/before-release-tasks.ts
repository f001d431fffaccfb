import { Type } from "typebox";

import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask, TaskHandler } from "#agent/ports/jobs.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Backend } from "#shared/scaling-groups/balancer-backends.ts";
import {
  addressReadiness,
  databaseReadiness,
  type Readiness,
} from "#shared/scaling-groups/reference-readiness.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { AWAIT_EXIT_TASK, AWAIT_REFERENCES_TASK } from "#shared/instances/before-release-plans.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { isActiveRun } from "#shared/lib/run-status.ts";
import type { InstanceReport } from "#shared/model/instance-reports.ts";
import { parseOrBadRequest, PlainUuid } from "./path-component-validation.ts";
import { runOf } from "#shared/registry/queries/tasks.ts";
import { watchWithoutRun } from "./level-6/release-without-run.ts";

const POLL_MS = 200;
const CONNECT_MS_MAX = 3000;

const Names = Type.Array(Type.String());
const ReferencesParams = Type.Object({
  name: Type.String(),
  addresses: Names,
  databases: Names,
  timeout_ms: Type.Integer(),
});
const ExitParams = Type.Object({ uuid: PlainUuid, name: Type.String(), timeout_s: Type.Integer() });

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly membership: Pick<Membership, "view">;
  readonly clock: Clock;
  readonly self: MemberId;
  readonly proxyAddress: () => string;
  /** Rejects unless something listens at the backend. */
  readonly probe: (backend: Backend, signal: AbortSignal) => Promise<unknown>;
  readonly instances: {
    reportOf(uuid: string): InstanceReport | null;
    lastOutputOf(uuid: string): Promise<string>;
  };
}

/** The tasks only watch, so they can be repeated. The instance's reconciler starts the command, at most once. */
export function beforeReleaseHandlers(deps: Deps): readonly TaskHandler[] {
  return [
    { name: AWAIT_REFERENCES_TASK, execute: (task) => awaitReferences(deps, task) },
    { name: AWAIT_EXIT_TASK, execute: (task) => awaitExit(deps, task) },
  ];
}

const failure = (name: string, reason: string): AppError =>
  new AppError("change_refused", { what: `release ${name}`, reason });

async function awaitReferences(deps: Deps, { params, signal, appendLog }: HostTask): Promise<null> {
  const { registry, membership, clock } = deps;
  const { name, addresses, databases, timeout_ms } = parseOrBadRequest(ReferencesParams, params);
  const deadlineMs = clock.monotonicMs() + timeout_ms;
  const until = async (target: string, readiness: () => Readiness): Promise<void> => {
    for (let tries = 0; ; tries += 1) {
      const found = readiness();
      if ("backends" in found && (await acceptsConnections(deps, found.backends, signal))) return;
      const { why, isFinal = false } = "why" in found ? found : { why: "it accepts no connections" };
      if (isFinal || clock.monotonicMs() >= deadlineMs) throw failure(name, `${target} is not ready: ${why}`);
      if (tries === 0) appendLog(`waiting for ${target}`);
      await clock.sleep(POLL_MS, signal);
    }
  };
  const view = () => ({ registry: registry.state, membership });
  for (const one of new Set(addresses)) await until(one, () => addressReadiness(view(), one));
  for (const one of new Set(databases))
    await until(`the database ${one}`, () => databaseReadiness(view(), one, deps.proxyAddress()));
  return null;
}

async function acceptsConnections(
  { probe }: Deps,
  backends: readonly Backend[],
  signal: AbortSignal,
): Promise<boolean> {
  for (const backend of backends) {
    try {
      await probe(backend, AbortSignal.any([signal, AbortSignal.timeout(CONNECT_MS_MAX)]));
      return true;
    } catch {
      signal.throwIfAborted();
    }
  }
  return backends.length === 0;
}

/** Waits until the leader has ended the run, and gives the job its outcome with the output, which only this host has. */
async function awaitExit(deps: Deps, { params, signal, appendLog }: HostTask): Promise<null> {
  const { registry, clock, instances } = deps;
  const { uuid, name, timeout_s: timeoutS } = parseOrBadRequest(ExitParams, params);
  const withoutRun = watchWithoutRun(deps, uuid, timeoutS);
  for (; ; await clock.sleep(POLL_MS, signal)) {
    const [run, report] = [runOf(registry.state, uuid), instances.reportOf(uuid) ?? undefined];
    const ending = run === undefined ? withoutRun(report) : isActiveRun(run) ? null : run;
    if (ending === null) continue;
    const instance = registry.state.instances.get(uuid);
    // An agent that has just restarted has no report yet.
    const output = report?.end?.said ?? (await instances.lastOutputOf(uuid).catch(() => ""));
    if (ending.exitCode === 0) {
      if (output !== "") for (const line of output.split("\n")) appendLog(line);
      return null;
    }
    const heading = `The last output of before_release (\`muster logs ${instance?.name ?? name}\` shows more):`;
    const lines = [
      `its before_release failed: ${ending.reason}`,
      ...(output === "" ? [] : [heading, output]),
    ];
    throw failure(name, lines.join("\n"));
  }
}

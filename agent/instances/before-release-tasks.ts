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
import { START_FAILURE_MS_MAX } from "#shared/model/one-off-instances.ts";
import type { InstanceReport } from "#shared/model/instance-reports.ts";
import { parseOrBadRequest, PlainUuid } from "./path-component-validation.ts";
import { describeHold, holdOf } from "#shared/registry/queries/held-workloads.ts";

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

async function awaitExit(deps: Deps, { params, signal, appendLog }: HostTask): Promise<null> {
  const { registry, clock, instances, self } = deps;
  const { uuid, name, timeout_s: timeoutS } = parseOrBadRequest(ExitParams, params);
  const heading = `The last output of before_release (\`muster logs ${registry.state.instances.get(uuid)?.name ?? name}\` shows more):`;
  const failed = (what: string, output = ""): AppError =>
    failure(name, [`its before_release ${what}`, ...(output === "" ? [] : [heading, output])].join("\n"));
  let seen = { state: "", sinceMs: 0 };
  for (; ; await clock.sleep(POLL_MS, signal)) {
    const { state = "", end, why } = instances.reportOf(uuid) ?? {};
    if (state === "ended" && end !== undefined) {
      if (end.code !== 0) throw failed(`failed: ${end.why}`, end.said);
      if (end.said !== "") for (const line of end.said.split("\n")) appendLog(line);
      return null;
    }
    const instance = registry.state.instances.get(uuid);
    if (instance?.host !== self || instance.wanted !== "up") throw failed("was stopped");
    const hold = state === "down" ? holdOf(registry.state, instance) : null;
    if (hold !== null) throw failed(`does not run, because ${name} ${describeHold(hold)}`);
    if (state !== seen.state) seen = { state, sinceMs: clock.monotonicMs() };
    const forMs = clock.monotonicMs() - seen.sinceMs;
    if (state === "failed" && forMs >= START_FAILURE_MS_MAX) throw failed(`could not be started: ${why}`);
    if (state === "up" && forMs >= timeoutS * 1000)
      throw failed(`did not finish within ${timeoutS} s`, await instances.lastOutputOf(uuid));
  }
}

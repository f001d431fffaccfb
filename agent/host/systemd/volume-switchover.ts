import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { whyUnschedulable } from "#shared/instances/cluster-view.ts";
import { switchoverHostOf } from "#shared/instances/volumes/redundancy.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { SHUTDOWN_SILENCE_MS_MAX, SHUTDOWN_SWITCH_MS_MAX } from "#shared/lib/limits.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { hasOneOffStarted } from "#shared/registry/queries/instance-owners.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { labelOf, volumeSetOf, volumeSetsOf, volumesOn } from "#shared/registry/queries/volumes.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { submitOrThrow } from "#agent/lib/submit-or-throw.ts";

const POLL_MS = 100;

export interface SwitchoverDeps {
  readonly registry: Pick<Registry, "state" | "status" | "submit">;
  readonly membership: Pick<Membership, "view">;
  readonly clock: Clock;
  readonly log: Log;
  readonly self: MemberId;
  /** Stops an instance until this agent exits. */
  readonly stopInstance: (uuid: string, signal: AbortSignal) => Promise<unknown>;
}

/** Whether the quorum has been lost for too long for a shutdown to wait for it. */
export function isQuorumGone(registry: Pick<Registry, "status">): boolean {
  const { quorum, ageMs } = registry.status();
  return !quorum && (ageMs ?? Infinity) >= SHUTDOWN_SILENCE_MS_MAX;
}

/**
 * Has the volumes of a host that shuts down handed over to their replicas' hosts, which `Handovers` carries out. A set
 * that cannot move stays for the next boot. Never rejects.
 */
export async function switchVolumesOver(deps: SwitchoverDeps, signal: AbortSignal): Promise<void> {
  const { registry, membership, self, log } = deps;
  if (isQuorumGone(registry)) return;
  const sets = volumeSetsOf(registry.state, volumesOn(registry.state, self).owned);
  const switches = sets.map(async (set) => {
    const [[volume], to] = [set.volumes, switchoverHostOf({ registry: registry.state, membership }, set)];
    if (volume === undefined || to === null) return;
    const fields = { volume: labelOf(registry.state, volume), to: to.name };
    try {
      await switchOver(deps, volume, to, signal);
      log.info(fields, "switched a volume over");
    } catch (err) {
      log.warn({ ...fields, err }, "gave up switching a volume over");
      if (registry.state.volumes.get(volume.id)?.next !== to.peer || isQuorumGone(registry)) return;
      await commit(deps, { type: "volume.move", id: volume.id, to: null });
    }
  });
  await Promise.allSettled(switches);
}

async function switchOver(deps: SwitchoverDeps, { id }: Volume, to: Member, signal: AbortSignal) {
  const { registry, membership, clock, self, stopInstance } = deps;
  await commit(deps, { type: "volume.move", id, to: to.peer });
  const [held, ended] = [new Set<string>(), new Set<string>()];
  let [stopping, stoppedMs] = [0, clock.monotonicMs()];
  for (; ; await clock.sleep(POLL_MS, signal)) {
    const volume = registry.state.volumes.get(id);
    if (volume?.host !== self) return;
    const set = volumeSetOf(registry.state, volume);
    if (volume.next !== to.peer) throw new Error("the move was canceled");
    if (isQuorumGone(registry)) throw new Error("the cluster has no quorum");
    const unfit = whyUnschedulable({ registry: registry.state, membership }, to);
    if (unfit !== null) throw new Error(`${to.name} ${unfit}`);
    for (const user of set.users.filter((one) => hasOneOffStarted(one) && !ended.has(one.uuid))) {
      ended.add(user.uuid);
      await endRun(deps, user);
    }
    // A handover that fails releases its own hold, and the users must not start on this host again.
    for (const { uuid } of set.users.filter((one) => !held.has(one.uuid))) {
      held.add(uuid);
      stopping += 1;
      void Promise.allSettled([stopInstance(uuid, signal)]).then(() => (stopping -= 1));
    }
    if (stopping > 0) stoppedMs = clock.monotonicMs();
    if (clock.monotonicMs() - stoppedMs >= SHUTDOWN_SWITCH_MS_MAX)
      throw new Error(`not finished within ${SHUTDOWN_SWITCH_MS_MAX / 1000} s of its users' stop`);
  }
}

/** A handover waits for the end of a run, which the shutdown cuts short in any case. */
async function endRun({ registry, self }: SwitchoverDeps, { uuid }: Instance): Promise<void> {
  const run = registry.state.runs.values().find(({ instance }) => instance?.uuid === uuid);
  if (run === undefined) return;
  const reason = `${nameOf(registry.state, self)} shut down during the run, which may have done a part of its work`;
  // A refusal means that the run has just ended.
  await registry.submit(
    { type: "run.end", id: run.id, instance: uuid, exit_code: null, reason },
    { by: "agent", timeoutMs: SHUTDOWN_SILENCE_MS_MAX },
  );
}

async function commit({ registry }: SwitchoverDeps, command: Command): Promise<void> {
  await submitOrThrow(registry, command, { timeoutMs: SHUTDOWN_SILENCE_MS_MAX });
}

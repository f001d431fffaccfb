import type { BootstrapDriver } from "#agent/cluster/bootstrap/bootstrap-driver.ts";
import { isMember, type BootstrapState } from "#shared/cluster/bootstrap/state-machine.ts";
import { PROCESS_SETTINGS } from "#shared/model/settings.ts";
import { agentRestartHandler } from "#agent/jobs/agent-restart-task.ts";
import type { ClusterComponents } from "./cluster.ts";
import { retiredPeer, type WiringContext } from "./host.ts";

/**
 * `required` resolves when a job requests a restart, when this peer was permanently removed from its cluster, or when
 * it has entered one whose settings, or whose limits as a rehearsal, need a restart: a new member has no workloads, so it need not wait for an operator.
 */
export function restartTriggers(
  { config, settings, clock }: WiringContext,
  { mesh, replica: registry, clusterSettings, settingsReconciler }: ClusterComponents,
  bootstrap: BootstrapDriver,
  restartedFor: number | null,
  isOutdated: () => Promise<boolean>,
) {
  const { promise, resolve } = Promise.withResolvers<void>();
  let wasMember = isMember(bootstrap.state);
  const lacksLimits = (): boolean => settings.config.isRehearsal === true && config.isRehearsal !== true;
  const check = async (state: BootstrapState): Promise<void> => {
    if (retiredPeer(state) === mesh.self) resolve();
    if (wasMember || state.name !== "completed") return;
    wasMember = true;
    await settingsReconciler.reconcile();
    if (lacksLimits() || settings.status.pending.some((key) => !PROCESS_SETTINGS.includes(key))) resolve();
  };
  bootstrap.onChange((state) => void check(state));
  void check(bootstrap.state);
  // The agent may have crashed as it entered a rehearsal.
  settings.watch(lacksLimits, (lacks) => {
    if (lacks && wasMember) resolve();
  });

  const newProcess = Promise.withResolvers<void>();
  let job = restartedFor;
  const requestRestart = (id: number): void => {
    job = id;
    void settingsReconciler.reload().then(resolve);
  };
  const handler = agentRestartHandler(
    {
      self: mesh.self,
      registry,
      probe: (host, index) => clusterSettings.describe(host, index),
      clock,
      requestRestart,
      isOutdated,
      requestNewProcess: newProcess.resolve,
    },
    { restartedFor },
  );
  return { required: promise, newProcessRequired: newProcess.promise, handler, job: () => job };
}

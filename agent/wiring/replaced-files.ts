import type { Databases } from "#agent/databases/host-databases.ts";
import type { ProxyManager } from "#agent/databases/proxy/proxy-manager.ts";
import { findReplacedFiles, type ScanTarget } from "#agent/host/supervision/replaced-files.ts";
import { findPrivileged } from "#agent/host/supervision/root-helper-client.ts";
import type { Balancers } from "#agent/instances/balancers/host-balancers.ts";
import type { InstanceManager } from "#agent/instances/instance-manager.ts";
import { renewalHandler, type RenewableProcess } from "#agent/jobs/host-process-renewal.ts";
import { ownServiceName } from "#agent/lib/own-service-name.ts";
import { ReplacedFileMonitor } from "#agent/telemetry/issues/replaced-file-monitor.ts";
import { awaitingDefaults, awaitingReplicas } from "#shared/issues/outdated-workloads.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { ClusterComponents } from "./cluster.ts";
import type { WiringContext } from "./host.ts";

interface Workloads {
  readonly databases: Pick<Databases, "scanTargets" | "watchdog">;
  readonly instances: Pick<InstanceManager, "scanTargets" | "reports">;
  readonly balancers: Pick<Balancers, "workerPid" | "reload">;
  readonly proxy: Pick<ProxyManager, "pid" | "renew">;
}

/** Starts to look for processes that run replaced files. Nothing is restarted unless a job asks for it. */
export function startReplacedFileMonitor(
  { clock, stack, part }: WiringContext,
  { mesh: transport, replica: registry, membership }: ClusterComponents,
  { databases, instances, balancers, proxy }: Workloads,
) {
  const processes: readonly RenewableProcess[] = [
    { key: "balancer", pid: () => balancers.workerPid(), renew: () => balancers.reload() },
    { key: "proxy", pid: () => proxy.pid(), renew: () => proxy.renew() },
    { key: "watchdog", ...databases.watchdog },
  ];
  const scan = async () => {
    const targets: ScanTarget[] = [...(await databases.scanTargets()), ...(await instances.scanTargets())];
    for (const one of processes) {
      const pid = await one.pid();
      if (pid !== null) targets.push({ key: one.key, pid, counts: "first" });
    }
    // Only the package's unit is known to start a new agent after this one has exited.
    if (ownServiceName() === "muster.service")
      targets.push({ key: "agent", pid: process.pid, counts: "first" });
    return findReplacedFiles(await findPrivileged(), targets);
  };
  const pending = () => {
    const own = instances.reports();
    // Even this host's own gossip lags behind a restart.
    const view = (peer: MemberId) => {
      const seen = membership.view(peer);
      return peer === transport.self && seen.report
        ? { ...seen, report: { ...seen.report, instances: own } }
        : seen;
    };
    return [
      ...awaitingDefaults(registry.state, own.instances),
      ...awaitingReplicas({ registry: registry.state, membership: { view } }, transport.self),
    ];
  };
  const monitor = stack.use(
    new ReplacedFileMonitor({ transport, scan, pending, clock, log: part("issues") }),
  );
  monitor.start();
  const scanNow = () => monitor.scanNow();
  return {
    monitor,
    handler: renewalHandler({ clock, processes, scanNow }),
    isAgentOutdated: async () => (await scanNow()).some(({ key }) => key === "agent"),
  };
}

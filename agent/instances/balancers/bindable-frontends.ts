import { conflictingListener, listenerFor, listenersOn } from "#agent/host/supervision/listening-sockets.ts";
import { portBindError } from "#agent/host/supervision/port-bind-check.ts";
import { nameOfBind, type Bind, type Frontend } from "#shared/scaling-groups/haproxy/config.ts";
import type { BalancerReport } from "#shared/model/balancer-report.ts";

/** The errors of a host without IPv6, where an additional IPv6 listener is not missed. */
const NO_IPV6 = new Set(["EAFNOSUPPORT", "EADDRNOTAVAIL"]);

interface Sockets {
  /** The running HAProxy's binds, by frontend. */
  readonly held: ReadonlyMap<string, readonly Bind[]>;
  /** Unlike the agent, an isolated HAProxy may bind ports below 1024. */
  readonly isIsolated: boolean;
}

/**
 * Leaves out the binds that would fail. One such bind keeps HAProxy from starting, and makes a reload pause all
 * listeners for seconds. A frontend that can have none of its new binds keeps those that it has.
 */
export async function bindableFrontends(
  desired: readonly Frontend[],
  sockets: Sockets,
): Promise<{ readonly frontends: readonly Frontend[]; readonly blocked: BalancerReport["blocked"] }> {
  const own = [...sockets.held.values()].flat();
  const ownNames = new Set(own.map(nameOfBind));
  const frontends: Frontend[] = [];
  const blocked = new Map<number, string>();
  for (const frontend of desired) {
    const binds: Bind[] = [];
    for (const bind of frontend.binds) {
      const code = ownNames.has(nameOfBind(bind)) ? null : await bindError(bind, own, sockets.isIsolated);
      if (code === null) binds.push(bind);
      else if (!(bind.isIpv6Only && NO_IPV6.has(code))) blocked.set(bind.port, code);
    }
    const isDesiredByOther = ({ port }: Bind): boolean =>
      desired.some((other) => other !== frontend && other.binds.some((bind) => bind.port === port));
    const former = binds.length > 0 ? [] : (sockets.held.get(frontend.name) ?? []);
    frontends.push({ ...frontend, binds: [...binds, ...former.filter((bind) => !isDesiredByOther(bind))] });
  }
  return { frontends, blocked: [...blocked].map(([port, code]) => ({ port, code })) };
}

async function bindError(bind: Bind, own: readonly Bind[], isIsolated: boolean): Promise<string | null> {
  const { address, port, isIpv6Only = false } = bind;
  const error = await portBindError(port, address, { isIpv6Only });
  const ownAtPort = own.filter((one) => one.port === port);
  const mayBeHarmless = error === "EACCES" ? isIsolated : error === "EADDRINUSE" && ownAtPort.length > 0;
  if (!mayBeHarmless) return error;
  // HAProxy shares a port with its own sockets.
  const all = await listenersOn(port);
  const ours = new Set(ownAtPort.map((one) => listenerFor(all, one.address)?.address));
  const others = all.filter((one) => !ours.has(one.address) && (!isIpv6Only || one.address.startsWith("[")));
  return conflictingListener(others, address) === null ? portBindError(0, address) : "EADDRINUSE";
}

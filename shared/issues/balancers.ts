import { acceptsRequests } from "#shared/scaling-groups/balancer-backends.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { isResponding, type DetectedIssue, type IssueContext } from "./rule-types.ts";

const AGENT_LOG = "journalctl -u muster -p warning -n 30 --no-pager";

/** Reports the load balancers that cannot serve a group, listen on a port, or load their configuration. */
export function balancerIssues({ registry, membership }: IssueContext): DetectedIssue[] {
  const reports = membersByUid(registry).flatMap(({ peer, name: host }) => {
    const view = membership.view(peer);
    const report = isResponding(view) ? view.report?.instances?.balancing : undefined;
    return report === undefined ? [] : { host, ...report };
  });
  const unserved = Map.groupBy(
    reports.flatMap(({ host, unserved: ids }) => ids.map((id) => ({ host, id }))),
    ({ id }) => id,
  );
  const blocked = Map.groupBy(
    reports.flatMap(({ host, blocked: ports }) => ports.map((one) => ({ host, ...one }))),
    ({ port }) => port,
  );
  return [
    ...[...unserved].flatMap(([id, all]) => {
      const group = registry.scalingGroups.get(id);
      // A group without a healthy instance has an issue of its own.
      const isHealthy = group && nodesOfCluster(registry, id).some((node) => acceptsRequests(group, node));
      return isHealthy ? noBackend(group.name, hostsOf(all)) : [];
    }),
    ...[...blocked].map(([port, all]) => portBlocked(port, all[0]?.code ?? "", hostsOf(all))),
    ...reports.flatMap(({ host, failure }) => (failure === undefined ? [] : failed(host, failure))),
  ];
}

const hostsOf = (all: readonly { readonly host: string }[]): string[] => all.map(({ host }) => host);

function noBackend(group: string, hosts: readonly string[]): DetectedIssue {
  return {
    kind: "balancer_no_backend",
    subject: group,
    hosts,
    since: null,
    summary: `The load balancer on ${formatNameList(hosts)} has no backend for scaling group ${group}`,
    meaning:
      "Its requests fail there. No instance passes the load balancer's health check, although some count as healthy.",
    remedy:
      "Check that the hosts can reach each other's instance ports, and that the instances accept their requests:",
    command: "muster doctor",
  };
}

function portBlocked(port: number, code: string, hosts: readonly string[]): DetectedIssue {
  const [on = ""] = hosts;
  const isInUse = code === "EADDRINUSE";
  return {
    kind: "balancer_port_blocked",
    subject: String(port),
    hosts,
    since: null,
    summary: `The load balancer on ${formatNameList(hosts)} cannot listen on port ${port} (${isInUse ? "in use" : code})`,
    meaning: "It serves its other ports, and opens this one as soon as it can.",
    remedy: isInUse
      ? "Stop the program that uses the port, or choose another. For port 80, a site with its own certificate can set `redirect: false`."
      : "Check the setting balancer_listen. A port below 1024 needs muster's package, or root.",
    command: isInUse ? `ss -ltnp sport = :${port}` : AGENT_LOG,
    on,
  };
}

function failed(host: string, failure: string): DetectedIssue {
  return {
    kind: "balancer_failed",
    subject: host,
    hosts: [host],
    since: null,
    summary: `Host ${host} cannot configure its load balancer: ${failure}`,
    meaning: "A load balancer that runs keeps its former settings.",
    remedy: "The agent retries by itself. Its log has HAProxy's output:",
    command: AGENT_LOG,
    on: host,
  };
}

import { ANY_HOSTS, listenAddressOf } from "#shared/scaling-groups/balancer-hosts.ts";
import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { HTTP_PORT } from "#shared/model/https.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { challengeThumbprintOf } from "#shared/registry/queries/site-certificates.ts";

/** Which of the responsive hosts with a load balancer serve the account's challenges. The CA may ask any of them. */
export interface ChallengeHosts {
  readonly serving: number;
  /** The others, each with the error code if it cannot listen on port 80. */
  readonly lacking: readonly { readonly name: string; readonly code: string | null }[];
}

export function challengeHostsOf(view: ClusterView): ChallengeHosts {
  const thumbprint = challengeThumbprintOf(view.registry);
  const hosts = membersByUid(view.registry).flatMap(({ peer, name }) => {
    const report = liveReportOf(view, peer)?.instances;
    return listenAddressOf(report, ANY_HOSTS) === null ? [] : { name, balancing: report?.balancing };
  });
  const lacking = hosts
    .filter(({ balancing }) => balancing?.thumbprint !== thumbprint)
    .map(({ name, balancing }) => ({
      name,
      code: balancing?.blocked.find(({ port }) => port === HTTP_PORT)?.code ?? null,
    }));
  return { serving: hosts.length - lacking.length, lacking };
}

/** Returns why an order would fail at every host, or null if one serves challenges. */
export function whyNoChallenges({ serving, lacking }: ChallengeHosts): string | null {
  if (serving > 0) return null;
  if (lacking.length === 0) return "no responsive host has a load balancer to serve the CA's challenge";
  const blocked = lacking.flatMap(({ name, code }) => (code === null ? [] : `${name} (${code})`));
  return blocked.length > 0
    ? `the CA's challenge needs port ${HTTP_PORT}, which cannot be opened on ${formatNameList(blocked)}`
    : `no load balancer serves the CA's challenge on port ${HTTP_PORT} yet`;
}

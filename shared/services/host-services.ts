import type { MemberId } from "#shared/lib/ids.ts";
import { epochMs, type EpochMs } from "#shared/lib/time.ts";
import type { ServiceReport } from "#shared/model/service-reports.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { RegistryState } from "#shared/registry/state.ts";

interface ObservedHost {
  readonly report: { readonly services?: readonly ServiceReport[] } | null;
  readonly liveness: "alive" | "suspect" | "dead" | "left" | "unknown";
  readonly lastSeenMsAgo: number | null;
  /** Offset of the host's clock from this agent's; positive if the host is ahead. */
  readonly clockOffsetMs: number | null;
}

/** The subset of `Membership` that service queries need. */
export interface ServiceFacts {
  view(peer: MemberId): ObservedHost;
}

/** A service and its host, as this agent currently sees them. */
export interface HostService extends ServiceReport {
  readonly peer: MemberId;
  readonly uid: number;
  readonly host: string;
  /** Whether the service is healthy and its host is alive. */
  readonly up: boolean;
  /** When the service was last known healthy, by this agent's clock: now while it is up, null if never. */
  readonly lastHeartbeat: EpochMs | null;
}

/** Returns the services of all hosts, ordered by host uid and then by report order. */
export function hostServices(
  state: Readonly<RegistryState>,
  facts: ServiceFacts,
  now: EpochMs,
): HostService[] {
  return membersByUid(state).flatMap(({ peer, uid, name: host }) => {
    const hostView = facts.view(peer);
    const isAlive = hostView.liveness === "alive" || hostView.liveness === "suspect";
    return (hostView.report?.services ?? []).map((service) => {
      const isHealthy = service.state !== "fail";
      const up = isHealthy && isAlive;
      return {
        ...service,
        peer,
        uid,
        host,
        up,
        lastHeartbeat: up ? now : lastHealthyAt(service, hostView, now),
      };
    });
  });
}

/** Returns when a down service was last healthy: before its check failed or its host stopped responding. */
function lastHealthyAt(
  { state, wellAt }: ServiceReport,
  hostView: ObservedHost,
  now: EpochMs,
): EpochMs | null {
  if (state !== "fail") return hostView.lastSeenMsAgo === null ? null : epochMs(now - hostView.lastSeenMsAgo);
  if (wellAt === null) return null;
  return epochMs(Math.min(now, wellAt - (hostView.clockOffsetMs ?? 0)));
}

import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { requestedLoss, sideEffectLoss, type Loss } from "#shared/model/data-loss-warning.ts";
import { databases } from "#shared/registry/queries/databases.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { RegistryState } from "#shared/registry/state.ts";

type State = Readonly<RegistryState>;

/** Returns who is cut off if `after` has another CA than the cluster, without an overlap. */
export function authorityReplacementLosses(before: State, after: State): Loss[] {
  const { authority, nextAuthority } = before.cluster ?? {};
  const certificate = after.cluster?.authority?.certificate;
  if (authority === undefined || [authority.certificate, nextAuthority?.certificate].includes(certificate))
    return [];
  const alternative =
    nextAuthority !== undefined
      ? "This also discards the pending renewal. Unless the CA's key has leaked, finish that with `muster ca switch` instead."
      : "Unless the CA's key has leaked, add --overlap instead, which cuts off no client.";
  return [
    requestedLoss(
      "writes",
      `All ${clientsOf(before)} that trust the current CA are cut off at once, until they get the new file from \`muster ca\`. ${alternative}`,
    ),
  ];
}

/**
 * Returns who is cut off by the switch to the next CA.
 *
 * @param outdatedSecrets The names of the secrets that hold the current CA's certificate, but not the next one's.
 */
export function authoritySwitchLosses(view: ClusterView, outdatedSecrets: readonly string[]): Loss[] {
  const { registry } = view;
  const silent = membersByUid(registry).filter(({ peer }) => liveReportOf(view, peer) === null);
  const losses = [
    requestedLoss(
      "writes",
      `Any ${clientsOf(registry)} that trust only the current CA are cut off. Those with the file that \`muster ca\` prints now keep working.`,
    ),
  ];
  if (silent.length > 0 && databases(registry).some(({ tls }) => tls !== "off"))
    losses.push(
      requestedLoss(
        "writes",
        `The agents on ${formatNameList(silent.map(({ name }) => name))} do not respond, and may not know the next CA. Until they return, their replicas and ports may fail to reach databases with TLS.`,
      ),
    );
  for (const name of outdatedSecrets)
    losses.push(
      sideEffectLoss(
        `Secret ${name} holds the current CA but not the next, so the workloads that use it are cut off. Set it to the output of \`muster ca\`, and restart them first.`,
      ),
    );
  return losses;
}

function clientsOf(state: State): string {
  const names = databases(state).flatMap(({ name, tls }) => (tls === "off" ? [] : name));
  return `clients of the API${names.length === 0 ? "" : ` and TLS clients of ${formatNameList(names)}`}`;
}

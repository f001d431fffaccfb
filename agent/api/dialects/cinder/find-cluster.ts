import { repr } from "#agent/api/openstack/python-repr.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { ServiceClusterView } from "#shared/services/service-cluster-views.ts";

import { matchesClusterName } from "./cluster-list-filters.ts";

/** The service binary preferred when a request names none. CLI clients always send it unless overridden. */
export const DEFAULT_BINARY = "cinder-volume";

/**
 * Resolves a name to one service cluster, preferring a full match over the part before `@backend`. Throws `not_found`,
 * or `bad_request` if the name is ambiguous.
 */
export function findCluster(
  clusters: readonly ServiceClusterView[],
  name: string,
  binary: string | null,
): ServiceClusterView {
  const named = clusters.filter((cluster) => matchesClusterName(cluster, name));
  const ofBinary = named.filter((cluster) => cluster.binary === (binary ?? DEFAULT_BINARY));
  const candidates =
    ofBinary.length === 0 && (binary ?? DEFAULT_BINARY) === DEFAULT_BINARY ? named : ofBinary;
  const exact = candidates.filter((cluster) => cluster.name === name);
  const [found, ...others] = exact.length > 0 ? exact : candidates;
  if (found === undefined) throw clusterNotFound(name, binary ?? DEFAULT_BINARY, named);
  if (others.length === 0) return found;
  const names = [found, ...others].map((one) => `${one.name} (${one.binary})`).join(", ");
  throw new AppError(
    "bad_request",
    { field: "name", rule: "must match exactly one cluster" },
    `Several clusters match ${repr(name)}: ${names}. Specify the full name and the binary.`,
  );
}

function clusterNotFound(name: string, binary: string, named: readonly ServiceClusterView[]): AppError {
  const sentence = `Cluster ${repr({ binary, name })} could not be found.`;
  const binaries = [...new Set(named.map((one) => one.binary))].join(", ");
  return new AppError(
    "not_found",
    { what: name },
    binaries === "" ? sentence : `${sentence} A cluster with that name exists for binary ${binaries}.`,
  );
}

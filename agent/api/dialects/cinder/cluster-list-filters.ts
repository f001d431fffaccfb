import { described, each, Flag, Integer, Text } from "#agent/api/openapi/operation.ts";
import { type Microversion, isAtLeast } from "#agent/api/openstack/microversions.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { ServiceClusterView } from "#shared/services/service-cluster-views.ts";

import { REPLICATION_SINCE } from "./microversions.ts";

type Predicate = (cluster: ServiceClusterView) => boolean;
export type Query = Readonly<Record<string, string | readonly string[] | undefined>>;

/** Builds a predicate from a filter value. Throws `bad_request` for an invalid value. */
type Filter = (text: string, key: string) => Predicate;

const FILTERS: Readonly<Record<string, Filter>> = {
  name: (text) => (cluster) => matchesClusterName(cluster, text),
  binary: (text) => (cluster) => cluster.binary === text,
  is_up: flag((cluster) => cluster.state === "up"),
  disabled: flag((cluster) => cluster.disabled),
  num_hosts: count((cluster) => cluster.numHosts),
  num_down_hosts: count((cluster) => cluster.numDownHosts),
};
const REPLICATION_FILTERS: Readonly<Record<string, Filter>> = {
  replication_status: (text) => (cluster) => cluster.replicationStatus === text,
  frozen: flag((cluster) => cluster.frozen),
  active_backend_id: (text) => (cluster) => cluster.activeBackendId === text,
};

export const FILTER_QUERY = {
  query: {
    ...each("name binary", Text),
    ...each("is_up disabled", Flag),
    ...each("num_hosts num_down_hosts", Integer),
    ...each("replication_status active_backend_id", described(Text, "Since 3.26.")),
    frozen: described(Flag, "Since 3.26."),
  },
};

/** Applies the query's filters. The last repeated value wins; empty ones are ignored. Throws `bad_request`. */
export function filterClusters(
  query: Query,
  version: Microversion,
  clusters: readonly ServiceClusterView[],
): readonly ServiceClusterView[] {
  const known = new Map(
    Object.entries({ ...FILTERS, ...(isAtLeast(version, REPLICATION_SINCE) ? REPLICATION_FILTERS : {}) }),
  );
  const unknown = Object.keys(query).filter((key) => !known.has(key));
  if (unknown.length > 0) {
    const message = `Invalid input received: Invalid filter keys: ${unknown.join(", ")}`;
    throw badFilter(unknown[0] ?? "", "is not a valid filter", message);
  }
  const tests = Object.entries(query).flatMap(([key, value]) => {
    const text = [value].flat().at(-1) ?? "";
    return text === "" ? [] : (known.get(key)?.(text, key) ?? []);
  });
  return clusters.filter((cluster) => tests.every((test) => test(cluster)));
}

/** Matches the full cluster name or the part before the backend (`mycluster` in `mycluster@lvm`). */
export function matchesClusterName({ name }: Pick<ServiceClusterView, "name">, text: string): boolean {
  return name === text || name.startsWith(`${text}@`) || name.startsWith(`${text}#`);
}

const TRUE = new Set(["1", "t", "true", "on", "y", "yes"]);
const FALSE = new Set(["0", "f", "false", "off", "n", "no"]);

function flag(read: Predicate): Filter {
  return (text, key) => {
    const word = text.trim().toLowerCase();
    if (!TRUE.has(word) && !FALSE.has(word)) {
      throw badFilter(key, "must be true or false", `Value '${text}' for '${key}' is not a boolean.`);
    }
    return (cluster) => read(cluster) === TRUE.has(word);
  };
}

function count(read: (cluster: ServiceClusterView) => number): Filter {
  return (text, key) => {
    const digits = text.trim();
    if (!/^\d{1,9}$/.test(digits)) {
      throw badFilter(key, "must be a whole number", `Value '${text}' for '${key}' is not a whole number.`);
    }
    return (cluster) => read(cluster) === Number(digits);
  };
}

function badFilter(field: string, rule: string, message: string): AppError {
  return new AppError("bad_request", { field, rule }, message);
}

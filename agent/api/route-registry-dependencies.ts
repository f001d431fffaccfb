import type { FastifyRequest } from "fastify";

import { versionOf } from "#shared/registry/record-versions.ts";
import type { Topic } from "#shared/registry/tables.ts";
import { versionKey, type RegistryState } from "#shared/registry/state.ts";

/** The registry data that a request reads: whole topics, or the record in its path. */
export type ReadScope =
  | { readonly kind: "topics"; readonly topics: readonly Topic[]; readonly hasLiveData: boolean }
  | { readonly kind: "record"; readonly topic: Topic; readonly id: string };

/** Returns the registry data that a request reads; null if its route declares none. */
export function readScopeOf({ routeOptions, params }: FastifyRequest): ReadScope | null {
  const { shows } = routeOptions.config;
  if (shows === undefined) return null;
  if ("topics" in shows)
    return { kind: "topics", topics: shows.topics, hasLiveData: shows.hasLiveData === true };
  const { topic, param } = shows.record;
  return { kind: "record", topic, id: (params as Readonly<Record<string, string>>)[param] ?? "" };
}

/** Returns the keys under which changes to a read's registry topics or record are published. */
export function watchedNames(scope: ReadScope): readonly string[] {
  return scope.kind === "topics" ? scope.topics : [versionKey(scope.topic, scope.id)];
}

/** Returns an upper bound for the log index of a read's last data change; for a missing record, its topic's. */
export function lastChange(state: Readonly<RegistryState>, scope: ReadScope): number {
  if (scope.kind === "topics") return Math.max(...scope.topics.map((topic) => state.topicVersions[topic]));
  return versionOfRecord(state, scope) ?? state.topicVersions[scope.topic];
}

/** Returns the registry version that fully determines the response, for its ETag; null if there is none. */
export function etagVersionOf(state: Readonly<RegistryState>, scope: ReadScope): number | null {
  if (scope.kind === "record") return versionOfRecord(state, scope);
  return scope.hasLiveData ? null : lastChange(state, scope);
}

/** Returns the version of the `target` that a read's route declares; null if it declares none. */
export function targetVersionOf(
  state: Readonly<RegistryState>,
  { routeOptions, params }: FastifyRequest,
): number | null {
  const { shows } = routeOptions.config;
  if (shows === undefined || !("target" in shows)) return null;
  const { topic, id } = shows.target(params as Readonly<Record<string, string>>, state);
  return versionOf(state, topic, id);
}

function versionOfRecord(
  { versions }: Readonly<RegistryState>,
  { topic, id }: { readonly topic: Topic; readonly id: string },
): number | null {
  return versions.get(versionKey(topic, id)) ?? null;
}

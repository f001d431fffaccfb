import type { FastifyRequest } from "fastify";

import type { Topic } from "#shared/registry/tables.ts";
import { versionKey, type RegistryState } from "#shared/registry/state.ts";

/** The registry data that a request reads: whole topics, or the record in its path. */
export type Subject =
  | { readonly kind: "topics"; readonly topics: readonly Topic[]; readonly partly: boolean }
  | { readonly kind: "record"; readonly topic: Topic; readonly id: string };

/** Returns null for routes that declare no registry data. */
export function subjectOf({ routeOptions, params }: FastifyRequest): Subject | null {
  const { shows } = routeOptions.config;
  if (shows === undefined) return null;
  if ("topics" in shows) return { kind: "topics", topics: shows.topics, partly: shows.partly === true };
  const { topic, param } = shows.record;
  return { kind: "record", topic, id: (params as Readonly<Record<string, string>>)[param] ?? "" };
}

/** Returns the keys under which changes to this data are published. */
export function watchedNames(subject: Subject): readonly string[] {
  return subject.kind === "topics" ? subject.topics : [versionKey(subject.topic, subject.id)];
}

/** Returns an upper bound for the index of the data's last change. For a missing record, uses its topic's. */
export function lastChange(state: Readonly<RegistryState>, subject: Subject): number {
  if (subject.kind === "topics")
    return Math.max(...subject.topics.map((topic) => state.topicVersions[topic]));
  return versionOfRecord(state, subject) ?? state.topicVersions[subject.topic];
}

/** Returns the version that fully determines the response, or null if there is none. */
export function versionShown(state: Readonly<RegistryState>, subject: Subject): number | null {
  if (subject.kind === "record") return versionOfRecord(state, subject);
  return subject.partly ? null : lastChange(state, subject);
}

function versionOfRecord(
  { versions }: Readonly<RegistryState>,
  { topic, id }: { readonly topic: Topic; readonly id: string },
): number | null {
  return versions.get(versionKey(topic, id)) ?? null;
}

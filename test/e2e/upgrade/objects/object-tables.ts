import { expect } from "vitest";

import { isOlder } from "#shared/lib/compare-versions.ts";

import { CLUSTER_OBJECTS } from "./cluster-objects.ts";
import { DATABASE_OBJECTS } from "./database-objects.ts";
import { DISK_OBJECTS } from "./disk-objects.ts";
import { GROUP_OBJECTS } from "./group-objects.ts";
import { INSTANCE_OBJECTS } from "./instance-objects.ts";
import type { OldCluster } from "./old-cluster.ts";
import type { StepName, TestObject } from "./test-object.ts";

const TABLES = [INSTANCE_OBJECTS, DISK_OBJECTS, GROUP_OBJECTS, DATABASE_OBJECTS, CLUSTER_OBJECTS];

export const ALL_OBJECTS = TABLES.flat();

/** The versions that a cluster has run, oldest first. */
export type History = readonly [string, ...string[]];

function isOffered(version: string, { since, until = version }: TestObject): boolean {
  return !isOlder(version, since) && !isOlder(until, version);
}

/** Returns the objects that any of the versions offers. */
export function objectsOf(history: History): TestObject[] {
  return ALL_OBJECTS.filter((object) => history.some((version) => isOffered(version, object)));
}

/** Runs one step of the objects, and names each whose step fails. The tables run concurrently, each in its order. */
export async function runForAll(
  cluster: OldCluster,
  objects: readonly TestObject[],
  step: StepName,
): Promise<void> {
  const failures: string[] = [];
  const runs = TABLES.map(async (table) => {
    for (const { name, [step]: run } of table.filter((one) => objects.includes(one)))
      await run?.(cluster).catch((error: unknown) => failures.push(`${name}: ${String(error)}`));
  });
  await Promise.all(runs);
  expect(failures, step).toEqual([]);
}

/** Writes the objects' manifest, and returns its path. */
export function writeManifest(cluster: OldCluster, objects: readonly TestObject[]): Promise<string> {
  const manifest: Record<string, object> = {};
  for (const [section, entries] of objects.flatMap((object) => Object.entries(object.manifest ?? {})))
    manifest[section] = { ...manifest[section], ...entries };
  return cluster.writeFile("applied.json", JSON.stringify(manifest));
}

/** Starts a cluster, and upgrades it through its history. The first version that offers an object creates it. */
export async function populate(
  cluster: OldCluster,
  history: History,
  objects: readonly TestObject[],
  env: Readonly<Record<string, string>> = {},
): Promise<void> {
  await cluster.start(objects, env);
  for (const version of history) {
    if (version !== cluster.version) await cluster.upgrade(version);
    const fresh = objects.filter((object) => history.find((one) => isOffered(one, object)) === version);
    await runForAll(cluster, fresh, "prepare");
    if (fresh.some(({ manifest }) => manifest !== undefined))
      await cluster.muster(`apply -f ${await writeManifest(cluster, fresh)}`);
    await runForAll(cluster, fresh, "create");
  }
  await runForAll(cluster, objects, "finish");
}

import { expect, vi } from "vitest";

import { AppError } from "#shared/errors/app-error.ts";
import { basic } from "#test/support/fakes/fake-api.ts";
import { IMAGES_AND_SECRETS_STUB } from "#test/support/fakes/images-and-secrets-stub.ts";
import { ManifestCluster } from "./manifest-cluster.ts";
import { HOST } from "./planned-clusters.ts";

// A team's cluster, in which the deployer `ci` has the group `web`, the instance `worker` and the task `mail`.

export const CI = basic("ci", "deploys!");
export const SCOPE = { scaling_groups: ["web"], instances: ["worker"], tasks: ["mail"] };

export const container = (content: string) => ({ kind: "container", file: { checksum: content.repeat(64) } });

export const TEAM = {
  images: { shop: container("a"), books: container("b"), script: { command: ["/app"] } },
  instances: {
    worker: { image: "shop", container_port: 80, env: { KEY: { secret: "worker-key" } } },
    ledger: { image: "books", container_port: 80, env: { KEY: { secret: "payroll-key" }, NOTE: "private" } },
  },
  scaling_groups: {
    web: { image: "shop", size: 1, uses: ["worker"], env: { KEY: { secret: "shop-key" } } },
    payroll: { image: "books", size: 1, env: { KEY: { secret: "payroll-key" } } },
  },
  tasks: {
    mail: { image: "shop", container_port: 80, command: ["mail"] },
    wages: { image: "books", command: ["wages"] },
  },
  users: { ci: { role: "deployer", deploys: SCOPE } },
};

export async function startTeam(
  manifest: object = TEAM,
  ports: Parameters<typeof ManifestCluster.start>[0] = {},
): Promise<ManifestCluster> {
  const imageFiles = {
    ...IMAGES_AND_SECRETS_STUB.imageFiles,
    exists: async () => true,
    write: async () => true,
    read: async () => ({ size: 1, offset: 0, data: "" }),
  };
  const cluster = await ManifestCluster.start({ imageFiles, ...ports }, HOST);
  for (const name of ["shop-key", "worker-key", "payroll-key"])
    await cluster.api.registry.submit({ type: "secret.set", name, ciphertext: "x" }, { by: "admin" });
  await cluster.apply(manifest);
  expect((await cluster.send("PATCH", "users/ci", { password: "deploys!" })).statusCode).toBe(200);
  return cluster;
}

/** Returns the team's manifest with other fields in one object. */
export function teamWith(section: keyof typeof TEAM, name: string, fields: object, base: object = TEAM) {
  const objects = (base as Record<string, Record<string, object>>)[section];
  return { ...base, [section]: { ...objects, [name]: { ...objects?.[name], ...fields } } };
}

/** Waits for a job, and returns `done` or its error. */
export async function outcomeOf({ state }: ManifestCluster, job: number): Promise<string> {
  await vi.waitFor(() => expect(state.jobs.get(job)?.endedAt).toBeTypeOf("number"), {
    timeout: 20_000,
    interval: 5,
  });
  const error = state.jobs.get(job)?.ops[0]?.error;
  return error ? `job: ${AppError.of(error).message}` : "done";
}

/** Posts as `ci`. Returns `done`, `nothing`, the refusal of the request, or the error of its job. */
export async function postAsCi(cluster: ManifestCluster, path: string, body?: object): Promise<string> {
  const { error, job } = (await cluster.send("POST", path, body, CI)).json();
  if (error !== undefined) return error.message;
  return job === null ? "nothing" : outcomeOf(cluster, job);
}

import { instanceNamed } from "#shared/registry/queries/instances.ts";
import type { Job } from "#shared/registry/records/job.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** The subject of the error with which a job stops waiting for a standalone instance's health. */
export const readinessSubject = (name: string): string => `make ${name} ready`;

/** Returns the instances whose output may explain why a job has failed. `host` is a peer ID. */
export function failedInstancesOf(state: Readonly<RegistryState>, { status, ops }: Job) {
  if (status !== "error") return [];
  const action = ops[0]?.params["id"];
  const ofReleases = state.releases
    .values()
    .flatMap(({ action: own, number, failedInstance }) =>
      own === action && failedInstance ? [{ ...failedInstance, release: number }] : [],
    );
  const standalone = ops.flatMap(({ error }) => {
    const subject = error?.kind === "change_refused" ? error.facts.what : "";
    const { name = "", uuid, host } = instanceNamed(state, subject.split(" ")[1] ?? "") ?? {};
    return uuid && host && subject === readinessSubject(name) ? [{ name, uuid, host, release: null }] : [];
  });
  return [...ofReleases, ...standalone];
}

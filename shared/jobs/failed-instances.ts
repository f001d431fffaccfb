import type { Job } from "#shared/registry/records/job.ts";
import type { RegistryState } from "#shared/registry/state.ts";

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
    const uuid = error?.kind === "change_refused" ? error.facts.instance : undefined;
    const instance = state.instances.get(uuid ?? "");
    return instance?.host
      ? { name: instance.name, uuid: instance.uuid, host: instance.host, release: null }
      : [];
  });
  return [...ofReleases, ...standalone];
}

import { databaseNamed } from "#shared/registry/queries/databases.ts";
import { targetsOf } from "#shared/registry/queries/workload-references.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { Delivery } from "./drivers/delivered-secrets.ts";

type State = Readonly<RegistryState>;

/** Adds the present ports of an instance's databases to the record of what its process got. */
export function withDatabasePorts(state: State, instance: Instance, delivery: Delivery): Delivery {
  const ports = [...new Set(targetsOf(state, instance).databases)].flatMap((name) => {
    const port = databaseNamed(state, name)?.port ?? null;
    return port === null ? [] : { name, port };
  });
  return { ...delivery, ports };
}

/** Whether a process got a port that its database has left, so that it reaches nothing there, or another database. */
export function hasFormerDatabasePort(state: State, { index, ports = [] }: Delivery): boolean {
  // After an agent's restart, the local registry may have older ports than the process.
  return (
    state.index >= index &&
    ports.some(({ name, port }) => (databaseNamed(state, name)?.port ?? port) !== port)
  );
}

import type { AssignedPorts, LaunchSpec } from "#agent/instances/drivers/driver-interface.ts";
import type { Container } from "#agent/ports/privileged.ts";

/** Returns the container that a runner is to start, if any, and where its instance listens. */
export async function attachContainer(
  { program, attach }: LaunchSpec,
  ports: AssignedPorts,
): Promise<{ readonly container: Container | undefined; readonly assigned: AssignedPorts }> {
  const container = program?.container;
  if (container === undefined || container.cards.length > 0 || attach === undefined)
    return { container, assigned: ports };
  const network = await attach(ports);
  return { container: { ...container, network }, assigned: { ...ports, address: network.address } };
}

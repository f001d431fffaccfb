import { portBindError } from "#agent/host/supervision/port-bind-check.ts";
import { INSTANCE_PORTS, requestedPortOf } from "#shared/instances/fixed-ports.ts";
import { containerPortsOf } from "#shared/model/container-network.ts";
import { fnv1a52 } from "#shared/registry/fnv-hash.ts";
import type { AssignedPorts, DesiredInstance } from "./driver-interface.ts";

const PORT_COUNT = INSTANCE_PORTS.last - INSTANCE_PORTS.first + 1;

/** Assigns each instance free ports to listen on, and the same ports again where possible. */
export class InstancePortAllocator {
  /** The holder of each port. */
  readonly #holders = new Map<number, string>();

  /** Records the ports of an instance that is already running. */
  reserve(uuid: string, { port, furtherPorts = {} }: AssignedPorts): void {
    for (const one of [port, ...Object.values(furtherPorts)]) this.#holders.set(one, uuid);
  }

  release(holder: string): void {
    for (const [port, other] of this.#holders) if (other === holder) this.#holders.delete(port);
  }

  /** Chooses the ports that an instance has not fixed. */
  async assign(instance: DesiredInstance): Promise<AssignedPorts> {
    this.release(instance.uuid);
    const port = requestedPortOf(instance) ?? (await this.#add(instance.uuid));
    this.#holders.set(port, instance.uuid);
    const further: [number, number][] = [];
    for (const own of containerPortsOf(instance).slice(1))
      further.push([own, await this.#add(instance.uuid)]);
    return { port, ...(further.length > 0 && { furtherPorts: Object.fromEntries(further) }) };
  }

  /** Chooses a holder's only port. */
  allocate(holder: string): Promise<number> {
    this.release(holder);
    return this.#add(holder);
  }

  async #add(holder: string): Promise<number> {
    const from = fnv1a52(holder) % PORT_COUNT;
    for (let i = 0; i < PORT_COUNT; i += 1) {
      const port = INSTANCE_PORTS.first + ((from + i) % PORT_COUNT);
      if (this.#holders.has(port)) continue;
      // Reserve the port before the asynchronous check, so that a concurrent call cannot pick it.
      this.#holders.set(port, holder);
      if ((await portBindError(port)) === null) return port;
      this.#holders.delete(port);
    }
    throw new Error("this host has no free port for the instance");
  }
}

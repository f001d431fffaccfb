import { portBindError } from "#agent/host/supervision/port-bind-check.ts";
import { INSTANCE_PORTS } from "#shared/instances/fixed-ports.ts";
import { fnv1a52 } from "#shared/registry/fnv-hash.ts";

const PORT_COUNT = INSTANCE_PORTS.last - INSTANCE_PORTS.first + 1;

/** Assigns each instance a free port to listen on, and the same port again where possible. */
export class InstancePortAllocator {
  readonly #allocated = new Map<string, number>();

  /** Records the port of an instance that is already running. */
  reserve(uuid: string, port: number): void {
    this.#allocated.set(uuid, port);
  }

  release(uuid: string): void {
    this.#allocated.delete(uuid);
  }

  async allocate(uuid: string): Promise<number> {
    this.#allocated.delete(uuid);
    const from = fnv1a52(uuid) % PORT_COUNT;
    for (let i = 0; i < PORT_COUNT; i += 1) {
      const port = INSTANCE_PORTS.first + ((from + i) % PORT_COUNT);
      if (this.#allocated.values().some((other) => other === port)) continue;
      // Reserve the port before the asynchronous check, so that a concurrent call cannot pick it.
      this.#allocated.set(uuid, port);
      if ((await portBindError(port)) === null) return port;
    }
    this.#allocated.delete(uuid);
    throw new Error("this host has no free port for the instance");
  }
}

import { whyTaken } from "#agent/supervision/free-port.ts";
import { fnv1a52 } from "#shared/registry/digest.ts";

/** The port range for instances lies outside Linux's ephemeral range. */
const FIRST = 15_000;
const COUNT = 5000;

/** Assigns each instance a free port to listen on, and the same port again where possible. */
export class Ports {
  readonly #taken = new Map<string, number>();

  /** Records the port of an instance that is already running. */
  keep(uuid: string, port: number): void {
    this.#taken.set(uuid, port);
  }

  giveBack(uuid: string): void {
    this.#taken.delete(uuid);
  }

  /** Rejects if no port is free. */
  async take(uuid: string): Promise<number> {
    this.#taken.delete(uuid);
    const from = fnv1a52(uuid) % COUNT;
    for (let i = 0; i < COUNT; i += 1) {
      const port = FIRST + ((from + i) % COUNT);
      if (this.#taken.values().some((other) => other === port)) continue;
      // Reserve the port before the asynchronous check, so that a concurrent call cannot pick it.
      this.#taken.set(uuid, port);
      if ((await whyTaken(port)) === null) return port;
    }
    this.#taken.delete(uuid);
    throw new Error("there is no free port for it on this host");
  }
}

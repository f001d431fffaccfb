import type { InstanceUsage } from "#agent/ports/instances.ts";
import { runTool } from "#agent/lib/run-tool.ts";

/** Units per network traffic query. Each takes systemd several milliseconds, so more are queried in rotation. */
const UNITS_PER_QUERY_MAX = 16;
const QUERY_TIMEOUT_MS = 2000;

type Traffic = Pick<InstanceUsage, "received" | "sent">;

/** Reads the network traffic of systemd units; see `IPAccounting` in systemd.resource-control(5). */
export class UnitTraffic {
  /** Cached network traffic by systemd service name, least recently queried first. */
  readonly #cache = new Map<string, Traffic>();

  /**
   * Returns the latest known traffic of these services and evicts all others. An entry is empty if systemd has no data
   * or does not respond.
   */
  async of(services: readonly string[]): Promise<ReadonlyMap<string, Traffic>> {
    for (const service of this.#cache.keys()) if (!services.includes(service)) this.#cache.delete(service);
    const queue = [...services.filter((one) => !this.#cache.has(one)), ...this.#cache.keys()];
    const batch = queue.slice(0, UNITS_PER_QUERY_MAX);
    const sections = batch.length === 0 ? [] : await showUnits(batch);
    for (const service of batch) {
      const text = sections.find((one) => one.split("\n").includes(`Id=${service}`)) ?? "";
      this.#cache.delete(service);
      this.#cache.set(service, parseTraffic(text));
    }
    return this.#cache;
  }
}

async function showUnits(services: readonly string[]): Promise<readonly string[]> {
  const properties = "--property=Id,IPIngressBytes,IPEgressBytes";
  const command = ["systemctl", "show", properties, "--", ...services] as const;
  const { stdout } = await runTool(command, { timeout: QUERY_TIMEOUT_MS }).catch(() => ({ stdout: "" }));
  return stdout.split("\n\n");
}

/** systemd prints a missing counter as `[no data]` or as the largest 64-bit integer. */
function parseTraffic(text: string): Traffic {
  const bytes = (direction: string): number =>
    Number(new RegExp(`^IP${direction}Bytes=(\\d+)$`, "m").exec(text)?.[1]);
  const [received, sent] = [bytes("Ingress"), bytes("Egress")];
  return Number.isSafeInteger(received) && Number.isSafeInteger(sent) ? { received, sent } : {};
}

import type { InstanceUsage } from "#agent/ports/instances.ts";
import { runTool } from "#agent/programs/tool.ts";

/** systemd takes several milliseconds per unit, so a host with more units queries them in rotation. */
const ASKED_MAX = 16;
const ANSWER_MS_MAX = 2000;

type Traffic = Pick<InstanceUsage, "received" | "sent">;

/** Reads the network traffic of systemd units; see `IPAccounting` in systemd.resource-control(5). */
export class UnitTraffic {
  /** Keyed by service name, least recently queried first. */
  readonly #known = new Map<string, Traffic>();

  /**
   * Returns the latest known traffic of these services and evicts all others. An entry is empty if systemd has no data
   * or does not respond.
   */
  async of(services: readonly string[]): Promise<ReadonlyMap<string, Traffic>> {
    for (const service of this.#known.keys()) if (!services.includes(service)) this.#known.delete(service);
    const asked = [...services.filter((one) => !this.#known.has(one)), ...this.#known.keys()];
    const now = asked.slice(0, ASKED_MAX);
    const told = now.length === 0 ? [] : await shown(now);
    for (const service of now) {
      const text = told.find((one) => one.split("\n").includes(`Id=${service}`)) ?? "";
      this.#known.delete(service);
      this.#known.set(service, trafficIn(text));
    }
    return this.#known;
  }
}

async function shown(services: readonly string[]): Promise<readonly string[]> {
  const command = [
    "systemctl",
    "show",
    "--property=Id,IPIngressBytes,IPEgressBytes",
    "--",
    ...services,
  ] as const;
  const { stdout } = await runTool(command, { timeout: ANSWER_MS_MAX }).catch(() => ({ stdout: "" }));
  return stdout.split("\n\n");
}

/** systemd prints a missing counter as `[no data]` or as the largest 64-bit integer. */
function trafficIn(text: string): Traffic {
  const bytes = (way: string): number => Number(new RegExp(`^IP${way}Bytes=(\\d+)$`, "m").exec(text)?.[1]);
  const [received, sent] = [bytes("Ingress"), bytes("Egress")];
  return Number.isSafeInteger(received) && Number.isSafeInteger(sent) ? { received, sent } : {};
}

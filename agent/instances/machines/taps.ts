import { createHash } from "node:crypto";
import { readFile } from "node:fs/promises";

import type { InstanceUsage } from "#agent/ports/instances.ts";
import type { TapOrder } from "#agent/ports/privileged.ts";
import { tapCommands } from "#agent/privileged/taps.ts";
import { runTool } from "#agent/programs/tool.ts";
import type { Privileged } from "#agent/supervision/privileged.ts";
import type { ConnectedCard } from "#shared/instances/cards.ts";

const ANSWER_MS_MAX = 20_000;

/** Who is to open a tap device: the user of a unit, or one by his number. */
export type TapOwner = { readonly unit: string } | { readonly uid: number };

/** Connects cards of guests to the bridges of this host. */
export class Taps {
  readonly #privileged: Privileged | null;
  readonly #host: string;

  /** @param options `host`: tells this agent from others that share its network */
  constructor(deps: { readonly privileged: Privileged | null }, options: { readonly host: string }) {
    this.#privileged = deps.privileged;
    this.#host = options.host;
  }

  nameOf(card: { readonly uuid: string }): string {
    return `muster${createHash("sha256").update(`${this.#host} ${card.uuid}`).digest("hex").slice(0, 9)}`;
  }

  /** In place of one that is left. Rejects with the reason. */
  async make(card: ConnectedCard, owner: TapOwner): Promise<void> {
    const { mode, link: bridge, vlan } = card;
    if (mode !== "bridged") throw new Error(`its card is ${mode}; those of virtual machines are bridged`);
    if (!/^(?:\.?\d{1,4})?$/.test(vlan)) throw new Error(`its card has the VLANs ${vlan}; it can have one`);
    if (!(await hasDevice(bridge))) throw new Error(`this host has no bridge ${bridge}`);
    await this.remove(card);
    const to = { bridge, vlan: vlan === "" ? null : Number(vlan.replace(".", "")) };
    await this.#order({ name: this.nameOf(card), to }, owner).catch(async (error: unknown) => {
      await this.remove(card).catch(() => undefined);
      const { stderr = "", message } = error as { readonly stderr?: string; readonly message: string };
      throw new Error(`its card cannot be connected to ${bridge}: ${stderr.trim() || message}`, {
        cause: error,
      });
    });
  }

  async remove(card: { readonly uuid: string }): Promise<void> {
    const name = this.nameOf(card);
    if (await hasDevice(name)) await this.#order({ name, to: null }, { uid: 0 });
  }

  /** Of these cards together; nothing without any. What the host receives on a tap device, its guest has sent. */
  async trafficOf(
    cards: readonly { readonly uuid: string }[],
  ): Promise<Pick<InstanceUsage, "received" | "sent">> {
    if (cards.length === 0) return {};
    const all = await devices();
    const sum = (column: number): number =>
      cards.reduce((bytes, card) => bytes + (all.get(this.nameOf(card))?.[column] ?? 0), 0);
    return { sent: sum(0), received: sum(8) };
  }

  async #order(tap: Pick<TapOrder, "name" | "to">, owner: TapOwner): Promise<void> {
    if (this.#privileged !== null) {
      await this.#privileged({ do: "tap", ...tap, ...("unit" in owner && owner) });
      return;
    }
    if (process.getuid?.() !== 0)
      throw new Error("that needs the package's service, or an agent that runs as root");
    for (const command of tapCommands(tap, "uid" in owner ? owner.uid : 0))
      await runTool(command, { timeout: ANSWER_MS_MAX });
  }
}

/** Those of the agent's own network, which /sys may not show, with their columns of proc_net(5). */
async function devices(): Promise<ReadonlyMap<string, readonly number[]>> {
  const lines = (await readFile("/proc/self/net/dev", "utf8")).matchAll(/^ *([^\s:]+): *(.*)$/gm);
  return new Map(lines.map(([, name = "", columns = ""]) => [name, columns.split(/ +/).map(Number)]));
}

async function hasDevice(name: string): Promise<boolean> {
  return (await devices()).has(name);
}

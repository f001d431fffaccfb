import { createHash } from "node:crypto";
import { readFile } from "node:fs/promises";

import type { Owner } from "#agent/instances/drivers/driver-interface.ts";
import { exists } from "#agent/instances/drivers/file-exists.ts";
import type { InstanceUsage } from "#agent/ports/instances.ts";
import type { BridgePort, TapRequest } from "#agent/ports/privileged.ts";
import { linesOf } from "#agent/privileged/os-definitions.ts";
import { tapCommands } from "#agent/privileged/tap-devices.ts";
import { runTool, toolErrorMessage } from "#agent/lib/run-tool.ts";
import type { Privileged } from "#agent/host/supervision/root-helper-client.ts";
import type { ResolvedNic } from "#shared/instances/nics.ts";

const COMMAND_TIMEOUT_MS = 20_000;
/** Lists the bridges on which a guest with a VLAN may start although they do not filter. See packaging/deb/preinst. */
const UNFILTERED_BRIDGES = "/etc/muster/allow-unfiltered-vlans";

/** Connects guest NICs to this host's bridges. */
export class TapDevices {
  readonly #privileged: Privileged | null;
  readonly #host: string;

  /** `options.host` distinguishes this agent's devices from other agents' in the same network namespace. */
  constructor(deps: { readonly privileged: Privileged | null }, options: { readonly host: string }) {
    this.#privileged = deps.privileged;
    this.#host = options.host;
  }

  nameOf(nic: { readonly uuid: string }): string {
    return `muster${createHash("sha256").update(`${this.#host} ${nic.uuid}`).digest("hex").slice(0, 9)}`;
  }

  async bridgeOf({ mode, link: bridge, vlan }: ResolvedNic): Promise<Required<BridgePort>> {
    if (mode !== "bridged")
      throw new Error(`the NIC mode of a VM or container must be bridged; ${mode} was requested`);
    if (!/^(?:\.?\d{1,4})?$/.test(vlan))
      throw new Error(`a NIC can have only one VLAN; ${vlan} was requested`);
    if (!(await hasDevice(bridge))) throw new Error(`this host has no bridge ${bridge}`);
    const { mtu, linkinfo } = await describeDevice(bridge);
    const isOpen = vlan !== "" && linkinfo?.info_data?.vlan_filtering !== 1;
    if (isOpen && !linesOf(UNFILTERED_BRIDGES).includes(bridge))
      throw new Error(openVlanMessage(bridge, vlan));
    return { bridge, vlan: vlan === "" ? null : Number(vlan.replace(".", "")), mtu };
  }

  async create(nic: ResolvedNic, owner: Owner): Promise<void> {
    const to = await this.bridgeOf(nic);
    await this.remove(nic);
    await this.#configure({ name: this.nameOf(nic), to }, owner).catch(async (error: unknown) => {
      await this.remove(nic).catch(() => undefined);
      throw new Error(`the NIC cannot be connected to bridge ${to.bridge}: ${toolErrorMessage(error)}`, {
        cause: error,
      });
    });
  }

  async remove(nic: { readonly uuid: string }): Promise<void> {
    const name = this.nameOf(nic);
    if (!(await hasDevice(name))) return;
    await this.#configure({ name, to: null }, { uid: 0 }).catch(async (error: unknown) => {
      // A container's network device disappears on its own.
      if (await hasDevice(name)) throw error;
    });
  }

  /** Returns the total traffic of these NICs, if any. Bytes that the host receives on a tap were sent by the guest. */
  async trafficOf(
    nics: readonly { readonly uuid: string }[],
  ): Promise<Pick<InstanceUsage, "received" | "sent">> {
    if (nics.length === 0) return {};
    const all = await devices();
    const sum = (column: number): number =>
      nics.reduce((bytes, nic) => bytes + (all.get(this.nameOf(nic))?.[column] ?? 0), 0);
    return { sent: sum(0), received: sum(8) };
  }

  async #configure(tap: Pick<TapRequest, "name" | "to">, owner: Owner): Promise<void> {
    if (this.#privileged !== null) {
      await this.#privileged({ do: "tap", ...tap, ...("unit" in owner && owner) });
      return;
    }
    if (process.getuid?.() !== 0)
      throw new Error("tap devices require the agent to run as the packaged systemd service or as root");
    for (const command of tapCommands(tap, "uid" in owner ? owner.uid : 0))
      await runTool(command, { timeout: COMMAND_TIMEOUT_MS });
  }
}

/** Returns a warning if a NIC's bridge ignores its VLAN. It is called often, so it starts no program. */
export async function whyVlanIsOpen({ link: bridge, vlan }: ResolvedNic): Promise<string | null> {
  const settings = `/sys/class/net/${bridge}/bridge`;
  if (vlan === "" || !(await exists(settings))) return null;
  const filtering = await readFile(`${settings}/vlan_filtering`, "utf8").catch(() => "0");
  return Number(filtering) === 1 ? null : openVlanMessage(bridge, vlan);
}

function openVlanMessage(bridge: string, vlan: string): string {
  return `bridge ${bridge} does not separate VLAN ${vlan}; run \`ip link set ${bridge} type bridge vlan_filtering 1\``;
}

/** Returns the devices in the agent's network namespace, which /sys may not show, with their proc_net(5) counters. */
async function devices(): Promise<ReadonlyMap<string, readonly number[]>> {
  const lines = (await readFile("/proc/self/net/dev", "utf8")).matchAll(/^ *([^\s:]+): *(.*)$/gm);
  return new Map(lines.map(([, name = "", columns = ""]) => [name, columns.split(/ +/).map(Number)]));
}

async function hasDevice(name: string): Promise<boolean> {
  return (await devices()).has(name);
}

interface DeviceDetails {
  readonly mtu: number;
  readonly linkinfo?: { readonly info_data?: { readonly vlan_filtering?: number } };
}

async function describeDevice(name: string): Promise<DeviceDetails> {
  const command = ["ip", "-json", "-details", "link", "show", "dev", name] as const;
  const { stdout } = await runTool(command, { timeout: COMMAND_TIMEOUT_MS });
  return (JSON.parse(stdout) as [DeviceDetails])[0];
}

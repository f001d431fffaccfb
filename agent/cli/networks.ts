import type { Command } from "commander";

import { checked } from "#shared/contract/check.ts";
import { GanetiNetworks } from "#shared/contract/everyday.ts";
import { visible } from "#shared/lib/visible.ts";

import { connecting, print, targetOf, wholeNumber, type Connection } from "./connection.ts";
import { ask, finish } from "./instance-calls.ts";
import { table } from "./print.ts";

const PATH = "/2/networks";
const pathOf = (name: string): string => `${PATH}/${encodeURIComponent(name)}`;

interface Link {
  readonly group: string;
  readonly bridge: string;
  readonly vlan?: number;
}

/** Registers `muster networks` and its subcommands. */
export function networkCommands(program: Command): void {
  const networks = program
    .command("networks")
    .description("list and change the networks of which instances get addresses");

  connecting(networks.command("list", { isDefault: true }).description("list the networks")).action(
    async (options: Connection) => {
      const found = await ask(await targetOf(options), "GET", `${PATH}?bulk=1`, (body) =>
        checked(GanetiNetworks, body),
      );
      const rows = found.map((one) => [
        one.name,
        one.network,
        one.gateway ?? "-",
        String(one.free_count),
        one.group_list.map(([group, , link]) => `${group} (${link})`).join(", ") || "-",
        String(one.inst_list.length),
      ]);
      print(options, found, () =>
        rows.length === 0
          ? "there is no network yet; muster networks create NAME SUBNET makes one"
          : table(["NETWORK", "SUBNET", "GATEWAY", "FREE", "GROUPS", "INSTANCES"], rows),
      );
    },
  );

  connecting(networks.command("create").description("make a network"))
    .argument("<name>")
    .argument("<subnet>", "such as 10.1.0.0/24")
    .option("--gateway <address>", "its router")
    .action(async (name: string, subnet: string, options: Connection & { readonly gateway?: string }) => {
      const body = { network_name: name, network: subnet, gateway: options.gateway };
      const job = await finish(await targetOf(options), "POST", PATH, body);
      print(
        options,
        job,
        () => `the network ${visible(name)} is made; muster networks connect leads it to hosts`,
      );
    });

  connecting(networks.command("connect").description("tell at which bridge a group of hosts has a network"))
    .argument("<name>")
    .requiredOption("--bridge <name>", "as these hosts call it")
    .option("--group <group>", "of hosts", "default")
    .option("--vlan <n>", "its tag there", wholeNumber(1, 4094))
    .action(async (name: string, options: Connection & Link) => {
      const { group, bridge, vlan } = options;
      const body = {
        group_name: group,
        network_mode: "bridged",
        network_link: bridge,
        network_vlan: vlan?.toString(),
      };
      const job = await finish(await targetOf(options), "PUT", `${pathOf(name)}/connect`, body);
      print(options, job, () => visible(`the group ${group} has ${name} at ${bridge}`));
    });

  connecting(networks.command("disconnect").description("take a network from a group of hosts"))
    .argument("<name>")
    .option("--group <group>", "of hosts", "default")
    .action(async (name: string, options: Connection & Pick<Link, "group">) => {
      const body = { group_name: options.group };
      const job = await finish(await targetOf(options), "PUT", `${pathOf(name)}/disconnect`, body);
      print(options, job, () => visible(`the group ${options.group} has ${name} no more`));
    });

  connecting(networks.command("delete").description("delete a network that no group has"))
    .argument("<name>")
    .action(async (name: string, options: Connection) => {
      const job = await finish(await targetOf(options), "DELETE", pathOf(name));
      print(options, job, () => `the network ${visible(name)} is deleted`);
    });
}

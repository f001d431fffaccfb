import type { Command } from "commander";

import { GanetiNetworks } from "#shared/contract/ganeti-senlin-responses.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import {
  print,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "./connection-options.ts";
import { callGaneti, runGanetiJob } from "./ganeti-client.ts";
import { table } from "./format-table.ts";
import { parserOf } from "./api-client.ts";

const PATH = "/2/networks";
const pathOf = (name: string): string => `${PATH}/${encodeURIComponent(name)}`;

interface Link {
  readonly group: string;
  readonly bridge: string;
  readonly vlan?: number;
}

export function networkCommands(program: Command): void {
  const networks = program
    .command("networks")
    .description("list and change the networks of which instances get addresses");

  defaultCommand(networks, "list", "list the networks").action(async (options: ConnectionOptions) => {
    const target = await targetOf(options);
    const found = await callGaneti(target, "GET", `${PATH}?bulk=1`, parserOf(GanetiNetworks));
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
  });

  clientCommand(networks, "create", "make a network")
    .argument("<name>")
    .argument("<subnet>", "such as 10.1.0.0/24")
    .option("--gateway <address>", "its router")
    .action(
      async (name: string, subnet: string, options: ConnectionOptions & { readonly gateway?: string }) => {
        const body = { network_name: name, network: subnet, gateway: options.gateway };
        const job = await runGanetiJob(await targetOf(options), "POST", PATH, body);
        print(
          options,
          job,
          () => `the network ${escapeControls(name)} is made; muster networks connect leads it to hosts`,
        );
      },
    );

  clientCommand(networks, "connect", "tell at which bridge a group of hosts has a network")
    .argument("<name>")
    .requiredOption("--bridge <name>", "as these hosts call it")
    .option("--group <group>", "of hosts", "default")
    .option("--vlan <n>", "its tag there", wholeNumber(1, 4094))
    .action(async (name: string, options: ConnectionOptions & Link) => {
      const { group, bridge, vlan } = options;
      const body = {
        group_name: group,
        network_mode: "bridged",
        network_link: bridge,
        network_vlan: vlan?.toString(),
      };
      const job = await runGanetiJob(await targetOf(options), "PUT", `${pathOf(name)}/connect`, body);
      print(options, job, () => escapeControls(`the group ${group} has ${name} at ${bridge}`));
    });

  clientCommand(networks, "disconnect", "take a network from a group of hosts")
    .argument("<name>")
    .option("--group <group>", "of hosts", "default")
    .action(async (name: string, options: ConnectionOptions & Pick<Link, "group">) => {
      const body = { group_name: options.group };
      const job = await runGanetiJob(await targetOf(options), "PUT", `${pathOf(name)}/disconnect`, body);
      print(options, job, () => escapeControls(`the group ${options.group} has ${name} no more`));
    });

  clientCommand(networks, "delete", "delete a network that no group has")
    .argument("<name>")
    .action(async (name: string, options: ConnectionOptions) => {
      const job = await runGanetiJob(await targetOf(options), "DELETE", pathOf(name));
      print(options, job, () => `the network ${escapeControls(name)} is deleted`);
    });
}

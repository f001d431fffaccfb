import type { Command } from "commander";

import { callApi, parserOf } from "#agent/cli/client/api-client.ts";
import { callGaneti } from "#agent/cli/client/ganeti-client.ts";
import {
  print,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "#agent/cli/command/connection-options.ts";
import { runJob } from "#agent/cli/command/jobs.ts";
import { table } from "#agent/cli/output/format-table.ts";
import { GanetiObjects } from "#shared/contract/ganeti-responses.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

interface Link {
  readonly group: string;
  readonly bridge: string;
  readonly vlan?: number;
}

export function networkCommands(program: Command): void {
  const networks = program
    .command("networks")
    .description("manage the networks that instances get addresses from");

  defaultCommand(networks, "list", "list the networks").action(async (options: ConnectionOptions) => {
    const target = await targetOf(options);
    // With `--json`, the command prints the Ganeti API's objects, on which users' scripts rely.
    if (options.json)
      return print(
        options,
        await callGaneti(target, "GET", "/2/networks?bulk=1", parserOf(GanetiObjects)),
        () => "",
      );
    const { networks: found } = await callApi(target, "GET /networks");
    const rows = found.map((one) => [
      one.name,
      one.subnet,
      one.gateway ?? "-",
      String(one.free_count),
      one.links.map(({ group, link }) => `${group} (${link})`).join(", ") || "-",
      String(one.instances.length),
    ]);
    print(options, found, () =>
      rows.length === 0
        ? "no networks; create one with `muster networks create NAME SUBNET`"
        : table(["NETWORK", "SUBNET", "GATEWAY", "FREE", "GROUPS", "INSTANCES"], rows),
    );
  });

  clientCommand(networks, "create", "create a network")
    .argument("<name>")
    .argument("<subnet>", "subnet in CIDR notation, such as 10.1.0.0/24")
    .option("--gateway <address>", "IP address of the default gateway")
    .action(
      async (name: string, subnet: string, options: ConnectionOptions & { readonly gateway?: string }) => {
        const gateway = options.gateway === "none" ? undefined : options.gateway;
        const request = nativeRequest("POST /networks", { body: { name, subnet, gateway } });
        const job = await runJob(await targetOf(options), request);
        print(
          options,
          job,
          () =>
            `created network ${escapeControls(name)}; run \`muster networks connect\` to connect it to a host group`,
        );
      },
    );

  clientCommand(networks, "connect", "connect a network to a bridge on the hosts of a host group")
    .argument("<name>")
    .requiredOption("--bridge <name>", "name of the bridge on the group's hosts")
    .option("--group <group>", "host group", "default")
    .option("--vlan <n>", "VLAN ID of the network on the bridge", wholeNumber(1, 4094))
    .action(async (name: string, options: ConnectionOptions & Link) => {
      const { group, bridge, vlan } = options;
      const request = nativeRequest("PUT /networks/:network/groups/:group", {
        network: name,
        group,
        body: { bridge, vlan },
      });
      const job = await runJob(await targetOf(options), request);
      print(options, job, () =>
        escapeControls(`connected network ${name} to host group ${group} on bridge ${bridge}`),
      );
    });

  clientCommand(networks, "disconnect", "disconnect a network from a host group")
    .argument("<name>")
    .option("--group <group>", "host group", "default")
    .action(async (name: string, options: ConnectionOptions & Pick<Link, "group">) => {
      const request = nativeRequest("DELETE /networks/:network/groups/:group", {
        network: name,
        group: options.group,
      });
      const job = await runJob(await targetOf(options), request);
      print(options, job, () =>
        escapeControls(`disconnected network ${name} from host group ${options.group}`),
      );
    });

  clientCommand(networks, "delete", "delete a network that is not connected to any host group")
    .argument("<name>")
    .action(async (name: string, options: ConnectionOptions) => {
      const job = await runJob(
        await targetOf(options),
        nativeRequest("DELETE /networks/:network", { network: name }),
      );
      print(options, job, () => `deleted network ${escapeControls(name)}`);
    });
}

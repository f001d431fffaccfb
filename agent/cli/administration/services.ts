import type { Command } from "commander";

import { callApi, CliError, type Target } from "#agent/cli/client/api-client.ts";
import {
  print,
  targetOf,
  fetchAndPrint,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "#agent/cli/command/connection-options.ts";
import { table, formatTime } from "#agent/cli/output/format-table.ts";
import type { BodyOf } from "#shared/contract/native-request.ts";
import type { ServiceCluster, Service } from "#shared/contract/services.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

interface ClusterSelector extends ConnectionOptions {
  readonly binary?: string;
}

export function serviceCommands(program: Command): void {
  const services = program
    .command("services")
    .description("list services, and enable or disable service groups");

  defaultCommand(services, "list", "list the services").action(fetchAndPrint(listServices, servicesTable));

  clientCommand(services, "groups", "list the service groups").action(
    fetchAndPrint(listClusters, clustersTable),
  );

  addClusterCommand(services, "disable", "disable a service group, so that no new work is placed on it")
    .option("--reason <text>", "reason for disabling the group, shown in the group list")
    .action(async (name: string, options: ClusterSelector & { readonly reason?: string }) => {
      const { reason = null } = options;
      await changeCluster(name, options, { disabled: true, disabled_reason: reason });
    });

  addClusterCommand(services, "enable", "enable a disabled service group").action(
    async (name: string, options: ClusterSelector) => changeCluster(name, options, { disabled: false }),
  );
}

function addClusterCommand(services: Command, name: string, about: string): Command {
  return clientCommand(services, name, about)
    .argument("<group>")
    .option("--binary <binary>", "select the group by its binary name, if several groups have the same name");
}

async function changeCluster(
  name: string,
  options: ClusterSelector,
  body: BodyOf<"PATCH /service-clusters/:id">,
): Promise<void> {
  const target = await targetOf(options);
  const { id } = await findCluster(target, name, options.binary);
  const changed = await callApi(target, "PATCH /service-clusters/:id", { id, body });
  const state = changed.disabled ? "disabled" : "enabled";
  print(
    options,
    changed,
    () =>
      `${escapeControls(changed.database ?? changed.name)} (${escapeControls(changed.binary)}) is ${state}`,
  );
}

async function findCluster(target: Target, name: string, binary?: string): Promise<ServiceCluster> {
  const all = (await listClusters(target)).filter(
    (cluster) => binary === undefined || cluster.binary === binary,
  );
  // A group's own name takes precedence over a database's.
  const named = all.filter((cluster) => cluster.name === name);
  const sameName = named.length > 0 ? named : all.filter((cluster) => cluster.database === name);
  const [found, ...others] = sameName;
  if (found === undefined) {
    const of = binary === undefined ? "" : ` with binary ${binary}`;
    throw new CliError(
      `service group ${name}${of} does not exist; run \`muster services groups\` to list groups`,
    );
  }
  if (others.length === 0) return found;
  const binaries = sameName.map((cluster) => cluster.binary).join(", ");
  throw new CliError(`several service groups are named ${name}; select one with --binary: ${binaries}`);
}

async function listServices(target: Target): Promise<readonly Service[]> {
  return (await callApi(target, "GET /services")).services;
}

async function listClusters(target: Target): Promise<readonly ServiceCluster[]> {
  return (await callApi(target, "GET /service-clusters")).clusters;
}

function servicesTable(services: readonly Service[]): string {
  if (services.length === 0) return "no host has reported a service yet";
  return table(
    ["HOST", "SERVICE", "GROUP", "STATE", "SINCE", "OUTPUT"],
    services.map((service) => [
      service.host,
      service.name,
      service.database ?? service.cluster ?? "-",
      stateOf(service),
      formatTime(service.since_ms),
      service.output,
    ]),
  );
}

/** Returns a service's display state. Its last reported state is stale once its host is down. */
function stateOf({ state, up }: Service): string {
  return state !== "fail" && !up ? "host down" : state;
}

function clustersTable(clusters: readonly ServiceCluster[]): string {
  if (clusters.length === 0) return "no service groups";
  return table(
    ["GROUP", "BINARY", "STATE", "HOSTS", "DOWN", "HEARTBEAT", "STATUS", "REASON"],
    clusters.map((cluster) => [
      cluster.database ?? cluster.name,
      cluster.binary,
      cluster.state,
      String(cluster.num_hosts),
      String(cluster.num_down_hosts),
      formatTime(cluster.last_heartbeat_ms),
      cluster.disabled ? "disabled" : "enabled",
      cluster.disabled_reason ?? "",
    ]),
  );
}

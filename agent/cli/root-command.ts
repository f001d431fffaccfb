import { Option, type Command } from "commander";

import { nativeRequest } from "#shared/contract/native-request.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";

import { notificationCommands } from "./diagnosis/notifications.ts";
import { auditCommand } from "./administration/audit.ts";
import { authorityCommands } from "./administration/certificate-authority.ts";
import { backupCommands } from "./administration/registry-backup-commands.ts";
import { bootstrapCommands } from "./setup/bootstrap-commands.ts";
import {
  changeCluster,
  clusterTable,
  transferLeadership,
  readCluster,
  yieldResultTable,
} from "./client/cluster-admin-client.ts";
import { completionCommand } from "./help/shell-completion.ts";
import { settingsCommands } from "./configuration/cluster-settings.ts";
import { canRebootCommand } from "./hosts/can-reboot.ts";
import { restartOutdatedCommand } from "./hosts/restart-outdated.ts";
import { restartCommand } from "./hosts/rolling-restart.ts";
import { settingsCheckCommand } from "./diagnosis/agent-settings-check.ts";
import { callApi } from "./client/api-client.ts";
import { versionCommands } from "./orchestrator/database-config-versions.ts";
import {
  allowLeadingConnectionFlags,
  print,
  targetOf,
  addWaitFlags,
  wholeNumber,
  fetchAndPrint,
  type ConnectionOptions,
  clientCommand,
} from "./command/connection-options.ts";
import { databaseCommands } from "./databases/database-list-and-backups.ts";
import { debugCommands } from "./diagnosis/debug-bundle.ts";
import { runDev } from "./dev/run-cluster.ts";
import { doctorCommand } from "./diagnosis/doctor.ts";
import { scalingGroupCommands } from "./instances/scaling-groups.ts";
import { subcommand } from "./command/command-tree.ts";
import { configureHelp, orchestratorCommand } from "./help/help.ts";
import { MusterCommand } from "./command/old-names.ts";
import { eventAndLogCommands } from "./status/events-and-logs.ts";
import { hostCommands } from "./hosts/hosts.ts";
import { instanceMaintenanceCommands } from "./instances/instance-restart-grow-export.ts";
import { instanceCommands } from "./instances/instances.ts";
import { jobCommands } from "./command/jobs.ts";
import { groupCommands } from "./hosts/host-groups.ts";
import { reviewLosses, RISKY_COMMANDS, type ForceOptions } from "./command/confirm-data-loss.ts";
import { listMembers, membersTable } from "./client/members-client.ts";
import { networkCommands } from "./administration/networks.ts";
import { nodeCommands } from "./orchestrator/database-nodes.ts";
import { replicaSetCommands } from "./orchestrator/replica-sets.ts";
import { routerCommands } from "./sharding/vshard-routers.ts";
import { shardingCommands } from "./sharding/sharding.ts";
import { statusCommands } from "./status/status-commands.ts";
import { tagCommands } from "./administration/tags.ts";
import { serviceCommands } from "./administration/services.ts";
import { tokenCommands } from "./setup/join-tokens.ts";
import { upCommand } from "./setup/cluster-up.ts";
import { userCommands } from "./administration/users.ts";
import { weightCommands } from "./orchestrator/zone-weights.ts";
import { zoneCommands } from "./orchestrator/zones.ts";
import { manifestCommands } from "./configuration/apply-and-export.ts";
import { imageCommands } from "./images/images.ts";
import { certificateCommands } from "./instances/certificates.ts";
import { secretCommands } from "./configuration/secrets.ts";
import { runCommand } from "./tasks/run-command.ts";
import { taskCommands } from "./tasks/tasks.ts";
import { volumeCommands } from "./volumes/volumes.ts";
import { warnOfRepeatedFlags } from "./command/repeated-values.ts";
import { DEFAULT_DEV_DIR } from "./dev/agent-setup.ts";

interface Settings {
  readonly candidatePoolSize?: number;
  readonly failedAfterMs?: number;
  readonly repairPolicy?: "replace" | "open";
  readonly automaticFailover?: "on" | "off";
  readonly rebuildAfterMs?: number;
}

/** Commands that run a single, possibly long job, and so accept `--no-wait`. */
const JOB_COMMANDS = {
  instances: ["create", "start", "stop", "restart", "move", "migrate", "grow", "export", "delete"],
  databases: ["create", "scale", "switchover", "upgrade", "change", "backup", "restore", "resync", "delete"],
  "scaling-groups": ["create", "resize", "recover", "delete"],
  volumes: ["create", "grow", "move", "delete"],
};

export function musterCommand(): Command {
  const program = new MusterCommand("muster")
    .description("Turns a set of Linux hosts into one cluster.")
    .version(SOFTWARE_VERSION);
  allowLeadingConnectionFlags(program);

  // `muster agent` is registered only for the help text: muster.js starts the agent without loading this file.
  program.command("agent").description("run this host's agent in the foreground");

  program
    .command("dev")
    .description("run a trial cluster on this machine")
    .option("--dir <dir>", "directory for data, logs and credentials", DEFAULT_DEV_DIR)
    .option("--agents <n>", "number of agents", wholeNumber(1, 50), 3)
    .option("--base-port <port>", "API port; the mesh uses the next port", wholeNumber(1024, 65_534), 9443)
    .action(async (options: { dir: string; agents: number; basePort: number }) => {
      process.exitCode = await runDev(options);
    });

  const config = program.command("config").description("show and change the agents' settings");
  settingsCommands(config);
  settingsCheckCommand(config);
  restartCommand(program);
  restartOutdatedCommand(program);
  canRebootCommand(program);
  upCommand(program);
  bootstrapCommands(program);

  statusCommands(program);
  eventAndLogCommands(program);
  doctorCommand(program);
  hostCommands(program);

  clientCommand(program, "members", "list the members of the cluster").action(
    fetchAndPrint(listMembers, membersTable),
  );

  clientCommand(program, "remove", "permanently remove a lost host from the cluster")
    .argument("<host>", "host name, peer ID, UUID or uid")
    .option("--force", "remove the host even if it is alive or holds the only copy of an instance's disks")
    .action(async (host: string, options: ForceOptions) => {
      const target = await targetOf(options);
      await reviewLosses(target, options, nativeRequest("DELETE /members/:name", { name: host }));
      await callApi(target, "DELETE /members/:name", { name: host, query: { force: options.force } });
      print(options, { removed: host }, () => `removed ${host} from the cluster`);
    });

  clientCommand(program, "leave", "remove this host from its cluster")
    .option(
      "--force",
      "leave even if this host holds the only copy of an instance's disks; on the last member, back up the registry and dissolve the cluster",
    )
    .action(async (options: ForceOptions) => {
      const target = await targetOf(options);
      await reviewLosses(target, options, nativeRequest("POST /leave"));
      const left = await callApi(target, "POST /leave", { query: { force: options.force } });
      print(options, left, () => `this host has left ${left.cluster}`);
    });

  clientCommand(program, "leader", "transfer leadership to another host")
    .option("--to <host>", "host to make the leader (default: chosen automatically)")
    .action(async (options: ConnectionOptions & { to?: string }) => {
      const leader = await transferLeadership(await targetOf(options), options.to);
      print(options, leader, () => `${leader.leader} is now the leader`);
    });

  const cluster = program.command("cluster").description("show or change cluster-wide settings");

  clientCommand(cluster, "get", "show the cluster and its settings").action(
    fetchAndPrint(readCluster, clusterTable),
  );

  clientCommand(cluster, "set", "change cluster-wide settings")
    .option(
      "--candidate-pool-size <n>",
      "maximum number of hosts that vote in leader elections or stand by to replace a voter",
      wholeNumber(1, 1024),
    )
    .option(
      "--failed-after-ms <ms>",
      "time until an unreachable member is marked as failed",
      wholeNumber(1000, 86_400_000),
    )
    .addOption(
      new Option(
        "--repair-policy <policy>",
        "which hosts may join while a member is marked as failed: `replace` allows only its replacement; `open` allows any host",
      ).choices(["replace", "open"]),
    )
    .addOption(
      new Option(
        "--automatic-failover <state>",
        "promote a replica automatically when a primary is lost",
      ).choices(["on", "off"]),
    )
    .option(
      "--rebuild-after-ms <ms>",
      "time until a failed host's database replicas are rebuilt on other hosts",
      wholeNumber(1000, 30 * 86_400_000),
    )
    .action(async (options: ConnectionOptions & Settings) => {
      const { candidatePoolSize, failedAfterMs, repairPolicy, automaticFailover, rebuildAfterMs } = options;
      const changed = await changeCluster(await targetOf(options), {
        ...(candidatePoolSize === undefined ? {} : { candidate_pool_size: candidatePoolSize }),
        ...(failedAfterMs === undefined ? {} : { failed_after_ms: failedAfterMs }),
        ...(repairPolicy === undefined ? {} : { repair_policy: repairPolicy }),
        ...(automaticFailover === undefined ? {} : { automatic_failover: automaticFailover === "on" }),
        ...(rebuildAfterMs === undefined ? {} : { copy_after_ms: rebuildAfterMs }),
      });
      print(options, changed, () => clusterTable(changed));
    });

  clientCommand(
    cluster,
    "yield",
    "resolve a split brain: the hosts on this side back up their registry and leave; rejoin each with `muster join`",
  ).action(async (options: ConnectionOptions) => {
    const target = await targetOf(options);
    await reviewLosses(target, options, nativeRequest("POST /cluster/yield"));
    const yielded = await callApi(target, "POST /cluster/yield");
    print(options, yielded, () => yieldResultTable(yielded));
  });

  userCommands(program);
  auditCommand(program);
  notificationCommands(program);
  authorityCommands(program);
  instanceCommands(program);
  instanceMaintenanceCommands(subcommand(program, "instances"));
  manifestCommands(program);
  imageCommands(program);
  secretCommands(program);
  certificateCommands(program);
  scalingGroupCommands(program);
  volumeCommands(program);
  taskCommands(program);
  runCommand(program);
  networkCommands(program);
  tagCommands(program);
  jobCommands(program);
  tokenCommands(program);
  orchestratorCommand(program);
  weightCommands(zoneCommands(program));
  nodeCommands(program);
  replicaSetCommands(program);
  databaseCommands(program);
  routerCommands(program);
  shardingCommands(program);
  versionCommands(program);
  groupCommands(program);
  serviceCommands(program);
  backupCommands(program);
  debugCommands(program);
  completionCommand(program);
  for (const [group, names] of Object.entries(JOB_COMMANDS))
    for (const name of names) addWaitFlags(subcommand(subcommand(program, group), name));
  addWaitFlags(subcommand(program, "apply"));
  for (const path of RISKY_COMMANDS)
    path
      .reduce(subcommand, program)
      .option("--dry-run", "show what would be lost, and change nothing")
      .option("-y, --yes", "do not prompt for confirmation");
  warnOfRepeatedFlags(program);
  configureHelp(program);
  return program;
}

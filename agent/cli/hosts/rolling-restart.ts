import type { Command } from "commander";

import { CliError } from "#agent/cli/client/api-client.ts";
import {
  addWaitFlags,
  clientCommand,
  print,
  targetOf,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { runJob } from "#agent/cli/command/jobs.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";

export function restartCommand(program: Command): void {
  const command = clientCommand(program, "restart", "restart agents one at a time; workloads keep running")
    .argument("[hosts...]", "hosts whose agents to restart")
    .option("--rolling", "without hosts: restart the agents of all hosts that are up")
    .action(async (hosts: readonly string[], options: ConnectionOptions & { readonly rolling?: true }) => {
      if (hosts.length === 0 && !options.rolling)
        throw new CliError("name the hosts, or pass --rolling to restart all agents");
      const job = await runJob(
        await targetOf(options),
        nativeRequest("POST /restart", { body: hosts.length === 0 ? {} : { hosts } }),
      );
      print(options, job, () => "restarted the agents");
    });
  addWaitFlags(command);
}

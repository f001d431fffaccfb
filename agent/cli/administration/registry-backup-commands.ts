import type { Command } from "commander";

import { coverageCommand } from "#agent/cli/backups/backup-coverage.ts";
import { incarnationCommands } from "#agent/cli/backups/backup-incarnations.ts";
import { leftoverCommands } from "#agent/cli/backups/leftovers.ts";
import { restoreLostCommand } from "#agent/cli/backups/restore-lost.ts";
import { CliError } from "#agent/cli/client/api-client.ts";
import {
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
} from "#agent/cli/command/connection-options.ts";

import { inspectBackup, formatBackupSummary } from "./registry-backup-inspect.ts";
import { saveBackup } from "./registry-backup-save.ts";

export function backupCommands(program: Command): void {
  const backup = program
    .command("backup")
    .description("list the backups of all data, restore lost data, or save the registry");
  coverageCommand(backup);
  restoreLostCommand(backup);
  incarnationCommands(backup);
  leftoverCommands(backup);

  clientCommand(backup, "save", "save the agent's copy of the registry to a new file")
    .argument("<file>", "file to create; protect it as you would the users' passwords")
    .option("--newest", "include every change committed so far; requires quorum")
    .action(async (file: string, options: ConnectionOptions & { newest?: true }) => {
      const head = await saveBackup(await targetOf(options), file, { newest: options.newest === true });
      print(
        options,
        { file, head },
        () => `${file}: saved and verified the registry of ${head.cluster_name} as of index ${head.index}`,
      );
    });

  backup
    .command("inspect")
    .description("summarize a local backup file without showing secrets; needs no running agent")
    .argument("<file>")
    .option("--json", "print JSON")
    .action(async (file: string, options: { json?: true }) => {
      const found = await inspectBackup(file);
      print(options, found, () => formatBackupSummary(found));
      if (found.problem !== null) throw new CliError(`${file} ${found.problem}`);
    });
}

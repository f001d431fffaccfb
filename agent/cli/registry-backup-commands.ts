import type { Command } from "commander";

import { inspectBackup, formatBackupSummary } from "./registry-backup-inspect.ts";
import { saveBackup } from "./registry-backup-save.ts";
import { CliError } from "./api-client.ts";
import { print, targetOf, type ConnectionOptions, clientCommand } from "./connection-options.ts";

export function backupCommands(program: Command): void {
  const backup = program
    .command("backup")
    .description("save the cluster's registry to a file, or look into one");

  clientCommand(backup, "save", "save the asked agent's copy of the registry to a new file")
    .argument("<file>", "a file that does not exist yet; it is as secret as the users' passwords")
    .option("--newest", "everything that was committed before; needs a majority")
    .action(async (file: string, options: ConnectionOptions & { newest?: true }) => {
      const head = await saveBackup(await targetOf(options), file, { newest: options.newest === true });
      print(
        options,
        { file, head },
        () => `${file}: ${head.cluster_name} as of index ${head.index}, checked`,
      );
    });

  backup
    .command("inspect")
    .description("tell what a backup on this host holds, without what is secret; asks no agent")
    .argument("<file>")
    .option("--json", "print JSON")
    .action(async (file: string, options: { json?: true }) => {
      const found = await inspectBackup(file);
      print(options, found, () => formatBackupSummary(found));
      if (found.problem !== null) throw new CliError(`${file} ${found.problem}`);
    });
}

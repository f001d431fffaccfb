import { Command, type ParseOptionsResult } from "commander";

import { commandPath } from "./command-tree.ts";

/** The current last word of each renamed command. */
const COMMANDS: ReadonlyMap<string, string> = new Map([
  ["muster authority", "ca"],
  ["muster elastic", "scaling-groups"],
  ["muster version", "topology"],
  ["muster databases renew", "resync"],
  ["muster databases switch", "switchover"],
  ["muster instances backup", "snapshot"],
  ["muster instances reboot", "restart"],
  ["muster instances remake", "rebuild"],
  ["muster instances snapshots", "backups"],
  ["muster replicasets master", "primary"],
  ["muster replicasets promise", "durability"],
  ["muster services clusters", "groups"],
]);

/** The current name of each renamed flag. */
const FLAGS: ReadonlyMap<string, string> = new Map([
  ["--anew", "--resync"],
  ["--copies", "--replicas"],
  ["--copy-after-ms", "--rebuild-after-ms"],
  ["--master", "--primary"],
  ["--promise", "--durability"],
  ["--system", "--image"],
]);

/** A command that refuses the old name of a subcommand or flag, and names the current one. */
export class MusterCommand extends Command {
  override createCommand(name?: string): Command {
    return new MusterCommand(name);
  }

  override parseOptions(args: string[]): ParseOptionsResult {
    const parsed = super.parseOptions(args);
    // Only the root sees the names of all subcommands among its operands.
    if (this.parent === null) refuseOldCommand(this, parsed.operands);
    refuseOldFlag(this, parsed.unknown);
    return parsed;
  }
}

function refuseOldCommand(parent: Command, [word, ...rest]: readonly string[]): void {
  const path = commandPath(parent);
  const current = COMMANDS.get(`${path} ${word}`);
  if (current !== undefined) parent.error(`error: '${path} ${word}' was renamed to '${path} ${current}'`);
  const child = parent.commands.find((one) => one.name() === word);
  if (child !== undefined) refuseOldCommand(child, rest);
}

function refuseOldFlag(command: Command, unknown: readonly string[]): void {
  for (const word of unknown) {
    const [flag = ""] = word.split("=");
    const current = FLAGS.get(flag);
    if (current !== undefined && command.options.some(({ long }) => long === current))
      command.error(`error: option '${flag}' was renamed to '${current}'`);
  }
}

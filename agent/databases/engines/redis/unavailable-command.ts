import { ErrorReply } from "redis";

/** Redis lacks a command, or denies it to the agent. Redis's own reply is dropped, since it may quote a password. */
export class CommandUnavailable extends ErrorReply {}

const SUBCOMMANDS_OF = new Set(["ACL", "CLIENT", "CONFIG"]);

/** Returns a `CommandUnavailable` that names the cause and the remedy, or the same error if it means something else. */
export function explainRefusal(error: unknown, [name = "", subcommand]: readonly string[]): unknown {
  if (!(error instanceof ErrorReply)) return error;
  if (error.message.startsWith("ERR unknown command"))
    return new CommandUnavailable(
      `Redis's command ${name} is disabled or renamed, and muster needs it; enable it, or give its new name in \`renamed_commands_file\``,
    );
  if (!/\bNOPERM .* to run the /.test(error.message)) return error;
  const command = SUBCOMMANDS_OF.has(name) ? `${name} ${subcommand}` : name;
  return new CommandUnavailable(
    `Redis's ACL denies ${command} to the agent, and muster needs it; allow it, or set \`login_file\` to a user with all permissions`,
  );
}

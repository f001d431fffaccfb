import type { Command } from "commander";

import { callApi, CliError, sendRequest } from "#agent/cli/client/api-client.ts";
import { reviewLosses } from "#agent/cli/command/confirm-data-loss.ts";
import {
  clientCommand,
  defaultCommand,
  print,
  targetOf,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { promptHidden } from "#agent/cli/command/prompt.ts";
import { readBytes, readText } from "#agent/cli/command/read-text-file.ts";
import { formatTime, table } from "#agent/cli/output/format-table.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import { SECRET_BYTES_MAX, usersOf } from "#shared/contract/images-and-secrets.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";

interface SetOptions extends ConnectionOptions {
  readonly file?: string;
  readonly binary?: true;
}

export function secretCommands(program: Command): void {
  const secrets = program.command("secrets").description("manage the passwords and keys that instances get");

  defaultCommand(secrets, "list", "list the secrets, without their values").action(
    async (options: ConnectionOptions) => {
      const found = await callApi(await targetOf(options), "GET /secrets");
      const rows = found.secrets.map((one) => [
        one.name,
        formatTime(one.changed_at_ms),
        one.by,
        formatNameList(usersOf(one)) || "-",
      ]);
      print(options, found, () =>
        rows.length === 0
          ? "no secrets; add one with `muster secrets set NAME`"
          : table(["SECRET", "CHANGED", "BY", "USED BY"], rows),
      );
    },
  );

  // The value is never an argument, which other users could see in the process list.
  clientCommand(secrets, "set", "create or replace a secret, from a prompt, stdin or a file")
    .argument("<name>")
    .option("--file <file>", "file with the value")
    .option("--binary", "keep the bytes as they are (default: text, without the line end of a single line)")
    .action(async (name: string, options: SetOptions) => {
      const value = await readValue(name, options);
      if (value.length === 0) throw new CliError("the value is empty");
      const body = { secret: value.toString("base64"), encoding: "base64" } as const;
      const stored = await callApi(await targetOf(options), "PUT /secrets/:name", { name, body });
      const note =
        stored.used_by.length === 0
          ? ""
          : `; the instances of ${formatNameList(stored.used_by)} get it at their next start; restart them with \`muster scaling-groups restart\` or \`muster instances restart\``;
      print(options, stored, () => escapeControls(`set secret ${name}${note}`));
    });

  clientCommand(secrets, "remove", "remove a secret that nothing uses")
    .argument("<name>")
    .action(async (name: string, options: ConnectionOptions) => {
      const [target, request] = [await targetOf(options), nativeRequest("DELETE /secrets/:name", { name })];
      const { secrets: all } = await callApi(target, "GET /secrets");
      const isNeeded = all.some((one) => one.name === name && one.needed_by?.length);
      await reviewLosses(target, options, { ...request, ...(isNeeded && { warns: true }) });
      await sendRequest(target, request);
      print(options, { removed: name }, () => `removed secret ${escapeControls(name)}`);
    });
}

async function readValue(name: string, { file = "-", binary }: SetOptions): Promise<Buffer> {
  if (file === "-" && process.stdin.isTTY)
    return Buffer.from(await promptHidden(`value of ${escapeControls(name)}: `));
  if (binary) return readBytes(file, SECRET_BYTES_MAX);
  // UTF-16 takes twice the space. The agent limits the decoded value.
  const text = await readText(file, 2 * SECRET_BYTES_MAX, "; for a binary value, use --binary");
  const [, line] = /^([^\n]*)(?:\n\s*)?$/.exec(text) ?? [];
  if (line !== line?.trim()) printError("warning: the value begins or ends with a space, which is kept");
  return Buffer.from(line ?? text);
}

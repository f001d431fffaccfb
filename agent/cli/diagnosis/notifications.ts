import type { Command } from "commander";

import { callApi } from "#agent/cli/client/api-client.ts";
import {
  clientCommand,
  print,
  targetOf,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { EXIT } from "#agent/cli/output/exit-codes.ts";
import type { NotificationTest } from "#shared/contract/notifications.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

export function notificationCommands(program: Command): void {
  const notify = program.command("notify").description("test the webhook for issues, and the heartbeat");

  clientCommand(notify, "test", "send a test to each configured URL, and show the responses").action(
    async (options: ConnectionOptions) => {
      const test = await callApi(await targetOf(options), "POST /notifications/test");
      print(options, test, () => formatTest(test));
      if (test.results.some(({ delivered }) => !delivered)) process.exitCode = EXIT.failed;
    },
  );
}

function formatTest({ host, results }: NotificationTest): string {
  const lines = results.map(({ channel, delivered, outcome, response }) => {
    const body = response === "" ? "" : `: ${response.replaceAll(/\s+/g, " ")}`;
    return `${channel}: ${delivered ? "sent" : "FAILED"} from ${host}; ${outcome}${body}`;
  });
  return lines.map(escapeControls).join("\n");
}

import type { Command } from "commander";

import { callApi, CliError, CommandTimeoutError, type Target } from "#agent/cli/client/api-client.ts";
import {
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
} from "#agent/cli/command/connection-options.ts";
import { EXIT } from "#agent/cli/output/exit-codes.ts";
import type { Finding } from "#shared/contract/issues-and-diagnostics.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { checkSettings } from "./agent-settings-check.ts";

const INDENT = 20;

/** Registers `muster doctor`, which actively tests the host for problems that `muster status` cannot detect. */
export function doctorCommand(program: Command): void {
  clientCommand(program, "doctor", "check this host's network, disk, clock, TLS and settings")
    .option("--config <file>", "agent settings file (default: /etc/muster/muster.json)")
    .action(async (options: ConnectionOptions & { readonly config?: string }) => {
      const target = await targetOf(options);
      const isLocal = target.url.startsWith("unix:");
      const parts = await Promise.all([
        agentFindings(target, isLocal),
        isLocal ? settingsFindings(options.config) : [],
      ]);
      const findings = parts.flat();
      print(options, { findings }, () => findings.map(findingText).join("\n"));
      if (findings.some(({ remedy }) => remedy !== null)) process.exitCode = EXIT.unhealthy;
    });
}

/**
 * Fetches the agent's diagnostics. An unresponsive local agent is a finding rather than an error, because the settings
 * check may show the cause.
 */
async function agentFindings(target: Target, isLocal: boolean): Promise<readonly Finding[]> {
  try {
    const { host, findings } = await callApi(target, "GET /doctor");
    return [{ check: "agent", text: `the agent on ${host} is responding`, remedy: null }, ...findings];
  } catch (error) {
    if (!isLocal || !(error instanceof CliError) || error instanceof CommandTimeoutError) throw error;
    return [
      {
        check: "agent",
        text: error.message,
        remedy: "check the agent's log with `journalctl -u muster -n 30 --no-pager`",
      },
    ];
  }
}

async function settingsFindings(file: string | undefined): Promise<readonly Finding[]> {
  const check = "settings";
  try {
    const { advice, dropIn } = await checkSettings(file, (lines) => lines.join(" "));
    if (advice.length === 0)
      return [
        {
          check,
          text: "the settings are valid, and the systemd service has the permissions they need",
          remedy: null,
        },
      ];
    const remedy = `${dropIn.length === 0 ? "fix the problem, then" : "to print the lines to add,"} run \`muster config check\``;
    return advice.map((text) => ({ check, text, remedy }));
  } catch (error) {
    if (!(error instanceof CliError)) throw error;
    return [{ check, text: error.message, remedy: "fix the settings, then run `systemctl restart muster`" }];
  }
}

function findingText({ check, text, remedy }: Finding): string {
  const line = escapeControls((remedy === null ? "ok" : "FAIL").padEnd(7) + check.padEnd(INDENT - 7) + text);
  return remedy === null ? line : `${line}\n${" ".repeat(INDENT)}${escapeControls(remedy)}`;
}

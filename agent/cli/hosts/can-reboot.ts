import { setTimeout as sleep } from "node:timers/promises";

import type { Command } from "commander";

import { isAgentAway } from "#agent/cli/client/agent-away.ts";
import { callApi, CliError, CommandTimeoutError, type Target } from "#agent/cli/client/api-client.ts";
import {
  clientCommand,
  print,
  targetOf,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import type { RebootCheck } from "#shared/contract/patching.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

const DEFAULT_TIMEOUT_MS = 600_000;
const POLL_MS = 1000;
/** A host's report takes a moment to spread, so one clear response proves too little. */
const CLEAR_POLLS_MIN = 3;

type Options = ConnectionOptions & { readonly allowDowntime?: true };

export function canRebootCommand(program: Command): void {
  clientCommand(program, "can-reboot", "wait until a host can go down without an outage")
    .addHelpText("after", "\nWaits for at most 10 minutes, unless you pass --timeout.")
    .argument("[host]", "host name, peer ID, UUID or uid (default: the agent's own host)")
    .option("--allow-downtime", "only warn of what waiting cannot cure, such as a single instance")
    .action(async (host: string | undefined, options: Options) => {
      const target = await targetOf({ timeout: DEFAULT_TIMEOUT_MS, ...options });
      const check = await waitUntilClear(
        target,
        host ?? (await callApi(target, "GET /status")).agent.name,
        options,
      );
      for (const { text } of check.obstacles) printError(`warning: ${text}`);
      const how = check.obstacles.length === 0 ? "without an outage" : "with that downtime";
      print(options, check, () => `${escapeControls(check.host)} can go down ${how}`);
    });
}

/** Returns a check that has only obstacles whose downtime the user accepts. */
async function waitUntilClear(
  target: Target,
  name: string,
  { allowDowntime }: Options,
): Promise<RebootCheck> {
  let [awaited, clearPolls] = [null as readonly string[] | null, 0];
  const onError = (error: unknown): RebootCheck => {
    if (error instanceof CommandTimeoutError)
      throw new CommandTimeoutError(
        `gave up waiting for ${name}: ${awaited?.join("; ") || "the time was too short"}`,
      );
    // An agent that has responded before may be restarting.
    if (awaited === null || !isAgentAway(error)) throw error;
    return { host: name, obstacles: [{ text: "the agent does not respond", remedy: null }] };
  };
  for (;;) {
    const check = await callApi(target, "GET /hosts/:name/reboot-check", { name }).catch(onError);
    if (!allowDowntime) requireCurable(check);
    const texts = check.obstacles.filter(({ remedy }) => remedy === null).map(({ text }) => text);
    for (const text of texts) if (awaited?.includes(text) !== true) printError(`waiting: ${text}`);
    [awaited, clearPolls] = [texts, texts.length === 0 ? clearPolls + 1 : 0];
    if (clearPolls === CLEAR_POLLS_MIN) return check;
    await sleep(POLL_MS);
  }
}

function requireCurable({ host, obstacles }: RebootCheck): void {
  const sentences = obstacles.flatMap(({ text, remedy }) =>
    remedy === null ? [] : `${text.charAt(0).toUpperCase()}${text.slice(1)}: ${remedy}.`,
  );
  if (sentences.length > 0)
    throw new CliError(
      `${host} cannot go down without an outage. ${sentences.join(" ")} To accept the outage, pass --allow-downtime.`,
    );
}

import { execFile } from "node:child_process";
import { writeFile } from "node:fs/promises";
import { promisify } from "node:util";

import type { Command } from "commander";

import {
  call,
  CliError,
  responseError,
  CommandTimeoutError,
  type Target,
} from "#agent/cli/client/api-client.ts";
import {
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
} from "#agent/cli/command/connection-options.ts";
import { formatTime } from "#agent/cli/output/format-table.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { maskedText } from "#shared/lib/mask-secrets.ts";
import { HTTP_RESPONSE_BYTES_MAX } from "#shared/lib/limits.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";

import { loadEffectiveSettings } from "./agent-settings-check.ts";

/**
 * The only endpoints in a debug bundle. Logins, users, tokens, job and instance parameters, and program output are
 * deliberately excluded.
 */
const ENDPOINTS = [
  "status",
  "overview",
  "doctor",
  "cluster",
  "members",
  "databases",
  "services",
  "jobs",
  "metrics",
] as const;
/**
 * Settings that may contain operator-written commands, headers and URLs. The debug bundle keeps only the names of their
 * entries.
 */
const FREE_FORM_SETTINGS = new Set(["services", "images", "engines"]);
/** Response and log fields that may contain the output of a program or health check. */
const PROGRAM_OUTPUT_FIELDS = new Set(["output", "said", "stdout", "stderr"]);
const JOURNAL_MS_MAX = 20_000;

/** Registers `muster debug bundle`, which writes diagnostics into one file for support. */
export function debugCommands(program: Command): void {
  const debug = program.command("debug").description("collect diagnostics for support");
  clientCommand(debug, "bundle", "write cluster and host diagnostics to one file, without secrets")
    .argument("[file]", "output file (default: muster-debug-TIME.json)")
    .option("--config <file>", "agent settings file (default: /etc/muster/muster.json)")
    .action(async (given: string | undefined, options: ConnectionOptions & { readonly config?: string }) => {
      const target = await targetOf(options);
      const at = formatTime(Date.now());
      const isLocal = target.url.startsWith("unix:");
      const sources: (readonly [string, Promise<unknown>])[] = [
        ...ENDPOINTS.map((name) => [name, fetchEndpoint(target, name)] as const),
        ...(isLocal
          ? ([
              ["settings", loadEffectiveSettings(options.config)],
              ["log", readJournal()],
            ] as const)
          : []),
      ];
      const parts: Record<string, unknown> = {};
      const missing: Record<string, string> = {};
      await Promise.all(
        sources.map(([name, source]) =>
          source.then(
            (value) => (parts[name] = value),
            (error: unknown) => {
              if (!(error instanceof CliError) || error instanceof CommandTimeoutError) throw error;
              // Omit the text of settings errors, because it quotes the settings' values.
              missing[name] =
                name === "settings"
                  ? "the settings cannot be read; run `muster config check` for details"
                  : error.message;
            },
          ),
        ),
      );
      if (Object.keys(parts).length === 0) throw new CliError(missing["status"]);
      const file = given ?? `muster-debug-${at.replaceAll(/[-:]/g, "")}.json`;
      const text = JSON.stringify({ at, version: SOFTWARE_VERSION, missing, ...parts }, withoutSecrets, 1);
      await writeFile(file, `${text}\n`, { mode: 0o600, flag: "wx" }).catch((error: unknown) => {
        const code = errorCode(error);
        throw new CliError(`${file} ${code === "EEXIST" ? "already exists" : `cannot be written (${code})`}`);
      });
      const omissions = Object.entries(missing).map(([name, why]) => `skipped ${name}: ${why}`);
      const last = `wrote ${file}; it contains names and addresses, so review it before sharing`;
      print(options, { file, missing }, () => [...omissions, last].map(escapeControls).join("\n"));
    });
}

/** The response is not validated: a bundle should show whatever the agent returns. */
async function fetchEndpoint(target: Target, name: (typeof ENDPOINTS)[number]): Promise<unknown> {
  const { path } = nativeRequest(`GET /${name}`);
  const response = await call(target, "GET", path);
  if (response.status !== 200) throw responseError(target, "GET", path, response);
  return response.json ?? response.text.split("\n");
}

/** Returns only the agent's own journal lines. In older versions, its child processes also logged there. */
async function readJournal(): Promise<readonly unknown[]> {
  const args = ["--unit=muster", "--lines=2000", "--output=cat", "--quiet", "--no-pager"];
  const limits = { timeout: JOURNAL_MS_MAX, maxBuffer: HTTP_RESPONSE_BYTES_MAX };
  const { stdout } = await promisify(execFile)("journalctl", args, limits).catch(() => {
    throw new CliError("the journal cannot be read");
  });
  return stdout.split("\n").flatMap((line) => (line.startsWith("{") ? (tryParseJson(line) ?? []) : []));
}

/** A `JSON.stringify` replacer that removes values which may contain secrets. */
function withoutSecrets(this: Readonly<Record<string, unknown>>, key: string, value: unknown): unknown {
  if (PROGRAM_OUTPUT_FIELDS.has(key)) return undefined;
  if (FREE_FORM_SETTINGS.has(key) && Array.isArray(value) && "data_dir" in this)
    return (value as readonly Record<string, unknown>[]).map(({ name, binary }) => name ?? binary);
  if (key === "summary" && /^(?:instance|service|elastic)_/.test(String(this["kind"]))) return undefined;
  return typeof value === "string" ? maskedText(value).replaceAll(/(?<=:\/\/)[^/\s@]+@/g, "") : value;
}

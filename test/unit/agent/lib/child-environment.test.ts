import { afterEach, expect, test, vi } from "vitest";

import { OUTPUT_BYTES_MAX, childEnvironment } from "#agent/lib/child-environment.ts";
import { runTool } from "#agent/lib/run-tool.ts";

/** Example environment of the agent process, including secrets that child processes must not inherit. */
const AGENT_ENV = {
  PATH: process.env["PATH"] ?? "",
  LANG: "de_DE.UTF-8",
  LC_ALL: "de_DE.UTF-8",
  TZ: "Europe/Berlin",
  MUSTER_ADMIN_PASSWORD: "secret",
  NOTIFY_SOCKET: "/run/systemd/notify",
  NODE_OPTIONS: "--max-old-space-size=4096",
  AWS_SECRET_ACCESS_KEY: "secret",
};
const { PATH, LANG, LC_ALL, TZ } = AGENT_ENV;

function stubEnvironment(variables: Readonly<Record<string, string>>): void {
  for (const name of Object.keys(process.env)) vi.stubEnv(name, undefined);
  for (const [name, value] of Object.entries(variables)) vi.stubEnv(name, value);
}

afterEach(() => vi.unstubAllEnvs());

test("hosted programs get only PATH, locale, time zone and their own variables", () => {
  stubEnvironment(AGENT_ENV);
  expect(childEnvironment("hosted", { HOME: "/srv" })).toEqual({ PATH, LANG, LC_ALL, TZ, HOME: "/srv" });
  stubEnvironment({ PATH });
  expect(childEnvironment("hosted")).toEqual({ PATH });
});

test("tools get only PATH, the C locale and their own variables", async () => {
  stubEnvironment(AGENT_ENV);
  const { stdout } = await runTool(["env"], { env: { ONLY: "its own" } });
  expect(stdout.trim().split("\n").toSorted()).toEqual(["LC_ALL=C", "ONLY=its own", `PATH=${PATH}`]);
});

test("kills a tool that exceeds the output limit", async () => {
  const error: unknown = await runTool(["yes"]).catch((reason: unknown) => reason);
  expect(error).toMatchObject({ code: "ERR_CHILD_PROCESS_STDIO_MAXBUFFER" });
  expect((error as { readonly stdout: string }).stdout.length).toBeLessThanOrEqual(OUTPUT_BYTES_MAX.tool);
});

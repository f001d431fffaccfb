import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll, expect, test } from "vitest";

import { checkEngineFiles } from "#agent/cli/diagnosis/credential-file-checks.ts";

const directory = mkdtempSync(join(tmpdir(), "muster-engine-files-"));
afterAll(() => rmSync(directory, { recursive: true }));

test("validates Redis access files, except systemd credentials", async () => {
  const login_file = join(directory, "login");
  const broken = (login: string) => {
    writeFileSync(login_file, login);
    const tls_ca_file = "/run/credentials/muster.service/ca.pem";
    return checkEngineFiles([{ name: "cache", login_file, tls_ca_file }], "/run/credentials/muster.service");
  };
  expect(await broken("\uFEFFdefault:secret\r\n")).toEqual([]);
  expect(await broken("secret\n")).toEqual([
    expect.stringContaining(`cache: \`login_file\`: ${login_file} must contain LOGIN:PASSWORD`),
  ]);
  const renamed_commands_file = join(directory, "none");
  expect(await checkEngineFiles([{ name: "cache", renamed_commands_file }], "")).toEqual([
    `cache: \`renamed_commands_file\`: ${renamed_commands_file} cannot be read (ENOENT)`,
  ]);
});

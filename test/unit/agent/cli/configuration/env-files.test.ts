import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { withFileContents } from "#agent/cli/configuration/local-files.ts";
import { readManifests } from "#agent/cli/configuration/manifest-merge.ts";

const FILES = {
  "base.env": "A=base\nB=base\nC=base\nPORT=3000\n",
  "windows.env": Buffer.from("\uFEFFB=caf\u00E9-$A\r\n", "utf16le"),
  "broken.env": "A=1\nlog.level=debug\n",
};

async function groupWith(fields: string): Promise<unknown> {
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-env-"));
  const manifest = join(directory.path, "app.yaml");
  for (const [name, content] of Object.entries(FILES)) await writeFile(join(directory.path, name), content);
  await writeFile(manifest, `scaling_groups:\n  web: { ${fields} }`);
  return (await withFileContents(await readManifests([manifest]))).scaling_groups?.["web"];
}

test("a later file wins, env wins over all, and an optional file may be missing", async () => {
  const files = "[base.env, { path: gone.env, required: false }, { path: windows.env }]";
  expect(await groupWith(`env: { C: { secret: key } }, env_file: ${files}`)).toEqual({
    env: { A: "base", B: "caf\u00E9-base", C: { secret: "key" } },
  });
});

test.each([
  ["gone.env", /app\.yaml:2:\d+: scaling_groups\.web\.env_file: .*gone\.env cannot be read: no such file/],
  ["{ path: broken.env }", /line 2 of broken\.env needs a name of/],
])("env_file: %s is refused with its place", async (given, message) => {
  await expect(groupWith(`env_file: ${given}`)).rejects.toThrow(message);
});

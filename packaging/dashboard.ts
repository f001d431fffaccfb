import { join } from "node:path";

import { build, type Rolldown } from "vite";

// Builds the dashboard in `web/`. When run directly, prints the files as JSON for an agent that runs from source.

/** Builds the dashboard and returns its file contents by name, plus the ids of the bundled modules. */
export async function buildDashboard(): Promise<{ files: Record<string, string>; modules: string[] }> {
  const { output } = (await build({
    root: join(import.meta.dirname, "../web"),
    base: "./",
    configFile: false,
    envDir: false,
    publicDir: false,
    logLevel: "error",
    oxc: { jsx: { runtime: "automatic", importSource: "preact", development: false } },
    // Do not inline assets: the page's Content-Security-Policy would block them.
    build: { write: false, assetsDir: "", assetsInlineLimit: 0, modulePreload: false },
  })) as Rolldown.RolldownOutput;
  const textOf = (file: (typeof output)[number]): string =>
    file.type === "chunk" ? file.code : Buffer.from(file.source).toString();
  return {
    files: Object.fromEntries(output.map((file) => [file.fileName, textOf(file)])),
    modules: output.flatMap((file) => (file.type === "chunk" ? file.moduleIds : [])),
  };
}

if (import.meta.main) process.stdout.write(JSON.stringify((await buildDashboard()).files));

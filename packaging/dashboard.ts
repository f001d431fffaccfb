import { join } from "node:path";

import { build, type Rolldown } from "vite";

// Makes the dashboard of `web/`. Run by itself it prints the files as JSON, for an agent that runs from its sources.

/** The text of each file by its name, and the modules that went into them. */
export async function buildDashboard(): Promise<{ files: Record<string, string>; modules: string[] }> {
  const { output } = (await build({
    root: join(import.meta.dirname, "../web"),
    base: "/muster/v1/dashboard/",
    configFile: false,
    envDir: false,
    publicDir: false,
    logLevel: "error",
    oxc: { jsx: { runtime: "automatic", importSource: "preact", development: false } },
    // Nothing inline: the page's Content-Security-Policy would refuse it.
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

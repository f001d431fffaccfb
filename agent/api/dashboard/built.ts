import { fileURLToPath } from "node:url";

import { runTool } from "#agent/programs/tool.ts";

const BUILDER = "../../../packaging/dashboard.ts";
const BUILD_MS_MAX = 120_000;

/**
 * The files of the dashboard as JSON, each text by its name. An agent that runs from its sources has them made, by a process that takes
 * the bundler's memory with it. In the package this module reads what was made with it (packaging/bundle.ts).
 */
export async function readBuilt(): Promise<string> {
  const builder = fileURLToPath(new URL(BUILDER, import.meta.url));
  return (await runTool([process.execPath, builder], { timeout: BUILD_MS_MAX })).stdout;
}

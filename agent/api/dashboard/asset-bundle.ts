import { fileURLToPath } from "node:url";

import { runTool } from "#agent/lib/run-tool.ts";

const BUILDER = "../../../packaging/dashboard.ts";
const BUILD_MS_MAX = 120_000;

/**
 * Returns the dashboard assets as a JSON map of name to content. When run from source, builds them in a child process
 * so that the bundler's memory is freed. The packaged module reads prebuilt assets (packaging/bundle.ts).
 */
export async function readBuilt(): Promise<string> {
  const builder = fileURLToPath(new URL(BUILDER, import.meta.url));
  return (await runTool([process.execPath, builder], { timeout: BUILD_MS_MAX })).stdout;
}

// npm's `prepare` hook: builds the bundle on `npm pack`, on installation from a git URL and after a local
// `npm install`. Skipped for `npm ci`, because a fresh checkout runs from source.
import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { fileURLToPath } from "node:url";

const modules = fileURLToPath(new URL("../node_modules/", import.meta.url));
if (process.env.npm_command !== "ci" && existsSync(modules + "rolldown")) {
  const bundler = fileURLToPath(new URL("bundle.ts", import.meta.url));
  execFileSync(modules + ".bin/node", [bundler], { stdio: ["ignore", "ignore", "inherit"] });
}

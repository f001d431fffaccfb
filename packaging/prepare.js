// npm's `prepare` hook: builds the bundle on `npm pack`, on installation from a git URL and after `npm ci` or
// `npm install` in a checkout, for `npm start`.
import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { fileURLToPath } from "node:url";

const modules = fileURLToPath(new URL("../node_modules/", import.meta.url));
if (existsSync(modules + "rolldown")) {
  const bundler = fileURLToPath(new URL("refresh-bundle.ts", import.meta.url));
  execFileSync(modules + ".bin/node", [bundler], { stdio: ["ignore", "ignore", "inherit"] });
}

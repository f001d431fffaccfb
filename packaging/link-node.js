// Restores `node_modules/.bin/node` after `npm ci`; must run on any Node version. npm 10 and older delete the link when
// they prune the other architecture's package, and npm scripts would then use the system's older Node.
import { existsSync, rmSync, symlinkSync } from "node:fs";

const link = new URL("../node_modules/.bin/node", import.meta.url);
const binary = `../node-linux-${process.arch}/bin/node`;
if (!existsSync(link) && existsSync(new URL(binary, link))) {
  rmSync(link, { force: true }); // Remove a dangling symlink.
  symlinkSync(binary, link);
}

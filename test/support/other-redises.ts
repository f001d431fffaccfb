import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";

const INSTALLED = "/opt/muster-tests";

/** What .ci/setup has installed beside the distribution's Redis, each with the folder of its programs. Valkey has the names of Redis there, too. */
export const OTHER_REDISES = (existsSync(INSTALLED) ? readdirSync(INSTALLED) : [])
  .filter((name) => /^(?:redis|valkey)-server-/.test(name))
  .map((name) => ({ name: name.replace("-server", ""), folder: join(INSTALLED, name, "bin") }));

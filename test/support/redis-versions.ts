import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";

const INSTALLED = "/opt/muster-tests";

/**
 * Additional Redis and Valkey versions installed by .ci/setup, each with its `bin` directory. Valkey's binaries are
 * also available under the Redis names.
 */
export const EXTRA_REDIS_VERSIONS = (existsSync(INSTALLED) ? readdirSync(INSTALLED) : [])
  .filter((name) => /^(?:redis|valkey)-server-/.test(name))
  .map((name) => ({ name: name.replace("-server", ""), directory: join(INSTALLED, name, "bin") }));

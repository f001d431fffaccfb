import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";

// The additional versions of database engines that .ci/setup installs, each with its `bin` directory.

const INSTALLED = "/opt/muster-tests";

function installed(pattern: RegExp): { readonly name: string; readonly directory: string }[] {
  return (existsSync(INSTALLED) ? readdirSync(INSTALLED) : [])
    .filter((name) => pattern.test(name))
    .map((name) => ({ name: name.replace("-server", ""), directory: join(INSTALLED, name, "bin") }));
}

/** Valkey's binaries are also available under the Redis names. */
export const EXTRA_REDIS_VERSIONS = installed(/^(?:redis|valkey)-server-/);
export const EXTRA_POSTGRES_VERSIONS = installed(/^postgresql-/);

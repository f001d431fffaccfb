import { readText } from "#agent/cli/command/read-text-file.ts";

const APPLICATION_BYTES_MAX = 128 * 1024;

/** Reads the Lua source that shards and routers run. Rejects with `CliError`. */
export function readApplication(file: string): Promise<string> {
  return readText(file, APPLICATION_BYTES_MAX, "; pass the application's Lua source");
}

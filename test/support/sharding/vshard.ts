import { join, resolve } from "node:path";

import { blocksIn, readPage } from "#test/support/manual/doc-commands.ts";

const GIVEN = process.env["MUSTER_TEST_VSHARD"];

/** The directory that holds vshard/init.lua, or null. */
export const VSHARD = GIVEN === undefined ? null : resolve(GIVEN);
export const NO_VSHARD = "no package has vshard; set MUSTER_TEST_VSHARD to a checkout of its source";
export const FAKE_VSHARD = join(import.meta.dirname, "fake");

/** Returns the manual's application. It finds vshard in `directory`, or with null, where that is installed. */
export function exampleApplication(directory: string | null): string {
  const search = `package.path = '${directory}/?.lua;${directory}/?/init.lua;' .. package.path\n`;
  return `${directory === null ? "" : search}${blocksIn(readPage("SHARDING"), "lua")[0]}`;
}

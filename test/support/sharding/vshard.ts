import { resolve } from "node:path";

const GIVEN = process.env["MUSTER_TEST_VSHARD"];

/** The directory that holds vshard/init.lua, or null. */
export const VSHARD = GIVEN === undefined ? null : resolve(GIVEN);
export const NO_VSHARD = "no package has vshard; set MUSTER_TEST_VSHARD to a checkout of its source";

/** Lua that lets `require` find vshard although it is not installed. */
export const FIND_VSHARD = `package.path = '${VSHARD}/?.lua;${VSHARD}/?/init.lua;' .. package.path\n`;

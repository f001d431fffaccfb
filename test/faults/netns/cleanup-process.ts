import { removeOwnedBy } from "./cleanup.ts";

// Waits for the process with the given pid to exit, then removes its network namespaces and temporary directories. See
// `cleanUpOnExit` in cleanup.ts.

process.stdin.resume();
process.stdin.once("close", () => removeOwnedBy(Number(process.argv[2])));

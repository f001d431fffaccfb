import { writeSync } from "node:fs";

import { withSourcePositions } from "./source-positions.ts";

// The bundle's helper programs load this module first (packaging/bundle.ts). Node's own report of an uncaught error
// quotes the line of code, which in the bundle is a whole minified file.

process.on("uncaughtException", (error: unknown) => {
  const stack = error instanceof Error ? (error.stack ?? error.message) : String(error);
  try {
    writeSync(2, `${withSourcePositions(stack)}\n`);
  } finally {
    process.exit(1);
  }
});

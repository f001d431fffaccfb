#!/usr/bin/env node
// The `muster` launcher. Plain JavaScript without top-level await, so an old Node can find a newer one.
import { nodeBesideMuster, nodeComplaint, runBy } from "./own-node.js";

// Hide the join token from the process list.
if (process.argv[2] === "join") process.title = "muster join";

const complaint = nodeComplaint(process.versions.node);
const other = complaint === null ? null : nodeBesideMuster();

if (other !== null) {
  runBy(other);
} else if (complaint !== null) {
  process.stderr.write(complaint + "\n");
  process.exit(1);
} else {
  const isAgent = process.argv[2] === "agent";
  if (isAgent) process.argv.splice(2, 1);
  // Both import paths are literals so that the bundler can find them.
  if (isAgent) {
    import("./main.ts").catch(function (error) {
      process.stderr.write((error && error.stack) + "\n");
      process.exit(1);
    });
  } else void import("./cli/main.ts");
}

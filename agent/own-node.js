// Selects the Node binary that runs muster. This file must use no syntax or API newer than Node 12.
import { spawn } from "node:child_process";
import { existsSync } from "node:fs";
import { constants } from "node:os";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

export function nodeComplaint(version) {
  const numbers = version.split(".").map(Number);
  const enough = numbers[0] > 24 || (numbers[0] === 24 && numbers[1] >= 12);
  if (enough) return null;
  return (
    "muster needs Node 24.12 or newer, but this is Node " +
    version +
    ", and the Node 24 that npm installs with it is missing; reinstall muster, or run it with a newer Node."
  );
}

export function nodeBesideMuster() {
  let directory = dirname(fileURLToPath(import.meta.url));
  for (;;) {
    const node = join(directory, "node_modules", "node-linux-" + process.arch, "bin", "node");
    if (existsSync(node)) return node;
    const parent = dirname(directory);
    if (parent === directory) return null;
    directory = parent;
  }
}

export function runBy(node) {
  const child = spawn(node, process.argv.slice(1), { stdio: "inherit" });
  const passOn = function (signal) {
    child.kill(signal);
  };
  process.on("SIGTERM", passOn);
  process.on("SIGHUP", passOn);
  // The terminal already delivers SIGINT to the child.
  process.on("SIGINT", function () {});
  child.on("error", function (error) {
    process.stderr.write("muster: " + node + ": " + error.message + "\n");
    process.exit(1);
  });
  child.on("exit", function (code, signal) {
    process.exit(signal === null ? code : 128 + constants.signals[signal]);
  });
}

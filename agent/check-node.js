// Checks the Node version before the agent loads, so it must work on any version. See own-node.js.
import { nodeComplaint } from "./own-node.js";

const complaint = nodeComplaint(process.versions.node);
if (complaint !== null) {
  process.stderr.write(complaint + "\n");
  process.exit(1);
}

// Runs before the agent loads and must work on any Node version. See own-node.js.
import { nodeComplaint } from "./own-node.js";

const complaint = nodeComplaint(process.versions.node);
if (complaint !== null) {
  process.stderr.write(complaint + "\n");
  process.exit(1);
}
